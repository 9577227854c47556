/**
 * The letters of words, in the rules of all cluster versions (`words.ts`, `words_of_16.ts`). Each
 * letter, digit or mark is decomposed (NFKD), loses its accents, and is folded to lower case. A
 * change of any result needs a new cluster version.
 *
 * @module
 */

import { foldCase } from "./case_folding.ts";
import { normalized } from "./normalization.ts";
import { foldingBy } from "./text_folding.ts";
import { isWordCharacter } from "./unicode_classes.ts";

/** Characters that people leave out when they type a word. They don't end the word. */
const IGNORED = /* @__PURE__ */ classOf([
  "\\u0300-\\u036f\\u1ab0-\\u1aff\\u1dc0-\\u1dff\\u20d0-\\u20ff\\ufe20-\\ufe2f", // Accents.
  "\\u0591-\\u05bd\\u05bf\\u05c1\\u05c2\\u05c4\\u05c5\\u05c7", // Hebrew vowels.
  "\\u0640\\u064b-\\u065f\\u0670", // Arabic vowels, and the stroke that stretches a word.
  "\\u00ad\\u200c\\u200d\\u2060", // The soft hyphen and the invisible joiners.
  "\\ufe00-\\ufe0f\\u{e0100}-\\u{e01ef}", // Variation selectors.
  "\\u{1d165}-\\u{1d172}", // The stems of notes, whose composed forms are symbols.
]);
/** Letters by Unicode, for which people type an apostrophe, as in Hawaiʻi. */
const APOSTROPHE = /[\u02b9-\u02bf]/;
/** Latin letters that people replace with others, although Unicode doesn't decompose them. */
const PLAIN_LETTERS: Readonly<Record<string, string>> = {
  æ: "ae",
  ð: "d",
  đ: "d",
  ħ: "h",
  ı: "i",
  ł: "l",
  ø: "o",
  œ: "oe",
  ŧ: "t",
  þ: "th",
};

/** Thai and Lao, Myanmar, Khmer, Han's signs of repetition, kana, and Han. */
export const UNSPACED: string =
  "\\u0e00-\\u0eff\\u1000-\\u109f\\u1780-\\u17ff\\u3005-\\u3007\\u3040-\\u30ff\\u31f0-\\u31ff" +
  "\\u3400-\\u9fff\\uf900-\\ufaff\\u{20000}-\\u{3ffff}";
/** Unicode's white space, and the space without a width. */
export const SPACE =
  /[\t-\r \u0085\u00a0\u1680\u2000-\u200b\u2028\u2029\u202f\u205f\u3000]/;

/** A text is divided in pieces of this length, between which a node can pause. */
export const PIECE_LENGTH = 8192;

/**
 * Returns a function that folds a text. `letter` gets each folded letter, digit or mark, and `sign`
 * each other character. Neither gets the characters that the text has in ASCII.
 */
export function foldingOfWords(
  { letter, sign }: Record<"letter" | "sign", (character: string) => string>,
): (text: string) => string {
  const foldOne = (character: string) => {
    if (IGNORED.test(character)) return "";
    if (!isWordCharacter(character) || APOSTROPHE.test(character)) {
      return sign(character);
    }
    const folded = foldCase(character);
    return letter(PLAIN_LETTERS[folded] ?? folded);
  };
  return foldingBy({
    character(character) {
      const decomposed = isWordCharacter(character)
        ? normalized(character, "NFKD")
        : character;
      return Array.from(decomposed, foldOne).join("");
    },
    // Marks above and below a letter can be typed in either order.
    marked: (_, base, marks) => base + normalized(marks, "NFD"),
  });
}

/** Moves an offset out of a pair of surrogates. Half a pair would end a word. */
export function wholeEnd(text: string, end: number): number {
  return text.codePointAt(end - 1)! > 0xffff ? end + 1 : end;
}

function classOf(ranges: readonly string[]): RegExp {
  return new RegExp(`[${ranges.join("")}]`, "u");
}
