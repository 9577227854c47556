/**
 * Shows the keys as a tree, one level at a time. The work depends on the size of that level, not on the
 * number of keys below it: the key index counts a range without visiting it.
 *
 * ```text
 *   keys     users/ann/mail   users/ann/name   users/bob   zone
 *   ""       users/ (3 keys)                               zone
 *   users/   users/ann/ (2 keys)               users/bob
 * ```
 *
 * Each step sees the newest state, so a page is not a snapshot.
 *
 * @module
 */

import { decodeKey, encodeKey } from "../base/denokv_key.ts";
import { fromLatin1, prefixEnd } from "../base/latin1.ts";
import { queueFolderOf } from "../base/queue_format.ts";
import type { Steps } from "../base/scheduler.ts";
import type { Store } from "../store.ts";
import { entryPrefixLength, parseEntryKey } from "./denokv_keys.ts";
import { type EntryMeta, type Key, keyAfter, type KeyRange } from "./range.ts";
import { KEYS_PER_STEP, PAGE_BYTES, type RangeSource } from "./range_read.ts";

/** A key, or a folder: all keys with a prefix. */
export interface TreeNode {
  readonly key: Key;
  readonly isFolder: boolean;
  readonly keys: number;
  /** The size of the values. Of a large folder, it is extrapolated from the first keys. */
  readonly bytes: number;
  readonly isEstimate: boolean;
  /** 0n for a folder. */
  readonly lease: bigint;
}

export interface TreeQuery {
  readonly prefix: Key;
  /** The `next` of the previous page; empty for the first. */
  readonly start: Key;
  /** Unless empty: find keys at any depth that contain this after the prefix, instead of one level. */
  readonly search: Key;
}

export interface TreePage {
  readonly nodes: TreeNode[];
  /** Where the next page starts; empty after the last one. A page before it may be empty. */
  readonly next: Key;
}

const PAGE_NODES = 200;
const SAMPLE_KEYS = 64;
/** One call visits about so many keys at most, because other long reads wait for it. */
export const VISITED_KEYS_MAX = 100_000;

export function prefixRange(prefix: Key): KeyRange {
  return { start: prefix, end: prefixEnd(prefix) || null };
}

/** `store` returns the current one: a snapshot may replace it between two steps. */
export function* browse(
  store: () => Store,
  { prefix, start, search }: TreeQuery,
): Steps<TreePage> {
  const { end } = prefixRange(prefix);
  const after = (start: Key | null) =>
    start === null || end !== null && start >= end ? null : { start, end };
  const keysMax = search === "" ? SAMPLE_KEYS : KEYS_PER_STEP;
  const nodes: TreeNode[] = [];
  let rest = after(start > prefix ? start : prefix);
  let bytes = 0;
  const isFull = () => nodes.length >= PAGE_NODES || bytes >= PAGE_BYTES;
  let visited = 0;
  while (rest !== null && !isFull() && visited < VISITED_KEYS_MAX) {
    const source = store().ranges;
    const part = source.scan(rest, { at: source.pointOf(0), keysMax });
    rest = part.rest;
    for (const meta of part.metas) {
      if (!meta.key.includes(search, prefix.length)) continue;
      const folder = search === "" ? folderOf(meta.key, prefix) : null;
      const node = folder === null ? keyNode(meta) : folderNode(source, folder);
      nodes.push(node);
      bytes += node.key.length;
      if (folder === null && !isFull()) continue;
      rest = after(folder ? prefixRange(folder).end : keyAfter(meta.key));
      break;
    }
    const step = Math.floor(visited / KEYS_PER_STEP);
    visited += part.visited;
    if (visited >= (step + 1) * KEYS_PER_STEP) yield;
  }
  return { nodes, next: rest?.start ?? "" };
}

/** The folder directly below the prefix that contains the key. In Deno KV, each part of a key is a level. */
function folderOf(key: Key, prefix: Key): Key | null {
  const entry = parseEntryKey(key);
  if (entry !== null && prefix.length >= entryPrefixLength(entry.database)) {
    const parts = decodeKey(fromLatin1(key.slice(prefix.length))) ?? [];
    const first = key.slice(
      0,
      prefix.length + encodeKey(parts.slice(0, 1)).length,
    );
    if (parts.length > 0) return parts.length > 1 ? first : null;
  }
  const slash = key.indexOf("/", prefix.length);
  return slash < 0 ? null : key.slice(0, slash + 1);
}

function keyNode({ key, valueBytes: bytes, lease }: EntryMeta): TreeNode {
  return { key, isFolder: false, keys: 1, bytes, isEstimate: false, lease };
}

function folderNode(source: RangeSource, key: Key): TreeNode {
  const range = prefixRange(key);
  const at = source.pointOf(0);
  const keys = source.countIfCurrent(range, at)!;
  const { metas } = source.scan(range, { at, keysMax: SAMPLE_KEYS });
  const sum = metas.reduce((sum, { valueBytes }) => sum + valueBytes, 0);
  const bytes = Math.round(sum * keys / Math.max(1, metas.length));
  const isEstimate = metas.length < keys;
  return { key, isFolder: true, keys, bytes, isEstimate, lease: 0n };
}

// ------------------------------------------------------------------ locks

/** A lock or an election, by the convention of etcd: each candidate has the key `NAME/LEASE`. */
export interface LockQueue {
  readonly name: Key;
  /** The holder, then those who wait, in order. */
  readonly candidates: { lease: bigint; revision: number }[];
}

const CANDIDATES_MAX = 1000;

/** The locks whose keys have a prefix. With `more`, the search has stopped early, and any candidate may be missing. */
export function* findLocks(
  store: () => Store,
  prefix: Key,
): Steps<{ locks: LockQueue[]; more: boolean }> {
  const byName = new Map<Key, LockQueue["candidates"]>();
  let found = 0;
  let visited = 0;
  const isFull = () => found >= CANDIDATES_MAX || visited >= VISITED_KEYS_MAX;
  for (const lease of store().leaseIds()) {
    if (isFull()) break;
    const keys = store().leaseKeys(lease);
    for (const key of keys) {
      const slash = key.lastIndexOf("/");
      const isCandidate = slash > 0 && key.startsWith(prefix) &&
        key.slice(slash + 1).replace(/^0+/, "") === lease.toString(16) &&
        queueFolderOf(key) === undefined;
      if (!isCandidate || found++ >= CANDIDATES_MAX) continue;
      const { ranges } = store();
      const { createRevision: revision } = ranges.metaAt(
        key,
        ranges.pointOf(0),
      );
      const name = key.slice(0, slash);
      byName.set(name, [...byName.get(name) ?? [], { lease, revision }]);
    }
    const step = Math.floor(visited / KEYS_PER_STEP);
    visited += 1 + keys.length;
    if (visited >= (step + 1) * KEYS_PER_STEP) yield;
  }
  const locks = Array.from(byName, ([name, candidates]) => ({
    name,
    candidates: candidates.sort((a, b) => a.revision - b.revision),
  }));
  return {
    locks: locks.sort((a, b) => a.name < b.name ? -1 : 1),
    more: isFull(),
  };
}
