/**
 * Shows the keys as a tree, one level at a time, and lists locks, for `service/grpc/key_value.ts`.
 * The work depends on the size of a level, not on the number of keys below it: the key index
 * counts a range without visiting it.
 *
 * ```text
 *   keys     users/ann/mail   users/ann/name   users/bob   zone
 *   ""       users/ (3 keys)                               zone
 *   users/   users/ann/ (2 keys)               users/bob
 * ```
 *
 * Each page shows one revision, but the next page may show a later one.
 *
 * @module
 */

import { pathOf } from "../../proto/formats/bookkeeping.ts";
import {
  isLockKey,
  lockPrefix,
  parseCandidateKey,
} from "../../proto/formats/lock_key.ts";
import type {
  LockCandidate,
  LockQueue,
  Range,
} from "../../proto/generated/kvstore.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { KEYS_PER_STEP, stepsOf } from "../../base/resources/work.ts";
import type { LeaseOrDeadline } from "../../proto/formats/deadline.ts";
import { folderOf, folderRange } from "../../proto/formats/folder.ts";
import type { ScanPart } from "../versions/mvcc.ts";
import { isWithin, type Key, keyAfter, type KeyVersion } from "../range.ts";
import { type IsLate, NEVER_LATE } from "./late.ts";
import { PAGE_BYTES } from "./range_read.ts";
import type { View } from "./view.ts";

/** A key, or a folder: all keys with a prefix. */
export interface TreeNode {
  readonly key: Key;
  readonly isFolder: boolean;
  readonly keys: number;
  /** The size of the values. Of a large folder, it is extrapolated from the first keys. */
  readonly bytes: number;
  readonly isEstimate: boolean;
  /** 0n for a folder. */
  readonly lease: LeaseOrDeadline;
}

export interface TreeQuery {
  readonly prefix: Key;
  /** The `next` of the previous page; empty for the first. */
  readonly start: Key;
  /**
   * If this isn't empty, the page has the keys at any depth that contain it after the prefix,
   * instead of one level of the tree.
   */
  readonly search: Key;
}

export interface TreePage {
  readonly nodes: TreeNode[];
  /** Where the next page starts; empty after the last one. A page before it may be empty. */
  readonly next: Key;
}

const PAGE_NODES = 200;
const SAMPLE_KEYS = 64;
/** The search for a folder's sample ends after it has skipped this many deleted or expired keys. */
const SKIPPED_KEYS_MAX = 10_000;
/**
 * A search looks at only this many bytes of each key. In the worst case, it compares each of them
 * with each byte of the searched text.
 */
const SEARCHED_BYTES_MAX = 2048;
/**
 * The units of work. Comparing `BYTES_PER_VISIT` bytes takes as long as visiting one key. Decoding
 * a byte of a key, to find its folder, takes as long as `DECODING_COST` comparisons.
 */
const BYTES_PER_VISIT = 1024;
const DECODING_COST = 64;
/** One call visits about this many keys at most, because other long reads wait for it. */
export const VISITED_KEYS_MAX = 100_000;

/** The range of the keys in a folder: {@linkcode folderRange}, with null for no upper bound. */
export function rangeBelow(prefix: Key): Range {
  const { start, end } = folderRange(prefix);
  return { start, end: end || null };
}

/** One page of a level of the tree, or of the results of a search. */
export function* browse(
  view: View,
  { prefix, start, search, isLate = NEVER_LATE }: TreeQuery & {
    isLate?: IsLate;
  },
): Steps<TreePage> {
  const { start: first, end } = rangeBelow(prefix);
  const from = (start: Key | null) =>
    start === null || (end !== null && start >= end) ? null : { start, end };
  const keysMax = search === "" ? SAMPLE_KEYS : KEYS_PER_STEP;
  const nodes: TreeNode[] = [];
  let rest = from(start > first ? start : first);
  let bytes = 0;
  /** The work so far, in units of visiting one short key. */
  let work = 0;
  const meter = stepsOf(KEYS_PER_STEP, view.timer);
  const isFull = () =>
    nodes.length >= PAGE_NODES || bytes >= PAGE_BYTES ||
    work >= VISITED_KEYS_MAX;
  while (rest !== null && !isFull()) {
    const before = work;
    const part = view.scan(rest, { at: view.point, keysMax });
    rest = part.rest;
    work += part.visited;
    for (const meta of part.metas) {
      const text = meta.key.slice(
        prefix.length,
        prefix.length + SEARCHED_BYTES_MAX,
      );
      work += text.length * (search.length || DECODING_COST) / BYTES_PER_VISIT;
      const folder = search === "" ? folderOf(meta.key, prefix) : null;
      if (text.includes(search)) {
        if (folder === null) nodes.push(keyNode(meta));
        else {
          const { node, skipped } = yield* measureFolder(view, folder, {
            firstKey: meta.key,
          });
          nodes.push(node);
          work += skipped;
        }
        bytes += (folder ?? meta.key).length;
      }
      // The scan begins anew after a folder, to jump over the folder's other keys. It also does so
      // after much work, as with long keys, because the meter can pause only between two scans.
      if (folder === null && !isFull() && work < before + 2 * KEYS_PER_STEP) {
        continue;
      }
      rest = from(
        folder === null ? keyAfter(meta.key) : rangeBelow(folder).end,
      );
      break;
    }
    if (meter(work - before)) yield;
    if (isLate()) break;
  }
  return { nodes, next: rest?.start ?? "" };
}

function keyNode({ key, valueBytes: bytes, lease }: KeyVersion): TreeNode {
  return { key, isFolder: false, keys: 1, bytes, isEstimate: false, lease };
}

/**
 * Counts the keys of a folder, and extrapolates its size from the first keys that exist. A scan
 * also visits deleted and expired keys, which `skipped` counts. The sample begins with `firstKey`,
 * which exists, so it is never empty, however many keys were deleted.
 */
function* measureFolder(
  view: View,
  key: Key,
  { firstKey }: { firstKey: Key },
): Steps<{ node: TreeNode; skipped: number }> {
  const range = rangeBelow(key);
  const keys = yield* view.count(range);
  const wanted = Math.min(keys, SAMPLE_KEYS);
  let rest: Range | null = { ...range, start: firstKey };
  const meter = stepsOf(KEYS_PER_STEP, view.timer);
  let sampled = 0;
  let sum = 0;
  let skipped = 0;
  while (rest !== null && sampled < wanted && skipped < SKIPPED_KEYS_MAX) {
    // The more keys were skipped, the larger the next scan, so that many deletes take few scans.
    const keysMax = Math.min(SAMPLE_KEYS + skipped, KEYS_PER_STEP);
    if (meter(keysMax)) yield;
    const part: ScanPart = view.scan(rest, { at: view.point, keysMax });
    for (const { valueBytes } of part.metas) sum += valueBytes;
    sampled += part.count;
    skipped += part.visited - part.count;
    rest = part.rest;
  }
  const bytes = Math.round(sum * keys / sampled);
  const isEstimate = sampled < keys;
  const node = { key, isFolder: true, keys, bytes, isEstimate, lease: 0n };
  return { node, skipped };
}

// ------------------------------------------------------------------ locks

const CANDIDATES_MAX = 1000;

/**
 * The locks whose names begin with `prefix`, of dkv's API and of etcd's, each with its candidates
 * in order: the holder, and then the clients that wait. `more` is true if the search has stopped at
 * its limit. It visits the keys in no order, so any candidate may be missing then, even the holder
 * of a lock.
 */
export function* findLocks(
  view: View,
  prefix: Key,
): Steps<{ locks: LockQueue[]; more: boolean }> {
  const range = rangeBelow(prefix);
  const queues = new Map<Key, LockQueue & { candidates: LockCandidate[] }>();
  let found = 0;
  let bytes = 0;
  const isFull = () => found >= CANDIDATES_MAX || bytes >= PAGE_BYTES;
  const isWanted = (key: Key) => !isFull() && isWithin(range, pathOf(key));
  const steps = view.visitLeased(isWanted, ({ key, lease, createRevision }) => {
    const candidate = parseCandidateKey(key, lease);
    if (candidate === null) return;
    const { name, holder } = candidate;
    // Locks of the two APIs don't exclude each other, even if they have the same name.
    const id = isLockKey(key) ? lockPrefix(name) : name;
    const queue = queues.getOrInsert(id, { name, candidates: [] });
    queue.candidates.push({ lease, revision: createRevision, holder });
    found++;
    bytes += key.length;
  });
  while (!isFull() && !steps.next().done) yield;
  const locks = Array.from(queues.values(), ({ name, candidates }) => ({
    name,
    candidates: candidates.sort((a, b) => a.revision - b.revision),
  }));
  return {
    locks: locks.sort((a, b) => a.name < b.name ? -1 : 1),
    more: isFull(),
  };
}
