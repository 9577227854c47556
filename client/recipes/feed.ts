/**
 * Keeps a local copy of a prefix up to date (`cache.ts`, `mirror.ts`), and knows how stale the copy
 * can be.
 *
 * A watch that delivers nothing doesn't prove that nothing has changed: its node may be cut off. So
 * a feed regularly asks the node to confirm the watch. The node does that with a linearizable read,
 * so the copy then has every write from before the request. No clocks need to agree for that, and
 * the writers of other clients wait for nobody.
 *
 * ```text
 *   open a watch ─▶ load ─▶ confirm ─▶ pause, or a write of this client ─┐
 *        ▲                   │  ▲                                        │
 *        └─ the watch failed ┘  └────────────────────────────────────────┘
 * ```
 *
 * Each shard that can have keys with the prefix has a `Feed`, which goes through this loop by
 * itself, and passes its changes to the `Copy`: the cache or the mirror.
 *
 * Linearizable local reads would need clocks, and would make each writer wait for every holder of a
 * copy, as in Chubby.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import {
  after,
  clearTimeout,
  delay,
  performance,
  queueMicrotask,
  wallClockMs,
} from "../../base/time/timer.ts";
import { pathOfBytes } from "../../proto/formats/bookkeeping.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import type { OptionKinds } from "../calls/arguments.ts";
import {
  closedError,
  type Connections,
  type PlainPut,
  type WriteScope,
} from "../transport/connections.ts";
import { Deadline } from "../transport/deadline.ts";
import {
  type FullTarget,
  isKey,
  type Key,
  nameOf,
  toBytes,
} from "../calls/keys.ts";
import { listAtOnce, type ScanOptions, type WholeList } from "../keys/list.ts";
import { elapsedMs, watchJumps } from "../transport/elapsed_time.ts";
import { backoffMs } from "../transport/retry.ts";
import type { Prefix } from "../calls/prefix.ts";
import type { Requests } from "../keys/requests.ts";
import type { Change, Entry } from "../calls/result.ts";
import type { Shard, Shards } from "../databases/shards.ts";
import { ShardWatch, sizeOf } from "../keys/shard_watch.ts";
import { ChangeBacklog } from "./change_backlog.ts";
import { ClusterClock } from "./cluster_clock.ts";

/** The options that a cache and a mirror share. */
export interface CacheOptions {
  /**
   * How long a write of another client may stay unseen, in milliseconds. It should be many round
   * trips. Default: 2000.
   */
  readonly staleMsMax?: number;
  /**
   * About how much memory the keys may take. Beyond that, a cache drops the keys that were not read
   * lately, and a mirror throws QUOTA_EXCEEDED. Default: 32 MiB for a cache, 1 GiB for a mirror.
   */
  readonly bytesMax?: number;
}

/** @internal */
export const CACHE_OPTIONS = {
  staleMsMax: "count",
  bytesMax: "count",
} as const satisfies OptionKinds<CacheOptions>;

/**
 * The keys from which a watch begins, or the options of a list that returns them. `hiddenUntilMs`
 * makes that list leave out the keys whose TTL had ended when the watch began.
 *
 * @internal
 */
export type LoadedState =
  | WholeList
  | Pick<ScanOptions, "revision" | "hiddenUntilMs">;

/** What the feeds need of a cache or a mirror. @internal */
export interface Copy {
  /**
   * True if the copy only needs to know which keys have changed. Changes then have no values, and
   * `load` never gets entries.
   */
  readonly keysOnly: boolean;
  /**
   * Called when a new watch has opened, which delivers the changes after `state`. The copy must
   * drop or reload its keys. The feed applies no change until this has resolved.
   */
  load(feed: Feed, state: LoadedState): Promise<void> | void;
  /**
   * Called when a node has confirmed a stale feed, and has sent the time of the cluster. The copy
   * stays stale until this has resolved.
   */
  prepare?(): Promise<void>;
  /** Called when a node has sent the time of the cluster, which may be later than estimated. */
  onTime?(): void;
  /**
   * Called for each new entry. If it returns a promise, the feed applies the entry's revision and
   * all later revisions only after that promise has resolved.
   */
  readonly check?: ((entry: Entry) => Promise<void> | undefined) | undefined;
  /** Applies changes to the copy. A call always has all changes of each of its revisions. */
  apply(feed: Feed, changes: readonly Change[]): void;
  /**
   * The shard of a feed has split, and other feeds take over. A copy with this method keeps its
   * keys, and the new feeds continue with the next change, without `load` if possible. `heirOf`
   * returns the new feed for a key that includes the prefix.
   */
  handOver?(feed: Feed, heirOf: (key: Key) => Feed): void;
  /** The watch has failed, so changes will be missing. */
  lose(feed: Feed, error: unknown): void;
  /**
   * Called for each key that this client is about to write. `name` is the key without the prefix,
   * as a string for maps (`nameOf`). A read that the copy makes now precedes the write.
   */
  beforeWrite?(name: string): void;
  /**
   * Called when this client begins a write. `names` has the names of the written keys, or is null
   * if any key may change. The program gets the returned promise in place of `write`. `catchUp`
   * resolves when the copy has all earlier writes or is marked as stale, at the latest when the
   * write times out or is aborted.
   */
  write<Result>(
    write: Promise<Result>,
    options: {
      names: readonly string[] | null;
      catchUp(): Promise<unknown>;
      put: PlainPut | undefined;
    },
  ): Promise<Result>;
}

const STALE_MS_DEFAULT = 2000;
/**
 * A feed buffers at least this much of one revision, whatever `bytesMax` is, so that the largest
 * transaction fits, with the overhead of its changes.
 */
const REVISION_BYTES_MIN = 1.5 * CLIENT_LIMITS.commandBytesMax;
/**
 * How many confirmations a feed asks for within `staleMsMax`. With several, one that is late or
 * fails doesn't make the copy stale.
 */
const CONFIRMATIONS_PER_BOUND = 4;
/**
 * How often a feed asks for a confirmation while its watch is being opened again, or catches up.
 */
const POLL_MS = 25;

/** The feeds of one cache or mirror: one feed for each shard that can have its keys. @internal */
export class Feeds {
  readonly copy: Copy;
  readonly prefix: Prefix;
  readonly range: api.Range;
  readonly staleMsMax: number;
  /**
   * How many bytes of one revision a feed may buffer while it waits for the rest of that revision.
   */
  readonly revisionBytesMax: number;
  /** Replaced, never changed, when a shard splits. */
  all: readonly Feed[];
  readonly shards: Shards;
  readonly closing: AbortController = new AbortController();
  /** Resolves when all feeds have been confirmed for the first time. */
  readonly confirmed: PromiseWithResolvers<void> = Promise.withResolvers();
  /** The copy is stale from this time on, by `elapsedMs()`. */
  freshUntilMs = -Infinity;
  readonly clock: ClusterClock = new ClusterClock();
  readonly #connections: Connections;

  constructor(
    requests: Requests,
    copy: Copy,
    options: CacheOptions & { bytesMax: number },
  ) {
    this.copy = copy;
    this.shards = requests.shards;
    this.prefix = requests.prefix;
    this.range = this.prefix.range({ prefix: "" });
    this.staleMsMax = options.staleMsMax ?? STALE_MS_DEFAULT;
    this.revisionBytesMax = Math.max(options.bytesMax, REVISION_BYTES_MIN);
    this.all = requests.shardsWith(this.range)
      .map((shard) => new Feed(shard, this));
    this.#connections = requests.connections;
    if (this.#connections.isClosing) throw closedError();
    this.#connections.feeds.add(this);
    queueMicrotask(() => this.all.forEach((feed) => void feed.run()));
  }

  get isFresh(): boolean {
    return elapsedMs() < this.freshUntilMs;
  }

  /**
   * True if the TTL of an entry had ended at `atMs`, by `elapsedMs()`. Until a node has sent
   * the time of the cluster, this program's clock decides.
   */
  isExpired(entry: Entry | null, atMs: number): boolean {
    if (!entry?.lease) return false;
    const unixMs = this.clock.isKnown
      ? this.clock.latestAt(atMs)
      : wallClockMs();
    return (entry.expiresAtMs ?? Infinity) <= unixMs;
  }

  /** Call when the `freshUntilMs` of a feed has changed. */
  update(): void {
    this.freshUntilMs = Math.min(...this.all.map((feed) => feed.freshUntilMs));
    if (this.freshUntilMs > -Infinity) this.confirmed.resolve();
  }

  /** This method and `track` implement `WriteTracker` (`transport/connections.ts`). */
  beforeWrite(targets: readonly FullTarget[]): void {
    if (this.copy.beforeWrite === undefined) return;
    for (const name of this.#namesOf(targets.filter(isKey))) {
      this.copy.beforeWrite(name);
    }
  }

  track<Result>(write: Promise<Result>, scope: WriteScope): Promise<Result> {
    const { shardHash = null } = scope;
    const names = scope.targets?.every(isKey)
      ? this.#namesOf(scope.targets)
      : null;
    if (names?.length === 0 || this.#with(shardHash).length === 0) return write;
    const { timeoutMs = this.#connections.timeoutMs } = scope;
    const endMs = performance.now() + timeoutMs;
    const catchUp = async () => {
      // A feed that is replaced during the wait may lack the write. Its successors will have it.
      let waitedFor: readonly Feed[] | null = null;
      while (waitedFor !== this.all) {
        waitedFor = this.all;
        await Promise.all(
          this.#with(shardHash).map((feed) =>
            feed.catchUp(endMs, scope.signal)
          ),
        );
      }
    };
    return this.copy.write(write, { names, catchUp, put: scope.put });
  }

  /**
   * Replaces the feed of a shard that has split by a feed for each successor. The copy stays fresh
   * for as long as the old feed's last confirmation allows, which usually outlasts the change.
   */
  async replace(old: Feed): Promise<void> {
    const { signal } = this.closing;
    const limits = { timeoutMs: Infinity, signal };
    const halves = await this.shards.successors(old.shard, this.range, limits);
    signal.throwIfAborted();
    // Loading a large mirror again would leave it stale for a long time.
    const from = this.copy.handOver === undefined ? null : old.resumeToken;
    const heirs = halves.map((shard) => new Feed(shard, this, from));
    for (const heir of heirs) heir.freshUntilMs = old.freshUntilMs;
    this.all = this.all.filter((feed) => feed !== old).concat(heirs);
    this.copy.handOver?.(old, (key) => this.#with(this.shards.hashOf(key))[0]!);
    old.stop();
    for (const heir of heirs) void heir.run();
  }

  close(): void {
    this.#connections.feeds.delete(this);
    this.closing.abort();
    for (const feed of this.all) feed.stop();
  }

  /**
   * The names, without the prefix, of the keys that have the prefix and aren't bookkeeping keys.
   */
  #namesOf(keys: readonly Key[]): string[] {
    const { prefix } = this;
    return keys.map(toBytes).filter((key) =>
      prefix.includes(key) && pathOfBytes(key) === key
    )
      .map((key) => nameOf(prefix.strip(key)));
  }

  /** The feeds that can deliver the changes of keys whose shard key has this hash; all for null. */
  #with(shardHash: number | null): readonly Feed[] {
    if (shardHash === null || !this.shards.isSharded) return this.all;
    return this.all.filter(({ shard }) => this.shards.has(shard, shardHash));
  }
}

/**
 * Watches one shard, passes its changes to the copy, and has the watch confirmed. A feed is in one
 * of two states:
 *
 * - _Fresh:_ until `freshUntilMs`, which is `staleMsMax` after the request of the last confirmation
 *   that has succeeded. The copy is fresh while all its feeds are.
 * - _Stale:_ before the first confirmation, and after that time. A feed also becomes stale at once
 *   if its watch fails, or if `catchUp` gives up. Only a confirmation that is requested after that
 *   moment makes the feed fresh again.
 *
 * The age of a confirmation includes the time for which the machine was suspended
 * (`transport/elapsed_time.ts`). A jump of the wall clock may mean that the machine has just woken
 * up, so the feed then asks for a confirmation at once.
 *
 * @internal
 */
export class Feed {
  readonly shard: Shard;
  /** See {@linkcode Feeds.freshUntilMs}. */
  freshUntilMs = -Infinity;
  readonly #feeds: Feeds;
  #watch: ShardWatch | null = null;
  /** What `freshUntilMs` becomes if the confirmation in flight succeeds. */
  #askedUntilMs = -Infinity;
  /**
   * True while the first list may count as a confirmation. It is false if a write of this client
   * overlaps the list: the list may lack that write, and the program must read its own writes.
   */
  #mayListConfirm = false;
  /** The callers of `catchUp`. Each waits for a confirmation that was requested after its call. */
  #waiters = new Set<() => void>();
  #endPause = () => {};
  /** True if the wall clock has jumped ahead since the last confirmation was requested. */
  #hasJumped = false;
  /** The `from` of the constructor, until the first watch has used it. */
  #from: string | null;
  /** True if the copy has the state from which the current watch began. */
  #isLoaded = false;
  /** The changes of the current watch that wait for `Copy.check`. */
  #backlog = new ChangeBacklog(0);

  /** With `from`, the {@linkcode resumeToken} of another feed, it doesn't load the copy again. */
  constructor(shard: Shard, feeds: Feeds, from: string | null = null) {
    this.shard = shard;
    this.#feeds = feeds;
    this.#from = from;
  }

  /**
   * The token at which another watch would deliver the first change that the copy lacks. Null if
   * the copy isn't loaded, or if the feed has received changes that it hasn't applied yet.
   */
  get resumeToken(): string | null {
    const watch = this.#watch;
    if (watch === null || !this.#isLoaded || watch.isWithinRevision) {
      return null;
    }
    return this.#backlog.isEmpty ? watch.token : null;
  }

  /**
   * Resolves when the copy has all writes from before this call, or is stale until it has them. A
   * program must read its own writes, so a copy calls this after a write of its client.
   *
   * It ends the pause, and waits for a confirmation that is requested after this call. If none
   * comes before the write's timeout or abort, or before the feed's freshness ends, it gives up.
   */
  catchUp(endMs: number, signal?: AbortSignal): Promise<void> | void {
    this.#mayListConfirm = false;
    const untilMs = Math.max(this.freshUntilMs, this.#askedUntilMs);
    const freshForMs = untilMs - elapsedMs();
    if (freshForMs <= 0) return;
    this.#endPause();
    return new Promise((resolve) => {
      const done = () => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", giveUp);
        this.#waiters.delete(done);
        resolve();
      };
      const giveUp = () => this.#makeStale();
      const timer = after(
        Math.min(freshForMs, endMs - performance.now()),
        giveUp,
      );
      this.#waiters.add(done);
      signal?.addEventListener("abort", giveUp);
      if (signal?.aborted) giveUp();
    });
  }

  /**
   * Follows one watch after the other, until the copy is closed or the shard splits. If the
   * database was replaced, no watch of this client can open again, so the feed ends and the copy
   * stays stale.
   */
  async run(): Promise<void> {
    const { copy, shards, closing: { signal } } = this.#feeds;
    let failures = 0;
    while (!signal.aborted) {
      let error = await this.#follow().catch((error) => error);
      if (shards.isSplit(error)) {
        try {
          return await this.#feeds.replace(this);
        } catch (failure) {
          error = failure;
        }
      }
      if (this.freshUntilMs > -Infinity) failures = 0;
      this.stop();
      copy.lose(this, error);
      if (hasCode(error, "DATABASE_REPLACED")) return;
      await delay(backoffMs(++failures, { random: Math.random() }), signal);
    }
  }

  /** Ends the current watch, which makes the copy stale. */
  stop(): void {
    this.#watch?.close();
    this.#makeStale();
  }

  /**
   * Marks the copy as stale, and releases the callers of `catchUp`. The confirmation in flight is
   * ignored, because it may have been requested before their writes, and would make the copy fresh
   * without them.
   */
  #makeStale(): void {
    this.freshUntilMs = this.#askedUntilMs = -Infinity;
    this.#feeds.update();
    for (const done of this.#waiters) done();
  }

  /**
   * Opens one watch, loads the copy, and keeps confirming the watch. Rejects when the watch has
   * ended.
   *
   * Opening, loading and confirming take three round trips. So while its first watch opens, a feed
   * also lists the keys. If one call returns them all, they are the copy, and that linearizable
   * read counts as the first confirmation.
   */
  async #follow(): Promise<never> {
    const { copy, prefix, range, staleMsMax } = this.#feeds;
    const { endpoints } = this.shard;
    const from = this.#from;
    const mayList = this.#watch === null && from === null && !copy.keysOnly;
    this.#from = null;
    this.#isLoaded = from !== null;
    this.#backlog = new ChangeBacklog(this.#feeds.revisionBytesMax);
    this.#mayListConfirm = !endpoints.connections.hasWrites;
    const untilMs = elapsedMs() + staleMsMax;
    // Until the copy is loaded, the changes wait in the watch, whose buffer is bounded.
    let forward = () => {};
    const onReady = () => forward();
    let watch = this.#open(from ?? 0, onReady);
    // If this list fails, the usual load reports the error.
    const listing = mayList
      ? listAtOnce(endpoints, { prefix, range, signal: watch.signal }).catch(
        () => null,
      )
      : null;
    const first = await new Deadline({}, endpoints.connections)
      .wait(watch.started.promise, "The watch did not open");
    const list = await listing;
    if (list !== null && list.revision !== first - 1) {
      // A write has come between the two requests, so the watch must begin at another revision.
      watch.signal.throwIfAborted();
      const token = watch.tokenAfter(list.revision);
      watch.close();
      watch = this.#open(token, onReady);
    }
    const state = { revision: first - 1, hiddenUntilMs: watch.hiddenUntilMs };
    if (!this.#isLoaded) await copy.load(this, list ?? state);
    this.#isLoaded = true;
    forward = this.#forwarder(watch);
    forward();
    // A key with a TTL needs the time of the cluster, which comes only with a confirmation.
    const isEnough = list?.entries.every((entry) => entry.expiresAtMs === null);
    if (
      isEnough && this.#mayListConfirm && untilMs > elapsedMs() &&
      !watch.signal.aborted
    ) {
      this.freshUntilMs = untilMs;
      this.#feeds.update();
    }
    const unwatchJumps = watchJumps(() => {
      this.#hasJumped = true;
      this.#endPause();
    });
    try {
      while (true) await this.#confirm(watch);
    } finally {
      unwatchJumps();
    }
  }

  /** Opens the feed's watch at a token, or with 0, at the present. */
  #open(from: string | 0, onReady: () => void): ShardWatch {
    const { copy: { keysOnly }, prefix, range: target } = this.#feeds;
    const options = { target, prefix, keysOnly, from, onReady };
    const watch = this.#watch = new ShardWatch(this.shard.endpoints, options);
    watch.signal.onabort = () => this.#endPause();
    return watch;
  }

  /**
   * Returns a function that passes the changes of complete revisions to the copy. Its errors end
   * the watch.
   */
  #forwarder(watch: ShardWatch): () => void {
    const { revisionBytesMax } = this.#feeds;
    const changes: Change[] = [];
    let bytes = 0;
    return () => {
      for (let change; (change = watch.take());) {
        if (change.revision !== changes.at(-1)?.revision) bytes = 0;
        bytes += sizeOf(change);
        changes.push(change);
      }
      if (!watch.isWithinRevision) return this.#apply(watch, changes.splice(0));
      if (bytes <= revisionBytesMax) return;
      // As after a compaction, the copy starts over.
      const text = `A revision has more than ${revisionBytesMax} bytes`;
      throw new DkvError("REVISION_COMPACTED", text);
    };
  }

  /** Applies the changes of complete revisions, at once unless the copy must check them first. */
  #apply(watch: ShardWatch, changes: readonly Change[]): void {
    const { copy } = this.#feeds, { check } = copy;
    const checks = check
      ? changes.flatMap(({ entry }) => (entry && check(entry)) ?? [])
      : [];
    if (checks.length === 0 && this.#backlog.isEmpty) {
      return copy.apply(this, changes);
    }
    const bytes = changes.reduce((sum, change) => sum + sizeOf(change), 0);
    this.#backlog.add(() => {
      // The next watch loads a newer state, which these changes must not overwrite.
      if (watch.signal.aborted) return false;
      copy.apply(this, changes);
      return true;
    }, { checks, bytes });
  }

  /** Asks for one confirmation, and waits until the next one is due. */
  async #confirm(watch: ShardWatch): Promise<void> {
    const { staleMsMax, copy, clock } = this.#feeds;
    const waiters = [...this.#waiters];
    const untilMs = this.#askedUntilMs = elapsedMs() + staleMsMax;
    this.#hasJumped = false;
    const setTime = clock.ask();
    // The time of the cluster; null while the watch is being opened again, or catches up.
    const wallMs = await watch.confirm();
    if (wallMs !== null) {
      setTime(wallMs);
      copy.onTime?.();
      if (!this.#backlog.isEmpty) await this.#backlog.applied;
      if (this.freshUntilMs <= elapsedMs()) await copy.prepare?.();
    }
    // The confirmation doesn't count if `#makeStale` has run since the request.
    const counts = this.#askedUntilMs === untilMs && !watch.signal.aborted;
    this.#askedUntilMs = -Infinity;
    if (wallMs !== null && counts) {
      this.freshUntilMs = untilMs;
      this.#feeds.update();
      for (const done of waiters) done();
      // The callers that came after the request need another confirmation, without a pause.
      if (this.#waiters.size > 0) return;
    } else if (this.freshUntilMs <= elapsedMs()) {
      for (const done of this.#waiters) done();
    }
    if (watch.signal.aborted || this.#hasJumped) return;
    const pause = new AbortController();
    this.#endPause = () => pause.abort();
    await delay(
      wallMs === null || !counts
        ? POLL_MS
        : staleMsMax / CONFIRMATIONS_PER_BOUND,
      pause.signal,
    );
  }
}

/** Approximate memory of a key in a copy. @internal */
export function copiedKeyBytes(
  name: string,
  entry: Entry | null | undefined,
): number {
  return 600 + 3 * name.length + (entry?.value.length ?? 0);
}
