/**
 * Which shard owns which keys, before and after splits. Nodes and clients compute the same answers,
 * so these rules must never change.
 *
 * The hash of a key's shard key (`shard_key.ts`) gives the key a *position* on a line, and each
 * shard owns a range of that line. A database is created with `base` shards of 2^32 positions each.
 * A split adds a *cut*: the shard that has the cut in its range (the *parent*) keeps the part below
 * the cut, and a new shard with the next free number (the *child*) gets the rest.
 *
 * ```text
 *   position       0                     2^32                  2 × 2^32
 *   base 2         ├───────── #0 ─────────┼───────── #1 ─────────┤
 *   first cut      ├─── #0 ───┼─── #2 ────┼───────── #1 ─────────┤
 *   second cut     ├─── #0 ───┼─ #2 ┼ #3 ─┼───────── #1 ─────────┤
 * ```
 *
 * The full name of a shard, such as `events#2/4/2`, has the shard's number, how many shards the
 * client knows, and the base. From the second number, a shard sees whether the client has missed
 * one of its splits.
 *
 * @module
 */

import type { Key } from "../../base/encoding/latin1.ts";
import { shardHashOf, shardHashOfLatin1 } from "./shard_key.ts";

/** How the keys of a database are divided among its shards. Never changed: a split replaces it. */
export interface ShardLayout {
  /** The number of shards with which the database was created. */
  readonly base: number;
  /** The position of each split, oldest first. `cuts[j]` is the start of shard `base + j`. */
  readonly cuts: readonly number[];
}

/** The positions that a shard owns: from `start`, up to but not including `end`. */
export interface ShardRange {
  /** The base of the database, which the position of a key depends on. */
  readonly base: number;
  readonly start: number;
  readonly end: number;
}

/** The numbers in the full name of a shard. */
export interface ShardName {
  readonly number: number;
  /** The client knows the splits that made the shards with numbers below `known`. */
  readonly known: number;
  readonly base: number;
}

/** The number of positions that each shard owns when its database is created. */
export const INITIAL_WIDTH: number = 2 ** 32;

/** What follows from a layout, computed once. */
interface LayoutTable {
  /** The range of each shard, by the shard's number. */
  readonly ranges: ShardRange[];
  /** For each cut, the number of the shard that the cut divided. */
  readonly parents: number[];
  /** The numbers of the shards, in the order of their ranges. */
  readonly ordered: number[];
}

const tables = new WeakMap<ShardLayout, LayoutTable>();

/** The layout of a database that has `shards` shards now, after these cuts. */
export function layoutOf(shards: number, cuts: readonly number[]): ShardLayout {
  return { base: shards - cuts.length, cuts };
}

/** The number of shards in a layout. */
export function shardCountOf(layout: ShardLayout): number {
  return layout.base + layout.cuts.length;
}

/** The position of a key. Text counts as its UTF-8 bytes. */
export function positionOf(key: string | Uint8Array, base: number): number {
  return positionOfHash(shardHashOf(key), base);
}

/** Like {@linkcode positionOf}, for a key as the store keeps it. */
export function positionOfLatin1(key: Key, base: number): number {
  return positionOfHash(shardHashOfLatin1(key), base);
}

/** The number of the shard that owns a key. */
export function ownerOf(key: string | Uint8Array, layout: ShardLayout): number {
  return ownerOfHash(shardHashOf(key), layout);
}

/** The number of the shard that owns the keys for which `shardHashOf` returns `hash`. */
export function ownerOfHash(hash: number, layout: ShardLayout): number {
  if (layout.cuts.length === 0) return hash % layout.base;
  return ownerAt(positionOfHash(hash, layout.base), layout);
}

/** The number of the shard that owns a position. */
export function ownerAt(position: number, layout: ShardLayout): number {
  const { ranges, ordered } = tableOf(layout);
  let low = 0;
  let high = ordered.length - 1;
  while (low < high) {
    const middle = low + high >>> 1;
    if (position < ranges[ordered[middle]!]!.end) high = middle;
    else low = middle + 1;
  }
  return ordered[low]!;
}

/** The range that a shard owns after all cuts. The layout must have the shard. */
export function rangeOfShard(layout: ShardLayout, shard: number): ShardRange {
  return tableOf(layout).ranges[shard]!;
}

/** The shard whose split made `shard`; null if the database was created with `shard`. */
export function parentOf(layout: ShardLayout, shard: number): number | null {
  return tableOf(layout).parents[shard - layout.base] ?? null;
}

/**
 * The further cuts that raise the number of shards to `shards`, in the order in which to make them;
 * none if the layout has that many. The widest ranges are divided into the most pieces, and the
 * pieces of one range are equally wide.
 */
export function planCuts(layout: ShardLayout, shards: number): number[] {
  const plans = tableOf(layout).ranges.map(({ start, end }) => ({
    start,
    width: end - start,
    pieces: 1,
  }));
  for (let count = plans.length; count < shards; count++) {
    const widest = plans.reduce((best, plan) =>
      plan.width / plan.pieces > best.width / best.pieces ? plan : best
    );
    widest.pieces++;
  }
  // A split copies its whole shard. So the plan cuts each span near its middle, which leaves the
  // later splits the least data to copy. The loop also visits the spans that it adds.
  const spans = plans.map((plan) => ({ plan, from: 0, to: plan.pieces }));
  const cuts: number[] = [];
  for (const { plan, from, to } of spans) {
    if (to - from < 2) continue;
    const middle = from + to >>> 1;
    cuts.push(plan.start + Math.floor(plan.width * middle / plan.pieces));
    spans.push({ plan, from, to: middle }, { plan, from: middle, to });
  }
  return cuts;
}

/**
 * The name of a shard for a client that knows the whole layout. `known` is as low as the shard
 * accepts, so that the name stays the same when other shards split.
 */
export function currentName(layout: ShardLayout, shard: number): ShardName {
  const { base } = layout;
  const afterLastChild = base + tableOf(layout).parents.lastIndexOf(shard) + 1;
  return { number: shard, known: Math.max(shard + 1, afterLastChild), base };
}

/** `events#2/5/1`: shard 2, for a client that knows 5 shards, of a database with base 1. */
export function formatShardName(database: string, name: ShardName): string {
  return `${database}#${name.number}/${name.known}/${name.base}`;
}

/**
 * Reads the name of a database or of a shard. `events#2/4` is short for `events#2/4/4`. `events#2`
 * has only `number`, and any other text is just the name of a database.
 */
export function parseShardName(
  text: string,
): { database: string } & Partial<ShardName> {
  const [, database = text, number, known, base = known] =
    text.match(/^(.*)#(\d{1,4})(?:\/(\d{1,4})(?:\/(\d{1,4}))?)?$/) ?? [];
  if (number === undefined) return { database };
  if (known === undefined) return { database, number: Number(number) };
  return {
    database,
    number: Number(number),
    known: Number(known),
    base: Number(base),
  };
}

/**
 * The names of parent and child after the first split of a shard that `name` doesn't know; none if
 * the layout has no such split. Either of the two may have split again since.
 */
export function successorsOf(
  layout: ShardLayout,
  name: ShardName,
): ShardName[] {
  const { base } = layout;
  const firstUnknown = Math.max(0, name.known - base);
  const cut = tableOf(layout).parents.indexOf(name.number, firstUnknown);
  if (cut < 0) return [];
  const child = base + cut;
  return [name.number, child].map((number) => ({
    number,
    known: child + 1,
    base,
  }));
}

/**
 * The remainder is the high part of the position, so that shard `i` of a new database owns the
 * hashes for which `hash % base` is `i`.
 */
function positionOfHash(hash: number, base: number): number {
  return hash % base * INITIAL_WIDTH + hash;
}

function tableOf(layout: ShardLayout): LayoutTable {
  let table = tables.get(layout);
  if (table === undefined) tables.set(layout, table = buildTable(layout));
  return table;
}

function buildTable({ base, cuts }: ShardLayout): LayoutTable {
  const ranges = Array.from({ length: base }, (_, shard) => ({
    base,
    start: shard * INITIAL_WIDTH,
    end: (shard + 1) * INITIAL_WIDTH,
  }));
  const parents = cuts.map((cut) => {
    const parent = ranges.findIndex(({ start, end }) =>
      start < cut && cut < end
    );
    const range = ranges[parent];
    if (range === undefined) {
      throw new RangeError(`The cut ${cut} divides no shard's range`);
    }
    ranges.push({ base, start: cut, end: range.end });
    range.end = cut;
    return parent;
  });
  const ordered = [...ranges.keys()].sort((left, right) =>
    ranges[left]!.start - ranges[right]!.start
  );
  return { ranges, parents, ordered };
}
