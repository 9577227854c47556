/**
 * Refuses a split after which a shard would be nearly out of its quota. Each shard gets the part of
 * the quota that its range is of all hash positions (`service/quota.ts`), however the data is
 * divided. So a split could otherwise make a database that has room refuse writes.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { KIB } from "../base/limits.ts";
import { rangeOfShard, shareOf } from "../proto/formats/shard_layout.ts";
import type { Database } from "../store/catalogue.ts";
import { layoutOfDatabase } from "../store/catalogue_splits.ts";
import type { Half } from "../store/halves.ts";

/** After a split, each shard may use at most this much of its part of a quota. */
const USED_PERCENT_MAX = 90;
/** The error proposes a quota of which the fuller shard would use this much of its part. */
const PROPOSED_PERCENT = 80;
/** The size of the file of a shard without data. Both halves need these bytes. */
const EMPTY_SHARD_BYTES = 64 * KIB;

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
  for (const unit of ["keys", "bytes"] as const) {
    const quota = database.quota[unit];
    if (quota === 0) continue;
    const partOf = (share: number) => Math.ceil(quota * share);
    const tight = uses.find((use) =>
      100 * use[unit] > USED_PERCENT_MAX * partOf(use.share)
    );
    if (tight === undefined) continue;
    const needed = Math.max(...uses.map((use) => use[unit] / use.share));
    const proposed = Math.ceil(100 * needed / PROPOSED_PERCENT);
    return new DkvError(
      "QUOTA_EXCEEDED",
      `One half of shard ${shard} would have ${tight[unit]} ${unit}, ` +
        `more than ${USED_PERCENT_MAX} % of its part of the quota, ` +
        `which would be ${partOf(tight.share)}. Raise the quota first: ` +
        `dkv database quota ${database.name} --max-${unit} ${proposed}`,
    );
  }
  return null;
}
