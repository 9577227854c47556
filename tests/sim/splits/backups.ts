/**
 * Follows the database that splits as `dkv backup --follow` does: a full backup, and then rounds of
 * incremental backups from whichever replicas are current. After the run, `restores.ts` restores
 * moments on both sides of each split.
 *
 * The sections, and all that reads them, are the real code. The service and the follower, which ask
 * for the sections, are asynchronous: `tests/cluster/backup/split_e2e_test.ts` covers them.
 *
 * @module
 */

import {
  type BackupFrame,
  describe,
  type SavedGroup,
} from "../../../cluster/backup/frame.ts";
import {
  type Cursor,
  fullSection,
  incrementalSection,
} from "../../../cluster/backup/section.ts";
import { DEFAULT, type GroupId } from "../../../store/catalogue/catalogue.ts";
import { trueWallMs } from "../clock.ts";
import type { Cluster } from "../cluster.ts";
import type { SimGroup } from "../group.ts";
import { SPLIT_DATABASE } from "../plan.ts";
import { Random } from "../random.ts";
import type { SimReplica } from "../replica.ts";
import type { DatabaseModel } from "./database_model.ts";
import type { Directory } from "./routing.ts";

const PAUSE_MS_MAX = 500;
/** As in `service/replica_reader.ts`: how long a replica keeps the changes for the next round. */
const PIN_MS = 3000;

/** One backup, full or incremental. */
export interface Round {
  readonly frames: readonly BackupFrame[];
  readonly wallTimeMs: number;
  /** How many changes the model had by then. Null if the round lacks a group. */
  readonly changes: number | null;
}

/** A full backup, and the incremental backups that continue it. */
export type Series = Round[];

export class SplitBackups {
  /** A new series begins whenever a replica no longer has the changes that a round needs. */
  readonly series: Series[] = [];
  readonly #cluster: Cluster;
  readonly #directory: Directory;
  readonly #model: DatabaseModel;
  readonly #random: Random;
  /** Where the last series ends in each group. Empty if the next backup must be a full backup. */
  #cursors = new Map<GroupId, Cursor>();

  constructor(cluster: Cluster, directory: Directory, model: DatabaseModel) {
    this.#cluster = cluster;
    this.#directory = directory;
    this.#model = model;
    this.#random = new Random(cluster.plan.seed, "split backups");
    this.#backUpLater();
  }

  /** Goes on until a backup after the faults is complete. */
  #backUpLater(): void {
    const cluster = this.#cluster;
    cluster.clock.after(this.#random.between(1, PAUSE_MS_MAX), () => {
      if (this.#directory.shards[0]!.group.isDeleted) return;
      const isComplete = this.#backUp();
      if (!isComplete || !cluster.isHealed) this.#backUpLater();
    });
  }

  /** Makes the next backup. Returns true if that backup has all groups. */
  #backUp(): boolean {
    const { clock, main } = this.#cluster;
    const { shards } = this.#directory;
    const isFull = this.#cursors.size === 0;
    const groups = [main, ...shards.map(({ group }) => group)];
    const replicas = groups.map((group) => this.#currentReplicaOf(group));
    const isComplete = !replicas.includes(undefined);
    // The catalogue is in `default`, so no backup can do without that group.
    if (replicas[0] === undefined || (isFull && !isComplete)) return false;
    // A full backup waits for each shard that has been split off.
    const isListed = shards.flatMap(({ oracle }) => oracle.splits)
      .every(({ child }) => child < shards.length);
    if (isFull && !isListed) return false;
    this.#inheritCursors();
    const frames: BackupFrame[] = [];
    for (const [at, replica] of replicas.entries()) {
      const name = this.#nameOf(groups[at]!);
      const section = replica === undefined
        ? [describe("missing", { ...name, isDeleted: false, reason: "" })]
        : this.#section(replica, name);
      if (section === null) {
        this.#cursors = new Map();
        return false;
      }
      frames.push(...section);
    }
    if (isFull) this.series.push([]);
    const changes = isComplete ? this.#model.changes.length : null;
    this.series.at(-1)!.push({
      frames,
      wallTimeMs: trueWallMs(clock),
      changes,
    });
    return isComplete;
  }

  /** A replica that has applied all that is committed, as after a linearizable read. */
  #currentReplicaOf(group: SimGroup): SimReplica | undefined {
    const current = group.members.filter(({ member, group: running }) => {
      const { appliedIndex, isPaused, wallTimeMs } = running!.store;
      return appliedIndex === group.oracle.index && !isPaused &&
        wallTimeMs > 0 && group.isIntact(member);
    });
    return this.#random.chance(100) ? current.at(-1) : current[0];
  }

  /** Lets each new shard continue where the saved data of its parent ended before the split. */
  #inheritCursors(): void {
    for (const { group, oracle } of this.#directory.shards) {
      const cursor = this.#cursors.get(group.id);
      for (const { index, group: child } of oracle.splits) {
        if (cursor === undefined || cursor.appliedIndex > index) continue;
        this.#cursors.getOrInsert(child, cursor);
      }
    }
  }

  #nameOf({ id: group }: SimGroup): SavedGroup {
    if (group === DEFAULT) return { group, name: DEFAULT };
    const { parent, splitIndex = 0 } = this.#cluster.catalogue!.group(group)!;
    const number = this.#directory.shards
      .findIndex((shard) => shard.group.id === group);
    const name = { group, name: `${SPLIT_DATABASE}#${number}` };
    if (parent === undefined) return name;
    return { ...name, parent: { group: parent, index: splitIndex } };
  }

  /** The next section of a group; null if the replica can't continue the group's last section. */
  #section(replica: SimReplica, name: SavedGroup): BackupFrame[] | null {
    const view = replica.gate.openBackup()!;
    const source = { ...name, store: view.store, rows: replica.disk.rows };
    const since = this.#cursors.get(name.group);
    const steps = since
      ? incrementalSection(source, since)
      : fullSection(source);
    const frames: BackupFrame[] = [];
    let step = steps.next();
    for (; !step.done; step = steps.next()) frames.push(step.value!);
    if (!step.value) return null;
    this.#cursors.set(name.group, view.store.state);
    this.#cluster.clock.after(PIN_MS, view.pin(view.revision));
    return frames;
  }
}
