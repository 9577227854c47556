/**
 * Decides which of a leader's messages may wait a few milliseconds, so that they share a packet and
 * a sync.
 *
 * A request needs only a majority. So after a busy leader has sent one request to all followers, it
 * sends the next requests to the majority that has answered first. The others get them together
 * when the pause ends (the "thrifty" variant in Moraru et al., "There Is More Consensus in
 * Egalitarian Parliaments", 2013). The followers in that majority are called _prompt_.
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
 * The price is that the serializable reads of the other followers are up to one pause older.
 *
 * @module
 */

import type { ReplicaStatus } from "../../replicate/status.ts";
import type { Effect, Input } from "../../replicate/effect.ts";
import { entryBytes } from "../../replicate/log.ts";
import type { Entry, Index } from "../../replicate/message.ts";
import type { GroupOutputs } from "./group_options.ts";

/**
 * How long the leader holds back a new commit index, in the hope that it can travel with the next
 * entry. Also, the leader becomes thrifty if two requests are less than this far apart.
 */
const PAUSE_MS = 5;
/**
 * How long a thrifty leader holds back entries from the followers that the majority doesn't need.
 * Each pause costs such a follower one message and one fsync, so a longer pause saves more.
 */
const THRIFTY_PAUSE_MS = 25;
/**
 * If the committed entries to apply have this many bytes, about a hundred small puts, the leader
 * tells the followers the commit index without a pause.
 */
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
  /** For this many more ticks, nothing is held back, because a follower's clients are waiting. */
  #clientsWaitTicks = 0;
  /** A follower that lacks this commit index gets a message for it, even without new entries. */
  #dueCommit: Index = 0;
  /** The commit index that becomes due when the pause ends. */
  #nextCommit: Index = 0;
  /** True while the timer of a pause is running. */
  #isPausing = false;
  /**
   * True from the second of two requests in quick succession until the pause ends. Meanwhile, only
   * the prompt followers get messages.
   */
  #isThrifty = false;
  /**
   * When the leader last sent its followers new entries, or heartbeats that confirm reads. The
   * leader delays its messages to the followers that the majority doesn't need, but that saves
   * messages only if more of them follow soon.
   */
  #lastRequestMs = 0;

  constructor(options: PacingOptions) {
    this.#options = options;
  }

  /** Call when clients wait until a follower knows the commit index. */
  clientsWait(): void {
    this.#clientsWaitTicks = CLIENTS_WAIT_TICKS;
  }

  /**
   * Call on each tick. The next request goes to all followers again, so that a follower that has
   * become faster can become prompt.
   */
  tick(): void {
    if (this.#clientsWaitTicks > 0) this.#clientsWaitTicks--;
    this.#isThrifty = false;
  }

  /**
   * Call with the entries that this replica is about to apply. If they are large, the leader sends
   * the commit index at once, so that the followers apply them at the same time. Otherwise, the
   * followers would still be applying them when the next entry arrives, and acknowledge that entry
   * late. Returns true if the next flush sends the commit index for this reason.
   */
  willApply(entries: readonly Entry[]): boolean {
    const { core } = this.#options;
    if (core.role !== "leader" || this.#dueCommit >= core.commit) return false;
    const bytes = entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
    if (bytes < ANNOUNCED_BYTES_MIN) return false;
    this.#dueCommit = core.commit;
    return true;
  }

  /** Makes the core send the messages that are due, and starts a pause for the rest. */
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

  /** Requests a Ready cycle if anything was held back. Its flush sends that to all followers. */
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
