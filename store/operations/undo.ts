/**
 * `undo` takes back one earlier write, wholly or not at all. Like `git revert`, it compares values,
 * and not writers, so that undos can follow each other:
 *
 * ```text
 *   1. all keys have their values from before the write       succeeds without a change
 *   2. a key doesn't have the value of the write              UNDO_REFUSED
 *   3. a key has or had a lease, or its earlier TTL is over   UNDO_REFUSED
 *   4. otherwise                                              restores the earlier values
 * ```
 *
 * The first case that applies wins. A value is compared together with its lease or deadline, but a
 * later deadline usually doesn't count as a change (`compareKeys`).
 *
 * A node first reads the history (`service/grpc/history.ts`), and puts the keys of the write into
 * the command, each with its value and lease from before the write. A key without a value didn't
 * exist then. But the store decides between these cases, and not that node. Otherwise, the
 * retry of an undo that was applied could report a refusal.
 *
 * Half a transaction is a state that no program has ever written, so an undo is one command. The
 * price: the earlier values must fit into one transaction, and an undo doesn't notice a key that
 * has changed and changed back.
 *
 * @module
 */

import type { Steps } from "../../base/resources/scheduler.ts";
import { workToRead } from "../../base/resources/work.ts";
import { DkvError } from "../../base/errors.ts";
import {
  deadlineOf,
  isDeadline,
  isLease,
  type LeaseOrDeadline,
} from "../../proto/formats/deadline.ts";
import type { Undo } from "../../proto/generated/entry.ts";
import type { Entry, Operation } from "../../proto/generated/kvstore.ts";
import { isSteps } from "../budgets/maybe_steps.ts";
import type { StoreParts } from "../parts.ts";
import { type Content, isSame, type Key, rangeOf } from "../range.ts";
import { type ErrorResult, errorResult } from "../result.ts";
import { checkRevision, printableKey } from "../validate.ts";
import type { CommandDefinition } from "./definition.ts";

/** Makes the command `undo` from the command `transact`, which makes the changes. */
export function defineUndo(
  transact: CommandDefinition<Operation, "transact">,
): CommandDefinition<Undo, "transact"> {
  return {
    result: "transact",
    check(undo, limits) {
      checkRevision(undo.revision);
      // An empty store has the revision 1, so the first write has the revision 2.
      if (undo.revision < 2) {
        const text = `No write has the revision ${undo.revision}`;
        throw new DkvError("REVISION_INVALID", text);
      }
      transact.check(transactionOf(undo.keys), limits);
    },
    footprint: ({ keys }) => transact.footprint(transactionOf(keys)),
    *apply(undo, context) {
      const { budget, closedTenants, mvcc: { revision } } = context.store;
      const writes = yield* budget.guard(plan(undo, context.store));
      if (writes === null) {
        // This isn't an error: `succeeded: false` tells the node that no key has changed.
        return { type: "transact", revision, succeeded: false, results: [] };
      }
      if (!Array.isArray(writes)) return writes;
      const work = transact.apply(transactionOf(writes), {
        ...context,
        writesEarlierValues: true,
      });
      const result = isSteps(work) ? yield* work : work;
      // An erased tenant is closed to new keys (`../deletes/closed_tenants.ts`). In log entries
      // without the rule `keepsTenantsClosed`, which cluster version 16 and later set, an undo that
      // puts one of the tenant's keys opens the tenant again.
      yield* closedTenants.reopenRestored(context.footprint, revision + 1);
      // The session of the client would keep thousands of results that nobody needs.
      return result.type === "transact" ? { ...result, results: [] } : result;
    },
  };
}

type Write = Undo["keys"][number];

function transactionOf(writes: readonly Write[]): Operation {
  const then = writes.map(({ key, value, lease }): Operation =>
    value === undefined
      ? { type: "delete", range: rangeOf(key), returnPrevious: false }
      : { type: "put", key, value, lease, returnPrevious: false }
  );
  return { type: "transact", compares: [], then, else: [] };
}

/** The writes of an undo; null if it has nothing to do. */
function* plan(
  undo: Undo,
  store: StoreParts,
): Steps<Write[] | ErrorResult | null> {
  const { revision } = undo;
  const { mvcc } = store;
  if (revision <= mvcc.compactRevision) {
    const text =
      `Cannot undo revision ${revision}: compacted to revision ${mvcc.compactRevision}`;
    return errorResult("REVISION_COMPACTED", text);
  }
  if (revision > mvcc.revision) {
    const text =
      `Cannot undo revision ${revision}: the store is at revision ${mvcc.revision}`;
    return errorResult("REVISION_FUTURE", text);
  }
  return yield* compareKeys(undo, store);
}

/**
 * Decides between the cases in the opening comment, for a revision that the history has. Each key
 * has three states: `before` the write, as `written` by the write, and `now`.
 *
 * An _obstacle_ is a reason why a key can't be restored (cases 2 and 3). An obstacle alone doesn't
 * end the loop, because all keys may still prove to be as they were before the write (case 1).
 */
function* compareKeys(
  undo: Undo,
  store: StoreParts,
): Steps<Write[] | ErrorResult | null> {
  let isUndone = true;
  let refusal: ErrorResult | null = null;
  for (const { key, value, lease } of undo.keys) {
    const before = value === undefined ? null : { value, lease };
    const written = yield* entryAt(store, { key, revision: undo.revision });
    const now = yield* entryAt(store, { key, revision: store.mvcc.revision });
    // A renewal doesn't count as a change, unless the write itself has changed at most the
    // deadline. Then only the deadline can tell `before` and `written` apart.
    const isTtlOnly = isSameOrRenewed(before, written) ||
      isSameOrRenewed(written, before);
    const matches = isTtlOnly ? isSame : isSameOrRenewed;
    const obstacle = matches(now, written)
      ? obstacleTo(lease, { now, store })
      : "has changed since";
    if (obstacle !== null) refusal = refused(undo, { key, obstacle });
    if (matches(now, before)) continue;
    isUndone = false;
    if (obstacle !== null) break;
  }
  return isUndone ? null : refusal ?? [...undo.keys];
}

/** Like `isSame`, but `now` may have a later deadline than `earlier`. */
function isSameOrRenewed(now: Content, earlier: Content): boolean {
  const isLater = now !== null && earlier !== null && isDeadline(now.lease) &&
    deadlineOf(now.lease) > deadlineOf(earlier.lease);
  return isSame(isLater ? { ...now, lease: earlier.lease } : now, earlier);
}

/** Why an unchanged key can't get its earlier `lease` or deadline back; null if it can. */
function obstacleTo(
  lease: LeaseOrDeadline,
  { now, store }: { now: Content; store: StoreParts },
): string | null {
  // Such a key belongs to a running program, such as the holder of a lock.
  if (isLease(lease) || isLease(now?.lease ?? 0n)) return "has a lease";
  return deadlineOf(lease) <= store.keys.wallTimeMs
    ? "had a TTL that has ended"
    : null;
}

function* entryAt(
  { mvcc, budget: { meter } }: StoreParts,
  { key, revision }: { key: Key; revision: number },
): Steps<Entry | null> {
  const record = mvcc.findAt(key, revision);
  if (meter(workToRead(record?.valueBytes ?? 0))) yield;
  return record === undefined ? null : mvcc.read(record.position);
}

function refused(
  { revision }: Undo,
  { key, obstacle }: { key: Key; obstacle: string },
): ErrorResult {
  const text = `Cannot undo revision ${revision}: the key ${
    printableKey(key)
  } ${obstacle}`;
  return errorResult("UNDO_REFUSED", text);
}
