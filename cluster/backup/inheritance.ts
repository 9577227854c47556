/**
 * Finds the keys of a shard that was made by a split, if no stopped node has a copy of that shard,
 * for a backup of stopped nodes (`offline.ts`). Its *ancestors* had those keys: its parent, the
 * parent of its parent, and so on. An ancestor deletes them after the split, so the newest copy of
 * an ancestor may lack keys that an older copy, in another directory, still has.
 *
 * @module
 */

import type { GroupId } from "../../store/catalogue/catalogue.ts";
import type { StoreState } from "../../store/rows.ts";
import type { GroupName } from "./frame.ts";
import {
  isNewer,
  type StoppedNode,
  type VerifiedCopy,
} from "./stopped_node.ts";

/** A copy of an ancestor that has keys of a missing shard. */
export interface Inheritance {
  readonly copy: VerifiedCopy;
  readonly ancestor: GroupName;
  /**
   * The group to which the ancestor gave the keys: the missing shard, or a later ancestor. A replay
   * of the copy must stop at that split, because the entries after it delete the keys.
   */
  readonly heir: GroupId;
  /** False if the copy's file may already lack some of the keys. */
  readonly isComplete: boolean;
}

/**
 * Opens the best copy that has keys of a shard: the newest complete copy of the nearest ancestor
 * that has one, or else the incomplete copy that has deleted the least. Null if no copy has any of
 * the keys. The caller must dispose of the copy.
 *
 * @param parents For each group that was made by a split, the shard from which it was split off.
 */
export function findInheritance(
  shard: GroupId,
  { nodes, parents }: {
    nodes: readonly StoppedNode[];
    parents: ReadonlyMap<GroupId, GroupName>;
  },
): Inheritance | null {
  let best = null as Inheritance | null;
  for (let heir = shard; parents.has(heir) && !best?.isComplete;) {
    const ancestor = parents.get(heir)!;
    for (const node of nodes) {
      const copy = node.rescue(ancestor.group);
      if (copy === null) continue;
      const { storeState: state } = copy.storage;
      // `handover` names the child until the ancestor begins to delete the child's keys, and
      // `trimCursor` is null once the ancestor has deleted them all.
      const isComplete = !hasSplitOff(state, heir) ||
        state.shard!.handover?.group === heir;
      const hasKeys = isComplete || state.shard!.trimCursor !== null;
      const found = { copy, ancestor, heir, isComplete };
      const isBest = hasKeys && (best === null || isBetter(found, best));
      // Closes whichever copy isn't the best any more.
      using _other = isBest ? best?.copy : copy;
      if (isBest) best = found;
    }
    heir = ancestor.group;
  }
  return best;
}

/** True if a shard has applied the split that made the group `child`. */
export function hasSplitOff({ shard }: StoreState, child: GroupId): boolean {
  return shard?.splits.some(({ group }) => group === child) ?? false;
}

/** Compares a copy with a copy of the same ancestor, or of a nearer ancestor. */
function isBetter(found: Inheritance, best: Inheritance): boolean {
  if (found.isComplete !== best.isComplete) return found.isComplete;
  if (found.heir !== best.heir) return false;
  if (found.isComplete) return isNewer(found.copy, best.copy);
  return found.copy.storage.storeState.appliedIndex <
    best.copy.storage.storeState.appliedIndex;
}
