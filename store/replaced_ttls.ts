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
import type { EntryMeta, Key } from "./range.ts";

type Version = Pick<EntryMeta, "key" | "lease">;

export class ReplacedTtls {
  readonly #versions: Version[] = [];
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
    if (this.#versions.push(version) < 2 * keptMax) return;
    this.#versions.sort((a, b) => Number(a.lease - b.lease));
    this.#versions.length = keptMax;
  }

  /** The keys of at most `countMax` versions that have expired at the Unix time `wallMs`. */
  keysDue(wallMs: number, countMax: number): Key[] {
    return this.#versions.values()
      .filter(({ lease }) => deadlineOf(lease) <= wallMs)
      .take(countMax).map(({ key }) => key).toArray();
  }

  clear(): void {
    if (this.#versions.length === 0) return;
    this.#versions.length = 0;
    this.#firstLease = 0n;
  }
}
