/**
 * Takes this node's steps in the splits that the catalogue lists. The child's first replicas, its
 * _founders_, are on the nodes of the parent. Each of these nodes prepares a standby
 * (`standby.ts`).
 *
 * ```text
 *   each founder      checks its room, makes a standby ─▶ READY or ABORT       catalogue
 *   `default` leader  DECIDE, once enough are ready (`split_coordinator.ts`)   catalogue
 *   parent's leader   proposes the split entry                                 parent's log
 *   each founder      turns its standby into the child (`child_files.ts`)      disk
 *   parent's leader   COMMIT: clients can find the child, and nodes open it    catalogue
 *   child's leader    FINISH: a majority has the child                         catalogue
 * ```
 *
 * Each step follows from the catalogue and the replicas alone, and is repeated until it shows
 * there. So any node may crash between any two steps.
 *
 * The shard pauses until the catalogue lists the child and the child has a leader. So no step waits
 * for a tick or a poll: the parent's leader announces the commit of the split entry at once, the
 * child on its node asks for pre-votes at once, and the other nodes keep that request until they
 * have opened the child. `split_pauses.ts` has the clients' side.
 * These cases are left open, and none of them loses data:
 *
 * - If the only node that has applied the split is down, and the next leader got a later snapshot,
 *   a third replica that lacks entries waits for that node.
 * - If a disk fills up after the decision, that replica stalls at the split until it has space, or
 *   until a majority has the child.
 * - Splitting one shard into many on the same nodes holds as many copies of the file until the
 *   history is compacted. The check of the space may refuse a later split; the earlier splits stay.
 *
 * @see docs/decisions.md#a-shard-splits-by-copying-itself
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Scheduler } from "../../base/resources/scheduler.ts";
import type {
  CatalogueChange,
  SplitStep,
  Splitting,
} from "../../proto/generated/entry.ts";
import type { MemberId, Message } from "../../replicate/message.ts";
import type {
  CatalogueReader,
  GroupId,
  HostId,
} from "../../store/catalogue/catalogue.ts";
import type { NodeMemory } from "../resources/node_memory.ts";
import { ChildFiles, type ChildFilesOptions } from "./child_files.ts";
import type { HostedReplica } from "../replicas/hosted_replica.ts";
import { nodeOfMember } from "../peer/identity.ts";
import { SplitPauses } from "./split_pauses.ts";

export interface SplitsOptions extends Omit<ChildFilesOptions, "onProgress"> {
  /** The group `default`. */
  readonly main: {
    readonly member: MemberId;
    readonly catalogue: CatalogueReader;
    readonly ticks: number;
    changeCatalogue(change: CatalogueChange, onEnd: () => void): void;
  };
  readonly replicas: ChildFilesOptions["replicas"] & {
    /** Opens the replicas that the catalogue has placed on this node. */
    followCatalogue(): void;
    /** Gives a replica a message from another node, if that node may send the message. */
    receive(id: GroupId, host: HostId, message: Message): void;
  };
  readonly files: ChildFilesOptions["files"] & { readonly spareBytes: number };
  readonly memory: Pick<NodeMemory, "headBytes" | "headBytesMax" | "refusal">;
  readonly scheduler: Pick<Scheduler, "schedule">;
  readonly tickMs: number;
  /** Called with an error that isn't limited to one replica. It must stop the node. */
  readonly onFailure: (error: unknown) => void;
}

/**
 * Each of these rules prevents a race. `store/ownership.ts`, `store/splits/trimming.ts`,
 * `client/databases/rerouting.ts` and `cluster/backup/shard_targets.ts` have further rules.
 *
 * - The split takes effect at the end of its entry. Otherwise, a later command of the same entry
 *   would run in both shards.
 * - The catalogue lists the child only after the split is committed, and a read checks the shard
 *   after its read index. So a deposed parent serves no read after the child has taken writes.
 * - An empty replica votes, but never campaigns, so replicas without data can't elect each other.
 * - Until the child has a majority, the parent sends no snapshot from after the split, and keeps
 *   its log within the usual limit. Otherwise, only one node might ever make the child.
 * - The child counts as placed on its founders' nodes from the first step on
 *   (`../replicas/replica_list.ts`). So a replay of the split doesn't overwrite a running child,
 *   and the child's file doesn't outlive its database.
 * - The copy starts again if a snapshot replaces the parent. A replica whose data differs from the
 *   other replicas refuses the split.
 * - Once a split is finished, a node creates an empty child, which gets a snapshot. So a node that
 *   was down for two splits doesn't wait for a chain of parents.
 * - The catalogue decides, and refuses an abort afterwards, so no abort races with the split entry.
 * - If a split is refused because the database is busy, the client's session doesn't keep that
 *   result. Otherwise, each retry would get the same refusal.
 * - Log time stands still while a replica waits for its copy, so no lease expires meanwhile.
 */
export class Splits {
  readonly children: ChildFiles;
  readonly pauses: SplitPauses;
  readonly #options: SplitsOptions;
  /** The proposals that have no result yet, as `child/step`. They aren't repeated meanwhile. */
  readonly #pending = new Set<string>();
  /** For each child that this node hasn't opened yet, the last request for its vote. */
  readonly #earlyVoteRequests = new Map<
    GroupId,
    { readonly host: HostId; readonly message: Message }
  >();
  #isScheduled = false;
  #isClosed = false;

  constructor(options: SplitsOptions) {
    this.#options = options;
    const onProgress = () => this.#advanceSoon();
    this.children = new ChildFiles({ ...options, onProgress });
    const knowsLeader = (id: GroupId) =>
      Boolean(options.replicas.get(id)?.group.core.leader);
    this.pauses = new SplitPauses({ ...options, knowsLeader });
  }

  /** True while any database of the cluster is splitting. */
  get isUnderWay(): boolean {
    return this.#options.main.catalogue.splittingDatabases().length > 0;
  }

  /** Call on every tick. */
  tick(): void {
    this.children.advance();
    const { catalogue } = this.#options.main;
    for (const { splitting } of catalogue.splittingDatabases()) {
      if (!this.#isClosed) this.#advance(splitting);
    }
    for (const child of this.#earlyVoteRequests.keys()) {
      if (!catalogue.splittingOf(child)) this.#earlyVoteRequests.delete(child);
    }
    this.pauses.update();
  }

  /**
   * Call with each request for a vote. If it is for a child that this node is about to open, the
   * child gets it then. The founders open a child at slightly different times, and without these
   * requests, the founder that is first would have to wait for an election timeout.
   */
  keep(
    group: GroupId,
    host: HostId,
    message: Message & { type: "vote" },
  ): void {
    const { main, replicas } = this.#options;
    const { founders = [] } = main.catalogue.splittingOf(group)?.split ?? {};
    const isFounder = founders.some((founder) => founder.host === host);
    if (!isFounder || replicas.get(group) !== undefined) return;
    this.#earlyVoteRequests.set(group, { host, message });
  }

  /**
   * Call when the catalogue has changed, or a replica has started or has a new leader. Clients wait
   * during the last steps of a split, so those steps don't wait for the next tick.
   */
  notice(): void {
    const { catalogue } = this.#options.main;
    if (catalogue.splittingDatabases().length > 0) this.#advanceSoon();
    else this.pauses.update();
  }

  /** True once a majority has a child, as far as this node's catalogue knows. */
  isFinished(child: GroupId): boolean {
    const { catalogue } = this.#options.main;
    return catalogue.group(child) !== null &&
      catalogue.splittingOf(child) === null;
  }

  /** Takes no further step, and deletes the standbys. */
  close(): void {
    this.#isClosed = true;
    this.children.close();
    this.pauses.close();
  }

  #advanceSoon(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    const { scheduler, replicas, onFailure } = this.#options;
    scheduler.schedule(() => {
      this.#isScheduled = false;
      if (!this.#isClosed) this.tick();
      if (!this.#isClosed) replicas.followCatalogue();
      return false;
    }, { priority: "request", onError: onFailure });
  }

  #advance(splitting: Splitting): void {
    const { main, replicas } = this.#options;
    const { split } = splitting;
    const parent = replicas.get(splitting.parent);
    const child = replicas.get(split.group);
    if (child !== undefined) this.#finish(child, parent);
    if (parent === undefined) return;
    // Keep the parent awake. An idle (quiescent) leader sends no heartbeats, and so would hear
    // nothing of followers that need its help to catch up.
    if (parent.isLeader) parent.group.quiescence.disturb();
    const { shardsMin, splits } = parent.group.store.ownership.shard!;
    // `shardsMin` is the number of shards that a client of the parent must know, and `split.child`
    // is the child's number. So the condition holds until the parent has applied the split entry.
    if (shardsMin <= split.child) {
      this.#prepare(parent, splitting);
      if (splitting.isDecided && parent.isLeader) this.#split(parent, split);
      return;
    }
    // This node's catalogue may still list a split that was given up, although the parent has
    // already made a later split.
    const made = splits.find(({ group }) => group === split.group);
    if (made && parent.isLeader && main.catalogue.group(made.group) === null) {
      const { group, index } = made;
      this.#report(parent, { group, step: "commit", index });
    }
  }

  /** On a founder: keeps a standby running, and tells the catalogue whether this node is ready. */
  #prepare(parent: HostedReplica, splitting: Splitting): void {
    const { split: { group, founders }, ready, isDecided } = splitting;
    const { member: host } = this.#options.main;
    const isFounder = founders.some((founder) => founder.host === host);
    // A replica is "filled" once it has applied the log up to the entry that made it a member.
    if (!isFounder || !parent.group.isFilled) return;
    // After the decision, the split must happen, so this node tries until it has the copy.
    if (isDecided) return this.children.prepare(parent, group);
    const standby = this.children.standbyOf(group);
    const refusal = standby ? standby.failure : this.#refusal(parent);
    if (refusal !== null) {
      const { code } = refusal;
      const message = `Node ${
        nodeOfMember(host)
      } can't split the shard. ${refusal.message}`;
      const error = { code, message };
      return this.#report(parent, { group, step: "abort", host, error });
    }
    this.children.prepare(parent, group);
    if (standby?.hasCaughtUp && !ready.includes(host)) {
      this.#report(parent, { group, step: "ready", host });
    }
  }

  /** Why this node can't make a copy of a replica; null if it can. */
  #refusal({ group, disk, headBytes }: HostedReplica): DkvError | null {
    const { files: { spareBytes }, memory } = this.#options;
    if (group.stateCheck.isDiverged) {
      const text = "Its replica has other data than the others";
      return new DkvError("DATA_CORRUPT", text);
    }
    // Besides the copy, both shards need space to delete the keys that they no longer own.
    const neededBytes = 2 * disk.rows.file.bytes + LIMITS.diskHeadroomBytes;
    if (disk.full || spareBytes < neededBytes) {
      const freeBytes = disk.full ? 0 : Math.max(0, spareBytes);
      return new DkvError(
        "DISK_FULL",
        `It needs ${neededBytes} free bytes on its disk, and has ${freeBytes}`,
      );
    }
    // Each message of a queue has a "head", which stays in memory. The copy needs its own heads.
    const roomBytes = Math.max(0, memory.headBytesMax - memory.headBytes);
    const text = roomBytes < headBytes
      ? `It needs ${headBytes} bytes of memory for a copy of the messages, and has ${roomBytes}`
      : memory.refusal?.text ?? null;
    return text === null ? null : new DkvError("OVERLOADED", text);
  }

  /**
   * On the parent's leader: proposes the split entry. A new leader first waits for its own standby,
   * because the parent's clients would otherwise wait for the whole copy. It doesn't wait for a
   * standby that has failed: the split is decided, and can't be aborted any more.
   */
  #split(parent: HostedReplica, split: Splitting["split"]): void {
    const standby = this.children.standbyOf(split.group);
    if (!standby?.hasCaughtUp && !standby?.failure) return;
    this.#once(
      `${split.group}/split`,
      (onEnd) =>
        parent.group.requests.proposeOwn({ type: "split", ...split }, onEnd),
    );
  }

  /** Helps a child to its first leader, and reports when a majority has the child. */
  #finish(child: HostedReplica, parent: HostedReplica | undefined): void {
    const { main, replicas } = this.#options;
    const { id: group, core, earlyCampaign } = child.group;
    if (core.hasCommittedInTerm) {
      return this.#report(child, { group, step: "finish" });
    }
    const early = this.#earlyVoteRequests.get(group);
    this.#earlyVoteRequests.delete(group);
    if (early !== undefined) replicas.receive(group, early.host, early.message);
    // Clients would otherwise wait for an election timeout. Only one founder campaigns early, so
    // that the votes aren't split. The child begins in the term of the split entry.
    const { splitIndex } = main.catalogue.group(group) ?? {};
    if (parent?.isLeader && core.lastIndex === splitIndex) {
      const term = core.committedTerm(splitIndex);
      if (term === core.term) earlyCampaign.begin(term);
    }
  }

  /** Proposes a step of the split of a replica's database to the catalogue. */
  #report(
    { database }: HostedReplica,
    step: Omit<SplitStep, "database">,
  ): void {
    const change = { type: "advanceSplit", database, ...step } as const;
    this.#once(
      `${step.group}/${step.step}`,
      (onEnd) => this.#options.main.changeCatalogue(change, onEnd),
    );
  }

  /** Makes a proposal, unless the last proposal with this name has no result yet. */
  #once(name: string, propose: (onEnd: () => void) => void): void {
    if (this.#pending.has(name)) return;
    this.#pending.add(name);
    propose(() => this.#pending.delete(name));
  }
}
