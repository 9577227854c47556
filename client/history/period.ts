/**
 * The two revisions between which a diff or a revert works in one shard, and the pages of their
 * differences.
 *
 * @module
 */

import type * as api from "../../proto/generated/kvstore_client.ts";
import { HISTORY_DIFF } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../arguments.ts";
import type { ShardVisit } from "../shard_walk.ts";

/** @internal */
export interface Period {
  readonly fromRevision: number;
  readonly toRevision: number;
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
