/**
 * The outgoing connection to one other node: connects, sends messages, limits what is in flight,
 * and reconnects when the other node stops responding.
 *
 * ```text
 *            dial                 welcome, and no refusal
 * waiting ─────────► dialing ─────────────────────────────► open
 *    ▲                  │                                     │
 *    └──────────────────┴──── call ended, no response ────────┘
 * ```
 *
 * On Deno 2.9.3, a write of grpc-js completes even if the other side doesn't read. So the receiver
 * acknowledges bytes, and this class limits the bytes in flight.
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import type * as grpc from "@grpc/grpc-js";

import { assert, DkvError } from "../../base/errors.ts";
import { Histogram, NETWORK_BOUNDS_S } from "../../base/metrics.ts";
import { Reader } from "../../base/protobuf.ts";
import {
  type Envelope,
  type Frame,
  type Hello,
  type Message,
  readFrameReply,
} from "../../proto/generated/peer.ts";
import { encodeFrame, messageBytes } from "./frame.ts";
import type { PeerCredentials } from "../../base/tls/peer_credentials.ts";
import type { NodeId } from "./handshake.ts";
import {
  type Dial,
  dial,
  errorOf,
  type LogFunction,
  type PeerLimits,
} from "./rpc.ts";

/** How to make an {@linkcode Outbound}. */
export interface OutboundOptions {
  readonly nodeId: NodeId;
  /** `host:port`. {@linkcode Outbound.moveTo} changes it. */
  readonly address: string;
  readonly limits: PeerLimits;
  readonly credentials: PeerCredentials;
  readonly log: LogFunction;
  /** How this node introduces itself. */
  readonly hello: () => Hello;
  /** How far the journal of this node has come. */
  readonly position: () => number;
  readonly clusterVersion: () => number;
  /** A reason to refuse the node that responded, or null. */
  readonly refusalOf: (welcome: Hello) => string | null;
  /**
   * Called when messages were dropped, or may have been lost in flight. Never called from within
   * `send`.
   */
  readonly onUnreachable: () => void;
}

/** One attempt to connect, and the connection that results from it. */
interface Attempt {
  readonly dial: Dial;
  readonly startedMs: number;
  /** Set once this node has sent a goodbye and is waiting for the other one to end the call. */
  leaving: DkvError | null;
  /** Resolves when gRPC reports the end of the call. */
  readonly ended: PromiseWithResolvers<void>;
}

/** A frame that is not acknowledged yet. */
interface SentFrame {
  /** The value of `#sentBytes` after this frame. */
  readonly endBytes: number;
  readonly messages: number;
  /** For a ping: when it was sent, as `performance.now()`. Otherwise 0. */
  readonly pingMs: number;
}

/** The connection to one other node. */
export class Outbound {
  /** The time from each ping to its acknowledgement, in seconds. */
  readonly roundTrips = new Histogram(NETWORK_BOUNDS_S);
  /** The number of messages that were not sent. */
  dropped = 0;
  /** Why the last attempt ended, if one of the nodes refused the other; otherwise null. */
  refusal: string | null = null;
  /** The address that was dialed last, as `host:port`. */
  dialed: string;
  readonly #options: OutboundOptions;
  /** The configured address. */
  #address: string;
  /**
   * The address that the node has reported, if it is new. It is dialed alternately with `#address`.
   */
  #reported: string;
  #isReportedNext = false;
  /**
   * The address that the node reported when it was last reached at `#address`. The two may differ
   * permanently, so the same report is ignored from then on.
   */
  #knownReport = "";
  #state: "waiting" | "dialing" | "open" | "stopped" = "waiting";
  /** Null while waiting or stopped. */
  #attempt: Attempt | null = null;
  #timer: ReturnType<typeof setTimeout> | undefined;
  /** Failed attempts since the connection was last open. */
  #failures = 0;
  /** When the connection was lost, as `performance.now()`. */
  #disconnectedMs = 0;
  /** The last failure that was logged. The same failure is not logged again. */
  #reason = "";

  /** Messages for the next {@linkcode flush}. Empty unless open. */
  #queue: Envelope[] = [];
  #queueBytes = 0;
  /** In the order in which they were sent. */
  readonly #inFlight: SentFrame[] = [];
  #inFlightMessages = 0;
  /** Size of all frames after the hello. */
  #sentBytes = 0;
  #acknowledgedBytes = 0;
  /** True if a message has been dropped since the last flush. */
  #dropped = false;

  /** When the other node last responded, as `performance.now()`. */
  #receivedMs = 0;

  constructor(options: OutboundOptions) {
    this.#options = options;
    this.#address = options.address;
    this.#reported = options.address;
    this.dialed = options.address;
  }

  /** True while messages can be sent. */
  get open(): boolean {
    return this.#state === "open";
  }

  /** False as soon as the response to a ping is overdue, which is long before the connection ends. */
  get isResponsive(): boolean {
    const silentMs = performance.now() - this.#receivedMs;
    return this.open && silentMs < 1.5 * this.#options.limits.peerPingMs;
  }

  /** Bytes that are sent or queued, and not acknowledged. */
  get unackedBytes(): number {
    return this.#sentBytes - this.#acknowledgedBytes + this.#queueBytes;
  }

  /** Starts to connect. */
  start(): void {
    this.#disconnectedMs = performance.now();
    this.#dial();
  }

  /**
   * Queues a message for the next flush. Drops it if the node is not connected or too far behind.
   */
  send(group: string, message: Message): void {
    const bytes = messageBytes(message);
    const { limits } = this.#options;
    assert(
      bytes <= limits.peerFrameBytesMax,
      () =>
        `Message is too large: ${bytes} bytes, at most ${limits.peerFrameBytesMax}`,
    );
    if (this.#state !== "open" || !this.#hasRoom(bytes)) {
      this.#dropped = true;
      this.dropped++;
      return;
    }
    this.#queue.push({ group, message });
    this.#queueBytes += bytes;
  }

  /** Sends the queue. Calls `onUnreachable` if a message was dropped since the last flush. */
  flush(): void {
    const queue = this.#queue;
    if (queue.length > 0) {
      this.#queue = [];
      this.#queueBytes = 0;
      let start = 0;
      let bytes = 0;
      for (const [i, { message }] of queue.entries()) {
        const size = messageBytes(message);
        if (i > start && bytes + size > this.#options.limits.peerFrameBytes) {
          this.#sendMessages(queue.slice(start, i));
          start = i;
          bytes = 0;
        }
        bytes += size;
      }
      this.#sendMessages(start === 0 ? queue : queue.slice(start));
    }
    if (this.#dropped) {
      this.#dropped = false;
      if (this.#state !== "stopped") this.#options.onUnreachable();
    }
  }

  /**
   * Connects immediately, because the other node has just connected to this node.
   *
   * @param reported The address that it has reported.
   */
  retryNow(reported = this.#address): void {
    this.#reported = reported === this.#knownReport ? this.#address : reported;
    this.#isReportedNext = false;
    if (this.#state !== "waiting") return;
    this.#failures = 0;
    this.#dial();
  }

  /** Changes the address. An open connection is kept until it ends. */
  moveTo(address: string): void {
    if (address === this.#address) return;
    this.#address = address;
    this.#knownReport = "";
    const attempt = this.#attempt;
    if (this.#state === "dialing" && attempt !== null) {
      this.#lose(attempt, new DkvError("UNREACHABLE", "its address changed"));
    }
    this.retryNow();
  }

  /** Sends a ping, and ends the connection after a timeout. Called every `peerPingMs`. */
  tick({ wasPaused }: { wasPaused: boolean }): void {
    const now = performance.now();
    const { limits } = this.#options;
    // If this process was paused, responses may be waiting in the socket.
    if (wasPaused) this.#receivedMs = now;
    const attempt = this.#attempt;
    if (attempt === null) return;
    if (this.#state === "open") {
      const silentMs = now - this.#receivedMs;
      if (silentMs > limits.peerSilenceMsMax) {
        this.#lose(attempt, unreachableAfter("no response", silentMs));
      } else {
        this.#write(attempt, { type: "ping" });
      }
    } else if (now - attempt.startedMs > limits.peerHandshakeMsMax) {
      const ms = now - attempt.startedMs;
      this.#lose(
        attempt,
        attempt.leaving ?? unreachableAfter("no handshake", ms),
      );
    }
  }

  /** Ends the connection permanently. Resolves when gRPC reports the end of the call. */
  async stop(): Promise<void> {
    this.#state = "stopped";
    clearTimeout(this.#timer);
    this.#discard();
    const attempt = this.#attempt;
    this.#attempt = null;
    if (attempt === null) return;
    attempt.dial.close();
    await attempt.ended.promise;
  }

  #hasRoom(bytes: number): boolean {
    const { limits } = this.#options;
    const messages = this.#inFlightMessages + this.#queue.length;
    // A message that exceeds the limit is sent if nothing else is in flight.
    if (messages === 0) return true;
    return messages < limits.peerQueueMessagesMax &&
      this.unackedBytes + bytes <= limits.peerUnackedBytesMax;
  }

  #sendMessages(envelopes: readonly Envelope[]): void {
    assert(this.#attempt !== null, "Messages are queued only while connected");
    this.#write(this.#attempt, {
      type: "messages",
      envelopes,
      position: this.#options.position(),
      clusterVersion: this.#options.clusterVersion(),
      wallMs: Date.now(),
    });
    this.#inFlightMessages += envelopes.length;
  }

  /** Writes a frame that is acknowledged, which the hello and the goodbye are not. */
  #write(attempt: Attempt, frame: Frame): void {
    const bytes = encodeFrame(frame);
    this.#sentBytes += bytes.length;
    this.#inFlight.push({
      endBytes: this.#sentBytes,
      messages: frame.type === "messages" ? frame.envelopes.length : 0,
      pingMs: frame.type === "ping" ? performance.now() : 0,
    });
    attempt.dial.call.write(bytes);
  }

  #dial(): void {
    clearTimeout(this.#timer);
    this.#state = "dialing";
    const { nodeId, limits, hello } = this.#options;
    const credentials = this.#options.credentials.to(nodeId);
    this.dialed = this.#isReportedNext ? this.#reported : this.#address;
    this.#isReportedNext = !this.#isReportedNext;
    const attempt: Attempt = {
      dial: dial(this.dialed, { method: "Exchange", limits, credentials }),
      startedMs: performance.now(),
      leaving: null,
      ended: Promise.withResolvers(),
    };
    this.#attempt = attempt;
    const { call } = attempt.dial;
    call.on("data", (bytes: Buffer) => this.#receive(attempt, bytes));
    call.on("status", (status: grpc.StatusObject) => {
      attempt.ended.resolve();
      this.#lose(attempt, attempt.leaving ?? errorOf(status));
    });
    call.write(encodeFrame({ ...hello(), type: "hello" }));
  }

  #receive(attempt: Attempt, bytes: Buffer): void {
    if (attempt !== this.#attempt || attempt.leaving !== null) return;
    try {
      const reply = readFrameReply(new Reader(bytes, "FrameReply"));
      if (this.#state === "dialing") {
        if (reply.type !== "welcome") {
          throw new DkvError("MALFORMED", "it sent no welcome");
        }
        return this.#welcome(attempt, reply);
      }
      if (reply.type !== "acknowledge") {
        throw new DkvError("MALFORMED", "it sent a second welcome");
      }
      this.#acknowledge(reply.bytes);
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      this.#lose(attempt, error);
    }
  }

  #welcome(attempt: Attempt, welcome: Hello): void {
    const { nodeId, refusalOf, log } = this.#options;
    const refusal = refusalOf(welcome);
    if (refusal !== null) {
      // The other node has accepted the connection. It logs the reason and ends the call.
      attempt.leaving = new DkvError("IDENTITY_MISMATCH", refusal);
      const { call } = attempt.dial;
      call.write(encodeFrame({ type: "goodbye", reason: refusal }));
      call.end();
      return;
    }
    this.#state = "open";
    if (this.dialed === this.#address) this.#knownReport = welcome.address;
    this.#failures = 0;
    this.#reason = "";
    this.refusal = null;
    this.#receivedMs = performance.now();
    // Tells the other node that this node has accepted it.
    this.#write(attempt, { type: "ping" });
    log("info", `connected to ${nodeId}`, {
      address: this.dialed,
      version: welcome.softwareVersion,
    });
  }

  #acknowledge(bytes: number): void {
    if (bytes < this.#acknowledgedBytes || bytes > this.#sentBytes) {
      throw new DkvError(
        "MALFORMED",
        `it acknowledged ${bytes} bytes, after ${this.#acknowledgedBytes} of ${this.#sentBytes}`,
      );
    }
    this.#receivedMs = performance.now();
    this.#acknowledgedBytes = bytes;
    let done = 0;
    for (const frame of this.#inFlight) {
      if (frame.endBytes > bytes) break;
      this.#inFlightMessages -= frame.messages;
      if (frame.pingMs > 0) {
        this.roundTrips.observe((this.#receivedMs - frame.pingMs) / 1000);
      }
      done++;
    }
    if (done > 0) this.#inFlight.splice(0, done);
  }

  /**
   * Ends an attempt or its connection, if it is the current one, and schedules the next attempt.
   */
  #lose(attempt: Attempt, error: DkvError): void {
    if (attempt !== this.#attempt) return;
    const wasOpen = this.#state === "open";
    this.#attempt = null;
    this.#state = "waiting";
    this.#discard();
    attempt.dial.close();
    const isRefusal = error.code === "IDENTITY_MISMATCH";
    this.refusal = isRefusal ? error.message : null;
    this.#report(error, wasOpen);
    const { limits, onUnreachable } = this.#options;
    const ceiling = Math.min(
      limits.peerBackoffMsMax,
      limits.peerBackoffMsMin * 2 ** Math.min(this.#failures, 30),
    );
    this.#failures++;
    // Half of the time is random, so that nodes that lost each other don't dial at the same moment.
    const waitMs = ceiling * (0.5 + Math.random() / 2);
    this.#timer = setTimeout(() => this.#dial(), waitMs);
    if (wasOpen) onUnreachable();
  }

  /** Discards the state of the connection. */
  #discard(): void {
    this.#queue = [];
    this.#queueBytes = 0;
    this.#inFlight.length = 0;
    this.#inFlightMessages = 0;
    this.#sentBytes = 0;
    this.#acknowledgedBytes = 0;
  }

  #report(error: DkvError, wasOpen: boolean): void {
    const { nodeId, limits, log } = this.#options;
    const fields = { address: this.dialed, code: error.code };
    const isRefusal = error.code === "IDENTITY_MISMATCH";
    const now = performance.now();
    if (wasOpen) {
      this.#disconnectedMs = now;
      if (error.code === "SHUTTING_DOWN") {
        return log("info", `${nodeId} is shutting down`, {});
      }
      return log(
        "warn",
        `lost the connection to ${nodeId}: ${error.message}`,
        fields,
      );
    }
    const text = `cannot connect to ${nodeId}: ${error.message}`;
    if (!isRefusal && now - this.#disconnectedMs < limits.peerQuietMs) {
      return log("debug", text, fields);
    }
    // Numbers, such as times, don't make a failure different.
    const reason = `${error.code}: ${error.message.replace(/\d+/g, "")}`;
    if (reason === this.#reason) return;
    this.#reason = reason;
    log(isRefusal ? "error" : "warn", text, fields);
  }
}

function unreachableAfter(what: string, ms: number): DkvError {
  return new DkvError("UNREACHABLE", `${what} for ${Math.round(ms)} ms`);
}
