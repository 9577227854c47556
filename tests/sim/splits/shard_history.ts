/**
 * The changes that clients may see of one shard: the changes of the keys that the shard owned at
 * the time. The history of a new shard begins with the history of its parent.
 *
 * @module
 */

import type { WatchEvent } from "../../../store.ts";
import type { Key } from "../../../store/range.ts";
import type { Entry } from "../../../proto/generated/kvstore.ts";

/** A change of one key. `entry` is null for a delete. */
export interface Change {
  readonly type: "put" | "delete";
  readonly key: Key;
  readonly revision: number;
  readonly entry: Entry | null;
  readonly previous: Entry | null;
}

export class ShardHistory {
  /** Oldest first. */
  readonly events: Change[];
  compactRevision = 0;
  /** The last change of each key. */
  readonly newest: Map<Key, Change>;

  constructor(events: readonly Change[] = []) {
    this.events = [...events];
    this.newest = this.at(Infinity);
  }

  add(event: WatchEvent): Change {
    const { type, key, modRevision: revision } = event;
    const entry = type === "put" ? event : null;
    const previous = this.newest.get(key)?.entry ?? null;
    const change = { type, key, revision, entry, previous };
    this.events.push(change);
    this.newest.set(key, change);
    return change;
  }

  /** The last change of each key up to a revision. */
  at(revision: number): Map<Key, Change> {
    const changes = new Map<Key, Change>();
    for (const change of this.events) {
      if (change.revision > revision) break;
      changes.set(change.key, change);
    }
    return changes;
  }

  /** The entries at a revision whose keys are wanted, in the order of their keys. */
  entriesAt(revision: number, isWanted: (key: Key) => boolean): Entry[] {
    return [...this.at(revision).values()]
      .flatMap(({ key, entry }) => entry !== null && isWanted(key) ? entry : [])
      .sort((left, right) => left.key < right.key ? -1 : 1);
  }
}
