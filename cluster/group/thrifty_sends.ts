/**
 * Decides which of a leader's messages may wait, so that they share a packet and a sync. Each
 * message wakes a follower, which costs more CPU time than handling the message does.
 *
 * A new commit index gets no message of its own. It travels with the next entry or heartbeat.
 *
 * A write needs only a majority. So after a busy leader has sent one entry to all followers, it
 * sends the next entries to the majority that has answered first. The others get them together
 * with their next heartbeat (the "thrifty" variant in Moraru et al., "There Is More Consensus in
 * Egalitarian Parliaments", 2013). The followers in that majority are called _prompt_.
 *
 * ```text
 *   entry              1    2    3    4  │         5    6  │
 *   prompt follower    1    2    3    4  │         5    6  │
 *   other follower     1                 │ 2 3 4           │ 5 6
 *                                    heartbeat         heartbeat
 * ```
 *
 * To Raft, this is a slow network. If a prompt follower stalls, writes wait until the next
 * heartbeat, and the follower that answers then takes its place. Nothing waits while a follower has
 * clients that need it, and the core limits how many entries wait (`WITHHELD_ENTRIES_MAX`).
 *
 * The price is that the stale reads of followers are up to one heartbeat older.
 *
 * @module
 */

import type { ReplicaStatus } from "../../replicate/status.ts";
import type { Effect, Input } from "../../replicate/effect.ts";
import { entryBytes } from "../../replicate/log.ts";
import type { Index, LogEntry } from "../../replicate/message.ts";

/** A leader counts as busy for this many ticks after it has appended an entry. */
const BUSY_TICKS = 2;
/**
 * If the committed entries to apply have this many bytes, about a hundred small puts, the leader
 * tells the followers the commit index at once.
 */
const ANNOUNCED_BYTES_MIN = 16 * 1024;
/**
 * After a write or a watch on a follower, the leader assumes for this many ticks that the
 * follower's clients are waiting. A follower with watches says so in each acknowledgement. The time
 * outlasts {@linkcode BUSY_TICKS}, or that follower's next entry could be held back.
 */
const CLIENTS_WAIT_TICKS = BUSY_TICKS + 1;

export interface ThriftySendsOptions {
  readonly core: Pick<ReplicaStatus, "role" | "commit" | "lastIndex">;
  /** Gives an input to the core, and performs its effects. */
  readonly step: (input: Input) => void;
}

export class ThriftySends {
  readonly #options: ThriftySendsOptions;
  /** For this many more ticks, nothing is held back, because a follower's clients are waiting. */
  #clientsWaitTicks = 0;
  /** A follower that lacks this commit index gets a message for it, even without new entries. */
  #dueCommit: Index = 0;
  /** True from a follower's request for a read index until the next flush. */
  #isReaderWaiting = false;
  /** True from such a request until the first tick after that flush. More reads may follow. */
  #hasReaders = false;
  /** For this many more ticks, only the prompt followers get new entries at once. */
  #busyTicks = 0;
  /** The index of the last entry at the last flush. */
  #flushedIndex: Index = 0;

  constructor(options: ThriftySendsOptions) {
    this.#options = options;
  }

  /** Call when clients wait until a follower knows the commit index. */
  clientsWait(): void {
    this.#clientsWaitTicks = CLIENTS_WAIT_TICKS;
  }

  /**
   * Call when a follower asks for a read index. The read needs the current commit index, but no
   * later commits. Every follower reads regularly to check its health, so with {@linkcode
   * clientsWait}, hardly any message could wait.
   */
  readerWaits(): void {
    this.#isReaderWaiting = this.#hasReaders = true;
  }

  /**
   * Call on each tick, at once and not in the next Ready cycle. A node that has slept gets its
   * overdue ticks before a message, and these ticks must not end a wait that the message begins.
   */
  tick(): void {
    if (this.#clientsWaitTicks > 0) this.#clientsWaitTicks--;
    if (this.#busyTicks > 0) this.#busyTicks--;
    this.#hasReaders = this.#isReaderWaiting;
  }

  /**
   * Call with the entries that this replica is about to apply. If they are large, the leader sends
   * the commit index at once, so that the followers apply them at the same time. Otherwise, the
   * followers would still be applying them when the next entry arrives, and acknowledge that entry
   * late. Returns true if the next flush sends the commit index for this reason.
   */
  willApply(entries: readonly LogEntry[]): boolean {
    const { core } = this.#options;
    if (core.role !== "leader" || this.#dueCommit >= core.commit) return false;
    const bytes = entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
    if (bytes < ANNOUNCED_BYTES_MIN) return false;
    this.#dueCommit = core.commit;
    return true;
  }

  /** Makes the core send the messages that are due. */
  flush(): void {
    const { core, step } = this.#options;
    if (core.role !== "leader") return;
    const clientsWait = this.#clientsWaitTicks > 0;
    if (clientsWait || this.#isReaderWaiting) this.#dueCommit = core.commit;
    const isThrifty = this.#busyTicks > 0 && !clientsWait && !this.#hasReaders;
    if (core.lastIndex !== this.#flushedIndex) this.#busyTicks = BUSY_TICKS;
    this.#flushedIndex = core.lastIndex;
    this.#isReaderWaiting = false;
    step({ type: "flush", announceCommit: this.#dueCommit, isThrifty });
  }
}

/** True for the effect that sends entries to a follower. */
export function sendsEntries(effect: Effect): boolean {
  return effect.type === "send" && effect.message.type === "append" &&
    effect.message.entries.length > 0;
}
