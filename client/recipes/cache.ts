/**
 * A cache for the keys with a prefix. Reads fill it, and a feed (`feed.ts`) tells it which keys
 * have changed. The feed carries no values, so writes of other keys cost the cache only a few bytes
 * each.
 *
 * `get` takes the first of these ways that is open:
 *
 * 1. A hit. The slot must be filled, the feeds fresh, and the entry's TTL not ended. No _wide_
 *    write, which names no single keys, may be under way.
 * 2. It _joins_ the slot's read, and so shares the result (`#share`). That read must be younger
 *    than `staleMsMax`, and no wide write may have begun or ended since the read began.
 * 3. It sends a new read (`#read`). This is the only way while a write of the key waits inside the
 *    client, because the feeds learn of a write only when it is sent.
 *
 * A caller that shares a read may have to read again, say because the starter of the read aborts.
 * If this client had written the key meanwhile, the caller would see a write that was called later.
 * So just before such a write, the cache sends one fallback read for all callers that still wait.
 *
 * @module
 */

import { fromLatin1 } from "../../base/encoding/latin1.ts";
import { performance } from "../../base/time/timer.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkBytes,
  checkOptions,
} from "../calls/arguments.ts";
import { coarseElapsedMs, skippedMs } from "../transport/elapsed_time.ts";
import { type CacheOptions, copiedKeyBytes, Feeds } from "./feed.ts";
import { type Key, keyOf, nameOf, toBytes } from "../calls/keys.ts";
import type { Requests } from "../keys/requests.ts";
import { Entry } from "../calls/result.ts";
import type { PlainPut } from "../transport/connections.ts";
import { type Caller, SharedRead, timeLeftMs } from "./shared_read.ts";

const BYTES_DEFAULT = 32 * 1024 * 1024;
/**
 * An eviction goes on until the cache has shrunk to this fraction of `bytesMax`. Freeing one slot
 * at a time would be slow, because V8 can take long to find the first entry of a `Map` after many
 * deletes.
 */
const EVICTED_TO = 0.98;

/**
 * What the cache has of a key. It is _empty_, _reading_ (it has a `read`) or _filled_ (it has an
 * `entry`):
 *
 * ```text
 *   event                                        the key's slot afterwards
 *   a miss sends a read                          reading
 *   the read returns                             filled; empty if a newer change was reported
 *   the read fails                               none
 *   the feed reports a change, while reading     still reading, and `changedAt` notes the change
 *   the feed reports a change after the entry    empty
 *   this client writes the key                   empty, so that later callers see the write
 *   this client puts it without TTL or lease     reading: the put's response yields the entry
 *   an eviction, or a watch opens or fails       none
 * ```
 *
 * A key without a slot gets one only from a read. A put counts as a read only if the key has a slot
 * and the feeds are fresh. A new read or a write of the key replaces the slot's object, so an
 * overtaken read finds that it has lost its slot.
 */
interface Slot {
  /** The cached entry; null if the key doesn't exist; undefined until a read has returned. */
  entry: Entry | null | undefined;
  /** Resolved with `entry`. All hits return this promise, so that a hit allocates nothing. */
  hit: Promise<Entry | null> | null;
  /** The read that will fill the slot; null if none is in flight. */
  read: SharedRead | null;
  /** The cache's epoch when the read began. */
  readonly epoch: number;
  /** The revision of the newest change that was reported since the read began; 0 if none. */
  changedAt: number;
  /**
   * True if a read has used the slot since an eviction last looked at it. The next eviction then
   * spares the slot.
   */
  isUsed: boolean;
  bytes: number;
}

/** The callers that have joined reads of a key since this client last wrote the key. */
interface Joiners {
  readonly callers: Set<Caller>;
  /** The read that precedes the next write of the key; null until that write is called. */
  fallback: SharedRead<Entry | null> | null;
}

/**
 * Reads keys with a prefix from memory where it can. `Client.cache` returns it. A read sees the
 * earlier writes of its client on the key, none of the later writes, and nothing older than an
 * earlier read of this cache has returned for the key.
 *
 * Time in which the machine was suspended counts for `staleMsMax` and for TTLs, as in a mirror. If
 * the user may read only a part of the prefix, each read goes to the cluster.
 */
export class Cache implements Disposable {
  /** How many reads were answered from memory. */
  hits = 0;
  /** How many reads waited for the cluster. Concurrent misses of one key share one request. */
  misses = 0;
  readonly #requests: Requests;
  readonly #feeds: Feeds;
  readonly #bytesMax: number;
  readonly #slots = new Map<string, Slot>();
  /** By the name of their key. They aren't part of the slot, which may go while they wait. */
  readonly #joiners = new Map<string, Joiners>();
  #bytes = 0;
  /**
   * The number of this client's writes that don't name single keys, such as the delete of a prefix,
   * and that the feeds may not have delivered yet. While there are any, all reads go to the
   * cluster.
   */
  #wideWrites = 0;
  /**
   * Rises whenever a write without single keys begins or ends. A read from an earlier epoch may
   * lack such a write, so no further caller may share that read.
   */
  #epoch = 0;

  /** @internal */
  constructor(requests: Requests, options: CacheOptions) {
    this.#requests = requests;
    this.#bytesMax = options.bytesMax ?? BYTES_DEFAULT;
    this.#feeds = new Feeds(
      requests,
      {
        keysOnly: true,
        // A new watch has opened (`load`), or the watch has failed (`lose`): changes may be
        // missing.
        load: () => this.#clear(),
        lose: () => this.#clear(),
        apply: (_, changes) => {
          for (const { keyBytes, revision } of changes) {
            this.#invalidate(nameOf(keyBytes), revision);
          }
        },
        // The feeds call these two for this client's writes. `names` is null for a wide write.
        beforeWrite: (name) => this.#sendFallback(name),
        write: (write, { names, catchUp, put }) => {
          if (names === null) this.#bypassDuring(write, catchUp);
          else if (put && this.#isWorthKeeping(names[0]!)) {
            this.#fillFromPut(names[0]!, put, write);
          } else {
            // The next read of a written key goes to the cluster, behind the write, and so sees it.
            for (const name of names) this.#empty(name);
          }
          return write;
        },
      },
      { ...options, bytesMax: this.#bytesMax },
    );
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
  get(key: Key, options?: CallOptions): Promise<Entry | null> {
    // This method isn't `async`, because that would cost each hit a new promise.
    try {
      checkBytes("key", key);
      if (options !== undefined) checkOptions(options, CALL_OPTIONS);
      options?.signal?.throwIfAborted();
    } catch (error) {
      return Promise.reject(error);
    }
    const name = nameOf(key);
    const slot = this.#slots.get(name);
    if (
      slot?.entry !== undefined && this.#isCurrent(slot.entry) &&
      !this.#hasWaitingWrite(name)
    ) {
      this.hits++;
      slot.isUsed = true;
      return slot.hit ??= Promise.resolve(slot.entry);
    }
    this.misses++;
    const { timeoutMs = this.#requests.connections.timeoutMs, signal } =
      options ?? {};
    return this.#miss(name, {
      startMs: performance.now(),
      timeoutMs,
      signal,
      hasWholeTimeout: options?.timeoutMs === undefined,
    });
  }

  /** Ends the watch and frees the memory. Closing the client does that, too. */
  close(): void {
    // A closed cache doesn't learn of writes.
    for (const name of this.#joiners.keys()) this.#sendFallback(name);
    this.#feeds.close();
  }

  /** Calls {@linkcode Cache.close}, for `using`. */
  [Symbol.dispose](): void {
    this.close();
  }

  #isCurrent(entry: Entry | null): boolean {
    const nowMs = coarseElapsedMs();
    return nowMs < this.#feeds.freshUntilMs && this.#wideWrites === 0 &&
      !this.#feeds.isExpired(entry, nowMs);
  }

  /**
   * Gets a key from the cluster: with the read that is in flight if possible, or with a new read.
   */
  #miss(
    name: string,
    caller: Caller,
    { requests = this.#requests } = {},
  ): Promise<Entry | null> {
    const slot = this.#slots.get(name);
    // A read can't be shared if it may be staler than allowed, or may lack a write of this client.
    const mayShare = slot?.read &&
      slot.read.ageMs < this.#feeds.staleMsMax &&
      slot.epoch === this.#epoch && !this.#hasWaitingWrite(name);
    if (!mayShare) {
      return this.#read(name, caller, { requests, startMs: performance.now() });
    }
    slot.isUsed = true;
    return this.#share(slot.read!, { name, caller, changedAt: slot.changedAt });
  }

  /** True if a write of a key waits to be sent (`waiting/turns.ts`). */
  #hasWaitingWrite(name: string): boolean {
    const { prefix, shards } = this.#requests;
    return !shards.turns.isEmpty &&
      shards.turns.isTaken([prefix.key(keyOf(name))]);
  }

  /**
   * Waits for the read of another caller. Tries again if that read has no result for this caller,
   * or if the result was already outdated when this caller began. `changedAt` is from that moment.
   */
  async #share(
    read: SharedRead,
    { name, caller, changedAt }: {
      name: string;
      caller: Caller;
      changedAt: number;
    },
  ): Promise<Entry | null> {
    const joiners = this.#joiners.get(name) ??
      { callers: new Set(), fallback: null };
    this.#joiners.set(name, joiners);
    joiners.callers.add(caller);
    try {
      const entry = await read.join(caller);
      // A read that began after the caller is always new enough. `skippedMs` converts the caller's
      // start to the clock of TTLs, which includes the time in which the machine was suspended.
      const isOutdated = entry === undefined ||
        (read.startMs <= caller.startMs &&
          (revisionOf(entry) < changedAt ||
            this.#feeds.isExpired(entry, caller.startMs + skippedMs())));
      if (!isOutdated) return entry;
    } finally {
      joiners.callers.delete(caller);
      if (joiners.callers.size === 0 && joiners.fallback === null) {
        this.#joiners.delete(name);
      }
    }
    if (joiners.fallback !== null) {
      return await joiners.fallback.resultFor(caller);
    }
    // No write of the key was waiting to be sent when the caller joined (`waiting/turns.ts`). So
    // any write that waits now is a later call, and `withTurn` lets this read pass it.
    return await this.#miss(
      name,
      { ...caller, hasWholeTimeout: false },
      { requests: this.#requests.withTurn() },
    );
  }

  /**
   * Sends the fallback read for the callers that share a read of a key. The fallback read has no
   * signal, and outlasts their timeouts.
   */
  #sendFallback(name: string): void {
    const joiners = this.#joiners.get(name);
    if (joiners === undefined) return;
    this.#joiners.delete(name);
    const startMs = performance.now();
    let timeoutMs = 0;
    for (const caller of joiners.callers) {
      timeoutMs = Math.max(timeoutMs, timeLeftMs(caller, startMs));
    }
    const starter = { startMs, timeoutMs, signal: undefined };
    const requests = this.#requests.withTurn();
    const result = this.#read(name, starter, { requests, startMs });
    result.catch(() => {}); // Usually, no caller needs the result.
    joiners.fallback = new SharedRead(result, { starter, startMs });
  }

  /** Reads a key from the cluster, and lets later callers share the read. */
  #read(
    name: string,
    starter: Caller,
    { requests, startMs }: { requests: Requests; startMs: number },
  ): Promise<Entry | null> {
    const slot = this.#replaceSlot(name);
    // Without `timeoutMs`, the read gets the client's timeout, which starts again while the store
    // answers the calls ahead of the read (`../transport/timeout.ts`).
    const limits = {
      timeoutMs: starter.hasWholeTimeout
        ? undefined
        : timeLeftMs(starter, startMs),
      signal: starter.signal,
    };
    const read = requests.get(keyOf(name), limits);
    const result = this.#fillFromRead(name, slot, read);
    slot.read = new SharedRead(result, { starter, startMs });
    return result;
  }

  async #fillFromRead(
    name: string,
    slot: Slot,
    read: Promise<Entry | null>,
  ): Promise<Entry | null> {
    try {
      const entry = await read;
      this.#fill(name, slot, entry);
      return entry;
    } catch (error) {
      this.#abandon(name, slot);
      throw error;
    }
  }

  /**
   * True if the cache should keep the value that this client puts. The program must have read the
   * key, and the feeds must be fresh, which proves that the user is allowed to read the key.
   */
  #isWorthKeeping(name: string): boolean {
    return this.#slots.has(name) &&
      this.#feeds.isFresh;
  }

  /** Lets a put of this client stand in for the read of its key. If the put fails, callers read. */
  #fillFromPut(name: string, put: PlainPut, write: Promise<unknown>): void {
    const slot = this.#replaceSlot(name);
    const value = typeof put.value === "string"
      ? toBytes(put.value)
      : new Uint8Array(put.value);
    const abandon = () => void this.#abandon(name, slot);
    const result = write.then(() => {
      const { createRevision, revision: modRevision, version } = put.response!;
      // The field is optional, and without the field the entry would be incomplete.
      if (createRevision === undefined) return abandon();
      const keyBytes = fromLatin1(name);
      const entry = new Entry({
        keyBytes,
        value,
        createRevision,
        modRevision,
        version,
        lease: 0n,
      });
      this.#fill(name, slot, entry);
      return entry;
    }, abandon);
    // A mirror can delay `write` beyond the put's timeout, so each caller needs its own deadline.
    const startMs = performance.now();
    const starter = { startMs, timeoutMs: Infinity, signal: undefined };
    slot.read = new SharedRead(result, { starter, startMs });
  }

  /** Gives a key an empty slot. A closed cache doesn't keep the slot. */
  #replaceSlot(name: string): Slot {
    const slot: Slot = {
      entry: undefined,
      hit: null,
      read: null,
      epoch: this.#epoch,
      changedAt: 0,
      isUsed: false,
      bytes: 0,
    };
    if (this.#feeds.closing.signal.aborted) return slot;
    const old = this.#slots.get(name);
    if (old !== undefined) {
      slot.isUsed = old.isUsed;
      slot.bytes = old.bytes;
    }
    this.#slots.set(name, slot);
    this.#resize(name, slot);
    return slot;
  }

  /** Keeps the result of a slot's read, unless the key has changed again or has lost the slot. */
  #fill(name: string, slot: Slot, entry: Entry | null): void {
    slot.read = null;
    if (this.#slots.get(name) !== slot) {
      // A caller is about to see this result, so nobody may get an older one afterwards. An absent
      // key has no revision, and may be newer than any entry.
      return this.#invalidate(name, entry?.modRevision ?? Infinity);
    }
    if (revisionOf(entry) < slot.changedAt) return this.#empty(name);
    slot.entry = entry;
    this.#resize(name, slot);
  }

  /** Removes a slot whose read has failed. A newer slot of the key stays. */
  #abandon(name: string, slot: Slot): void {
    if (this.#slots.get(name) === slot) this.#drop(name);
  }

  /** Records that a key has changed at a revision, and forgets an older entry of the key. */
  #invalidate(name: string, revision: number): void {
    const slot = this.#slots.get(name);
    if (slot === undefined) return;
    slot.changedAt = Math.max(slot.changedAt, revision);
    if (slot.entry !== undefined && revisionOf(slot.entry) < revision) {
      this.#empty(name);
    }
  }

  /** Sends all reads to the cluster until the feeds have delivered a write without single keys. */
  async #bypassDuring(
    write: Promise<unknown>,
    catchUp: () => Promise<unknown>,
  ): Promise<void> {
    this.#wideWrites++;
    this.#epoch++;
    try {
      await write;
    } catch {
      // The program gets the error. A write that has failed may still have taken effect.
    }
    this.#epoch++;
    await catchUp();
    this.#wideWrites--;
  }

  /** Counts the new size of a slot, and evicts slots until all fit. */
  #resize(name: string, slot: Slot): void {
    const bytes = copiedKeyBytes(name, slot.entry);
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

  /**
   * Forgets the entry and the read of a key that has changed. The key stays in the map until an
   * eviction: V8 scans all deleted copies of a key to insert it, so in a large cache, a busy key
   * would get slower with each change.
   */
  #empty(name: string): void {
    if (this.#slots.has(name)) this.#replaceSlot(name);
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

/** The revision of a read's result. An absent key has none, and counts as older than any change. */
function revisionOf(entry: Entry | null): number {
  return entry?.modRevision ?? 0;
}
