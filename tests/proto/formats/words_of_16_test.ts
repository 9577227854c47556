/** Old journals and backups need the old words, so these must never change. */

import { assertEquals } from "@std/assert";
import { createHash } from "node:crypto";
import * as fc from "fast-check";
import { isWordCharacter } from "../../../proto/formats/unicode_classes.ts";
import { PIECE_LENGTH } from "../../../proto/formats/word_letters.ts";
import {
  WordReaderOf16 as WordReader,
  wordsOf16 as wordsOf,
} from "../../../proto/formats/words_of_16.ts";
import "../../harness/seed.ts";
import { CHARACTERS } from "./search_model.ts";

Deno.test("words of 16: are found as people type them", () => {
  const samples = {
    "Café’s INV-2041, bob@x.org: 打印机": "cafe s inv 2041 bob x org 打 印 机",
    "İSTANBUL Diyarbakır Straße ΟΔΟΣ": "istanbul diyarbakir strasse οδοσ",
    "Łódź Ærø Hawaiʻi snake_case": "lodz aero hawai i snake case",
    "ＡＢＣ１２ ﬁle co\u00adop a🙂b a\ud800b": "abc12 file coop a b a b",
    "iPhone用ｶﾞﾗｽ": "iphone 用 カ\u3099 ラ ス",
    "हिन्दी भाषा שָׁלוֹם": "हिन्दी भाषा שלום",
  };
  for (const [text, words] of Object.entries(samples)) {
    assertEquals(wordsOf(text).join(" "), words);
  }
  assertEquals(wordsOf("\u0e1b\u0e48\u0e39"), wordsOf("\u0e1b\u0e39\u0e48"));
  assertEquals(wordsOf(" *-\u0301 "), []);
});

Deno.test("words of 16: don't depend on composition, and are their own words", () => {
  for (const character of CHARACTERS.filter(isWordCharacter)) {
    const text = `a${character}b`, words = wordsOf(text).join(" ");
    for (const same of [text.normalize("NFD"), words]) {
      if (same !== text) assertEquals(wordsOf(same).join(" "), words);
    }
  }
});

Deno.test("words of 16: are frozen for all characters", () => {
  const hash = createHash("sha256");
  for (const character of CHARACTERS) {
    hash.update(`${wordsOf(`a${character}b`)};`);
  }
  assertEquals(
    hash.digest("hex"),
    "b58961595d5b279b12a084ab1deb53b738f4cadc83cef26e9e69b70693edb5ec",
  );
});

Deno.test("words of 16: a long text has the same words in pieces", async () => {
  const units = [..."aB é\u0301-打か\u3099𐐀𠀀ﬁ", "x".repeat(40)];
  const middle = fc.string({ unit: fc.constantFrom(...units), size: "small" });
  const property = fc.property(
    middle,
    fc.constantFrom(" ", "y", "\u0301"),
    fc.nat(12),
    (middle, filler, shift) => {
      const text = filler.repeat(PIECE_LENGTH - shift) + middle;
      const reader = new WordReader(text, 32), words = [];
      while (!reader.isDone) words.push(...reader.next());
      assertEquals(words, wordsOf(text).map((word) => word.slice(0, 32)));
    },
  );
  await fc.assert(property, { numRuns: 500 });
});
