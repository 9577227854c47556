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
 *                                     ◄── written bytes    (repeated, as a sign of life)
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
import type { IncomingSnapshot } from "../../base/files.ts";
import { AssertionError, DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { Reader } from "../../base/protobuf.ts";
import {
  type Hello,
  readSnapshotChunk,
  readSnapshotReply,
  type SnapshotChunk,
  type SnapshotData,
  type SnapshotHeader,
  type SnapshotMeta,
  type SnapshotReply,
  writeSnapshotChunk,
  writeSnapshotReply,
} from "../../proto/generated/peer.ts";
import { encodeForPeer, type SnapshotMessage } from "./frame.ts";
import { type Dial, type PeerLimits, toDkvError } from "./rpc.ts";
import {
  AcceptedCall,
  type AcceptOptions,
  type ServerCall,
} from "./inbound.ts";

/** How much larger the encoded chunks in flight can be than their data. */
const HEADERS_BYTES_MAX = 64 * 1024;

/** How many signs of life a receiver sends within `snapshotFinishMsMax`. */
const SIGNS_OF_LIFE = 12;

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

/** What a {@linkcode SnapshotSender} needs from its node. */
export interface SnapshotSenderOptions {
  readonly limits: PeerLimits;
  /** Returns the hello with which this node introduces itself. */
  readonly hello: () => Hello;
  /** Returns a reason to refuse the node that has answered the call, or null. */
  readonly refusalOf: (welcome: Hello) => string | null;
}

/** What a {@linkcode SnapshotReceiver} needs from its node. */
export interface SnapshotReceiverOptions extends AcceptOptions {
  /** Opens the file for an incoming snapshot. Throws a {@linkcode DkvError} to refuse it. */
  readonly snapshotSink: (
    group: string,
    meta: SnapshotMeta,
  ) => IncomingSnapshot;
}

/** The sender of one snapshot. */
export class SnapshotSender {
  readonly #snapshot: SnapshotSource;
  readonly #options: SnapshotSenderOptions;
  readonly #dial: Dial;
  /** Settles when the transfer ends, even if its source hangs. */
  readonly #result = Promise.withResolvers<void>();
  /** Resolves with the next reply, and is then replaced. */
  #reply = Promise.withResolvers<void>();
  #timer: ReturnType<typeof setTimeout> | undefined;
  #state: "dialing" | "sending" | "sent" = "dialing";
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
   * Resolves when the receiver has stored the snapshot and delivered its message.
   *
   * @throws {DkvError} `DEADLINE_EXCEEDED` without progress for `snapshotStallMsMax`;
   *   `UNREACHABLE`; `IDENTITY_MISMATCH`; or the receiver's error.
   */
  async run(): Promise<void> {
    const { call, ended, close } = this.#dial;
    call.on("data", this.#receive);
    ended.then(this.cancel);
    this.#expectReply(this.#options.limits.snapshotStallMsMax);
    this.#send().catch(this.cancel);
    try {
      await this.#result.promise;
    } finally {
      call.off("data", this.#receive);
      clearTimeout(this.#timer);
      await close();
    }
  }

  async #send(): Promise<void> {
    const { group, message, bytes, source } = this.#snapshot;
    const { limits, hello } = this.#options;
    this.#write({ type: "header", hello: hello(), group, message, bytes });
    await this.#until(() => this.#state === "sending");
    const hash = createHash("sha256");
    for await (const piece of source) {
      hash.update(piece);
      for (let at = 0; at < piece.length; at += LIMITS.snapshotChunkBytes) {
        const data = piece.subarray(at, at + LIMITS.snapshotChunkBytes);
        const endBytes = this.#sentBytes + data.length;
        await this.#until(() =>
          endBytes - this.#writtenBytes <= limits.snapshotUnackedBytesMax
        );
        this.#write({ type: "data", offset: this.#sentBytes, data });
        this.#sentBytes = endBytes;
      }
    }
    // The sender doesn't check that the source had the announced size: the receiver does.
    this.#write({ type: "end", sha256: hash.digest() });
    this.#state = "sent";
  }

  #write(chunk: SnapshotChunk): void {
    this.#dial.call.write(encodeForPeer(writeSnapshotChunk, chunk));
  }

  readonly #receive = (bytes: Buffer): void => {
    const { snapshotStallMsMax, snapshotFinishMsMax } = this.#options.limits;
    try {
      this.#take(readSnapshotReply(new Reader(bytes, "SnapshotReply")));
    } catch (error) {
      return this.cancel(error);
    }
    const isWritten = this.#writtenBytes === this.#snapshot.bytes;
    this.#expectReply(isWritten ? snapshotFinishMsMax : snapshotStallMsMax);
    this.#reply.resolve();
    this.#reply = Promise.withResolvers();
  };

  #take(reply: SnapshotReply): void {
    if (reply.type === "welcome") {
      const refusal = this.#options.refusalOf(reply);
      if (refusal !== null) throw new DkvError("IDENTITY_MISMATCH", refusal);
      if (this.#state === "dialing") this.#state = "sending";
      return;
    }
    if (reply.bytes < this.#writtenBytes || reply.bytes > this.#sentBytes) {
      throw new DkvError(
        "MALFORMED",
        `The receiver reports ${reply.bytes} written bytes, after ${this.#writtenBytes} of ${this.#sentBytes}`,
      );
    }
    this.#writtenBytes = reply.bytes;
    if (reply.done && this.#state === "sent") this.#result.resolve();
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

  #expectReply(msMax: number): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => {
      const text = `The snapshot made no progress for ${msMax} ms: ` +
        `${this.#writtenBytes} of ${this.#snapshot.bytes} bytes are written`;
      this.cancel(new DkvError("DEADLINE_EXCEEDED", text));
    }, msMax);
  }
}

/** The receiver of one snapshot. It delivers the snapshot's message once the snapshot is stored. */
export class SnapshotReceiver extends AcceptedCall {
  readonly #openSink: SnapshotReceiverOptions["snapshotSink"];
  readonly #hash = createHash("sha256");
  /** Resolves when all chunks so far are handled. */
  #handled: Promise<void> = Promise.resolve();
  /** Encoded size of the chunks that are not handled yet. */
  #queueBytes = 0;
  #header: SnapshotHeader | null = null;
  /** Null before the header, and after the sink has finished. */
  #sink: IncomingSnapshot | null = null;
  #receivedBytes = 0;
  /**
   * True while the sink verifies and stores the complete snapshot. The receiver sets no time limit
   * for that step, which takes longer the larger the snapshot is.
   */
  #finishing = false;
  /** Sends the signs of life while the sink finishes. */
  #signsOfLife: ReturnType<typeof setInterval> | undefined;

  constructor(call: ServerCall, options: SnapshotReceiverOptions) {
    super(call, options);
    this.#openSink = options.snapshotSink;
  }

  get silenceMsMax(): number {
    return this.#finishing ? Infinity : this.options.limits.snapshotStallMsMax;
  }

  protected onInputEnd(): void {
    this.#enqueue(() => {
      throw malformed(`ends early, after ${this.#receivedBytes} bytes`);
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
      else if (chunk.type === "data") await this.#take(chunk);
      else await this.#complete(chunk.sha256);
      this.#queueBytes -= bytes.length;
      this.movedMs = performance.now();
    });
  }

  /**
   * Runs a step after the earlier ones. An {@linkcode AssertionError} is not caught, so that it
   * stops the node.
   */
  #enqueue(step: () => Promise<void>): void {
    this.#handled = this.#handled
      .then(() => this.isEnded ? undefined : step())
      .catch((error) => {
        if (error instanceof AssertionError) throw error;
        this.end(toDkvError(error));
      });
  }

  #open(header: SnapshotHeader): void {
    const { group, message } = header;
    if (message.type !== "snapshot") {
      throw malformed(`has the message ${message.type} in its header`);
    }
    if (!this.admit(header.hello)) return;
    this.open();
    this.#sink = this.#openSink(group, message.meta);
    this.#header = header;
    this.#write({ ...this.options.hello(), type: "welcome" });
  }

  async #take({ offset, data }: SnapshotData): Promise<void> {
    const { bytes } = this.#header!;
    if (offset !== this.#receivedBytes || offset + data.length > bytes) {
      throw malformed(
        `continues with ${data.length} bytes at ${offset}, ` +
          `but ${this.#receivedBytes} of ${bytes} bytes were received`,
      );
    }
    this.#hash.update(data);
    await this.#sink?.write(data);
    this.#receivedBytes += data.length;
    this.#write({ type: "written", bytes: this.#receivedBytes, done: false });
  }

  async #complete(sha256: Uint8Array): Promise<void> {
    const { hello, group, message, bytes } = this.#header!;
    if (this.#receivedBytes !== bytes) {
      throw malformed(`ends after ${this.#receivedBytes} of ${bytes} bytes`);
    }
    if (!this.#hash.digest().equals(sha256)) {
      const text = `The snapshot of ${bytes} bytes fails its checksum`;
      throw new DkvError("DATA_CORRUPT", text);
    }
    await this.#finish();
    const envelopes = [{ group, message }];
    this.options.onMessages(hello, { envelopes, position: 0 });
    this.#write({ type: "written", bytes: this.#receivedBytes, done: true });
    if (this.close(null)) this.call.end();
  }

  /**
   * Lets the sink verify and store the snapshot. Millions of keys take minutes to load. Without
   * signs of life, the sender would give up meanwhile, and send the whole snapshot again.
   */
  async #finish(): Promise<void> {
    this.#finishing = true;
    const bytes = this.#receivedBytes;
    this.#signsOfLife = setInterval(
      () => this.#write({ type: "written", bytes, done: false }),
      this.options.limits.snapshotFinishMsMax / SIGNS_OF_LIFE,
    );
    try {
      await this.#sink?.finish();
    } finally {
      clearInterval(this.#signsOfLife);
    }
    this.#sink = null;
  }

  #write(reply: SnapshotReply): void {
    if (!this.isEnded) {
      this.call.write(encodeForPeer(writeSnapshotReply, reply));
    }
  }

  protected override close(error: DkvError | null): boolean {
    if (!super.close(error)) return false;
    // A node that fails drops the sink's work, so `finish` never returns. The timer would then keep
    // a program alive that has embedded the node.
    clearInterval(this.#signsOfLife);
    // Abort the sink only after the chunk that is being written, so that the two don't overlap.
    this.#handled.then(() => this.#sink?.abort());
    return true;
  }
}

function malformed(how: string): DkvError {
  return new DkvError("MALFORMED", `The snapshot ${how}`);
}
