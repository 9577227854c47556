/** Words are part of the format of indexes, so they must never change by accident. */

import { assert, assertEquals, assertLess } from "@std/assert";
import { createHash } from "node:crypto";
import * as fc from "fast-check";
import { PIECE_LENGTH } from "../../../proto/formats/word_letters.ts";
import {
  firstPartOfOldWord,
  PartReader,
  partsOf,
  WordMaker,
} from "../../../proto/formats/words.ts";
import { wordsOf16 } from "../../../proto/formats/words_of_16.ts";
import { isWordCharacter } from "../../../proto/formats/unicode_classes.ts";
import "../../harness/seed.ts";
import { CHARACTERS } from "./search_model.ts";

function wordsOf(text: string): string[] {
  const words = new Set<string>(), maker = new WordMaker(words, 32);
  for (const part of partsOf(text)) maker.add(part);
  return [...words];
}

Deno.test("words: are found as people type them", () => {
  const samples = {
    "O’Brell’s C++, (202) 555: 打印 🚀":
      "o brell obrell s obrells brells c c++ 202 555 202555 打 印 🚀",
    "İSTANBUL Diyarbakır Straße ΟΔΟΣ": "istanbul diyarbakir strasse οδοσ",
    "Łódź Ærø Hawaiʻi now—here a--b": "lodz aero hawai i hawaii now here a b",
    "ＡＢＣ１２ ﬁle co\u00adop Ｃ＃ 1, 2\n3": "abc12 file coop c c# 1 2 3",
    "iPhone用ｶﾞﾗｽ 프린터": `iphone 用 か\u3099 ら す ${
      "프 린 터".normalize("NFD")
    }`,
    "👍🏽❤️🇩🇪🇸🇪 Acme®": "👍 ❤ 🇩🇪 🇸🇪 acme",
    "۲۰۴۱; ๒๕๖๗; १२; کتابی": "2041 2567 12 كتابي",
  };
  for (const [text, words] of Object.entries(samples)) {
    assertEquals(wordsOf(text).join(" "), words);
  }
  assertEquals(wordsOf("1 2 3 4 5 6 7").filter(({ length }) => length > 5), [
    "123456",
    "234567",
  ]);
  assertEquals(wordsOf(" *-\u0301 "), []);
});

Deno.test("words: are frozen for all characters, and don't depend on composition", () => {
  const hash = createHash("sha256");
  for (const character of CHARACTERS) {
    const text = `1${character}2`, words = `${wordsOf(text)};`;
    hash.update(words);
    const decomposed = isWordCharacter(character)
      ? text.normalize("NFD")
      : text;
    if (decomposed !== text) assertEquals(`${wordsOf(decomposed)};`, words);
  }
  assertEquals(
    hash.digest("hex"),
    "b4410f13d88bd4499265bcd7ab8f3e0b697ef0784808e75ddf38a07378a97648",
  );
});

Deno.test("words: each old word begins with a part, which is all that old searches rely on", () => {
  // The later planes have only Han, and signs that words ignore.
  for (
    const character of CHARACTERS.slice(0, 0x20000).filter(isWordCharacter)
  ) {
    const text = `a${character}${character}1 ${character}`,
      words = wordsOf(text);
    for (const part of wordsOf16(text).map(firstPartOfOldWord)) {
      if (part === null || words.includes(part.slice(0, 32))) continue;
      assertEquals(words, [part], JSON.stringify(text));
    }
  }
});

Deno.test("words: an old word with non-joiners is still a word", () => {
  for (const text of ["a\u200cb\u200c\u200cc", "1\u200c2"]) {
    assert(wordsOf(text).includes(wordsOf16(text).join()), text);
  }
});

Deno.test("words: a long text has the same parts in pieces", async () => {
  const units = [
    ..."aB é\u0301-+#()1๑打か\u3099프\u11ab𐐀𠀀ﬁ🇩🚀",
    ..."ー.\u200c",
    "12",
    ".34",
    ".567",
    "x".repeat(40),
    " ".repeat(5),
  ];
  const withoutGap = ({ gap: _, ...part }: { gap: string }) => part;
  const property = fc.property(
    fc.string({ unit: fc.constantFrom(...units), size: "small" }),
    fc.constantFrom(" ", "y", "\u0301"),
    fc.nat(12),
    (middle, filler, shift) => {
      const text = filler.repeat(PIECE_LENGTH - shift) + middle;
      const reader = new PartReader(text), parts = [];
      while (!reader.isDone) parts.push(...reader.next());
      assertEquals(parts.map(withoutGap), partsOf(text).map(withoutGap));
    },
  );
  await fc.assert(property, { numRuns: 1000 });
});

Deno.test("words: ordinary English has at most a tenth more than by the old rules", () => {
  const tickets = [
    "Hi, the printer on the third floor doesn't start since Monday. I've tried to turn it off and on again, but the light stays red. Could somebody have a look before our meeting at ten? Thanks, Dana",
    "We were charged twice for the order of 12 March, and the follow-up call never came. Please refund the second payment to the same card, and send a corrected invoice to our office. If you need more details, you can reach me in the afternoon.",
    "Alice was beginning to get very tired of sitting by her sister on the bank, and of having nothing to do: once or twice she had peeped into the book her sister was reading, but it had no pictures or conversations in it.",
  ];
  for (const text of tickets) {
    assertLess(wordsOf(text).length, 1.1 * new Set(wordsOf16(text)).size);
  }
});
