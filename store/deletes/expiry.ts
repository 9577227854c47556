/**
 * Deletes the keys whose TTL or lease has ended, in bounded batches. Reads hide an expired key
 * until its batch comes (`store/reads/view.ts`), and commands first delete the expired keys that
 * they use.
 *
 * Millions of keys can be due at midnight, or after an outage. Deleting them all before the next
 * command would stop their shard, and could need more room than the disk has. A client's
 * transaction, list or watch sends the time of its first read with its later reads of that revision
 * (`hiddenUntilMs`), so that all these reads hide the same keys. The batches have this price:
 *
 * - Until its delete, an expired key counts for quotas, watchers don't learn of the expiry, and
 *   `diff` and a read that names a revision see the key.
 * - A list has to step over the hidden keys of its range. A count also steps over the keys that
 *   expire later in the current minute, and looks at each record of an index that has an expired
 *   record.
 * - A command whose expired keys exceed one batch waits on its node until the whole backlog is
 *   gone. For a query, that usually takes over 2,000 records. If the clocks are set back during
 *   a backlog, writes with short TTLs wait, too.
 * - The keys of a lease aren't hidden: as in etcd, reads find them until their turn has come.
 *
 * @module
 */

import { HISTORY_ADVICE } from "../../base/space_advice.ts";
import { assert } from "../../base/errors.ts";
import type { Mutable } from "../../base/encoding/protobuf.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import { AWAITS_EXPIRY, POSTPONED } from "../budgets/command_budget.ts";
import type { LogEntryRules } from "../entry_rules.ts";
import {
  DeleteAllowance,
  type DeleteCostNeeds,
  reserveDelete,
  reserveKeyDelete,
} from "./delete_cost.ts";
import type { ExpiredKeys } from "../deadlines/expired_keys.ts";
import {
  type Access,
  accessesOf,
  type Footprint,
  namedRevisionOf,
  queryOfAccess,
} from "../users/footprint.ts";
import type { Keys } from "../keys.ts";
import type { Leases } from "../deadlines/leases.ts";
import type { StoreLimits } from "../limits.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import type { Queues } from "../queues/queues.ts";
import { isOneKey, type Key, type KeyVersion, rangeOf } from "../range.ts";
import type { Range } from "../../proto/generated/kvstore.ts";
import type { VisibleKeys } from "../reads/visible_keys.ts";
import { type ErrorResult, errorResult } from "../result.ts";
import type { StoreState } from "../rows.ts";

/** During a backlog, a write with a TTL makes the expiry do this many times the write's work. */
const DEBT_FACTOR = 2;

const NO_ROOM = errorResult(
  "DISK_FULL",
  `The request uses expired keys, and the disk has no room to delete them. ${HISTORY_ADVICE}`,
);

/** What {@linkcode Expiry} needs from the store. */
export interface ExpiryNeeds extends Pick<DeleteCostNeeds, "indexUpkeep"> {
  readonly mvcc: Mvcc;
  readonly keys: Keys;
  readonly rules: Pick<LogEntryRules, "isExpiryPaused" | "deleteBytesMax">;
  readonly expired: ExpiredKeys;
  readonly leases: Leases;
  readonly queues: Pick<Queues, "followExpiries">;
  readonly visible: Pick<VisibleKeys, "markComplete" | "firstDeadlineMs">;
  readonly limits: StoreLimits;
  readonly state: Mutable<StoreState>;
}

/** The keys to delete, with null for each key that a search has passed. */
type Found = Iterable<KeyVersion | null>;

/**
 * The _backlog_ is the expired keys that one batch couldn't take. `store/deadlines/leases.ts`
 * defines when a lease is due or ending.
 */
export class Expiry {
  readonly #store: ExpiryNeeds;
  /** The work that the current log entry may still spend on the oldest expired keys. */
  #workLeft = 0;

  constructor(store: ExpiryNeeds) {
    this.#store = store;
  }

  /** The Unix time up to which keys have expired: see {@linkcode StoreState.expiredUntilMs}. */
  get untilMs(): number {
    return this.#store.state.expiredUntilMs;
  }

  /**
   * True if there is a backlog of keys or leases, for which the leader must propose `expire`, one
   * at a time.
   */
  get isBehind(): boolean {
    const { visible, leases, state } = this.#store;
    if (state.restore?.isLoading) return false;
    return visible.firstDeadlineMs <= this.untilMs ||
      leases.ending !== undefined || this.#dueLease !== undefined;
  }

  /** True if the current log entry says that the disks have no room for deletes. */
  get #isPaused(): boolean {
    return this.#store.rules.isExpiryPaused;
  }

  /**
   * Call when a log entry has set the clocks. `lastTimeMs` is the previous entry's log time. It
   * advances {@linkcode untilMs}, and ends a batch of the leases that have just run out, unless
   * older leases are still waiting.
   *
   * It grants the entry the work of one batch of keys, or only the debt ({@linkcode addDebt}) if an
   * earlier entry has left a backlog. If each entry took a batch of the backlog, a write would wait
   * for as many batches as there are entries in flight.
   */
  *beginEntry(lastTimeMs: number): Steps<void> {
    const { expired, state, limits } = this.#store;
    // `untilMs` hasn't advanced yet, so these are the keys that earlier entries have left. A debt
    // of null means that there is no backlog, and the entry gets a whole batch.
    const hasExpired = expired.exist;
    const debt = hasExpired ? state.expiryDebt : null;
    state.expiryDebt = debt === null ? null : 0;
    // If the clocks were set back, the keys that reads have hidden already must not return.
    state.expiredUntilMs = Math.max(
      state.wallTimeMs,
      hasExpired ? this.untilMs : 0,
    );
    this.#workLeft = debt ?? limits.expiryBatchWork;
    if (this.#isPaused || state.restore?.isLoading) return;
    // A lease that was already due in the previous entry is a backlog, and waits for `expire`.
    if ((this.#dueLease?.deadlineMs ?? 0) > lastTimeMs) {
      yield* this.#endDueLeases();
    }
  }

  /** True if {@linkcode deleteOldest} has keys to delete, and the current entry has work left. */
  get isBatchDue(): boolean {
    return this.#workLeft > 0 && this.#store.expired.exist;
  }

  /**
   * Deletes expired keys in the order of their deadlines, with the work that the entry has left.
   */
  *deleteOldest(): Steps<void> {
    const { mvcc, state } = this.#store;
    const allowance = this.#allow(this.#workLeft);
    const records = mvcc.deadlines.due(this).map((key) => mvcc.find(key)!);
    const isComplete = yield* this.#delete(records, { allowance });
    this.#workLeft = isComplete ? this.#workLeft - allowance.work : 0;
    if (!isComplete) state.expiryDebt ??= 0;
  }

  /** Runs the command `expire`: deletes one batch of each backlog, of leases and of TTLs. */
  *advance(): Steps<void> {
    const { leases, limits: { expiryBatchWork }, state } = this.#store;
    if (this.#isPaused || state.restore?.isLoading) return;
    const { ending } = leases;
    if (ending !== undefined) {
      yield* this.#continueLease(ending.lease, this.#allow(expiryBatchWork));
    }
    yield* this.#endDueLeases();
    this.#workLeft = expiryBatchWork;
    yield* this.deleteOldest();
  }

  /**
   * Call with the work of a command that has given keys a TTL. The next entry then owes twice that
   * work to the backlog, as its _debt_, so that these writes can't enlarge the backlog.
   */
  addDebt(work: number): void {
    const { state, limits } = this.#store;
    const debt = (state.expiryDebt ?? 0) + Math.ceil(DEBT_FACTOR * work);
    state.expiryDebt = Math.min(debt, limits.transactionWorkMax);
  }

  /**
   * Deletes the expired keys that a command uses. Returns its result if it must not run now. A
   * query skips expired records, so these records are only deleted `withQueries`.
   *
   * After `POSTPONED`, the command's node proposes the command again. After `AWAITS_EXPIRY`, the
   * node first waits until the backlog is deleted.
   */
  *deleteUsedBy(
    footprint: Footprint,
    { withQueries }: { withQueries: boolean },
  ): Steps<ErrorResult | null> {
    const used = accessesOf(footprint)
      .filter((access) => withQueries || !isQuery(access));
    const { keys = [], ranges = [] } = Object.groupBy(
      used.flatMap(rangesUsedBy),
      (range) => isOneKey(range) ? "keys" : "ranges",
    );
    const { limits, state } = this.#store;
    const search = this.#allow(limits.transactionWorkMax);
    const isClear = yield* this.#deleteForCommand(
      this.#expiredIn(ranges, search),
      this.#allow(limits.expiryBatchWork),
    );
    state.work += Math.floor(search.work);
    if (!isClear) return this.#isPaused ? NO_ROOM : AWAITS_EXPIRY;
    if (search.isExceeded) return AWAITS_EXPIRY;
    return yield* this.#clearKeys(keys.map(({ start }) => start));
  }

  /**
   * Like {@linkcode deleteUsedBy}, for the keys that the last command has met outside its
   * footprint, such as the owner of a unique value: see `ExpiredKeys.isInTheWay`.
   */
  *deleteInTheWay(): Steps<ErrorResult | null> {
    const { inTheWay } = this.#store.expired;
    if (inTheWay.size === 0) return null;
    const delay = yield* this.#clearKeys(inTheWay);
    inTheWay.clear();
    return delay;
  }

  /**
   * Ends a lease, and deletes its keys in one revision if they fit into a transaction. Otherwise,
   * it deletes one batch, and the remaining keys join the backlog. Returns the work.
   */
  *endLease(lease: bigint, cause: "expired" | "revoked"): Steps<number> {
    const { transactionWorkMax, expiryBatchWork } = this.#store.limits;
    const trial = this.#allow(transactionWorkMax);
    const fits = yield* this.#fits(lease, trial);
    const allowance = this.#allow(fits ? transactionWorkMax : expiryBatchWork);
    const isExpired = cause === "expired";
    const hasEnded = yield* this.#deleteLeased(lease, { allowance, isExpired });
    if (!hasEnded) this.#store.leases.markEnding(lease, cause);
    return WORK.row + allowance.work + (fits ? 0 : trial.work);
  }

  // ---------------------------------------------------------------- leases

  /** The first lease that has run out, and still has all its keys. */
  get #dueLease() {
    const { leases: { next }, state } = this.#store;
    return next !== undefined && next.deadlineMs <= state.timeMs
      ? next
      : undefined;
  }

  /** True if one revision can delete all keys of a lease. It counts as `#delete` does. */
  *#fits(lease: bigint, allowance: DeleteAllowance): Steps<boolean> {
    const { mvcc, leases, indexUpkeep } = this.#store;
    const count = leases.countKeys(lease);
    if (count <= 1 || this.#isPaused) return count <= 1;
    if (!allowance.mayFit(count)) return false;
    const costs = { indexUpkeep, budget: allowance };
    let isKeyFree = true;
    for (const key of leases.keys(lease)) {
      if (indexUpkeep.covering(key) !== null) {
        yield* reserveDelete(mvcc.find(key)!, costs, { isKeyFree });
      } else if (reserveKeyDelete(key, allowance, { isKeyFree })) yield;
      if (allowance.isExceeded) return false;
      isKeyFree = false;
    }
    return true;
  }

  /** No further lease begins to end after the work of one batch. */
  *#endDueLeases(): Steps<void> {
    const { limits, queues } = this.#store;
    for (let work = 0; work < limits.expiryBatchWork && this.#dueLease;) {
      work += yield* this.endLease(this.#dueLease.lease, "expired");
      // Reads see both changes at once. Otherwise, they could find a job without its listener.
      yield* queues.followExpiries();
    }
  }

  *#continueLease(lease: bigint, allowance: DeleteAllowance): Steps<void> {
    const { leases, queues } = this.#store;
    const isExpired = leases.causeOfEnd(lease) === "expired";
    yield* this.#deleteLeased(lease, { allowance, isExpired });
    yield* queues.followExpiries();
  }

  /**
   * Returns true if the lease is gone. Its keys go in ascending order, and locks sort after all
   * data, so the next holder of a lock finds none of the last holder's keys.
   */
  *#deleteLeased(
    lease: bigint,
    options: { allowance: DeleteAllowance; isExpired: boolean },
  ): Steps<boolean> {
    const { mvcc, leases } = this.#store;
    const records = leases.keys(lease).map((key) => {
      const record = mvcc.find(key);
      assert(
        record?.lease === lease,
        "A lease has a key that isn't attached to it",
      );
      return record;
    });
    const isEmpty = yield* this.#delete(records, options);
    if (isEmpty) leases.end(lease);
    return isEmpty;
  }

  // ---------------------------------------------------------------- keys with a TTL

  /** Single keys never wait for the backlog: each attempt deletes a transaction's worth of them. */
  *#clearKeys(keys: Iterable<Key>): Steps<ErrorResult | null> {
    const { mvcc, expired, limits } = this.#store;
    const allowance = this.#allow(limits.transactionWorkMax);
    const found = Iterator.from(keys).map((key) => {
      const record = mvcc.find(key);
      return record && expired.has(record) ? record : null;
    });
    if (yield* this.#deleteForCommand(found, allowance)) return null;
    return this.#isPaused ? NO_ROOM : POSTPONED;
  }

  /** Ends early if the search exceeds its allowance. */
  *#expiredIn(ranges: readonly Range[], allowance: DeleteAllowance): Found {
    for (const range of ranges) {
      for (const step of this.#store.mvcc.searchExpired(range, this.untilMs)) {
        allowance.meter(step.work);
        if (allowance.isExceeded) return;
        yield step.record;
      }
    }
  }

  /** The work counts for the log entry, but can't get the command refused. */
  *#deleteForCommand(found: Found, allowance: DeleteAllowance): Steps<boolean> {
    const isComplete = yield* this.#delete(found, { allowance });
    this.#store.state.work += Math.floor(allowance.work);
    this.#store.visible.markComplete();
    return isComplete;
  }

  #allow(workMax: number): DeleteAllowance {
    const { keys: { stepBudget }, rules, limits } = this.#store;
    return new DeleteAllowance(stepBudget, {
      workMax,
      bytesMax: Math.min(limits.derivedBytesMax, rules.deleteBytesMax),
    });
  }

  /** Deletes keys in one revision, at least the first one. Returns false if keys may be left. */
  *#delete(
    found: Found,
    { allowance, isExpired = true }: {
      allowance: DeleteAllowance;
      isExpired?: boolean;
    },
  ): Steps<boolean> {
    const { mvcc, keys, indexUpkeep, visible } = this.#store;
    const costs = { indexUpkeep, budget: allowance };
    const revision = mvcc.revision + 1;
    // Reads may see all changes so far, but none of the new revision while its deletes go on.
    visible.markComplete();
    for (const record of found) {
      if (keys.stepBudget.meter(WORK.visit)) yield;
      if (allowance.isExceeded) return false;
      if (record === null) continue;
      if (this.#isPaused) return false;
      // The first record is deleted even if it exceeds the allowance, or it could never expire.
      // `isKeyFree` means that the bytes of its key don't count toward the allowance.
      const isFirst = mvcc.revision < revision;
      const oldParsed = yield* reserveDelete(record, costs, {
        isKeyFree: isFirst,
      });
      if (allowance.isExceeded && !isFirst) return false;
      keys.deleteEnded(record, revision, { isExpired, oldParsed });
      if (keys.hasUpkeep) yield* keys.finishUpkeep();
    }
    return true;
  }
}

/** True if a query of a transaction skips expired records by itself. */
function isQuery(access: Access): boolean {
  return access.type !== "read" && queryOfAccess(access) !== undefined;
}

/** The keys whose present state an access uses. Batches skip expired keys themselves. */
function rangesUsedBy(access: Access): Range[] {
  switch (access.type) {
    case "store":
      return [access.key, access.from ?? []].flat().map(rangeOf);
    case "delete":
      return access.inBatches ? [] : [access.range];
    case "compare":
      return [access.range];
    case "return": {
      const { selection } = access;
      return namedRevisionOf(selection) === 0 ? [selection.range] : [];
    }
    default:
      return [];
  }
}
