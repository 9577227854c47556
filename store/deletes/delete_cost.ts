/**
 * Counts what deletes will cost, before they change anything. A short request can delete many keys.
 * Each delete writes the key once more, and also each of its index entries. All these writes stay
 * in memory until the log entry has ended, and take disk space until a compaction.
 *
 * A budget has four methods to charge, for three limits:
 *
 * - `meter` counts work that is done now, and says when to pause. `reserve` counts work that will
 *   be done later. Both count against `transactionWorkMax`.
 * - `reserveBytes` counts bytes that the command writes beyond its request, against
 *   `derivedBytesMax`.
 * - `reserveDeleteRoom` counts disk space, against the `deleteBytesMax` of the log entry, which is
 *   finite only when the disks lack room.
 *
 * A `CommandBudget` refuses a command that exceeds a limit: with DISK_FULL for disk space, and
 * otherwise with REQUEST_TOO_LARGE. Expired keys and the keys of ended leases are charged to a
 * {@linkcode DeleteAllowance} instead, which has limits of its own and refuses nothing.
 *
 * @module
 */

import type { Steps } from "../../base/resources/scheduler.ts";
import { type Meter, WORK, workToWrite } from "../../base/resources/work.ts";
import { isDeadline } from "../../proto/formats/deadline.ts";
import { isUnindexable } from "../../proto/formats/index_entry.ts";
import type { CommandBudget } from "../budgets/command_budget.ts";
import {
  doubtBytes,
  entriesBytes,
  ENTRY_OVERHEAD_BYTES,
  type ParsedRecord,
} from "../indexes/entries.ts";
import type { IndexUpkeep } from "../indexes/upkeep.ts";
import type { StepBudget } from "../budgets/step_budget.ts";
import type { Key, KeyVersion } from "../range.ts";

/** A deleted key is also an event for watchers, and may leave a lease or the order of expiry. */
const KEY_WEIGHT = 2;

/** What the delete of a key counts as, without its index entries. */
export function deletedBytesOf(key: Key): number {
  return KEY_WEIGHT * (key.length + ENTRY_OVERHEAD_BYTES);
}

/**
 * The further disk space for the delete of a key with a TTL. The key index lists such a key by its
 * deadline, and a second time by the minute of its deadline (`store/key_index/expiry_minutes.ts`).
 */
export function expiryRoomOf({ key, lease }: KeyVersion): number {
  return isDeadline(lease) ? key.length : 0;
}

export interface DeleteCostNeeds {
  readonly indexUpkeep: Pick<IndexUpkeep, "covering" | "parseStored">;
  readonly budget: Pick<
    CommandBudget,
    "meter" | "reserve" | "reserveBytes" | "reserveDeleteRoom"
  >;
}

/**
 * Counts the delete of a key that exists. `isKeyFree` leaves out the bytes of the key itself: set
 * it if the request names the key, and for the first key of a range, so that any single record
 * fits. Returns the parsed record, so that `Keys.deleteFound` needn't parse the record again.
 */
export function* reserveDelete(
  record: KeyVersion,
  { indexUpkeep, budget }: DeleteCostNeeds,
  { isKeyFree = false } = {},
): Steps<ParsedRecord | undefined> {
  const { key } = record;
  const { meter } = budget;
  budget.reserveDeleteRoom(expiryRoomOf(record));
  if (reserveKeyDelete(key, budget, { isKeyFree })) yield;
  const indexes = indexUpkeep.covering(key);
  if (indexes === null) return undefined;
  const stored = yield* indexUpkeep.parseStored(record, { indexes, meter });
  for (const [at, tuples] of stored.tuples.entries()) {
    // A doubt always counts as disk space.
    const doubt = doubtBytes(key, stored.doubtKinds[at]);
    budget.reserveDeleteRoom(doubt);
    if (isUnindexable(tuples)) continue;
    const bytes = entriesBytes(key, tuples);
    // For `derivedBytesMax`, a doubt counts only if the record has no entries. If both counted, a
    // record with the most entries could never be deleted.
    budget.reserveBytes(bytes || doubt);
    budget.reserveDeleteRoom(bytes);
    budget.reserve(tuples.length * WORK.row + bytes * WORK.writtenByte);
  }
  return stored;
}

/** Like {@linkcode reserveDelete}, without the index entries. Returns true to end the step. */
export function reserveKeyDelete(
  key: Key,
  budget: DeleteCostNeeds["budget"],
  { isKeyFree }: { isKeyFree: boolean },
): boolean {
  if (!isKeyFree) budget.reserveBytes(deletedBytesOf(key));
  budget.reserveDeleteRoom(deletedBytesOf(key));
  return budget.meter(workToWrite(key.length));
}

/** A budget for deletes that stop at its limits, and go on in a later batch. */
export class DeleteAllowance {
  work = 0;
  #bytes = 0;
  readonly #stepBudget: Pick<StepBudget, "meter">;
  readonly #limits: { workMax: number; bytesMax: number };

  constructor(
    stepBudget: Pick<StepBudget, "meter">,
    limits: { workMax: number; bytesMax: number },
  ) {
    this.#stepBudget = stepBudget;
    this.#limits = limits;
  }

  get isExceeded(): boolean {
    return this.work > this.#limits.workMax ||
      this.#bytes > this.#limits.bytesMax;
  }

  /** False if this many keys exceed the limits, however short they are. The first key is free. */
  mayFit(keys: number): boolean {
    return keys * workToWrite(0) <= this.#limits.workMax &&
      (keys - 1) * deletedBytesOf("") <= this.#limits.bytesMax;
  }

  readonly meter: Meter = (work) => {
    this.reserve(work);
    return this.#stepBudget.meter(work);
  };

  reserve(work: number): void {
    this.work += work;
  }

  reserveBytes(bytes: number): void {
    this.#bytes += bytes;
  }

  /**
   * Counts nothing: `expiry.ts` lowers `bytesMax` to the disks' room for deletes, `deleteBytesMax`,
   * so the bytes of {@linkcode reserveBytes} stand for the disk space, too.
   */
  reserveDeleteRoom(): void {}
}
