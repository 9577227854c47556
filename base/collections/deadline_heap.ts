/**
 * Sorts the keys that have a TTL by their deadlines, so that a mirror finds the next key to expire
 * without a search. A mirror is a client's local copy of some keys (`client/recipes/mirror.ts`).
 *
 * It is a binary heap of ids: small integers that the owner gives its keys. It takes 16 bytes per
 * key, in typed arrays, which the garbage collector doesn't visit.
 *
 * @module
 */

/**
 * The arrays of the heap consist of chunks of at most this many numbers, and each chunk grows by
 * itself. A copy of a whole array with millions of keys would stall the program for a tenth of a
 * second or more. Smaller chunks would slow the heap down: their headers wouldn't fit into the
 * cache of the CPU.
 */
const CHUNK_BITS = 16;
const CHUNK_NUMBERS = 1 << CHUNK_BITS;
const IN_CHUNK = CHUNK_NUMBERS - 1;
/** A chunk begins small, because most mirrors have few keys with a TTL. */
const CAPACITY_MIN = 64;

export class DeadlineHeap {
  /**
   * The deadline of the key in each slot of the heap; `#ids` has the id of that key. The root is in
   * slot 1, and the children of a slot are in `2 * slot` and `2 * slot + 1`.
   */
  readonly #deadlines: Float64Array[] = [];
  readonly #ids: Int32Array[] = [];
  /** The slot of each key, by the key's id; 0 for a key without a deadline. */
  readonly #slots: Int32Array[] = [];
  #size = 0;

  /** The earliest deadline of all keys; Infinity if the heap is empty. */
  get firstDeadlineMs(): number {
    return this.#size === 0 ? Infinity : this.#deadlineMsAt(1);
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
      makeRoom(this.#ids, slot, Int32Array);
      makeRoom(this.#deadlines, slot, Float64Array);
      makeRoom(this.#slots, id, Int32Array);
    }
    this.#settle(slot, id, deadlineMs);
  }

  /** The ids of the keys whose deadline is `timeMs` or earlier, in no particular order. */
  due(timeMs: number): number[] {
    const ids: number[] = [];
    const visit = (slot: number): void => {
      if (slot > this.#size) return;
      if (this.#deadlineMsAt(slot) > timeMs) return;
      ids.push(this.#idAt(slot));
      visit(2 * slot);
      visit(2 * slot + 1);
    };
    visit(1);
    return ids;
  }

  /**
   * Puts a key into the heap, starting at a slot whose content may be overwritten. Parents move
   * down, or children move up, until the key's deadline is in order with its parent and its
   * children.
   */
  #settle(slot: number, id: number, deadlineMs: number): void {
    for (; slot > 1 && this.#deadlineMsAt(slot >> 1) > deadlineMs; slot >>= 1) {
      this.#write(slot, this.#idAt(slot >> 1), this.#deadlineMsAt(slot >> 1));
    }
    for (let child = 2 * slot; child <= this.#size; child = 2 * slot) {
      // Both children are in the same chunk, because the left child has an even slot.
      const deadlines = this.#deadlines[child >>> CHUNK_BITS]!;
      const ids = this.#ids[child >>> CHUNK_BITS]!;
      const left = child & IN_CHUNK;
      const isRightFirst = child < this.#size &&
        deadlines[left + 1]! < deadlines[left]!;
      if (isRightFirst) child++;
      const childId = ids[child & IN_CHUNK]!;
      const childMs = deadlines[child & IN_CHUNK]!;
      if (childMs >= deadlineMs) break;
      this.#write(slot, childId, childMs);
      slot = child;
    }
    this.#write(slot, id, deadlineMs);
  }

  #idAt(slot: number): number {
    return this.#ids[slot >>> CHUNK_BITS]![slot & IN_CHUNK]!;
  }

  #deadlineMsAt(slot: number): number {
    return this.#deadlines[slot >>> CHUNK_BITS]![slot & IN_CHUNK]!;
  }

  #slotOf(id: number): number {
    if (id >>> CHUNK_BITS >= this.#slots.length) return 0;
    const slots = this.#slots[id >>> CHUNK_BITS]!;
    return (id & IN_CHUNK) < slots.length ? slots[id & IN_CHUNK]! : 0;
  }

  #write(slot: number, id: number, deadlineMs: number): void {
    this.#ids[slot >>> CHUNK_BITS]![slot & IN_CHUNK] = id;
    this.#deadlines[slot >>> CHUNK_BITS]![slot & IN_CHUNK] = deadlineMs;
    this.#slots[id >>> CHUNK_BITS]![id & IN_CHUNK] = slot;
  }
}

/** Adds or enlarges a chunk, unless the chunks have room for the number at `index`. */
function makeRoom<Numbers extends Int32Array | Float64Array>(
  chunks: Numbers[],
  index: number,
  Chunk: new (length: number) => Numbers,
): void {
  const number = index >>> CHUNK_BITS;
  const at = index & IN_CHUNK;
  while (chunks.length <= number) chunks.push(new Chunk(0));
  if (at < chunks[number]!.length) return;
  const larger = new Chunk(Math.min(CAPACITY_MIN + 2 * at, CHUNK_NUMBERS));
  larger.set(chunks[number]!);
  chunks[number] = larger;
}
