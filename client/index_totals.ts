/**
 * Combines the lists of indexes of several shards. Every shard reports its own part of a
 * declaration for all tenants (`tenant.ts`), but people and programs want one index.
 *
 * @module
 */

import { isDeclaration } from "../proto/formats/tenant.ts";

/** The message `IndexInfo` of `proto/kvstore.proto`. */
interface Info {
  readonly index: { readonly prefix: string; readonly name: string };
  readonly state: "building" | "ready" | "failed";
  readonly entries: number;
  readonly progress: number;
  readonly error?:
    | { readonly code: string; readonly message: string }
    | undefined;
}

/**
 * Takes one list for each shard, and returns all indexes, each declaration once. `idOf` identifies
 * an index. A declaration that some shards lack counts as failed, with INDEX_NOT_FOUND.
 */
export function combineIndexLists<Item extends Info>(
  lists: readonly (readonly Item[])[],
  idOf: (index: Item["index"]) => string,
): Item[] {
  const all: Item[] = [];
  const declared = new Map<string, Item[]>();
  for (const info of lists.flat()) {
    if (isDeclaration(info.index.prefix)) {
      const id = idOf(info.index);
      declared.set(id, [...declared.get(id) ?? [], info]);
    } else all.push(info);
  }
  for (const parts of declared.values()) all.push(totalOf(parts, lists.length));
  return all;
}

function totalOf<Item extends Info>(
  parts: readonly Item[],
  shards: number,
): Item {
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
