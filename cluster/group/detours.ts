/**
 * Finds a way around a broken link. A follower that is cut off from its leader causes no election,
 * because the other replicas still form a majority. Its node stays ready, too, because readiness
 * depends only on `default`. So the node must pass its requests on (`service/database_router.ts`).
 *
 * A _detour_ is another node whose reports (`../load_reports.ts`) have said for a while that its
 * replica reaches a leader, while this replica has reached none. An election or a lost majority
 * affects all replicas alike, so they find no detour, and their requests wait for the next leader.
 *
 * @module
 */

import type { Settings } from "../../base/config.ts";
import { DkvError } from "../../base/errors.ts";
import type { MemberId } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { GroupOutputs } from "./group_options.ts";

/**
 * The reports of a detour span at least this many election timeouts. One report proves nothing,
 * because the replicas notice at different times that a leader has died or returned.
 */
const TIMEOUTS_MIN = 3;

export interface DetoursOptions {
  readonly core: Pick<ReplicaStatus, "role" | "leader">;
  readonly settings: Pick<Settings, "electionTicksMin">;
  readonly outputs: Pick<GroupOutputs, "isReachable" | "log">;
  /**
   * Ends the writes, the reads, and the watches that don't wait for a leader, so that their clients
   * call again.
   */
  readonly endRequests: (error: DkvError) => void;
}

/** The detours of one replica. */
export class Detours {
  readonly #options: DetoursOptions;
  /** For each member that reaches a leader: the ticks of the first and last report that said so. */
  readonly #reports = new Map<MemberId, { first: number; last: number }>();
  #ticks = 0;

  constructor(options: DetoursOptions) {
    this.#options = options;
  }

  /**
   * True if this replica knows no leader, or can't send to it. Each direction has its own
   * connection, so the heartbeats of an unreachable leader may still arrive.
   */
  get isCutOff(): boolean {
    const { role, leader } = this.#options.core;
    return role !== "leader" && (leader === null || !this.#reaches(leader));
  }

  /** The members that should serve the requests of this replica; normally none. */
  get members(): readonly MemberId[] {
    if (this.#reports.size === 0 || !this.isCutOff) return [];
    const ticksMin = TIMEOUTS_MIN * this.#options.settings.electionTicksMin;
    return [...this.#reports]
      .filter(([, { first, last }]) => last - first >= ticksMin)
      .map(([member]) => member);
  }

  /** True while this replica has a detour, and so takes no requests itself. */
  get isInUse(): boolean {
    return this.members.length > 0;
  }

  /** The error for a request that reaches this replica despite a detour; null without a detour. */
  get refusal(): DkvError | null {
    if (!this.isInUse) return null;
    const text = "This node is cut off from the leader of the database";
    return new DkvError("NO_LEADER", text);
  }

  /** Call for each report of another member's node. */
  reported(member: MemberId, { canServe }: { canServe: boolean }): void {
    if (!canServe || !this.isCutOff || !this.#reaches(member)) {
      return void this.#reports.delete(member);
    }
    const wasInUse = this.isInUse;
    const first = this.#reports.get(member)?.first ?? this.#ticks;
    this.#reports.set(member, { first, last: this.#ticks });
    const { refusal } = this;
    if (refusal === null) return;
    const { outputs, endRequests } = this.#options;
    if (!wasInUse) {
      const text = "cut off from the leader: passing requests on";
      outputs.log("info", text, { to: member });
    }
    endRequests(refusal);
  }

  /** Call on each tick. */
  tick(): void {
    this.#ticks++;
    for (const member of this.#reports.keys()) {
      if (!this.isCutOff || !this.#reaches(member)) {
        this.#reports.delete(member);
      }
    }
  }

  /** Forgets the members that the catalogue no longer lists. */
  retain(members: readonly MemberId[]): void {
    for (const member of this.#reports.keys()) {
      if (!members.includes(member)) this.#reports.delete(member);
    }
  }

  #reaches(member: MemberId): boolean {
    return this.#options.outputs.isReachable(member);
  }
}
