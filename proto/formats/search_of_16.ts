/**
 * A search by the rules of cluster version 16: see `words_of_16.ts`.
 *
 * - The last word may be the beginning of a word, unless a space follows it.
 * - Words without a space between them form a _phrase_, and must follow each other in one text.
 *
 * @module
 */

import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import type { PropertyPath, RecordFields } from "./record_fields.ts";
import {
  checkSearchLength,
  checkSearchWords,
  type EntryPlan,
  type SearchTerm,
} from "./search.ts";
import { SPACE } from "./word_letters.ts";
import { firstPartOfOldWord } from "./words.ts";
import { WordReaderOf16, wordsOf16 } from "./words_of_16.ts";

type Phrase = readonly SearchTerm[];

/**
 * Tells searches apart in their cursors. It is the same in all versions, so that a cursor outlasts
 * the conversion of its index.
 */
export function cursorIdOf(text: string): string {
  return phrasesOf(text).map((terms) =>
    terms.map(({ word, isBeginning }) => isBeginning ? word : `${word}.`).join()
  ).join(" ");
}

function phrasesOf(text: string): Phrase[] {
  const parts = text.split(SPACE).map(wordsOf16);
  return parts.map((words, part) =>
    words.map((word, at) => ({
      word,
      isBeginning: part === parts.length - 1 && at === words.length - 1,
    }))
  ).filter(({ length }) => length > 0);
}

export class SearchOf16 {
  /** A search without phrases matches nothing. */
  readonly #phrases: readonly Phrase[];

  /** @throws {DkvError} REQUEST_TOO_LARGE */
  constructor(text: string) {
    checkSearchLength(text);
    this.#phrases = phrasesOf(text);
    checkSearchWords(this.#phrases.flat().length);
  }

  /**
   * If the index `hasNewWords` for some records, a record with an old word has an entry for that
   * word, or else for its first part. The texts then tell which records have the old word.
   */
  plan({ hasNewWords }: { hasNewWords: boolean }): EntryPlan {
    const terms = this.#phrases.flat();
    if (!hasNewWords) {
      const isExact = terms.length === this.#phrases.length;
      return { needs: terms.map((term) => [term]), isExact };
    }
    const needs = terms.map((term) => {
      const word = firstPartOfOldWord(term.word);
      if (word === null) return null;
      return word === term.word ? [term] : [term, { ...term, word }];
    });
    return { needs, isExact: false };
  }

  /** True if each phrase is in one of the texts at some paths of a record. */
  *isIn(record: RecordFields, paths: readonly PropertyPath[]): Steps<boolean> {
    let missing = this.#phrases;
    const terms = missing.flat();
    // One more code unit tells a word of the search from a longer word.
    const lengthMax = 1 + Math.max(0, ...terms.map(({ word }) => word.length));
    for (const path of paths) {
      for (const text of yield* record.contentsAt(path)) {
        if (typeof text !== "string") continue;
        const reader = new WordReaderOf16(text, lengthMax);
        for (let words: string[] = []; !reader.isDone;) {
          if (record.meter(reader.nextWork)) yield;
          // A phrase may begin in the previous piece.
          words = words.slice(-terms.length).concat(reader.next());
          const work = words.length * terms.length * WORK.comparedWord;
          if (record.meter(work)) yield;
          missing = missing.filter((phrase) => !hasPhrase(words, phrase));
          if (missing.length === 0) return terms.length > 0;
        }
      }
    }
    return false;
  }
}

function hasPhrase(
  words: readonly string[],
  phrase: Phrase,
): boolean {
  for (let start = 0; start + phrase.length <= words.length; start++) {
    let at = 0;
    while (at < phrase.length && meets(words[start + at]!, phrase[at]!)) at++;
    if (at === phrase.length) return true;
  }
  return false;
}

function meets(found: string, { word, isBeginning }: SearchTerm): boolean {
  return isBeginning ? found.startsWith(word) : found === word;
}
