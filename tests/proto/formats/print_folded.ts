/**
 * Prints how the runtime that runs this program divides and folds every code point: one line with
 * two digests for each block of code points. `words_interop_test.ts` compares the runtimes.
 *
 * @module
 */

import { createHash } from "node:crypto";
import { foldText } from "../../../proto/formats/text_folding.ts";
import { partsOf } from "../../../proto/formats/words.ts";
import { wordsOf16 } from "../../../proto/formats/words_of_16.ts";

const BLOCK_LENGTH = 256;

function digestOf(text: string): string {
  return createHash("sha256").update(JSON.stringify(text)).digest("hex");
}

const lines: string[] = [];
for (let first = 0; first <= 0x10ffff; first += BLOCK_LENGTH) {
  // A mark that follows Devanagari's virama or precedes it may have to change places with it.
  const text = Array.from(
    { length: BLOCK_LENGTH },
    (_, at) => `a\u094d${String.fromCodePoint(first + at)}\u094db`,
  ).join(" ");
  const words = digestOf(JSON.stringify([partsOf(text), wordsOf16(text)]));
  const folded = digestOf(foldText(text));
  lines.push(`${first.toString(16)} words ${words} contains ${folded}`);
}
console.log(lines.join("\n"));
