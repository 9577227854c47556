/**
 * Finds out which shards a database had at the moment that is restored, and which saved state each
 * of them gets, for `open.ts`.
 *
 * The catalogue alone doesn't tell. Each group is saved at a moment of its own, so a shard may have
 * split, and deleted the keys of its child, although the saved catalogue doesn't list the child. So
 * each section lists the splits of its shard, and a restore takes the layout from these lists.
 *
 * A state may have more keys than its shard owns. The restored shard hides and deletes them, as it
 * does after a split.
 *
 * The first section of a child continues the parent's last section before the split, so an archive
 * has no gap there.
 *
 * @see docs/decisions.md#a-shard-splits-by-copying-itself
 * @module
 */

import { hasCode } from "../../base/errors.ts";
import type { Database, GroupId } from "../../store/catalogue/catalogue.ts";
import type { Chain, Stop } from "./chain.ts";
import {
  childName,
  type GroupName,
  groupNames,
  type SavedSplit,
} from "./frame.ts";

/**
 * What to restore of one group: a chain of its sections, and the point at which the replay stops.
 */
export interface RestoreTarget {
  readonly chain: Chain;
  readonly stop: Stop;
}

export interface ShardTarget extends GroupName, RestoreTarget {
  /** The state has every write to the shard before this Unix time. */
  readonly throughMs: number;
}

export interface ShardSearch {
  /**
   * The saved state of a group at the moment that is restored.
   *
   * @throws {DkvError} BACKUP_INCOMPLETE if the backup has none
   */
  targetOf(name: GroupName): Promise<RestoreTarget>;
  /**
   * The group from which a group was split off, by the catalogue. A shard that a restore has
   * created has none, even if it begins at a cut.
   */
  parentOf(group: GroupId): GroupId | undefined;
  /** True if the newest state is wanted, for which a shard may end earlier than the others. */
  readonly isNewest: boolean;
  /**
   * True if the catalogue is from the moment that is restored. A child that the catalogue doesn't
   * list had then taken no writes yet.
   */
  readonly isCatalogueExact: boolean;
}

/**
 * The shards of a database in the order of their numbers, and the cuts that divide its keys among
 * them. A database without shards has one group and no cuts.
 *
 * @throws {DkvError} BACKUP_INCOMPLETE, TIME_AMBIGUOUS
 */
export async function shardTargets(
  database: Database,
  search: ShardSearch,
): Promise<{ shards: ShardTarget[]; cuts: number[] }> {
  const shards = await listedShards(database, search);
  const cuts = [...database.cuts ?? []];
  while (database.isSharded) {
    const next = firstUnlistedSplit(shards);
    if (next === undefined) break;
    const { parent, split } = next;
    const name = childName(parent, split);
    const isUnborn = search.isCatalogueExact;
    shards.push(await childTarget(name, { parent, search, isUnborn }));
    cuts.push(split.cut);
  }
  return { shards, cuts };
}

/** The shards that the catalogue lists. */
async function listedShards(
  database: Database,
  search: ShardSearch,
): Promise<ShardTarget[]> {
  const shards: ShardTarget[] = [];
  for (const name of groupNames(database)) {
    const parentGroup = search.parentOf(name.group);
    const parent = shards.find(({ group }) => group === parentGroup);
    shards.push(
      parent === undefined
        ? await ownTarget(name, search)
        : await childTarget(name, { parent, search, isUnborn: false }),
    );
  }
  return shards;
}

/** The earliest split that a shard has applied, and whose child isn't among the shards. */
function firstUnlistedSplit(
  shards: readonly ShardTarget[],
): { parent: ShardTarget; split: SavedSplit } | undefined {
  const listed = new Set(shards.map(({ group }) => group));
  return shards
    .flatMap((parent) => splitsOf(parent).map((split) => ({ parent, split })))
    .filter(({ split }) => !listed.has(split.group))
    .sort((a, b) => a.split.child - b.split.child)[0];
}

function splitsOf({ chain, stop }: RestoreTarget): SavedSplit[] {
  const { splits = [] } = chain.sectionOf(stop);
  return splits.filter(({ index }) => index <= stop.appliedIndex);
}

async function ownTarget(
  name: GroupName,
  search: ShardSearch,
): Promise<ShardTarget> {
  const target = await search.targetOf(name);
  return { ...target, ...name, throughMs: target.chain.throughMs };
}

/**
 * The state of a shard that was made by a split. If the backup has none, the shard gets the state
 * with which it began, from its parent. That is exact if `isUnborn` says that the child had taken
 * no writes yet. Otherwise, it is only good enough for a restore of whatever is newest.
 */
async function childTarget(
  name: GroupName,
  { parent, search, isUnborn }: {
    parent: ShardTarget;
    search: ShardSearch;
    isUnborn: boolean;
  },
): Promise<ShardTarget> {
  try {
    return await ownTarget(name, search);
  } catch (error) {
    const mayInherit = hasCode(error, "BACKUP_INCOMPLETE") &&
      (isUnborn || search.isNewest);
    const stop = mayInherit ? await stopWithKeysOf(name.group, parent) : null;
    if (stop === null) throw error;
    const throughMs = isUnborn ? parent.throughMs : stop.wallTimeMs;
    return { ...name, chain: parent.chain, stop, throughMs };
  }
}

/**
 * A point in the parent's chain at which the parent has all the keys of a child: the split, or the
 * point nearest to it. Null if the parent had begun to delete these keys when the chain starts.
 */
async function stopWithKeysOf(
  child: GroupId,
  parent: RestoreTarget,
): Promise<Stop | null> {
  const { chain } = parent;
  const split = splitsOf(parent).find(({ group }) => group === child);
  // The parent's restored state is from before the split, so it still has the child's keys.
  if (split === undefined) return parent.stop;
  if (chain.start.appliedIndex > split.index) {
    // The chain starts after the split. A section's `heldChild` is the child whose keys the parent
    // hasn't begun to delete.
    return chain.sectionOf(chain.start).heldChild === child
      ? chain.start
      : null;
  }
  const { before } = await chain.search(({ appliedIndex }) =>
    appliedIndex > split.index
  );
  return before;
}
