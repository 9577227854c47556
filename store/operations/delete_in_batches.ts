/**
 * A `delete` with `batch` deletes the first keys of a range, and says where the next batch begins.
 * The client repeats it, so the store keeps no state between two batches. Later batches skip the
 * keys that were created after the first batch. A key that was only updated since then is still
 * deleted.
 *
 * The first batch, whose `sinceRevision` is 0, tries to delete the whole range, so that a small
 * range disappears in one revision. If the range has more than `singleBatchKeysMax` keys, or
 * exceeds the limits of a transaction, the command deletes an ordinary batch instead of failing.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import { SENT_BACK } from "../budgets/command_budget.ts";
import type { DeleteOperation } from "../command.ts";
import {
  type Batch,
  type BatchOptions,
  deleteBatch,
} from "../deletes/delete_batch.ts";
import { reserveDelete } from "../deletes/delete_cost.ts";
import type { StoreParts } from "../parts.ts";
import { type KeyVersion, targetOf } from "../range.ts";
import { all } from "../users/footprint.ts";
import { checkRevision, refuseWriteId } from "../validate.ts";
import type { CommandDefinition } from "./definition.ts";

export const DELETE_IN_BATCHES: CommandDefinition<DeleteOperation, "delete"> = {
  result: "delete",

  check(request) {
    // The node has moved the call's write id to the command. The store would ignore another id.
    refuseWriteId(request);
    checkRevision(request.batch!.sinceRevision);
    const { key, range, returnPrevious } = request;
    if (range !== undefined && key === undefined && !returnPrevious) return;
    const text = "A delete in batches needs a range, and returns no entries";
    throw new DkvError("MALFORMED", text);
  },

  footprint(request) {
    const range = targetOf(request);
    const access = { type: "delete", range, inBatches: true } as const;
    // With `requiresRead`, the client wants nothing deleted unless it may also read the range.
    return request.batch!.requiresRead
      ? all({ type: "read", range }, access)
      : access;
  },

  *apply(request, { store }) {
    const { mvcc, keys, budget, limits } = store;
    const range = targetOf(request);
    const given = request.batch!.sinceRevision;
    const sinceRevision = Math.min(given || Infinity, mvcc.revision);
    const isOwned = store.ownership.currentFilter;
    // Leaves out new keys, foreign keys, and expired keys, which `../deletes/expiry.ts` deletes.
    const skips = (record: KeyVersion) =>
      record.createRevision > sinceRevision || store.expired.has(record) ||
      isOwned?.(record.key) === false;
    const options = { skips };
    let done = given === 0
      ? yield* deleteIfSmall(mvcc.existing(range), store, options)
      : null;
    if (done === null) {
      budget.reserve(limits.queryDeleteBatchKeys * WORK.row);
      // `SENT_BACK`: other writes have done so much work that the node must check the quota and the
      // memory again, and then propose the command again. Other refusals don't count here, because
      // a batch keeps to limits of its own.
      if (budget.refusal === SENT_BACK) return SENT_BACK;
      done = yield* deleteBatch(mvcc.existing(range), store, options);
    }
    const { deleted, next } = done;
    const batch = {
      sinceRevision,
      more: next !== null,
      next: next ?? "",
      remaining: next === null ? 0 : mvcc.count({ ...range, start: next }, 0),
      timeMs: keys.wallTimeMs,
    };
    const { revision } = mvcc;
    return { type: "delete", revision, deleted, previous: [], batch };
  },
};

/** Deletes all of a few keys that fit into a transaction. Otherwise, it returns null. */
function* deleteIfSmall(
  records: Iterable<KeyVersion>,
  store: StoreParts,
  { skips }: Required<BatchOptions>,
): Steps<Batch | null> {
  const { mvcc, keys, budget, limits } = store;
  const revision = mvcc.revision + 1;
  const found: KeyVersion[] = [];
  let visited = 0;
  let bytes = 0;
  for (const record of records) {
    if (budget.meter(WORK.visit + record.key.length * WORK.readByte)) yield;
    if (!skips(record)) found.push(record);
    bytes += record.key.length;
    const isLarge = found.length > limits.singleBatchKeysMax ||
      ++visited > limits.deleteBatchVisitsMax || bytes > limits.derivedBytesMax;
    if (isLarge || budget.refusal !== null) return null;
  }
  // Count all costs before the first change. The bytes of the first key are free, so that any
  // single record fits.
  const parsed = [];
  for (const [at, record] of found.entries()) {
    parsed.push(yield* reserveDelete(record, store, { isKeyFree: at === 0 }));
    if (budget.refusal !== null) return null;
  }
  // The costs are in `budget` now, so this loop uses `stepBudget`, which only says when to pause.
  for (const [at, record] of found.entries()) {
    if (keys.stepBudget.meter(WORK.row)) yield;
    keys.deleteFound(record, revision, { oldParsed: parsed[at] });
    // The _upkeep_ makes the entries of indexes follow the delete.
    if (keys.hasUpkeep) yield* keys.finishUpkeep();
  }
  return { deleted: found.length, next: null };
}
