/**
 * _Folds_ texts: gives one form to the texts that people read as the same, such as "Menü" and
 * "MENÜ". Searches (`words.ts`) and the condition `contains` compare folded texts. The folding uses
 * frozen tables (`case_folding.ts`, `unicode_classes.ts`), so nodes and clients agree, whichever
 * Unicode their runtimes have.
 *
 * @module
 */

import { foldCase } from "./case_folding.ts";
import { normalized } from "./normalization.ts";
import { isWordCharacter, replaceMarked } from "./unicode_classes.ts";

const NOT_ASCII = /[\u0080-\uffff]/;
/** Besides these, only the capitals of ASCII fold to something else. */
const ALL_NOT_ASCII = /[\u0080-\u{10ffff}]/gu;
const CAPITALS = /[A-Z]+/g;
/** How many characters a folding remembers. It forgets all of them when it has more. */
const REMEMBERED_MAX = 30_000;

export interface FoldingRules {
  /** Folds one character beyond ASCII. The result has no capitals. */
  character(character: string): string;
  /** Afterwards, gives a character and the marks after it their final form. */
  marked(both: string, base: string, marks: string): string;
}

/** Returns a function that folds a text by these rules, and turns ASCII into lower case. */
export function foldingBy(rules: FoldingRules): (text: string) => string {
  const remembered = new Map<string, string>();
  const foldCharacter = (character: string) => {
    let folded = remembered.get(character);
    if (folded !== undefined) return folded;
    if (remembered.size === REMEMBERED_MAX) remembered.clear();
    remembered.set(character, folded = rules.character(character));
    return folded;
  };
  return (text) => {
    if (!NOT_ASCII.test(text)) return text.toLowerCase();
    const folded = text.replace(CAPITALS, (letters) => letters.toLowerCase())
      .replace(ALL_NOT_ASCII, foldCharacter);
    return NOT_ASCII.test(folded)
      ? replaceMarked(folded, rules.marked)
      : folded;
  };
}

/**
 * Returns the same text for texts that differ only in case, or in how their letters are composed:
 * "Menü" from a keyboard, and "MENÜ" with a separate accent, as macOS writes the names of files.
 * Accents still count, and stay with their letters, so the result for "Menü" has no "menu" in it.
 */
export const foldText: (text: string) => string = /* @__PURE__ */ foldingBy({
  // Only letters, digits and marks are normalized. For other characters, the result could depend on
  // the runtime's version of Unicode.
  character: (character) =>
    foldCase(
      isWordCharacter(character) ? normalized(character, "NFD") : character,
    ),
  marked(both, base, marks) {
    if (!isWordCharacter(base)) return base + normalized(marks, "NFC");
    // The Turkish İ folds to an i with a second dot, which nobody types.
    return normalized(base === "i" ? both.replace("\u0307", "") : both, "NFC");
  },
});
