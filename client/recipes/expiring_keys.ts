/**
 * The names of a mirror's keys that have a TTL, sorted by the end of that TTL. A mirror
 * (`mirror.ts`) reads each such key again shortly before that end, because the TTL may have been
 * renewed. With this order, it finds these keys without a loop over all its keys.
 *
 * @module
 */

import { DeadlineHeap } from "../../base/collections/deadline_heap.ts";
import { SegmentedMap } from "../../base/collections/segmented_map.ts";

/** All times are Unix times by the cluster's clock. @internal */
export class ExpiringKeys {
  readonly #heap = new DeadlineHeap();
  readonly #ids = new SegmentedMap<string, number>();
  /** The name of each key, by its id in the heap. */
  readonly #names: string[] = [];
  readonly #freeIds: number[] = [];

  /** When the next key expires; Infinity without keys. */
  get firstMs(): number {
    return this.#heap.firstDeadlineMs;
  }

  has(name: string): boolean {
    return this.#ids.has(name);
  }

  set(name: string, expiresAtMs: number): void {
    const id = this.#ids.get(name) ?? this.#freeIds.pop() ?? this.#names.length;
    this.#ids.set(name, id);
    this.#names[id] = name;
    this.#heap.set(id, expiresAtMs);
  }

  delete(name: string): void {
    const id = this.#ids.get(name);
    if (id === undefined) return;
    this.#ids.delete(name);
    this.#names[id] = "";
    this.#freeIds.push(id);
    this.#heap.set(id, Infinity);
  }

  /** The keys that expire at `timeMs` or earlier, in no particular order. */
  due(timeMs: number): string[] {
    return this.#heap.due(timeMs).map((id) => this.#names[id]!);
  }
}
