/**
 * Makes the list of databases (`database_list.ts`) wait until the counts of keys and messages in a
 * database's shards fit together. The counts come from several nodes, and differ in age. Directly
 * after a split, a sum could otherwise have the keys of the new shard twice, or not at all.
 *
 * Each count comes with the _width_ of the range of hashes that it covers. A shard is created with
 * `INITIAL_WIDTH`, and a split divides that. So the counts fit together if their widths add up to
 * the widths of the shards with which the database was created.
 *
 * @module
 */

import { INITIAL_WIDTH } from "../proto/formats/shard_layout.ts";
import type { GroupHealth } from "../cluster/placement/redundancy.ts";
import type {
  CatalogueReader,
  Database,
  GroupPlacement,
} from "../store/catalogue/catalogue.ts";
import type { Contents } from "../store/key_index/key_census.ts";

/** With the default settings, the leader of every shard reports its counts within this time. */
const WAIT_MS_MAX = 2500;
const POLL_MS = 10;

/** What a node knows about the groups of the cluster. */
export interface GroupFacts {
  readonly healthOf: (group: GroupPlacement) => GroupHealth;
  /** The numbers of keys and messages in a group. They may be a little old. */
  readonly contentsOf: (group: string) => Contents;
}

/**
 * Resolves when the counts of each database cover every key once. Also resolves after half of
 * `timeoutMs`, because an operator needs the list of the databases most when a shard is in trouble.
 */
export async function awaitSplitCounts(
  catalogue: () => CatalogueReader,
  { healthOf, contentsOf, timeoutMs }: GroupFacts & { timeoutMs: number },
): Promise<void> {
  const endMs = performance.now() + Math.min(WAIT_MS_MAX, timeoutMs / 2);
  const isAwaited = (
    { groups, cuts = [], splitting, isRestoring }: Database,
  ) => {
    if (isRestoring || (cuts.length === 0 && !splitting)) return false;
    const width = groups.reduce(
      (sum, id) => sum + (contentsOf(id).countedWidth ?? INITIAL_WIDTH),
      0,
    );
    // Each cut has added one group to the groups with which the database was created. A shard
    // without a majority has no leader that could report new counts, so waiting wouldn't help.
    return width !== (groups.length - cuts.length) * INITIAL_WIDTH &&
      !groups.some((id) => healthOf(catalogue().group(id)!).lacksMajority);
  };
  while (performance.now() < endMs && catalogue().databases().some(isAwaited)) {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}
