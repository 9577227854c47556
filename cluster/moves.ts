/**
 * Moves the groups that this node leads to the replicas that the catalogue wants.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import type { CatalogueChange } from "../proto/generated/entry.ts";
import { membersOf } from "../replicate/members.ts";
import type {
  Configuration,
  ConfigurationChange,
  MemberId,
  Term,
} from "../replicate/message.ts";
import type { ReplicaStatus } from "../replicate/status.ts";
import {
  type CatalogueReader,
  type GroupId,
  type GroupPlacement,
  isMoving,
} from "../store/catalogue.ts";
import type { ReadCallback } from "./group/pending_reads.ts";
import { placementChange } from "./placement/placement.ts";

/**
 * How often a leader continues a move. Reads on a replica that has left wait until the move ends.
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
export interface MovedGroup extends Readable {
  readonly id: GroupId;
  readonly ticks: number;
  /** The state of Raft. Its configuration may not be committed yet. */
  readonly core: Pick<
    ReplicaStatus,
    "role" | "term" | "configuration" | "lastIndex" | "progress"
  >;
  /** The newest configuration that is committed and applied. */
  readonly configuration: Configuration;
  readonly quiescence: { readonly isQuiescent: boolean; disturb(): void };
  readonly leadership: { prefer(target: MemberId): void };
  /** Proposes a membership change, which may get lost. */
  configure(change: ConfigurationChange): void;
}

export class Moves {
  readonly #main: CatalogueGroup;
  /** The term of a group in which this node has brought its catalogue up to date. */
  readonly #informedTerm = new WeakMap<MovedGroup, Term>();

  /**
   * Groups whose last read or report has no result yet. More of them would use up the budgets of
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

  /** Continues to move a group that this node leads, and reports when it has arrived. */
  #move(group: MovedGroup): void {
    const placement = this.#main.catalogue.group(group.id);
    if (placement === null) return;
    const change = placementChange(
      group.core,
      placement.replicas.map(({ id }) => id),
    );
    if (change !== null) return this.#configure(group, change);
    group.leadership.prefer(placement.replicas[0]!.id);
    if (!isMoving(placement)) return;
    group.quiescence.disturb(); // Until the report has been accepted.
    if (!hasArrived(group.configuration, placement)) return;
    const members = membersOf(group.configuration);
    const { epoch } = this.#main.catalogue;
    const { term } = group.core;
    // Nodes delete their data after this report, so it must not come from a deposed leader.
    this.#afterRead({ group, from: group }, () => {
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

  /**
   * Changes the members, once this node knows the catalogue at least as well as earlier leaders
   * did. Otherwise, it could move the group back to replicas that are about to be deleted.
   */
  #configure(group: MovedGroup, change: ConfigurationChange): void {
    const { term } = group.core;
    if (this.#informedTerm.get(group) === term) return group.configure(change);
    this.#afterRead(
      { group, from: this.#main },
      () => this.#informedTerm.set(group, term),
    );
  }

  /**
   * Calls `done` if a linearizable read for `group` succeeds. Otherwise, the next attempt follows
   * soon.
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
