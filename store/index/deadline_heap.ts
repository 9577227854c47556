/**
 * Sorts the keys that have a TTL by their deadlines, so that the store finds the next key to expire
 * without a search. It is a binary heap of the ids that the key index (`key_index.ts`) gives its
 * keys. It takes 16 bytes per key, in typed arrays, which the garbage collector doesn't visit.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";

/**
 * The arrays of the heap are allocated in chunks of this many numbers, so that they never have to
 * be copied. With millions of keys, a copy would stall the node for a tenth of a second or more.
 */
const CHUNK_BITS = 10;
const CHUNK_NUMBERS = 1 << CHUNK_BITS;
const IN_CHUNK = CHUNK_NUMBERS - 1;
/** Stands for each chunk of ids in which no key has had a deadline. It is never written to. */
const NO_SLOTS = new Int32Array(CHUNK_NUMBERS);

export class DeadlineHeap {
  readonly #positionOf: (id: number) => number;
  /**
   * The deadline of the key in each slot of the heap; `#ids` has the id of that key. The root is in
   * slot 1, and the children of a slot are in `2 * slot` and `2 * slot + 1`.
   */
  readonly #deadlines: Float64Array[] = [];
  readonly #ids: Int32Array[] = [];
  /** The slot of each key, by the key's id; 0 for a key without a deadline. */
  readonly #slots: Int32Array[] = [];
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
    return this.#idAt(1);
  }

  /** The earliest deadline of all keys; Infinity if the heap is empty. */
  get firstDeadlineMs(): number {
    return this.#size === 0 ? Infinity : this.#deadlineMsAt(1);
  }

  /** The deadline of a key; Infinity if the key has none. */
  deadlineMsOf(id: number): number {
    const slot = this.#slotOf(id);
    return slot === 0 ? Infinity : this.#deadlineMsAt(slot);
  }

  /** Adds or moves a key, or removes it if the deadline is Infinity. */
  set(id: number, deadlineMs: number): void {
    let slot = this.#slotOf(id);
    if (deadlineMs === Infinity) {
      if (slot === 0) return;
      this.#slots[id >>> CHUNK_BITS]![id & IN_CHUNK] = 0;
      const last = this.#size--;
      if (slot === last) return;
      return this.#settle(slot, this.#idAt(last), this.#deadlineMsAt(last));
    }
    if (slot === 0) {
      slot = ++this.#size;
      this.#allocate(slot, id);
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
      if (this.#deadlineMsAt(slot) > timeMs) return;
      ids.push(this.#idAt(slot));
      visit(2 * slot);
      visit(2 * slot + 1);
    };
    visit(1);
    return ids;
  }

  /** Throws if an invariant is violated. For tests: it checks every key. */
  assertInvariants(): void {
    for (let slot = 1; slot <= this.#size; slot++) {
      const id = this.#idAt(slot);
      assert(this.#slotOf(id) === slot, `Key ${id} is not in slot ${slot}`);
      assert(
        slot === 1 || this.#isBefore(slot >> 1, id, this.#deadlineMsAt(slot)),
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
    for (; slot > 1 && !this.#isBefore(slot >> 1, id, deadlineMs); slot >>= 1) {
      this.#write(slot, this.#idAt(slot >> 1), this.#deadlineMsAt(slot >> 1));
    }
    for (let child = 2 * slot; child <= this.#size; child = 2 * slot) {
      const isRightFirst = child < this.#size &&
        this.#isBefore(child + 1, this.#idAt(child), this.#deadlineMsAt(child));
      if (isRightFirst) child++;
      if (!this.#isBefore(child, id, deadlineMs)) break;
      this.#write(slot, this.#idAt(child), this.#deadlineMsAt(child));
      slot = child;
    }
    this.#write(slot, id, deadlineMs);
  }

  /** True if the key in `slot` expires before the key with this id and this deadline. */
  #isBefore(slot: number, id: number, deadlineMs: number): boolean {
    const ownMs = this.#deadlineMsAt(slot);
    if (ownMs !== deadlineMs) return ownMs < deadlineMs;
    return this.#positionOf(this.#idAt(slot)) < this.#positionOf(id);
  }

  #idAt(slot: number): number {
    return this.#ids[slot >>> CHUNK_BITS]![slot & IN_CHUNK]!;
  }

  #deadlineMsAt(slot: number): number {
    return this.#deadlines[slot >>> CHUNK_BITS]![slot & IN_CHUNK]!;
  }

  #slotOf(id: number): number {
    const chunk = id >>> CHUNK_BITS;
    return chunk < this.#slots.length ? this.#slots[chunk]![id & IN_CHUNK]! : 0;
  }

  #write(slot: number, id: number, deadlineMs: number): void {
    this.#ids[slot >>> CHUNK_BITS]![slot & IN_CHUNK] = id;
    this.#deadlines[slot >>> CHUNK_BITS]![slot & IN_CHUNK] = deadlineMs;
    this.#slots[id >>> CHUNK_BITS]![id & IN_CHUNK] = slot;
  }

  /** Adds the chunks that a new last slot and its key need, unless they exist. */
  #allocate(slot: number, id: number): void {
    if (slot >>> CHUNK_BITS === this.#ids.length) {
      this.#ids.push(new Int32Array(CHUNK_NUMBERS));
      this.#deadlines.push(new Float64Array(CHUNK_NUMBERS));
    }
    const slots = this.#slots;
    const chunk = id >>> CHUNK_BITS;
    while (slots.length <= chunk) slots.push(NO_SLOTS);
    if (slots[chunk] === NO_SLOTS) slots[chunk] = new Int32Array(CHUNK_NUMBERS);
  }
}
