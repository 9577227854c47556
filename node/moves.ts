/**
 * Moves the groups that this node leads to the replicas that the catalogue wants.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import type { Group } from "../group/group.ts";
import { membersOf } from "../replicate/members.ts";
import type { ConfigurationChange, Term } from "../replicate/message.ts";
import type { GroupPlacement } from "../store/catalogue.ts";
import { placementChange } from "../placement/placement_change.ts";
import { PROMOTION_LAG_MAX } from "../replicate/leader.ts";
import { TRUSTED } from "../store/caller.ts";
import type { CatalogueChange } from "../store/catalogue_change.ts";

/** How long a node leads a group at least, unless it fails. */
const LEAD_TICKS_MIN = 40;
/** How often a leader continues a move. Reads on a replica that has left wait until the move ends. */
const MOVE_TICKS = 4;
const READ_TIMEOUT_MS = 2000;

export class Moves {
  /** The group `default`. */
  readonly #main: Group;
  /** The tick on which this node was first seen to lead a group. */
  readonly #leadingSince = new WeakMap<Group, number>();
  /** The term of a group in which this node has brought its catalogue up to date. */
  readonly #informedTerm = new WeakMap<Group, Term>();

  constructor(main: Group) {
    this.#main = main;
  }

  /** Call on every tick, for every replica. */
  tick(group: Group): void {
    if (group.quiescence.isQuiescent) return;
    if (group.core.role !== "leader") this.#leadingSince.delete(group);
    else if (group.ticks % MOVE_TICKS === 0) this.#move(group);
  }

  /** Continues to move a group that this node leads, and reports when it has arrived. */
  #move(group: Group): void {
    const placement = this.#main.store.catalogue.group(group.id);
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
    const { epoch } = this.#main.store.catalogue;
    const { term } = group.core;
    // Nodes delete their data after this report, so it must not come from a deposed leader.
    afterRead(group, () => {
      if (group.core.role !== "leader" || group.core.term !== term) return;
      changeCatalogue(this.#main, {
        type: "settleGroup",
        group: group.id,
        members,
        epoch,
      });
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
      this.#main,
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
}

/** Proposes a change of the catalogue. If it fails, the next attempt follows soon. */
export function changeCatalogue(main: Group, change: CatalogueChange): void {
  const options = { caller: TRUSTED, writeId: null, timeoutMs: null };
  try {
    main.propose({ type: "changeCatalogue", change }, {
      ...options,
      settle: () => {},
    });
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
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
