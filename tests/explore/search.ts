/**
 * Visits every state that a cluster of three replicas can reach within the limits of a scenario, in
 * order of the number of events. So the first violation has a short trace.
 *
 * A state consists of the three replicas, the messages in flight, the past, and how many events of
 * each kind are left.
 *
 * A replica can crash between two events, and before each sync of its disk, after messages of the
 * same Ready cycle have left. It can forget its leader at any time. The search keeps the contract
 * in `replicate/effect.ts`, and leaves out:
 *
 * - long cycles: a cycle handles one event, or two messages in the scenario `turns`
 * - limits: appends contain one entry, flow control never begins, and followers learn the commit
 *   index only from heartbeats and later appends
 * - requests for a read index that arrive twice, and a leadership transfer that takes too long
 *
 * Each scenario limits the timeouts, crashes, proposals, reads and changes of the members. If a
 * scenario is reported as complete, these rules hold in every run within its bounds:
 *
 * - A term has at most one leader, which has every committed entry. Only candidates raise terms.
 * - Committed entries never change, and are on the disks of a majority.
 * - Votes and acknowledgements are on disk before they are sent.
 * - Reads see every write that was committed before they began.
 * - No assertion of the core fails, and no message is mistaken for a hostile message.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { must } from "../sim/violation.ts";
import type { Turn } from "./machine.ts";
import { Pasts } from "./past.ts";
import {
  ALLOWED_MAX,
  eventsOf,
  type Kind,
  KINDS,
  MEMBERS,
  type Scenario,
  setupOf,
} from "./scenarios.ts";
import { KEYS, StateTable, WIDTH } from "./state_table.ts";
import { type Log, type Outcome, type ReplicaState, Steps } from "./steps.ts";

/** Positions in a row, after the states of the replicas. The messages to each replica are last. */
const PAST = 3;
const LEFT = 4;
const MESSAGES = KEYS;
/** Bits per kind in the number of events that are left. */
const LEFT_BITS = 3;
/** One crash in that number. */
const CRASH = 1 << KINDS.indexOf("crash") * LEFT_BITS;

/** More different logs than any search has. */
const LOGS_MAX = 2 ** 20;

/** When to stop, unless all states have been visited. */
export interface SearchLimits {
  /** The number of events in a run. */
  readonly depth: number;
  readonly states: number;
}

/** What a search has found. */
export interface Result {
  readonly states: number;
  /** The number of events that were explored completely. */
  readonly depth: number;
  /** True if no other state can be reached within the limits of the scenario. */
  readonly isComplete: boolean;
  readonly replicaStates: number;
  readonly coreRuns: number;
  /** The states in which something was committed since the start. */
  readonly committed: number;
  readonly violation: { readonly error: Error; readonly trace: Trace } | null;
}

/** The turns that lead to a violation. */
export type Trace = readonly { readonly state: ReplicaState; turn: Turn }[];

/** One step from a state: a turn of one replica. */
interface Move {
  readonly member: number;
  readonly event: number;
  readonly crashBeforeSync: number;
}

/** The search of one scenario. */
export class Search {
  readonly #scenario: Scenario;
  readonly #steps: Steps;
  readonly #pasts = new Pasts();
  readonly #table = new StateTable((set, other) =>
    this.#steps.messages.includes(set, other)
  );
  /** The events of each kind at each member, by the number that is left. */
  readonly #events: readonly (readonly (readonly number[])[])[][];
  /** Pairs of logs that were compared. */
  readonly #compared = new Set<number>();
  readonly #row = new Uint32Array(WIDTH);
  readonly #next = new Uint32Array(WIDTH);
  #committedAtStart = 0;
  /** The move being tried, for the trace of a violation. */
  #move: Move = { member: 0, event: 0, crashBeforeSync: 0 };
  /** What to do with `#next`. */
  #visit: () => void = () => {};

  constructor(scenario: Scenario) {
    this.#scenario = scenario;
    this.#steps = new Steps(MEMBERS, setupOf(scenario));
    this.#events = KINDS.map((kind) =>
      MEMBERS.map((member) =>
        Array.from(
          { length: ALLOWED_MAX + 1 },
          (_, left) =>
            eventsOf(kind, { scenario, member, left }).map((event) =>
              this.#steps.eventId(event)
            ),
        )
      )
    );
  }

  run(limits: SearchLimits): Result {
    const table = this.#table;
    let position = 0;
    let depth = 0;
    let committed = 0;
    let error = errorOf(() => this.#start());
    this.#visit = () => table.add(this.#next, position);
    for (; depth < limits.depth && error === null; depth += 1) {
      const end = table.size;
      if (position === end) break;
      for (; position < end && table.size < limits.states; position += 1) {
        table.read(position, this.#row);
        if (this.#pasts.committed(this.#row[PAST]!) > this.#committedAtStart) {
          committed += 1;
        }
        if (table.isCovered(position)) continue;
        error = errorOf(() => this.#expand());
        if (error !== null) break;
      }
      if (table.size >= limits.states) break;
    }
    return {
      states: table.size,
      depth,
      isComplete: error === null && position === table.size,
      replicaStates: this.#steps.count,
      coreRuns: this.#steps.runs,
      committed,
      violation: error === null
        ? null
        : { error, trace: this.#trace(position, this.#move) },
    };
  }

  /** The reactions of the replicas, which a trace repeats. */
  get steps(): Steps {
    return this.#steps;
  }

  /** Adds the first state. */
  #start(): void {
    const row = this.#row;
    for (const [i, member] of MEMBERS.entries()) {
      row[i] = this.#steps.first(member).id;
    }
    row.fill(0, PAST);
    if (this.#scenario.isElected) this.#elect();
    let left = 0;
    for (const [i, kind] of KINDS.entries()) {
      const allowed = this.#scenario.allowed[kind] ?? 0;
      assert(allowed <= ALLOWED_MAX, `${kind} is allowed ${allowed} times`);
      left |= allowed << i * LEFT_BITS;
    }
    row[LEFT] = left;
    row.fill(0, MESSAGES);
    this.#committedAtStart = this.#pasts.committed(row[PAST]!);
    this.#table.add(row, 0);
  }

  /** Makes the first member the leader, and tells the others what it has committed. */
  #elect(): void {
    this.#visit = () => this.#row.set(this.#next);
    for (const kind of ["timeout", "heartbeat"] as const) {
      const event = this.#steps.eventId({ type: kind });
      this.#try({ member: 0, event, crashBeforeSync: 0 }, 0);
      this.#deliverAll();
    }
  }

  #deliverAll(): void {
    const { messages } = this.#steps;
    for (let member = 0; member < MEMBERS.length; member += 1) {
      const [event] = messages.events(this.#row[MESSAGES + member]!);
      if (event === undefined) continue;
      this.#try({ member, event, crashBeforeSync: 0 }, 0);
      const rest = messages.without(this.#row[MESSAGES + member]!, event);
      this.#row[MESSAGES + member] = rest;
      member = -1;
    }
  }

  /** Tries everything that can happen in the state `#row`. */
  #expand(): void {
    const left = this.#row[LEFT]!;
    for (let member = 0; member < MEMBERS.length; member += 1) {
      const inbox = this.#steps.messages.events(this.#row[MESSAGES + member]!);
      for (const first of inbox) {
        for (const second of this.#scenario.pairs ? inbox : [first]) {
          const event = this.#steps.pair(first, second);
          this.#tryAll(member, { event, left, mayCrash: true });
        }
      }
      const { role } = this.#steps.state(this.#row[member]!);
      for (const [i, kind] of KINDS.entries()) {
        const count = (left >> i * LEFT_BITS) & ALLOWED_MAX;
        if (count === 0 || !isPossible(kind, role === "leader")) continue;
        const rest = left - (1 << i * LEFT_BITS);
        for (const event of this.#events[i]![member]![count]!) {
          this.#tryAll(member, {
            event,
            left: rest,
            mayCrash: kind !== "crash",
          });
        }
      }
    }
  }

  /** Tries an event without a crash and, if a crash is left, with a crash before each sync. */
  #tryAll(
    member: number,
    { event, left, mayCrash }: {
      event: number;
      left: number;
      mayCrash: boolean;
    },
  ): void {
    const outcome = this.#try({ member, event, crashBeforeSync: 0 }, left);
    if (!mayCrash || (left & CRASH * ALLOWED_MAX) === 0 || outcome.isIdle) {
      return;
    }
    for (let sync = 1; sync <= outcome.syncs; sync += 1) {
      this.#try({ member, event, crashBeforeSync: sync }, left - CRASH);
    }
  }

  /** Performs a turn from `#row`, checks it, and passes the state after it to `#visit`. */
  #try(move: Move, left: number): Outcome {
    this.#move = move;
    const { member, event, crashBeforeSync } = move;
    const row = this.#row;
    const next = this.#next;
    const before = this.#steps.state(row[member]!);
    const outcome = this.#steps.step(before, event, crashBeforeSync);
    if (outcome.isIdle) return outcome;
    const { state } = outcome;
    next.set(row);
    next[member] = state.id;
    next[LEFT] = left;
    next[PAST] = this.#pasts.after(row[PAST]!, outcome);
    if (outcome.isReadRequest) {
      const inbox = next[MESSAGES + member]!;
      next[MESSAGES + member] = this.#steps.messages.without(inbox, event);
    }
    this.#send(outcome.sent);
    if (state !== before) {
      this.#send(this.#steps.replies(state, next[MESSAGES + member]!));
      this.#check(before, state);
    }
    this.#visit();
    return outcome;
  }

  /**
   * Adds messages to `#next`, and everything that is replied to messages in flight without a change
   * of state. So states don't differ just because of such replies.
   */
  #send(sent: readonly number[]): void {
    const next = this.#next;
    const { messages } = this.#steps;
    let unsettled = 0;
    for (let i = 0; i < MEMBERS.length; i += 1) {
      const before = next[MESSAGES + i]!;
      const { stage } = this.#steps.state(next[i]!);
      const all = messages.current(messages.union(before, sent[i]!), stage);
      next[MESSAGES + i] = all;
      if (all !== before) unsettled |= 1 << i;
    }
    for (let i = 0; i < MEMBERS.length; i += 1) {
      if ((unsettled & 1 << i) === 0) continue;
      const state = this.#steps.state(next[i]!);
      this.#send(this.#steps.replies(state, next[MESSAGES + i]!));
    }
  }

  /** Checks the rules that concern several replicas at once, after one has changed. */
  #check(before: ReplicaState, after: ReplicaState): void {
    const past = this.#next[PAST]!;
    const isCommitted = past !== this.#row[PAST] &&
      this.#pasts.committed(past) > this.#pasts.committed(this.#row[PAST]!);
    if (isCommitted) {
      const replicas = [0, 1, 2].map((i) => this.#steps.state(this.#next[i]!));
      this.#pasts.checkDurable(past, { turn: [before, after], replicas });
    }
    if (before.log === after.log) return;
    for (let i = 0; i < MEMBERS.length; i += 1) {
      const { log } = this.#steps.state(this.#next[i]!);
      const pair = log.id * LOGS_MAX + after.log.id;
      if (log === after.log || this.#compared.has(pair)) continue;
      checkMatch(log, after.log);
      this.#compared.add(pair);
    }
  }

  /** The turns from the start to a state, and one more. */
  #trace(position: number, last: Move): Trace {
    const trace: Trace[number][] = [];
    const add = ({ member, event, crashBeforeSync }: Move) =>
      trace.push({
        state: this.#steps.state(this.#row[member]!),
        turn: { event: this.#steps.event(event), crashBeforeSync },
      });
    // Without any state, the election before the start has failed.
    if (this.#table.size > 0) this.#table.read(position, this.#row);
    add(last);
    const child = new Uint32Array(WIDTH);
    for (let at = position; at > 0; at = this.#table.parent(at)) {
      this.#table.read(at, child);
      this.#table.read(this.#table.parent(at), this.#row);
      let move: Move | null = null;
      this.#visit = () => {
        if (this.#next.every((value, i) => value === child[i])) {
          move ??= this.#move;
        }
      };
      this.#expand();
      assert(move !== null, "A state can't be reached from its parent");
      add(move);
    }
    return trace.reverse();
  }
}

/** Runs a function and returns the error that it throws, if any. */
function errorOf(run: () => void): Error | null {
  try {
    run();
    return null;
  } catch (error) {
    assert(error instanceof Error, "Something other than an error was thrown");
    return error;
  }
}

function isPossible(kind: Kind, isLeader: boolean): boolean {
  return isLeader || kind === "timeout" || kind === "crash" ||
    kind === "read" || kind === "compact";
}

/** Log matching: logs are equal up to the last entry with equal terms (Raft paper, 5.3). */
function checkMatch(a: Log, b: Log): void {
  let mustMatch = false;
  const first = Math.max(a.base, b.base) + 1;
  const last = Math.min(a.base + a.entries.length, b.base + b.entries.length);
  for (let index = last; index >= first; index -= 1) {
    const entry = a.entries[index - a.base - 1]!;
    const other = b.entries[index - b.base - 1]!;
    if (entry.term === other.term) mustMatch = true;
    must(
      !mustMatch || JSON.stringify(entry) === JSON.stringify(other),
      "log matching",
      () => `${JSON.stringify(entry)} and ${JSON.stringify(other)}`,
    );
  }
}
