/**
 * For each declaration, the "line": the queues of the tenants that wait for its listeners. The
 * tenant with the fewest running messages comes first, and among equals the tenant that has waited
 * longest. If only the wait counted, a tenant with slow jobs would get all handlers in the end.
 *
 * The place of a queue is a part of its `QueueState`, so a replica that restarts has the same line.
 *
 * The wait is measured by the queue's "turn": the store's sequence when the queue began to wait or
 * was last served. A queue with the turn 0 isn't in line.
 *
 * @module
 */

import type { Key } from "../range.ts";
import { type Head, newSortedSet, type SortedSet } from "./head.ts";
import type { QueueIndex } from "./queue_index.ts";
import { SegmentedMap } from "../../base/collections/segmented_map.ts";

/** A copy of the fields by which a queue was sorted in. No two queues have the same turn. */
interface Place {
  readonly running: number;
  readonly turn: number;
  readonly queue: QueueIndex;
}

const byPlace = (a: Place, b: Place) =>
  a.running - b.running || a.turn - b.turn;

/** Above every number of the store's sequence. */
const RETURNED_TURN_OFFSET = 2 ** 52;

/**
 * Gives a tenant the turn back that it has used for a message that never started. Such turns are
 * negative, so they come first, in the order of their deliveries. With a rate limit, a listener
 * gives back each message that it can't start promptly. If the tenant then stayed at the end of the
 * line, its message could be too late again in every round.
 */
export function returnTurn({ state }: QueueIndex, { delivery }: Head): void {
  state.lineTurn = Math.min(state.lineTurn, delivery - RETURNED_TURN_OFFSET);
}

export class TenantLines {
  /** By the path of the declaration. No line is empty. */
  readonly #lines = new Map<Key, SortedSet<Place>>();
  /** By the path of the tenant's queue. */
  readonly #places = new SegmentedMap<Key, Place>();

  first(declaration: Key): QueueIndex | undefined {
    return this.#lines.get(declaration)?.minKey()?.queue;
  }

  /** The queue behind a queue that waits in line. */
  after({ queue, declaration }: QueueIndex): QueueIndex | undefined {
    return this.#lines.get(declaration!)!.nextHigherKey(this.#places.get(queue))
      ?.queue;
  }

  lengthOf(declaration: Key): number {
    return this.#lines.get(declaration)?.size ?? 0;
  }

  /** Moves a queue to the place that its state names, or out of its line. */
  file(queue: QueueIndex): void {
    const { declaration, state: { lineTurn: turn, lineRunning: running } } =
      queue;
    if (declaration === null) return;
    const old = this.#places.get(queue.queue);
    if (old?.turn === turn && old.running === running) return;
    if (turn === 0) return this.unfile(queue);
    const line = this.#lines.getOrInsertComputed(
      declaration,
      () => newSortedSet(byPlace),
    );
    if (old !== undefined) line.delete(old);
    const place = { running, turn, queue };
    line.set(place, undefined);
    this.#places.set(queue.queue, place);
  }

  /** Takes a queue out of its line until the next {@linkcode file}. */
  unfile({ queue, declaration }: QueueIndex): void {
    const place = this.#places.get(queue);
    if (place === undefined || declaration === null) return;
    this.#places.delete(queue);
    const line = this.#lines.get(declaration)!;
    line.delete(place);
    if (line.size === 0) this.#lines.delete(declaration);
  }

  clear(): void {
    this.#lines.clear();
    this.#places.clear();
  }
}
