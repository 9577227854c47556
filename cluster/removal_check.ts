/**
 * Notices that the cluster has removed this node. No message says so: the other nodes just
 * disconnect once the removal is committed. Without this check, the node would run on for ever
 * without a leader, and its operator wouldn't learn why.
 *
 * @module
 */

import { futureMembersOf } from "../replicate/members.ts";
import type { Configuration, MemberId } from "../replicate/message.ts";
import { isRejoined } from "./peer/identity.ts";

/** A node that isn't a member, and has had no leader for this long, has been removed. */
const REMOVAL_TICKS = 60;

/** What this node knows about the group `default`. */
export interface Membership {
  /** The newest configuration in the log, which may not be committed yet. */
  readonly latestConfiguration: Configuration;
  readonly leader: MemberId | null;
}

export class RemovalCheck {
  readonly #member: MemberId;
  /**
   * For how many ticks the node has been neither a member nor in contact with a leader. Null for a
   * joining node until it has been a member, because such a node first receives old configurations
   * that don't include it.
   */
  #outsideTicks: number | null;

  constructor(member: MemberId) {
    this.#member = member;
    this.#outsideTicks = isRejoined(member) ? null : 0;
  }

  /** Call on every tick. Returns true if the node has been removed. */
  tick({ latestConfiguration, leader }: Membership): boolean {
    if (futureMembersOf(latestConfiguration).includes(this.#member)) {
      this.#outsideTicks = 0;
      return false;
    }
    if (this.#outsideTicks === null) return false;
    if (leader !== null) this.#outsideTicks = 0;
    return ++this.#outsideTicks >= REMOVAL_TICKS;
  }
}
