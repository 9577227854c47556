/**
 * Sorts the keys that have a TTL by their deadlines, so that the store finds the next key to expire
 * without a search. It is a binary heap of the ids that the key index (`key_index.ts`) gives its
 * keys. It takes 16 bytes per key, in typed arrays, which the garbage collector doesn't visit.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";

const CAPACITY_MIN = 64;

export class DeadlineHeap {
  readonly #positionOf: (id: number) => number;
  /**
   * The deadline of the key in each slot of the heap; `#ids` has the id of that key. The root is in
   * slot 1, and the children of a slot are in `2 * slot` and `2 * slot + 1`.
   */
  #deadlines: Float64Array = new Float64Array(CAPACITY_MIN);
  #ids: Int32Array = new Int32Array(CAPACITY_MIN);
  /** The slot of each key, by the key's id; 0 for a key without a deadline. */
  #slots: Int32Array = new Int32Array(0);
  #size = 0;

  /**
   * `positionOf` returns the row position of a key's newest version, which orders keys with equal
   * deadlines. Ids can't do that: they differ between replicas, so the replicas would delete
   * expired keys in different orders. Call `set` again whenever a key gets a new version.
   */
  constructor(positionOf: (id: number) => number) {
    this.#positionOf = positionOf;
  }

  get size(): number {
    return this.#size;
  }

  /** The id of the key that expires next. The heap must not be empty. */
  get firstId(): number {
    return this.#ids[1]!;
  }

  /** The earliest deadline of all keys; Infinity if the heap is empty. */
  get firstDeadlineMs(): number {
    return this.#size === 0 ? Infinity : this.#deadlines[1]!;
  }

  /** The deadline of a key; Infinity if the key has none. */
  deadlineMsOf(id: number): number {
    const slot = this.#slots[id] ?? 0;
    return slot === 0 ? Infinity : this.#deadlines[slot]!;
  }

  /** Adds or moves a key, or removes it if the deadline is Infinity. */
  set(id: number, deadlineMs: number): void {
    let slot = id < this.#slots.length ? this.#slots[id]! : 0;
    if (deadlineMs === Infinity) {
      if (slot === 0) return;
      this.#slots[id] = 0;
      const last = this.#size--;
      if (slot === last) return;
      return this.#settle(slot, this.#ids[last]!, this.#deadlines[last]!);
    }
    if (slot === 0) {
      slot = ++this.#size;
      if (slot === this.#ids.length) {
        this.#ids = grown(this.#ids, new Int32Array(2 * slot));
        this.#deadlines = grown(this.#deadlines, new Float64Array(2 * slot));
      }
      if (id >= this.#slots.length) {
        this.#slots = grown(this.#slots, new Int32Array(2 * id + 1));
      }
    }
    this.#settle(slot, id, deadlineMs);
  }

  /**
   * The ids of at most `countMax` keys whose deadline is `timeMs` or earlier, in no particular
   * order.
   */
  due(timeMs: number, countMax: number): number[] {
    const ids: number[] = [];
    const visit = (slot: number): void => {
      if (ids.length === countMax || slot > this.#size) return;
      if (this.#deadlines[slot]! > timeMs) return;
      ids.push(this.#ids[slot]!);
      visit(2 * slot);
      visit(2 * slot + 1);
    };
    visit(1);
    return ids;
  }

  /** Throws if an invariant is violated. For tests: it checks every key. */
  assertInvariants(): void {
    for (let slot = 1; slot <= this.#size; slot++) {
      const id = this.#ids[slot]!;
      assert(this.#slots[id] === slot, `Key ${id} is not in slot ${slot}`);
      assert(
        slot === 1 || this.#isBefore(slot >> 1, id, this.#deadlines[slot]!),
        `The deadline in slot ${slot} is before its parent's deadline`,
      );
    }
  }

  /**
   * Puts a key into the heap, starting at a slot whose content may be overwritten. Parents move
   * down, or children move up, until the key's deadline is in order with its parent and its
   * children.
   */
  #settle(slot: number, id: number, deadlineMs: number): void {
    const deadlines = this.#deadlines;
    const ids = this.#ids;
    for (; slot > 1 && !this.#isBefore(slot >> 1, id, deadlineMs); slot >>= 1) {
      this.#write(slot, ids[slot >> 1]!, deadlines[slot >> 1]!);
    }
    for (let child = 2 * slot; child <= this.#size; child = 2 * slot) {
      const isRightFirst = child < this.#size &&
        this.#isBefore(child + 1, ids[child]!, deadlines[child]!);
      if (isRightFirst) child++;
      if (!this.#isBefore(child, id, deadlineMs)) break;
      this.#write(slot, ids[child]!, deadlines[child]!);
      slot = child;
    }
    this.#write(slot, id, deadlineMs);
  }

  /** True if the key in `slot` expires before the key with this id and this deadline. */
  #isBefore(slot: number, id: number, deadlineMs: number): boolean {
    const ownMs = this.#deadlines[slot]!;
    if (ownMs !== deadlineMs) return ownMs < deadlineMs;
    return this.#positionOf(this.#ids[slot]!) < this.#positionOf(id);
  }

  #write(slot: number, id: number, deadlineMs: number): void {
    this.#ids[slot] = id;
    this.#deadlines[slot] = deadlineMs;
    this.#slots[id] = slot;
  }
}

function grown<Numbers extends Int32Array | Float64Array>(
  old: Numbers,
  larger: Numbers,
): Numbers {
  larger.set(old);
  return larger;
}
