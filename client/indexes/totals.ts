/**
 * Combines the lists of indexes of several shards. Every shard reports its own part of a
 * declaration for all tenants (`proto/formats/tenant.ts`), but people and programs want one index.
 *
 * @module
 */

import { variantOf } from "../../proto/formats/index_definition.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import type { IndexInfo } from "../../proto/generated/kvstore_client.ts";

/**
 * Takes one list for each shard, and returns all indexes, each declaration once. A
 * declaration that some shards lack counts as failed, with INDEX_NOT_FOUND.
 */
export function combineIndexLists(
  lists: readonly (readonly IndexInfo[])[],
): IndexInfo[] {
  const all: IndexInfo[] = [];
  const declared = new Map<string, IndexInfo[]>();
  for (const info of lists.flat()) {
    if (isDeclaration(info.index.prefix)) {
      const { prefix, name } = info.index;
      const id = JSON.stringify([prefix, name, variantOf(info.index)]);
      declared.set(id, [...declared.get(id) ?? [], info]);
    } else all.push(info);
  }
  for (const parts of declared.values()) all.push(totalOf(parts, lists.length));
  return all;
}

function totalOf(
  parts: readonly IndexInfo[],
  shards: number,
): IndexInfo {
  const building = parts.filter(({ state }) => state === "building");
  // A build with an error is paused.
  const leastReady = building.find(({ error }) => error) ?? building[0] ??
    parts.find(({ state }) => state === "failed") ?? parts[0]!;
  const entries = parts.reduce((sum, part) => sum + part.entries, 0);
  const percents = parts.reduce(
    (sum, { state, progress }) => sum + (state === "building" ? progress : 100),
    0,
  );
  const total = {
    ...leastReady,
    entries,
    failedTenants: parts.flatMap(({ failedTenants = [] }) => failedTenants),
    progress: Math.floor(percents / shards),
  };
  if (parts.length === shards) return total;
  const name = JSON.stringify(total.index.name);
  const message =
    `Only ${parts.length} of ${shards} shards have the index ${name} for all tenants. Create or drop it again`;
  return {
    ...total,
    state: "failed",
    error: { code: "INDEX_NOT_FOUND", message },
  };
}
