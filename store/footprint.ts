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

import {
  isWithin,
  type Key,
  type KeyRange,
  type RangeOperation,
} from "./range.ts";

/** What a caller wants to do. */
export type Footprint =
  | Access
  | { readonly type: "all"; readonly parts: readonly Footprint[] }
  /** Only one of the parts runs, and the state decides which. */
  | { readonly type: "either"; readonly parts: readonly Footprint[] };

/** One part of a footprint. */
export type Access =
  | StoreAccess
  | { readonly type: "delete"; readonly range: KeyRange }
  /** Read, count or watch the keys of a range. */
  | { readonly type: "read"; readonly range: KeyRange }
  /** Read entries, and put them into the result. */
  | { readonly type: "return"; readonly selection: Selection }
  | {
    readonly type: "compare";
    readonly range: KeyRange;
    /** Undefined if the values of the keys aren't compared. */
    readonly value: Uint8Array | undefined;
  }
  /** Read and write any entries of a Deno KV database. */
  | { readonly type: "useDenoKv"; readonly database: string }
  | {
    /** Change a queue, which takes the permission to write all keys that begin with it. */
    readonly type: "useQueue";
    readonly queue: Key;
    /** The size of a message that it adds; 0 if it adds none. */
    readonly addedBytes: number;
  }
  | { readonly type: "grantLease" }
  | { readonly type: "renewLease"; readonly lease: bigint }
  | { readonly type: "revokeLease"; readonly lease: bigint }
  /** Learn that these keys are attached to a lease, or that their lease exists. */
  | { readonly type: "readLeased"; readonly keys: readonly Key[] }
  /** Learn something about the data of a database but its keys, such as when a lease expires. */
  | { readonly type: "inspectData" }
  /** Learn something about a database but its data, such as its revision. */
  | { readonly type: "inspect" }
  /** Read the roles of a user or the permissions of a role. */
  | { readonly type: "readUser"; readonly user: string }
  | { readonly type: "readRole"; readonly role: string }
  /** Learn something that any user may know, such as the members of the cluster. */
  | { readonly type: "look" }
  | {
    /** Everything else, which only root may do. */
    readonly type: "administer";
    /** Completes "has no permission to". */
    readonly action: string;
    /** True if the action adds to the state, so that a full disk refuses it. */
    readonly grows?: boolean;
  };

/** Gives a key a new version. */
export interface StoreAccess {
  readonly type: "store";
  readonly key: Key;
  /** The bytes of the new value that are in the request. */
  readonly valueBytes: number;
  /** The lease that the request attaches the key to; 0n for none. */
  readonly lease: bigint;
  /**
   * The new value also has the current value of this key. If that is another key, the request
   * deletes it.
   */
  readonly from?: Key;
}

/** Entries in key order. */
export interface Scan {
  readonly range: KeyRange;
  /** The maximum number of entries; 0 for no limit. */
  readonly limit: number;
  readonly keysOnly: boolean;
  readonly reverse: boolean;
}

/**
 * Entries to return. A range operation can do more than a scan, but has to count its whole range.
 */
export type Selection = Scan | RangeOperation;

/** All entries of a range. */
export function scanOf(range: KeyRange): Scan {
  return { range, limit: 0, keysOnly: false, reverse: false };
}

export function all(...parts: Footprint[]): Footprint {
  return { type: "all", parts };
}

/** Adds the entries that a write replaces or deletes, if the request asks for them. */
export function withPrevious(
  write: Footprint,
  range: KeyRange | false,
): Footprint {
  return range
    ? all(write, { type: "return", selection: scanOf(range) })
    : write;
}

/**
 * Visits the accesses of all branches in order, until `visit` returns something. Null if it never
 * does.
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

/** The accesses of all branches, in order. */
export function accessesOf(footprint: Footprint): Access[] {
  const accesses: Access[] = [];
  findIn(footprint, (access) => (accesses.push(access), null));
  return accesses;
}

/** The highest sum of `weigh` over the accesses that can run together. */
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

/** The range that an access reads or deletes; null if it names none. */
export function rangeOfAccess(access: Access): KeyRange | null {
  if (access.type === "return") return access.selection.range;
  return "range" in access ? access.range : null;
}

/**
 * True if a request needs room: a full disk refuses it. Other requests free space or need little.
 */
export function growsStore(footprint: Footprint): boolean {
  return someOf(
    footprint,
    (access) =>
      needsRoom(access) ||
      access.type === "administer" && access.grows === true,
  );
}

/** True if an access adds data, which a quota limits. */
export function needsRoom(access: Access): boolean {
  return access.type === "store" || access.type === "grantLease" ||
    access.type === "useQueue" && access.addedBytes > 0;
}

// ------------------------------------------------------------------ duplicate keys

/** The keys that some operations write. */
interface Writes {
  readonly keys: Set<Key>;
  readonly deletes: KeyRange[];
}

/**
 * Returns a key that a transaction could write twice, or null. A key changes at most once per
 * revision. Deletes may overlap, because the second delete finds nothing left. Branches may write
 * the same keys, because only one branch runs.
 */
export function findDuplicateWrite(footprint: Footprint): Key | null {
  return addWrites(footprint, { keys: new Set(), deletes: [] });
}

/** Adds the writes of a footprint to `before`, or returns the first key that is in both. */
function addWrites(footprint: Footprint, before: Writes): Key | null {
  switch (footprint.type) {
    case "store": {
      const { key, from = key } = footprint;
      return addKey(key, before) ??
        (from === key ? null : addKey(from, before));
    }
    case "delete":
      for (const key of before.keys) {
        if (isWithin(footprint.range, key)) return key;
      }
      before.deletes.push(footprint.range);
      return null;
    case "all":
      for (const part of footprint.parts) {
        const duplicate = addWrites(part, before);
        if (duplicate !== null) return duplicate;
      }
      return null;
    case "either":
      return addBranches(footprint.parts, before);
    default:
      return null;
  }
}

function addKey(key: Key, { keys, deletes }: Writes): Key | null {
  if (keys.has(key) || deletes.some((range) => isWithin(range, key))) {
    return key;
  }
  keys.add(key);
  return null;
}

/**
 * Collects the writes of each branch separately, so that branches don't conflict with each other.
 */
function addBranches(
  branches: readonly Footprint[],
  before: Writes,
): Key | null {
  const deletesBefore = before.deletes.length;
  const copies = branches.map((_, at) =>
    at === 0
      ? before
      : { keys: new Set(before.keys), deletes: [...before.deletes] }
  );
  for (const [at, branch] of branches.entries()) {
    const duplicate = addWrites(branch, copies[at]!);
    if (duplicate !== null) return duplicate;
  }
  for (const { keys, deletes } of copies.slice(1)) {
    for (const key of keys) before.keys.add(key);
    before.deletes.push(...deletes.slice(deletesBefore));
  }
  return null;
}
