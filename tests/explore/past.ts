/**
 * What has happened in a run so far, as far as the rules for whole runs need it. These are the
 * rules of the simulator (`tests/sim/checks/`), for states that are compared instead of runs that
 * are followed.
 *
 * @module
 */

import { hasQuorum } from "../../replicate/members.ts";
import type {
  Index,
  LogEntry,
  MemberId,
  Term,
} from "../../replicate/message.ts";
import { must } from "../sim/violation.ts";
import type { Log, Outcome, ReplicaState } from "./steps.ts";

/** The past of a state. */
interface Facts {
  /** The entries that any replica has committed, from the first one on. */
  readonly committed: readonly LogEntry[];
  /** The leader of each term, by term. */
  readonly leaders: readonly (MemberId | null)[];
  /** The last term in which a replica has campaigned. */
  readonly campaigned: Term;
  /** How much was committed when each pending read began, by its id. */
  readonly reads: readonly (Index | null)[];
}

interface Past extends Facts {
  /** Known results of {@linkcode Pasts.after}, by the state of the replica after a turn. */
  readonly next: Map<number, number>;
}

/** All different pasts, as small numbers. Past 0 belongs to a new cluster. */
export class Pasts {
  readonly #pasts: Past[] = [];
  readonly #ids = new Map<string, number>();

  constructor() {
    this.#intern({ committed: [], leaders: [], campaigned: 0, reads: [] });
  }

  /** The number of different pasts. */
  get count(): number {
    return this.#pasts.length;
  }

  /** The number of committed entries. */
  committed(past: number): Index {
    return this.#pasts[past]!.committed.length;
  }

  /** Adds a turn of a replica. Throws if the turn breaks a rule. */
  after(past: number, outcome: Outcome): number {
    const { state, reads } = outcome;
    const known = this.#pasts[past]!;
    if (reads.length > 0) {
      const started = withStarted(known, reads);
      return this.#intern(withAnswered(withState(started, state), reads));
    }
    let next = known.next.get(state.id);
    if (next === undefined) {
      next = this.#intern(withState(known, state));
      known.next.set(state.id, next);
    }
    return next;
  }

  /**
   * Checks that a majority has the last committed entry on disk. A turn may have committed it under
   * the configuration before or after the turn.
   */
  checkDurable(
    past: number,
    { turn, replicas }: {
      turn: readonly [before: ReplicaState, after: ReplicaState];
      replicas: readonly ReplicaState[];
    },
  ): void {
    const entry = this.#pasts[past]!.committed.at(-1)!;
    const isHeld = (member: MemberId) =>
      replicas.some((at) => at.member === member && contains(at.log, entry));
    must(
      turn.some((at) => hasQuorum(at.configuration, isHeld)),
      "durable on a majority before committed",
      () =>
        `${
          turn[1].member
        } committed ${entry.index} of term ${entry.term}, which is durable ` +
        `only on ${
          replicas.map((at) => at.member).filter(isHeld).join(" ") ||
          "no member"
        }`,
    );
  }

  #intern({ committed, leaders, campaigned, reads }: Facts): number {
    const facts = { committed, leaders, campaigned, reads };
    const text = JSON.stringify(facts);
    const known = this.#ids.get(text);
    if (known !== undefined) return known;
    this.#ids.set(text, this.#pasts.length);
    return this.#pasts.push({ ...facts, next: new Map() }) - 1;
  }
}

/** True if the log, or the state that replaced its beginning, contains the entry. */
function contains({ base, entries }: Log, { index, term }: LogEntry): boolean {
  return index <= base || entries[index - base - 1]?.term === term;
}

function withState(past: Facts, state: ReplicaState): Facts {
  const campaigned = Math.max(past.campaigned, state.campaigned);
  must(
    state.term <= campaigned,
    "only candidates raise terms",
    () =>
      `${state.member} is in term ${state.term}, but no node campaigned after term ${campaigned}`,
  );
  return {
    leaders: withLeader(past, state),
    committed: withCommitted(past, state),
    campaigned,
    reads: past.reads,
  };
}

/** Election safety and leader completeness (Raft paper, figure 3). */
function withLeader(
  { leaders, committed }: Facts,
  { member, role, term, log }: ReplicaState,
): Facts["leaders"] {
  if (role !== "leader") return leaders;
  const known = leaders[term] ?? null;
  must(
    known === null || known === member,
    "one leader per term",
    () => `${known} and ${member} lead in term ${term}`,
  );
  if (known !== null) return leaders;
  const last = committed.at(-1);
  // A leader elected by late votes may lack entries of later terms; it will step down soon.
  must(
    last === undefined || last.term > term || contains(log, last),
    "leader completeness",
    () =>
      `${member} leads in term ${term} without the committed entry ${last?.index} of term ` +
      last?.term,
  );
  return Array.from(
    { length: Math.max(leaders.length, term + 1) },
    (_, at) => at === term ? member : leaders[at] ?? null,
  );
}

/** A committed entry never changes (Raft paper, 5.3). */
function withCommitted(
  { committed }: Facts,
  { member, commit, log: { base, entries } }: ReplicaState,
): Facts["committed"] {
  for (let index = base + 1; index <= commit; index += 1) {
    const entry = entries[index - base - 1]!;
    const other = committed[index - 1] ?? entry;
    must(
      entry.term === other.term,
      "log matching",
      () =>
        `${member} committed ${index} of term ${entry.term}, others of term ${other.term}`,
    );
  }
  if (commit <= committed.length) return committed;
  return [
    ...committed,
    ...entries.slice(committed.length - base, commit - base),
  ];
}

/** Notes how much was committed when the reads began. */
function withStarted(past: Facts, events: Outcome["reads"]): Facts {
  const reads = [...past.reads];
  for (const { id, index } of events) {
    if (index === null) reads[id] = past.committed.length;
  }
  return { ...past, reads: Array.from(reads, (index) => index ?? null) };
}

/** A read sees every write that was committed before it began. */
function withAnswered(
  past: Facts,
  events: Outcome["reads"],
): Facts {
  const reads = [...past.reads];
  for (const { id, index } of events) {
    if (index === null) continue;
    const start = reads[id] ?? 0;
    must(
      index >= start,
      "no stale read",
      () =>
        `read ${id} sees the state at ${index}, but ${start} was committed before it began`,
    );
    reads[id] = null;
  }
  return { ...past, reads };
}
