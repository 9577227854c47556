/**
 * Tells a leader which replicas keep up with applying the log, and whether it keeps up itself.
 *
 * Raft knows only how much of the log a replica has stored. But storing is much faster than
 * applying: after a large snapshot, a replica gets the writes of several minutes in a second or
 * two, and may then need a quarter of a minute to apply them. If that replica became the leader,
 * its clients would wait for all that time.
 *
 * Replicas are compared with each other, and not with the end of the log. So heavy load, or an
 * entry that takes long on every replica, makes none of them count as behind.
 *
 * @module
 */

import type { Settings } from "../../base/config.ts";
import type { Index, MemberId } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";

export interface ApplyProgressOptions {
  readonly core: Pick<ReplicaStatus, "id" | "role" | "applied" | "lastIndex">;
  readonly settings: Pick<Settings, "electionTicksMin">;
}

/** Each term of leadership needs a new object. */
export class ApplyProgress {
  readonly #options: ApplyProgressOptions;
  /** The last entry that each follower has applied, as it has told this leader. */
  readonly #reported = new Map<MemberId, Index>();
  /** This replica's applied index, which it notes once per election timeout. */
  #notedIndex: Index;
  /** The previous value of `#notedIndex`. A follower that hasn't applied this entry is behind. */
  #dueIndex: Index;
  #ticksSinceNote = 0;
  /** The end of the log when this replica became the leader; 0 if it doesn't lead. */
  readonly #inheritedIndex: Index;
  /** The ticks that this leader has stayed below `#inheritedIndex` since a follower reached it. */
  #overtakenTicks = 0;

  constructor(options: ApplyProgressOptions) {
    this.#options = options;
    const { role, applied, lastIndex } = options.core;
    this.#notedIndex = this.#dueIndex = applied;
    this.#inheritedIndex = role === "leader" ? lastIndex : 0;
  }

  /**
   * True if this leader is still applying the entries of earlier leaders, an election timeout after
   * a follower has finished them. The leader's own entries don't count: under heavy load, any
   * leader may fall behind its followers, and each new leader would hand over again.
   */
  get isOvertaken(): boolean {
    const { core, settings } = this.#options;
    return core.applied < this.#inheritedIndex &&
      this.#overtakenTicks >= settings.electionTicksMin;
  }

  /**
   * On the leader: true if a member has applied what the leader had applied one to two election
   * timeouts ago. If the leader is itself behind, the member must have applied the entries of all
   * earlier leaders. False for a follower that hasn't responded to this leader yet.
   */
  keepsUp(member: MemberId): boolean {
    if (member === this.#options.core.id) return !this.isOvertaken;
    const dueIndex = this.isOvertaken ? this.#inheritedIndex : this.#dueIndex;
    return (this.#reported.get(member) ?? -1) >= dueIndex;
  }

  /** Call with the applied index in a follower's response to a heartbeat. */
  reported(member: MemberId, applied: Index): void {
    this.#reported.set(member, applied);
  }

  /** Call on each tick of the leader. */
  tick(): void {
    const { core: { applied }, settings } = this.#options;
    if (++this.#ticksSinceNote >= settings.electionTicksMin) {
      this.#ticksSinceNote = 0;
      this.#dueIndex = this.#notedIndex;
      this.#notedIndex = applied;
    }
    const inherited = this.#inheritedIndex;
    if (applied >= inherited) return;
    if (this.#reported.values().some((index) => index >= inherited)) {
      this.#overtakenTicks++;
    }
  }
}
