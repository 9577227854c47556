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
import { assert, DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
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
import { type NodeId, refusalOf } from "./handshake.ts";
import type { PeerContext } from "./peers.ts";
import { type Dial, dial } from "./rpc.ts";

/** One attempt to connect, and the connection that results from it. */
class Attempt {
  readonly dial: Dial;
  isOpen = false;
  /**
   * When the attempt began, and then when the other node last responded, as `performance.now()`.
   */
  movedMs = performance.now();
  /** Set once this node has sent a goodbye and is waiting for the other one to end the call. */
  leaving: DkvError | null = null;
  /** Messages for the next flush. */
  queue: Envelope[] = [];
  queueBytes = 0;
  /** In the order in which they were sent. */
  readonly inFlight: SentFrame[] = [];
  /** The number of messages that are sent or queued, and not acknowledged. */
  messages = 0;
  /** Size of all frames after the hello. */
  sentBytes = 0;
  acknowledgedBytes = 0;

  constructor(dial: Dial) {
    this.dial = dial;
  }

  /** Writes a frame that is acknowledged, which the hello and the goodbye are not. */
  write(frame: Frame): void {
    const bytes = encodeFrame(frame);
    this.sentBytes += bytes.length;
    this.inFlight.push({
      endBytes: this.sentBytes,
      messages: frame.type === "messages" ? frame.envelopes.length : 0,
      pingMs: frame.type === "ping" ? performance.now() : 0,
    });
    this.dial.call.write(bytes);
  }
}

/** A frame that is not acknowledged yet. */
interface SentFrame {
  /** The value of `sentBytes` after this frame. */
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
  readonly #nodeId: NodeId;
  readonly #context: PeerContext;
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
  #isStopped = false;
  /** Null while waiting or stopped. */
  #attempt: Attempt | null = null;
  #timer: ReturnType<typeof setTimeout> | undefined;
  /** Failed attempts since the connection was last open. */
  #failures = 0;
  /** When the connection was lost, as `performance.now()`. */
  #disconnectedMs = 0;
  /** The last failure that was logged. The same failure is not logged again. */
  #reason = "";
  /** True if a message has been dropped since the last flush. */
  #dropped = false;

  constructor(nodeId: NodeId, address: string, context: PeerContext) {
    this.#nodeId = nodeId;
    this.#context = context;
    this.#address = this.#reported = this.dialed = address;
  }

  /** True while messages can be sent. */
  get open(): boolean {
    return this.#attempt?.isOpen ?? false;
  }

  /**
   * False as soon as the response to a ping is overdue, which is long before the connection ends.
   */
  get isResponsive(): boolean {
    const { peerPingMs } = this.#context.limits;
    return this.open &&
      performance.now() - this.#attempt!.movedMs < 1.5 * peerPingMs;
  }

  /** Bytes that are sent or queued, and not acknowledged. */
  get unackedBytes(): number {
    const one = this.#attempt;
    return one ? one.sentBytes - one.acknowledgedBytes + one.queueBytes : 0;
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
    assert(
      bytes <= LIMITS.peerFrameBytesMax,
      () =>
        `Message is too large: ${bytes} bytes, at most ${LIMITS.peerFrameBytesMax}`,
    );
    const attempt = this.#attempt;
    if (!attempt?.isOpen || !this.#hasRoom(attempt, bytes)) {
      this.#dropped = true;
      this.dropped++;
      return;
    }
    attempt.queue.push({ group, message });
    attempt.queueBytes += bytes;
    attempt.messages++;
  }

  /** Sends the queue. Calls `onUnreachable` if a message was dropped since the last flush. */
  flush(): void {
    if (this.#attempt?.queue.length) this.#sendQueue(this.#attempt);
    if (!this.#dropped) return;
    this.#dropped = false;
    if (!this.#isStopped) this.#context.onUnreachable(this.#nodeId);
  }

  /**
   * Connects immediately, because the other node has just connected to this node.
   *
   * @param reported The address that it has reported.
   */
  retryNow(reported = this.#address): void {
    this.#reported = reported === this.#knownReport ? this.#address : reported;
    this.#isReportedNext = false;
    if (this.#attempt !== null || this.#isStopped) return;
    this.#failures = 0;
    this.#dial();
  }

  /** Changes the address. An open connection is kept until it ends. */
  moveTo(address: string): void {
    if (address === this.#address) return;
    this.#address = address;
    this.#knownReport = "";
    const attempt = this.#attempt;
    if (attempt?.isOpen === false) {
      this.#lose(attempt, new DkvError("UNREACHABLE", "its address changed"));
    }
    this.retryNow();
  }

  /** Sends a ping, and ends the connection after a timeout. Called every `peerPingMs`. */
  tick({ wasPaused }: { wasPaused: boolean }): void {
    const attempt = this.#attempt;
    if (attempt === null) return;
    const { isOpen, leaving } = attempt;
    const { peerSilenceMsMax, peerHandshakeMsMax } = this.#context.limits;
    // If this process was paused, responses may be waiting in the socket.
    if (wasPaused && isOpen) attempt.movedMs = performance.now();
    const silentMs = Math.round(performance.now() - attempt.movedMs);
    if (silentMs > (isOpen ? peerSilenceMsMax : peerHandshakeMsMax)) {
      const text = `no ${isOpen ? "response" : "handshake"} for ${silentMs} ms`;
      this.#lose(attempt, leaving ?? new DkvError("UNREACHABLE", text));
    } else if (isOpen) attempt.write({ type: "ping" });
  }

  /** Ends the connection permanently. Resolves when gRPC reports the end of the call. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    const attempt = this.#attempt;
    this.#attempt = null;
    await attempt?.dial.close();
  }

  #hasRoom({ messages }: Attempt, bytes: number): boolean {
    const { limits } = this.#context;
    // A message that exceeds the limit is sent if nothing else is in flight.
    if (messages === 0) return true;
    return messages < limits.peerQueueMessagesMax &&
      this.unackedBytes + bytes <= limits.peerUnackedBytesMax;
  }

  #sendQueue(attempt: Attempt): void {
    const { limits, position, clusterVersion } = this.#context;
    const { queue } = attempt;
    attempt.queue = [];
    attempt.queueBytes = 0;
    for (let start = 0, end = 1; start < queue.length; start = end++) {
      let bytes = messageBytes(queue[start]!.message);
      for (; end < queue.length; end++) {
        bytes += messageBytes(queue[end]!.message);
        if (bytes > limits.peerFrameBytes) break;
      }
      attempt.write({
        type: "messages",
        envelopes: end - start < queue.length ? queue.slice(start, end) : queue,
        position: position(),
        clusterVersion: clusterVersion(),
        wallMs: Date.now(),
      });
    }
  }

  #dial(): void {
    clearTimeout(this.#timer);
    const credentials = this.#context.credentials.to(this.#nodeId);
    this.dialed = this.#isReportedNext ? this.#reported : this.#address;
    this.#isReportedNext = !this.#isReportedNext;
    const attempt = this.#attempt = new Attempt(
      dial(this.dialed, { method: "Exchange", credentials }),
    );
    const { call, ended } = attempt.dial;
    call.on("data", (bytes: Buffer) => this.#receive(attempt, bytes));
    ended.then((error) => this.#lose(attempt, attempt.leaving ?? error));
    call.write(encodeFrame({ ...this.#context.hello(), type: "hello" }));
  }

  #receive(attempt: Attempt, bytes: Buffer): void {
    if (attempt !== this.#attempt || attempt.leaving !== null) return;
    try {
      const reply = readFrameReply(new Reader(bytes, "FrameReply"));
      if ((reply.type === "welcome") === attempt.isOpen) {
        const text = `it sent ${attempt.isOpen ? "a second" : "no"} welcome`;
        throw new DkvError("MALFORMED", text);
      }
      if (reply.type === "welcome") this.#welcome(attempt, reply);
      else this.#acknowledge(attempt, reply.bytes);
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      this.#lose(attempt, error);
    }
  }

  /** A reason to refuse the node that has responded to a call of this node, or null. */
  refusalOf(welcome: Hello): string | null {
    const { hello, admit } = this.#context;
    return refusalOf(welcome, { own: hello(), nodes: [this.#nodeId], admit });
  }

  #welcome(attempt: Attempt, welcome: Hello): void {
    const refusal = this.refusalOf(welcome);
    if (refusal !== null) {
      // The other node has accepted the connection. It logs the reason and ends the call.
      attempt.leaving = new DkvError("IDENTITY_MISMATCH", refusal);
      const { call } = attempt.dial;
      call.write(encodeFrame({ type: "goodbye", reason: refusal }));
      call.end();
      return;
    }
    attempt.isOpen = true;
    if (this.dialed === this.#address) this.#knownReport = welcome.address;
    this.#failures = 0;
    this.#reason = "";
    this.refusal = null;
    attempt.movedMs = performance.now();
    // Tells the other node that this node has accepted it.
    attempt.write({ type: "ping" });
    this.#context.logger.info(`connected to ${this.#nodeId}`, {
      address: this.dialed,
      version: welcome.softwareVersion,
    });
  }

  #acknowledge(attempt: Attempt, bytes: number): void {
    const { acknowledgedBytes, sentBytes, inFlight } = attempt;
    if (bytes < acknowledgedBytes || bytes > sentBytes) {
      throw new DkvError(
        "MALFORMED",
        `it acknowledged ${bytes} bytes, after ${acknowledgedBytes} of ${sentBytes}`,
      );
    }
    attempt.movedMs = performance.now();
    attempt.acknowledgedBytes = bytes;
    const count = inFlight.findLastIndex((one) => one.endBytes <= bytes) + 1;
    for (const { messages, pingMs } of inFlight.splice(0, count)) {
      attempt.messages -= messages;
      if (pingMs > 0) {
        this.roundTrips.observe((attempt.movedMs - pingMs) / 1000);
      }
    }
  }

  /**
   * Ends an attempt or its connection, if it is the current one, and schedules the next attempt.
   */
  #lose(attempt: Attempt, error: DkvError): void {
    if (attempt !== this.#attempt) return;
    this.#attempt = null;
    attempt.dial.close();
    const isRefusal = error.code === "IDENTITY_MISMATCH";
    this.refusal = isRefusal ? error.message : null;
    this.#report(error, attempt.isOpen);
    const { limits, onUnreachable } = this.#context;
    const ceiling = Math.min(
      limits.peerBackoffMsMax,
      limits.peerBackoffMsMin * 2 ** Math.min(this.#failures, 30),
    );
    this.#failures++;
    // Half of the time is random, so that nodes that lost each other don't dial at the same moment.
    const waitMs = ceiling * (0.5 + Math.random() / 2);
    this.#timer = setTimeout(() => this.#dial(), waitMs);
    if (attempt.isOpen) onUnreachable(this.#nodeId);
  }

  #report(error: DkvError, wasOpen: boolean): void {
    const { limits, logger } = this.#context;
    const nodeId = this.#nodeId;
    const fields = { address: this.dialed, code: error.code };
    const isRefusal = error.code === "IDENTITY_MISMATCH";
    const now = performance.now();
    if (wasOpen) {
      this.#disconnectedMs = now;
      if (error.code === "SHUTTING_DOWN") {
        return logger.info(`${nodeId} is shutting down`);
      }
      const text = `lost the connection to ${nodeId}: ${error.message}`;
      return logger.warn(text, fields);
    }
    const text = `cannot connect to ${nodeId}: ${error.message}`;
    if (!isRefusal && now - this.#disconnectedMs < limits.peerQuietMs) {
      return logger.debug(text, fields);
    }
    // Numbers, such as times, don't make a failure different.
    const reason = `${error.code}: ${error.message.replace(/\d+/g, "")}`;
    if (reason === this.#reason) return;
    this.#reason = reason;
    logger[isRefusal ? "error" : "warn"](text, fields);
  }
}
