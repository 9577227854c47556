/**
 * Proves that the reads of a tree (`../lsm/tree.ts`) return the keys that were written. Checksums
 * can't: a merge with a defect writes a wrong page with a correct checksum.
 *
 * The writes keep a sum of the hashes of all existing keys, which no merge touches. A check reads
 * all keys, and must arrive at that sum. The verification of a replica runs it (`KeyIndex.check`).
 * Writes go on between its steps:
 *
 * ```text
 *   a  c  f  g │ k  m  p  t        a write before `end` also changes `unread`;
 *             end   read           each key that the check reads is subtracted from `unread`
 * ```
 *
 * So the check compares the keys of the revision at which it ends, and holds up no compaction. It
 * goes backwards, because a range with rising keys, such as a program's log or the store's list of
 * deadlines, can grow at its end faster than a check reads.
 *
 * @module
 */

import { hasCode } from "../../base/errors.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import type { KeySpan } from "../lsm/layer.ts";
import { changedAfter, PRESENT, type TreeReader } from "../lsm/tree_reader.ts";
import { bareVersion, hashOfVersion, logicalBytesOf } from "../lsm/version.ts";
import { type Key, keyAfter, type KeyVersion, NO_END } from "../range.ts";

/** A step of a check reads the keys of about this many leaves, in about a millisecond. */
const STEP_LEAVES = 2;
/** Selects every key that a layer has, deleted keys included. */
const EVERY_KEY = { ...changedAfter(-1), reverse: true };

export interface KeySumOptions {
  readonly reader: TreeReader;
  /** Turns a stored version into the version that writes add to the sum. */
  readonly summed: (stored: KeyVersion) => KeyVersion;
}

/** A check in progress. */
interface Check {
  /** The keys from this key on have been read. */
  end: Key;
  /** The sum that the keys before `end` must have. */
  unread: number;
}

/**
 * A version with nothing but its key. The entries of secondary indexes count for a sum in this
 * form, and so do the _derived keys_, which list keys by deadline or by lease (`derived_keys.ts`).
 * Their deletes don't know the version that they must subtract.
 */
export function onlyKey(key: Key): KeyVersion {
  return bareVersion(key, { exists: true, revision: 0 });
}

export class KeySum {
  #total: number;
  #checks: Check[] = [];
  readonly #options: KeySumOptions;

  /** Continues from a {@linkcode total}; 0 for an empty tree. */
  constructor(total: number, options: KeySumOptions) {
    this.#total = total;
    this.#options = options;
  }

  /** The sum as a 32-bit integer, which must be committed together with the tree. */
  get total(): number {
    return this.#total;
  }

  /** Call with each put. */
  add(version: KeyVersion): void {
    this.#change(version.key, hashOfVersion(version));
  }

  /** Call with each put that a write replaces or deletes. */
  subtract(version: KeyVersion): void {
    this.#change(version.key, -hashOfVersion(version));
  }

  /** Call when the tree has lost all its layers on purpose. Running checks would fail otherwise. */
  clear(): void {
    this.#total = 0;
    for (const check of this.#checks) check.unread = 0;
  }

  /**
   * Reads all keys by lists, lookups and counts. Returns the fault, or null. The text names no
   * key, because it goes into the log. Call `return` on steps that are given up.
   */
  *check(): Steps<string | null> {
    const check = { end: NO_END, unread: this.#total };
    this.#checks.push(check);
    try {
      while (check.end !== "") {
        const fault = this.#step(check);
        if (fault !== null) return fault;
        yield;
      }
    } catch (error) {
      if (hasCode(error, "DATA_CORRUPT")) return "has a damaged page";
      throw error;
    } finally {
      this.#checks = this.#checks.filter((other) => other !== check);
    }
    return check.unread === 0 ? null : "has other keys than were written";
  }

  #change(key: Key, difference: number): void {
    this.#total = this.#total + difference | 0;
    for (const check of this.#checks) {
      if (key < check.end) check.unread = check.unread + difference | 0;
    }
  }

  #step(check: Check): string | null {
    const { reader, summed } = this.#options;
    const span = this.#lookUpBefore(check.end);
    if (span === null) return "answers a lookup and a list differently";
    let count = 0;
    reader.visit(span, PRESENT, (stored) => {
      check.unread = check.unread - hashOfVersion(summed(stored)) | 0;
      count++;
      return true;
    });
    check.end = span.start;
    return reader.count(span) === count ? null : "counts its keys wrongly";
  }

  /** Looks up the keys of one step, and returns their span; null if a lookup has gone wrong. */
  #lookUpBefore(end: Key): KeySpan | null {
    const { reader } = this.#options;
    const { file } = reader.context;
    let bytesLeft = STEP_LEAVES * file.sizes.leafBytes;
    let span: KeySpan | null = { start: "", end };
    reader.visit(span, EVERY_KEY, (newest) => {
      if (bytesLeft <= 0) span = { start: keyAfter(newest.key), end };
      else if (!this.#isFound(newest)) span = null;
      else {
        bytesLeft -= logicalBytesOf(newest.key.length);
        if (file.rows.timer.isUp) bytesLeft = 0;
        return true;
      }
      return false;
    });
    return span;
  }

  /**
   * True if a lookup finds the version that an iterator has found. The lookup trusts both Bloom
   * filters of a layer, for keys and for prefixes, so it reveals a filter that lacks the key.
   */
  #isFound(newest: KeyVersion): boolean {
    const found = this.#options.reader.newestByBothFilters(newest.key);
    return found !== null && hashOfVersion(found) === hashOfVersion(newest);
  }
}
