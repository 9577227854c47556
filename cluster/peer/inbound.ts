/**
 * One stream that another node has opened to this node: checks the handshake, delivers the messages and
 * acknowledges them. {@linkcode Outbound} is the other end.
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import type * as grpc from "@grpc/grpc-js";
import { assert, DkvError, unreachable } from "../../base/errors.ts";
import {
  type Frame,
  type FrameReply,
  type Hello,
  type Messages,
  writeFrameReply,
} from "../../proto/generated/peer.ts";
import { decodeFrame, encodeForPeer } from "./frame.ts";
import type { NodeId } from "./handshake.ts";
import { type PeerLimits, refuse } from "./rpc.ts";

/** The accepting end of a call from another node. */
export type ServerCall = grpc.ServerDuplexStream<Buffer, Buffer>;

/** What the accepting end of a call needs for the handshake. */
export interface AcceptOptions {
  readonly limits: PeerLimits;
  /** How this node introduces itself. */
  readonly hello: () => Hello;
  /** A reason to refuse the other node, or null. */
  readonly refusalOf: (hello: Hello) => string | null;
}

/** How to make an {@linkcode Inbound}. */
export interface InboundOptions extends AcceptOptions {
  /** Called when both nodes have accepted each other. */
  readonly onOpen: (inbound: Inbound, hello: Hello) => void;
  readonly onMessages: (from: Hello, messages: Messages) => void;
  /** Called once. The error is null if the other node ended the stream. */
  readonly onEnd: (inbound: Inbound, error: DkvError | null) => void;
}

/** One accepted stream. The dialer is the node that opened it. */
export class Inbound {
  readonly #call: ServerCall;
  readonly #options: InboundOptions;
  /** Null until the dialer has been accepted. */
  #hello: Hello | null = null;
  #isOpen = false;
  /** The node id that the dialer claims to have. Only for the log. */
  #claimedId = "";
  #ended = false;
  /** Size of all delivered frames after the hello. */
  #bytes = 0;
  /** The value of `#bytes` in the last acknowledgement. */
  #acknowledgedBytes = 0;

  #unacknowledgedFrames = 0;
  /** When the last frame was received, as `performance.now()`. */
  #receivedMs = performance.now();

  constructor(call: ServerCall, options: InboundOptions) {
    this.#call = call;
    this.#options = options;
    call.on("data", (bytes: Buffer) => this.#receive(bytes));
    call.on("end", () => {
      this.#close(null);
      call.end();
    });
    call.on("cancelled", () => this.#close(null));
    call.on("error", () => this.#close(null));
  }

  /** The id of the dialer; null until it has been accepted. */
  get nodeId(): NodeId | null {
    return this.#hello?.nodeId ?? null;
  }

  /**
   * True once the dialer has accepted this node, too. It doesn't if it has dialed a wrong address.
   */
  get isOpen(): boolean {
    return this.#isOpen;
  }

  /** The id that the dialer claims to have; empty before its hello. */
  get claimedId(): string {
    return this.#claimedId;
  }

  /** The time since the last frame was received. */
  silentMs(nowMs: number): number {
    return nowMs - this.#receivedMs;
  }

  /** Resets the time without frames, because this process was paused. */
  resetSilence(nowMs: number): void {
    this.#receivedMs = nowMs;
  }

  /** Ends the stream and sends the error to the dialer. */
  end(error: DkvError): void {
    if (!this.#close(error)) return;
    refuse(this.#call, error);
  }

  #receive(bytes: Buffer): void {
    if (this.#ended) return;
    this.#receivedMs = performance.now();
    let frame: Frame;
    try {
      frame = decodeFrame(bytes);
      this.#checkFrame(frame);
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      return this.end(error);
    }
    // Outside of `try`: errors from here on are bugs in this node, not the dialer.
    this.#handle(frame);
    if (frame.type === "hello") return;
    this.#bytes += bytes.length;
    this.#acknowledge(frame.type === "ping");
  }

  #checkFrame(frame: Frame): void {
    if ((frame.type === "hello") === (this.#hello === null)) return;
    throw new DkvError(
      "MALFORMED",
      frame.type === "hello"
        ? "The stream has a second hello"
        : "The first frame of the stream is not a hello",
    );
  }

  #handle(frame: Frame): void {
    switch (frame.type) {
      case "hello":
        return this.#welcome(frame);
      case "messages":
        this.#open();
        assert(this.#hello !== null, "Messages are accepted after the hello");
        return this.#options.onMessages(this.#hello, frame);
      case "ping":
        return this.#open();
      case "goodbye":
        return this.end(new DkvError("IDENTITY_MISMATCH", frame.reason));
      default:
        unreachable(frame);
    }
  }

  #welcome(hello: Hello): void {
    this.#claimedId = hello.nodeId;
    const refusal = this.#options.refusalOf(hello);
    if (refusal !== null) {
      return this.end(new DkvError("IDENTITY_MISMATCH", refusal));
    }
    this.#hello = hello;
    this.#write({ ...this.#options.hello(), type: "welcome" });
  }

  #open(): void {
    if (this.#isOpen || this.#hello === null) return;
    this.#isOpen = true;
    this.#options.onOpen(this, this.#hello);
  }

  /**
   * Acknowledges pings immediately, and other frames only from time to time: two nodes exchange a
   * small frame for each log entry, and acknowledging each one would double the number of packets.
   */
  #acknowledge(isPing: boolean): void {
    if (this.#ended) return;
    this.#unacknowledgedFrames += 1;
    const unackedBytes = this.#bytes - this.#acknowledgedBytes;
    const { peerAcknowledgeBytes, peerAcknowledgeFrames } =
      this.#options.limits;
    if (
      !isPing && unackedBytes < peerAcknowledgeBytes &&
      this.#unacknowledgedFrames < peerAcknowledgeFrames
    ) return;
    this.#unacknowledgedFrames = 0;
    this.#acknowledgedBytes = this.#bytes;
    this.#write({ type: "acknowledge", bytes: this.#bytes });
  }

  #write(reply: FrameReply): void {
    this.#call.write(encodeForPeer(writeFrameReply, reply));
  }

  /** Returns false if the stream was already closed. */
  #close(error: DkvError | null): boolean {
    if (this.#ended) return false;
    this.#ended = true;
    this.#options.onEnd(this, error);
    return true;
  }
}
