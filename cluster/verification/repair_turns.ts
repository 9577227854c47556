/**
 * Lets the nodes take turns in stopping a damaged replica. Nodes that started together also verify
 * their files together (`verification.ts`). If two of them stopped their replicas of one group at
 * once, each would count on the other, and the group would lose the majority that the repair needs.
 *
 * The turns follow from the wall time of the cluster, so they need no messages.
 *
 * @module
 */

import { membersOf } from "../../replicate/members.ts";
import type { Configuration, MemberId } from "../../replicate/message.ts";

const TURN_TICKS = 10;
/** Between two turns, the other nodes learn of a stopped replica (`cluster/load_reports.ts`). */
const GAP_TICKS = 30;

/** This node's replica of `default`. */
interface MainReplica {
  readonly member: MemberId;
  readonly latestConfiguration: Configuration;
  readonly wallMs: number;
}

export function hasRepairTurn(main: MainReplica, tickMs: number): boolean {
  const members = membersOf(main.latestConfiguration).toSorted();
  const ticks = main.wallMs / tickMs;
  const periodTicks = TURN_TICKS + GAP_TICKS;
  const owner = members[Math.floor(ticks / periodTicks) % members.length];
  return owner === main.member && ticks % periodTicks < TURN_TICKS;
}
