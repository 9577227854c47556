/**
 * The two revisions between which a diff or a revert works in one shard, and the pages of their
 * differences. A _diff_ lists the keys that differ between the two revisions, and a _revert_ takes
 * these changes back.
 *
 * @module
 */

import { isDate } from "../../base/realms.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import {
  HISTORY_DIFF,
  HISTORY_LOCATE,
} from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../calls/arguments.ts";
import type { ShardVisit } from "../databases/shard_walk.ts";
import type { Shard } from "../databases/shards.ts";

/** @internal */
export interface Period {
  readonly fromRevision: number;
  readonly toRevision: number;
  /** See `DiffOptions`. */
  readonly deletedOnly?: boolean | undefined;
  /** The keys whose pages are still to come; null after the last page. */
  rest: api.Range | null;
}

/** Reads the next page of differences. The period must have a page left. @internal */
export function readPage(
  { shard, progress }: ShardVisit<Period>,
  { countOnly = false, ...limits }: CallOptions & { countOnly?: boolean },
): Promise<api.DiffResponse> {
  const request = { ...progress, range: progress.rest, countOnly };
  return shard.endpoints.call(HISTORY_DIFF, request, limits);
}

/** Notes that a page is done. `next` is from the response with that page. @internal */
export function turnPage(period: Period, next: Uint8Array): void {
  period.rest = next.length === 0 ? null : { ...period.rest!, start: next };
}

/**
 * The time at which to find the first revision of a period that begins at `time`. The state at
 * `time` itself includes all writes of that millisecond. A period that began with that state would
 * miss a write that a program has made right after reading the clock.
 *
 * @internal
 */
export function justBefore(time: Date): Date {
  return new Date(time.getTime() - 1);
}

/**
 * Finds the revision of a moment in a shard, by default of the present. Even if `moment` is a
 * revision already, this calls the shard, so that the shard can refuse the call if it has split:
 * the revision may be from one of its successors.
 *
 * @internal
 */
export async function locate(
  { endpoints }: Shard,
  { moment, ...limits }: CallOptions & { moment?: Date | number | undefined },
): Promise<api.LocateResponse> {
  // For the node, the time 0 means now.
  const timeMs = isDate(moment) ? Math.max(1, moment.getTime()) : 0;
  const located = await endpoints.call(HISTORY_LOCATE, { timeMs }, limits);
  return typeof moment === "number"
    ? { ...located, revision: moment }
    : located;
}
