/**
 * Transfers a snapshot from one node to another, in an `InstallSnapshot` call:
 * {@linkcode SnapshotSender} is the sender, {@linkcode SnapshotReceiver} the receiver.
 *
 * ```text
 * header: hello, group, message, size ──►
 *                                     ◄── welcome          (or an error that ends the call)
 * data at 0, data at 256 KiB, … ────────►  sink.write
 *                                     ◄── written bytes    (at most 4 MiB are in flight)
 * sha256 ───────────────────────────────►  verify, sink.finish, deliver the message
 *                                     ◄── done
 * ```
 *
 * After a failure, the receiver aborts its sink and the sender gets an error. A transfer cannot be
 * resumed; the next one starts from the beginning.
 *
 * @module
 */

import { createHash } from "node:crypto";
import type { Buffer } from "node:buffer";
import type * as grpc from "@grpc/grpc-js";
import type { SnapshotMeta } from "../../replicate/message.ts";
import type { IncomingSnapshot } from "../../base/files.ts";
import { assert, AssertionError, DkvError } from "../../base/errors.ts";
import { Reader } from "../../base/protobuf.ts";
import {
  type Hello,
  readSnapshotChunk,
  readSnapshotReply,
  type SnapshotChunk,
  type SnapshotData,
  type SnapshotHeader,
  type SnapshotReply,
  writeSnapshotChunk,
  writeSnapshotReply,
} from "../../proto/generated/peer.ts";
import { encodeForPeer, type SnapshotMessage } from "./frame.ts";
import { dial, errorOf, type PeerLimits, toDkvError } from "./rpc.ts";
import {
  AcceptedCall,
  type AcceptOptions,
  type ServerCall,
} from "./inbound.ts";

/** How much larger the encoded chunks in flight can be than their data. */
const HEADERS_BYTES_MAX = 64 * 1024;

/** A snapshot to send. */
export interface SnapshotSource {
  readonly group: string;
  /** Delivered to the group at the receiver, once the snapshot is stored. */
  readonly message: SnapshotMessage;
  /** The content, in pieces of any size. It is read only as fast as it is sent. */
  readonly source: AsyncIterable<Uint8Array>;
  /** The size of the content. */
  readonly bytes: number;
}

/** Where to send a snapshot, and how. */
export interface SendOptions {
  readonly address: string;
  readonly limits: PeerLimits;
  readonly credentials: grpc.ChannelCredentials;
  readonly hello: Hello;
  /** A reason to refuse the node that responded, or null. */
  readonly refusalOf: (welcome: Hello) => string | null;
}

/** The sender of one snapshot. */
export class SnapshotSender {
  readonly #snapshot: SnapshotSource;
  readonly #options: SendOptions;
  readonly #dial: ReturnType<typeof dial>;
  /** Rejects when the transfer fails; never resolves. */
  readonly #failure = Promise.withResolvers<never>();
  /** Resolves when gRPC reports the end of the call. */
  readonly #ended = Promise.withResolvers<void>();
  /** Resolves with the next reply, and is then replaced. */
  #reply = Promise.withResolvers<void>();
  #welcomed = false;
  #done = false;
  #sentBytes = 0;
  /** How many bytes the receiver has written, according to its last reply. */
  #writtenBytes = 0;

  constructor(snapshot: SnapshotSource, options: SendOptions) {
    this.#snapshot = snapshot;
    this.#options = options;
    this.#failure.promise.catch(() => {});
    const method = "InstallSnapshot";
    this.#dial = dial(options.address, { ...options, method });
    const { call } = this.#dial;
    call.on("data", (bytes: Buffer) => this.#receive(bytes));
    call.on("status", (status: grpc.StatusObject) => {
      this.#ended.resolve();
      this.#failure.reject(errorOf(status));
    });
  }

  /** Makes {@linkcode run} fail. */
  cancel(error: DkvError): void {
    this.#failure.reject(error);
  }

  /**
   * Resolves when the receiver has stored the snapshot and delivered its message.
   *
   * @throws {DkvError} `DEADLINE_EXCEEDED` without progress for `snapshotStallMsMax`; `UNREACHABLE`;
   * `IDENTITY_MISMATCH`; or the receiver's error.
   */
  async run(): Promise<void> {
    try {
      await this.#send();
    } finally {
      this.#dial.close();
      await this.#ended.promise;
    }
  }

  async #send(): Promise<void> {
    const { group, message, bytes, source } = this.#snapshot;
    const { limits, hello } = this.#options;
    this.#write({ type: "header", hello, group, message, bytes });
    await this.#until(() => this.#welcomed);
    const hash = createHash("sha256");
    const iterator = source[Symbol.asyncIterator]();
    try {
      while (true) {
        const next = await this.#within(iterator.next());
        if (next.done) break;
        hash.update(next.value);
        await this.#sendPiece(next.value);
      }
    } finally {
      // Not awaited, because a source that hangs would delay the end of the transfer.
      iterator.return?.().catch(() => {});
    }
    if (this.#sentBytes !== bytes) {
      throw new DkvError(
        "INTERNAL",
        `The snapshot has ${this.#sentBytes} bytes, but ${bytes} were announced`,
      );
    }
    this.#write({ type: "end", sha256: hash.digest() });
    await this.#until(() => this.#writtenBytes === bytes || this.#done);
    await this.#until(() => this.#done, limits.snapshotFinishMsMax);
  }

  async #sendPiece(piece: Uint8Array): Promise<void> {
    const { limits } = this.#options;
    for (let at = 0; at < piece.length; at += limits.snapshotChunkBytes) {
      const data = piece.subarray(at, at + limits.snapshotChunkBytes);
      await this.#until(
        () =>
          this.#sentBytes - this.#writtenBytes + data.length <=
            limits.snapshotUnackedBytesMax,
      );
      this.#write({ type: "data", offset: this.#sentBytes, data });
      this.#sentBytes += data.length;
    }
  }

  #write(chunk: SnapshotChunk): void {
    this.#dial.call.write(encodeForPeer(writeSnapshotChunk, chunk));
  }

  #receive(bytes: Buffer): void {
    try {
      this.#take(readSnapshotReply(new Reader(bytes, "SnapshotReply")));
    } catch (error) {
      this.#failure.reject(error);
    }
  }

  #take(reply: SnapshotReply): void {
    if (reply.type === "welcome") {
      const refusal = this.#options.refusalOf(reply);
      if (refusal !== null) throw new DkvError("IDENTITY_MISMATCH", refusal);
      this.#welcomed = true;
    } else {
      if (reply.bytes < this.#writtenBytes || reply.bytes > this.#sentBytes) {
        throw new DkvError(
          "MALFORMED",
          `The receiver reports ${reply.bytes} written bytes, after ${this.#writtenBytes} of ${this.#sentBytes}`,
        );
      }
      this.#writtenBytes = reply.bytes;
      this.#done ||= reply.done;
    }
    this.#reply.resolve();
    this.#reply = Promise.withResolvers();
  }

  /** Waits for replies until the condition holds. The time limit applies to each reply. */
  async #until(condition: () => boolean, msMax?: number): Promise<void> {
    // Throws if the transfer has failed, even if the condition already holds.
    await this.#within(Promise.resolve(), msMax);
    while (!condition()) await this.#within(this.#reply.promise, msMax);
  }

  async #within<Value>(
    promise: Promise<Value>,
    msMax = this.#options.limits.snapshotStallMsMax,
  ): Promise<Value> {
    const timer = setTimeout(() => {
      const text = `The snapshot made no progress for ${msMax} ms: ` +
        `${this.#writtenBytes} of ${this.#snapshot.bytes} bytes are written`;
      this.#failure.reject(new DkvError("DEADLINE_EXCEEDED", text));
    }, msMax);
    try {
      return await Promise.race([this.#failure.promise, promise]);
    } finally {
      clearTimeout(timer);
    }
  }
}

/** Opens the destination of an incoming snapshot. Throws a {@linkcode DkvError} to refuse it. */
export type SnapshotSink = (
  group: string,
  meta: SnapshotMeta,
) => IncomingSnapshot;

/** The receiver of one snapshot. It delivers the snapshot's message once the snapshot is stored. */
export class SnapshotReceiver extends AcceptedCall {
  readonly #openSink: SnapshotSink;
  readonly #hash = createHash("sha256");
  /** Chunks that are not handled yet. */
  readonly #queue: { chunk: SnapshotChunk; bytes: number }[] = [];
  /** Encoded size of the chunks in the queue and of the one that is being handled. */
  #queueBytes = 0;
  #draining = false;
  #header: SnapshotHeader | null = null;
  /** Null before the header, and after the sink has finished or was aborted. */
  #sink: IncomingSnapshot | null = null;
  #receivedBytes = 0;
  /** True while the sink stores the complete snapshot. There is no time limit for this here. */
  #finishing = false;
  /** True if the sender has ended its side of the call. */
  #inputEnded = false;

  constructor(call: ServerCall, options: AcceptOptions, sink: SnapshotSink) {
    super(call, options);
    this.#openSink = sink;
  }

  get silenceMsMax(): number {
    return this.#finishing ? Infinity : this.options.limits.snapshotStallMsMax;
  }

  protected onInputEnd(): void {
    this.#inputEnded = true;
    if (!this.#draining) this.#drain();
  }

  protected receive(bytes: Buffer): void {
    try {
      const chunk = readSnapshotChunk(new Reader(bytes, "SnapshotChunk"));
      const { limits } = this.options;
      this.#queueBytes += bytes.length;
      // A correct sender stays below this limit, because it waits for the written bytes.
      const max = limits.snapshotUnackedBytesMax + HEADERS_BYTES_MAX;
      if (this.#queueBytes > max) {
        throw new DkvError(
          "OVERLOADED",
          `The snapshot is ${this.#queueBytes} bytes ahead of the disk, at most ${max}`,
        );
      }
      this.#queue.push({ chunk, bytes: bytes.length });
    } catch (error) {
      return this.end(toDkvError(error));
    }
    if (!this.#draining) this.#drain();
  }

  /**
   * Handles all queued chunks. An {@linkcode AssertionError} is not caught, so that it stops the
   * node.
   */
  async #drain(): Promise<void> {
    this.#draining = true;
    try {
      while (!this.isEnded) {
        const next = this.#queue.shift();
        if (next === undefined) {
          if (!this.#inputEnded) break;
          throw new DkvError(
            "MALFORMED",
            `The snapshot ends early, after ${this.#receivedBytes} bytes`,
          );
        }
        await this.#handle(next.chunk);
        this.#queueBytes -= next.bytes;
        this.movedMs = performance.now();
      }
    } catch (error) {
      if (error instanceof AssertionError) throw error;
      this.end(toDkvError(error));
    } finally {
      this.#draining = false;
      if (this.isEnded) await this.#abortSink();
    }
  }

  async #handle(chunk: SnapshotChunk): Promise<void> {
    if ((chunk.type === "header") !== (this.#header === null)) {
      throw new DkvError(
        "MALFORMED",
        `The snapshot's ${chunk.type} is out of order`,
      );
    }
    if (chunk.type === "header") this.#open(chunk);
    else if (chunk.type === "data") await this.#take(chunk);
    else await this.#complete(chunk.sha256);
  }

  #open(header: SnapshotHeader): void {
    const { group, message } = header;
    if (message.type !== "snapshot") {
      throw new DkvError(
        "MALFORMED",
        `The header of a snapshot has the message ${message.type}`,
      );
    }
    if (!this.admit(header.hello)) return;
    this.open();
    this.#sink = this.#openSink(group, message.meta);
    this.#header = header;
    this.#write({ ...this.options.hello(), type: "welcome" });
  }

  async #take({ offset, data }: SnapshotData): Promise<void> {
    const bytes = this.#header?.bytes ?? 0;
    if (offset !== this.#receivedBytes || offset + data.length > bytes) {
      throw new DkvError(
        "MALFORMED",
        `The snapshot continues with ${data.length} bytes at ${offset}, ` +
          `but ${this.#receivedBytes} of ${bytes} bytes were received`,
      );
    }
    this.#hash.update(data);
    await this.#sink?.write(data);
    this.#receivedBytes += data.length;
    this.#write({ type: "written", bytes: this.#receivedBytes, done: false });
  }

  async #complete(sha256: Uint8Array): Promise<void> {
    const header = this.#header;
    assert(header !== null, "A transfer is completed after its header");
    if (this.#receivedBytes !== header.bytes) {
      throw new DkvError(
        "MALFORMED",
        `The snapshot ends after ${this.#receivedBytes} of ${header.bytes} bytes`,
      );
    }
    if (!this.#hash.digest().equals(sha256)) {
      throw new DkvError(
        "DATA_CORRUPT",
        `The snapshot of ${header.bytes} bytes fails its checksum`,
      );
    }
    this.#finishing = true;
    await this.#sink?.finish();
    this.#sink = null;
    const { hello, group, message } = header;
    const envelopes = [{ group, message }];
    this.options.onMessages(hello, { envelopes, position: 0 });
    this.#write({ type: "written", bytes: this.#receivedBytes, done: true });
    if (this.close(null)) this.call.end();
  }

  #write(reply: SnapshotReply): void {
    if (!this.isEnded) {
      this.call.write(encodeForPeer(writeSnapshotReply, reply));
    }
  }

  protected override close(error: DkvError | null): boolean {
    if (!super.close(error)) return false;
    this.#queue.length = 0;
    // Otherwise `#drain` aborts the sink, after the chunk that is being written.
    if (!this.#draining) this.#abortSink();
    return true;
  }

  async #abortSink(): Promise<void> {
    const sink = this.#sink;
    this.#sink = null;
    await sink?.abort();
  }
}
