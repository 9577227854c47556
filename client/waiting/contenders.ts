/**
 * When several updates or transactions of one client have had a conflict on the same key or range,
 * they wait in a queue here, and try again one at a time. If they all tried again at once, only one
 * would succeed in each round, and n calls would need n² / 2 attempts.
 *
 * ```text
 *   first attempt ─▶ conflict ─▶ wait ─▶ next attempt ─▶ done: wake the oldest waiting call
 * ```
 *
 * The queue only decides how long a call pauses, and promises no order. If no call of the queue
 * ends for half of the time that a waiting call has left, that call takes the place of the running
 * call. So a function of the program that hangs, or that itself updates the key, makes no other
 * call fail.
 *
 * Updates usually avoid conflicts in a queue of their own (`update_queue.ts`). An update waits here
 * only if it has left that queue, or if it lets the calls that wait here go first.
 *
 * @module
 */

import { overlap, type Span } from "../calls/span.ts";
import type { Deadline } from "../transport/deadline.ts";
import type { LineClient } from "../transport/line.ts";
import { Slots, type Ticket } from "../transport/slots.ts";

/**
 * What an attempt has both read and written. Of concurrent attempts that share such a key or range,
 * only one can commit.
 *
 * @internal
 */
export interface Contested {
  /**
   * The names of the keys that the attempt has read and written. A key that it has only read
   * counts, too, while its client has an update of that key in progress. Otherwise, a series of
   * such updates could make every attempt fail, because those updates let only the calls that wait
   * here for that key go first.
   */
  readonly keys: readonly string[];
  /** The ranges that the attempt has read, and whose answers its own writes change. */
  readonly ranges?: readonly ContestedRange[];
}

/** A range of keys, or of the positions in an index. @internal */
export interface ContestedRange extends Span {
  /** Identifies the index. */
  readonly index?: string;
}

/**
 * Finding the queue of a range takes a loop over all queues, so a call waits only for its first
 * ranges.
 */
const RANGES_MAX = 100;

/** The calls that have had a conflict on one key, or on overlapping ranges, and have not ended. */
interface ConflictQueue {
  /** Its one slot belongs to the call that may try again now. */
  readonly slots: Slots;
  /** The contested range of that call; undefined in the queue of a key. */
  range?: ContestedRange | undefined;
}

/**
 * The queues of one client, by the name of their key, or by a name that begins with `RANGE_MARK`.
 *
 * @internal
 */
export type ConflictQueues = Map<string, ConflictQueue>;

/** The names of keys have one byte for each character, so none of them has this character. */
const RANGE_MARK = "\u0100";

/** One update or transaction, which may take several attempts. @internal */
export class Contender {
  readonly #queues: ConflictQueues;
  readonly #deadline: Deadline;
  readonly #client: LineClient;
  /** The names of the queues that this call has joined, sorted. */
  #names: readonly string[] = [];
  /** The contested ranges of this call, by the name of the queue that it has joined for each. */
  #ranges: ReadonlyMap<string, ContestedRange> | undefined;
  /** By the name of a queue. */
  #tickets: Map<string, Ticket> | undefined;

  constructor(
    queues: ConflictQueues,
    { deadline, client }: { deadline: Deadline; client: LineClient },
  ) {
    this.#queues = queues;
    this.#deadline = deadline;
    this.#client = client;
  }

  /**
   * Call after a conflict. Resolves when the call may try again: with true if it had to wait for
   * another call.
   *
   * @throws {DkvError} OVERLOADED, DEADLINE_EXCEEDED, or the reason of the abort.
   */
  async waitForOthers({ keys, ranges = [] }: Contested): Promise<boolean> {
    // All calls join their queues in one order, and join no others later. Otherwise, two calls
    // could wait for each other.
    if (this.#names.length === 0) {
      this.#ranges = new Map(
        ranges.slice(0, RANGES_MAX).map((span) => [this.#queueOf(span), span]),
      );
      this.#names = [...keys, ...this.#ranges.keys()].sort();
    }
    let hasWaited = false;
    for (const name of this.#names) {
      if (this.#tickets?.get(name)?.state === "served") continue;
      const { timeoutMs: leftMs = Infinity } = this.#deadline.left();
      const queue = this.#queues.get(name) ??
        { slots: new Slots(this.#client) };
      const ticket = queue.slots.take(this.#deadline);
      this.#queues.set(name, queue);
      (this.#tickets ??= new Map()).set(name, ticket);
      if (ticket.state === "waiting") {
        await queue.slots.wait(ticket, { takeOverMs: leftMs / 2 });
        hasWaited = true;
      }
      queue.range = this.#ranges?.get(name);
    }
    return hasWaited;
  }

  /** Call when the call ends, also if it fails. Lets the next call in each of its queues go on. */
  leave(): void {
    for (const [name, ticket] of this.#tickets ?? []) {
      // A call whose slot was taken over has left that queue already.
      if (ticket.state === "ended") continue;
      const { slots } = this.#queues.get(name)!;
      slots.release(ticket);
      if (slots.isIdle) this.#queues.delete(name);
    }
  }

  /**
   * The name of the queue for a range. Calls also conflict if their ranges merely overlap, such as
   * the times of two bookings, so a call joins any queue whose running call has such a range.
   */
  #queueOf(span: ContestedRange): string {
    for (const [name, { range: other }] of this.#queues) {
      if (other && other.index === span.index && overlap(span, other)) {
        return name;
      }
    }
    return ["", span.index, span.start, span.end].join(RANGE_MARK);
  }
}
