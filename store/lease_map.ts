/**
 * A map by lease id that never takes long to grow. A `Map` copies all its entries in one step
 * whenever it doubles, which stalls the node for a tenth of a second at half a million leases. So
 * the leases are spread over many small maps, the _segments_.
 *
 * @module
 */

/** A prime, so that ids which clients choose at regular distances are spread evenly, too. */
const SEGMENTS = 61;

export class LeaseMap<Value extends NonNullable<unknown>> {
  /** Each segment is created with its first lease, because most groups have few leases or none. */
  readonly #segments = new Array<Map<bigint, Value> | undefined>(SEGMENTS);
  #size = 0;

  get size(): number {
    return this.#size;
  }

  get(lease: bigint): Value | undefined {
    return this.#segments[segmentOf(lease)]?.get(lease);
  }

  has(lease: bigint): boolean {
    return this.get(lease) !== undefined;
  }

  set(lease: bigint, value: Value): void {
    const segment = this.#segments[segmentOf(lease)] ??= new Map();
    const sizeBefore = segment.size;
    this.#size += segment.set(lease, value).size - sizeBefore;
  }

  delete(lease: bigint): void {
    if (this.#segments[segmentOf(lease)]?.delete(lease)) this.#size--;
  }

  clear(): void {
    this.#segments.fill(undefined);
    this.#size = 0;
  }
}

const scratch = new BigInt64Array(1);
const halves = new Uint32Array(scratch.buffer);

/** Reads the halves of the id through a typed array, since arithmetic on a bigint allocates. */
function segmentOf(lease: bigint): number {
  scratch[0] = lease;
  return ((halves[0]! ^ halves[1]!) >>> 0) % SEGMENTS;
}
