/**
 * The watch of one database or shard, which resumes on another node when its node or connection
 * fails.
 *
 * ```text
 *   stream ─▶ changes ───────────────────▶ buffer ─▶ take()
 *     ▲                                    │
 *     └──── reopened after the last ───────┘
 *           change in the buffer
 * ```
 *
 * When a stream ends, the reason decides how the watch goes on:
 *
 * - The buffer is full, because the program is slow. The watch has closed the stream, and reopens
 *   it when the buffer is empty. Backpressure on an open stream would instead fill the flow-control
 *   window of the HTTP/2 connection, and block all other calls on it.
 * - The error may be temporary (`afterFailure`): the watch opens a new stream after a pause.
 * - Any other error ends the watch. A shard that has split delivers its changes up to the split,
 *   and then ends the stream with WRONG_SHARD.
 *
 * Watches share no stream: that would save only a quarter of a start, and can't work over `fetch`.
 *
 * @module
 */

import { DkvError, hasCode, unreachable } from "../../base/errors.ts";
import { encode } from "../../base/encoding/protobuf.ts";
import {
  clearTimeout,
  delay,
  performance,
  setTimeout,
} from "../../base/time/timer.ts";
import {
  KEY_VALUE_WATCH,
  readWatchResponse,
  writeWatchRequest,
} from "../../proto/generated/kvstore_client.ts";
import {
  type CallHandlers,
  cannotReach,
  type ClientCall,
} from "../transport/channel.ts";
import { closedError } from "../transport/connections.ts";
import type { Endpoints } from "../transport/endpoints.ts";
import type { Endpoint } from "../transport/endpoint.ts";
import { afterFailure, shouldAvoidNode } from "../transport/retry.ts";
import { type FullTarget, isKey, rangeOf, toBytes } from "../calls/keys.ts";
import { list } from "./list.ts";
import { errorOf, responseReader } from "../transport/messages.ts";
import type { Prefix } from "../calls/prefix.ts";
import { type Change, changeOf } from "../calls/result.ts";
import { Condition } from "../waiting/condition.ts";
import { replacedHistory } from "./watch_token.ts";

/**
 * Timeout for a node to open the watch; doubled while that fails. With a fixed timeout, many
 * watches would keep a busy node or proxy too slow for any of them.
 */
const OPEN_MS = 1500;
const OPEN_MS_MAX = 12_000;
/**
 * A stream that stays open this much longer than the timeout for opening it counts as a success,
 * even if it has delivered no change. The pause before the next stream is then short again.
 */
const LASTING_MS = 1000;
const BUFFER_BYTES_MAX = 4 * 1024 * 1024;
/** Approximate memory of a change, besides its keys and values. */
const CHANGE_BYTES = 200;
/**
 * How many characters of a shard's id a token keeps, to notice if the cluster or database has been
 * replaced.
 */
const ID_CHARACTERS = 10;

/** A revision, and how many of its changes were consumed. */
interface Position {
  revision: number;
  changes: number;
}

/**
 * Why a stream ended: an error, or the client has stopped it because the buffer is full or the
 * watch has ended.
 */
type End = DkvError | "stopped";

/** The first five options mean the same as in `WatchOptions`. @internal */
export interface ShardWatchOptions {
  readonly from?: number | string;
  readonly withCurrent?: boolean;
  readonly withPrevious?: boolean;
  readonly noPuts?: boolean;
  readonly noDeletes?: boolean;
  readonly target: FullTarget;
  readonly prefix: Prefix;
  /** True if the entries of the changes should arrive without their values. */
  readonly keysOnly?: boolean;
  /** A revision that the store has had by now. A node with a lower revision has lost writes. */
  readonly knownRevision?: () => number;
  /** Called when `take` may have a change, and after the last of the current entries. */
  onReady(): void;
}

/**
 * One revision can have many changes, so a place in the history is a revision with a number of its
 * changes. The buffer lies between two such places:
 *
 * ```text
 *   ──── taken by the program ────┬──── in #buffer ────┬──── still to arrive ────▶
 *                             #consumed         #next, #arrived
 *                        a token goes on here   a new stream goes on here
 * ```
 *
 * A watch that begins at a token requests the token's whole revision again, and drops the first
 * `#skipped` changes. `#revision` and `#clusterId` don't say where the watch is. At each opening,
 * they show whether the node still has the same history.
 *
 * @internal
 */
export class ShardWatch {
  /** Resolves with the first revision that the watch covers. */
  readonly started: PromiseWithResolvers<number> = Promise.withResolvers();
  /**
   * True while the watch is delivering the entries that existed when it began (`withCurrent`), and
   * not changes yet. Meanwhile, changes wait in the buffer, and `#consumed.changes` counts these
   * entries.
   */
  isInCurrent: boolean;
  /**
   * Set once the watch has started. The keys whose TTL had ended by this Unix time have expired,
   * although the revision before the watch's first revision may still have them.
   */
  hiddenUntilMs = 0;
  readonly #endpoints: Endpoints;
  readonly #options: ShardWatchOptions;
  readonly #closing = new AbortController();
  /**
   * Aborted when the watch has ended, with the reason. The changes that have arrived can still be
   * taken.
   */
  readonly signal: AbortSignal = this.#closing.signal;
  /** Notified when the buffer or `#current` becomes empty. */
  readonly #taken = new Condition();
  /** With `withCurrent`: the existing entry that the program gets next. */
  #current: Change | undefined;
  /** Changes that the program has not consumed yet. */
  #buffer: Change[] = [];
  /**
   * The index in `#buffer` of the next change. Using `shift` instead would make V8 copy a large
   * array each time.
   */
  #first = 0;
  #bufferBytes = 0;
  /** The first revision to request from the next stream; 0 means only new changes. */
  #next: number;
  /**
   * How many changes of the revision `#next` have arrived. A large revision comes in several
   * messages, and a new stream must skip what has arrived.
   */
  #arrived = 0;
  /** The position after the last change that the program has consumed. */
  #consumed: Position;
  /**
   * How many changes are still to be dropped, because the earlier watch whose token this watch
   * continues from has delivered them.
   */
  #skipped: number;
  /**
   * The last characters of the id of the watched cluster and shard; empty until a node has sent it.
   */
  #clusterId: string;
  /**
   * The highest revision that the store is known to have had. A node opens a watch only once it has
   * all acknowledged writes, so a lower revision at a later opening means that writes were lost.
   */
  #revision = 0;
  /** The first revision, if the program has chosen it and it may be in the future; otherwise 0. */
  readonly #chosenRevision: number;
  #hasOpened = false;
  #openMs = OPEN_MS;
  /**
   * Asks the node to confirm that the watch is up to date (`ConfirmWatch`); null unless a stream is
   * open.
   */
  #ask: (() => void) | null = null;
  #onAnswer: (wallMs: number | null) => void = () => {};

  /** @throws {DkvError} CANCELLED if the client is closed. */
  constructor(endpoints: Endpoints, options: ShardWatchOptions) {
    if (endpoints.connections.isClosing) throw closedError();
    endpoints.connections.dependents.add(this);
    this.#endpoints = endpoints;
    this.#options = options;
    // `from` is a revision, or a position of a token: `REVISION.CHANGES.ID`, perhaps with a mark.
    // The mark c says that the current entries are still being delivered, and f that the revision
    // was in the future (`watch_token.ts`).
    const [revision, changes = 0, clusterId = "", mark] = `${options.from ?? 0}`
      .split(".");
    this.#next = Number(revision);
    this.#skipped = Number(changes);
    this.#consumed = { revision: this.#next, changes: this.#skipped };
    this.#clusterId = clusterId;
    this.isInCurrent = this.#next === 0 ? !!options.withCurrent : mark === "c";
    const isChosen = clusterId === "" || mark === "f";
    this.#chosenRevision = isChosen ? this.#next : 0;
    if (!isChosen) {
      // The token shows that the store has had the revision before `#next`, or `#next` itself if
      // some changes of that revision were delivered.
      const isWithin = this.#skipped > 0 && !this.isInCurrent;
      this.#revision = isWithin ? this.#next : this.#next - 1;
    }
    const close = (error: unknown) => this.close(error);
    this.started.promise.then((first) => this.#readCurrent(first)).catch(close);
    this.#run().catch(close);
  }

  /** This shard's part of the token of the watch. `watch_token.ts` describes the format. */
  get token(): string {
    return this.#tokenBefore(this.#buffer[this.#first]?.revision ?? this.#next);
  }

  /** What the token will be once the program has consumed the changes that have arrived. */
  get tokenAfterBuffer(): string {
    return this.#tokenBefore(this.#next);
  }

  /** The first revision of which not all changes have arrived. */
  get nextRevision(): number {
    return this.#next;
  }

  /** True if changes have arrived that the program hasn't consumed. */
  get hasBuffered(): boolean {
    return this.#buffer.length > 0;
  }

  /** True if the watch began at a token from inside a revision that hasn't arrived since. */
  get hasSkippedPart(): boolean {
    return !this.isInCurrent && this.#skipped > 0 &&
      this.#consumed.revision === this.#next;
  }

  /** True if only a part of the latest revision has arrived. */
  get isWithinRevision(): boolean {
    return this.#arrived > 0;
  }

  /**
   * Asks the node to confirm that the watch is up to date. Resolves with the Unix time of the
   * cluster once every change from before this call has arrived. Resolves with null if the watch is
   * being reopened, or is still catching up. Make one call at a time. Rejects if the watch has
   * ended.
   */
  async confirm(): Promise<number | null> {
    this.signal.throwIfAborted();
    this.#ask?.();
    return this.#ask &&
      await new Promise((resolve) => this.#onAnswer = resolve);
  }

  /** Consumes the next change; undefined if none has arrived. */
  take(): Change | undefined {
    if (this.isInCurrent) {
      const change = this.#current;
      if (change !== undefined) this.#consumed.changes++;
      this.#current = undefined;
      this.#taken.notify();
      return change;
    }
    while (this.#first < this.#buffer.length) {
      const change = this.#buffer[this.#first]!;
      if (2 * ++this.#first >= this.#buffer.length) {
        this.#buffer = this.#buffer.slice(this.#first);
        this.#first = 0;
      }
      this.#bufferBytes -= sizeOf(change);
      if (this.#buffer.length === 0) this.#taken.notify();
      if (!this.#isSkipped(change)) return change;
    }
  }

  /**
   * Drops the changes that were not consumed. A watch that continues from the token delivers them.
   */
  discard(): void {
    this.#next = this.#buffer[this.#first]?.revision ?? this.#next;
    this.#buffer = [];
  }

  close(reason: unknown = closedError()): void {
    this.#endpoints.connections.dependents.delete(this);
    this.started.reject(reason);
    this.#current = undefined;
    this.#closing.abort(reason);
    this.#taken.notify();
  }

  /** The token of a watch that begins after a revision that this watch's history has reached. */
  tokenAfter(revision: number): string {
    return `${revision + 1}.0.${this.#clusterId}`;
  }

  /** The token for the case that the next change to consume has the revision `next`. */
  #tokenBefore(next: number): string {
    const consumed = this.#consumed;
    const revision = this.isInCurrent ? consumed.revision : next;
    if (revision === 0) return "";
    const changes = revision === consumed.revision ? consumed.changes : 0;
    const isFuture = this.#clusterId !== "" && revision > this.#revision + 1;
    const end = this.isInCurrent ? ".c" : isFuture ? ".f" : "";
    return `${revision}.${changes}.${this.#clusterId}${end}`;
  }

  /**
   * Counts a change as consumed. Returns true if it must be dropped, because the earlier watch
   * whose token this watch continues from has delivered it.
   */
  #isSkipped({ revision }: Change): boolean {
    if (revision !== this.#consumed.revision) {
      this.#skipped = 0;
      this.#consumed = { revision, changes: 0 };
    }
    if (this.#skipped > 0) return this.#skipped-- > 0;
    this.#consumed.changes++;
    return false;
  }

  /**
   * For `withCurrent`: lists the entries at the revision before `first`, and hands them to `take`
   * one at a time. The list has no timeout, because a watch outlasts every outage. If the list
   * fails, as after a compaction, the watch ends without delivering any later change.
   */
  async #readCurrent(first: number): Promise<void> {
    if (!this.isInCurrent) return;
    const { signal } = this, { target, prefix, onReady } = this.#options;
    this.#consumed.revision = first;
    const entries = list(this.#endpoints, {
      prefix,
      range: rangeOf(target),
      revision: first - 1,
      timeoutMs: Infinity,
      signal,
    });
    for await (const entry of entries) {
      if (this.#skipped > 0 && this.#skipped--) continue;
      signal.throwIfAborted();
      // The token counts expired entries, too, because a later watch would find more of them.
      if ((entry.expiresAtMs ?? Infinity) <= this.hiddenUntilMs) {
        this.#consumed.changes++;
        continue;
      }
      this.#current = changeOf(entry, { type: "put", previous: null });
      onReady();
      await this.#taken.until(() => this.#current === undefined);
    }
    signal.throwIfAborted();
    this.isInCurrent = false;
    this.#consumed.changes = 0;
    this.#taken.notify();
    onReady();
  }

  /**
   * After a split, waits until the program has consumed the existing entries. The shard still lists
   * them under its old name, and the new shards could not skip the entries that were delivered.
   */
  async #finishCurrent(): Promise<void> {
    if (!this.#hasOpened) return;
    await this.#taken.until(() => !this.isInCurrent || this.signal.aborted);
  }

  /** Opens one stream after the other until the watch ends. */
  async #run(): Promise<void> {
    const { signal } = this;
    let failures = 0;
    while (!signal.aborted) {
      const endpoint = this.#endpoints.nextReader({ allowStale: true }) ??
        await this.#endpoints.find();
      if (signal.aborted) return;
      const before = this.#next;
      const lastedAtMs = performance.now() + this.#openMs + LASTING_MS;
      const error = await this.#stream(endpoint);
      // A proxy ends a quiet stream at every idle timeout, which isn't a reason to back off.
      const hasLasted = performance.now() > lastedAtMs;
      if (this.#next > before || hasLasted) failures = 0;
      if (error === "stopped") {
        await this.#taken.until(() => !this.#buffer.length || signal.aborted);
        continue;
      }
      if (hasCode(error, "WRONG_SHARD")) {
        // The two halves count their revisions separately, so a half may not have reached the
        // revision that the program has chosen. This reset marks that revision as future in the
        // token. Otherwise, the half's lower revision would look like lost writes.
        if (this.#next === this.#chosenRevision) this.#revision = 0;
        await this.#finishCurrent();
        throw error;
      }
      const next = afterFailure(error, {
        attempts: ++failures,
        leftMs: Infinity,
        random: Math.random(),
      });
      if (next.type === "fail") throw next.error;
      if (next.avoidsNode) this.#endpoints.avoid(endpoint, error);
      await delay(next.pauseMs, signal);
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
          // This stream can't send a second request during its response, so a new stream asks for
          // the confirmation.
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
    const stop = () => resolve("stopped");
    this.signal.addEventListener("abort", stop);
    return promise.finally(() => {
      this.signal.removeEventListener("abort", stop);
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
    const { target, knownRevision } = this.#options;
    this.#revision = Math.max(this.#revision, knownRevision?.() ?? 0);
    call.send(encode(writeWatchRequest, {
      type: "create",
      watchId: 1, // The only watch on its stream.
      ...isKey(target) ? { key: toBytes(target) } : { range: target },
      fromRevision: this.#next,
      skipEvents: this.#arrived,
      withPrevious: this.#options.withPrevious === true,
      noPuts: this.#options.noPuts === true,
      noDeletes: this.#options.noDeletes === true,
      keysOnly: this.#options.keysOnly,
      ...fields,
    }));
    return call;
  }

  /** Handles one message; returns the reason if the stream must end. */
  #receive(bytes: Uint8Array, answered: () => void): End | null {
    const { header, response } = readWatchResponse(responseReader(bytes));
    // A newer node may send a type of response that this client doesn't know.
    if (response === null || this.signal.aborted) return null;
    switch (response.type) {
      case "created":
        // If this stream was opened to ask for a confirmation, the timer runs until that arrives.
        if (this.#ask === null) answered();
        this.#openMs = OPEN_MS;
        if (this.#isOtherCluster(response.clusterId, header.revision)) {
          return replacedHistory();
        }
        if (!this.#hasOpened) this.hiddenUntilMs = response.hiddenUntilMs ?? 0;
        this.#hasOpened = true;
        this.#next = response.fromRevision;
        this.started.resolve(response.fromRevision);
        return null;
      case "confirmed":
        answered();
        this.#revision = Math.max(this.#revision, header.revision);
        this.#onAnswer(response.isCurrent ? response.wallMs : null);
        return null;
      case "events":
        this.#revision = Math.max(
          this.#revision,
          header.revision,
          response.throughRevision,
        );
        for (const event of response.events) {
          const change = this.#options.prefix.change(event);
          this.#buffer.push(change);
          this.#bufferBytes += sizeOf(change);
        }
        if (response.throughRevision >= this.#next) {
          this.#next = response.throughRevision + 1;
          this.#arrived = 0;
        } else this.#arrived += response.events.length;
        this.#options.onReady();
        return this.#bufferBytes > BUFFER_BYTES_MAX ? "stopped" : null;
      case "cancelled":
        return response.error
          ? errorOf(response.error)
          : new DkvError("UNREACHABLE", "The node ended the watch");
      default:
        unreachable(response);
    }
  }

  /**
   * True if the cluster or the database was created again since the watch began, or if its disks
   * were rolled back. The id doesn't show the latter, but revisions never decrease otherwise.
   */
  #isOtherCluster(clusterId: string, revision: number): boolean {
    const isOther = revision < this.#revision ||
      !clusterId.endsWith(this.#clusterId);
    this.#clusterId ||= clusterId.slice(-ID_CHARACTERS);
    this.#revision = Math.max(this.#revision, revision);
    return isOther;
  }
}

/** @internal */
export function sizeOf({ entry, previous, keyBytes }: Change): number {
  return CHANGE_BYTES + keyBytes.length + (entry?.value.length ?? 0) +
    (previous?.value.length ?? 0);
}
