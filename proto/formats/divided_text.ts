/**
 * The form in which a search (`search.ts`) reads texts: the letters of all parts (`words.ts`)
 * without anything between them, and a byte of flags for each code unit. However a record and a
 * search divide a name, its letters are the same. So `indexOf` finds the places, and the flags
 * decide. The form is compact enough for a node to remember it for a huge text.
 *
 * @module
 */

import { WORK } from "../../base/resources/work.ts";
import type { PropertyPath, RecordFields } from "./record_fields.ts";
import { type Part, PartReader, SUFFIXES, textOfContent } from "./words.ts";

export interface DividedText {
  readonly letters: string;
  readonly flags: Uint8Array;
}

/** The flags of a code unit. The last code unit of a part has all but `first`. */
export const FLAG = { first: 1, last: 2, joined: 4, suffix: 8 | 16 } as const;
const SUFFIX_SHIFT = 3;
/** Each piece but the last has at least this length, which no phrase of a search can reach. */
export const DIVIDED_PIECE_LENGTH = 65_536;

/**
 * Follows each text. No search has this letter, so no match reaches from one text into the next.
 */
const END_OF_TEXT: Part = {
  letters: "\n",
  gap: "",
  suffix: "",
  isJoined: false,
};

export function dividedTextOf(parts: readonly Part[]): DividedText {
  const letters = parts.map((part) => part.letters).join("");
  const flags = new Uint8Array(letters.length);
  let end = 0;
  for (const { letters: { length }, suffix, isJoined } of parts) {
    flags[end] = FLAG.first;
    flags[(end += length) - 1]! |= FLAG.last | (isJoined ? FLAG.joined : 0) |
      SUFFIXES.indexOf(suffix) << SUFFIX_SHIFT;
  }
  return { letters, flags };
}

/** Where two pieces meet: up to `length` code units of each. */
export function seamOf(
  [before, after]: readonly [DividedText, DividedText],
  length: number,
): DividedText {
  const letters = before.letters.slice(-length) +
    after.letters.slice(0, length);
  const flags = new Uint8Array(letters.length);
  flags.set(before.flags.subarray(-length));
  flags.set(after.flags.subarray(0, length), length);
  return { letters, flags };
}

/** The texts at some paths of a record, in pieces. Yields nothing where the work must pause. */
export function* piecesOf(
  record: RecordFields,
  paths: readonly PropertyPath[],
): Generator<DividedText | void, void, undefined> {
  let parts: Part[] = [], length = 0;
  for (const path of paths) {
    for (const content of yield* record.contentsAt(path)) {
      const reader = new PartReader(textOfContent(content));
      while (!reader.isDone) {
        if (record.meter(reader.nextWork)) yield;
        const next = reader.next();
        if (reader.isDone && next.length > 0) next.push(END_OF_TEXT);
        for (const part of next) {
          parts.push(part);
          length += part.letters.length;
        }
        if (record.meter(next.length * WORK.comparedWord)) yield;
        if (length < DIVIDED_PIECE_LENGTH) continue;
        yield dividedTextOf(parts);
        parts = [];
        length = 0;
      }
    }
  }
  if (length > 0) yield dividedTextOf(parts);
}
