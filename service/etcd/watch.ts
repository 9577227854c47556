/**
 * etcd's `Watch` service. A stream can have any number of watches, and its requests are handled in
 * order.
 *
 * A client may end its side of the stream, as HTTP gateways do. As in etcd, its watches continue.
 *
 * When the node stops or has had no leader for some time, the stream ends with the status
 * UNAVAILABLE. Clients then connect to another node and resume their watches there.
 *
 * @module
 */

import { type DuplexStream, InvalidRequest } from "../server/call.ts";
import type { Caller } from "../../store/caller.ts";
import { Buffer } from "node:buffer";
import type * as grpc from "@grpc/grpc-js";
import type { KeyRange } from "../../store/command.ts";
import {
  duplexHandler,
  limitInFlight,
  requiresLeader,
  ResponseWriter,
} from "../server/handler.ts";
import { DkvError, type ErrorCode, hasCode } from "../../base/errors.ts";
import type { EtcdContext } from "./handler.ts";
import { EtcdError, etcdStatus } from "./errors.ts";
import type { WatchResponse } from "./codec.ts";
import { toClamped, toRange } from "./convert.ts";
import type { WatchEvent } from "../../store.ts";
import type { Watch, WatchOptions } from "../../store/watch.ts";

interface WireCreate {
  key: Buffer;
  range_end: Buffer;
  start_revision: string;
  progress_notify: boolean;
  filters: (string | number)[];
  prev_kv: boolean;
  watch_id: string;
  fragment: boolean;
}

interface WireRequest {
  create_request?: WireCreate | null;
  cancel_request?: { watch_id: string } | null;
  progress_request?: object | null;
}

/** A watch on the stream. */
interface Entry {
  watch: Watch;
  /** Without the keys, which are views of the whole request. */
  readonly wire: Pick<WireCreate, "fragment" | "progress_notify">;
  /** As requested; 0 for changes from now on. */
  readonly fromRevision: number;
  /** True if nothing has been sent for this watch since the last progress interval began. */
  isQuiet: boolean;
}

/** How often progress is reported to watches with `progress_notify`; the same as in etcd. */
const PROGRESS_INTERVAL_MS = 10 * 60_000;
/** How often a progress request checks whether all watches have caught up. */
const PROGRESS_POLL_MS = 20;
/** A watch that is opened this soon after another one may deliver a write from in between. */
const READY_MS = 50;
/** How many ids of compacted watches a stream remembers. */
const ENDED_IDS_MAX = 10_000;
/** Approximate size of an event on the wire, besides its keys and values. */
const EVENT_OVERHEAD_BYTES = 40;
/** The watch id in responses to refused watches and to progress requests. */
const NO_WATCH = "-1";

const SMALLEST_KEY = Buffer.of(0);

const EMPTY_RANGE = "mvcc: watcher range is empty";
/** The errors that refuse a single watch, with the names of their statuses in Go. */
const REFUSALS: Readonly<Partial<Record<ErrorCode, string>>> = {
  PERMISSION_DENIED: "PermissionDenied",
  AUTH_REQUIRED: "InvalidArgument",
  AUTH_TOKEN_INVALID: "Unauthenticated",
};
const DUPLICATE_ID = "mvcc: duplicate watch ID provided on the WatchStream";

/** The handlers of `etcdserverpb.Watch`. */
export function watchHandlers(
  context: EtcdContext,
): grpc.UntypedServiceImplementation {
  const toStatus = (error: unknown) => context.toStatus(resumable(error));
  return { Watch: duplexHandler({ ...context, toStatus }, serveWatch) };
}

/** etcd's client for Go gives up a watch after "no leader", and resumes it after "leader changed". */
function resumable(error: unknown): unknown {
  return hasCode(error, "NO_LEADER") ? new EtcdError("leaderChanged") : error;
}

/** The error as etcd 3.5.30 formats it in `cancel_reason`. Throws it if it must end the whole stream. */
function cancelReasonOf(error: unknown): string {
  if (!(error instanceof DkvError && error.code in REFUSALS)) throw error;
  return `rpc error: code = ${REFUSALS[error.code]} desc = ${
    etcdStatus(error).details
  }`;
}

function serveWatch(
  call: DuplexStream,
  options: { context: EtcdContext; caller: Caller },
): void {
  const stream = new EtcdWatchStream(call, options);
  const begin = limitInFlight(call);
  let last = Promise.resolve();
  call.on("data", (request: WireRequest | InvalidRequest) => {
    if (request instanceof InvalidRequest) return stream.fail(request.error);
    last = last.then(() => stream.handle(request))
      .catch((error) => stream.fail(error))
      .finally(begin());
  });
  call.on("cancelled", () => stream.stop());
  call.on("error", () => stream.stop());
}

class EtcdWatchStream {
  readonly #caller: Caller;
  readonly #call: DuplexStream;
  readonly #context: EtcdContext;
  readonly #requiresLeader: boolean;
  readonly #writer: ResponseWriter;
  readonly #watches = new Map<string, Entry>();
  /** Ids of watches that the node has ended. As in etcd, they stay in use until canceled. */
  readonly #ended = new Set<string>();
  /** The id of the next watch for which the client doesn't choose one, unless it is in use. */
  #nextId = 0;
  /** When the last wait in `#ready` began. */
  #readyMs = -Infinity;
  #isStopped = false;
  /** Set while a progress request waits. Further ones share its response. */
  #progressPoll: ReturnType<typeof setTimeout> | undefined;
  #progressTimer: ReturnType<typeof setInterval> | undefined;

  constructor(
    call: DuplexStream,
    { context, caller }: { context: EtcdContext; caller: Caller },
  ) {
    this.#call = call;
    this.#caller = caller;
    this.#requiresLeader = requiresLeader(call);
    this.#context = context;
    this.#writer = new ResponseWriter(
      call,
      () => context.service.resumeWatches(),
      context.service.reads.resources.unsentBytes,
    );
  }

  /** Resolves when the response has been sent. */
  async handle(request: WireRequest): Promise<void> {
    if (this.#isStopped) return;
    if (request.create_request) {
      await this.#create(request.create_request).catch((error) =>
        this.#refuse(cancelReasonOf(error))
      );
    } else if (request.cancel_request) this.#cancel(request.cancel_request);
    else if (request.progress_request) this.#requestProgress();
    // As in etcd, any other request is ignored.
  }

  /** Ends all watches, because the stream has ended. */
  stop(): void {
    this.#isStopped = true;
    for (const { watch } of this.#watches.values()) watch.stop();
    this.#watches.clear();
    clearTimeout(this.#progressPoll);
    clearInterval(this.#progressTimer);
  }

  /** Ends the stream with an error. */
  fail(error: unknown): void {
    if (this.#isStopped) return;
    // A client that requires a leader gives up only when its new stream finds none either.
    const givesUp = hasCode(error, "NO_LEADER") && this.#watches.size === 0 &&
      this.#requiresLeader;
    const reason = givesUp ? new EtcdError("noLeader") : resumable(error);
    this.stop();
    this.#call.emit("error", this.#context.toStatus(reason));
  }

  async #create(wire: WireCreate): Promise<void> {
    const { header } = this.#context;
    const fromRevision = toClamped(wire.start_revision);
    if (fromRevision < 0) {
      return this.#refuse(new EtcdError("compacted").message);
    }
    const unknown = wire.filters.find((one) => typeof one === "number");
    if (unknown !== undefined) {
      return this.#refuse(`Unknown watch filter: ${unknown}`);
    }
    const range = toWatchedRange(wire);
    await this.#context.service.authorize({ type: "read", range }, {
      caller: this.#caller,
      timeoutMs: null,
    });
    if (range.end !== null && range.end <= range.start) {
      return this.#refuse(EMPTY_RANGE);
    }
    await this.#ready({ range, fromRevision });
    if (this.#isStopped) return;
    const watchId = this.#chooseId(wire.watch_id);
    if (watchId === null) return this.#refuse(DUPLICATE_ID);
    // No event is delivered before this function returns, so the response below is sent first.
    const entry: Entry = {
      watch: this.#open(watchId, { wire, range, fromRevision }),
      wire: { fragment: wire.fragment, progress_notify: wire.progress_notify },
      fromRevision,
      isQuiet: false,
    };
    this.#watches.set(watchId, entry);
    this.#write({ header: header(), watch_id: watchId, created: true });
    if (!wire.progress_notify) return;
    this.#progressTimer ??= setInterval(
      () => this.#notifyProgress(),
      PROGRESS_INTERVAL_MS,
    );
  }

  /**
   * Waits until this node has applied all acknowledged writes, unless it just did: etcd's client for
   * Go opens one watch after the other, and thousands of them on one stream.
   */
  async #ready(
    options: Pick<WatchOptions, "range" | "fromRevision">,
  ): Promise<void> {
    const nowMs = performance.now();
    const serializable = nowMs - this.#readyMs < READY_MS;
    const caller = this.#caller;
    const call = { ...options, caller, timeoutMs: null, serializable };
    await this.#context.service.watchable(call);
    if (!serializable) this.#readyMs = nowMs;
  }

  /** The id of a new watch; null if the client chose one that is in use. */
  #chooseId(wanted: string): string | null {
    if (wanted !== "0") return this.#isInUse(wanted) ? null : wanted;
    while (this.#isInUse(String(this.#nextId))) this.#nextId++;
    return String(this.#nextId++);
  }

  #isInUse(watchId: string): boolean {
    return this.#watches.has(watchId) || this.#ended.has(watchId);
  }

  /** Keeps the id of a watch that the node has ended; drops the oldest one beyond a limit. */
  #keepEnded(watchId: string): void {
    this.#watches.delete(watchId);
    this.#ended.add(watchId);
    if (this.#ended.size <= ENDED_IDS_MAX) return;
    for (const oldest of this.#ended) {
      this.#ended.delete(oldest);
      return;
    }
  }

  #open(
    watchId: string,
    { wire, range, fromRevision }: {
      wire: WireCreate;
      range: KeyRange;
      fromRevision: number;
    },
  ): Watch {
    return this.#context.service.watch({
      caller: this.#caller,
      range,
      fromRevision,
      withPrevious: wire.prev_kv,
      noPuts: wire.filters.includes("NOPUT"),
      noDeletes: wire.filters.includes("NODELETE"),
      hasRoom: () => this.#writer.hasRoom,
      deliver: (events, through) => this.#deliver(watchId, { events, through }),
      ...(wire.progress_notify
        ? { progressed: (revision) => this.#reportProgress(watchId, revision) }
        : {}),
      isPatient: !this.#requiresLeader,
      cancel: (error, compactRevision) =>
        this.#onEnded(watchId, { error, compactRevision }),
    });
  }

  #onEnded(
    watchId: string,
    { error, compactRevision }: { error: DkvError; compactRevision: number },
  ): void {
    const response = {
      header: this.#context.header(0),
      watch_id: watchId,
      canceled: true,
    };
    switch (error.code) {
      case "REVISION_COMPACTED":
        this.#keepEnded(watchId);
        return this.#write({ ...response, compact_revision: compactRevision });
      case "PERMISSION_DENIED":
        this.#keepEnded(watchId);
        return this.#write({
          ...response,
          cancel_reason: cancelReasonOf(error),
        });
      case "AUTH_REQUIRED":
      case "AUTH_TOKEN_INVALID":
        return this.fail(new EtcdError("loginEnded"));
      default:
        this.fail(error);
    }
  }

  #refuse(reason: string): void {
    this.#write({
      header: this.#context.header(),
      watch_id: NO_WATCH,
      created: true,
      canceled: true,
      cancel_reason: reason,
    });
  }

  #cancel({ watch_id: watchId }: { watch_id: string }): void {
    if (!this.#isInUse(watchId)) return;
    this.#watches.get(watchId)?.watch.stop();
    this.#watches.delete(watchId);
    this.#ended.delete(watchId);
    const header = this.#context.header();
    this.#write({ header, watch_id: watchId, canceled: true });
  }

  // ---------------------------------------------------------------- events

  #deliver(
    watchId: string,
    { events, through }: { events: readonly WatchEvent[]; through: number },
  ): boolean {
    if (!this.#writer.hasRoom) return false;
    const entry = this.#watches.get(watchId);
    if (entry !== undefined) entry.isQuiet = false;
    const pieces = entry?.wire.fragment === true
      ? split(events, this.#context.config.settings.requestBytesMax)
      : [events];
    for (const [at, piece] of pieces.entries()) {
      const isLast = at === pieces.length - 1;
      this.#write({
        header: this.#context.header(through),
        watch_id: watchId,
        events: piece,
        fragment: !isLast,
      });
    }
    return true;
  }

  // ---------------------------------------------------------------- progress

  /**
   * Responds once all watches have caught up, because the response must not overtake events. As in etcd,
   * there is no response without a watch, or before the start revision of one: a client that resumed from
   * the reported revision would get changes that it didn't ask for.
   */
  #requestProgress(): void {
    if (this.#progressPoll === undefined) this.#pollProgress();
  }

  #pollProgress(): void {
    this.#progressPoll = undefined;
    let revision = this.#context.service.revision;
    if (this.#watches.size === 0) return;
    for (const { watch, fromRevision } of this.#watches.values()) {
      if (revision < fromRevision) return;
      const progress = watch.progress();
      if (progress === null) {
        this.#progressPoll = setTimeout(
          () => this.#pollProgress(),
          PROGRESS_POLL_MS,
        );
        return;
      }
      revision = Math.min(revision, progress);
    }
    this.#write({
      header: this.#context.header(revision),
      watch_id: NO_WATCH,
    });
  }

  /**
   * Reports progress to watches with `progress_notify` that have received nothing for a whole
   * interval.
   */
  #notifyProgress(): void {
    for (const [watchId, entry] of this.#watches) {
      const { wire, watch, isQuiet } = entry;
      entry.isQuiet = true;
      const revision = wire.progress_notify && isQuiet
        ? watch.progress()
        : null;
      if (revision !== null) this.#reportProgress(watchId, revision);
    }
  }

  #reportProgress(watchId: string, revision: number): void {
    if (revision < (this.#watches.get(watchId)?.fromRevision ?? 0)) return;
    const header = this.#context.header(revision);
    this.#write({ header, watch_id: watchId });
  }

  #write(response: WatchResponse): void {
    if (!this.#isStopped) this.#writer.write(response);
  }
}

/** As in etcd, an empty key means the smallest one. */
function toWatchedRange(wire: WireCreate): KeyRange {
  return toRange(wire.key.length === 0 ? { ...wire, key: SMALLEST_KEY } : wire);
}

/** Splits events into fragments of at most `bytesMax` bytes, or a single larger event. */
function split(
  events: readonly WatchEvent[],
  bytesMax: number,
): readonly WatchEvent[][] {
  const pieces: WatchEvent[][] = [[]];
  let bytes = 0;
  for (const event of events) {
    const more = eventBytes(event);
    const piece = pieces.at(-1)!;
    if (piece.length > 0 && bytes + more > bytesMax) {
      pieces.push([event]);
      bytes = more;
    } else {
      piece.push(event);
      bytes += more;
    }
  }
  return pieces;
}

function eventBytes({ key, value, previous }: WatchEvent): number {
  const previousBytes = previous === null
    ? 0
    : key.length + previous.value.length;
  return key.length + value.length + previousBytes + EVENT_OVERHEAD_BYTES;
}
