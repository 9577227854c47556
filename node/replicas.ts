/**
 * The replicas on this node of all groups except `default`. It follows the catalogue: opens the
 * replicas that should be here, deletes those that are no longer needed, and lets the groups that
 * this node leads move to where they should be.
 *
 * It remembers on disk which replicas have been created. One whose files are missing has lost its
 * votes, and must not begin again under the same id.
 *
 * Files, connections and timers are behind {@linkcode Replicas}, so the simulator runs this code, too.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import { PROMOTION_LAG_MAX } from "../replicate/leader.ts";
import { membersOf } from "../replicate/members.ts";
import type {
  ConfigurationChange,
  MemberId,
  Message,
  Term,
} from "../replicate/message.ts";
import {
  epochOf,
  type GroupId,
  type GroupPlacement,
  type Replica,
} from "../store/catalogue.ts";
import type { CatalogueChange } from "../store/catalogue_change.ts";
import { TRUSTED } from "../store/caller.ts";
import type { UserDirectory } from "../store/users.ts";
import type { Group } from "../group/group.ts";
import { placementChange } from "../placement/placement_change.ts";

/** How many replicas are opened on one tick, so that clients don't have to wait for long. */
const OPENED_PER_TICK = 4;
/** How long a node leads a group at least, unless it fails. */
const LEAD_TICKS_MIN = 40;
/** How often a leader continues a move. Reads on a replica that has left wait until the move ends. */
const MOVE_TICKS = 4;
const READ_TIMEOUT_MS = 2000;

/** A running replica. */
export interface OpenReplica {
  readonly group: Group;
  readonly disk: ReplicaStorage;
  /** Nothing more is written or sent. */
  halt(): void;
}

/** This node's replica of a group. */
export interface OwnReplica {
  readonly member: MemberId;
  /** False if it has run before. */
  readonly isNew: boolean;
}

/** The files of a node's replicas. */
export interface Replicas<T extends OpenReplica> {
  /** Returns what was saved last: the ids of the replicas that have been created. */
  load(): Map<GroupId, MemberId>;
  /** Makes them durable. False if the disk is full. */
  save(created: ReadonlyMap<GroupId, MemberId>): boolean;
  /** Whether a replica has a file. */
  exists(id: GroupId): boolean;
  /** Deletes the files of a replica, if there are any. */
  remove(id: GroupId): void;
  /** Whether the disk has space for another replica. Default: always. */
  hasSpace?(): boolean;
  /**
   * Starts a replica, from its files if it has any. Null if the disk is full.
   *
   * @throws {DkvError} DATA_CORRUPT
   */
  open(placement: GroupPlacement, replica: OwnReplica): T | null;
}

export interface HostedGroupsOptions<T extends OpenReplica> {
  /** This node's member id in `default`. */
  readonly host: MemberId;
  /** The replica of `default`, whose journal the others share. */
  readonly main: Pick<OpenReplica, "group" | "disk">;
  readonly replicas: Replicas<T>;
  /**
   * False while the node has more urgent work than to open or delete replicas, which takes several
   * syncs each. Default: always true.
   */
  readonly hasTime?: () => boolean;
}

/** Is told which groups this node has replicas of. */
export interface GroupObserver {
  opened(
    replica: Omit<OpenReplica, "halt">,
    placement: GroupPlacement,
  ): void;
  closed(group: Group): void;
  /** How many reads of clients a replica has served. */
  readsOf(group: Group): number;
}

export class HostedGroups<T extends OpenReplica> {
  readonly #options: HostedGroupsOptions<T>;
  readonly #open = new Map<GroupId, T>();
  /** The replicas that have been created, by group. */
  readonly #created: Map<GroupId, MemberId>;
  /** Groups whose files could not be opened, because the disk was full. */
  readonly #withoutSpace = new Set<GroupId>();
  #lacksSpace = false;
  #observer: GroupObserver | null = null;
  /** The tick on which this node was first seen to lead a group. */
  readonly #leadingSince = new WeakMap<Group, number>();
  /** The term of a group in which this node has brought its catalogue up to date. */
  readonly #informedTerm = new WeakMap<Group, Term>();
  /** The epoch of the catalogue that {@linkcode update} has completed; -1 at first. */
  #epoch = -1;

  constructor(options: HostedGroupsOptions<T>) {
    this.#options = options;
    this.#created = options.replicas.load();
  }

  /** Call before the first tick. */
  observe(observer: GroupObserver): void {
    this.#observer = observer;
  }

  get(group: GroupId): T | undefined {
    return this.#open.get(group);
  }

  get all(): Iterable<T> {
    return this.#open.values();
  }

  /** Takes a message from a node, whose member id in `default` is `host`. */
  receive(id: GroupId, host: MemberId, message: Message): void {
    const group = this.#open.get(id)?.group;
    const placement = this.#catalogue.group(id);
    if (group === undefined || placement === null) return;
    // A node speaks only for its own replicas.
    const isSender = ({ id, host: own }: Replica) =>
      id === message.from && own === host;
    const { replicas, former, founders } = placement;
    if (
      replicas.some(isSender) || former.some(isSender) ||
      founders.some(isSender)
    ) {
      group.receive(message);
    }
  }

  /** Call on every tick. */
  tick(): void {
    for (const { group } of this.#open.values()) {
      group.tick();
      if (group.quiescence.isQuiescent) continue;
      if (group.core.role !== "leader") this.#leadingSince.delete(group);
      else if (group.ticks % MOVE_TICKS === 0) this.#move(group);
    }
    // The first leader of `default` writes the cluster's id soon. The other groups get the same one.
    const hasId = this.#options.main.group.store.state.clusterId !== "";
    if (hasId && this.#epoch !== this.#catalogue.epoch) this.#update();
  }

  /** True while replicas wait for space on the disk. */
  get lacksSpace(): boolean {
    return this.#lacksSpace;
  }

  /** How many reads of clients a replica has served. */
  readsOf(group: Group): number {
    return this.#observer?.readsOf(group) ?? 0;
  }

  /** Ends the watches of users that have lost their permissions. Call when users have changed. */
  checkPermissions(users: Pick<UserDirectory, "grantOf">): void {
    for (const { group } of this.#open.values()) {
      const placement = this.#catalogue.group(group.id);
      if (placement === null) continue;
      group.watchers.checkPermissions({ users, database: placement.database });
    }
  }

  halt(): void {
    for (const hosted of this.#open.values()) hosted.halt();
  }

  /** Ends all turns and pending calls. */
  disconnect(): void {
    for (const { group } of this.#open.values()) group.close();
  }

  /** Makes everything durable. */
  close(): void {
    for (const { disk } of this.#open.values()) disk.close();
  }

  abandon(): void {
    for (const { disk } of this.#open.values()) disk.abandon();
  }

  get #catalogue() {
    return this.#options.main.group.store.catalogue;
  }

  // ---------------------------------------------------------------- following the catalogue

  #update(): void {
    const { epoch } = this.#catalogue;
    const { host, main, replicas, hasTime = () => true } = this.#options;
    const placements = new Map(
      this.#catalogue.groupsOf(host).map((one) => [one.id, one]),
    );
    for (const [id, created] of this.#created) {
      const placement = placements.get(id);
      const isWanted = placement !== undefined &&
        replicaOn(placement, host)?.id === created;
      if (isWanted) continue;
      // If the file of `default` has lost commits, the catalogue catches up from the log.
      const isNewer = epochOf({ id: created, host }) > epoch;
      if (isNewer || !hasTime()) return;
      this.#remove(id);
    }
    let opened = 0;
    let isComplete = true;
    const hasSpace = () => !main.disk.full && (replicas.hasSpace?.() ?? true);
    for (const placement of placements.values()) {
      const open = this.#open.get(placement.id);
      if (open !== undefined) {
        if (placement.epoch > this.#epoch) open.group.quiescence.disturb();
        continue;
      }
      if (opened === OPENED_PER_TICK || !hasTime()) return;
      const { id } = placement;
      const needsSpace = !this.#created.has(id) || this.#withoutSpace.has(id);
      if (needsSpace && (!isComplete || !hasSpace())) isComplete = false;
      else if (this.#openReplica(placement)) opened++;
      else isComplete = false;
    }
    this.#lacksSpace = !isComplete;
    if (!isComplete) return;
    this.#withoutSpace.clear();
    const { journal } = main.disk;
    for (const id of journal.unopened) journal.remove(id);
    this.#epoch = epoch;
  }

  /** False if the disk is full. The other replicas of the group serve it until there is space. */
  #openReplica(placement: GroupPlacement): boolean {
    const { id } = placement;
    const { host, replicas } = this.#options;
    const replica = replicaOn(placement, host)!;
    const isNew = !this.#created.has(id);
    if (isNew) {
      this.#storeCatalogue();
      // An unlisted file is blank, unless the list is an older copy. Then it has votes and entries.
      if (!replicas.exists(id)) replicas.remove(id);
    } else if (!replicas.exists(id)) {
      throw new DkvError(
        "DATA_CORRUPT",
        `The data of group ${id} is missing. Start the node with an empty data directory`,
      );
    }
    const hosted = replicas.open(placement, { member: replica.id, isNew });
    if (hosted === null) {
      this.#withoutSpace.add(id);
      return false;
    }
    if (isNew) {
      // After the files exist, so that a crash in between doesn't look like their loss, and before the
      // replica can vote.
      if (!replicas.save(new Map(this.#created).set(id, replica.id))) {
        hosted.halt();
        hosted.disk.abandon();
        this.#remove(id);
        return false;
      }
      this.#created.set(id, replica.id);
    }
    this.#open.set(id, hosted);
    this.#observer?.opened(hosted, placement);
    return true;
  }

  /**
   * After a crash, the catalogue must not be older than the replicas. Otherwise, this node would open none
   * until it has caught up, or create deleted ones again.
   */
  #storeCatalogue(): void {
    this.#options.main.disk.commit();
  }

  /** Deletes a replica that is no longer a member of its group. */
  #remove(id: GroupId): void {
    this.#storeCatalogue();
    const hosted = this.#open.get(id);
    if (hosted !== undefined) {
      this.#open.delete(id);
      hosted.halt();
      hosted.group.close();
      this.#observer?.closed(hosted.group);
      hosted.disk.abandon();
    }
    this.#options.main.disk.journal.remove(id);
    this.#options.replicas.remove(id);
    this.#created.delete(id);
    // If this fails, the next start removes the replica again.
    this.#options.replicas.save(this.#created);
  }

  // ---------------------------------------------------------------- moving

  /** Continues to move a group that this node leads, and reports when it has arrived. */
  #move(group: Group): void {
    const placement = this.#catalogue.group(group.id);
    if (placement === null) return;
    const change = placementChange(
      group.core,
      placement.replicas.map(({ id }) => id),
    );
    if (change !== null) return this.#configure(group, change);
    this.#transferLeadership(group, placement);
    if (placement.former.length === 0) return;
    group.quiescence.disturb(); // Until the report has been accepted.
    const members = membersOf(group.configuration);
    const isThere = members.length === placement.replicas.length &&
      placement.replicas.every(({ id }) => members.includes(id));
    if (!isThere) return;
    const { epoch } = this.#catalogue;
    const { term } = group.core;
    // Nodes delete their data after this report, so it must not come from a deposed leader.
    afterRead(group, () => {
      if (group.core.role !== "leader" || group.core.term !== term) return;
      this.propose({ type: "settleGroup", group: group.id, members, epoch });
    });
  }

  /**
   * Changes the members, once this node knows the catalogue at least as well as earlier leaders did.
   * Otherwise, it could move the group back to replicas that are about to be deleted.
   */
  #configure(group: Group, change: ConfigurationChange): void {
    const { term } = group.core;
    if (this.#informedTerm.get(group) === term) return group.configure(change);
    afterRead(
      this.#options.main.group,
      () => this.#informedTerm.set(group, term),
    );
  }

  /** Transfers leadership to the first replica if it can lead. */
  #transferLeadership(
    group: Group,
    { replicas: [first] }: GroupPlacement,
  ): void {
    const since = this.#leadingSince.get(group) ?? group.ticks;
    this.#leadingSince.set(group, since);
    if (first === undefined || first.id === group.member) return;
    // Right after an election, the reason for it may persist.
    if (group.ticks - since < LEAD_TICKS_MIN) return;
    const follower = group.core.progress().get(first.id);
    const isReady = follower?.isActive === true &&
      !group.fullDisks.has(first.id) && // As the leader, it would refuse writes.
      follower.match >= group.core.lastIndex - PROMOTION_LAG_MAX;
    if (!isReady) return;
    this.#leadingSince.delete(group);
    group.transferLeadership(first.id);
  }

  /** Proposes a change of the catalogue. If it fails, the next attempt follows soon. */
  propose(change: CatalogueChange): void {
    const options = { caller: TRUSTED, writeId: null, timeoutMs: null };
    try {
      this.#options.main.group.propose({ type: "changeCatalogue", change }, {
        ...options,
        settle: () => {},
      });
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
    }
  }
}

/** Calls `done` if a linearizable read succeeds. Otherwise, the next attempt follows soon. */
function afterRead(group: Group, done: () => void): void {
  try {
    group.read((error) => error === null && done(), READ_TIMEOUT_MS);
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
  }
}

function replicaOn(
  { replicas, former }: GroupPlacement,
  host: MemberId,
): Replica | undefined {
  return [...replicas, ...former].find((one) => one.host === host);
}
