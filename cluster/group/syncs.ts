/**
 * Writes Raft's entries, term and vote to the journal, and holds back votes and acknowledgements
 * until an fsync has made what they promise durable (Raft thesis, 3.8).
 *
 * The fsync runs in the background, as with `AsyncStorageWrites` in etcd's raft, so reads and
 * heartbeats go on. Several fsyncs may be in progress, and their results are handled in order.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { Effect, Input } from "../../replicate/effect.ts";
import type { Position } from "../../replicate/log.ts";
import type { HardState, Message } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import type { GroupClock } from "./group_clock.ts";
import type { GroupOutputs } from "./group_options.ts";
import type { ThriftySends } from "./thrifty_sends.ts";

/**
 * The most fsyncs that may be in progress, and the most messages that may wait for the next fsync.
 * While the disk stalls, further messages push out the oldest, which Raft treats as lost.
 */
const WAITING_FOR_DISK_MAX = 2 * LIMITS.inflightMessagesMax;

/** One fsync, and what waits for it. */
interface PendingSync {
  /** The messages to send when the fsync has ended. */
  readonly messages: readonly Message[];
  /** The last entry that the fsync makes durable. */
  readonly written: Position;
  /** The term and the vote that the fsync makes durable. */
  readonly hardState: HardState;
  readonly beganTick: number;
  isDone: boolean;
  /** Why the fsync has failed; otherwise null. */
  error: unknown;
}

export interface SyncsOptions {
  readonly core: Pick<ReplicaStatus, "term">;
  readonly disk: Pick<
    ReplicaStorage,
    | "hardState"
    | "lastIndex"
    | "term"
    | "appendEntries"
    | "saveHardState"
    | "afterSync"
  >;
  readonly clock: Pick<GroupClock, "ticks">;
  /** `flush` makes a leader's core send the messages that are due. */
  readonly thriftySends: Pick<ThriftySends, "flush">;
  readonly outputs: Pick<GroupOutputs, "wake">;
  /** Sends a message that has waited for the disk. */
  readonly send: (message: Message) => void;
  /** Gives an input to the Raft core, and performs its effects. */
  readonly step: (input: Input) => void;
}

/** The writes of one replica's Raft core on their way to the disk. */
export class Syncs {
  readonly #options: SyncsOptions;
  /** The messages that wait for the next fsync, which hasn't begun yet. */
  readonly #afterSync: Message[] = [];
  /** True if something was written since the last fsync began. */
  #mustSync = false;
  /** The last entry that was written, durable or not. */
  #written: Position;
  /** The fsyncs whose results haven't been handled, the oldest first. */
  readonly #syncs: PendingSync[] = [];

  constructor(options: SyncsOptions) {
    this.#options = options;
    this.#written = this.#diskEnd();
  }

  /** True if {@linkcode begin} would start an fsync. */
  get isDue(): boolean {
    return (this.#mustSync || this.#afterSync.length > 0) &&
      this.#syncs.length < WAITING_FOR_DISK_MAX;
  }

  /**
   * True if an fsync is in progress, and no tick has passed since the oldest fsync began.
   * Meanwhile, `batcher.ts` lets proposals gather for one larger log entry.
   */
  get isBrieflyBusy(): boolean {
    return this.#options.clock.ticks <= (this.#syncs[0]?.beganTick ?? -1);
  }

  /** For how many ticks the oldest fsync in progress has run; 0 without any. */
  get waitTicks(): number {
    const { ticks } = this.#options.clock;
    return ticks - (this.#syncs[0]?.beganTick ?? ticks);
  }

  /** Writes entries and the hard state to the journal. The next fsync makes them durable. */
  write(effect: Effect & { type: "persist" }): void {
    const { disk } = this.#options;
    const { hardState } = effect;
    const last = effect.entries.at(-1);
    // A frame of the journal can end after any entry, and a crash may lose the next frame. So a new
    // term goes before its entries, and the commit index after them.
    if (hardState !== null && (last?.term ?? 0) > disk.hardState.term) {
      disk.saveHardState({ ...hardState, commit: disk.hardState.commit });
    }
    disk.appendEntries(effect.entries, effect.truncateFrom);
    if (hardState !== null) disk.saveHardState(hardState);
    if (last !== undefined) {
      this.#written = { term: last.term, index: last.index };
    } else if (effect.truncateFrom !== null) {
      this.#written = this.#diskEnd();
    }
    this.#mustSync = true;
  }

  /** Call when a snapshot that ends with this entry has replaced the log. */
  logReplaced({ term, index }: Position): void {
    this.#written = { term, index };
  }

  /** Sends a message once everything that was written so far is durable. */
  sendAfterSync(message: Message): void {
    this.#afterSync.push(message);
    if (this.#afterSync.length > WAITING_FOR_DISK_MAX) this.#afterSync.shift();
  }

  /**
   * Starts an fsync of what was written. A fast fsync ends at once, and its result may make the
   * core write more, so this repeats until nothing is left.
   */
  begin(): void {
    const { disk, clock, outputs, thriftySends } = this.#options;
    while (this.isDue) {
      this.#mustSync = false;
      const sync: PendingSync = {
        messages: this.#afterSync.splice(0),
        written: this.#written,
        hardState: disk.hardState,
        beganTick: clock.ticks,
        isDone: false,
        error: null,
      };
      disk.afterSync((error) => {
        sync.isDone = true;
        sync.error = error;
        // An fsync that ends at once isn't listed yet, and needs no other cycle.
        if (this.#syncs.includes(sync)) outputs.wake();
      });
      this.#syncs.push(sync);
      if (this.finish()) thriftySends.flush();
    }
  }

  /**
   * For each fsync that has ended, sends the messages that have waited for it, and tells the core
   * what is durable. Returns false if no fsync has ended. Throws the error of a failed fsync: the
   * replica can't know what is on its disk, so it must stop.
   */
  finish(): boolean {
    const { disk, send, step } = this.#options;
    const before = this.#syncs.length;
    while (this.#syncs[0]?.isDone) {
      const { messages, written, hardState, error } = this.#syncs.shift()!;
      if (error !== null) throw error;
      for (const message of messages) {
        if (!this.#isOutdatedAck(message)) send(message);
      }
      // "persisted" also tells the core that its current term and vote are durable. If they have
      // changed since this fsync began, leave that to the next fsync, which covers these entries,
      // too.
      const { term, vote } = disk.hardState;
      if (term !== hardState.term || vote !== hardState.vote) continue;
      step({ type: "persisted", ...written });
    }
    return this.#syncs.length < before;
  }

  /**
   * True for an acknowledgement to the leader of an earlier term. While the message waited, the
   * next leader may have replaced the acknowledged entries, so the old leader must not count them.
   */
  #isOutdatedAck(message: Message): boolean {
    return message.type === "appendReply" &&
      message.term < this.#options.core.term;
  }

  #diskEnd(): Position {
    const { disk } = this.#options;
    const index = disk.lastIndex;
    return { term: disk.term(index), index };
  }
}
