/**
 * Finds the rows with the changes of a range, for a watcher that is behind (`event_history.ts`).
 * There are two ways: _scan_ all rows in their order, or ask the key index for the positions of
 * each changed key. A scan is faster if most changes are in the range, which isn't known in
 * advance.
 *
 * So the search scans as long as most rows are in the range. It then lists the changed keys, and
 * scans on until the rows of other keys have cost as much as the index would. Only then does it use
 * the index. If very many keys have changed, or if the disk is slow, it only scans, because it
 * couldn't ask for all keys in one step.
 *
 * @module
 */

import type { Mutable } from "../../base/encoding/protobuf.ts";
import type { StepTimer } from "../../base/resources/step_timer.ts";
import type { KeyIndex } from "../key_index/key_index.ts";
import { changedAfter } from "../lsm/tree_reader.ts";
import { logicalBytesOf } from "../lsm/version.ts";
import { isWithin, type Key } from "../range.ts";
import type { Range } from "../../proto/generated/kvstore.ts";
import type { Rows, VersionMeta } from "../rows.ts";

/** How many rows a scan reads at a time. Most pages are short, so more would be wasted. */
const SCAN_ROWS = { first: 16, max: 256 } as const;
/**
 * The search uses the index only if the changed keys have at most this many logical bytes
 * (`../lsm/version.ts`): about 2,000 short keys.
 */
const KEYS_WEIGHT_MAX = 100_000;
/** The search asks the index for this many changed keys even if the step's time is up. */
const KEYS_MIN = 8;

/** What {@linkcode changedRows} needs from the store. */
export interface ChangedRowsNeeds {
  readonly index: Pick<KeyIndex, "visit" | "positionsSince">;
  readonly rows: Pick<Rows, "readVersion" | "scanVersions">;
  readonly mvcc: { readonly nextPosition: number };
  /**
   * Says when the step has read the disk for too long. The search `extend`s that time between its
   * phases. Otherwise, each step could spend all its time on finding the same rows, and read none.
   */
  readonly timer: StepTimer;
}

export interface RowSearch {
  readonly range: Range;
  /** The first revision, and the first position; 0 if that position is unknown. */
  readonly revision: number;
  readonly position: number;
  /** How many rows the caller will probably take. */
  readonly count: number;
  /** True if the caller will read the values, too. Each row is then fetched only once. */
  readonly withValues: boolean;
}

/** Yields the rows in order. It may also yield rows of other keys, which the caller must skip. */
export function* changedRows(
  search: RowSearch,
  store: ChangedRowsNeeds,
): Generator<VersionMeta> {
  const rest = { ...search };
  // Listing the changed keys can take longer than scanning a whole page.
  if (yield* scan(rest, store, { surplusMax: 1 })) return;
  const keys = changedKeys(rest, store);
  if (keys !== null) {
    if (yield* scan(rest, store, { surplusMax: keys.length })) return;
    if (yield* lookUp(keys, rest, store)) return;
  }
  rest.position ||= firstPositionOf(rest.revision, store);
  yield* scan(rest, store, { surplusMax: Infinity });
}

/**
 * Yields all rows, and advances `rest`. Returns false if the position is unknown, or once the rows
 * of other keys outnumber the rows of the range by `surplusMax`.
 */
function* scan(
  rest: Mutable<RowSearch>,
  { rows, timer }: ChangedRowsNeeds,
  { surplusMax }: { surplusMax: number },
): Generator<VersionMeta, boolean> {
  if (rest.position === 0) return false;
  timer.extend();
  let limit = Math.min(surplusMax, SCAN_ROWS.first);
  for (let surplus = 0; surplus < surplusMax;) {
    const scanned = rows.scanVersions(rest.position, limit);
    if (scanned.length === 0) return true;
    for (const row of scanned) {
      surplus += isWithin(rest.range, row.key) ? -1 : 1;
      yield pass(rest, row);
    }
    limit = Math.min(2 * scanned.length, SCAN_ROWS.max);
  }
  return false;
}

/** Yields the rows of some keys, and advances `rest`. Returns false if the disk is too slow. */
function* lookUp(
  keys: readonly Key[],
  rest: Mutable<RowSearch>,
  store: ChangedRowsNeeds,
): Generator<VersionMeta, boolean> {
  const { rows, timer } = store;
  timer.extend();
  while (true) {
    const positions = firstPositions(keys, rest, store);
    if (positions === null) return false;
    timer.extend();
    for (const position of positions) {
      const row = rest.withValues
        ? rows.readVersion(position)
        : rows.scanVersions(position, 1)[0]!;
      yield pass(rest, row);
    }
    if (positions.length < rest.count) return true;
  }
}

/** Makes a search continue after a row, and returns that row. */
function pass(rest: Mutable<RowSearch>, row: VersionMeta): VersionMeta {
  rest.position = row.position + 1;
  rest.revision = row.revision;
  return row;
}

/** Null if there are too many, or if the disk is too slow to find them all in one step. */
function changedKeys(
  { range, revision }: RowSearch,
  { index, timer }: ChangedRowsNeeds,
): Key[] | null {
  const keys: Key[] = [];
  let weight = 0;
  let areFew = true;
  index.visit(range, changedAfter(revision - 1), ({ key }) => {
    keys.push(key);
    weight += logicalBytesOf(key.length);
    areFew = weight <= KEYS_WEIGHT_MAX &&
      (keys.length <= KEYS_MIN || !timer.isUp);
    return areFew;
  });
  return areFew ? keys : null;
}

/** The position at which the rows of a revision and of all later revisions begin. */
function firstPositionOf(
  revision: number,
  { rows, mvcc }: ChangedRowsNeeds,
): number {
  let low = 1;
  for (let high = mvcc.nextPosition; low < high;) {
    const middle = Math.floor((low + high) / 2);
    const [row] = rows.scanVersions(middle, 1);
    if (row !== undefined && row.revision < revision) low = row.position + 1;
    else high = middle;
  }
  return low;
}

/**
 * The `count` lowest positions of the keys' versions; null if the step's time is up. It never holds
 * more than twice as many.
 */
function firstPositions(
  keys: readonly Key[],
  { revision, position: from, count }: RowSearch,
  { index, timer }: ChangedRowsNeeds,
): number[] | null {
  const lowest = (positions: number[]) =>
    positions.sort((a, b) => a - b).slice(0, count);
  let found: number[] = [];
  let last = Infinity;
  for (const [at, key] of keys.entries()) {
    if (at >= KEYS_MIN && timer.isUp) return null;
    for (const position of index.positionsSince(key, revision)) {
      if (position > last) break;
      if (position < from || found.push(position) < 2 * count) continue;
      found = lowest(found);
      last = found.at(-1)!;
    }
  }
  return lowest(found);
}
