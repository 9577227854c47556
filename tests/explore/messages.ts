/**
 * Sets of messages in flight to one replica, as small numbers. The network may deliver the messages
 * in any order, or never.
 *
 * @module
 */

import type { Message, Term } from "../../replicate/message.ts";
import type { Role } from "../../replicate/effect.ts";

/** A set of messages. Each message is the event of receiving it. */
interface MessageSet {
  /** Sorted. */
  readonly events: readonly number[];
  /** One bit for each event. */
  readonly bits: Uint32Array;
  /** Known results of {@linkcode Messages.union}, {@linkcode Messages.without} and `current`. */
  readonly unions: Map<number, number>;
  readonly rests: Map<number, number>;
  readonly currents: Map<number, number>;
}

/**
 * How far a replica is, as a number that never decreases. It enters a term as a candidate or as a
 * follower, and a follower can lead only in a later term.
 */
export function stageOf({ term, role }: { term: Term; role: Role }): number {
  return 2 * term + (role === "candidate" || role === "leader" ? 0 : 1);
}

/**
 * The first stage in which a replica ignores the message, and therefore in all later ones. Infinity
 * if a replica responds in every stage.
 */
export function endStage(message: Message): number {
  const { type, term } = message;
  switch (type) {
    case "append":
    case "heartbeat":
    case "snapshot":
    case "vote":
    case "readIndex":
      return Infinity;
    case "appendReply":
    case "appendReject":
    case "heartbeatReply":
    case "transferLeadership":
      return 2 * term + 1;
    case "voteReply":
      if (!message.preVote) return 2 * term + 1;
      // A granted pre-vote has the term after the one that the receiver must be in.
      return message.granted ? 2 * term : 2 * term + 2;
    default:
      return 2 * term + 2;
  }
}

/** All sets of messages. Set 0 is empty. */
export class Messages {
  readonly #sets: MessageSet[] = [];
  readonly #ids = new Map<string, number>();
  /** The {@linkcode endStage} of each message. */
  readonly #endStages: number[] = [];

  constructor() {
    this.setOf([]);
  }

  add(event: number, message: Message): void {
    this.#endStages[event] = endStage(message);
  }

  events(set: number): readonly number[] {
    return this.#sets[set]!.events;
  }

  setOf(events: readonly number[]): number {
    const sorted = [...new Set(events)].sort((a, b) => a - b);
    const text = sorted.join();
    const known = this.#ids.get(text);
    if (known !== undefined) return known;
    this.#ids.set(text, this.#sets.length);
    return this.#sets.push({
      events: sorted,
      bits: bitsOf(sorted),
      unions: new Map(),
      rests: new Map(),
      currents: new Map(),
    }) - 1;
  }

  /** True if the set contains all messages of the other one. */
  includes(set: number, other: number): boolean {
    if (set === other || other === 0) return true;
    const { bits } = this.#sets[set]!;
    const { bits: required } = this.#sets[other]!;
    if (required.length > bits.length) return false;
    for (let i = required.length - 1; i >= 0; i -= 1) {
      if ((required[i]! & ~bits[i]!) !== 0) return false;
    }
    return true;
  }

  union(set: number, other: number): number {
    if (other === 0 || other === set) return set;
    const { events, unions } = this.#sets[set]!;
    let result = unions.get(other);
    if (result === undefined) {
      result = this.setOf([...events, ...this.#sets[other]!.events]);
      unions.set(other, result);
    }
    return result;
  }

  without(set: number, event: number): number {
    const { events, rests } = this.#sets[set]!;
    let result = rests.get(event);
    if (result === undefined) {
      result = this.setOf(events.filter((other) => other !== event));
      rests.set(event, result);
    }
    return result;
  }

  /** Leaves out the messages that their receiver will ignore, given its stage. */
  current(set: number, stage: number): number {
    if (set === 0) return 0;
    const { events, currents } = this.#sets[set]!;
    let result = currents.get(stage);
    if (result === undefined) {
      result = this.setOf(
        events.filter((event) => stage < this.#endStages[event]!),
      );
      currents.set(stage, result);
    }
    return result;
  }
}

function bitsOf(events: readonly number[]): Uint32Array {
  const bits = new Uint32Array(((events.at(-1) ?? -1) >> 5) + 1);
  for (const event of events) bits[event >> 5]! |= 1 << (event & 31);
  return bits;
}
