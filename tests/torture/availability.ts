/**
 * Measures availability: the longest time without an acknowledged write, overall and while a
 * majority of the nodes had no faults.
 *
 * ```text
 *   faults             ──leader killed──            ─────all killed─────
 *   acknowledgements ││││           ││││││││││││││││                     │││││││
 *                         ▲ counts for both                 ▲ counts overall only
 * ```
 *
 * @module
 */

/** For this long after a fault of a majority, gaps count as its consequence. */
const AFTER_MS = 5000;

export class Availability {
  readonly #nodes: number;
  /** The number of current faults of each node. */
  readonly #touched = new Map<string, number>();
  /** The latest known time at which too few nodes for a majority were without faults. */
  #majorityUntilMs = -Infinity;
  #lastMs: number;
  longestMs = 0;
  /** The longest gap while a majority of the nodes had no faults. */
  longestUntouchedMs = 0;

  constructor(nodes: number, nowMs: number) {
    this.#nodes = nodes;
    this.#lastMs = nowMs;
  }

  /** Notes the start of a fault that affects these nodes. */
  touch(ids: readonly string[], nowMs: number): void {
    for (const id of ids) {
      this.#touched.set(id, (this.#touched.get(id) ?? 0) + 1);
    }
    this.#note(nowMs);
  }

  /** Notes the end of a fault. */
  release(ids: readonly string[], nowMs: number): void {
    this.#note(nowMs);
    for (const id of ids) {
      const count = (this.#touched.get(id) ?? 0) - 1;
      if (count > 0) this.#touched.set(id, count);
      else this.#touched.delete(id);
    }
  }

  /** Notes an acknowledged write. Reports of different workers may arrive out of order. */
  acknowledged(atMs: number): void {
    const gapMs = atMs - this.#lastMs;
    if (gapMs <= 0) return;
    this.#note(atMs);
    this.longestMs = Math.max(this.longestMs, gapMs);
    if (this.#majorityUntilMs + AFTER_MS < this.#lastMs) {
      this.longestUntouchedMs = Math.max(this.longestUntouchedMs, gapMs);
    }
    this.#lastMs = atMs;
  }

  #note(nowMs: number): void {
    const untouched = this.#nodes - this.#touched.size;
    const majority = Math.floor(this.#nodes / 2) + 1;
    if (untouched < majority) this.#majorityUntilMs = nowMs;
  }
}
