/**
 * Notices if the replicas have different data. Raft can't: it compares only the index and the term
 * of log entries. Two different entries can have the same index and term if older copies of data
 * directories were restored while a node with newer data was down.
 *
 * So the replicas regularly send each other the hash of their state. All of them send the hash
 * after the same log entry, which the leader chooses, so the hashes differ only if the data does:
 *
 * ```text
 *   leader        hash after entry 70 ─▶ all
 *   others                               hash after entry 70 ─▶ all
 *   all           compare, as soon as a majority has sent the same hash
 *   leader        hash after entry 95 ─▶ all: without such a majority by now, it is undecided
 * ```
 *
 * A replica that differs from the majority serves no requests. An operator must start its repair,
 * because it may have the only copy of a write. If no majority agrees, the leader's data is served.
 *
 * @module
 */

import type { Role } from "../../replicate/effect.ts";
import { hasQuorum, isVoter, membersOf } from "../../replicate/members.ts";
import type {
  Configuration,
  Index,
  MemberId,
  Message,
  Term,
} from "../../replicate/message.ts";

/** Every this many ticks, the leader chooses an entry after which the replicas compare hashes. */
const CHECK_TICKS = 40;

/** How the data of a replica compares with the data of the voters. */
export type StateVerdict =
  /** A majority has the same data. */
  | "same"
  /** A majority has the same data, and this replica has other data. */
  | "minority"
  /** A voter has other data, and no majority has the same. */
  | "undecided";

/** The hash of a replica's state after a log entry. */
interface StateHash {
  readonly index: Index;
  readonly hash: number;
}

/**
 * Compares the hash of a replica's state with the hashes that the voters had after the same entry.
 * Null if all known hashes agree, but they are too few for a majority.
 *
 * A faulty member may send any hash. So one hash counts as one vote, and it takes a majority to
 * declare the data of a replica wrong.
 */
export function compareHashes(
  own: number,
  { configuration, hashes }: {
    readonly configuration: Configuration;
    readonly hashes: ReadonlyMap<MemberId, number>;
  },
): StateVerdict | null {
  const isMajority = (hash: number) =>
    hasQuorum(configuration, (id) => hashes.get(id) === hash);
  if (isMajority(own)) return "same";
  const different = [...hashes.values()].filter((hash) => hash !== own);
  if (different.some(isMajority)) return "minority";
  return different.length > 0 ? "undecided" : null;
}

/** The replica whose state is compared. */
export interface CheckedReplica {
  readonly member: MemberId;
  readonly configuration: Configuration;
  readonly core: {
    readonly role: Role;
    readonly leader: MemberId | null;
    readonly term: Term;
  };
  readonly store: {
    readonly appliedIndex: Index;
    readonly recentHashes: { after(index: Index): number | null };
  };
}

/** Exchanges hashes with the other replicas. */
export class StateCheck {
  /**
   * The index of the entry after which this replica must send its hash; null once it has sent it.
   */
  #dueIndex: Index | null = null;
  /** The hash that this replica has sent last. */
  #own: StateHash | null = null;
  /** The hash that each voter has sent last. */
  readonly #others = new Map<MemberId, StateHash>();
  /**
   * The number of calls of {@linkcode tick}. The group's own count can advance by several ticks
   * between two calls, and could skip the multiples of `CHECK_TICKS`.
   */
  #ticks = 0;
  #verdict: StateVerdict;
  #isDiverged: boolean;
  /**
   * The voters whose hash has differed from the hash of a majority, and hasn't been the same since.
   */
  readonly #outvoted = new Set<MemberId>();
  readonly #onChange: () => void;

  /**
   * `onChange` is called when {@linkcode verdict} or {@linkcode isDiverged} has changed.
   * `wasOutvoted` is true if the last verdict that the replica has saved was "minority". Without
   * that flag, the replica would serve its wrong data again after a restart.
   */
  constructor(onChange: () => void = () => {}, { wasOutvoted = false } = {}) {
    this.#verdict = wasOutvoted ? "minority" : "same";
    this.#isDiverged = wasOutvoted;
    this.#onChange = onChange;
  }

  /**
   * True if this replica must not serve clients, because its data differs from the data of a
   * majority. If no majority agrees, the leader's data counts as right. All clients then see the
   * same data, and a follower can't stop the group with a false hash.
   */
  get isDiverged(): boolean {
    return this.#isDiverged;
  }

  /** True if another voter is known to have wrong data. */
  isOutvoted(member: MemberId): boolean {
    return this.#outvoted.has(member);
  }

  /**
   * True if another voter's hash after the entry at `index` has arrived, and either equals this
   * replica's hash or has led to a verdict. An idle group stops exchanging hashes, so its leader
   * first waits for this comparison. Otherwise, a difference could stay undetected.
   */
  hasCompared(member: MemberId, index: Index): boolean {
    const other = this.#others.get(member);
    return other?.index === index &&
      (other.hash === this.#own?.hash || this.#outvoted.has(member) ||
        this.#verdict !== "same");
  }

  /** The last result. It stays the same while too few other replicas are running. */
  get verdict(): StateVerdict {
    return this.#verdict;
  }

  /** Takes another voter's hash. A hash from the leader also names the next entry to compare. */
  receive(
    { from, index, hash }: Message & { type: "stateHash" },
    replica: CheckedReplica,
  ): void {
    if (!isVoter(replica.configuration, from)) return;
    if (from === replica.core.leader) this.#next(index, replica);
    this.#others.set(from, { index, hash });
    this.#compare(replica, { isFinal: false });
  }

  /** Call on each tick. */
  tick(replica: CheckedReplica, send: (message: Message) => void): void {
    const { member: from, configuration, core, store } = replica;
    if (++this.#ticks % CHECK_TICKS === 0 && core.role === "leader") {
      this.#next(store.appliedIndex, replica);
    }
    const index = this.#dueIndex;
    const hash = index === null ? null : store.recentHashes.after(index);
    if (index === null || hash === null) return;
    this.#dueIndex = null;
    this.#own = { index, hash };
    const { term } = core;
    for (const to of membersOf(configuration)) {
      if (to !== from) send({ type: "stateHash", from, to, term, index, hash });
    }
    this.#compare(replica, { isFinal: false });
  }

  /** Ends the current comparison, and begins the next, of the hashes after the entry at `index`. */
  #next(index: Index, replica: CheckedReplica): void {
    this.#dueIndex = index;
    this.#compare(replica, { isFinal: true });
  }

  /**
   * Updates the verdict from the hashes that have arrived. `isFinal` is true if no more hashes are
   * expected for this entry. Only then can the verdict become "undecided".
   */
  #compare(
    { member, configuration, core }: CheckedReplica,
    { isFinal }: { isFinal: boolean },
  ): void {
    const own = this.#own;
    if (own === null) return;
    const hashes = new Map([[member, own.hash]]);
    for (const [id, other] of this.#others) {
      if (!isVoter(configuration, id)) {
        this.#others.delete(id);
        this.#outvoted.delete(id);
      } else if (other.index === own.index) hashes.set(id, other.hash);
    }
    const verdict = compareHashes(own.hash, { configuration, hashes });
    if (verdict === null) return;
    if (verdict === "undecided") {
      // A majority may be missing only because a replica is down. If an earlier majority has
      // already decided who is wrong, that verdict stands.
      const isNews = [...hashes].some(([id, hash]) =>
        hash !== own.hash && !this.#outvoted.has(id)
      );
      if (!isFinal || !isNews || this.#verdict === "minority") return;
    } else {
      for (const [id, hash] of hashes) {
        if (verdict === "same" && hash !== own.hash) this.#outvoted.add(id);
        else this.#outvoted.delete(id);
      }
    }
    const leaderHash = hashes.get(core.leader ?? member) ?? own.hash;
    const isDiverged = verdict === "minority" ||
      (verdict === "undecided" && leaderHash !== own.hash);
    if (verdict === this.#verdict && isDiverged === this.#isDiverged) return;
    this.#verdict = verdict;
    this.#isDiverged = isDiverged;
    this.#onChange();
  }
}
