/**
 * The values that a node has read from the SQLite files of all its replicas. Without this cache,
 * each read runs an SQL statement and verifies checksums, which costs several times as much as
 * sending a small value. `lsm/memory.ts` decides how much memory it gets.
 *
 * ```text
 *   file, position ─▶ slot ─▶ chunk 7: │ position, length, value │ position, length, value │ …
 * ```
 *
 * Values are packed into chunks outside the heap, so the garbage collector has no object per value.
 * A chunk is never overwritten, so readers get views instead of copies. A full cache drops its
 * oldest chunk. The slots are a hash table with the addresses of the values. Each value has one
 * possible slot, which it takes from any other value, so the slots never need a rehash, however
 * large the cache is.
 *
 * @module
 */

import { KIB } from "../base/limits.ts";

/** Larger values aren't cached: copying them costs more than finding them in SQLite. */
const VALUE_BYTES_MAX = 16 * KIB;
/** A chunk is small, because a view of one value keeps its whole chunk in memory. */
const CHUNK_BYTES_MAX = 32 * KIB;
/** A tiny cache, as the simulator has, gets smaller chunks, so that it works like a large cache. */
const CHUNKS_MIN = 8;
/** What precedes each value in a chunk: its position in 8 bytes, and its length in 2. */
const HEADER = { lengthAt: 8, bytes: 10 } as const;
/** There is one slot of 8 bytes for this many bytes of the largest size of the cache. */
const BYTES_PER_SLOT = 256;
/** Slots are allocated in segments of this many, so that a node with few values needs few. */
const SEGMENT_SLOTS = 4096;
/** How many positions {@linkcode CachedValues.offer} remembers, at most. */
const RECENT_POSITIONS = 16 * 1024;

/** The cached values of one file, by the positions of their versions. */
export interface CachedValues {
  /**
   * True if a value at this position would push no other value out. Small values use up the slots
   * long before the memory.
   */
  hasRoom(position: number): boolean;
  get(position: number): Uint8Array | undefined;
  /** Caches a copy of a value, unless the value is too large. */
  add(position: number, value: Uint8Array): void;
  /**
   * Adds a value only if its position was offered a short time ago, too. Otherwise, one scan of a
   * large range would push all useful values out of the cache. This is the "doorkeeper" of Einziger
   * et al., "TinyLFU", 2017.
   */
  offer(position: number, value: Uint8Array): void;
  /**
   * Call when the file loses a version. Otherwise, a few keys that change all the time would fill
   * the whole cache with their old values.
   */
  delete(position: number): void;
  /** Gives the memory back. Call it when the file is closed, cleared or replaced. */
  clear(): void;
}

/** What the cache knows of one file. */
interface Owner {
  /** The slot of position 0. Consecutive positions get consecutive slots, so they never collide. */
  readonly firstSlot: number;
  readonly chunkIds: Set<number>;
  /** The chunk that takes the next value, unless it is full or has been dropped. */
  lastChunkId: number;
}

/** Some values of one file. */
interface Chunk {
  /** Never used again, so a slot that points into a dropped chunk finds nothing. */
  readonly id: number;
  readonly owner: Owner;
  readonly bytes: Uint8Array;
  readonly view: DataView;
  /** Where the next value goes. */
  end: number;
  /** How many slots point into the chunk. */
  count: number;
}

export class ValueCache {
  /** By their ids, which count up from 1. */
  readonly #chunks = new Map<number, Chunk>();
  /** No chunk has a lower id. */
  #oldestId = 1;
  #newestId = 0;
  /** A slot has the address of a header: its chunk's id times the chunk size, plus an offset. */
  readonly #segments: (Float64Array | undefined)[];
  #slotBytes = 0;
  #recent: Float64Array | undefined;
  readonly #chunkBytes: number;
  #bytesMax: number;
  #files = 0;

  /** `bytesMax` is the most that {@linkcode resize} will allow. The slots take up to 3% more. */
  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
    this.#chunkBytes = Math.min(
      CHUNK_BYTES_MAX,
      Math.ceil(bytesMax / CHUNKS_MIN),
    );
    const length = Math.ceil(bytesMax / BYTES_PER_SLOT / SEGMENT_SLOTS) || 1;
    this.#segments = Array.from({ length });
  }

  get bytes(): number {
    return this.#chunks.size * this.#chunkBytes + this.#slotBytes;
  }

  /** Limits the memory for values. It drops the oldest values at once. */
  resize(bytesMax: number): void {
    this.#bytesMax = bytesMax;
    this.#shrinkTo(bytesMax);
  }

  /** An empty part of the cache, for a file in which the value at a position never changes. */
  forFile(): CachedValues {
    // The golden ratio spreads the first slots of the files evenly, as in Fibonacci hashing.
    const share = this.#files++ * 0.618_033_988_75 % 1;
    const slots = this.#segments.length * SEGMENT_SLOTS;
    const firstSlot = Math.floor(share * slots);
    const owner: Owner = { firstSlot, chunkIds: new Set(), lastChunkId: 0 };
    return {
      hasRoom: (position) =>
        (this.#chunks.size + 1) * this.#chunkBytes <= this.#bytesMax &&
        this.#chunkAt(this.#addressIn(firstSlot + position)) === undefined,
      get: (position) => this.#get(owner, position),
      add: (position, value) => this.#add(owner, position, value),
      offer: (position, value) => {
        if (this.#isRepeated(firstSlot + position)) {
          this.#add(owner, position, value);
        }
      },
      delete: (position) => {
        if (this.#get(owner, position)) this.#clearSlot(firstSlot + position);
      },
      clear: () => {
        for (const id of owner.chunkIds) this.#drop(id);
      },
    };
  }

  #get(owner: Owner, position: number): Uint8Array | undefined {
    const address = this.#addressIn(owner.firstSlot + position);
    const chunk = this.#chunkAt(address), at = address % this.#chunkBytes;
    if (chunk?.owner !== owner) return undefined;
    if (chunk.view.getFloat64(at) !== position) return undefined;
    const start = at + HEADER.bytes;
    const length = chunk.view.getUint16(at + HEADER.lengthAt);
    return chunk.bytes.subarray(start, start + length);
  }

  #add(owner: Owner, position: number, value: Uint8Array): void {
    const bytes = HEADER.bytes + value.length;
    if (value.length > VALUE_BYTES_MAX || bytes > this.#chunkBytes) return;
    if (this.#get(owner, position) !== undefined) return;
    const slot = owner.firstSlot + position;
    this.#clearSlot(slot);
    const chunk = this.#chunkWithRoom(owner, bytes);
    const at = chunk.end;
    chunk.view.setFloat64(at, position);
    chunk.view.setUint16(at + HEADER.lengthAt, value.length);
    chunk.bytes.set(value, at + HEADER.bytes);
    chunk.end += bytes;
    chunk.count++;
    this.#setSlot(slot, chunk.id * this.#chunkBytes + at);
  }

  /** Forgets the value in a slot, and drops its chunk if that was the last value there. */
  #clearSlot(slot: number): void {
    const chunk = this.#chunkAt(this.#addressIn(slot));
    if (chunk === undefined) return;
    this.#setSlot(slot, 0);
    if (--chunk.count === 0) this.#drop(chunk.id);
  }

  #drop(id: number): void {
    this.#chunks.get(id)?.owner.chunkIds.delete(id);
    this.#chunks.delete(id);
  }

  /** Remembers a slot, and returns whether it was remembered a short time ago, too. */
  #isRepeated(slot: number): boolean {
    const recent = this.#recent ??= new Float64Array(RECENT_POSITIONS);
    const before = recent[slot % RECENT_POSITIONS];
    recent[slot % RECENT_POSITIONS] = slot;
    return before === slot;
  }

  #chunkWithRoom(owner: Owner, bytes: number): Chunk {
    const last = this.#chunks.get(owner.lastChunkId);
    if (last !== undefined && last.end + bytes <= this.#chunkBytes) return last;
    this.#shrinkTo(this.#bytesMax - this.#chunkBytes);
    const id = ++this.#newestId;
    const buffer = new ArrayBuffer(this.#chunkBytes);
    const views = { bytes: new Uint8Array(buffer), view: new DataView(buffer) };
    const chunk = { id, owner, ...views, end: 0, count: 0 };
    this.#chunks.set(id, chunk);
    owner.chunkIds.add(id);
    owner.lastChunkId = id;
    return chunk;
  }

  #shrinkTo(bytesMax: number): void {
    while (this.#chunks.size * this.#chunkBytes > Math.max(0, bytesMax)) {
      this.#drop(this.#oldestId++);
    }
  }

  #chunkAt(address: number): Chunk | undefined {
    return this.#chunks.get(Math.floor(address / this.#chunkBytes));
  }

  #addressIn(slot: number): number {
    return this.#segments[this.#segmentOf(slot)]?.[slot % SEGMENT_SLOTS] ?? 0;
  }

  #setSlot(slot: number, address: number): void {
    const index = this.#segmentOf(slot);
    let segment = this.#segments[index];
    if (segment === undefined) {
      segment = this.#segments[index] = new Float64Array(SEGMENT_SLOTS);
      this.#slotBytes += segment.byteLength;
    }
    segment[slot % SEGMENT_SLOTS] = address;
  }

  /** Slots wrap around. */
  #segmentOf(slot: number): number {
    return Math.floor(slot / SEGMENT_SLOTS) % this.#segments.length;
  }
}
