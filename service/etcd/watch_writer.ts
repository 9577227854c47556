/**
 * Writes the responses of a stream of etcd's watches. A large revision arrives here in parts, and
 * leaves at the pace of the client, so the node never holds all of it.
 *
 * ```text
 *   with `fragment`      one pass:     part, part, part ──▶ responses that are marked as fragments
 *   without `fragment`   first pass:   part, part, part ──▶ the size of the response
 *                        second pass:  part, part, part ──▶ one response, sent in pieces
 * ```
 *
 * With the option `fragment` of a watch, a client accepts a revision in several responses. Without
 * that option, etcd guarantees that a response has whole revisions, and clients resume after the
 * revision of their last event. While a revision is partly sent, all other responses of the stream
 * wait: the pieces form one gRPC message, and etcd's client for Go 3.5 drops a response of another
 * watch that arrives between two fragments.
 *
 * @module
 */

import { lengthOf } from "../../base/encoding/bytes.ts";
import { DkvError } from "../../base/errors.ts";
import type * as etcd from "../../proto/generated/etcd.ts";
import type { WatchEvent } from "../../store.ts";
import { isPart, type Watch } from "../../store/watches/watch.ts";
import { type DuplexStream, GRPC_MESSAGE_BYTES_MAX } from "../server/call.ts";
import { ResponseWriter } from "../server/flow_control.ts";
import type { EtcdContext } from "./handler.ts";
import {
  EMPTY_WATCH_RESPONSE,
  encodeEvents,
  splitEvents,
} from "./large_responses.ts";

type Events = readonly WatchEvent[];

/** A watch on the stream. */
export interface Receiver {
  readonly watchId: etcd.WatchResponse["watchId"];
  readonly watch: Watch;
  readonly fragment: boolean;
  /**
   * Set while a revision that arrives in several parts must go out as one message. `bytes` is the
   * encoded size of its events: it grows while they are measured, and shrinks while they are sent.
   */
  large?: { bytes: number; isMeasured: boolean } | undefined;
}

export class WatchWriter {
  readonly #call: DuplexStream<unknown, etcd.WatchResponse>;
  readonly #context: EtcdContext;
  readonly #writer: ResponseWriter<etcd.WatchResponse>;
  /** Ends the stream with an error. */
  readonly #fail: (error: Error) => void;
  /** The watch whose revision is partly sent. */
  #sending: Receiver | null = null;
  /** The actions that wait until that revision has been sent completely. */
  readonly #held: (() => void)[] = [];

  constructor(
    call: DuplexStream<unknown, etcd.WatchResponse>,
    context: EtcdContext,
    fail: (error: Error) => void,
  ) {
    this.#call = call;
    this.#context = context;
    this.#fail = fail;
    this.#writer = new ResponseWriter(
      call,
      () => context.service.replica.resumeWatches(),
      context.service.readQueue.resources.unsentBytes,
    );
  }

  hasRoom(watchId: Receiver["watchId"]): boolean {
    const isFree = this.#sending === null || this.isSending(watchId);
    return isFree && this.#writer.hasRoom;
  }

  /** True if the stream can't go on without the rest of a revision of this watch. */
  isSending(watchId: Receiver["watchId"]): boolean {
    return this.#sending?.watchId === watchId;
  }

  /** Calls `run` once no revision is partly sent. */
  whenFree(run: () => void): void {
    if (this.#sending === null) run();
    else this.#held.push(run);
  }

  /** Sends a response without events. */
  write(response: etcd.WatchResponse): void {
    this.whenFree(() => this.#writer.write(response));
  }

  /**
   * Takes the events of a watch, as `WatchOptions.deliver` describes; false if the watch must
   * deliver them again later. `through` is the last revision that is complete with these events. So
   * a part that isn't the last of its revision belongs to the revision `through + 1`.
   */
  deliver(to: Receiver, events: Events, through: number): boolean {
    const { watchId } = to;
    if (!this.hasRoom(watchId)) return false;
    const hasMore = isPart(events, through);
    const header = this.#context.header(hasMore ? through + 1 : through);
    if (!to.fragment && (hasMore || to.large !== undefined)) {
      return this.#deliverPiece(to, events, { header, hasMore });
    }
    const fragments = to.fragment
      ? splitEvents(events, this.#context.config.settings.etcdRequestBytesMax)
      : [events];
    for (const [at, some] of fragments.entries()) {
      const fragment = hasMore || at < fragments.length - 1;
      this.#writer.write({
        encoded: encodeEvents(some, { header, watchId, fragment }),
      });
    }
    this.#setSending(hasMore ? to : null);
    return true;
  }

  /**
   * Handles one part of a large revision that must go out as a single message. A gRPC message
   * begins with its size, so the first pass only measures the parts. The watch then repeats the
   * revision, and the second pass sends them.
   */
  #deliverPiece(
    to: Receiver,
    events: Events,
    { header, hasMore }: { header: etcd.ResponseHeader; hasMore: boolean },
  ): boolean {
    const large = to.large ??= { bytes: 0, isMeasured: false };
    const pieces = encodeEvents(events, EMPTY_WATCH_RESPONSE);
    if (!large.isMeasured) {
      large.bytes += lengthOf(pieces);
      if (hasMore) return true;
      large.isMeasured = true;
      to.watch.repeatRevision();
      this.#context.service.replica.resumeWatches();
      return false;
    }
    const isFirst = this.#sending === null;
    const head = isFirst
      ? encodeEvents([], { header, watchId: to.watchId, fragment: false })
      : [];
    const messageBytes = lengthOf(head) + large.bytes;
    large.bytes -= lengthOf(pieces);
    // The second pass can differ from the first: a compaction in between removes the previous
    // entries from the events. The announced size is then wrong, so the stream must end.
    const hasChanged = large.bytes < 0 || (!hasMore && large.bytes > 0);
    if (hasChanged || messageBytes > GRPC_MESSAGE_BYTES_MAX) {
      this.#fail(hasChanged ? interrupted() : tooLarge(messageBytes));
      return false;
    }
    if (isFirst) this.#call.beginMessage(messageBytes);
    for (const piece of [...head, ...pieces]) this.#call.writeEncoded(piece);
    if (!hasMore) to.large = undefined;
    this.#setSending(hasMore ? to : null);
    return true;
  }

  #setSending(receiver: Receiver | null): void {
    if (this.#sending === receiver) return;
    this.#sending = receiver;
    if (receiver !== null) return;
    for (const run of this.#held.splice(0)) run();
    this.#context.service.replica.resumeWatches();
  }
}

/**
 * The error for a stream that can't finish a partly sent revision. Its status, UNAVAILABLE, makes
 * clients resume their watches on a new stream.
 */
export function interrupted(): DkvError {
  const text = "The node could not send the rest of a large revision";
  return new DkvError("UNREACHABLE", text);
}

function tooLarge(bytes: number): DkvError {
  return new DkvError(
    "REQUEST_TOO_LARGE",
    `The events of a revision have ${bytes} bytes, but gRPC allows ${GRPC_MESSAGE_BYTES_MAX}. Watch with fragment`,
  );
}
