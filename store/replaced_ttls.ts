/**
 * The versions with a TTL that the current command has replaced or deleted.
 *
 * While a long command pauses, reads still see these versions (`reads/visible_keys.ts`), but the
 * key index no longer has their deadlines. Without this list, a read couldn't tell that such a
 * version has expired, and would return it after the end of its TTL.
 *
 * @module
 */

import { LIMITS } from "../base/limits.ts";
import { deadlineOf } from "../proto/formats/deadline.ts";
import { fillSlots, slotsOf, sumSlots } from "./key_slots.ts";
import type { EntryMeta, Key } from "./range.ts";

/** The list drops its latest deadlines once it has this many times the keys that a read needs. */
const GROWTH_MAX = 1.25;

export class ReplacedTtls {
  /** The Unix time at which the first version expires; Infinity if there are no versions. */
  firstDeadlineMs = Infinity;
  /**
   * The key and the deadline of each version. Objects would take twice the memory, and all shards
   * of a node may fill their lists at once.
   */
  #keys: Key[] = [];
  #deadlinesMs: number[] = [];
  #slots = 0;
  /** From this Unix time on, the list has more expired keys than a read may hide. */
  #tooManyMs = Infinity;

  /** Call for each version that is replaced or deleted. Versions without a TTL are ignored. */
  add({ key, lease }: Pick<EntryMeta, "key" | "lease">): void {
    const deadlineMs = deadlineOf(lease);
    if (deadlineMs >= this.#tooManyMs) return;
    this.firstDeadlineMs = Math.min(this.firstDeadlineMs, deadlineMs);
    this.#keys.push(key);
    this.#deadlinesMs.push(deadlineMs);
    this.#slots += slotsOf(key);
    // A read hides at most `expiredKeysSkippedMax` keys, and needs one more key to learn that too
    // many have expired. So the versions with later deadlines can be dropped, to bound the memory.
    const neededSlots = LIMITS.expiredKeysSkippedMax + 1;
    if (this.#slots >= GROWTH_MAX * neededSlots) {
      this.#keepEarliest(neededSlots);
    }
  }

  /** Fills `slots` (`key_slots.ts`) with keys that have expired at the Unix time `wallMs`. */
  keysDue(wallMs: number, slots: number): Key[] {
    const due = this.#keys.values().filter((_, at) =>
      this.#deadlinesMs[at]! <= wallMs
    );
    return fillSlots(due, slots);
  }

  clear(): void {
    if (this.#keys.length === 0) return;
    this.#keys.length = this.#deadlinesMs.length = this.#slots = 0;
    this.firstDeadlineMs = this.#tooManyMs = Infinity;
  }

  #keepEarliest(slots: number): void {
    const sorted = this.#keys
      .map((key, at) => ({ key, deadlineMs: this.#deadlinesMs[at]! }))
      .sort((a, b) => a.deadlineMs - b.deadlineMs);
    const kept = fillSlots(sorted, slots);
    this.#keys = kept.map(({ key }) => key);
    this.#deadlinesMs = kept.map(({ deadlineMs }) => deadlineMs);
    this.#slots = sumSlots(kept);
    this.#tooManyMs = kept.at(-1)!.deadlineMs;
  }
}
