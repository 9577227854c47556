/**
 * Delivers the messages of a queue to a handler. `queue_claims.ts` has the transactions; this module
 * decides when to make them, and for which messages.
 *
 * All listeners read the oldest messages. So that they don't all claim the same ones, each prefers the
 * messages whose id matches its rank among the listeners. It takes other messages only if it has none, and if
 * they have waited. The rank is only a preference: the claim decides.
 *
 * Watches wake a listener. It has a lease only while the queue is busy, so an idle queue writes nothing.
 *
 * @module
 */

import process from "node:process";
import { inspect } from "node:util";
import { DkvError, hasCode } from "../../base/errors.ts";
import { dueMsOf } from "../../proto/formats/queue_format.ts";
import { after } from "../../base/timer.ts";
import { checkOptions, type OptionKinds } from "../arguments.ts";
import { delay } from "../endpoints.ts";
import type { QueueStore } from "./store.ts";
import {
  type Claim,
  Claims,
  LEFT,
  LISTENERS,
  type QueueKeys,
  recover,
  RUNNING,
} from "./queue_claims.ts";
import { QueueMessage } from "./queue_message.ts";
import type { Change, Entry } from "../result.ts";
import type { Watch } from "../watch.ts";

/**
 * Handles one message. If it throws or rejects, the message is retried. `signal` is aborted when the
 * listener has lost the message, which another handler then gets.
 */
export type MessageHandler = (
  message: QueueMessage,
  context: { readonly signal: AbortSignal },
) => unknown;

/** Options of {@linkcode Queue.listen}. */
export interface ListenOptions {
  /** How many handlers of this listener run at the same time. Default: 1. */
  readonly concurrency?: number;
  /**
   * Milliseconds after which other listeners get the messages of this listener, if its program crashes, is cut
   * off or blocks its event loop. Default: 10,000; at least 1000.
   */
  readonly leaseTtlMs?: number;
  /**
   * Called with each error of a handler and its message, and with errors of the cluster, after which the
   * listener tries again. Default: a warning of the process.
   */
  readonly onError?: (error: unknown, message?: QueueMessage) => void;
}

/** @internal */
export const LISTEN_OPTIONS = {
  concurrency: "count",
  leaseTtlMs: "count",
  onError: "callback",
} as const satisfies OptionKinds<ListenOptions>;

type Options = ListenOptions & Pick<QueueKeys, "undelivered"> & {
  readonly handler: MessageHandler;
};

type Folder = "ready/" | "delayed/";

const LEASE_TTL_MS = 10_000;
const LEASE_TTL_MS_MIN = 1000;
/** A listener gives up its lease after this time without messages. */
const IDLE_MS = 1000;
/** How long a message is left to the listener that prefers it. */
const PREFERENCE_MS = 100;
/** A transaction has at most 128 operations, and a claim takes two for each message. */
const CLAIM_MESSAGES_MAX = 60;
const CLAIM_BYTES_MAX = 256 * 1024;
/** How many waiting messages a listener reads at a time. */
const WINDOW_MESSAGES_MAX = 1000;
const WINDOW_BYTES_MAX = 1024 * 1024;
/** After this time, it reads again if there is something to read, even if it still has candidates. */
const WINDOW_MS_MAX = 1000;
/** A larger message from a watch isn't kept, so that the candidates take at most 4 MiB. */
const OFFER_BYTES_MAX = 4096;
const RECOVERY_PAUSE_MS = 1000;
const PAUSE_MS_MIN = 100;
const PAUSE_MS_MAX = 5000;

/** Receives messages until it is stopped. {@linkcode Queue.listen} starts one. */
export class QueueListener implements AsyncDisposable {
  readonly #queue: QueueKeys;
  readonly #options: Required<Omit<Options, "undelivered">>;
  readonly #stopping = new AbortController();
  #finished: Promise<void> = Promise.resolve();
  #stopByMs = Infinity;
  /** The last one takes new messages, unless it is uncertain. The others only finish theirs. */
  #claims: Claims[] = [];
  /** Resolves when the leases that were given up have ended. */
  #closing: Promise<void> = Promise.resolve();
  #handlers = 0;
  /** The owners of all listeners with a lease, and the owners whose messages must be taken back. */
  readonly #owners = new Set<string>();
  readonly #lostOwners = new Set<string>();
  /** Messages to claim next. Others may have claimed them since they were read. */
  #candidates: Entry[] = [];
  /** Unix times from which ready and delayed messages are worth reading; Infinity if there are none. */
  #readAtMs = { "ready/": 0, "delayed/": 0 };
  /** When it has last read, and the revision of the newest ready message then. Null while it reads. */
  #readMs = -Infinity;
  #knownRevision: number | null = null;
  #busyMs = -Infinity;
  #recoverAtMs = 0;
  /** The error that has ended a watch. */
  #failure: { error: unknown } | null = null;
  #hasNews = false;
  #wake = () => {};

  private constructor(keys: QueueStore, options: Options) {
    const { concurrency = 1, leaseTtlMs = LEASE_TTL_MS, handler } = options;
    const { onError = warn, undelivered } = options;
    this.#queue = { keys, undelivered };
    this.#options = { concurrency, leaseTtlMs, onError, handler };
  }

  /**
   * Use {@linkcode Queue.listen}. `keys` are the keys of the queue.
   *
   * @internal
   */
  static async start(
    keys: QueueStore,
    options: Options,
  ): Promise<QueueListener> {
    const listener = new QueueListener(keys, options);
    const { leaseTtlMs } = listener.#options;
    if (leaseTtlMs < LEASE_TTL_MS_MIN) {
      const text =
        `leaseTtlMs must be at least ${LEASE_TTL_MS_MIN}, not ${leaseTtlMs}`;
      throw new DkvError("LEASE_INVALID", text);
    }
    listener.#finished = listener.#run(await listener.#watch());
    return listener;
  }

  /**
   * Takes no more messages, and waits for the running handlers. After `timeoutMs`, it aborts their signals
   * instead, and other listeners get their messages. By default, there is no timeout. A handler must
   * not await it. Call it before you close the client, which doesn't wait for handlers.
   */
  async stop(options: { readonly timeoutMs?: number } = {}): Promise<void> {
    checkOptions(options, { timeoutMs: "duration" });
    const { timeoutMs = Infinity } = options;
    this.#stopByMs = Math.min(this.#stopByMs, performance.now() + timeoutMs);
    this.#stopping.abort();
    this.#notify();
    await this.#finished;
  }

  /** Calls {@linkcode QueueListener.stop}, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop();
  }

  async #run(watches: readonly Watch[]): Promise<void> {
    const { signal } = this.#stopping;
    let pauseMs = PAUSE_MS_MIN;
    while (!signal.aborted) {
      try {
        if (this.#failure !== null) {
          for (const watch of watches) void watch.return();
          watches = await this.#watch();
        }
        await this.#sleep(await this.#step());
        pauseMs = PAUSE_MS_MIN;
      } catch (error) {
        if (hasCode(error, "CANCELLED")) break; // The client is closed.
        this.#report(error);
        this.#forget();
        await delay(pauseMs, signal);
        pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX);
      }
    }
    for (const watch of watches) void watch.return();
    const leftMs = () => this.#stopByMs - performance.now();
    while (this.#claims.some(({ open }) => open > 0) && leftMs() > 0) {
      await this.#sleep(leftMs());
    }
    await Promise.all(this.#claims.splice(0).map((claims) => claims.close()));
    await this.#closing;
  }

  // ---------------------------------------------------------------- watches

  /** Opens the watches, then reads the current listeners and their claims. */
  async #watch(): Promise<Watch[]> {
    const { keys } = this.#queue;
    const watches = [
      keys.watch({
        range: { start: "delayed/", end: "ready0" },
        noDeletes: true,
      }),
      keys.watch({ prefix: LISTENERS }),
    ];
    try {
      const options = { timeoutMs: this.#options.leaseTtlMs };
      await Promise.all(watches.map((watch) => watch.started(options)));
      await this.#readOwners();
    } catch (error) {
      for (const watch of watches) void watch.return();
      throw error;
    }
    this.#failure = null;
    this.#forget();
    void this.#follow(watches[0]!, (change) => this.#onMessage(change));
    void this.#follow(watches[1]!, (change) => this.#onListener(change));
    return watches;
  }

  async #readOwners(): Promise<void> {
    const { keys } = this.#queue;
    this.#owners.clear();
    for await (const entry of keys.list({ prefix: LISTENERS })) {
      if (entry.text() !== LEFT) this.#owners.add(ownerOf(entry));
    }
    const others = new Set<string>();
    for await (const entry of keys.list({ prefix: RUNNING, keysOnly: true })) {
      if (!this.#owners.has(ownerOf(entry))) others.add(ownerOf(entry));
    }
    // One of them may have just started.
    for (const owner of others) {
      if (await keys.get(LISTENERS + owner) === null) {
        this.#lostOwners.add(owner);
      }
    }
  }

  async #follow(watch: Watch, take: (change: Change) => void): Promise<void> {
    try {
      for await (const change of watch) take(change);
    } catch (error) {
      this.#failure = { error };
      this.#notify();
    }
  }

  #onMessage({ key, entry }: Change): void {
    if (entry !== null && key.startsWith("ready/")) {
      this.#busyMs = performance.now();
      this.#offer(entry);
    } else if (key.startsWith("delayed/")) {
      this.#readFrom("delayed/", dueMsOf(key));
    }
  }

  /** While no older messages are unread, a new one becomes a candidate without a read. */
  #offer(entry: Entry): void {
    const known = this.#knownRevision;
    const hasRoom = this.#candidates.length < WINDOW_MESSAGES_MAX &&
      entry.value.length <= OFFER_BYTES_MAX;
    const hasLease = this.#claims.at(-1)?.isUncertain === false;
    if (known === null || !hasLease || !hasRoom || this.#readInMs <= 0) {
      this.#readFrom("ready/", 0);
    } else if (entry.modRevision <= known) return;
    else if (this.#preference()(entry)) {
      this.#candidates.push(entry);
      this.#notify();
    } else this.#readFrom("ready/", Date.now() + PREFERENCE_MS);
  }

  #onListener(change: Change): void {
    const owner = ownerOf(change);
    if (change.type === "put") {
      if (change.entry.text() === LEFT) this.#owners.delete(owner);
      else this.#owners.add(owner);
    } else if (this.#owners.delete(owner)) {
      this.#lostOwners.add(owner);
      const reason = new DkvError(
        "LEASE_NOT_FOUND",
        "The listener has lost its lease",
      );
      this.#claims.find((one) => one.owner === owner)?.lose(reason);
      this.#notify();
    }
  }

  #readFrom(prefix: Folder, timeMs: number): void {
    if (timeMs >= this.#readAtMs[prefix]) return;
    this.#readAtMs[prefix] = timeMs;
    this.#notify();
  }

  get #readInMs(): number {
    return Math.min(...Object.values(this.#readAtMs)) - Date.now();
  }

  /** Makes the next step read the waiting messages again. */
  #forget(): void {
    this.#candidates = [];
    this.#readAtMs = { "ready/": 0, "delayed/": 0 };
  }

  // ---------------------------------------------------------------- claims

  /** Recovers, reads or claims messages. Returns the milliseconds until the next step. */
  async #step(): Promise<number> {
    const idleInMs = Math.min(await this.#recover(), this.#closeUnused());
    if (this.#handlers >= this.#options.concurrency) return idleInMs;
    if (this.#readInMs <= 0) {
      // With slow handlers, a retry that is due would otherwise wait for all candidates.
      if (performance.now() - this.#readMs > WINDOW_MS_MAX) this.#forget();
      if (this.#candidates.length === 0) await this.#read();
    }
    if (this.#candidates.length === 0) {
      return Math.min(idleInMs, this.#readInMs);
    }
    const claims = await this.#currentClaims();
    if (this.#stopping.signal.aborted) return 0;
    const taken = await claims.take(this.#nextCandidates());
    if (taken.length === 0) this.#forget();
    for (const claim of taken) void this.#handle(claim, claims);
    return 0;
  }

  /** Takes back the messages of lost listeners. Returns the milliseconds until it should try again. */
  async #recover(): Promise<number> {
    if (this.#lostOwners.size === 0) return Infinity;
    if (this.#recoverAtMs > performance.now()) return PAUSE_MS_MIN;
    for (const owner of this.#lostOwners) {
      try {
        await recover(this.#queue, owner);
        this.#lostOwners.delete(owner);
      } catch (error) {
        if (hasCode(error, "CANCELLED")) throw error;
        // Delivery goes on meanwhile, which may free the room that this needs.
        this.#report(error);
        this.#recoverAtMs = performance.now() + RECOVERY_PAUSE_MS;
      }
    }
    return this.#lostOwners.size === 0 ? Infinity : PAUSE_MS_MIN;
  }

  /** Ends the leases that have no messages and get none. Returns the milliseconds until the next one may. */
  #closeUnused(): number {
    const idleInMs = this.#busyMs + IDLE_MS - performance.now();
    this.#claims = this.#claims.filter((claims) => {
      const isUsed = claims.open > 0 || !claims.isUncertain && idleInMs > 0;
      if (!isUsed) {
        this.#closing = Promise.all([this.#closing, claims.close()]).then(
          () => {},
        );
      }
      return isUsed;
    });
    return idleInMs > 0 ? idleInMs : Infinity;
  }

  async #currentClaims(): Promise<Claims> {
    const last = this.#claims.at(-1);
    if (last?.isUncertain === false) return last;
    const claims = await Claims.open(this.#queue, this.#options.leaseTtlMs);
    this.#busyMs = performance.now();
    this.#claims.push(claims);
    this.#owners.add(claims.owner);
    return claims;
  }

  /** Reads the oldest messages that are due, and chooses the candidates among them. */
  async #read(): Promise<void> {
    this.#readMs = performance.now();
    this.#knownRevision = null;
    const [delayed, ready] = await Promise.all(
      [this.#due("delayed/"), this.#due("ready/")],
    );
    const due = [...delayed.due, ...ready.due];
    if (due.length > 0) this.#busyMs = performance.now();
    // A listener also takes part if others were faster, so that it gets its share of the next messages.
    if (performance.now() - this.#busyMs >= IDLE_MS) return;
    await this.#currentClaims();
    this.#knownRevision = Math.max(
      0,
      ...ready.due.map((one) => one.modRevision),
    );
    const isPreferred = this.#preference();
    this.#candidates = due.filter(isPreferred);
    const nowMs = Date.now();
    let againMs = nowMs + PREFERENCE_MS;
    if (this.#candidates.length === 0) {
      const late = due.filter(({ key }) =>
        dueMsOf(key) + PREFERENCE_MS <= nowMs
      );
      // From a random place, because other listeners may do the same.
      const spare = Math.max(0, late.length - this.#options.concurrency);
      const start = Math.round(Math.random() * spare);
      this.#candidates = late.slice(start, start + this.#options.concurrency);
      if (late.length > 0) againMs = 0;
    }
    for (const entry of due) {
      if (!isPreferred(entry)) this.#readFrom(folderOf(entry), againMs);
    }
    if (this.#candidates.length === 0) return;
    if (delayed.hasMore) this.#readFrom("delayed/", 0);
    if (ready.hasMore) this.#readFrom("ready/", 0);
  }

  /** Whether a message is one that this listener prefers. */
  #preference(): (message: Entry) => boolean {
    const owners = [...this.#owners].sort();
    const rank = owners.indexOf(this.#claims.at(-1)?.owner ?? "");
    return ({ key }) =>
      Number.parseInt(key.slice(-6), 16) % owners.length === rank;
  }

  async #due(prefix: Folder): Promise<{ due: Entry[]; hasMore: boolean }> {
    if (this.#readAtMs[prefix] > Date.now()) return { due: [], hasMore: false };
    this.#readAtMs[prefix] = Infinity;
    const share = Math.max(2 * this.#options.concurrency, CLAIM_MESSAGES_MAX);
    const limit = Math.min(
      share * (this.#owners.size || 1),
      WINDOW_MESSAGES_MAX,
    );
    const due: Entry[] = [];
    let bytes = 0;
    for await (const entry of this.#queue.keys.list({ prefix, limit })) {
      if (prefix === "delayed/" && dueMsOf(entry.key) > Date.now()) {
        this.#readFrom(prefix, dueMsOf(entry.key));
        break;
      }
      bytes += entry.value.length;
      if (due.push(entry) === limit || bytes >= WINDOW_BYTES_MAX) {
        return { due, hasMore: true };
      }
    }
    return { due, hasMore: false };
  }

  #nextCandidates(): Entry[] {
    const free = this.#options.concurrency - this.#handlers;
    let bytes = 0;
    const end = this.#candidates.findIndex(({ value }, at) =>
      at === Math.min(free, CLAIM_MESSAGES_MAX) ||
      (bytes += value.length) > CLAIM_BYTES_MAX && at > 0
    );
    return this.#candidates.splice(0, end < 0 ? Infinity : end);
  }

  async #handle(claim: Claim, claims: Claims): Promise<void> {
    const message = new QueueMessage(claim);
    const { handler } = this.#options;
    let failure: { error: unknown } | null = null;
    this.#handlers++;
    try {
      await handler(message, { signal: claims.signal });
    } catch (error) {
      failure = { error };
      this.#report(error, message);
    }
    this.#handlers--;
    this.#busyMs = performance.now();
    this.#notify();
    await claims.finish(claim, failure).catch((error) => {
      if (!hasCode(error, "CANCELLED")) this.#report(error, message);
    });
    if (claims.open === 0) this.#notify();
  }

  // ---------------------------------------------------------------- waiting

  #notify(): void {
    this.#hasNews = true;
    this.#wake();
  }

  /** Waits for this time, unless something has happened since the last call, or happens meanwhile. */
  async #sleep(ms: number): Promise<void> {
    if (ms > 0 && !this.#hasNews) {
      const { promise, resolve } = Promise.withResolvers<void>();
      this.#wake = resolve;
      // The time of day may jump while the timer runs.
      const timer = after(ms === Infinity ? ms : Math.min(ms, 60_000), resolve);
      await promise;
      clearTimeout(timer);
    }
    this.#hasNews = false;
  }

  #report(error: unknown, message?: QueueMessage): void {
    // `onError` may throw, or be an async function that rejects.
    new Promise((resolve) => resolve(this.#options.onError(error, message)))
      .catch(warn);
  }
}

function folderOf({ key }: Entry): Folder {
  return key.startsWith("ready/") ? "ready/" : "delayed/";
}

/** The listener that a key in `listeners/` or `running/` names. */
function ownerOf({ key }: { readonly key: string }): string {
  return key.split("/")[1] ?? "";
}

function warn(error: unknown, message?: QueueMessage): void {
  const what = message ? `The message ${message.id}` : "The listener";
  process.emitWarning(`${what} of a queue has failed: ${inspect(error)}`);
}
