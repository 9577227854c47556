/**
 * The footprint of a request says what the request may read, write and return, without a look at
 * the state. Permissions, quotas, size limits, the shard check and the search for duplicate keys
 * know only footprints. So they cover every operation, also an operation that is added later.
 *
 * ```text
 *   if version(a) = 0             all ─┬─ compare a
 *   then put a, get b                  └─ either ─┬─ all ─ store a, return b
 *   else delete c                                 └─ all ─ delete c
 * ```
 *
 * @module
 */

import type { LeaseOrDeadline } from "../../proto/formats/deadline.ts";
import type {
  Index,
  IndexRange,
  Range,
} from "../../proto/generated/kvstore.ts";
import type { Key, RangeOperation } from "../range.ts";

/** What a caller wants to do. */
export type Footprint =
  | Access
  | { readonly type: "all"; readonly parts: readonly Footprint[] }
  /** The branches of a transaction: only one of the parts runs, and the state decides which. */
  | { readonly type: "either"; readonly parts: readonly Footprint[] };

/** One thing that a request does, such as writing a key or reading a range. */
export type Access =
  | StoreAccess
  | {
    readonly type: "delete";
    readonly range: Range;
    /** True if the request deletes only one batch of the range, whatever the range's size. */
    readonly inBatches?: boolean;
  }
  /** Read, count or watch the keys of a range. */
  | {
    readonly type: "read";
    readonly range: Range;
    /** Set if an index selects some records of the range. */
    readonly query?: IndexRange;
  }
  /** Read entries, and put them into the result. */
  | {
    readonly type: "return";
    readonly selection: ReturnedEntries;
    /** Set if an index selects some records of the range. */
    readonly query?: IndexRange;
  }
  | {
    readonly type: "compare";
    readonly range: Range;
    /** Set if an index selects some records of the range. */
    readonly query?: IndexRange;
    /** Undefined if the values of the keys aren't compared. */
    readonly value: Uint8Array | undefined;
  }
  /** Read and write any entries of a Deno KV database. */
  | {
    readonly type: "useDenoKv";
    readonly database: string;
    /** The keys, with dkv's prefix, that a new message stores if it can't be delivered. */
    readonly keysIfUndelivered?: readonly Key[];
  }
  | {
    /** Change a queue. That needs the permission to write all keys that begin with its name. */
    readonly type: "useQueue";
    readonly queue: Key;
    /**
     * The most that a new message, schedule, listener, result or progress writes; 0 if the request
     * adds none. Besides that, a change writes only small rows: for its queue, for its listener,
     * and for each message that it moves. Data that the store copies from what it already has,
     * such as the value of a schedule that runs, comes on top.
     */
    readonly addedBytes: number;
    /** What the addition counts as in a quota of keys; absent for nothing. */
    readonly addedKeys?: number;
    /** True for a new message, which may also get the default backoff of its queue. */
    readonly addsMessage?: boolean;
    /** The key of the schedule that the request stores, and of the schedule that it runs. */
    readonly setsSchedule?: Key | undefined;
    readonly runsSchedule?: Key;
    /** What the request writes only if the disk and the quota have room, such as whole errors. */
    readonly optionalBytes?: number;
    /** Like `optionalBytes`, for the keys of new settings. */
    readonly optionalKeys?: number;
    /**
     * True if such changes can go on for ever without a new message, as the failures and retries of
     * a job can. The queue doesn't grow, but its history does.
     */
    readonly mayRecur?: boolean;
    /** True if a listener starts, or acts on a message that it holds. See {@linkcode hasMargin}. */
    readonly isByListener?: boolean;
  }
  | {
    /** Create or drop an index. That needs the permission to read and to write all its records. */
    readonly type: "changeIndex";
    readonly index: Index;
    /** The keys that begin with the prefix of the index. */
    readonly range: Range;
    readonly creates: boolean;
    /** Set if the index exists, and is to track the doubts of this many upgrades. */
    readonly upgrades?: number;
  }
  /** `key` has the shard key for which the lease is granted, if the request names one. */
  | { readonly type: "grantLease"; readonly key?: Key | undefined }
  | { readonly type: "renewLease"; readonly lease: bigint }
  | { readonly type: "revokeLease"; readonly lease: bigint }
  /** Learn that these keys are attached to a lease, or that their lease exists. */
  | { readonly type: "readLeased"; readonly keys: readonly Key[] }
  /** Learn something about a database's data other than its keys, such as when a lease expires. */
  | { readonly type: "inspectData" }
  /** Learn something about a database other than its data, such as its revision. */
  | { readonly type: "inspect" }
  /** Read the roles of a user or the permissions of a role. */
  | { readonly type: "readUser"; readonly user: string }
  | { readonly type: "readRole"; readonly role: string }
  /** Learn something that any user may know, such as the members of the cluster. */
  | { readonly type: "look" }
  /** Ask for a backup of the whole cluster. */
  | { readonly type: "backUp" }
  | {
    /** Everything else, which only root may do. */
    readonly type: "administer";
    /** The action in words, for the error message "User … has no permission to …". */
    readonly action: string;
    /** True if the action adds to the state, so that a full disk refuses it. */
    readonly grows?: boolean;
    /** True if the action must stop before it fills a disk or the memory of any node. */
    readonly needsHeadroom?: boolean;
    /** True if such an action also takes memory: a part of each queued message stays there. */
    readonly loadsMessages?: boolean;
  };

/** A write that gives a key a new version, such as a put. */
export interface StoreAccess {
  readonly type: "store";
  readonly key: Key;
  /** The bytes of the new value that are in the request. */
  readonly valueBytes: number;
  /**
   * The new value, or with `from` what the request appends. Quotas need it to count the entries of
   * indexes (`store/indexes/growth.ts`). Absent for numbers and values of Deno KV, which have none.
   */
  readonly value?: Uint8Array | undefined;
  /** The lease that the request attaches the key to; 0n for none. */
  readonly lease: LeaseOrDeadline;
  /**
   * The key whose current value becomes part of the new value: the key itself for an append, or the
   * old key for a rename. If it is another key, the request deletes that key.
   */
  readonly from?: Key;
  /** True if the new value may be as large as the key's current value, as after a `touch`. */
  readonly rewritesValue?: boolean;
}

/** A plain read of a range's entries in key order, without etcd's filters, sorting and count. */
export interface Scan {
  readonly type: "scan";
  readonly range: Range;
  /** The maximum number of entries; 0 for no limit. */
  readonly limit: number;
  readonly keysOnly: boolean;
  readonly reverse: boolean;
}

/**
 * The entries that an operation returns. A `range` operation has more options than a scan, but
 * costs more, because it counts all keys of its range.
 */
export type ReturnedEntries = Scan | RangeOperation;

/** A scan that reads all entries of a range, with their values. */
export function scanOf(range: Range): Scan {
  return { type: "scan", range, limit: 0, keysOnly: false, reverse: false };
}

/** The revision that a read names; 0 for the newest. Only a `range` operation can name one. */
export function namedRevisionOf(selection: ReturnedEntries): number {
  return selection.type === "range" ? selection.revision : 0;
}

export function all(...parts: Footprint[]): Footprint {
  return { type: "all", parts };
}

/**
 * Extends a write's footprint by a read of the entries that it replaces or deletes. `range` is
 * false if the request doesn't ask for them.
 */
export function withPrevious(
  write: Footprint,
  range: Range | false,
): Footprint {
  return range
    ? all(write, { type: "return", selection: scanOf(range) })
    : write;
}

/**
 * Visits the accesses of all branches in order, and returns the first result of `visit` that isn't
 * null. Returns null if there is no such result.
 */
export function findIn<Found>(
  footprint: Footprint,
  visit: (access: Access) => Found | null,
): Found | null {
  if (footprint.type !== "all" && footprint.type !== "either") {
    return visit(footprint);
  }
  for (const part of footprint.parts) {
    const found = findIn(part, visit);
    if (found !== null) return found;
  }
  return null;
}

/** True if an access of any branch passes the test. */
export function someOf(
  footprint: Footprint,
  test: (access: Access) => boolean,
): boolean {
  return findIn(footprint, (access) => test(access) || null) !== null;
}

/**
 * True if any branch has an access of this type. Unlike {@linkcode someOf}, it allocates nothing.
 */
export function hasAccess(footprint: Footprint, type: Access["type"]): boolean {
  if (footprint.type !== "all" && footprint.type !== "either") {
    return footprint.type === type;
  }
  for (const part of footprint.parts) if (hasAccess(part, type)) return true;
  return false;
}

/** The accesses of all branches, in order. */
export function accessesOf(footprint: Footprint): Access[] {
  const accesses: Access[] = [];
  findIn(footprint, (access) => (accesses.push(access), null));
  return accesses;
}

/**
 * Sums `weigh` over the accesses of a request, in the worst case: of the branches of a transaction,
 * only one runs, so only the heaviest branch counts.
 */
export function largestSum(
  footprint: Footprint,
  weigh: (access: Access) => number,
): number {
  if (footprint.type !== "all" && footprint.type !== "either") {
    return weigh(footprint);
  }
  let total = 0;
  for (const part of footprint.parts) {
    const sum = largestSum(part, weigh);
    total = footprint.type === "all" ? total + sum : Math.max(total, sum);
  }
  return total;
}

/** The query by which an access selects its records; undefined if it has none. */
export function queryOfAccess(access: Access): IndexRange | undefined {
  return "query" in access ? access.query : undefined;
}

/** The range that an access reads or deletes; null if it names none. */
export function rangeOfAccess(access: Access): Range | null {
  if (access.type === "return") return access.selection.range;
  return "range" in access ? access.range : null;
}

/**
 * True if a request adds to the state, so that a node with a full disk refuses it. Other requests
 * free space, or need very little.
 */
export function growsStore(footprint: Footprint): boolean {
  return someOf(
    footprint,
    (access) =>
      needsRoom(access) ||
      (access.type === "administer" && access.grows === true),
  );
}

/**
 * True for the start of a listener and for the commits of its jobs. These requests may exceed each
 * limit of room by a fixed margin, `LIMITS.listenerMarginBytes` or `LIMITS.listenerMarginKeys`.
 * Otherwise, a backlog that has taken all the room could never drain, because jobs store results.
 */
export function hasMargin(footprint: Footprint): boolean {
  return someOf(footprint, isByListener);
}

function isByListener(access: Access): boolean {
  return access.type === "useQueue" && access.isByListener === true;
}

/**
 * Which disk space a request needs:
 *
 * - `free`: it adds to the state, so a full disk refuses it.
 * - `reserved`: it adds to the state but {@linkcode hasMargin}, or it adds a little history and can
 *   recur. A full disk accepts it until the rest of the reserve is needed for deletes.
 * - `delete`: it deletes keys, which takes space until a compaction. A full disk accepts it until
 *   the rest of the reserve is needed for that compaction.
 * - `none`: it removes messages or changes something in place, and is always accepted.
 */
export type SpaceNeed = "free" | "reserved" | "delete" | "none";

export function spaceNeedOf(footprint: Footprint): SpaceNeed {
  if (growsStore(footprint)) return hasMargin(footprint) ? "reserved" : "free";
  if (someOf(footprint, mayRecur)) return "reserved";
  return someOf(footprint, deletesKeys) ? "delete" : "none";
}

function deletesKeys({ type }: Access): boolean {
  return type === "delete" || type === "revokeLease";
}

function mayRecur(access: Access): boolean {
  return access.type === "useQueue" && access.mayRecur === true;
}

/** True if an access adds data, which a quota limits. */
export function needsRoom(access: Access): boolean {
  return access.type === "store" || access.type === "grantLease" ||
    (access.type === "useQueue" && access.addedBytes > 0) ||
    (access.type === "changeIndex" && access.creates);
}
