/**
 * Decides which of a leader's messages may wait a few milliseconds, so that they share a packet and
 * a sync.
 *
 * A request needs only a majority. So after a busy leader has sent one request to all followers, it
 * sends the next requests to the majority that has answered first. The others get them together
 * when the pause ends (the "thrifty" variant in Moraru et al., "There Is More Consensus in
 * Egalitarian Parliaments", 2013).
 *
 * ```text
 *   entry              1    2    3    4  │                5  …
 *   prompt follower    1    2    3    4  │ commit index   5
 *   other follower     1                 │ 2 3 4
 *                      └───── pause ─────┘
 * ```
 *
 * To Raft, this is a slow network. If a prompt follower stalls, requests wait until the pause ends,
 * and the follower that answers then takes its place. Nothing waits while a follower has clients
 * that need it.
 *
 * @module
 */

import type { ReplicaStatus } from "../../replicate/status.ts";
import type { Effect, Input } from "../../replicate/effect.ts";
import { entryBytes } from "../../replicate/log.ts";
import type { Entry, Index } from "../../replicate/message.ts";
import type { GroupOutputs } from "./group_options.ts";

/**
 * How long a commit index waits for the next entry. Requests that are closer together make the
 * leader thrifty.
 */
const PAUSE_MS = 5;
/**
 * The pause of a thrifty leader. Each pause ends with a message and a sync for the other followers.
 */
const THRIFTY_PAUSE_MS = 25;
/** About a hundred small puts. */
const ANNOUNCED_BYTES_MIN = 16 * 1024;
/**
 * After a request from a follower, the leader assumes for this many ticks that the follower's
 * clients are waiting.
 */
const CLIENTS_WAIT_TICKS = 3;

export interface PacingOptions {
  readonly core: Pick<
    ReplicaStatus,
    "role" | "commit" | "readRound" | "isWithholding"
  >;
  readonly outputs: Pick<GroupOutputs, "after" | "now" | "wake">;
  /** See `GroupOptions.announcesCommits`. Default: true. */
  readonly announcesCommits?: boolean;
  /** Gives an input to the core, and performs its effects. */
  readonly step: (input: Input) => readonly Effect[];
}

export class Pacing {
  readonly #options: PacingOptions;
  #clientsWaitTicks = 0;
  /**
   * The leader sends this commit index to each follower that lacks it, even without new entries.
   */
  #dueCommit: Index = 0;
  /** The commit index that becomes due when the pause ends. */
  #nextCommit: Index = 0;
  #isPausing = false;
  /** True after the leader has sent a request to all followers, until the pause ends. */
  #isThrifty = false;
  /** A pause saves messages only if the next request arrives before it ends. */
  #lastRequestMs = 0;

  constructor(options: PacingOptions) {
    this.#options = options;
  }

  /** Call when a follower says that its clients wait for the commit index. */
  clientsWait(): void {
    this.#clientsWaitTicks = CLIENTS_WAIT_TICKS;
  }

  /** Each tick lets all followers compete again for being prompt. */
  tick(): void {
    if (this.#clientsWaitTicks > 0) this.#clientsWaitTicks--;
    this.#isThrifty = false;
  }

  /**
   * Call with the entries that this replica is about to apply. If that takes longer than a message,
   * followers should apply them at the same time. Otherwise, they would still be busy when the next
   * entry arrives. Returns true if the next flush tells them.
   */
  willApply(entries: readonly Entry[]): boolean {
    const { core } = this.#options;
    if (core.role !== "leader" || this.#dueCommit >= core.commit) return false;
    const bytes = entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
    if (bytes < ANNOUNCED_BYTES_MIN) return false;
    this.#dueCommit = core.commit;
    return true;
  }

  /** Sends the messages that are due. */
  flush(): void {
    const { core, outputs, announcesCommits = true, step } = this.#options;
    const { commit, readRound } = core;
    const mayWait = this.#clientsWaitTicks === 0 && core.role === "leader";
    if (!mayWait) this.#dueCommit = commit;
    const effects = step({
      type: "flush",
      announceCommit: this.#dueCommit,
      isThrifty: mayWait && this.#isThrifty,
    });
    if (!mayWait) return;
    if (core.readRound > readRound || effects.some(sendsEntries)) {
      const { nowMs } = outputs.now();
      this.#isThrifty ||= nowMs - this.#lastRequestMs < PAUSE_MS;
      this.#lastRequestMs = nowMs;
    }
    if (announcesCommits && this.#nextCommit <= this.#dueCommit) {
      this.#nextCommit = commit;
    }
    if (this.#isPausing) return;
    this.#isPausing = this.#isThrifty || this.#nextCommit > this.#dueCommit;
    const pauseMs = this.#isThrifty ? THRIFTY_PAUSE_MS : PAUSE_MS;
    if (this.#isPausing) outputs.after(pauseMs, () => this.#endPause());
  }

  #endPause(): void {
    const { core, outputs } = this.#options;
    this.#isPausing = this.#isThrifty = false;
    if (core.isWithholding || this.#nextCommit > this.#dueCommit) {
      outputs.wake();
    }
    this.#dueCommit = Math.max(this.#dueCommit, this.#nextCommit);
  }
}

/** True for the effect that sends entries to a follower. */
export function sendsEntries(effect: Effect): boolean {
  return effect.type === "send" && effect.message.type === "append" &&
    effect.message.entries.length > 0;
}
