/**
 * Refuses a split after which a shard would be nearly out of its quota. A shard's part of the quota
 * is proportional to the width of its hash range (`service/quota.ts`), not to its data. So a split
 * could otherwise make a database that has room refuse writes.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { KIB } from "../../base/limits.ts";
import { rangeOfShard, shareOf } from "../../proto/formats/shard_layout.ts";
import type { Database } from "../../store/catalogue.ts";
import { layoutOfDatabase } from "../../store/catalogue_splits.ts";
import type { Half } from "../../store/halves.ts";

/** After a split, each shard may use at most this much of its part of a quota. */
const USED_PERCENT_MAX = 90;
/** The error proposes a quota of which the fuller shard would use this much of its part. */
const PROPOSED_PERCENT = 80;
/** The size of the file of a shard without data. Both halves need these bytes. */
const EMPTY_SHARD_BYTES = 64 * KIB;

/** The limits of a quota that a split divides. */
const UNITS = ["keys", "bytes"] as const;
type Unit = typeof UNITS[number];

/** What one half would hold, and the share of the database's quota that it would get. */
type Use = Readonly<Record<Unit | "share", number>>;

/** A limit that is too low for a split. */
interface Shortage {
  readonly unit: Unit;
  /** What the half that lacks room would hold. */
  readonly used: number;
  /** That half's part of the limit. */
  readonly part: number;
  /** A limit for the whole database with which both halves would have room. */
  readonly proposed: number;
}

/** What a replica held when it was measured for a split. */
export interface SplitSizes {
  /** The size of all its data on disk. */
  readonly usedBytes: number;
  readonly halves: readonly [lower: Half, upper: Half];
}

/** The error if a half would lack room after the split of a shard at `cut`; otherwise null. */
export function refusalOfQuota(
  database: Database,
  { shard, cut, sizes: { usedBytes, halves } }: {
    shard: number;
    cut: number;
    sizes: SplitSizes;
  },
): DkvError | null {
  const range = rangeOfShard(layoutOfDatabase(database), shard);
  const ranges = [{ ...range, end: cut }, { ...range, start: cut }];
  const dataBytes = Math.max(0, usedBytes - EMPTY_SHARD_BYTES);
  const uses = halves.map(({ keys, byteShare }, at) => ({
    keys,
    bytes: EMPTY_SHARD_BYTES + Math.round(byteShare * dataBytes),
    share: shareOf(ranges[at]!),
  }));
  const shortages = UNITS.flatMap((unit) =>
    shortageOf(unit, { quota: database.quota[unit], uses }) ?? []
  );
  if (shortages.length === 0) return null;
  // The command raises every limit that is too low, or the next attempt would be refused, too.
  const flags = shortages.map(({ unit, proposed }) =>
    `--max-${unit} ${proposed}`
  );
  const { unit, used, part } = shortages[0]!;
  return new DkvError(
    "QUOTA_EXCEEDED",
    `One half of shard ${shard} would have ${used} ${unit}, ` +
      `more than ${USED_PERCENT_MAX} % of its part of the quota, ` +
      `which would be ${part}. Raise the quota first: ` +
      `dkv database quota ${database.name} ${flags.join(" ")}`,
  );
}

/** Null if both halves would have room in their parts of `quota`, or if it is 0 (unlimited). */
function shortageOf(
  unit: Unit,
  { quota, uses }: { quota: number; uses: readonly Use[] },
): Shortage | null {
  if (quota === 0) return null;
  const partOf = (share: number) => Math.ceil(quota * share);
  const tight = uses.find((use) =>
    100 * use[unit] > USED_PERCENT_MAX * partOf(use.share)
  );
  if (tight === undefined) return null;
  const needed = Math.max(...uses.map((use) => use[unit] / use.share));
  const proposed = Math.ceil(100 * needed / PROPOSED_PERCENT);
  return { unit, used: tight[unit], part: partOf(tight.share), proposed };
}
