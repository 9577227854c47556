/**
 * The list of the kinds of state in a database: indexes, queues, keys and leases. Quotas, timers,
 * trimming, the erase of a tenant and restores go through this list, and `state_kind.ts` says what
 * each kind provides.
 *
 * Locks, schedules and the entries of indexes are bookkeeping keys, so they count, expire and are
 * cleared with the other keys.
 *
 * @module
 */

import { WORK } from "../base/resources/work.ts";
import { bookkeepingKey } from "../proto/formats/bookkeeping.ts";
import { SEALS } from "./deletes/closed_tenants.ts";
import { type BatchParts, deleteBatch } from "./deletes/delete_batch.ts";
import { eraseIndexes, eraseKeys, eraseQueues } from "./deletes/erasing.ts";
import type { StoreParts } from "./parts.ts";
import { KEYS_PER_MESSAGE } from "./queues/keys.ts";
import type { VisibleKeys } from "./reads/visible_keys.ts";
import type { StateKind } from "./state_kind.ts";

/** A step of trimming looks at this many queues at most. */
const VISITS_MAX = 2000;
/** A step ends when it has deleted this many messages. */
const DELETES_MAX = 500;
/** Where the keys of locks begin. Clients write these keys like data. */
const LOCKS = bookkeepingKey("lock", "");

type IndexParts = Pick<
  StoreParts,
  "indexLifecycle" | "doubtTracking" | "mvcc"
>;
type QueueParts = Pick<StoreParts, "messageIndex" | "queues" | "keys">;
type LeaseParts = Pick<StoreParts, "leases" | "state">;
interface KeyParts
  extends BatchParts, Pick<StoreParts, "compactor" | "closedTenants"> {
  readonly visible: Pick<VisibleKeys, "size" | "nextDeadlineMs">;
}

/** Trimming follows this order. Indexes come first, so that no build goes on in a foreign index. */
export function kindsOf(
  parts: IndexParts & QueueParts & KeyParts & LeaseParts,
): readonly StateKind[] {
  return [indexKind(parts), queueKind(parts), keyKind(parts), leaseKind(parts)];
}

function indexKind(
  { indexLifecycle, doubtTracking, mvcc }: IndexParts,
): StateKind {
  return {
    quotaKeys: () => 0,
    dueLogMs: () => Infinity,
    dueWallMs: () => Infinity,
    trim: (isOwned, cursor) => indexLifecycle.trim(isOwned, cursor),
    erase: {
      phase: "indexes",
      step: (prefix) =>
        eraseIndexes(prefix, { mvcc, indexLifecycle, doubtTracking }),
    },
    clear: () => indexLifecycle.load({ isRestoring: true }),
    restored: () => indexLifecycle.load({ isRestoring: false }),
  };
}

function queueKind(parts: QueueParts): StateKind {
  const { messageIndex, queues, keys: { stepBudget } } = parts;
  return {
    quotaKeys() {
      const { totals, exemptResults } = messageIndex.heads;
      const { unfinished, completed } = totals;
      // A completed message counts as one key. Up to a limit, the results of queues without the
      // setting `keep` are exempt, because nobody has asked to keep them.
      return KEYS_PER_MESSAGE * unfinished + completed - exemptResults.count;
    },
    dueLogMs: () => Infinity,
    dueWallMs: () => queues.nextDueMs,
    /** Removes foreign queues from the name `start` on. */
    *trim(isOwned, start) {
      let visited = 0;
      let deleted = 0;
      for (const name of messageIndex.heads.names(start)) {
        if (++visited > VISITS_MAX) return name;
        if (isOwned(name)) continue;
        for (let count = 1; count > 0; deleted += count) {
          if (deleted >= DELETES_MAX) return name;
          if (stepBudget.meter(WORK.row)) yield;
          count = queues.discard(name);
          stepBudget.spend(count);
        }
      }
      return null;
    },
    erase: { phase: "jobs", step: (prefix) => eraseQueues(prefix, parts) },
    clear: () => messageIndex.clear(),
    restored: () => queues.restored(),
  };
}

function keyKind(parts: KeyParts): StateKind {
  const { mvcc, visible, compactor, expired, closedTenants } = parts;
  return {
    // An erase must free all the room that its tenant had.
    quotaKeys: () => visible.size - closedTenants.seals,
    dueLogMs: () => Infinity,
    dueWallMs: () => visible.nextDeadlineMs(expired.untilMs),
    /**
     * Deletes foreign keys from `start` on: first data, then locks, then closed tenants. A closed
     * tenant has one key, its seal (`deletes/closed_tenants.ts`).
     */
    *trim(isOwned, start) {
      // A range without an end stops at the end of the data, or of its kind of bookkeeping.
      const records = mvcc.existing({ start, end: null });
      const { next } = yield* deleteBatch(records, parts, {
        skips: ({ key }) => isOwned(key),
      });
      if (start >= SEALS) {
        closedTenants.recount();
        return next;
      }
      if (next !== null || start < LOCKS) return next ?? LOCKS;
      return closedTenants.seals > 0 ? SEALS : null;
    },
    erase: { phase: "data", step: (prefix) => eraseKeys(prefix, parts) },
    clear(revision) {
      mvcc.clear(revision);
      compactor.clear();
      closedTenants.recount();
    },
    restored: () => closedTenants.recount(),
  };
}

function leaseKind({ leases, state }: LeaseParts): StateKind {
  return {
    quotaKeys: () => 0,
    dueLogMs: () => leases.firstAfter(state.timeMs)?.deadlineMs ?? Infinity,
    dueWallMs: () => Infinity,
    // Foreign leases expire, because nobody can renew them.
    trim: null,
    erase: null,
    clear: () => leases.clear(),
    restored() {},
  };
}
