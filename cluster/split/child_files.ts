/**
 * Gives this node the file of each child of which it is a founder (`splits.ts`).
 *
 * A replica of the parent applies nothing after the split entry until its node has the child's
 * file, and has durably added the child to its list of replicas. The child is then _listed_, or
 * _created_. So a crash at any moment finds either that file, or a parent from which the node can
 * make the file again.
 *
 * @see docs/decisions.md#a-shard-splits-by-copying-itself
 * @module
 */

import type { Logger } from "../../base/monitoring/log.ts";
import type { Scheduler } from "../../base/resources/scheduler.ts";
import type { Index } from "../../replicate/message.ts";
import {
  type CatalogueReader,
  epochOf,
  type GroupId,
  type GroupPlacement,
} from "../../store/catalogue/catalogue.ts";
import type { PlacedReplica } from "../../proto/generated/entry.ts";
import type { StoreLoader } from "../../store/store_loader.ts";
import type { StepLimits } from "../../store/budgets/step_budget.ts";
import type { Handover } from "../../store/rows.ts";
import type { ReplicaFiles } from "../disk/data_directory.ts";
import type { DiskQueue, DiskSteps } from "../disk/disk_steps.ts";
import type { HostedReplica } from "../replicas/hosted_replica.ts";
import type { ReplicaList } from "../replicas/replica_list.ts";
import { Standby } from "./standby.ts";

/** After a copy has failed, the next attempt waits for this many ticks. */
const RETRY_TICKS = 40;

/** The replicas of this node. */
export interface NodeReplicas {
  readonly changes: Pick<DiskQueue, "add">;
  readonly list: Pick<
    ReplicaList,
    "created" | "placed" | "storeCatalogue" | "add"
  >;
  /** The running replica of a group. */
  get(id: GroupId): HostedReplica | undefined;
  isDamaged(id: GroupId): boolean;
}

export interface ChildFilesOptions {
  /** The group `default`. */
  readonly main: {
    readonly catalogue: CatalogueReader;
    readonly ticks: number;
  };
  readonly replicas: NodeReplicas;
  readonly files: Pick<
    ReplicaFiles,
    "copy" | "journal" | "exists" | "largeEntries"
  >;
  readonly scheduler: Pick<Scheduler, "schedule">;
  readonly stepLimits: StepLimits | undefined;
  readonly logger: Logger;
  /** Called when {@linkcode ChildFiles.advance} has work that shouldn't wait for the next tick. */
  readonly onProgress: () => void;
}

/** One attempt to make the file of a child. */
interface Attempt {
  readonly parent: HostedReplica;
  readonly standby: Standby;
  /** When the failure of the standby was noticed. */
  failedTick?: number;
}

/**
 * Ordinarily, a founder _adopts_ its standby as the child's file once both the parent and the
 * standby have reached the split entry. The child is _placed_ on this node from the beginning of
 * the split, although it gets its _placement_, its own record in the catalogue, only when the
 * parent's leader reports COMMIT. That may happen before this node has the file: see
 * {@linkcode isAwaited}.
 *
 * A founder leaves this path in these cases:
 *
 * - The standby `isLost`. `advance` discards the standby, so that `prepare` can start another.
 * - The standby has _failed_, as on a full disk. Before the split is decided, `splits.ts` aborts
 *   the split. Afterwards, `prepare` tries again after `RETRY_TICKS`. Once a majority has the
 *   child, a node with a failed standby gives up (`#forgone`), unless it is the only founder.
 * - The parent can't supply the file, as when a snapshot has taken the parent past the split entry.
 *
 * A founder that has given up, or whose parent can't supply the file, starts an empty child, which
 * gets a snapshot from the child's leader.
 */
export class ChildFiles {
  readonly #options: ChildFilesOptions;
  /** By the group of the child. */
  readonly #attempts = new Map<GroupId, Attempt>();
  /** The parents that have stopped at a split entry. */
  readonly #stopped = new Map<HostedReplica, Handover>();
  /**
   * The loaders of the files that this process has made, until their replicas are opened. A loader
   * has read the parts of a store that stay in memory, so the new replica needn't read them again.
   */
  readonly #loaders = new Map<GroupId, StoreLoader>();
  /** The children whose files are being adopted and listed, or wait for their turn to be. */
  readonly #completing = new Set<GroupId>();
  /** The children whose files this node has given up making, so that their parents can go on. */
  readonly #forgone = new Set<GroupId>();

  constructor(options: ChildFilesOptions) {
    this.#options = options;
  }

  /**
   * Called by a parent that has just applied a split entry, which leaves a `Handover` in its store.
   * Returns true if the parent may go on. Otherwise, the node makes the child's file, and then
   * wakes the parent.
   */
  hasChild(parent: HostedReplica, handover: Handover): boolean {
    if (this.#mayPass(handover)) return true;
    if (!this.#stopped.has(parent)) this.#options.onProgress();
    this.#stopped.set(parent, handover);
    return false;
  }

  /** The standby for a child, also if it has failed. */
  standbyOf(child: GroupId): Standby | undefined {
    return this.#attempts.get(child)?.standby;
  }

  /** The standbys of a parent need its log entries after this index; Infinity without standbys. */
  standbyIndex(parent: HostedReplica): Index {
    let index = Infinity;
    for (const attempt of this.#attempts.values()) {
      if (attempt.parent !== parent || attempt.standby.failure) continue;
      index = Math.min(index, attempt.standby.index);
    }
    return index;
  }

  /** About how much memory the messages of queues take in all standbys, once they are loaded. */
  get headBytes(): number {
    return this.#attempts.values()
      .filter(({ standby }) => standby.failure === null)
      .reduce((sum, { parent }) => sum + parent.headBytes, 0);
  }

  /** True if a parent has stopped at a split entry, and the last copy of its file has failed. */
  isStuck(parent: HostedReplica): boolean {
    const child = this.#stopped.get(parent)?.group;
    return child !== undefined && Boolean(this.standbyOf(child)?.failure);
  }

  /**
   * True if this node must not create an empty replica of a group, because its parent will supply
   * the file. If all founders started empty, nobody would have the child's data.
   */
  isAwaited({ id, founders, parent, splitIndex = 0 }: GroupPlacement): boolean {
    const { main, replicas, files } = this.#options;
    if (parent === undefined) return false;
    if (!this.#ownFounder(id, founders) || files.exists(id)) return false;
    if (founders.length === 1) return true; // No other node could send a snapshot.
    if (this.standbyOf(id)?.failure === null) return true;
    // Once the split is finished, a majority has the child, and its leader can send a snapshot.
    if (main.catalogue.splittingOf(id) === null) return false;
    if (replicas.isDamaged(parent)) return false;
    return (replicas.get(parent)?.group.store.appliedIndex ?? 0) <= splitIndex;
  }

  /** Returns the loader of a child's file, if a standby has made that file, and forgets it. */
  takeLoader(child: GroupId): StoreLoader | undefined {
    const loader = this.#loaders.get(child);
    this.#loaders.delete(child);
    return loader;
  }

  /**
   * Starts the standby for a child, unless it is running or has failed lately. Call it on every
   * tick: a standby can't start while the parent is in the middle of a log entry.
   */
  prepare(parent: HostedReplica, child: GroupId): void {
    const { main: { ticks }, files, scheduler, stepLimits, onProgress } =
      this.#options;
    const last = this.#attempts.get(child);
    if (last?.standby.failure) last.failedTick ??= ticks;
    const isDue = last === undefined ||
      ticks >= (last.failedTick ?? Infinity) + RETRY_TICKS;
    if (!isDue || parent.disk.isInEntry || files.exists(child)) return;
    parent.guard(() => {
      const options = { files, scheduler, stepLimits, onProgress };
      const { database, group: { id: group } } = parent;
      const logger = this.#options.logger.with({ database, group });
      const standby = new Standby({ ...options, parent, child, logger });
      this.#attempts.set(child, { parent, standby });
    });
  }

  /** Lets the standbys follow their parents, and makes the files that stopped parents wait for. */
  advance(): void {
    const { main, replicas: { list } } = this.#options;
    for (const [child, { parent, standby }] of this.#attempts) {
      if (this.#completing.has(child)) continue;
      const isWanted = !list.created.has(child) &&
        (main.catalogue.splittingOf(child) !== null ||
          this.#stopped.get(parent)?.group === child);
      if (!isWanted || standby.isLost) this.#discard(child);
      else if (!standby.isAtSplit) standby.follow();
    }
    for (const [parent, handover] of this.#stopped) {
      // A snapshot may have taken the parent past the split entry.
      const isAtSplit = parent.group.store.appliedIndex === handover.index;
      if (isAtSplit && !parent.isHalted) {
        if (!this.#mayPass(handover)) this.#makeFile(parent, handover);
        if (!this.#mayPass(handover)) continue;
        parent.wake();
      }
      this.#stopped.delete(parent);
    }
    for (const child of this.#loaders.keys()) {
      if (list.placed(child) === undefined) this.#loaders.delete(child);
    }
  }

  /** Deletes all standbys. */
  close(): void {
    for (const child of this.#attempts.keys()) this.#discard(child);
    this.#stopped.clear();
  }

  /** True if this node has the child of a split, or isn't going to make it. */
  #mayPass({ group, founders }: Handover): boolean {
    const { main, replicas: { list } } = this.#options;
    // A catalogue from before the split can't tell whether this node is a founder. The epoch counts
    // the changes of the catalogue, and a founder's id has the epoch in which the split began.
    if (main.catalogue.epoch < epochOf(founders[0]!)) return false;
    if (this.#forgone.has(group)) return true;
    return list.created.has(group) || !this.#ownFounder(group, founders);
  }

  /**
   * This node's replica of a child, if that replica is one of the founders. A replica is placed as
   * long as the catalogue has it on this node, even while it is moving away.
   */
  #ownFounder(
    child: GroupId,
    founders: readonly PlacedReplica[],
  ): PlacedReplica | undefined {
    const own = this.#options.replicas.list.placed(child);
    return founders.find(({ id }) => id === own?.id);
  }

  /** Takes the next steps toward the file of a child, and its place in the list of replicas. */
  #makeFile(parent: HostedReplica, { group: child, founders }: Handover): void {
    const { main, replicas } = this.#options;
    const founder = this.#ownFounder(child, founders);
    if (founder === undefined || this.#completing.has(child)) return;
    // A parent that waited for space would hold up all reads of its shard through this node. Once
    // the split is finished, a majority has the child, and this node can get a snapshot later.
    const { catalogue } = main;
    const isFinished = catalogue.group(child) !== null &&
      catalogue.splittingOf(child) === null;
    if (isFinished && founders.length > 1 && this.isStuck(parent)) {
      return void this.#forgone.add(child);
    }
    this.prepare(parent, child);
    if (!this.#mayAdopt(child) && !this.#mayList(child)) return;
    this.#completing.add(child);
    replicas.changes.add(this.#complete(child, founder));
  }

  /** Makes the standby the file of a child, and adds the child to the list of replicas. */
  *#complete(child: GroupId, founder: PlacedReplica): DiskSteps {
    const { replicas: { list }, onProgress } = this.#options;
    // Before this turn, the node may have created an empty child, or the split may have ended.
    const isWanted = !list.created.has(child) &&
      list.placed(child)?.id === founder.id;
    if (isWanted && this.#mayAdopt(child)) {
      const loader = yield* this.standbyOf(child)!.adopt();
      if (loader !== null) {
        this.#attempts.delete(child);
        this.#loaders.set(child, loader);
      }
    }
    // The catalogue is stored first, so that a crash can't leave it older than the list.
    const isListed = isWanted && this.#mayList(child) &&
      (yield* list.storeCatalogue()) && (yield* list.add(child, founder.id));
    this.#completing.delete(child);
    if (isListed) onProgress();
  }

  #mayAdopt(child: GroupId): boolean {
    const standby = this.standbyOf(child);
    return standby !== undefined && standby.isAtSplit && !standby.isLost &&
      !this.#options.files.exists(child);
  }

  /**
   * True if the child's file exists, and is certainly an adopted standby: this process has made it,
   * or the child has no placement yet, without which a node creates no empty child. Any other file
   * may be an empty child whose creation a crash has interrupted. `../replicas/replicas.ts` lists
   * that child when it opens the file.
   */
  #mayList(child: GroupId): boolean {
    const { main, files } = this.#options;
    return files.exists(child) &&
      (this.#loaders.has(child) || main.catalogue.group(child) === null);
  }

  #discard(child: GroupId): void {
    this.#attempts.get(child)?.standby.discard();
    this.#attempts.delete(child);
  }
}
