/**
 * A complete local copy of the keys with a prefix, which feeds (`feed.ts`) keep up to date.
 * `Mirror.open` returns once all feeds are confirmed.
 *
 * What a read of the mirror does depends on the first of these cases that applies:
 *
 * ```text
 *   closed    the mirror or its client is closed                    throws CANCELLED
 *   refused   a feed has a lasting error, and hasn't loaded since   throws that error
 *   stale     not fresh, or the reread of a TTL has failed          returns what the mirror has
 *   current   otherwise                                             the same; `isStale` is false
 * ```
 *
 * No watch delivers the renewal of a TTL. So the mirror _rereads_ a key with a TTL shortly before
 * the TTL ends, and after its own client has written the key. Reads leave out a key whose TTL has
 * ended, even before the feed has delivered its delete.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import { SegmentedMap } from "../../base/collections/segmented_map.ts";
import {
  after,
  clearTimeout,
  performance,
  TIMER_MS_MAX,
} from "../../base/time/timer.ts";
import { type CallOptions, checkBytes } from "../calls/arguments.ts";
import { closedError } from "../transport/connections.ts";
import { Deadline } from "../transport/deadline.ts";
import { elapsedMs } from "../transport/elapsed_time.ts";
import { isOutage } from "../transport/retry.ts";
import { ExpiringKeys } from "./expiring_keys.ts";
import {
  type CacheOptions,
  copiedKeyBytes,
  type Copy,
  type Feed,
  Feeds,
  type LoadedState,
} from "./feed.ts";
import { type Key, nameOf } from "../calls/keys.ts";
import { list } from "../keys/list.ts";
import type { Requests } from "../keys/requests.ts";
import { Entry } from "../calls/result.ts";
import { inPresentContext } from "../transport/runtime.ts";

/**
 * Options of {@linkcode Client.mirror}. `timeoutMs` and `signal` end only the wait for the first
 * copy.
 */
export interface MirrorOptions extends CacheOptions, CallOptions {}

/**
 * The options with which the client opens a mirror. The mirror of a collection passes `check`,
 * which parses each new entry before the mirror shows that entry.
 */
interface OpenOptions extends MirrorOptions, Pick<Copy, "check"> {}

const BYTES_DEFAULT = 1024 * 1024 * 1024;
/** How long before the end of its TTL a key is read again. */
const REREAD_LEAD_MS = 200;
/** The shortest pause between two rounds of reading the keys whose TTL is about to end. */
const REREAD_PAUSE_MS = 50;

/**
 * The mirror has outgrown `bytesMax`, so its reads throw. The class tells this apart from the rate
 * limit of a database, which also has the code QUOTA_EXCEEDED, but passes by itself.
 *
 * @internal
 */
export class MirrorTooLargeError extends DkvError {
  /** @internal */
  static override readonly dkvClass: string = "MirrorTooLargeError";
}

/**
 * All keys with a prefix, in memory. `Client.mirror` returns it. Unless the mirror is stale, it
 * shows each write of its own client as soon as that write has returned. It never goes back to an
 * older state, and shows a transaction completely or not at all.
 *
 * The cluster doesn't report that another client has extended a TTL, so the mirror reads the key
 * again shortly before its TTL ends. If the TTL is extended after that read, the key may be missing
 * for a moment. If the read fails, the mirror is stale.
 *
 * Time in which the machine was suspended counts for `staleMsMax` and for TTLs. So does a jump
 * ahead of its clock, until the cluster has answered again.
 */
export class Mirror implements Disposable {
  readonly #bytesMax: number;
  #bytes = 0;
  readonly #feeds: Feeds;
  /**
   * Each entry with the feed of its shard, by the name of the key. In a large `Map`, a key that
   * comes and goes would get slower with each change.
   */
  readonly #items = new SegmentedMap<string, { entry: Entry; feed: Feed }>();
  readonly #expiring = new ExpiringKeys();
  /**
   * The names of the keys whose TTL couldn't be read again. It may have been renewed, so the mirror
   * counts as stale while there are any.
   */
  readonly #unverified = new Set<string>();
  /**
   * The lasting error of each feed that can't load its keys, such as PERMISSION_DENIED. Reads of
   * the mirror throw it.
   */
  readonly #refusals = new Map<Feed, unknown>();
  /** When the next round of reads is due, by `performance.now()`. */
  #rereadAtMs = Infinity;
  #rereadTimer: ReturnType<typeof after>;

  private constructor(requests: Requests, { check, ...options }: OpenOptions) {
    this.#bytesMax = options.bytesMax ?? BYTES_DEFAULT;
    this.#feeds = new Feeds(
      requests,
      {
        keysOnly: false,
        check: check && inPresentContext(check),
        load: (feed, state) => this.#load(feed, state),
        // A stale mirror reads its due TTLs again before it counts as fresh.
        prepare: () => this.#rereadDue(),
        // A node has sent the cluster's time, by which a TTL may end sooner than estimated.
        onTime: () => this.#scheduleReread(),
        // After a split, the keys stay in the mirror, and move to the feeds of the new shards.
        handOver: (feed, heirOf) => {
          this.#refusals.delete(feed);
          for (const name of this.#items.keys()) {
            const item = this.#items.get(name)!;
            if (item.feed !== feed) continue;
            item.feed = heirOf(requests.prefix.add(item.entry.keyBytes));
          }
        },
        lose: (feed, error) => this.#lose(feed, error, options),
        apply: (feed, changes) => {
          for (const { keyBytes, entry } of changes) {
            this.#set(nameOf(keyBytes), entry && { entry, feed });
          }
          this.#checkSize(this.#bytes);
        },
        // A write of this client returns only when the mirror has that write, or counts as stale.
        write: (write, { names, catchUp }) =>
          write.finally(async () => {
            await catchUp();
            if (this.#feeds.isFresh) await this.#reread(names ?? []);
          }),
      },
      { ...options, bytesMax: this.#bytesMax },
    );
    this.#feeds.closing.signal.onabort = () => {
      clearTimeout(this.#rereadTimer);
      this.#feeds.confirmed.reject(closedError());
    };
  }

  /** @internal */
  static async open(
    requests: Requests,
    options: OpenOptions,
  ): Promise<Mirror> {
    const mirror = new Mirror(requests, options);
    try {
      const { promise } = mirror.#feeds.confirmed;
      await new Deadline(options).wait(promise, "The mirror was not complete");
    } catch (error) {
      mirror.close();
      throw error;
    }
    return mirror;
  }

  /**
   * True if writes from more than `staleMsMax` ago, or of this client, may be missing. Reads still
   * work.
   */
  get isStale(): boolean {
    return !this.#feeds.isFresh ||
      this.#unverified.size > 0;
  }

  /**
   * Reads a key, given without the prefix; null if it doesn't exist. Reads share the entry, so
   * don't change its bytes.
   *
   * @throws {DkvError} PERMISSION_DENIED, DATABASE_NOT_FOUND and the like, for as long as the
   *   cluster refuses; CANCELLED once the mirror or its client is closed.
   */
  get(key: Key): Entry | null {
    checkBytes("key", key);
    this.#checkAccess();
    const entry = this.#items.get(nameOf(key))?.entry;
    return entry !== undefined && this.#isAlive(entry) ? entry : null;
  }

  /** Returns all entries, in key order. Throws like {@linkcode Mirror.get}. */
  list(): Entry[] {
    this.#checkAccess();
    return this.#items.keys().sort()
      .map((name) => this.#items.get(name)!.entry)
      .filter((entry) => this.#isAlive(entry));
  }

  /** Ends the updates, so reads throw from now on. Closing the client does that, too. */
  close(): void {
    this.#feeds.close();
  }

  /** Calls {@linkcode Mirror.close}, for `using`. */
  [Symbol.dispose](): void {
    this.close();
  }

  #checkAccess(): void {
    if (this.#feeds.closing.signal.aborted) {
      const text =
        "The mirror or its client is closed, probably by `using` or `close`";
      throw new DkvError("CANCELLED", text, {
        advice:
          "declare a lasting mirror and its client with `const`, and close them after the last read",
      });
    }
    if (this.#refusals.size > 0) throw this.#refusals.values().next().value;
  }

  #checkSize(bytes: number): void {
    if (bytes <= this.#bytesMax) return;
    const text =
      `The mirror is too large: ${bytes} bytes, but bytesMax is ${this.#bytesMax}`;
    throw new MirrorTooLargeError("QUOTA_EXCEEDED", text, {
      advice: "raise `bytesMax`, mirror a longer prefix, or use a cache",
    });
  }

  #isAlive(entry: Entry): boolean {
    const feeds = this.#feeds;
    // A mirror that is fresh before it knows the cluster's time has only just received this key.
    if (!entry.lease || (!feeds.clock.isKnown && feeds.isFresh)) return true;
    return !feeds.isExpired(entry, elapsedMs());
  }

  /** Loads the keys of a feed, and then replaces its old keys all at once. */
  async #load(feed: Feed, state: LoadedState): Promise<void> {
    const { prefix, range, closing: { signal } } = this.#feeds;
    const source = "entries" in state
      ? state.entries
      : list(feed.shard.endpoints, { prefix, range, ...state, signal });
    const entries: Entry[] = [];
    let bytes = 0;
    for await (const entry of source) {
      entries.push(entry);
      this.#checkSize(bytes += copiedKeyBytes(nameOf(entry.keyBytes), entry));
      const checked = this.#feeds.copy.check?.(entry);
      if (checked !== undefined) await checked;
    }
    this.#forget(feed);
    this.#checkSize(this.#bytes + bytes);
    this.#refusals.delete(feed);
    for (const entry of entries) {
      this.#set(nameOf(entry.keyBytes), { entry, feed });
    }
  }

  /**
   * Call when a feed's watch has failed. Before the first copy, the error fails `open`, unless it
   * is a compaction, or an outage that `timeoutMs` may outlast. An error that won't pass by itself
   * also drops the feed's keys, and makes reads throw.
   */
  #lose(feed: Feed, error: unknown, { timeoutMs }: MirrorOptions): void {
    const opensAgain = hasCode(error, "REVISION_COMPACTED") ||
      (timeoutMs !== undefined && isOutage(error));
    if (!opensAgain) this.#feeds.confirmed.reject(error);
    if (this.#feeds.closing.signal.aborted) return;
    const isPassing = !(error instanceof DkvError) || isOutage(error) ||
      ["REVISION_COMPACTED", "CANCELLED"].includes(error.code) ||
      (error.code === "QUOTA_EXCEEDED" &&
        !(error instanceof MirrorTooLargeError));
    if (isPassing) return;
    this.#refusals.set(feed, error);
    this.#forget(feed);
  }

  #forget(feed: Feed): void {
    for (const name of this.#items.keys()) {
      if (this.#items.get(name)!.feed === feed) this.#set(name, null);
    }
  }

  #set(name: string, item: { entry: Entry; feed: Feed } | null): void {
    const old = this.#items.get(name);
    if (old !== undefined) this.#bytes -= copiedKeyBytes(name, old.entry);
    this.#expiring.delete(name);
    this.#unverified.delete(name);
    if (item === null) return this.#items.delete(name);
    this.#bytes += copiedKeyBytes(name, item.entry);
    this.#items.set(name, item);
    if (item.entry.expiresAtMs === null) return;
    this.#expiring.set(name, item.entry.expiresAtMs);
    this.#scheduleReread();
  }

  /**
   * Sets the timer for the next key that must be read again. A jump of the wall clock alone makes
   * no key due, or a clock that is set ahead would make the mirror read all its keys.
   */
  #scheduleReread(): void {
    const atMs = this.#unverified.size > 0
      ? 0
      : this.#feeds.clock.toMonotonic(this.#expiring.firstMs) - REREAD_LEAD_MS;
    if (atMs >= this.#rereadAtMs || this.#feeds.closing.signal.aborted) return;
    this.#rereadAtMs = atMs;
    clearTimeout(this.#rereadTimer);
    const ms = Math.max(atMs - performance.now(), REREAD_PAUSE_MS);
    this.#rereadTimer = after(
      Math.min(ms, TIMER_MS_MAX),
      () => void this.#rereadDue(),
    );
  }

  /**
   * Reads the keys again whose TTL is about to end, to learn whether another client has renewed it.
   */
  async #rereadDue(): Promise<void> {
    clearTimeout(this.#rereadTimer);
    this.#rereadAtMs = -Infinity; // No timer begins another round meanwhile.
    const unixMs = this.#feeds.clock.fromMonotonic(performance.now());
    const due = this.#expiring.due(unixMs + REREAD_LEAD_MS);
    await this.#reread([...new Set([...this.#unverified, ...due])]);
    this.#rereadAtMs = Infinity;
    this.#scheduleReread();
  }

  /**
   * Reads keys again to learn their current TTLs. Only the feeds change values, because otherwise
   * the mirror could show a part of a transaction. So an answer is ignored if a feed has changed
   * the key meanwhile. Otherwise:
   *
   * - The same version: the mirror takes over its deadline.
   * - Another version: nothing changes until the feed delivers that version.
   * - No key: the key can't be renewed any more, so it isn't read again. The event of its expiry
   *   may take a while.
   * - A failed read: the key becomes unverified, and is read again in the next round.
   */
  async #reread(names: readonly string[]): Promise<void> {
    const { prefix, shards, staleMsMax: timeoutMs } = this.#feeds;
    const withTtl = names.filter((name) => this.#expiring.has(name));
    await Promise.all(withTtl.map(async (name) => {
      const { keyBytes, modRevision } = this.#items.get(name)!.entry;
      const key = prefix.add(keyBytes);
      const shardHash = shards.hashOf(key)!;
      // This read goes straight to the pipeline, outside the order of calls. A write may be waiting
      // for it while holding the turn of the key (`waiting/turns.ts`), so waiting for that turn
      // would be a deadlock.
      const entry = await shards.at(shardHash).pipeline.submit(
        { type: "get", key, revision: 0, allowStale: false },
        {
          write: false,
          shardHash,
          targets: [],
          convert: ({ entry }) => entry && prefix.entry(entry),
          timeoutMs,
        },
      ).catch(() => undefined);
      const item = this.#items.get(name);
      if (item?.entry.modRevision !== modRevision) return;
      if (entry?.modRevision === modRevision) {
        // Keeps the old array of bytes, by which a collection finds the value that its schema has
        // parsed.
        const { value } = item.entry;
        this.#set(name, { ...item, entry: new Entry({ ...entry, value }) });
      }
      if (entry === null) {
        this.#expiring.delete(name);
        this.#unverified.delete(name);
      }
      if (entry !== undefined) return;
      this.#unverified.add(name);
      this.#scheduleReread();
    }));
  }
}
