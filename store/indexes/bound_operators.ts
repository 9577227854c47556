/**
 * The bounds `$gt` and `$lte` of queries (`proto/formats/index_bounds.ts`) need cluster version 14.
 *
 * Until then, a node refuses them before they reach its store. But a node of dkv 0.3.0 still puts
 * them into the log, and refuses them only when it applies the entry. All replicas must then give
 * the same refusal, or some of them would delete records that the others keep.
 *
 * @module
 */

import { hasVersion14 } from "../../base/version.ts";
import { hasOperator, unwrapBounds } from "../../proto/formats/index_bounds.ts";
import type { Filter } from "../../proto/formats/index_selection.ts";
import type { IndexRange } from "../../proto/generated/kvstore.ts";
import { type ErrorResult, errorResult } from "../result.ts";
import {
  type Access,
  type Footprint,
  queryOfAccess,
  someOf,
} from "../users/footprint.ts";

interface Versioned {
  readonly clusterVersion: number;
}

/** What a query selects. Before version 14, an operator stays in its bound, as an invalid value. */
export function filterOf(range: IndexRange, store: Versioned): Filter {
  return hasVersion14(store) ? unwrapBounds(range) : range;
}

/** Returns UPGRADE_REQUIRED if any branch of a request has an operator too early, or null. */
export function refusalOfOperators(
  footprint: Footprint,
  group: Versioned,
): ErrorResult | null {
  if (hasVersion14(group) || !someOf(footprint, usesOperator)) return null;
  return errorResult(
    "UPGRADE_REQUIRED",
    `The bounds gt and lte of a query need cluster version 14, but the cluster has ${group.clusterVersion}. ` +
      "Upgrade all nodes, then run: dkv upgrade finalize",
  );
}

function usesOperator(access: Access): boolean {
  const query = queryOfAccess(access);
  return query !== undefined && hasOperator(query);
}
