/**
 * A watch: an async iterator over changes, which resumes on another node when its node or
 * connection fails.
 *
 * ```text
 *   stream ─▶ changes ───────────────────▶ buffer ─▶ next()
 *     ▲                                    │
 *     └──── reopened after the last ───────┘
 *           change in the buffer
 * ```
 *
 * The buffer is bounded. When a slow program lets it fill up, the stream is closed, and reopened when
 * the buffer is empty. Backpressure on an open stream would instead fill the flow-control window of
 * the HTTP/2 connection, and block all other calls on it.
 *
 * @module
 */

import { DkvError, unreachable } from "../base/errors.ts";
import { encode } from "../base/protobuf.ts";
import { withTimeout } from "../base/timer.ts";
import {
  KEY_VALUE_WATCH,
  readWatchResponse,
  writeWatchRequest,
} from "../proto/generated/kvstore_client.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkOptions,
  type OptionKinds,
} from "./arguments.ts";
import { withCaller } from "./caller.ts";
import { type CallHandlers, cannotReach, type ClientCall } from "./channel.ts";
import { closedError } from "./connections.ts";
import {
  delay,
  type Endpoint,
  type Endpoints,
  isTransient,
  shouldAvoidNode,
} from "./endpoints.ts";
import {
  type FullTarget,
  isKey,
  rangeOf,
  TARGET,
  type Target,
  toBytes,
} from "./keys.ts";
import { list } from "./list.ts";
import { errorOf, responseReader } from "./messages.ts";
import type { Prefix } from "./prefix.ts";
import { type Change, changeOf, type Entry } from "./result.ts";

/** Options of {@linkcode Client.watch}. */
export interface WatchOptions {
  /**
   * The first revision to deliver, which may be in the past, or the {@linkcode Watch.token} of an
   * earlier watch with the same options, to continue after it. Default: only new changes.
   */
  readonly from?: number | string;
  /**
   * Deliver the current entries first, as puts, and then every later change. Can't be combined with a
   * revision in `from`. Default: false.
   */
  readonly withCurrent?: boolean;
  /** Deliver the replaced or deleted entry with each change, as `previous`. */
  readonly withPrevious?: boolean;
  /** Skip puts. */
  readonly noPuts?: boolean;
  /** Skip deletes. */
  readonly noDeletes?: boolean;
  /** Ends the watch: the iteration throws the signal's reason. */
  readonly signal?: AbortSignal;
}

/** @internal */
export const WATCH_OPTIONS = {
  ...TARGET,
  from: "position",
  withCurrent: "boolean",
  withPrevious: "boolean",
  noPuts: "boolean",
  noDeletes: "boolean",
  signal: "signal",
} as const satisfies OptionKinds<Target & WatchOptions>;

/**
 * Timeout for a node to open the watch; doubled while that fails. With a fixed timeout, many watches would keep
 * a busy node or proxy too slow for any of them.
 */
const OPEN_MS = 1500;
const OPEN_MS_MAX = 12_000;
const PAUSE_MS_MIN = 20;
const PAUSE_MS_MAX = 1000;
const BUFFER_BYTES_MAX = 4 * 1024 * 1024;
/** Approximate memory of a change, besides its keys and values. */
const CHANGE_BYTES = 200;
/** How much of the id a token keeps for each shard. */
const ID_CHARACTERS = 10;

/** A revision, and how many of its changes were consumed. */
interface Position {
  revision: number;
  changes: number;
}

/** Why a stream ended: the buffer is full, the watch ended, or an error. */
type End = "full" | "stopped" | DkvError;

/**
 * The changes of the watched keys, for `for await`. `Client.watch` opens a watch. It ends when the
 * loop exits, when its signal is aborted, or at the end of the scope of `await using`.
 */
export interface Watch<Item = Change>
  extends AsyncIterableIterator<Item>, AsyncDisposable {
  /**
   * Where another watch continues if you pass this as `from`: after the last change that the program
   * has received. Valid as long as the cluster keeps the history, which is an hour by default.
   */
  readonly token: string;
  /**
   * Waits until the watch is open. Every change after that is delivered. Resolves with the first
   * revision that the watch covers; 0 if it covers several shards, which have their own revisions. By
   * default there is no timeout. A timeout rejects with `DEADLINE_EXCEEDED` and doesn't end the watch.
   */
  started(options?: CallOptions): Promise<number>;
  /**
   * With `withCurrent`: waits until the loop over the watch has handled all current entries, also if there
   * are none. So the loop must run meanwhile. Rejects if the watch ends first. Otherwise like `started`.
   */
  synced(): Promise<void>;
  /** Waits for the next change. `for await` calls it. */
  next(): Promise<IteratorResult<Item, undefined>>;
  /** Ends the watch and discards changes that were not consumed. `for await` calls it. */
  return(): Promise<IteratorResult<Item, undefined>>;
  /** Returns the watch itself, for `for await`. */
  [Symbol.asyncIterator](): this;
}

/** @internal */
export interface StoreWatchOptions extends WatchOptions {
  readonly prefix: Prefix;
  /** Called with each change at the moment at which the token passes it. */
  readonly take?: (change: Change) => void;
  /** Gets the changes as soon as their revisions are complete. The iteration then delivers none. */
  readonly onChanges?: (changes: Change[]) => void;
}

/**
 * A watch of one database or shard.
 *
 * @internal
 */
export class StoreWatch implements Watch {
  readonly #endpoints: Endpoints;
  readonly #target: FullTarget;
  readonly #options: StoreWatchOptions;
  readonly #onEnd: () => void;
  readonly #started = Promise.withResolvers<number>();
  readonly #synced = Promise.withResolvers<void>();
  /** Changes that the program has not consumed yet. */
  #buffer: Change[] = [];
  /** The index of the first of them. In V8, `shift` copies a large array each time. */
  #first = 0;
  #bufferBytes = 0;
  /** The first revision to request from the next stream; 0 means only new changes. */
  #next: number;
  /** How many changes of that revision have arrived: a large revision comes in parts. */
  #arrived = 0;
  /** After the last consumed change. */
  #consumed: Position;
  /** How many changes of that revision an earlier watch has delivered. */
  #skipped: number;
  /** Calls of `next` that wait for a change. */
  #waiters: ((outcome: void) => void)[] = [];
  /** Called when the buffer is empty, if a stream was closed because it was full. */
  #drained: (() => void) | null = null;
  #ended: { error: unknown } | null = null;
  /** Why the watch has ended. `#ended` forgets that when the iteration has thrown. */
  #endError: unknown;
  /** The end of the id of the watched cluster and shard; empty until it is known. */
  #clusterId: string;
  /** The revision of the store when the last stream was opened. */
  #revision = 0;
  /** With `withCurrent`: the current entries. Null once they are consumed. */
  #current: AsyncGenerator<Entry, void> | null = null;
  /** True until all of them are consumed. Meanwhile, `#consumed` counts them. */
  #isInCurrent: boolean;
  #openMs = OPEN_MS;
  /** Ends the current stream, or the pause before the next stream. */
  #interrupt: () => void = () => {};
  /** Sends a `ConfirmWatch`; null unless a stream is open. */
  #ask: (() => void) | null = null;
  #onAnswer: (wallMs: number | null) => void = () => {};

  constructor(
    target: FullTarget,
    options: StoreWatchOptions & { endpoints: Endpoints; onEnd: () => void },
  ) {
    this.#endpoints = options.endpoints;
    this.#onEnd = options.onEnd;
    this.#target = target;
    this.#options = options;
    const { from = 0, withCurrent } = options;
    if (withCurrent && typeof from === "number" && from !== 0) {
      throw new TypeError("A watch takes either `from` or `withCurrent`");
    }
    const [revision, changes = 0, clusterId = "", isInCurrent] =
      typeof from === "number"
        ? [`${from}`]
        : splitToken(from, 1).join().split(".");
    this.#next = Number(revision);
    this.#skipped = Number(changes);
    this.#consumed = { revision: this.#next, changes: this.#skipped };
    this.#clusterId = clusterId;
    this.#isInCurrent = Boolean(this.#next === 0 ? withCurrent : isInCurrent);
    if (this.#isInCurrent) this.#current = this.#readCurrent();
    this.#started.promise.catch(() => {}); // `started` is optional: no unhandled rejection.
    this.#synced.promise.catch(() => {});
    if (!this.#isInCurrent) this.#synced.resolve();
    const { signal } = options;
    if (signal?.aborted) this.end(signal.reason);
    else {
      signal?.addEventListener("abort", this.#onAbort);
      void this.#run();
    }
  }

  /** Empty until the watch is open. */
  get token(): string {
    if (this.#isInCurrent) return this.#tokenAt(this.#consumed);
    const revision = this.#buffer[this.#first]?.revision ?? this.#next;
    const isBegun = revision === this.#consumed.revision;
    return this.#tokenAt(isBegun ? this.#consumed : { revision, changes: 0 });
  }

  /** The token from which the last change is delivered again. */
  get previousToken(): string {
    const { revision, changes } = this.#consumed;
    return this.#tokenAt({ revision, changes: changes - 1 });
  }

  #tokenAt({ revision, changes }: Position): string {
    if (revision === 0) return "";
    const end = this.#isInCurrent ? ".c" : "";
    return `${revision}.${changes}.${this.#clusterId}${end}`;
  }

  async started(options: CallOptions = {}): Promise<number> {
    checkOptions(options, CALL_OPTIONS);
    const { timeoutMs = Infinity, signal } = options;
    signal?.throwIfAborted();
    const text = `The watch did not open within ${timeoutMs} ms`;
    return await withTimeout(this.#started.promise, {
      timeoutMs,
      signal,
      late: () => new DkvError("DEADLINE_EXCEEDED", text),
    });
  }

  async synced(): Promise<void> {
    await Promise.all([this.#started.promise, this.#synced.promise]);
  }

  get hasEnded(): boolean {
    return this.#ended !== null;
  }

  /**
   * Resolves with the Unix time of the cluster once `onChanges` has every change from before this call; with
   * null if the watch is being reopened or catches up. Make one call at a time. Rejects if the watch has ended.
   */
  async confirm(): Promise<number | null> {
    if (this.#ended !== null) throw this.#endError;
    this.#ask?.();
    return this.#ask &&
      await new Promise((resolve) => this.#onAnswer = resolve);
  }

  async next(): Promise<IteratorResult<Change, undefined>> {
    if (this.#current !== null) {
      const change = await this.#nextCurrent(this.#current);
      if (change !== null) return { done: false, value: change };
    }
    while (true) {
      const change = this.#buffer[this.#first];
      if (change !== undefined) {
        if (2 * ++this.#first >= this.#buffer.length) {
          this.#buffer = this.#buffer.slice(this.#first);
          this.#first = 0;
        }
        this.#bufferBytes -= sizeOf(change);
        if (this.#buffer.length === 0) this.#drained?.();
        if (this.#isSkipped(change)) continue;
        this.#options.take?.(change);
        return { done: false, value: change };
      }
      if (this.#ended !== null) {
        const { error } = this.#ended;
        this.#ended = { error: undefined }; // An iterator throws only once.
        if (error === undefined) return { done: true, value: undefined };
        const isAborted = this.#options.signal?.reason === error;
        throw isAborted ? error : withCaller(error);
      }
      await new Promise<void>((resolve) => this.#waiters.push(resolve));
    }
  }

  return(): Promise<IteratorResult<Change, undefined>> {
    // The token must not skip the discarded changes.
    this.#next = this.#buffer[this.#first]?.revision ?? this.#next;
    this.#buffer = [];
    this.end(undefined);
    return Promise.resolve({ done: true, value: undefined });
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }

  /** Counts a consumed change. True if an earlier watch has delivered it. */
  #isSkipped({ revision }: Change): boolean {
    if (revision !== this.#consumed.revision) {
      this.#skipped = 0;
      this.#consumed = { revision, changes: 0 };
    }
    if (this.#skipped > 0) return this.#skipped-- > 0;
    this.#consumed.changes++;
    return false;
  }

  /** The entries at the revision before the first revision that the watch covers. */
  async *#readCurrent(): AsyncGenerator<Entry, void> {
    const first = this.#consumed.revision = await this.started();
    const keys = { range: rangeOf(this.#target), revision: first - 1 };
    for await (
      const entry of list(this.#endpoints, { ...this.#options, ...keys })
    ) {
      if (this.#skipped > 0) this.#skipped--;
      else yield entry;
    }
    this.#isInCurrent = false;
    this.#consumed.changes = 0;
    this.#synced.resolve();
  }

  /** The next of the current entries as a change; null after the last entry. */
  async #nextCurrent(
    current: AsyncGenerator<Entry, void>,
  ): Promise<Change | null> {
    try {
      const { value: entry } = await current.next();
      if (entry && this.#ended === null) {
        this.#consumed.changes++;
        const change = changeOf(entry, { type: "put", previous: null });
        this.#options.take?.(change);
        return change;
      }
    } catch (error) {
      this.end(error);
    }
    // Changes must not follow incomplete entries.
    if (this.#isInCurrent) this.#buffer = [];
    this.#current = null;
    return null;
  }

  readonly #onAbort = () => this.end(this.#options.signal?.reason);

  /** Ends the watch. The iteration throws the error, unless it is undefined. */
  end(error: unknown): void {
    if (this.#ended !== null) return;
    this.#ended = { error };
    this.#options.signal?.removeEventListener("abort", this.#onAbort);
    this.#endError = error ?? closedError();
    this.#started.reject(this.#endError);
    this.#synced.reject(this.#endError);
    this.#interrupt();
    this.#drained?.();
    this.#wake();
    this.#onEnd();
  }

  #wake(): void {
    const waiters = this.#waiters;
    this.#waiters = [];
    for (const resolve of waiters) resolve();
  }

  /** Opens one stream after the other until the watch ends. */
  async #run(): Promise<void> {
    let pauseMs = PAUSE_MS_MIN;
    while (this.#ended === null) {
      let endpoint: Endpoint;
      try {
        endpoint = this.#endpoints.nextReader({ serializable: true }) ??
          await this.#endpoints.find();
      } catch (error) {
        return this.end(error);
      }
      if (this.#ended !== null) return;
      const before = this.#next;
      const lastedAtMs = performance.now() + this.#openMs + PAUSE_MS_MAX;
      const end = await this.#stream(endpoint);
      // A proxy ends a quiet stream at every idle timeout, which isn't a reason to back off.
      const hasLasted = performance.now() > lastedAtMs;
      if (this.#next > before || hasLasted) pauseMs = PAUSE_MS_MIN;
      if (end === "stopped") return;
      if (end === "full") {
        await this.#drain();
        continue;
      }
      if (!isTransient(end)) return this.end(end);
      if (shouldAvoidNode(end)) this.#endpoints.avoid(endpoint, end);
      await this.#pause(pauseMs * (0.5 + Math.random()));
      pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX);
    }
  }

  /** Receives changes from one node; resolves when the stream has ended. */
  #stream(endpoint: Endpoint): Promise<End> {
    const { promise, resolve } = Promise.withResolvers<End>();
    const failed = (error: DkvError) => {
      if (shouldAvoidNode(error)) call.channel.retire();
      resolve(error);
    };
    const { address } = endpoint;
    const expect = (action: string) =>
      setTimeout(() => {
        const text =
          `${address} did not ${action} the watch within ${this.#openMs} ms`;
        this.#openMs = Math.min(2 * this.#openMs, OPEN_MS_MAX);
        failed(new DkvError("UNREACHABLE", text));
      }, this.#openMs);
    let timer = expect("open");
    const answered = () => {
      clearTimeout(timer);
      this.#ask ??= () => {
        timer = expect("confirm");
        if (call.isFullDuplex) {
          call.send(encode(writeWatchRequest, { type: "confirm", watchId: 1 }));
        } else {
          call.cancel();
          call = this.#open(endpoint, handlers, { andConfirm: true });
        }
      };
    };
    const handlers: CallHandlers = {
      onMessage: (bytes) => {
        try {
          const end = this.#receive(bytes, answered);
          if (end === null) return;
          if (end instanceof DkvError) failed(end);
          else resolve(end);
        } catch (error) {
          failed(error as DkvError);
        }
        call.cancel();
      },
      onEnd: (error) =>
        failed(error ?? cannotReach(address, "the stream ended")),
    };
    let call = this.#open(endpoint, handlers);
    this.#interrupt = () => resolve("stopped");
    return promise.finally(() => {
      clearTimeout(timer);
      call.cancel();
      this.#ask = null;
      this.#onAnswer(null);
    });
  }

  /** Starts a stream that continues after the changes that have arrived. */
  #open(
    endpoint: Endpoint,
    handlers: CallHandlers,
    fields: { andConfirm?: true } = {},
  ): ClientCall {
    const call = endpoint.open(KEY_VALUE_WATCH, handlers);
    const target = this.#target;
    call.send(encode(writeWatchRequest, {
      type: "create",
      watchId: 1, // The only watch on its stream.
      ...isKey(target) ? { key: toBytes(target) } : { range: target },
      fromRevision: this.#next,
      skipEvents: this.#arrived,
      withPrevious: this.#options.withPrevious === true,
      noPuts: this.#options.noPuts === true,
      noDeletes: this.#options.noDeletes === true,
      ...fields,
    }));
    return call;
  }

  /** Handles one message; returns the reason if the stream must end. */
  #receive(bytes: Uint8Array, answered: () => void): End | null {
    const { header, response } = readWatchResponse(responseReader(bytes));
    // A newer node may send a type of response that this client doesn't know.
    if (response === null || this.#ended !== null) return null;
    switch (response.type) {
      case "created":
        if (this.#ask === null) answered(); // Otherwise, a confirmation is due.
        this.#openMs = OPEN_MS;
        if (this.#isOtherCluster(response.clusterId, header.revision)) {
          return replaced();
        }
        this.#next = response.fromRevision;
        this.#started.resolve(response.fromRevision);
        return null;
      case "confirmed":
        answered();
        this.#onAnswer(response.isCurrent ? response.wallMs : null);
        return null;
      case "events":
        for (const event of response.events) {
          const change = this.#options.prefix.change(event);
          this.#buffer.push(change);
          this.#bufferBytes += sizeOf(change);
        }
        if (response.throughRevision >= this.#next) {
          this.#next = response.throughRevision + 1;
          this.#arrived = 0;
        } else this.#arrived += response.events.length;
        if (this.#options.onChanges !== undefined) {
          if (this.#arrived === 0) {
            this.#options.onChanges(this.#buffer.splice(0));
          }
          return null;
        }
        this.#wake();
        return this.#bufferBytes > BUFFER_BYTES_MAX ? "full" : null;
      case "cancelled":
        return response.error
          ? errorOf(response.error)
          : new DkvError("UNREACHABLE", "The node ended the watch");
      default:
        unreachable(response);
    }
  }

  /**
   * True if the cluster or the database was created again since the watch began. A cluster
   * has no id in its first moment, but its revisions never decrease.
   */
  #isOtherCluster(clusterId: string, revision: number): boolean {
    const isOther = revision < this.#revision ||
      !clusterId.endsWith(this.#clusterId);
    this.#clusterId ||= clusterId.slice(-ID_CHARACTERS);
    this.#revision = revision;
    return isOther;
  }

  /** Resolves when the program has consumed all changes, or the watch has ended. */
  async #drain(): Promise<void> {
    if (this.#buffer.length === 0 || this.#ended !== null) return;
    await new Promise<void>((resolve) => this.#drained = resolve);
    this.#drained = null;
  }

  #pause(ms: number): Promise<void> {
    if (this.#ended !== null) return Promise.resolve();
    const end = new AbortController();
    this.#interrupt = () => end.abort();
    return delay(ms, end.signal);
  }
}

function sizeOf({ entry, previous, keyBytes }: Change): number {
  return CHANGE_BYTES + keyBytes.length + (entry?.value.length ?? 0) +
    (previous?.value.length ?? 0);
}

/**
 * The tokens of the shards in the token of a watch. Each is empty, or has the revision to continue from,
 * how many of its changes were delivered, and the id of the shard: `42.1.9f3a07cg12`. With `.c` at the end,
 * it counts the current entries before that revision instead.
 *
 * @throws {DkvError} MALFORMED
 */
export function splitToken(token: string, shards: number): string[] {
  const tokens = token === "" ? Array(shards).fill("") : token.split(",");
  const isValid = tokens.length === shards &&
    tokens.every((one) => /^(\d{1,15}\.\d{1,15}\.\w*(\.c)?)?$/.test(one));
  if (isValid) return tokens;
  const text = "The token doesn't come from a watch of the same keys";
  throw new DkvError("MALFORMED", text);
}

function replaced(): DkvError {
  return new DkvError(
    "REVISION_COMPACTED",
    "The cluster or the database was replaced, so the history that this watch needs is gone",
  );
}
