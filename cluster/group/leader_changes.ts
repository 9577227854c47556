/**
 * Writes each change of the leader into the node's log, with its cause. Only the replica that
 * campaigns knows why it did, so the new leader writes the line:
 *
 * ```text
 *   became leader term=3 cause="no heartbeat from node1 for 650 ms"
 *   became leader term=4 cause="the connection from node2 ended"
 *   became leader term=5 cause="node3 handed over, because its disk is slow"
 * ```
 *
 * In `default`, the former leader and the followers write a line, too. In other groups, those lines
 * have the level debug, because one failed node can change the leaders of hundreds of shards. The
 * exception is a leader that has lost its majority: there may be no new leader to write a line.
 *
 * @module
 */

import type { Settings } from "../../base/config.ts";
import { BECAME_LEADER, IS_ELECTION } from "../../base/monitoring/log.ts";
import type { Effect, Input } from "../../replicate/effect.ts";
import { isVoter } from "../../replicate/members.ts";
import type { MemberId, Message, Term } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import { DEFAULT } from "../../store/catalogue/catalogue.ts";
import { nodeOfMember } from "../peer/identity.ts";
import type { GroupClock } from "./group_clock.ts";
import type { GroupOutputs } from "./group_options.ts";
import { ROUTINE_REASONS } from "./leadership.ts";

export interface LeaderChangesOptions {
  /** The id of the group. */
  readonly id: string;
  readonly member: MemberId;
  readonly core: Pick<ReplicaStatus, "term" | "leader" | "configuration">;
  readonly clock: Pick<GroupClock, "ticks">;
  readonly settings: Pick<Settings, "tickMs" | "electionTicksMin">;
  readonly outputs: Pick<GroupOutputs, "log">;
}

/** Remembers why one replica has lost its leader, until the group has the next leader. */
export class LeaderChanges {
  /**
   * How often this replica has become the leader, except by routine: in the first election, or by a
   * handover for a restart or the balancer. Otherwise, every rolling restart would raise an alert.
   */
  takeovers = 0;
  /** True if `#cause` is routine. */
  #isRoutine: boolean;
  readonly #options: LeaderChangesOptions;
  /** The current leader, which may be this replica; null while this replica knows no leader. */
  #leader: MemberId | null = null;
  /** The term in which `#leader` leads. */
  #term: Term = 0;
  /** Why this replica has lost its last leader. */
  #cause: string;
  /** The tick in which the last heartbeat or append of the leader arrived. */
  #heardTick = 0;

  constructor(options: LeaderChangesOptions) {
    this.#options = options;
    this.#isRoutine = options.core.term === 0;
    this.#cause = options.core.term === 0
      ? "the first election"
      : "no leader was heard since this replica started";
  }

  /** Call for every message from another member, before the Raft core gets the message. */
  received({ type, from }: Message): void {
    if (type !== "heartbeat" && type !== "append") return;
    if (from === this.#leader) this.#heardTick = this.#options.clock.ticks;
  }

  /** Call when the role, the term or the leader has changed, with the input that changed it. */
  roleChanged(
    { role, term, leader }: Effect & { type: "role" },
    input: Input,
  ): void {
    const { member, clock, outputs } = this.#options;
    if (input.type === "message" && input.message.type === "timeoutNow") {
      const { from, reason = "of a reason that it did not send" } =
        input.message;
      this.#cause = `${nodeOfMember(from)} handed over, because ${reason}`;
      this.#isRoutine = ROUTINE_REASONS.includes(reason);
    } else if (this.#leader === member) this.#stoppedLeading(input);
    else if (this.#leader !== null) {
      this.#cause = this.#causeOfLoss(this.#leader, input);
    }
    this.#leader = leader;
    this.#term = term;
    this.#heardTick = clock.ticks;
    if (role === "leader" && !this.#isRoutine) this.takeovers++;
    if (leader !== null) this.#isRoutine = false;
    if (role === "leader") {
      outputs.log("info", BECAME_LEADER, {
        term,
        cause: this.#cause,
        [IS_ELECTION]: true,
      });
    } else if (leader !== null) {
      outputs.log(this.#detailLevel, `follows ${leader}`, { term });
    } else outputs.log("debug", `is ${role}`, { term });
  }

  /** The level of a line that only adds detail to the line of the new leader. */
  get #detailLevel(): "info" | "debug" {
    return this.#options.id === DEFAULT ? "info" : "debug";
  }

  #stoppedLeading(input: Input): void {
    const { member, core, settings, outputs } = this.#options;
    const own = nodeOfMember(member);
    let level = this.#detailLevel;
    if (input.type === "tick") {
      const silentMs = settings.electionTicksMin * settings.tickMs;
      this.#cause =
        `${own} lost its majority, which didn't respond for ${silentMs} ms`;
      level = "info";
    } else if (
      input.type === "message" && isVoter(core.configuration, member)
    ) {
      this.#cause = this.#laterTermCause(member, input.message);
    } else this.#cause = `${own} was removed from the group`;
    outputs.log(level, "stopped leading", { cause: this.#cause });
  }

  /** Why this follower no longer follows `leader`. */
  #causeOfLoss(leader: MemberId, input: Input): string {
    const { clock, settings } = this.#options;
    const node = nodeOfMember(leader);
    if (input.type === "disconnected") {
      return input.isSilent
        ? `${node} stopped responding`
        : `the connection from ${node} ended`;
    }
    if (input.type === "message") {
      const { message } = input;
      // A follower takes part in an ordinary election only if it has missed the heartbeats, too.
      const isElection = message.type === "vote" && !message.transfer;
      if (!isElection) return this.#laterTermCause(leader, message);
    }
    const silentMs = (clock.ticks - this.#heardTick) * settings.tickMs;
    return `no heartbeat from ${node} for ${silentMs} ms`;
  }

  /** Why the term of `leader` has ended, according to a message of a later term. */
  #laterTermCause(leader: MemberId, message: Message): string {
    const sender = nodeOfMember(message.from);
    // A transfer raises the term by one. If the term is higher still, this replica has missed an
    // election, for example while it was frozen, and a later leader has begun the transfer.
    const isTransfer = message.type === "vote" && message.transfer &&
      message.term === this.#term + 1;
    return isTransfer
      ? `${nodeOfMember(leader)} began a transfer to ${sender}`
      : `${sender} was in a later term than ${nodeOfMember(leader)}`;
  }
}
