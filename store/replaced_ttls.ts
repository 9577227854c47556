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
import { deadlineOf, isDeadline } from "../proto/formats/deadline.ts";
import { fillSlots, slotsOf, sumSlots } from "./key_slots.ts";
import type { EntryMeta, Key } from "./range.ts";

type Version = Pick<EntryMeta, "key" | "lease">;

export class ReplacedTtls {
  #versions: Version[] = [];
  #slots = 0;
  /** The `lease` of the version that expires first; 0n if there are no versions. */
  #firstLease = 0n;

  /** The Unix time at which the first version expires; Infinity if there are no versions. */
  get firstDeadlineMs(): number {
    return deadlineOf(this.#firstLease);
  }

  /** Call for each version that is replaced or deleted. Versions without a TTL are ignored. */
  add(version: Version): void {
    const { lease } = version;
    if (!isDeadline(lease)) return;
    if (this.#firstLease === 0n || lease < this.#firstLease) {
      this.#firstLease = lease;
    }
    // A read hides at most `expiredKeysSkippedMax` keys, and needs one more key to learn that too
    // many have expired. So the versions with later deadlines can be dropped, to bound the memory.
    const keptMax = LIMITS.expiredKeysSkippedMax + 1;
    this.#versions.push(version);
    this.#slots += slotsOf(version);
    if (this.#slots < 2 * keptMax) return;
    this.#versions.sort((a, b) => Number(a.lease - b.lease));
    this.#versions = fillSlots(this.#versions, keptMax);
    this.#slots = sumSlots(this.#versions);
  }

  /** Fills `slots` (`key_slots.ts`) with keys that have expired at the Unix time `wallMs`. */
  keysDue(wallMs: number, slots: number): Key[] {
    const due = this.#versions.values().filter(({ lease }) =>
      deadlineOf(lease) <= wallMs
    );
    return fillSlots(due.map(({ key }) => key), slots);
  }

  clear(): void {
    if (this.#versions.length === 0) return;
    this.#versions.length = this.#slots = 0;
    this.#firstLease = 0n;
  }
}
