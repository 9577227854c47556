/**
 * Moves groups between nodes. The catalogue says which replicas each group should have. For the
 * groups that this node leads, this module changes the members, step by step, until they match.
 *
 * To move a group from node c to node d, the balancer changes only the catalogue:
 *
 * 1. Node d sees that it should have a replica, and creates one without data.
 * 2. The leader adds that replica as a learner, which receives a snapshot and the log.
 * 3. When the learner has nearly the whole log, it replaces the replica on c in one step (joint
 *    consensus).
 * 4. The leader reports to the catalogue that the group has arrived. Only now does c delete its
 *    replica.
 *
 * The catalogue refuses a replica on a node that is leaving the cluster. In turn, the leader of
 * `default` removes no node while its log has a change of the catalogue that it hasn't applied.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { CatalogueChange } from "../../proto/generated/entry.ts";
import { membersOf } from "../../replicate/members.ts";
import type {
  Configuration,
  ConfigurationChange,
  MemberId,
  Term,
} from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import {
  type CatalogueReader,
  type GroupId,
  type GroupPlacement,
  isMoving,
} from "../../store/catalogue/catalogue.ts";
import type { ReadCallback } from "../group/pending_reads.ts";
import { placementChange } from "../placement/placement.ts";

/**
 * How often a leader takes the next step of a move. The steps follow quickly, because reads on a
 * replica that has left its group must wait until the move ends.
 */
const MOVE_TICKS = 4;
const READ_TIMEOUT_MS = 2000;

interface Readable {
  /** Makes a linearizable read. Throws a {@linkcode DkvError} if the read can't begin. */
  read(done: ReadCallback, timeoutMs: number): void;
}

/** The group `default`, whose catalogue says where each group belongs. */
export interface CatalogueGroup extends Readable {
  readonly catalogue: Pick<CatalogueReader, "epoch" | "group">;
  changeCatalogue(change: CatalogueChange, onEnd: () => void): void;
}

/** This node's replica of a group that may have to move. */
export interface MovedGroup {
  readonly id: GroupId;
  readonly ticks: number;
  /** The state of Raft. Its configuration may not be committed yet. */
  readonly core: Pick<
    ReplicaStatus,
    "role" | "term" | "configuration" | "lastIndex" | "progress"
  >;
  /** The newest configuration that is committed and applied. */
  readonly configuration: Configuration;
  /** A _quiescent_ group is idle, and sends no heartbeats. `disturb` ends that state. */
  readonly quiescence: { readonly isQuiescent: boolean; disturb(): void };
  readonly leadership: {
    prefer(target: MemberId): void;
    /** False if a member is behind in applying the log. */
    keepsUp(member: MemberId): boolean;
  };
  readonly requests: Readable;
  readonly membership: {
    /** Proposes a change, which may get lost. */
    request(change: ConfigurationChange): void;
  };
}

export class Moves {
  readonly #main: CatalogueGroup;
  /**
   * For each group: the term in which this node, as the group's leader, has last brought its
   * catalogue up to date with a linearizable read.
   */
  readonly #informedTerm = new WeakMap<MovedGroup, Term>();

  /**
   * Groups whose last read, or last change of the catalogue, has no result yet. They start no
   * further request: with many groups, such requests would pile up and use up the limits of
   * `default`.
   */
  readonly #waiting = new WeakSet<MovedGroup>();

  constructor(main: CatalogueGroup) {
    this.#main = main;
  }

  /** Call on every tick, for every replica. */
  tick(group: MovedGroup): void {
    if (group.quiescence.isQuiescent) return;
    if (group.core.role !== "leader") return;
    if (group.ticks % MOVE_TICKS === 0) this.#move(group);
  }

  /**
   * Takes the next step to move a group that this node leads. Once the group has the wanted
   * members, it records in the catalogue that the move is complete.
   */
  #move(group: MovedGroup): void {
    const placement = this.#main.catalogue.group(group.id);
    if (placement === null) return;
    const change = placementChange(
      group.core,
      placement.replicas.map(({ id }) => id),
      (member) => group.leadership.keepsUp(member),
    );
    // A quiescent group would take no more steps, so it stays awake until the move is complete.
    if (change !== null || isMoving(placement)) group.quiescence.disturb();
    if (change !== null) return this.#configure(group, change);
    // The first of a group's replicas in the catalogue is the replica that should lead.
    this.#prefer(group, placement.replicas[0]!.id);
    if (!isMoving(placement)) return;
    if (!hasArrived(group.configuration, placement)) return;
    const members = membersOf(group.configuration);
    // The epoch counts the changes of the catalogue. With it, the catalogue refuses the report if
    // the group has been placed anew meanwhile.
    const { epoch } = this.#main.catalogue;
    const { term } = group.core;
    // Once the catalogue says that the move is complete, the former hosts delete their replicas. A
    // deposed leader may have outdated members, so a linearizable read first confirms that this
    // node still leads.
    this.#afterRead({ group, from: group.requests }, () => {
      if (group.core.role !== "leader" || group.core.term !== term) return;
      this.#waiting.add(group);
      this.#main.changeCatalogue({
        type: "settleGroup",
        group: group.id,
        members,
        epoch,
      }, () => this.#waiting.delete(group));
    });
  }

  /** Hands a group to the replica that should lead it, once that replica is able to. */
  #prefer(
    { core, leadership, quiescence }: MovedGroup,
    target: MemberId,
  ): void {
    leadership.prefer(target);
    if (leadership.keepsUp(target)) return;
    // Keep the group awake while the target applies its backlog. A quiescent leader sends no
    // heartbeats, so it would never learn that the target has caught up, and never hand over.
    if (core.progress().get(target)?.isActive) quiescence.disturb();
  }

  /**
   * Changes the members of a group. In each new term, it first brings this node's catalogue up to
   * date instead. With an older catalogue than the previous leader had, this node could move the
   * group back to replicas that are about to be deleted.
   */
  #configure(group: MovedGroup, change: ConfigurationChange): void {
    const { term } = group.core;
    if (this.#informedTerm.get(group) === term) {
      return group.membership.request(change);
    }
    this.#afterRead(
      { group, from: this.#main },
      () => this.#informedTerm.set(group, term),
    );
  }

  /**
   * Makes a linearizable read of `from` on behalf of `group`, and calls `done` if it succeeds. Does
   * nothing while `group` is waiting for an earlier request. After a failure, a later tick tries
   * again.
   */
  #afterRead(
    { group, from }: { group: MovedGroup; from: Readable },
    done: () => void,
  ): void {
    if (this.#waiting.has(group)) return;
    this.#waiting.add(group);
    try {
      from.read((error) => {
        this.#waiting.delete(group);
        if (error === null) done();
      }, READ_TIMEOUT_MS);
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      this.#waiting.delete(group);
    }
  }
}

/** True if the replicas that the catalogue wants all vote, and the group has no other members. */
function hasArrived(
  configuration: Configuration,
  { replicas }: GroupPlacement,
): boolean {
  return membersOf(configuration).length === replicas.length &&
    replicas.every(({ id }) => configuration.voters.includes(id));
}
