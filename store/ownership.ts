/**
 * Decides which keys belong to a shard. After a split, both shards have a copy of everything, and
 * each must hide and protect the "foreign" state, which the other shard owns now.
 *
 * `proto/formats/shard_layout.ts` defines the hash positions that a shard owns, and how shards are
 * numbered. For example, the only shard of a database splits at revision 50:
 *
 * ```text
 *   shard 0       range        shardsMin   trimCursor   trimmedRevision   has foreign keys
 *   at first      all          1           null         0                 no
 *   split         lower part   2           ""           0                 yes
 *   trimming      lower part   2           advances     0                 yes
 *   trimmed       lower part   2           null         say 70            in revisions before 70
 * ```
 *
 * The child, shard 1, begins with the state "split" and the upper part. `splits/splitting.ts` and
 * `splits/trimming.ts` change that state, and this module checks requests against it.
 *
 * A declaration for all tenants (`proto/formats/tenant.ts`) has no shard key: every shard owns it.
 *
 * Each of these rules prevents a race with a split. Most are kept by other modules, together with
 * the checks here:
 *
 * - The parent answers from the client's session before it checks the shard. So the retry of a
 *   write that was applied before the split isn't sent to the child.
 * - Every attempt of an outdated write stays outdated for ever, so a delayed attempt isn't applied
 *   after the client has sent the write to the child. An outdated list, count, delete or watch is
 *   refused, or it would miss keys.
 * - While no session is idle, each split adds room for `sessionsMax` sessions, so that the clients'
 *   new sessions fit beside their old sessions.
 * - Even a read with `allowStale` waits until its replica has made the splits that the client
 *   knows.
 * - An outdated watch "from now" is refused before it is created. Otherwise, it would take the
 *   parent's revision to the child, and skip changes.
 * - Queue streams end at the split, and only the owner accepts a result, so no job runs twice.
 * - An outdated write skips the check of the quota before the log, whose error would hide
 *   WRONG_SHARD. But while the parent's disks are full, an outdated client gets DISK_FULL for the
 *   child's keys, until one of its reads or deletes is refused.
 * - Both shards keep the id by which a watch recognizes the parent's history, and a call that
 *   states more shards than exist is refused. So the token of a watch in a deleted database doesn't
 *   resume in a new database with the same name.
 *
 * @see docs/decisions.md#a-call-states-how-many-shards-its-client-knows
 * @module
 */

import { assert } from "../base/errors.ts";
import { fromLatin1 } from "../base/encoding/latin1.ts";
import { pathOf } from "../proto/formats/bookkeeping.ts";
import type { LeaseOrDeadline } from "../proto/formats/deadline.ts";
import { shardKeyOfRange } from "../proto/formats/shard_key.ts";
import {
  INITIAL_WIDTH,
  positionOfLatin1,
  type ShardRange,
} from "../proto/formats/shard_layout.ts";
import { isDeclaration } from "../proto/formats/tenant.ts";
import { usesData } from "./authorization.ts";
import { type Caller, knownShardsOf } from "./users/caller.ts";
import type { Request } from "./command.ts";
import {
  type Access,
  findIn,
  type Footprint,
  rangeOfAccess,
  someOf,
} from "./users/footprint.ts";
import { type Leases, unknownLease } from "./deadlines/leases.ts";
import { printableKey } from "./validate.ts";
import { isOneKey, type Key } from "./range.ts";
import type { Range } from "../proto/generated/kvstore.ts";
import { errorOfResult, type ErrorResult, errorResult } from "./result.ts";
import type { PastSplit, ShardState, StoreState } from "./rows.ts";

const WAS_SPLIT = errorResult("WRONG_SHARD", "This shard was split");

/** The commands whose keys, queues, indexes and leases must have one shard key. */
const ATOMIC: ReadonlySet<Request["type"]> = new Set([
  "createIndexes",
  "deleteMatches",
  "listen",
  "undo",
  "transact",
]);

/**
 * True for a key that a caller may see. Takes keys of data and locks, queues and index prefixes.
 */
export type KeyFilter = (key: Key) => boolean;

/** What a shard owned when its group was created. */
export type InitialShard = Pick<ShardState, "range" | "shardsMin">;

/** What a watcher may see of a shard. */
export interface WatchScope {
  /** Null if there is nothing to hide. */
  readonly filter: KeyFilter | null;
  /** The last revision that the watcher gets; Infinity unless it has missed a split. */
  readonly lastRevision: number;
}

/** The state with which a new shard begins, from its parent's state right after the split. */
export function childState(parent: StoreState): StoreState {
  const { shard } = parent;
  const split = shard?.splits.at(-1);
  assert(
    shard !== undefined && split?.index === parent.appliedIndex,
    `Entry ${parent.appliedIndex} is not a split`,
  );
  const range = { base: shard.range.base, start: split.cut, end: split.end };
  return { ...parent, shard: { ...shard, range, splits: [], handover: null } };
}

/** The number of hash positions in a range. */
export function widthOf({ start, end }: ShardRange): number {
  return end - start;
}

/** How many splits in half make a range this narrow, rounded up. */
export function splitDepthOf(range: ShardRange): number {
  let depth = 0;
  while (widthOf(range) * 2 ** depth < INITIAL_WIDTH) depth++;
  return depth;
}

/** What {@linkcode Ownership} needs from the store. */
export interface OwnershipNeeds {
  readonly state: Pick<StoreState, "shard">;
  readonly leases: Pick<Leases, "get">;
}

export class Ownership {
  readonly #state: OwnershipNeeds["state"];
  readonly #leases: OwnershipNeeds["leases"];
  readonly #initial: ShardState | null;
  /** During the check of an atomic command: the hash position of its first key; -1 before it. */
  #commonPosition = -1;

  constructor({ state, leases }: OwnershipNeeds, initial?: InitialShard) {
    this.#state = state;
    this.#leases = leases;
    this.#initial = initial === undefined ? null : {
      range: initial.range,
      shardsMin: initial.shardsMin,
      splits: [],
      handover: null,
      trimCursor: null,
      trimmedRevision: 0,
    };
  }

  /** Null in a database without shards. Every change replaces the object. */
  get shard(): ShardState | null {
    return this.#state.shard ?? this.#initial;
  }

  /**
   * A call states how many shards its client knows. The caller is _outdated_ if that number is
   * below `shardsMin`, because the client has then missed a split of this shard. It stays outdated
   * for ever.
   *
   * An outdated caller can write nothing. It can read keys only up to the split's revision, where
   * it sees the range that the shard had then. The node's own ("trusted") calls are never checked.
   */
  hasMissedSplit(caller: Caller): boolean {
    return (knownShardsOf(caller) ?? Infinity) < (this.shard?.shardsMin ?? 0);
  }

  /** The filter for the keys that the shard owns now; null if it has no other keys. */
  get currentFilter(): KeyFilter | null {
    const { shard } = this;
    if (shard === null || shard.trimCursor === null) return null;
    return filterOf(shard.range);
  }

  /** Like {@linkcode currentFilter}, for all revisions: the history keeps trimmed keys. */
  get historyFilter(): KeyFilter | null {
    return filterOf(this.shard?.range);
  }

  /** False for a lease whose shard key a split has given to another shard. */
  ownsLease(lease: bigint): boolean {
    const range = this.shard?.range;
    if (range === undefined || widthOf(range) === INITIAL_WIDTH) return true;
    const position = this.#leases.get(lease)?.position;
    return position === undefined || contains(range, position);
  }

  // ---------------------------------------------------------------- writes

  /**
   * The error if this shard must not apply a command, otherwise null. Call it only while applying
   * the command, and after looking for the result of an earlier attempt: the client takes
   * WRONG_SHARD as proof that no attempt had an effect, and sends the write to another shard.
   */
  refusalOfWrite(
    request: Request,
    footprint: Footprint,
    caller: Caller,
  ): ErrorResult | null {
    if (this.shard === null || caller.type === "trusted") return null;
    if (this.hasMissedSplit(caller)) return WAS_SPLIT;
    this.#commonPosition = -1;
    // Keys with different shard keys are refused even if this shard has them all. Otherwise, a
    // program would work until a split separates its keys. A caller that regroups its keys after a
    // split, as a migration does, lifts this rule with `spansShardKeys`.
    const maySpan = request.type === "transact" && request.spansShardKeys;
    const refusal = ATOMIC.has(request.type) && !maySpan
      ? findIn(footprint, this.#checkCommon)
      : null;
    return refusal ?? findIn(footprint, this.#checkOwned);
  }

  /** Refuses an access that has another shard key than the earlier accesses of its command. */
  readonly #checkCommon = (access: Access): ErrorResult | null => {
    switch (access.type) {
      case "store":
        return this.#checkCommonKey(access.key) ??
          this.#checkCommonKey(access.from);
      case "useQueue":
        return this.#checkCommonKey(access.queue);
      case "renewLease":
        return this.#checkLeaseAt(access.lease, this.#commonPosition);
    }
    const range = rangeOfAccess(access);
    if (range === null) return null;
    if (hasOneShardKey(range)) return this.#checkCommonKey(range.start);
    return errorResult(
      "CROSS_SHARD",
      `A transaction must have one shard key, but its range from ${
        printableKey(range.start)
      } can have several`,
    );
  };

  #checkCommonKey(key: Key | undefined): ErrorResult | null {
    if (key === undefined || isInEveryShard(key)) return null;
    const position = positionOfLatin1(key, this.shard!.range.base);
    if (this.#commonPosition < 0) this.#commonPosition = position;
    return position === this.#commonPosition ? null : errorResult(
      "CROSS_SHARD",
      `The key ${
        printableKey(key)
      } has another shard key than the earlier keys of the request`,
    );
  }

  /** Refuses an access to foreign state, and a key with the lease of another shard key. */
  readonly #checkOwned = (access: Access): ErrorResult | null => {
    const { range } = this.shard!;
    switch (access.type) {
      case "store": {
        const { key, from, lease } = access;
        const refusal = checkKey(key, range) ?? checkKey(from, range);
        if (refusal !== null || lease === 0n) return refusal;
        return this.#checkLeaseAt(lease, positionOfLatin1(key, range.base));
      }
      case "useQueue":
        return checkKey(access.queue, range);
      case "grantLease":
        return checkKey(access.key, range);
      case "renewLease":
      case "revokeLease":
        // Not WRONG_SHARD, which would tell a client that knows every split to wait for another.
        return this.ownsLease(access.lease) ? null : unknownLease(access.lease);
      default:
        return checkKeyRange(rangeOfAccess(access), range);
    }
  };

  /** The error doesn't name the lease's shard key, which the caller may not be allowed to know. */
  #checkLeaseAt(lease: LeaseOrDeadline, position: number): ErrorResult | null {
    if ((this.#leases.get(lease)?.position ?? position) === position) {
      return null;
    }
    const text = `The lease ${lease} is for the keys of another shard key`;
    return errorResult("CROSS_SHARD", text);
  }

  // ---------------------------------------------------------------- reads

  /**
   * Like {@linkcode filterFor}, for a caller that needs no filter.
   *
   * @throws {DkvError} WRONG_SHARD
   */
  checkShard(access: Footprint, caller: Caller, revision: number): void {
    this.filterFor(access, caller, revision);
  }

  /**
   * Checks a read at a revision, 0 for the newest. Returns the filter for the keys that it may
   * see, or null if there is nothing to hide. The first rule that fits decides:
   *
   * 1. A database without shards, and a trusted caller, need no check.
   * 2. An outdated caller passes if its request uses no data. Otherwise, it must name a revision up
   *    to the first split that it has missed, and is checked against the range before that split.
   * 3. A caller that states no number of shards is refused if it reads across shard keys, at a
   *    revision up to the last split. It may be in the middle of a list that began before the
   *    split, and the rest of that list would silently lack the keys of the new shard.
   * 4. Any other read is checked against the current range.
   *
   * A check against a range refuses a key, or a range of keys, whose only shard key is foreign. A
   * read across shard keys passes, and gets a filter if its revision may have foreign keys.
   *
   * @throws {DkvError} WRONG_SHARD
   */
  filterFor(
    access: Footprint,
    caller: Caller,
    revision: number,
  ): KeyFilter | null {
    const { shard } = this;
    if (shard === null || caller.type === "trusted") return null;
    const known = knownShardsOf(caller);
    if (known !== undefined && known < shard.shardsMin) {
      // A request without keys, leases or history, such as a read of a role, can miss no key.
      if (!usesData(access)) return null;
      const missed = this.#firstMissed(known);
      if (missed === undefined || revision <= 0 || revision > missed.revision) {
        throw errorOfResult(WAS_SPLIT);
      }
      return checkRead(access, rangeBefore(missed, shard));
    }
    const isAmbiguous = known === undefined && revision > 0 &&
      revision <= (shard.splits.at(-1)?.revision ?? 0);
    if (isAmbiguous && someOf(access, spansShardKeys)) {
      throw errorOfResult(WAS_SPLIT);
    }
    const hasForeignKeys = shard.trimCursor !== null ||
      (revision > 0 && revision < shard.trimmedRevision);
    if (hasForeignKeys) return checkRead(access, shard.range);
    const refusal = findIn(access, this.#checkReadOwned);
    if (refusal !== null) throw errorOfResult(refusal);
    return null;
  }

  /** A field, so that a read of a shard without foreign keys allocates no closure. */
  readonly #checkReadOwned = (access: Access): ErrorResult | null =>
    checkKeyRange(rangeOfAccess(access), this.shard!.range);

  /** What a watcher may see whose client knows `known` shards. */
  watchScope(known: number): WatchScope {
    const { shard } = this;
    if (shard === null || known >= shard.shardsMin) {
      return { filter: this.historyFilter, lastRevision: Infinity };
    }
    const missed = this.#firstMissed(known);
    return {
      filter: filterOf(missed ? rangeBefore(missed, shard) : shard.range),
      lastRevision: missed?.revision ?? 0,
    };
  }

  /**
   * The first split that an outdated client doesn't know. Undefined if that split happened before
   * this group was created, as in a restored database. Each child gets the next free number, so a
   * client that knows `known` shards knows exactly the children with lower numbers.
   */
  #firstMissed(known: number): PastSplit | undefined {
    if (known < (this.#initial?.shardsMin ?? 0)) return undefined;
    return this.shard?.splits.find(({ child }) => child >= known);
  }
}

function contains({ start, end }: ShardRange, position: number): boolean {
  return position >= start && position < end;
}

/** True for a declaration, and for the bookkeeping keys of a declaration. */
function isInEveryShard(key: Key): boolean {
  return isDeclaration(pathOf(key));
}

/** Null for a range that was never split, because such a shard has only its own keys. */
export function filterOf(range: ShardRange | undefined): KeyFilter | null {
  if (range === undefined || widthOf(range) === INITIAL_WIDTH) return null;
  return (key) =>
    contains(range, positionOfLatin1(key, range.base)) || isInEveryShard(key);
}

/** True for the range of a database's only shard, which needn't compute any hash. */
function hasAllKeys(range: ShardRange): boolean {
  return range.base === 1 && widthOf(range) === INITIAL_WIDTH;
}

function rangeBefore({ end }: PastSplit, { range }: ShardState): ShardRange {
  return { ...range, end };
}

/** True if all keys that can be in a range have the same shard key. */
export function hasOneShardKey(range: Range): boolean {
  return isOneKey(range) ||
    shardKeyOfRange(fromLatin1(range.start), fromLatin1(range.end ?? "")) !==
      null;
}

function spansShardKeys(access: Access): boolean {
  const range = rangeOfAccess(access);
  return range !== null &&
    (!hasOneShardKey(range) || isInEveryShard(range.start));
}

function checkKey(key: Key | undefined, owned: ShardRange): ErrorResult | null {
  if (key === undefined || hasAllKeys(owned)) return null;
  const position = positionOfLatin1(key, owned.base);
  if (contains(owned, position) || isInEveryShard(key)) return null;
  const text = `The key ${printableKey(key)} is not in this shard`;
  return { ...errorResult("WRONG_SHARD", text), foreignPosition: position };
}

/** Refuses a range whose only shard key is foreign. Every shard has a part of any other range. */
function checkKeyRange(
  keys: Range | null,
  owned: ShardRange,
): ErrorResult | null {
  if (keys === null || hasAllKeys(owned)) return null;
  return hasOneShardKey(keys) ? checkKey(keys.start, owned) : null;
}

/**
 * The filter for a read that may see the keys of `owned`; null if it can meet no other keys.
 *
 * @throws {DkvError} WRONG_SHARD
 */
function checkRead(footprint: Footprint, owned: ShardRange): KeyFilter | null {
  const refusal = findIn(
    footprint,
    (access) => checkKeyRange(rangeOfAccess(access), owned),
  );
  if (refusal !== null) throw errorOfResult(refusal);
  const namesKeys = someOf(footprint, (access) => !!rangeOfAccess(access));
  return namesKeys && !someOf(footprint, spansShardKeys)
    ? null
    : filterOf(owned);
}
