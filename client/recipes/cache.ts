/**
 * A cache for the keys with a prefix. Reads fill it, and a feed (`feed.ts`) keeps it up to date.
 *
 * The cache creates a key's slot before it reads the key, so that it also records a change that
 * arrives during the read. Responses and changes arrive in any order, and the higher revision wins.
 * An absent key has no revision to compare, so if a response and a change disagree on whether the
 * key exists, the cache drops the slot.
 *
 * @module
 */

import {
  CALL_OPTIONS,
  type CallOptions,
  checkBytes,
  checkOptions,
} from "../arguments.ts";
import { bytesOf, Feeds, type LocalOptions } from "./feed.ts";
import { type Key, nameOf } from "../keys.ts";
import type { Requests } from "../requests.ts";
import type { Entry } from "../result.ts";

/** Options of {@linkcode Client.cache}. */
export type CacheOptions = LocalOptions;

const BYTES_DEFAULT = 32 * 1024 * 1024;
/**
 * An eviction goes on until the cache has shrunk to this fraction of `bytesMax`. Freeing one slot
 * at a time would be slow, because V8 can take long to find the first entry of a `Map` after many
 * deletes.
 */
const EVICTED_TO = 0.98;

interface Slot {
  /** The newest known entry; null if the key doesn't exist; undefined if nothing is known yet. */
  entry: Entry | null | undefined;
  /**
   * True once a read that began after the slot was made has returned. Until then, `entry` may be
   * old.
   */
  isFilled: boolean;
  /**
   * True if a read has used the slot since an eviction last looked at it. The next eviction then
   * spares the slot.
   */
  isUsed: boolean;
  bytes: number;
}

/**
 * Reads keys with a prefix from memory where it can. `Client.cache` returns it. A read sees the
 * earlier writes of its client, and nothing older than an earlier read of this cache has returned
 * for the key.
 */
export class Cache implements Disposable {
  /** How many reads were answered from memory. */
  hits = 0;
  /** How many reads went to the cluster. */
  misses = 0;
  readonly #requests: Requests;
  readonly #feeds: Feeds;
  readonly #bytesMax: number;
  readonly #slots = new Map<string, Slot>();
  #bytes = 0;
  /**
   * The number of this client's writes that don't name single keys, such as the delete of a prefix,
   * and that the feeds may not have delivered yet. While there are any, all reads go to the
   * cluster.
   */
  #wideWrites = 0;

  /** @internal */
  constructor(requests: Requests, options: CacheOptions) {
    this.#requests = requests;
    this.#bytesMax = options.bytesMax ?? BYTES_DEFAULT;
    this.#feeds = new Feeds(requests, {
      load: () => this.#clear(),
      lose: () => this.#clear(),
      apply: (_, changes) => {
        for (const { keyBytes, entry } of changes) {
          this.#learn(nameOf(keyBytes), entry);
        }
      },
      write: (write, { names, catchUp }) => {
        // Forgets the written keys. Their next read then goes to the cluster, behind the write, and
        // so sees it.
        names?.forEach((name) => this.#drop(name));
        if (names !== null) return write;
        this.#wideWrites++;
        write.then(catchUp, catchUp).then(() => this.#wideWrites--);
        return write;
      },
    }, { ...options, bytesMax: this.#bytesMax });
  }

  /** About how much memory the cached keys take. */
  get bytes(): number {
    return this.#bytes;
  }

  /**
   * Reads a key, given without the prefix; null if it doesn't exist. Reads share the entry, so
   * don't change its bytes. While the cache is stale or closed, it reads from the cluster, with the
   * errors of `Client.get`.
   */
  async get(key: Key, options?: CallOptions): Promise<Entry | null> {
    checkBytes("key", key);
    if (options !== undefined) checkOptions(options, CALL_OPTIONS);
    options?.signal?.throwIfAborted();
    const name = nameOf(key);
    const slot = this.#slots.get(name);
    if (slot?.isFilled && this.#isCurrent(slot.entry!)) {
      this.hits++;
      slot.isUsed = true;
      return slot.entry!;
    }
    this.misses++;
    const own = slot ?? this.#add(name);
    const entry = await this.#requests.get(key, options);
    this.#learn(name, entry, own);
    return entry;
  }

  /** Ends the watch and frees the memory. Closing the client does that, too. */
  close(): void {
    this.#feeds.close();
  }

  /** Calls {@linkcode Cache.close}, for `using`. */
  [Symbol.dispose](): void {
    this.close();
  }

  #isCurrent(entry: Entry | null): boolean {
    const nowMs = performance.now();
    return nowMs < this.#feeds.freshUntilMs && this.#wideWrites === 0 &&
      (!entry?.lease || nowMs < this.#feeds.expiryOf(entry));
  }

  #add(name: string): Slot {
    const slot = { entry: undefined, isFilled: false, isUsed: false, bytes: 0 };
    if (this.#feeds.closing.signal.aborted) return slot;
    this.#slots.set(name, slot);
    this.#resize(name, slot);
    return slot;
  }

  /**
   * Stores what a change or a read says about a key, unless the slot has something newer. For a
   * read, `own` is the slot that the key had when the read began.
   */
  #learn(name: string, entry: Entry | null, own?: Slot): void {
    const slot = this.#slots.get(name);
    if (slot === undefined) return;
    const known = slot.entry;
    if (known !== undefined && !known !== !entry) return this.#drop(name);
    slot.isFilled ||= slot === own;
    // At the same revision, a read still replaces the entry, because renewing a TTL doesn't change
    // `modRevision`.
    const newerBy = known && entry ? entry.modRevision - known.modRevision : 1;
    if (newerBy < 0 || newerBy === 0 && slot !== own) return;
    slot.entry = entry;
    this.#resize(name, slot);
  }

  /** Counts the new size of a slot, and evicts slots until all fit. */
  #resize(name: string, slot: Slot): void {
    const bytes = bytesOf(name, slot.entry);
    if (bytes > this.#bytesMax) return this.#drop(name);
    this.#bytes += bytes - slot.bytes;
    slot.bytes = bytes;
    if (this.#bytes <= this.#bytesMax) return;
    // The CLOCK algorithm: a used slot gets a second chance at the end of the map.
    for (const [name, oldest] of this.#slots) {
      if (this.#bytes <= EVICTED_TO * this.#bytesMax) return;
      this.#slots.delete(name);
      if (oldest.isUsed) this.#slots.set(name, oldest);
      else this.#bytes -= oldest.bytes;
      oldest.isUsed = false;
    }
  }

  #drop(name: string): void {
    this.#bytes -= this.#slots.get(name)?.bytes ?? 0;
    this.#slots.delete(name);
  }

  #clear(): void {
    this.#slots.clear();
    this.#bytes = 0;
  }
}
