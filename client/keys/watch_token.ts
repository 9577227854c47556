/**
 * The text of `Watch.token`. It has one part for each watched shard, separated by commas:
 *
 * ```text
 *   42.1.9f3a07cg12         from revision 42, of which 1 change was delivered; the end of the
 *                           id of the shard's history follows
 *   42.7.9f3a07cg12.c       still delivering the existing entries (`withCurrent`), 7 so far
 *   42.0.9f3a07cg12.f       from a future revision: the store had not reached revision 41 yet
 *   2/5/1:42.1.9f3a07cg12   with the name of the shard, once a watched shard has split
 * ```
 *
 * The position of a shard is empty until its watch has opened. A token from before a split opens
 * the shards under their old names. They then deliver the same changes as before, up to the split,
 * so the counts in the token stay exact.
 *
 * The name of a shard is `number/known/base`: its number, how many shards the client knows, and how
 * many shards the database was created with (`proto/formats/shard_layout.ts`).
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import {
  INITIAL_WIDTH,
  ownerOf,
  rangeOfShard,
  shardCountOf,
  type ShardLayout,
  type ShardName,
} from "../../proto/formats/shard_layout.ts";

/** Where the watch of one shard continues. */
export interface TokenPart {
  readonly name: ShardName;
  /** The text after the name, such as `42.1.9f3a07cg12`. */
  readonly position: string;
}

/** What a token must fit. */
export interface WatchedKeys {
  readonly layout: ShardLayout;
  /**
   * False while a client with the option `lazy` takes its option `shards` for the layout's base.
   * That number is too high if it includes the shards from splits.
   */
  readonly isLayoutKnown: boolean;
  /** One of the keys, if all have the same shard key or there are no shards; otherwise null. */
  readonly key: string | Uint8Array | null;
}

const PART =
  /^(?:(\d{1,4})\/(\d{1,4})\/(\d{1,4}):)?((?:\d{1,15}\.\d{1,15}\.\w*(?:\.[cf])?)?)$/;

/** Joins the positions of all watched shards. Before any split, their order implies the names. */
export function joinToken(parts: readonly TokenPart[]): string {
  const hasSplit = parts.some(({ name }) => name.known > name.base);
  return parts.map(({ name: { number, known, base }, position }) =>
    hasSplit ? `${number}/${known}/${base}:${position}` : position
  ).join();
}

/**
 * The reverse of {@linkcode joinToken}. Null for the token of a watch that had not opened yet.
 *
 * @throws {DkvError} MALFORMED
 */
export function splitToken(
  token: string,
  watched: WatchedKeys,
): TokenPart[] | null {
  const texts = token.split(",");
  const parts = texts.map((text, at): TokenPart => {
    const [, number, known, base, position] = text.match(PART) ?? [];
    if (position === undefined) throw foreignToken();
    const name = number === undefined
      ? impliedName({ at, parts: texts.length }, watched)
      : { number: Number(number), known: Number(known), base: Number(base) };
    return { name, position };
  });
  if (parts.every(({ position }) => position === "")) return null;
  if (!coverKeys(parts.map(({ name }) => name), watched)) throw foreignToken();
  return parts;
}

/**
 * True if the shards with these names have had each watched key exactly once. If not, the token is
 * from a database that was split in another way. The layout must know the splits in the names.
 */
export function fitsSplits(
  names: readonly ShardName[],
  { layout, key }: Omit<WatchedKeys, "isLayoutKnown">,
): boolean {
  const { base } = layout;
  if (names.some((name) => name.base !== base)) return false;
  if (key !== null) return mayOwn(names[0]!, key, layout);
  const ranges = names.map(({ number, known }) =>
    rangeOfShard({ base, cuts: layout.cuts.slice(0, known - base) }, number)
  ).sort((left, right) => left.start - right.start);
  return ranges.at(-1)!.end === base * INITIAL_WIDTH &&
    ranges.every(({ start }, at) => start === (ranges[at - 1]?.end ?? 0));
}

/** The error for a token, or a running watch, whose history the store no longer has. */
export function replacedHistory(cause?: unknown): DkvError {
  const text =
    "The cluster or the database was replaced or rolled back, so the history that this watch needs is gone";
  return new DkvError("REVISION_COMPACTED", text, cause ? { cause } : {});
}

/** The error for a token that doesn't fit the watch. */
export function foreignToken(): DkvError {
  const text = "The token doesn't come from a watch of the same keys";
  return new DkvError("MALFORMED", text, {
    advice: "pass the token of a watch of the same keys, or none",
  });
}

/** The name of the shard for a part without a name: the shard as its database was created. */
function impliedName(
  { at, parts }: { at: number; parts: number },
  { layout: { base }, key }: WatchedKeys,
): ShardName {
  if (key === null) return { number: at, known: parts, base: parts };
  return { number: ownerOf(key, { base, cuts: [] }), known: base, base };
}

/**
 * False if these shards lack some of the watched keys, or have some twice. The names may know of
 * splits that the layout doesn't have yet, so {@linkcode fitsSplits} must check them later.
 */
function coverKeys(names: readonly ShardName[], watched: WatchedKeys): boolean {
  const { layout, isLayoutKnown, key } = watched;
  const { base } = names[0]!;
  const isValid = (name: ShardName) =>
    name.base === base && name.known >= base && name.number < name.known;
  if (base === 0 || !names.every(isValid)) return false;
  if (isLayoutKnown ? base !== layout.base : base > layout.base) return false;
  if (key !== null) return names.length === 1 && mayOwn(names[0]!, key, layout);
  // The shards of the database's creation must all be there. So must the child of the last split
  // that each name knows, whose number is `known - 1`.
  const numbers = new Set(names.map(({ number }) => number));
  return numbers.size === names.length &&
    names.every(({ known }) => numbers.has(known - 1)) &&
    names.filter(({ number }) => number < base).length === base;
}

/** False if the layout shows that the shard with this name didn't own the key. */
function mayOwn(
  { number, known, base }: ShardName,
  key: string | Uint8Array,
  layout: ShardLayout,
): boolean {
  if (base !== layout.base || known > shardCountOf(layout)) return true;
  const cuts = layout.cuts.slice(0, known - base);
  return ownerOf(key, { base, cuts }) === number;
}
