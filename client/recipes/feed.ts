/**
 * Keeps a local copy of a prefix up to date (`cache.ts`, `mirror.ts`), and knows how stale the copy
 * can be.
 *
 * A silent watch proves nothing, because its node may be cut off. So a feed regularly asks the node
 * to confirm the watch, which is a linearizable read: the copy then has every write from before the
 * question. No clocks need to agree for that, and the writers of other clients wait for nobody.
 *
 * ```text
 *   open a watch ─▶ load ─▶ confirm ─▶ pause, or a write of this client ─┐
 *        ▲                   │  ▲                                        │
 *        └─ the watch failed ┘  └────────────────────────────────────────┘
 * ```
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { after, delay } from "../../base/timer.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import type { OptionKinds } from "../arguments.ts";
import {
  closedError,
  type Connections,
  type WriteScope,
} from "../transport/connections.ts";
import { Deadline } from "../transport/deadline.ts";
import { isKey, nameOf, toBytes } from "../keys.ts";
import { backoffMs } from "../transport/retry.ts";
import type { Prefix } from "../prefix.ts";
import type { Requests } from "../requests.ts";
import type { Change, Entry } from "../result.ts";
import type { Shard } from "../shards.ts";
import { sizeOf, StoreWatch } from "../watch.ts";

/** The options that a cache and a mirror share. */
export interface LocalOptions {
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
export const LOCAL_OPTIONS = {
  staleMsMax: "count",
  bytesMax: "count",
} as const satisfies OptionKinds<LocalOptions>;

/** What the feeds need of a cache or a mirror. @internal */
export interface Copy {
  /** A new watch delivers the changes after `revision`. None is applied before this resolves. */
  load(feed: Feed, revision: number): Promise<void> | void;
  /**
   * Called before a feed that has loaded counts as fresh, when the time of the cluster is known.
   */
  prepare?(): Promise<void>;
  /** Takes the changes of whole revisions. */
  apply(feed: Feed, changes: readonly Change[]): void;
  /** The watch has failed, so changes will be missing. */
  lose(feed: Feed, error: unknown): void;
  /**
   * This client begins a write of the keys with these names, or of any keys if `names` is null. The
   * write returns when the result settles. `catchUp` resolves when the copy has all earlier writes
   * or is stale, at the latest at the timeout or the abort of the write.
   */
  write<Result>(
    write: Promise<Result>,
    options: { names: readonly string[] | null; catchUp(): Promise<unknown> },
  ): Promise<Result>;
}

const STALE_MS_DEFAULT = 2000;
/** Even a small copy follows the puts of any transaction. */
const REVISION_BYTES_MIN = 4 * 1024 * 1024;
/** Several confirmations in a row can fail before a copy is stale. */
const CONFIRMATIONS_PER_BOUND = 4;
/**
 * How often a feed asks for a confirmation while its watch is being opened again, or catches up.
 */
const POLL_MS = 25;
/**
 * A smaller step back of the cluster's time is a late response, and must not bring an expired key
 * back.
 */
const CLOCK_STEP_MS_MIN = 1000;

/** The feeds of one copy: one for each store with some of its keys. @internal */
export class Feeds {
  readonly copy: Copy;
  readonly prefix: Prefix;
  readonly range: api.Range;
  readonly staleMsMax: number;
  /** The most that a feed collects of one revision. */
  readonly revisionBytesMax: number;
  readonly all: readonly Feed[];
  readonly closing: AbortController = new AbortController();
  /** Resolves when all feeds have been confirmed for the first time. */
  readonly confirmed: PromiseWithResolvers<void> = Promise.withResolvers();
  /** The copy is stale from this time on, by `performance.now()`. */
  freshUntilMs = -Infinity;
  /**
   * The Unix time of the cluster minus `performance.now()`. This program's own clock may be wrong.
   */
  #clockOffsetMs = -Infinity;
  readonly #connections: Connections;

  constructor(
    requests: Requests,
    copy: Copy,
    options: LocalOptions & { bytesMax: number },
  ) {
    this.copy = copy;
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

  /** When the TTL of an entry ends, by `performance.now()`; Infinity without a TTL. */
  expiryOf({ expiresAtMs }: Entry): number {
    return expiresAtMs === null ? Infinity : expiresAtMs - this.#clockOffsetMs;
  }

  /** Call when the `freshUntilMs` of a feed has changed. */
  update(): void {
    this.freshUntilMs = Math.min(...this.all.map((one) => one.freshUntilMs));
    if (this.freshUntilMs > -Infinity) this.confirmed.resolve();
  }

  /** Takes the Unix time that a node has just sent. */
  setTime(wallMs: number): void {
    const offsetMs = wallMs - performance.now();
    const backMs = this.#clockOffsetMs - offsetMs;
    if (backMs < 0 || backMs > CLOCK_STEP_MS_MIN) {
      this.#clockOffsetMs = offsetMs;
    }
  }

  track<Result>(write: Promise<Result>, scope: WriteScope): Promise<Result> {
    const feeds = this.all.filter(({ shard }) =>
      !scope.targets || shard.endpoints === scope.endpoints
    );
    const { prefix } = this;
    const names = scope.targets?.every(isKey)
      ? scope.targets.map(toBytes).filter((key) => prefix.includes(key))
        .map((key) => nameOf(prefix.strip(key)))
      : null;
    if (feeds.length === 0 || names?.length === 0) return write;
    const { timeoutMs = this.#connections.timeoutMs } = scope;
    const endMs = performance.now() + timeoutMs;
    const catchUp = () =>
      Promise.all(feeds.map((feed) => feed.catchUp(endMs, scope.signal)));
    return this.copy.write(write, { names, catchUp });
  }

  close(): void {
    this.#connections.feeds.delete(this);
    this.closing.abort();
    for (const feed of this.all) feed.stop();
  }
}

/** Follows one store. @internal */
export class Feed {
  readonly shard: Shard;
  /** See {@linkcode Feeds.freshUntilMs}. */
  freshUntilMs = -Infinity;
  readonly #feeds: Feeds;
  #watch: StoreWatch | null = null;
  /** What `freshUntilMs` becomes if the confirmation in flight succeeds. */
  #askedUntilMs = -Infinity;
  /** Wait for a confirmation that is asked for from now on. */
  #waiters = new Set<() => void>();
  #endPause = () => {};

  constructor(shard: Shard, feeds: Feeds) {
    this.shard = shard;
    this.#feeds = feeds;
  }

  /** Resolves when the copy has all writes from before this call, or is stale until it has them. */
  catchUp(endMs: number, signal?: AbortSignal): Promise<void> | void {
    const untilMs = Math.max(this.freshUntilMs, this.#askedUntilMs);
    if (untilMs <= performance.now()) return;
    this.#endPause();
    return new Promise((resolve) => {
      const done = () => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", giveUp);
        this.#waiters.delete(done);
        resolve();
      };
      const giveUp = () => this.#makeStale();
      const timer = after(Math.min(untilMs, endMs) - performance.now(), giveUp);
      this.#waiters.add(done);
      signal?.addEventListener("abort", giveUp);
      if (signal?.aborted) giveUp();
    });
  }

  /** Follows one watch after the other, until the copy is closed. */
  async run(): Promise<void> {
    const { copy, closing: { signal } } = this.#feeds;
    let failures = 0;
    while (!signal.aborted) {
      const error = await this.#follow().catch((error) => error);
      if (this.freshUntilMs > -Infinity) failures = 0;
      this.stop();
      copy.lose(this, error);
      await delay(backoffMs(++failures, { random: Math.random() }), signal);
    }
  }

  /** Ends the current watch, which makes the copy stale. */
  stop(): void {
    this.#watch?.close();
    this.#makeStale();
  }

  /** A confirmation in flight no longer counts: it may be older than a write that waits. */
  #makeStale(): void {
    this.freshUntilMs = this.#askedUntilMs = -Infinity;
    this.#feeds.update();
    for (const done of this.#waiters) done();
  }

  /** Rejects when the watch has ended. */
  async #follow(): Promise<never> {
    const { copy, prefix, range: target } = this.#feeds;
    const { endpoints } = this.shard;
    // Until the copy is loaded, the changes wait in the watch, whose buffer is bounded.
    let forward = () => {};
    const options = { target, prefix, onReady: () => forward() };
    const watch = this.#watch = new StoreWatch(endpoints, options);
    watch.signal.onabort = () => this.#endPause();
    const first = await new Deadline({}, endpoints.connections.timeoutMs)
      .wait(watch.started.promise, "The watch did not open");
    await copy.load(this, first - 1);
    forward = this.#forwarder(watch);
    forward();
    while (true) await this.#confirm(watch);
  }

  /**
   * Returns a function that passes the changes of complete revisions to the copy. Its errors end
   * the watch.
   */
  #forwarder(watch: StoreWatch): () => void {
    const { copy, revisionBytesMax } = this.#feeds;
    const changes: Change[] = [];
    let bytes = 0;
    return () => {
      for (let change; (change = watch.take());) {
        if (change.revision !== changes.at(-1)?.revision) bytes = 0;
        bytes += sizeOf(change);
        changes.push(change);
      }
      if (!watch.isWithinRevision) return copy.apply(this, changes.splice(0));
      if (bytes <= revisionBytesMax) return;
      // As after a compaction, the copy starts over.
      const text = `A revision has more than ${revisionBytesMax} bytes`;
      throw new DkvError("REVISION_COMPACTED", text);
    };
  }

  /** Asks for one confirmation, and waits until the next one is due. */
  async #confirm(watch: StoreWatch): Promise<void> {
    const { staleMsMax, copy } = this.#feeds;
    const waiters = [...this.#waiters];
    const untilMs = this.#askedUntilMs = performance.now() + staleMsMax;
    const wallMs = await watch.confirm();
    if (wallMs !== null) this.#feeds.setTime(wallMs);
    if (wallMs !== null && this.freshUntilMs === -Infinity) {
      await copy.prepare?.();
    }
    const counts = this.#askedUntilMs === untilMs && !watch.signal.aborted;
    this.#askedUntilMs = -Infinity;
    if (wallMs !== null && counts) {
      this.freshUntilMs = untilMs;
      this.#feeds.update();
      for (const done of waiters) done();
      if (this.#waiters.size > 0) return;
    } else if (this.freshUntilMs <= performance.now()) {
      for (const done of this.#waiters) done();
    }
    if (watch.signal.aborted) return;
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
export function bytesOf(name: string, entry: Entry | null | undefined): number {
  return 600 + 3 * name.length + (entry?.value.length ?? 0);
}
