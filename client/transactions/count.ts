/**
 * Counts keys for one run of a transaction's function (`run.ts`). The store counts at the revision
 * of the run, and the client corrects that number by the run's own writes. The commit checks only
 * the numbers that the store has returned, so an edit of a value is never a conflict.
 *
 * The store derives the number at the run's revision from the current number and the changes since,
 * so a count doesn't get slower as its collection grows. If the run has written a key without
 * reading it, a count also asks whether that key is stored, so that the key isn't counted twice.
 *
 * @module
 */

import { type Span, spanOfKey } from "../calls/span.ts";
import { lookUpAll } from "./written_keys.ts";

/** The keys at the revision of a run. */
interface KeyCounter {
  count(span: Span): Promise<number>;
  /** Whether a key exists, if the run has read the key. */
  exists(name: string): boolean | undefined;
}

/** @internal */
export class KeyCounts {
  /** The numbers that the store has returned, which the commit must check. */
  readonly seen: (Span & { count: number })[] = [];
  readonly #stored: KeyCounter;
  /** By the JSON of the bounds, so that a repeated count takes no request and no further check. */
  readonly #counts = new Map<string, Promise<number>>();
  readonly #existing = new Map<string, boolean>();

  constructor(stored: KeyCounter) {
    this.#stored = stored;
  }

  /** Whether a key is stored; undefined if the run doesn't know. */
  exists(name: string): boolean | undefined {
    return this.#stored.exists(name) ?? this.#existing.get(name);
  }

  /** Counts the stored keys of a range, without the keys in it that the run has `written`. */
  async countOthers(span: Span, written: readonly string[]): Promise<number> {
    const count = await this.#count(span);
    if (count === 0) return 0;
    let replaced = written.filter((name) => this.exists(name)).length;
    const unknown = written.filter((name) => this.exists(name) === undefined);
    await lookUpAll(unknown, async (name) => {
      const found = await this.#count(spanOfKey(name));
      this.#existing.set(name, found > 0);
      replaced += found;
    });
    return count - replaced;
  }

  #count(span: Span): Promise<number> {
    const id = JSON.stringify([span.start, span.end]);
    const earlier = this.#counts.get(id);
    if (earlier !== undefined) return earlier;
    const counting = this.#stored.count(span);
    this.#counts.set(id, counting);
    counting.then(
      (count) => this.seen.push({ ...span, count }),
      () => this.#counts.delete(id),
    );
    return counting;
  }
}
