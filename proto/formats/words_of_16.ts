/**
 * Divides texts into words by the rules of cluster version 16, which `words.ts` has replaced. They
 * still apply in old journals and backups, in an index that isn't converted yet, and for the
 * searches of clients of dkv 0.6.0. Neither their results nor their counted work may change.
 *
 * ```text
 *   Café’s INV-2041, bob@x.org: 打印机   ─▶   cafe s inv 2041 bob x org 打 印 机
 * ```
 *
 * A word is a series of letters, digits and marks. In scripts without spaces, each character is a
 * word.
 *
 * @module
 */

import { WORK } from "../../base/resources/work.ts";
import {
  foldingOfWords,
  PIECE_LENGTH,
  UNSPACED,
  wholeEnd,
} from "./word_letters.ts";

/**
 * A word of a folded text, in which every character beyond ASCII is part of a word. A kana keeps
 * its voicing mark, which makes it another syllable.
 */
const WORD = /* @__PURE__ */ new RegExp(
  `[${UNSPACED}][\\u3099\\u309a]?|[^\\0-/:-\`{-\\x7f${UNSPACED}]+`,
  "gu",
);

const fold = /* @__PURE__ */ foldingOfWords({
  letter: (letter) => letter,
  sign: () => " ",
});

/** The words of a short text, in their order. */
export function wordsOf16(text: string): string[] {
  return fold(text).match(WORD) ?? [];
}

/** Reads the words of a text of any length, a piece at a time. */
export class WordReaderOf16 {
  readonly #text: string;
  readonly #lengthMax: number;
  #offset = 0;
  /** The last word of the previous piece, if the next piece may continue that word. */
  #unfinished = "";

  /** Each word is cut to `lengthMax` code units, because a word can have megabytes. */
  constructor(text: string, lengthMax: number) {
    this.#text = text;
    this.#lengthMax = lengthMax;
  }

  get isDone(): boolean {
    return this.#offset === this.#text.length;
  }

  /** The work of the next piece. */
  get nextWork(): number {
    return WORK.encodedValue + this.#nextLength * WORK.dividedCharacter;
  }

  get #nextLength(): number {
    return Math.min(PIECE_LENGTH, this.#text.length - this.#offset);
  }

  /** The words that end in the next piece. */
  next(): string[] {
    const text = this.#text, start = this.#offset, max = this.#lengthMax;
    const end = this.#offset = wholeEnd(text, start + this.#nextLength);
    const piece = this.#unfinished + text.slice(start, end);
    const folded = fold(piece), words: string[] = folded.match(WORD) ?? [];
    const isOpen = end < text.length && folded.endsWith(words.at(-1) ?? " ");
    const last = isOpen ? words.pop() ?? "" : "";
    this.#unfinished = last.slice(0, wholeEnd(last, max));
    for (let at = 0; at < words.length; at++) {
      if (words[at]!.length > max) words[at] = words[at]!.slice(0, max);
    }
    return words;
  }
}
