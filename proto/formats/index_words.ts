/**
 * The entries of an index of words, which finds records by the words in their texts (`search.ts`).
 * It is an ordinary index, repeated under each word (`words.ts`):
 *
 * ```text
 *   EVERY_RECORD  tuple  key     for each record
 *   MANY_WORDS    tuple  key     instead of its words, for a record with too many of them
 *   "printer"     tuple  key     for each distinct word of a record
 * ```
 *
 * Queries and clients know only the positions under EVERY_RECORD, so cursors, transactions and live
 * views work as with any index. A change of these rules needs a new cluster version.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import { encodeValue, NULL } from "./index_value.ts";
import type { PropertyPath, RecordFields } from "./record_fields.ts";
import { PartReader, textOfContent, WordMaker } from "./words.ts";
import { WordReaderOf16 } from "./words_of_16.ts";

/**
 * These take the place of a word. They are the encoded values null and true, so they sort first.
 */
export const EVERY_RECORD = NULL;
export const MANY_WORDS = "O1";

/** An entry has this many code units of a word. For a longer word, a search reads the record. */
export const ENTRY_WORD_LENGTH = 32;

/** The value of `words_version` in messages, for the rules of `words.ts`. */
export const WORDS_VERSION = 17;

/** False if a message uses the rules of `words_of_16.ts`. */
export function hasNewWords(
  { wordsVersion = 0 }: { readonly wordsVersion?: number | undefined },
): boolean {
  return wordsVersion >= WORDS_VERSION;
}

/** The words of one record. Each path is read once, however many indexes name it. */
export class RecordWords {
  readonly #record: RecordFields;
  readonly #byPath = new Map<string, Set<string>>();

  constructor(record: RecordFields) {
    this.#record = record;
  }

  /** The encoded words at some paths, sorted and distinct; null if they are too many. */
  *at(
    paths: readonly PropertyPath[],
    { areNew }: { areNew: boolean },
  ): Steps<string[] | null> {
    const all = new Set<string>();
    for (const path of paths) {
      const name = `${areNew}.${path.join(".")}`;
      const words = this.#byPath.get(name) ??
        (yield* areNew ? this.#read(path) : this.#readOf16(path));
      this.#byPath.set(name, words);
      if (this.#record.meter(words.size * WORK.encodedValue)) yield;
      for (const word of words) all.add(word);
      if (areTooMany(all)) return null;
    }
    return Array.from(all, (word) => encodeValue(word)!).sort();
  }

  /** Stops once the words are too many. */
  *#read(path: PropertyPath): Steps<Set<string>> {
    const record = this.#record, words = new Set<string>();
    const maker = new WordMaker(words, ENTRY_WORD_LENGTH);
    for (const content of yield* record.contentsAt(path)) {
      const reader = new PartReader(textOfContent(content));
      while (!reader.isDone) {
        if (record.meter(reader.nextWork)) yield;
        for (const part of reader.next()) {
          maker.add(part);
          if (part.isJoined && record.meter(WORK.encodedValue)) yield;
        }
        if (areTooMany(words)) return words;
      }
    }
    return words;
  }

  *#readOf16(path: PropertyPath): Steps<Set<string>> {
    const record = this.#record, words = new Set<string>();
    for (const text of yield* record.contentsAt(path)) {
      if (typeof text !== "string") continue;
      const reader = new WordReaderOf16(text, ENTRY_WORD_LENGTH);
      while (!reader.isDone) {
        if (record.meter(reader.nextWork)) yield;
        for (const word of reader.next()) words.add(word);
        if (areTooMany(words)) return words;
      }
    }
    return words;
  }
}

/** Adds to sorted tuples under EVERY_RECORD their copies under sorted, encoded words. */
export function underWords(
  tuples: readonly string[],
  words: readonly string[],
): string[] {
  const rests = tuples.map((tuple) => tuple.slice(EVERY_RECORD.length));
  const all = [...tuples];
  for (const word of words) for (const rest of rests) all.push(word + rest);
  return all;
}

function areTooMany(words: ReadonlySet<string>): boolean {
  return words.size > CLIENT_LIMITS.indexWordsPerRecordMax;
}
