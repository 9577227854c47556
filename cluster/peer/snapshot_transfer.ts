/**
 * Transfers a snapshot from one node to another, in an `InstallSnapshot` call:
 * {@linkcode SnapshotSender} is the sender, {@linkcode SnapshotReceiver} the receiver.
 *
 * ```text
 * header: hello, id, message, size ─────►
 *                                     ◄── welcome          (or an error that ends the call)
 *                                     ◄── written bytes    (what earlier calls have brought)
 * data from there on, with checksums ───►  sink.write
 *                                     ◄── written bytes    (at most 4 MiB are in flight)
 * ```
 *
 * With the hello and the welcome, the nodes introduce themselves (`handshake.ts`). The _sink_
 * writes the receiver's file. A call only moves bytes. `../snapshots/outgoing.ts` decides whether
 * another call follows.
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import { crc32 } from "node:zlib";
import { AssertionError, DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { Reader } from "../../base/encoding/protobuf.ts";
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
import {
  encodeForPeer,
  type SnapshotDescription,
  type SnapshotSink,
} from "./frame.ts";
import {
  type Dial,
  type PeerLimits,
  type PeerTraffic,
  toDkvError,
} from "./rpc.ts";
import {
  AcceptedCall,
  type AcceptOptions,
  type InboundCall,
} from "./inbound.ts";

/** How much larger the encoded chunks in flight can be than their data. */
const HEADERS_BYTES_MAX = 64 * 1024;

/** A snapshot to send. */
export interface SnapshotSource extends SnapshotDescription {
  /** The content from `offset` on, in pieces of any size. It is read only as fast as it is sent. */
  readonly read: (offset: number) => AsyncIterable<Uint8Array>;
  /** Ends the call. */
  readonly signal?: AbortSignal;
}

/** What a {@linkcode SnapshotSender} needs from its node. */
export interface SnapshotSenderOptions {
  readonly limits: PeerLimits;
  /** Returns the hello with which this node introduces itself. */
  readonly hello: () => Hello;
  /** Returns a reason to refuse the node that has answered the call, or null. */
  readonly refusalOf: (welcome: Hello) => string | null;
  readonly traffic: PeerTraffic;
}

/** What a {@linkcode SnapshotReceiver} needs from its node. */
export interface SnapshotReceiverOptions extends AcceptOptions {
  /** Opens the file for an incoming snapshot. Throws a {@linkcode DkvError} to refuse it. */
  readonly snapshotSink: (
    from: Hello,
    snapshot: SnapshotDescription,
  ) => SnapshotSink;
}

/** The sending end of one call. */
export class SnapshotSender {
  readonly #snapshot: SnapshotSource;
  readonly #options: SnapshotSenderOptions;
  readonly #dial: Dial;
  /** Settles when the transfer ends, even if its source hangs. */
  readonly #result = Promise.withResolvers<void>();
  /** Resolves with the next reply, and is then replaced. */
  #reply = Promise.withResolvers<void>();
  #timer: ReturnType<typeof setTimeout> | undefined;
  #state: "dialing" | "welcomed" | "sending" = "dialing";
  #sentBytes = 0;
  /** How many bytes the receiver has written, according to its last reply. */
  #writtenBytes = 0;

  constructor(
    dial: Dial,
    snapshot: SnapshotSource,
    options: SnapshotSenderOptions,
  ) {
    this.#dial = dial;
    this.#snapshot = snapshot;
    this.#options = options;
  }

  /** Makes {@linkcode run} fail. */
  readonly cancel = this.#result.reject;

  /**
   * Resolves when the receiver has written the whole snapshot.
   *
   * @throws {DkvError} `DEADLINE_EXCEEDED` without progress for `snapshotStallMsMax`;
   *   `UNREACHABLE`; `IDENTITY_MISMATCH`; or the receiver's error.
   */
  async run(): Promise<void> {
    const { call, ended, close } = this.#dial;
    call.on("data", this.#receive);
    ended.then(this.cancel);
    this.#snapshot.signal?.addEventListener(
      "abort",
      () => this.cancel(new DkvError("CANCELLED", "The snapshot was given up")),
    );
    this.#expectReply();
    this.#send().then(this.#result.resolve, this.cancel);
    try {
      await this.#result.promise;
    } finally {
      call.off("data", this.#receive);
      clearTimeout(this.#timer);
      await close();
    }
  }

  async #send(): Promise<void> {
    const { id, group, message, bytes, read } = this.#snapshot;
    const { limits, hello } = this.#options;
    this.#write({ type: "header", hello: hello(), id, group, message, bytes });
    await this.#until(() => this.#state === "sending");
    for await (const piece of read(this.#sentBytes)) {
      for (let at = 0; at < piece.length; at += LIMITS.snapshotChunkBytes) {
        const data = piece.subarray(at, at + LIMITS.snapshotChunkBytes);
        const endBytes = this.#sentBytes + data.length;
        await this.#until(() =>
          endBytes - this.#writtenBytes <= limits.snapshotUnackedBytesMax
        );
        const checksum = crc32(data);
        this.#write({ type: "data", offset: this.#sentBytes, data, checksum });
        this.#sentBytes = endBytes;
      }
    }
    if (this.#sentBytes !== bytes) {
      throw malformed(`has ${this.#sentBytes} bytes, not ${bytes}`);
    }
    await this.#until(() => this.#writtenBytes === bytes);
  }

  #write(chunk: SnapshotChunk): void {
    const bytes = encodeForPeer(writeSnapshotChunk, chunk);
    this.#options.traffic.sentBytes += bytes.length;
    this.#dial.call.write(bytes);
  }

  readonly #receive = (bytes: Buffer): void => {
    try {
      this.#take(readSnapshotReply(new Reader(bytes, "SnapshotReply")));
    } catch (error) {
      return this.cancel(error);
    }
    this.#expectReply();
    this.#reply.resolve();
    this.#reply = Promise.withResolvers();
  };

  #take(reply: SnapshotReply): void {
    if (reply.type === "welcome") {
      const refusal = this.#options.refusalOf(reply);
      if (refusal !== null) throw new DkvError("IDENTITY_MISMATCH", refusal);
      if (this.#state === "dialing") this.#state = "welcomed";
      return;
    }
    if (this.#state === "welcomed") {
      this.#state = "sending";
      this.#sentBytes = Math.min(reply.bytes, this.#snapshot.bytes);
    }
    if (reply.bytes < this.#writtenBytes || reply.bytes > this.#sentBytes) {
      throw new DkvError(
        "MALFORMED",
        `The receiver reports ${reply.bytes} written bytes, after ${this.#writtenBytes} of ${this.#sentBytes}`,
      );
    }
    this.#writtenBytes = reply.bytes;
  }

  /**
   * Waits for replies of the receiver until `holds` returns true. If the transfer has failed, it
   * throws even if `holds` is already true, so that the sender stops reading its source.
   */
  async #until(holds: () => boolean): Promise<void> {
    do await Promise.race([
      this.#result.promise,
      holds() || this.#reply.promise,
    ]); while (!holds());
  }

  #expectReply(): void {
    const msMax = this.#options.limits.snapshotStallMsMax +
      (this.#state === "dialing" ? this.#dial.lookupMs : 0);
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => {
      const { bytes } = this.#snapshot;
      this.cancel(stalled(msMax, { writtenBytes: this.#writtenBytes, bytes }));
    }, msMax);
  }
}

/** The receiving end of one call. The sender ends the call. */
export class SnapshotReceiver extends AcceptedCall {
  readonly #openSink: SnapshotReceiverOptions["snapshotSink"];
  /** Resolves when all chunks so far are handled. */
  #handled: Promise<void> = Promise.resolve();
  /** Encoded size of the chunks that are not handled yet. */
  #queueBytes = 0;
  #header: SnapshotHeader | null = null;
  /** Null before the header. */
  #sink: SnapshotSink | null = null;
  #receivedBytes = 0;

  constructor(call: InboundCall, options: SnapshotReceiverOptions) {
    super(call, options);
    this.#openSink = options.snapshotSink;
  }

  get silenceMsMax(): number {
    return this.options.limits.snapshotStallMsMax;
  }

  override silenceError(silentMs: number): DkvError {
    if (this.#header === null) return super.silenceError(silentMs);
    const { bytes } = this.#header;
    const writtenBytes = this.#receivedBytes;
    return stalled(this.silenceMsMax, { writtenBytes, bytes });
  }

  protected onInputEnd(): void {
    this.#enqueue(() => {
      if (this.#receivedBytes !== this.#header?.bytes) {
        throw malformed(`ends early, after ${this.#receivedBytes} bytes`);
      }
      this.close(null);
      this.call.end();
    });
  }

  protected receive(bytes: Buffer): void {
    this.#queueBytes += bytes.length;
    // A correct sender stays below this limit, because it pauses until this node reports how many
    // bytes it has written.
    const max = this.options.limits.snapshotUnackedBytesMax + HEADERS_BYTES_MAX;
    if (this.#queueBytes > max) {
      const text =
        `The snapshot is ${this.#queueBytes} bytes ahead of the disk, at most ${max}`;
      return this.end(new DkvError("OVERLOADED", text));
    }
    this.#enqueue(async () => {
      const chunk = readSnapshotChunk(new Reader(bytes, "SnapshotChunk"));
      if ((chunk.type === "header") !== (this.#header === null)) {
        throw malformed(`has its ${chunk.type} out of order`);
      }
      if (chunk.type === "header") this.#open(chunk);
      else await this.#take(chunk);
      this.#queueBytes -= bytes.length;
      this.movedMs = performance.now();
    });
  }

  /**
   * Runs a step after the earlier ones. An {@linkcode AssertionError} is not caught, so that it
   * stops the node.
   */
  #enqueue(step: () => Promise<void> | void): void {
    this.#handled = this.#handled
      .then(() => this.isEnded ? undefined : step())
      .catch((error) => {
        if (error instanceof AssertionError) throw error;
        this.end(toDkvError(error));
      });
  }

  #open(header: SnapshotHeader): void {
    const { hello, id, group, message, bytes } = header;
    if (message.type !== "snapshot") {
      throw malformed(`has the message ${message.type} in its header`);
    }
    if (!this.admit(hello)) return;
    // This ends the sender's previous call, which must write nothing after the sink's offset.
    this.open();
    this.#sink = this.#openSink(hello, { id, group, message, bytes });
    this.#receivedBytes = this.#sink.offset;
    this.#header = header;
    this.#write({ ...this.options.hello(), type: "welcome" });
    this.#write({ type: "written", bytes: this.#receivedBytes });
  }

  async #take({ offset, data, checksum }: SnapshotData): Promise<void> {
    const { bytes } = this.#header!;
    if (offset !== this.#receivedBytes || offset + data.length > bytes) {
      throw malformed(
        `continues with ${data.length} bytes at ${offset}, ` +
          `but ${this.#receivedBytes} of ${bytes} bytes were received`,
      );
    }
    if (crc32(data) !== checksum) {
      const text = `The bytes of the snapshot at ${offset} fail their checksum`;
      throw new DkvError("DATA_CORRUPT", text);
    }
    await new Promise<void>((resolve, reject) =>
      this.#sink!.write(data, (error) => error ? reject(error) : resolve())
    );
    this.#receivedBytes += data.length;
    this.#write({ type: "written", bytes: this.#receivedBytes });
  }

  #write(reply: SnapshotReply): void {
    if (!this.isEnded) {
      this.call.write(encodeForPeer(writeSnapshotReply, reply));
    }
  }
}

/**
 * Both ends of a call have the same time limit, so either end may notice a stall first. Both ends
 * report this error, because otherwise the sender's error would depend on the delay of a reply.
 */
function stalled(
  msMax: number,
  { writtenBytes, bytes }: { writtenBytes: number; bytes: number },
): DkvError {
  const text = `The snapshot made no progress for ${msMax} ms: ` +
    `${writtenBytes} of ${bytes} bytes are written`;
  return new DkvError("DEADLINE_EXCEEDED", text);
}

function malformed(how: string): DkvError {
  return new DkvError("MALFORMED", `The snapshot ${how}`);
}
