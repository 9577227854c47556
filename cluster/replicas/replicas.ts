/**
 * All replicas of a node, with one way to open, verify, load and remove them. `default` opens
 * first, because its catalogue says which other replicas belong here. Each tick keeps three things
 * in agreement:
 *
 * - The catalogue says which replicas are _placed_ on this node.
 * - The _list_, on disk, says which replicas this node has created (`replica_list.ts`). By the
 *   list, the node tells a lost file from a new replica.
 * - A {@linkcode Slot}, in memory, has the state of each replica that the node has begun to open.
 *
 * The repair of a damaged replica needs nothing but the steps that move a replica to another node
 * (`moves.ts`). The price: a group without a majority of intact replicas doesn't repair itself, and
 * an operator can restore the damaged file only until the journal needs the space of its log.
 *
 * Damage of the journal or of `default.db` stops the node instead, which must then join as a new
 * member, and copy its intact replicas again, too. The replica of `default` is the node's
 * membership itself, and has the users and the catalogue that the other replicas depend on.
 *
 * @module
 */

import { GroupBudgets } from "../../base/resources/resources.ts";
import { DkvError, hasCode } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import type { Envelope } from "../../proto/generated/peer.ts";
import type { Scheduler } from "../../base/resources/scheduler.ts";
import { DefaultGroup } from "../default_group.ts";
import type { ReplicaFiles } from "../disk/data_directory.ts";
import { DiskQueue, type DiskSteps } from "../disk/disk_steps.ts";
import { corruptError, NodeDamageError } from "../disk/errors.ts";
import {
  beginEmptyLog,
  type ReplicaStorage,
  type ReplicaStorageOptions,
} from "../disk/replica_storage.ts";
import {
  Dormancy,
  type DormancyOptions,
  type DormantState,
} from "./dormancy.ts";
import type { Group } from "../group/group.ts";
import { simpleConfiguration } from "../../replicate/members.ts";
import type {
  Configuration,
  MemberId,
  Message,
} from "../../replicate/message.ts";
import {
  DEFAULT,
  epochOf,
  type GroupId,
  type GroupPlacement,
} from "../../store/catalogue/catalogue.ts";
import type { PlacedReplica } from "../../proto/generated/entry.ts";
import { StoreLoader } from "../../store/store_loader.ts";
import {
  isRejoined,
  type MemberIdentity,
  nodeOfMember,
} from "../peer/identity.ts";
import {
  FAST,
  frugal,
  type HostedReplica,
  type HostedReplicaOptions,
} from "./hosted_replica.ts";
import type { KnownUsers } from "../known_users.ts";
import type { LoadReport, ReplicaWork } from "../load_reports.ts";
import type { HotShardKey } from "../placement/split_advice.ts";
import { Moves } from "./moves.ts";
import { ReplicaList } from "./replica_list.ts";

/** How often a damaged replica asks to leave its group. */
const LEAVE_TICKS = 10;

/** Is told whenever a replica starts or stops running on this node. */
export interface ReplicaObserver {
  opened(replica: HostedReplica): void;
  closed(group: Group): void;
  /** How many reads of clients a replica has served. */
  readsOf(group: Group): number;
  /** The shard key with the most requests to a replica, if that is known. */
  hotShardKeyOf?(replica: HostedReplica): HotShardKey | undefined;
}

export interface ReplicasOptions {
  readonly identity: MemberIdentity;
  /** The path of the data directory, for messages. */
  readonly directory: string;
  readonly files: ReplicaFiles;
  readonly scheduler: Scheduler;
  /** What this node writes into the log of `default` if it is the first leader of a new cluster. */
  readonly founding: Pick<HostedReplicaOptions, "clusterId" | "tokenSecret">;
  /** Starts a replica whose file is open and whose store is loaded. */
  readonly start: (options: HostedReplicaOptions) => HostedReplica;
  /** Supplies the files of the shards that splits create; see `cluster/split/child_files.ts`. */
  readonly children: {
    /** True if the node must wait for the file of a new replica, and not create an empty file. */
    isAwaited(placement: GroupPlacement): boolean;
    /** The loader of a file that a split has just made, verified and loaded; else undefined. */
    takeLoader(id: GroupId): StoreLoader | undefined;
    /** Called when any replica but `default` has started. */
    onOpened(): void;
  };
  readonly dormancy: Omit<DormancyOptions<HostedReplica>, "review">;
  /** True if a majority of a group votes without this node's replica. */
  readonly mayLeave: (group: GroupPlacement) => boolean;
  /** Called with an error that isn't limited to one replica. It must stop the node. */
  readonly onFailure: (error: unknown) => void;
  readonly logger: Logger;
}

/**
 * What is known about a replica before its file is opened. `ifEmpty` says what an empty or missing
 * file means: the journal still has all the data (`uncommitted`), the replica is being created
 * (`new`), or its data is lost (`damaged`).
 */
type ReplicaSpec =
  & Omit<HostedReplicaOptions, "disk" | "onFailure" | "rouse">
  & Required<Pick<ReplicaStorageOptions, "ifEmpty">>;

/**
 * The state of one replica, from when the node begins to open it until the node deletes it.
 *
 * ```text
 *   opening ── store loaded in steps ─▶ running ── left its group ──▶ deleted
 *      └────────────▶ damaged ◀────────────┘
 *                        └── left its group ──▶ file set aside; the balancer places a new replica
 * ```
 *
 * `#open` creates the file if a new replica has none, opens the file, and adds a new replica to the
 * list. If the disk is full, a later tick tries again. `#start` then loads the store, while the
 * file is verified in the background. Once it runs, the replica gets messages and ticks.
 */
interface Slot {
  readonly spec: ReplicaSpec;
  /** Null until the file is open, and after damage. */
  disk: ReplicaStorage | null;
  /** Null until the store is loaded, and after damage. */
  replica: HostedReplica | null;
  /** True once the whole file has been read, and no damage was found. */
  isVerified: boolean;
  /**
   * The error that showed the file to be damaged; null if there was none.
   *
   * Invariant: a replica that may have lost a vote or an entry never runs again under its id, or it
   * could vote twice in one term. A damaged replica stays silent, as if it had crashed, until a
   * majority has removed it from its group. Its file is kept until then, because it may be the last
   * copy of some writes.
   */
  damage: Error | null;
}

export class Replicas {
  /** The replica of `default`. */
  readonly main: HostedReplica;
  /** What {@linkcode main} knows about the cluster. */
  readonly defaultGroup: DefaultGroup;
  /** The replicas that this node should have, and the replicas that it has created. */
  readonly list: ReplicaList;
  /**
   * The work that creates and deletes the files of replicas, and changes the list. It runs one
   * piece at a time, so that what a piece has found in the directory still holds after its waits.
   */
  readonly changes: DiskQueue;
  /** Divides the running replicas into awake and dormant replicas. */
  readonly dormancy: Dormancy<HostedReplica>;
  /** Caches {@linkcode watchedIds} until the catalogue or the set of dormant replicas changes. */
  #watched = { ids: [DEFAULT], epoch: -1, changes: 0 };
  readonly #options: ReplicasOptions;
  /** This node's member id in `default`. */
  readonly #hostId: MemberId;
  readonly #files: ReplicaFiles;
  readonly #slots = new Map<GroupId, Slot>();
  /** The limits that all databases but `default` share. */
  readonly #nodeBudgets = new GroupBudgets();
  /** The limits that the shards of one database share, by the name of the database. */
  readonly #budgets = new Map<string, GroupBudgets>();
  /** Groups whose files could not be opened, because the disk was full. */
  readonly #withoutSpace = new Set<GroupId>();
  #observer: ReplicaObserver | null = null;
  readonly #moves: Moves;
  /**
   * The epoch of the catalogue for which all replicas have been opened or deleted; -1 at first. The
   * epoch rises when the catalogue changes.
   */
  #epoch = -1;
  #isReconciling = false;
  #state: "starting" | "running" | "halted" = "starting";

  /**
   * Opens `default`, whose store the caller has loaded in steps, or which is small. The other
   * replicas follow after the first tick.
   *
   * @throws {DkvError} DATA_CORRUPT, DISK_FULL, DISK_FAILED
   */
  constructor(options: ReplicasOptions, defaultLoader = new StoreLoader()) {
    const { identity, founding, logger } = options;
    this.#options = options;
    this.#hostId = identity.memberId;
    this.#files = options.files;
    this.dormancy = new Dormancy({
      ...options.dormancy,
      review: (replica) => this.#review(replica),
    });
    const slot = this.#addSlot({
      id: DEFAULT,
      database: DEFAULT,
      member: identity.memberId,
      bootstrap: bootstrapOf(identity),
      isFirstFounder: identity.memberId === identity.founders[0],
      ...founding,
      ifEmpty: "uncommitted",
      tuning: FAST,
      logger,
    });
    this.changes = new DiskQueue({
      scheduler: options.scheduler,
      isWanted: () => this.#state !== "halted",
      onError: (error) => this.#fail(slot, error),
    });
    try {
      this.#openFile(slot);
      this.#verify(slot);
      this.#run(slot, defaultLoader);
      this.main = slot.replica!;
      this.defaultGroup = new DefaultGroup(this.main.group);
      this.list = new ReplicaList({
        ...options,
        host: this.#hostId,
        main: this.defaultGroup,
        mainDisk: this.main.disk,
      });
    } catch (error) {
      this.abandon();
      throw NodeDamageError.from(error);
    }
    this.#moves = new Moves(this.defaultGroup);
    this.#state = "running";
  }

  /** Sets the observer, and tells it at once about the replicas that are already running. */
  observe(observer: ReplicaObserver): void {
    this.#observer = observer;
    for (const replica of this.all) observer.opened(replica);
  }

  /** The running replica of a group. */
  get(id: GroupId): HostedReplica | undefined {
    return this.#slots.get(id)?.replica ?? undefined;
  }

  /** The running replicas. */
  get all(): HostedReplica[] {
    const running: HostedReplica[] = [];
    for (const { replica } of this.#slots.values()) {
      if (replica !== null) running.push(replica);
    }
    return running;
  }

  /**
   * The groups whose replica belongs on this node, except for the dormant replicas. Those are
   * healthy, and don't change.
   */
  get watchedIds(): readonly GroupId[] {
    const { epoch } = this.#catalogue;
    const { changes } = this.dormancy;
    if (epoch !== this.#watched.epoch || changes !== this.#watched.changes) {
      const placed = this.#placements.map(({ id }) => id).filter((id) => {
        const replica = this.get(id);
        return replica === undefined || !this.dormancy.isDormant(replica);
      });
      this.#watched = { ids: [DEFAULT, ...placed], epoch, changes };
    }
    return this.#watched.ids;
  }

  /** The groups whose replica belongs on this node, but doesn't run. */
  get unavailable(): { opening?: GroupId[]; damaged?: GroupId[] } {
    return Object.groupBy(this.watchedIds, (id) => {
      const { damage, replica } = this.#slots.get(id) ?? {};
      return damage ? "damaged" : replica ? "running" : "opening";
    });
  }

  /** For each awake replica: whether it has the same data as the others of its group. */
  get stateChecks(): ReadonlyMap<GroupId, Group["stateCheck"]> {
    return new Map(
      this.dormancy.awake.map(({ group }) => [group.id, group.stateCheck]),
    );
  }

  /** The groups whose replica on this node reaches no leader. Such a replica doesn't quiesce. */
  get cutOffIds(): GroupId[] {
    return this.dormancy.awake.filter(({ group }) => group.detours.isCutOff)
      .map(({ group }) => group.id);
  }

  /**
   * Tells the replicas that reach no leader whether the sender of a report could serve their
   * requests instead, as a _detour_ (`../group/detours.ts`).
   */
  findDetours({ from, epoch, cutOff, notVoting }: LoadReport): void {
    const unable = new Set([...cutOff, ...notVoting]);
    for (const id of this.cutOffIds) {
      // A node that is cut off in `default` isn't ready, and sends its clients away instead.
      if (id === DEFAULT) continue;
      const { replicas = [], former = [] } = this.#catalogue.group(id) ?? {};
      const placed = [...replicas, ...former];
      const detours = this.get(id)?.group.detours;
      detours?.retain(placed.map((replica) => replica.id));
      const sender = placed.find(({ host }) => host === from);
      if (sender === undefined) continue;
      // A report says nothing about a replica that was placed later.
      const canServe = epoch >= epochOf(sender) && !unable.has(id);
      detours?.reported(sender.id, { canServe });
    }
  }

  /** True if this node's replica of a group runs and votes. */
  votesIn(id: GroupId): boolean {
    return this.get(id)?.group.isVoting === true;
  }

  /** True while a replica runs, and the first verification of its file hasn't ended. */
  isVerifying(id: GroupId): boolean {
    const slot = this.#slots.get(id);
    return slot !== undefined && slot.replica !== null && !slot.isVerified;
  }

  isDamaged(id: GroupId): boolean {
    return Boolean(this.#slots.get(id)?.damage);
  }

  /**
   * True while a replica that this node already has can't be opened for lack of space. New replicas
   * don't count: the node would refuse the writes of the databases in use because of them.
   */
  get lacksSpace(): boolean {
    return this.#withoutSpace.values().some((id) => this.list.created.has(id));
  }

  /** Takes a message from a node, if that node may send the message. */
  receive(group: GroupId, host: MemberId, message: Message): void {
    this.receiverOf({ group, message }, host)?.receive(message);
  }

  /** The replica that takes a message from a node, whose member id in `default` is `host`. */
  receiverOf(
    { group: id, message }: Envelope,
    host: MemberId,
  ): HostedReplica | undefined {
    // A node may only send messages in the name of replicas that the catalogue places on it.
    // Otherwise, one node could cast the votes of all others.
    const isSender = ({ id, host: own }: PlacedReplica) =>
      id === message.from && own === host;
    const placement = this.#catalogue.group(id);
    const isOwn = placement === null
      ? id === DEFAULT && message.from === host
      : placement.replicas.some(isSender) || placement.former.some(isSender) ||
        placement.founders.some(isSender);
    const replica = isOwn ? this.get(id) : undefined;
    return replica?.group.member === message.to ? replica : undefined;
  }

  /** Call on every tick. */
  tick(): void {
    const isLeaveDue = this.defaultGroup.ticks % LEAVE_TICKS === 0;
    this.dormancy.tick((replica) => replica.guard(() => this.#tick(replica)));
    if (isLeaveDue) {
      for (const id of this.unavailable.damaged ?? []) this.#leave(id);
    }
    this.followCatalogue();
  }

  /** Begins to open and delete replicas, if they don't match the catalogue. */
  followCatalogue(): void {
    const isCurrent = this.#epoch === this.#catalogue.epoch;
    if (isCurrent || this.#isReconciling) return;
    // New replicas need the id of the cluster, which the first leader of `default` writes soon.
    if (this.defaultGroup.clusterId === "") return;
    // If the file of `default` has lost its last commits, the catalogue is older than some replicas
    // on this node. Following it would delete those replicas, so wait until the log has been
    // replayed.
    if (this.list.isAheadOfCatalogue) return;
    this.#isReconciling = true;
    this.changes.add(this.#reconcile());
  }

  #tick(replica: HostedReplica): void {
    const { group, disk } = replica;
    const fault = disk.rows.file.damage ?? disk.rows.file.failure;
    // A client's read that finds a fault only fails itself. The replica stops here.
    if (fault !== null) throw fault;
    replica.tick();
    group.store.usage.advanceCensus();
    this.#moves.tick(group);
  }

  #review(replica: HostedReplica): DormantState | null {
    let state: DormantState | null = null;
    const { id } = replica.group;
    if (this.votesIn(id) && !this.isVerifying(id)) {
      replica.guard(() => state = replica.settle());
    }
    return state;
  }

  /** How many reads and writes the awake replicas have served since they were opened. */
  get requestCount(): number {
    return this.dormancy.awake.reduce(
      (sum, { group }) =>
        sum + group.commandsApplied + (this.#observer?.readsOf(group) ?? 0),
      0,
    );
  }

  /** The work that each running replica has done since it was opened. */
  work(
    { withDormant }: { withDormant: boolean },
  ): ReadonlyMap<HostedReplica, ReplicaWork> {
    const replicas = withDormant ? this.all : this.dormancy.awake;
    return new Map(replicas.map((replica) => {
      const { group, disk } = replica;
      return [replica, {
        group: group.id,
        isLeader: replica.isLeader,
        isDormant: this.dormancy.isDormant(replica),
        writes: group.commandsApplied,
        reads: this.#observer?.readsOf(group) ?? 0,
        writtenBytes: disk.appendedBytes,
        readBytes: disk.rows.readBytes,
        bytes: () => replica.counts.quotaBytes,
        hotShardKey: () => this.#observer?.hotShardKeyOf?.(replica),
        largestShardKey: () => replica.counts.largestShardKey(),
        history: () => replica.counts.history,
        contents: replica.counts.contents,
        quotaKeys: group.store.usage.quotaKeys,
        configuration: group.configuration,
      }];
    }));
  }

  /** Ends the watches of users that have lost their permissions. Call when users have changed. */
  checkPermissions(users: KnownUsers): void {
    for (const { group, database } of this.all) {
      // `default` holds the users, and checks its own watches when it applies a change of them.
      if (group.id !== DEFAULT) {
        group.watchers.checkPermissions({ users, database });
      }
    }
  }

  /**
   * Offers each group that this node leads to another connected voter. Returns true if any group
   * has such a voter, so that a new leader is worth waiting for.
   */
  resign(isConnected: (member: MemberId) => boolean): boolean {
    let isWaiting = false;
    for (const replica of this.all) {
      if (replica.resign(isConnected)) isWaiting = true;
    }
    return isWaiting;
  }

  /** The other nodes with a replica of a quiescent group that this node leads. */
  get quiescentFollowerNodes(): Set<string> {
    const { awake, followerNodes } = this.dormancy;
    return new Set([
      ...followerNodes,
      ...awake.flatMap((replica) => replica.quiescentFollowerNodes),
    ]);
  }

  /**
   * Makes the followers of a silent node campaign. That includes followers that a request has just
   * woken, whose election timeout has only begun. `default` never quiesces, and needs no such help.
   */
  nodeFellSilent(nodeId: string): void {
    // A node that leads nothing falls silent between any two of its reports. That is normal, so the
    // dormant replicas are visited only if the node leads one of their groups.
    const { dormancy } = this;
    const replicas = dormancy.hasLeaderOn(nodeId) ? this.all : dormancy.awake;
    for (const replica of replicas) {
      if (replica !== this.main) replica.lost(nodeId, "silent");
    }
  }

  /** Ends the quiescence of all groups. */
  wakeAll(): void {
    for (const { group } of this.all) group.quiescence.disturb();
  }

  /**
   * Makes these groups give up their old records in the journal. A running replica commits, so that
   * it no longer needs them. A damaged replica can't commit, and loses its records.
   */
  releaseJournal(holders: Iterable<GroupId>): void {
    for (const id of holders) {
      const replica = this.get(id);
      replica?.group.dropLogSoon();
      replica?.disk.releaseJournal();
      const slot = this.#slots.get(id);
      if (!slot?.damage) continue;
      // Without its records, the replica would lack votes and entries, so its file must never be
      // opened again.
      this.#files.setAside(id);
      this.#files.journal.giveUp(id);
      slot.spec.logger.warn(
        `the journal needs space, and drops the log of the damaged replica. Keep ${id}.db.damaged: it may be the last copy`,
      );
    }
  }

  /** Nothing more is written or sent. */
  halt(): void {
    this.#state = "halted";
    for (const replica of this.all) replica.halt();
  }

  /** Makes everything durable. */
  close(): void {
    for (const { disk } of this.#slots.values()) {
      try {
        if (disk?.rows.file.damage === null) disk.close();
      } catch (error) {
        // The journal has the entries, and the next start finds the damage.
        if (!hasCode(error, "DATA_CORRUPT")) throw error;
      }
    }
    this.abandon();
  }

  /** Closes all files without writing. */
  abandon(): void {
    this.halt();
    for (const { disk } of this.#slots.values()) disk?.abandon();
    this.#files.close();
  }

  get #catalogue() {
    return this.defaultGroup.catalogue;
  }

  get #placements(): GroupPlacement[] {
    return this.#catalogue.groupsOf(this.#hostId);
  }

  // ---------------------------------------------------------------- one replica

  #addSlot(spec: ReplicaSpec): Slot {
    const slot = {
      spec,
      disk: null,
      replica: null,
      isVerified: false,
      damage: null,
    };
    this.#slots.set(spec.id, slot);
    return slot;
  }

  #openFile(slot: Slot): void {
    const { id, bootstrap, ifEmpty, tuning } = slot.spec;
    if (ifEmpty === "damaged" && !this.#files.exists(id)) {
      throw corruptError(
        `${this.#options.directory}/${id}.db`,
        "it is missing or empty",
      );
    }
    const onFailure = (error: unknown) => this.#fail(slot, error);
    slot.disk = this.#files.open(id, {
      ...tuning.storage,
      bootstrap,
      ifEmpty,
      onFailure,
    });
  }

  /** Loads the store of a replica in steps, and then starts it. */
  *#start(slot: Slot): Generator<void> {
    const { children } = this.#options;
    const { rows } = slot.disk!;
    const loaded = children.takeLoader(slot.spec.id);
    if (loaded === undefined) this.#verify(slot);
    else slot.isVerified = true;
    const loader = loaded ?? new StoreLoader();
    do yield; while (loader.step(rows));
    this.#run(slot, loader);
    children.onOpened();
  }

  /**
   * Begins to verify the file of a replica. The replica needn't wait for the result, because every
   * read checks the rows that it returns.
   */
  #verify(slot: Slot): void {
    this.#files.verify(slot.disk!, (error) => {
      if (error === null) slot.isVerified = true;
      else this.#fail(slot, error);
    });
  }

  /** Starts a replica whose file is open. */
  #run(slot: Slot, loader: StoreLoader): void {
    const { database } = slot.spec;
    const isMain = database === DEFAULT;
    // `default` has its own limits, apart from the limits that the other databases share. So
    // overloaded databases can't block the users and the catalogue, which every database needs.
    const parent = isMain ? new GroupBudgets() : this.#nodeBudgets;
    const budgets = this.#budgets.get(database) ??
      new GroupBudgets(parent);
    this.#budgets.set(database, budgets);
    slot.replica = this.#options.start({
      ...slot.spec,
      disk: slot.disk!,
      loader,
      budgets,
      rouse: () => slot.replica && this.dormancy.rouse(slot.replica),
      onFailure: (error) => this.#fail(slot, error),
    });
    this.dormancy.add(slot.replica);
    this.#observer?.opened(slot.replica);
  }

  /** Runs steps between the node's other work, until the replica stops. */
  #schedule(steps: Generator<void>, slot: Slot): void {
    const step = () =>
      this.#state !== "halted" && slot.disk !== null && !steps.next().done;
    this.#options.scheduler.schedule(step, {
      priority: "bulk",
      onError: (error) => this.#fail(slot, error),
    });
  }

  /** Stops a replica. `beforeClose` runs when nothing uses its file any more. */
  #stop(slot: Slot, beforeClose?: () => void): void {
    const { replica, disk } = slot;
    slot.replica = slot.disk = null;
    try {
      if (replica !== null) {
        this.dormancy.delete(replica);
        replica.halt();
        replica.group.close();
        this.#observer?.closed(replica.group);
      }
      beforeClose?.();
    } finally {
      disk?.abandon();
    }
  }

  // ---------------------------------------------------------------- damage

  /**
   * True if an error reports the damaged file of a replica. The caller needn't stop the node then:
   * the next tick deals with that replica.
   */
  isDamage(error: unknown): boolean {
    const slot = this.#slots.values().find(({ disk, damage }) =>
      error === (damage ?? disk?.rows.file.damage)
    );
    if (slot?.replica) this.dormancy.rouse(slot.replica);
    return slot !== undefined;
  }

  /**
   * Handles an error of a replica. If only its own file is damaged, only this replica stops. Damage
   * to `default` or to shared files, and any other error, stop the node.
   */
  #fail(slot: Slot, error: unknown): void {
    const { id, logger } = slot.spec;
    if (this.#state === "starting") throw error;
    const isStopped = slot.damage !== null || this.#slots.get(id) !== slot;
    if (isStopped || this.#state === "halted") return;
    const isLocal = hasCode(error, "DATA_CORRUPT") &&
      !(error instanceof NodeDamageError) && id !== DEFAULT;
    if (!isLocal) return this.#options.onFailure(NodeDamageError.from(error));
    slot.damage = error as Error;
    this.#stop(slot);
    logger.error(
      `${slot.damage.message}. This replica stops, and the others go on. If its group has a majority ` +
        "without it, the node sets the file aside and the cluster makes a new copy",
    );
  }

  /**
   * Proposes to take this node's damaged replica out of its group, but only if the group has a
   * majority without it. Otherwise, the file may have the only copy of a write. It then stays where
   * it is, and the replica counts again if an operator restores the file.
   */
  #leave(id: GroupId): void {
    const placement = this.#catalogue.group(id);
    if (placement === null || !this.#options.mayLeave(placement)) {
      return;
    }
    const { replicas, epoch } = placement;
    const hosts = replicas.map(({ host }) => host).filter((host) =>
      host !== this.#hostId
    );
    if (hosts.length === replicas.length) return;
    this.defaultGroup.changeCatalogue({
      type: "placeGroup",
      group: id,
      hosts,
      epoch,
    });
  }

  // ---------------------------------------------------------------- following the catalogue

  /**
   * Deletes each listed replica that is no longer placed here, and then opens each placed replica
   * without a slot, until they match the catalogue, which may change meanwhile. Both actions need a
   * commit of `default`, which is impossible while `default` is in the middle of a log entry. They
   * also give way to a split, for which clients wait. A later tick starts over.
   */
  *#reconcile(): DiskSteps {
    const { epoch } = this.#catalogue;
    const mustWait = () => this.main.disk.isInEntry || this.changes.isContended;
    let isComplete = true;
    for (const [id, created] of this.list.created) {
      if (this.list.placed(id)?.id === created) continue;
      if (mustWait() || !(yield* this.#remove(id))) isComplete = false;
      yield;
    }
    for (const id of this.#withoutSpace) {
      if (this.list.placed(id) === undefined) this.#withoutSpace.delete(id);
    }
    for (const placement of this.#placements) {
      const { id } = placement;
      // A changed placement may begin a move, and a quiescent leader takes no step of a move.
      if (placement.epoch > this.#epoch) {
        this.get(id)?.group.quiescence.disturb();
      }
      const member = this.list.placed(id)?.id;
      // True if this node still lists an earlier replica of the group, which must be removed first.
      const isReplaced = (this.list.created.get(id) ?? member) !== member;
      if (this.#slots.has(id) || member === undefined || isReplaced) continue;
      const isAwaited = !this.list.created.has(id) &&
        this.#options.children.isAwaited(placement);
      if (isAwaited || mustWait()) isComplete = false;
      else if (yield* this.#open(placement, member)) {
        this.#withoutSpace.delete(id);
      } else if (this.#state !== "halted") this.#awaitSpace(placement);
      yield;
    }
    this.#isReconciling = false;
    if (!isComplete || this.#withoutSpace.size > 0) return;
    this.#epoch = epoch;
    const { journal } = this.#files;
    for (const id of journal.unopened) {
      if (!this.list.created.has(id) && !this.list.placed(id)) {
        journal.remove(id);
      }
    }
  }

  #awaitSpace({ id, database }: GroupPlacement): void {
    if (this.#withoutSpace.has(id)) return;
    this.#withoutSpace.add(id);
    const fields = { database, group: id };
    this.#options.logger.warn("a replica waits for free disk space", fields);
  }

  /**
   * Opens or creates this node's replica of a group. Returns false if the disk is full. The other
   * replicas then serve the group until there is space.
   */
  *#open(placement: GroupPlacement, member: MemberId): DiskSteps<boolean> {
    const { id, database, range, shardsMin = 0 } = placement;
    const isNew = !this.list.created.has(id);
    if ((isNew || this.#withoutSpace.has(id)) && !this.#hasSpace) return false;
    if (isNew && !(yield* this.list.storeCatalogue())) return false;
    // A file with data stays although it isn't in the list: the list may be an older copy, and the
    // file then has votes and entries.
    const isMissing = isNew && !this.#files.exists(id);
    if (isMissing && !(yield* this.#createFile(id))) return false;
    const slot = this.#addSlot({
      id,
      database,
      member,
      bootstrap: groupBootstrapOf(placement, member),
      isFirstFounder: member === placement.founders[0]?.id,
      initialShard: range && { range, shardsMin },
      clusterId: this.defaultGroup.clusterId,
      tokenSecret: "",
      ifEmpty: isNew ? "new" : "damaged",
      tuning: frugal(this.#placements.length),
      logger: this.#options.logger.with({ database, group: id }),
    });
    try {
      this.#openFile(slot);
    } catch (error) {
      if (!hasCode(error, "DISK_FULL")) this.#fail(slot, error);
    }
    // A new replica is added to the list after its file exists. In the other order, a crash in
    // between would look like the loss of the file. And it is added before it starts, so that every
    // replica that has voted is in the list.
    const isListed = (slot.disk ?? slot.damage) !== null &&
      (!isNew || (yield* this.list.add(id, member)));
    if (!isListed) {
      this.#stop(slot);
      this.#slots.delete(id);
      return false;
    }
    this.#schedule(this.#start(slot), slot);
    return true;
  }

  /** Creates the file of an empty replica. Returns false if the disk is full. */
  *#createFile(id: GroupId): DiskSteps<boolean> {
    this.#files.remove(id); // A crash may have left an empty file.
    using cleanup = new DisposableStack();
    try {
      const draft = this.#files.createDraft();
      cleanup.defer(() => draft.discard());
      yield* beginEmptyLog(draft, this.#files.journal);
      yield* draft.adopt(id);
      return true;
    } catch (error) {
      if (hasCode(error, "DISK_FULL")) return false;
      throw error;
    }
  }

  /**
   * True if the disk has room for another replica, and would still leave the running replicas
   * enough space to copy their write-ahead logs into their files.
   */
  get #hasSpace(): boolean {
    return !this.main.disk.full &&
      this.#files.spareBytes >= LIMITS.diskHeadroomBytes;
  }

  /**
   * Deletes a replica that is no longer a member of its group. Returns false if the disk is too
   * full to commit the catalogue. The file is deleted even then, but the replica stays in the list
   * until a later attempt.
   */
  *#remove(id: GroupId): DiskSteps<boolean> {
    const isStored = yield* this.list.storeCatalogue();
    const slot = this.#slots.get(id);
    if (slot?.disk) yield* slot.disk.freeze();
    this.#slots.delete(id);
    if (slot?.replica && !this.#catalogue.database(slot.spec.database)) {
      // Stopping the replica would end its watches with an error that tells their clients to try
      // another node, but no node has the database any more.
      const text = `Database ${slot.spec.database} was deleted`;
      const error = new DkvError("DATABASE_NOT_FOUND", text);
      slot.replica.group.watchers.cancelAll(error);
    }
    if (slot?.damage && this.#catalogue.group(id) !== null) {
      this.#files.setAside(id);
      slot.spec.logger.info(
        `the group has a majority without the damaged replica, and no longer needs ${id}.db.damaged`,
      );
    }
    // Closing a file that still has its name would copy and sync its write-ahead log.
    const removeFile = () => this.#files.remove(id);
    if (slot === undefined) removeFile();
    else this.#stop(slot, removeFile);
    this.#files.journal.remove(id);
    for (const name of this.#budgets.keys()) {
      if (this.#catalogue.database(name) === null) this.#budgets.delete(name);
    }
    if (!isStored) return false;
    yield* this.list.remove(id);
    return true;
  }
}

/**
 * The configuration of a replica whose file has none: the first members of its group. A replica
 * that was added later receives the current members from the leader.
 *
 * A shard that a split has created begins with data. A replica that lacks this data leaves itself
 * out, so that it votes, but never campaigns. Otherwise, such replicas could elect an empty leader.
 */
function groupBootstrapOf(
  { founders, parent }: GroupPlacement,
  member: MemberId,
): Configuration {
  const ids = founders.map(({ id }) => id);
  if (parent === undefined || ids.length === 1) return simpleConfiguration(ids);
  return simpleConfiguration(ids.filter((id) => id !== member));
}

/**
 * The configuration that `default` has before its first log entry: the initial members. A node that
 * joins later leaves itself out, because it doesn't vote until the leader has added it.
 */
function bootstrapOf({ founders, memberId }: MemberIdentity): Configuration {
  if (!isRejoined(memberId)) return simpleConfiguration(founders, []);
  const others = founders.filter((id) => id !== nodeOfMember(memberId));
  if (others.length === 0) {
    const text = "A node cannot join a cluster that has no other nodes";
    throw new DkvError("CONFIG_INVALID", text);
  }
  return simpleConfiguration(others, []);
}
