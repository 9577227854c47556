/**
 * Remembers how a replica in a given state reacts to an event. A search visits millions of states
 * of the cluster, but only thousands of different states of one replica, so it hardly ever has to
 * run the Raft core.
 *
 * @module
 */

import type {
  Configuration,
  Index,
  LogEntry,
  MemberId,
  Term,
} from "../../replicate/message.ts";
import type { CoreMessage, Role } from "../../replicate/effect.ts";
import { must } from "../sim/violation.ts";
import { type Event, Machine, type Setup, type Turn } from "./machine.ts";
import { Messages, stageOf } from "./messages.ts";

/** What the search knows about the state of one replica. */
export interface ReplicaState {
  readonly id: number;
  readonly member: MemberId;
  readonly role: Role;
  readonly term: Term;
  /** See {@linkcode stageOf}. */
  readonly stage: number;
  readonly commit: Index;
  readonly log: Log;
  /** The configuration in effect. */
  readonly configuration: Configuration;
  /** The last term in which this replica has voted for itself. */
  readonly campaigned: Term;
  /** How the replica got into this state: the way to get there again. */
  readonly from: { readonly state: ReplicaState; readonly turn: Turn } | null;
  /** The known reactions, by event and interruption. */
  readonly outcomes: Map<number, Outcome>;
  /** Known results of {@linkcode Steps.replies}, by the set of messages. */
  readonly replies: Map<number, readonly number[]>;
}

/** The entries on a disk. */
export interface Log {
  readonly id: number;
  /** The index of the last entry that is no longer in the log. */
  readonly base: Index;
  readonly entries: readonly LogEntry[];
}

/** What a turn has led to. */
export interface Outcome {
  readonly state: ReplicaState;
  /** The messages sent to each replica, as sets of {@linkcode Messages}. */
  readonly sent: readonly number[];
  readonly syncs: number;
  /** The reads that were started or answered. */
  readonly reads: readonly ReadEvent[];
  /**
   * True if nothing has changed, except for replies to a message. The replies are in flight
   * already, as {@linkcode Steps.replies}.
   */
  readonly isIdle: boolean;
  /**
   * True if the event was a message that the network must not deliver again. The leader would add
   * the same read once more, forever.
   */
  readonly isReadRequest: boolean;
}

/** `index` is where a read was answered; null for one that was started. */
export interface ReadEvent {
  readonly id: number;
  readonly index: Index | null;
}

/** More syncs than any turn needs. */
const SYNCS_MAX = 8;
/** More events than any search has. */
const EVENTS_MAX = 2 ** 20;

/** All states that a replica was seen in, and its reactions. */
export class Steps {
  readonly messages = new Messages();
  /** How often the Raft core was really run. */
  runs = 0;
  /** The machine that ran last, and its state. Most events don't change it. */
  #last: { readonly state: ReplicaState; readonly machine: Machine } | null =
    null;
  readonly #members: readonly MemberId[];
  readonly #setup: Setup;
  readonly #states = new Map<string, ReplicaState>();
  readonly #byId: ReplicaState[] = [];
  readonly #logs = new Map<string, Log>();
  readonly #events: Event[] = [];
  readonly #eventIds = new Map<string, number>();
  /** Events that consist of two messages, by both of them. */
  readonly #pairs = new Map<number, number>();

  constructor(members: readonly MemberId[], setup: Setup) {
    this.#members = members;
    this.#setup = setup;
  }

  /** The number of different states that a replica was seen in. */
  get count(): number {
    return this.#byId.length;
  }

  state(id: number): ReplicaState {
    return this.#byId[id]!;
  }

  event(id: number): Event {
    return this.#events[id]!;
  }

  /** A small number for the event. */
  eventId(event: Event): number {
    const text = JSON.stringify(event);
    const known = this.#eventIds.get(text);
    if (known !== undefined) return known;
    const id = this.#events.push(event) - 1;
    this.#eventIds.set(text, id);
    if (event.type === "receive" && event.messages.length === 1) {
      this.messages.add(id, event.messages[0]!);
    }
    return id;
  }

  /** The event of receiving two messages in one turn, or a single one if they are the same. */
  pair(first: number, second: number): number {
    if (first === second) return first;
    const key = first * EVENTS_MAX + second;
    let id = this.#pairs.get(key);
    if (id === undefined) {
      const messages = [first, second].flatMap((at) => {
        const event = this.event(at);
        return event.type === "receive" ? event.messages : [];
      });
      id = this.eventId({ type: "receive", messages });
      this.#pairs.set(key, id);
    }
    return id;
  }

  /** A replica with an empty disk. */
  first(member: MemberId): ReplicaState {
    return this.#intern(new Machine(member, this.#setup), null);
  }

  /** The reaction of a replica in this state. Throws if it breaks a rule. */
  step(state: ReplicaState, event: number, crashBeforeSync = 0): Outcome {
    const key = event * SYNCS_MAX + crashBeforeSync;
    let outcome = state.outcomes.get(key);
    if (outcome === undefined) {
      outcome = this.#run(state, { event: this.event(event), crashBeforeSync });
      state.outcomes.set(key, outcome);
    }
    return outcome;
  }

  /**
   * Everything that a replica in this state replies to a set of messages without changing its
   * state, as a set for each receiver.
   */
  replies(state: ReplicaState, inbox: number): readonly number[] {
    let replies = state.replies.get(inbox);
    if (replies === undefined) {
      const all = this.#members.map(() => 0);
      for (const event of this.messages.events(inbox)) {
        const outcome = this.#stepIfAllowed(state, event);
        if (outcome === null || !outcome.isIdle) continue;
        for (const [i, set] of outcome.sent.entries()) {
          all[i] = this.messages.union(all[i]!, set);
        }
      }
      replies = all;
      state.replies.set(inbox, replies);
    }
    return replies;
  }

  /** Null if the reaction breaks a rule. The search finds that when it tries the event. */
  #stepIfAllowed(state: ReplicaState, event: number): Outcome | null {
    try {
      return this.step(state, event);
    } catch {
      return null;
    }
  }

  /** A machine in this state, which repeats everything that led there. */
  machine(state: ReplicaState): Machine {
    const turns: Turn[] = [];
    for (let at = state; at.from !== null; at = at.from.state) {
      turns.push(at.from.turn);
    }
    const machine = new Machine(state.member, this.#setup);
    for (const turn of turns.reverse()) machine.perform(turn);
    return machine;
  }

  #run(state: ReplicaState, turn: Turn): Outcome {
    this.runs += 1;
    const machine = this.#last?.state === state
      ? this.#last.machine
      : this.machine(state);
    this.#last = null;
    machine.perform(turn);
    const next = this.#intern(machine, { state, turn });
    this.#last = { state: next, machine };
    checkOwnTerm(state, next);
    const messages = machine.sent as readonly CoreMessage[];
    const sent = this.#members.map((member) =>
      this.messages.setOf(
        messages.filter(({ to }) => to === member).map((message) =>
          this.eventId({ type: "receive", messages: [message] })
        ),
      )
    );
    const { event } = turn;
    const reads = readEvents(machine, event);
    const isMessage = event.type === "receive";
    return {
      state: next,
      sent,
      syncs: machine.syncs,
      reads,
      isIdle: next === state && reads.length === 0 &&
        (messages.length === 0 || isMessage),
      isReadRequest: isMessage && event.messages[0]!.type === "readIndex",
    };
  }

  #intern(machine: Machine, from: ReplicaState["from"]): ReplicaState {
    const text = machine.text();
    const known = this.#states.get(text);
    if (known !== undefined) return known;
    const { id: member, role, term, commit, firstIndex, configuration } =
      machine.replica;
    const state: ReplicaState = {
      id: this.#byId.length,
      member,
      role,
      term,
      stage: stageOf(machine.replica),
      commit,
      log: this.#log(firstIndex - 1, machine.log),
      configuration,
      campaigned: machine.campaigned,
      from,
      outcomes: new Map(),
      replies: new Map(),
    };
    this.#states.set(text, state);
    this.#byId.push(state);
    return state;
  }

  #log(base: Index, entries: readonly LogEntry[]): Log {
    const text = JSON.stringify([base, entries]);
    let log = this.#logs.get(text);
    if (log === undefined) {
      log = { id: this.#logs.size, base, entries };
      this.#logs.set(text, log);
    }
    return log;
  }
}

/** A leader commits entries by counting copies only in its own term (Raft paper, 5.4.2). */
function checkOwnTerm(before: ReplicaState, after: ReplicaState): void {
  const { member, role, term, commit, log } = after;
  if (role !== "leader" || before.term !== term || before.role !== role) return;
  if (commit === before.commit) return;
  const entryTerm = log.entries[commit - log.base - 1]?.term;
  must(
    entryTerm === term,
    "commits by counting only in the current term",
    () =>
      `${member} leads in term ${term} and commits ${commit} of term ${entryTerm}`,
  );
}

function readEvents({ effects }: Machine, event: Event): ReadEvent[] {
  const events: ReadEvent[] = event.type === "read"
    ? [{ id: event.id, index: null }]
    : [];
  for (const effect of effects) {
    if (effect.type !== "readReady") continue;
    events.push({ id: effect.id, index: effect.index });
  }
  return events;
}
