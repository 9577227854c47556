/**
 * Moves the groups that this node leads to the replicas that the catalogue wants.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import type { Group } from "./group/group.ts";
import { membersOf } from "../replicate/members.ts";
import type { ConfigurationChange, Term } from "../replicate/message.ts";
import { placementChange } from "./placement/placement.ts";
import { isMoving } from "../store/catalogue.ts";
import type { CatalogueChange } from "../proto/generated/entry.ts";

/**
 * How often a leader continues a move. Reads on a replica that has left wait until the move ends.
 */
const MOVE_TICKS = 4;
const READ_TIMEOUT_MS = 2000;

export class Moves {
  /** The group `default`. */
  readonly #main: Group;
  /** The term of a group in which this node has brought its catalogue up to date. */
  readonly #informedTerm = new WeakMap<Group, Term>();

  /**
   * Groups whose last read or report has no result yet. More of them would use up the budgets of
   * `default`.
   */
  readonly #waiting = new WeakSet<Group>();

  constructor(main: Group) {
    this.#main = main;
  }

  /** Call on every tick, for every replica. */
  tick(group: Group): void {
    if (group.quiescence.isQuiescent) return;
    if (group.core.role !== "leader") return;
    if (group.ticks % MOVE_TICKS === 0) this.#move(group);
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
    group.leadership.prefer(placement.replicas[0]!.id);
    if (!isMoving(placement)) return;
    group.quiescence.disturb(); // Until the report has been accepted.
    const members = membersOf(group.configuration);
    const isThere = members.length === placement.replicas.length &&
      placement.replicas.every(({ id }) =>
        group.configuration.voters.includes(id)
      );
    if (!isThere) return;
    const { epoch } = this.#main.store.catalogue;
    const { term } = group.core;
    // Nodes delete their data after this report, so it must not come from a deposed leader.
    this.#afterRead({ group, from: group }, () => {
      if (group.core.role !== "leader" || group.core.term !== term) return;
      this.#waiting.add(group);
      changeCatalogue(this.#main, {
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
  #configure(group: Group, change: ConfigurationChange): void {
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
    { group, from }: { group: Group; from: Group },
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

/** Proposes a change of the catalogue. If it fails, the next attempt follows soon. */
export function changeCatalogue(
  main: Group,
  change: CatalogueChange,
  onEnd: () => void = () => {},
): void {
  main.proposeOwn({ type: "changeCatalogue", change }, onEnd);
}
