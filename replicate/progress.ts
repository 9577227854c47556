/**
 * A leader's view of one follower: how far its log matches, what to send next, and how much is in
 * flight. The states are the same as in etcd's raft:
 *
 * ```text
 *             rejected, unreachable
 *   replicate ---------------------> probe --- next entry dropped ---> snapshot
 *       ^                             | ^                                 |
 *       +------- acknowledged --------+ +------- sent, or failed ---------+
 * ```
 *
 * Two transitions bypass `probe`: the next entry can also be dropped in the state `replicate`, and
 * a follower in the state `snapshot` can acknowledge an index from which the log continues.
 *
 * @module
 */

import { assert } from "../base/errors.ts";
import type { ReplicaOptions } from "./effect.ts";
import type { Index } from "./message.ts";
import { Silence } from "./silence.ts";

/**
 * - `probe`: the leader doesn't know where the logs match and sends one append at a time to find
 *   out.
 * - `replicate`: the logs match; the leader sends appends without waiting for acknowledgements.
 * - `snapshot`: the leader's log no longer has the next entry; no appends until a snapshot has been
 *   sent.
 */
export type ProgressState = "probe" | "replicate" | "snapshot";

/** How much may be in flight to one follower. */
type InflightLimits = Pick<
  ReplicaOptions,
  "inflightMessagesMax" | "inflightBytesMax"
>;

/**
 * Counts outstanding items and their bytes, for flow control. The items are the appends that a
 * follower hasn't acknowledged, or the entries that a leader hasn't committed. Each item has a log
 * index, and is _settled_ when an acknowledgement or a commit reaches that index.
 */
export class Inflights {
  /** The unsettled items, in order of their indexes. */
  readonly #queue: { index: Index; bytes: number }[] = [];
  /** The size of all unsettled items. */
  #bytes = 0;

  get bytes(): number {
    return this.#bytes;
  }

  /** The number of unsettled items. */
  get count(): number {
    return this.#queue.length;
  }

  /** The size of the last item; 0 if all are settled. */
  get lastBytes(): number {
    return this.#queue.at(-1)?.bytes ?? 0;
  }

  /** Adds an item that is settled once `index` is acknowledged or committed. */
  add(index: Index, bytes: number): void {
    const last = this.#queue.at(-1)?.index ?? 0;
    assert(
      index > last,
      () => `Index ${index} is not above the last one, ${last}`,
    );
    this.#queue.push({ index, bytes });
    this.#bytes += bytes;
  }

  /**
   * Stops counting the appends or entries up to and including `index`, which makes room for more.
   */
  settle(index: Index): void {
    while (this.count > 0 && this.#queue[0]!.index <= index) {
      this.#bytes -= this.#queue.shift()!.bytes;
    }
  }

  /** See `Replica.dump`. */
  dump() {
    return {
      queue: this.#queue.map((item) => ({ ...item })),
      bytes: this.#bytes,
    };
  }
}

/** The leader's state for one follower. */
export class Progress {
  /**
   * True if the follower was in the last majority that committed an entry. A _flush_ makes the
   * leader send its new entries. A _thrifty_ flush saves messages by sending them only to such
   * followers, which is enough to commit (see `isThrifty` in `effect.ts`).
   */
  #isPrompt = true;
  /**
   * True if a read round has begun, and the leader has held back the follower's heartbeat for it.
   */
  #lacksRound = false;
  /**
   * True if the leader had more entries for the follower than it was allowed to send. The follower
   * is then catching up, and even a thrifty flush sends it more.
   */
  #isBehind = false;
  /**
   * The follower's log equals the leader's log, and is durable, up to this index. It never
   * decreases within a term.
   */
  #match: Index = 0;
  /** The next entry to send; always above `match`. */
  #next: Index;
  #state: ProgressState = "probe";
  /** In the state `probe`: true while an append is unanswered, so that no other append is sent. */
  #paused = false;
  /** Ticks since the last message from the follower. */
  readonly #silence: Silence;
  /**
   * The highest commit index that the follower can have learned from appends. A follower commits no
   * further than the end of an append, so the value is limited by the entries sent.
   */
  #commitSent: Index = 0;
  /**
   * If true, the leader sends an append even without new entries. If earlier appends were lost, the
   * follower rejects it. Otherwise, the leader would wait for their acknowledgements forever.
   */
  #mustSendEmpty = false;
  /** Ticks since the last append. */
  #ticksSinceAppend = 0;
  readonly #inflights = new Inflights();
  readonly #limits: InflightLimits;

  constructor(
    next: Index,
    options: { limits: InflightLimits; silentTicks: number },
  ) {
    this.#next = next;
    this.#limits = options.limits;
    this.#silence = new Silence(options.silentTicks);
  }

  get match(): Index {
    return this.#match;
  }
  get next(): Index {
    return this.#next;
  }
  get state(): ProgressState {
    return this.#state;
  }
  get silentTicks(): number {
    return this.#silence.ticks;
  }
  get isPrompt(): boolean {
    return this.#isPrompt;
  }
  get lacksRound(): boolean {
    return this.#lacksRound;
  }
  get isBehind(): boolean {
    return this.#isBehind;
  }

  /** True if no further append with entries may be sent. */
  get isFull(): boolean {
    return this.#inflights.count >= this.#limits.inflightMessagesMax ||
      this.#inflights.bytes >= this.#limits.inflightBytesMax;
  }

  tick(): void {
    this.#silence.tick();
    this.#ticksSinceAppend += 1;
  }

  /** Call for every message from the follower. */
  heard(): void {
    this.#silence.end();
  }

  /** Gives the follower more time, because its messages are known to be late. */
  excuse(electionTicksMin: number): void {
    this.#silence.excuse(electionTicksMin);
  }

  /** Call when a majority has committed an entry, with or without this follower. */
  majorityFormed(includesFollower: boolean): void {
    this.#isPrompt = includesFollower;
  }

  /** Lets even a thrifty flush send entries to the follower, until the next majority forms. */
  makePrompt(): void {
    this.#isPrompt = true;
  }

  /** Call when a read round begins. The follower lacks the round until {@linkcode roundSent}. */
  roundBegan(): void {
    this.#lacksRound = true;
  }

  /** Call when the follower was sent the newest read round. */
  roundSent(): void {
    this.#lacksRound = false;
  }

  /** Call with the leader's last index whenever the leader looks for entries to send. */
  compareWith(lastIndex: Index): void {
    this.#isBehind = this.#next <= lastIndex;
  }

  /**
   * What to send now, given the leader's last index and the commit index that the follower should
   * have: entries, an empty append (for a new commit index, or to detect lost appends), or nothing.
   */
  due(
    lastIndex: Index,
    commit: Index,
  ): "entries" | "empty" | "nothing" {
    if (this.#state === "snapshot") return "nothing";
    if (this.#state === "probe") {
      if (this.#paused) return "nothing";
      return this.#next <= lastIndex ? "entries" : "empty";
    }
    if (this.#next <= lastIndex && !this.isFull) return "entries";
    if (this.#mustSendEmpty) return "empty";
    return Math.min(commit, this.#next - 1) > this.#commitSent
      ? "empty"
      : "nothing";
  }

  /**
   * Call for each append that is sent. `last` is the index of its last entry, or `next - 1` if it
   * has no entries. `commit` is the commit index in the message.
   */
  sent(last: Index, { bytes, commit }: { bytes: number; commit: Index }): void {
    assert(this.#state !== "snapshot", "Append sent while a snapshot is due");
    assert(
      last >= this.#next - 1,
      () => `Append up to ${last} sent, but next is ${this.#next}`,
    );
    this.#mustSendEmpty = false;
    this.#ticksSinceAppend = 0;
    if (this.#state === "probe") {
      // `next` advances only when the append is acknowledged.
      this.#paused = true;
      return;
    }
    if (last >= this.#next) this.#inflights.add(last, bytes);
    this.#next = last + 1;
    this.#commitSent = Math.max(this.#commitSent, Math.min(commit, last));
  }

  /** The follower's log matches up to `index`; returns true if that is further than before. */
  acknowledged(index: Index): boolean {
    if (index < this.#match) return false;
    const isProgress = index > this.#match;
    this.#match = index;
    this.#next = Math.max(this.#next, index + 1);
    if (this.#state === "replicate") this.#inflights.settle(index);
    else if (this.#state === "probe") this.#becomeReplicate();
    return isProgress;
  }

  /**
   * Call when a follower that was waiting for a snapshot has acknowledged an index from which the
   * leader's log can continue. Appends resume.
   */
  caughtUp(): void {
    assert(this.#state === "snapshot", `Caught up while in ${this.#state}`);
    this.#becomeReplicate();
  }

  /**
   * Call when the follower has rejected an append because it lacks the leader's entry at
   * `rejected`. The logs may match at `hint`, so the leader probes there. An outdated rejection is
   * ignored, for example if a later append was acknowledged first.
   */
  rejected(rejected: Index, hint: Index): void {
    if (rejected <= this.#match) return;
    if (this.#state === "replicate") return this.becomeProbe();
    if (this.#state === "snapshot" || this.#next - 1 !== rejected) return;
    this.#next = Math.max(Math.min(rejected, hint + 1), this.#match + 1);
    this.#paused = false;
  }

  /**
   * Call when the follower has replied to a heartbeat. It is reachable, so the leader sends another
   * append in case earlier appends were lost. That happens at most once per tick: otherwise, each
   * of many read rounds would cause an append.
   */
  heartbeatReplied(lastIndex: Index): void {
    if (this.#ticksSinceAppend === 0) return;
    this.#paused = false;
    if (this.#match < lastIndex) this.#mustSendEmpty = true;
  }

  /** Starts probing after the last matching entry. */
  becomeProbe(): void {
    this.#reset("probe");
    this.#next = this.#match + 1;
  }

  /** Stops appends until a snapshot has been sent. */
  becomeSnapshot(): void {
    this.#reset("snapshot");
  }

  /**
   * Call when the transfer of a snapshot up to `index` has succeeded or failed. The leader then
   * waits for a reply from the follower before it probes: the follower may still be installing the
   * snapshot, or may be down.
   */
  snapshotSent(index: Index, ok: boolean): void {
    if (this.#state !== "snapshot") return;
    this.#reset("probe");
    this.#next = ok ? Math.max(this.#match, index) + 1 : this.#match + 1;
    this.#paused = true;
  }

  /** See `Replica.dump`. */
  dump() {
    return {
      isPrompt: this.#isPrompt,
      lacksRound: this.#lacksRound,
      isBehind: this.#isBehind,
      match: this.#match,
      next: this.#next,
      state: this.#state,
      paused: this.#paused,
      silence: this.#silence.dump(),
      commitSent: this.#commitSent,
      mustSendEmpty: this.#mustSendEmpty,
      ticksSinceAppend: this.#ticksSinceAppend,
      inflights: this.#inflights.dump(),
    };
  }

  assertInvariants(): void {
    assert(
      this.#next > this.#match,
      `Next ${this.#next} is not above match ${this.#match}`,
    );
    assert(
      this.#state === "replicate" || this.#inflights.count === 0,
      `${this.#inflights.count} appends in flight in ${this.#state}`,
    );
    assert(
      this.#inflights.count <= this.#limits.inflightMessagesMax,
      `${this.#inflights.count} appends in flight, at most ${this.#limits.inflightMessagesMax}`,
    );
    const { bytes, lastBytes, count } = this.#inflights;
    assert(
      count === 0 || bytes - lastBytes < this.#limits.inflightBytesMax,
      `${bytes} bytes in flight, ${lastBytes} of them in the last append, at most ${this.#limits.inflightBytesMax}`,
    );
  }

  #becomeReplicate(): void {
    this.#reset("replicate");
    this.#next = this.#match + 1;
  }

  #reset(state: ProgressState): void {
    this.#state = state;
    this.#paused = false;
    this.#mustSendEmpty = false;
    this.#commitSent = 0;
    this.#inflights.settle(Infinity);
  }
}
