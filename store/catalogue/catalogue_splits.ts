/**
 * The rules by which the catalogue (`catalogue.ts`) records the split of a shard. The shard that
 * splits is the *parent*, and the new shard is the *child*. The hosts of the parent's replicas, the
 * *founders*, each make a replica of the child.
 *
 * ```text
 *   step     proposed by            effect
 *   begin    any node               reserves the child's number, group and replicas
 *   ready    each founder           the founder has room, and has prepared its replica
 *   abort    a founder, or the      forgets the split, and keeps the reason; only before `decide`
 *            leader of `default`
 *   decide   leader of `default`    the parent may now split, and must
 *   commit   leader of the parent   lists the child, so that clients can use it
 *   finish   leader of the child    a majority has the child, so both groups may move again
 * ```
 *
 * The log of `default` orders `abort` and `decide`, and refuses whichever comes second. So a parent
 * never gives up keys for a child that won't exist.
 *
 * @see docs/decisions.md#a-shard-splits-by-copying-itself
 * @module
 */

import {
  currentName,
  INITIAL_WIDTH,
  layoutOf,
  ownerAt,
  rangeOfShard,
  type ShardLayout,
} from "../../proto/formats/shard_layout.ts";
import type {
  SplitStep,
  Splitting,
  StoredDatabase,
  StoredPlacement,
} from "../../proto/generated/entry.ts";
import { type ErrorResult, errorResult } from "../result.ts";

/** How long the reason for giving up a split is shown, unless another split begins. */
const SPLIT_ERROR_MS = 3_600_000;

/** How the keys of a sharded database are divided among its groups. */
export function layoutOfDatabase(
  { groups, cuts = [] }: Pick<StoredDatabase, "groups" | "cuts">,
): ShardLayout {
  return layoutOf(groups.length, cuts);
}

/** True if the database has been split at this position, or is being split there. */
export function hasCut(
  { cuts, splitting }: StoredDatabase,
  cut: number,
): boolean {
  return splitting?.split.cut === cut || (cuts?.includes(cut) ?? false);
}

/** The group whose range a cut divides; null if the cut isn't inside any shard's range. */
export function groupToCut(
  database: StoredDatabase,
  cut: number,
): string | null {
  const layout = layoutOfDatabase(database);
  if (!areValidCuts({ ...layout, cuts: [...layout.cuts, cut] })) return null;
  return database.groups[ownerAt(cut, layout)]!;
}

/**
 * True if each cut divides a range in two, and leaves neither part empty. A cut is a position on
 * the line of hashes. A database is created with `base` shards of `INITIAL_WIDTH` positions each,
 * so a range already begins at each multiple of that width.
 */
export function areValidCuts({ base, cuts }: ShardLayout): boolean {
  return base >= 1 && new Set(cuts).size === cuts.length &&
    cuts.every((cut) =>
      cut > 0 && cut < base * INITIAL_WIDTH && cut % INITIAL_WIDTH !== 0
    );
}

/**
 * What the placement of a new group says about its shard. Its replicas begin with these values. A
 * client that knows fewer than `shardsMin` shards has missed a split, and is wrong about `range`.
 */
export function shardFieldsOf(
  layout: ShardLayout,
  shard: number,
): Pick<StoredPlacement, "range" | "shardsMin"> {
  return {
    range: rangeOfShard(layout, shard),
    shardsMin: currentName(layout, shard).known,
  };
}

/** True if the group is the parent or the child of the database's running split. */
export function isInSplit(
  { splitting }: StoredDatabase,
  group: string,
): boolean {
  return splitting?.parent === group || splitting?.split.group === group;
}

/** True if more than half of the founders meet a condition. */
export function isMajorityOfFounders(
  { split: { founders } }: Splitting,
  counts: (host: string) => boolean,
): boolean {
  return 2 * founders.filter(({ host }) => counts(host)).length >
    founders.length;
}

/**
 * The database after a step of its split. Returns the same object for a step that has already been
 * taken, and an error for a step that is out of order or belongs to another split. `timeMs` is
 * the log time of the step.
 */
export function afterSplitStep<Row extends StoredDatabase>(
  database: Row,
  { group, step, host = "", error }: SplitStep,
  timeMs: number,
): Row | ErrorResult {
  const { splitting, groups, cuts = [] } = database;
  if (splitting?.split.group !== group) return refused("is not running");
  const { split, ready, isDecided } = splitting;
  const isCommitted = groups.includes(group);
  switch (step) {
    case "ready":
      if (!split.founders.some((founder) => founder.host === host)) {
        return refused("has no replica on that host");
      }
      if (ready.includes(host)) return database;
      return {
        ...database,
        splitting: { ...splitting, ready: [...ready, host] },
      };
    case "abort":
      if (isDecided) return refused("can no longer be given up");
      return {
        ...withoutSplitting(database),
        ...error && { splitError: error, splitErrorTimeMs: timeMs },
      };
    case "decide":
      if (isDecided) return database;
      if (!isMajorityOfFounders(splitting, (host) => ready.includes(host))) {
        return refused("has no majority that is ready");
      }
      return { ...database, splitting: { ...splitting, isDecided: true } };
    case "commit":
      if (!isDecided) return refused("is not decided");
      if (isCommitted) return database;
      return {
        ...database,
        groups: [...groups, group],
        cuts: [...cuts, split.cut],
      };
    case "finish":
      if (!isCommitted) return refused("is not committed");
      return withoutSplitting(database);
  }
}

/**
 * Why the last split was given up; undefined if it wasn't, or long before the log time `timeMs`.
 */
export function recentSplitError(
  { splitError, splitErrorTimeMs = 0 }: StoredDatabase,
  timeMs: number,
): StoredDatabase["splitError"] {
  return timeMs - splitErrorTimeMs < SPLIT_ERROR_MS ? splitError : undefined;
}

/** The database without the record of a split that was given up. */
export function withoutSplitError<Row extends StoredDatabase>(
  database: Row,
): Row {
  const { splitError: _error, splitErrorTimeMs: _timeMs, ...rest } = database;
  return rest as Row;
}

function withoutSplitting<Row extends StoredDatabase>(database: Row): Row {
  const { splitting: _, ...rest } = database;
  return rest as Row;
}

function refused(reason: string): ErrorResult {
  return errorResult("MEMBERSHIP_REFUSED", `The split ${reason}`);
}
