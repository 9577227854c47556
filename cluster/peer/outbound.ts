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
 * The receiver acknowledges bytes, and this class limits the bytes in flight, so that a node which
 * doesn't read fills no buffer of the sender.
 *
 * This node _dials_ by opening a gRPC call and sending its _hello_, with which it introduces
 * itself. The other node's _welcome_ is the hello in return (`handshake.ts`). A _frame_ is one gRPC
 * message of the call. A _pulse_ is a small call on another connection, which says that a node is
 * running although its messages are late (`base/pulse.ts`).
 *
 * @module
 */

import { giveBack, isBorrowed } from "../../base/resources/buffer_pool.ts";
import type { Buffer } from "node:buffer";
import { Reader } from "../../base/encoding/protobuf.ts";
import { assert, DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Logger, LogLevel } from "../../base/monitoring/log.ts";
import { Histogram, NETWORK_BOUNDS_S } from "../../base/monitoring/metrics.ts";
import type { PeerCredentials } from "../../base/tls/peer_credentials.ts";
import {
  type Envelope,
  type Hello,
  type Message,
  type PeerFrame,
  readFrameReply,
} from "../../proto/generated/peer.ts";
import { encodeFrame, messageBytes } from "./frame.ts";
import { type NodeId, refusalOf } from "./handshake.ts";
import { Pulses } from "./pulses.ts";
import { type Dial, dial, type PeerLimits, type PeerTraffic } from "./rpc.ts";

/** What an {@linkcode Outbound} needs from its node. */
export interface OutboundOptions {
  readonly limits: PeerLimits;
  readonly credentials: Pick<PeerCredentials, "to" | "tlsOptions">;
  readonly logger: Pick<Logger, LogLevel>;
  /** Returns the hello with which this node introduces itself. */
  readonly hello: () => Hello;
  /** Returns the number of the last synced frame of this node's journal. */
  readonly position: () => number;
  /** Returns the cluster version that this node knows. */
  readonly clusterVersion: () => number;
  /** True while this node must not dial. Call {@linkcode Outbound.resume} afterwards. */
  readonly isSuspended: () => boolean;
  /** The last check of the handshake. Returns a reason to refuse the other node, or null. */
  readonly admit: (hello: Hello) => string | null;
  /** Called when messages to the other node were dropped, or may have been lost in flight. */
  readonly onUnreachable: (nodeId: NodeId) => void;
}

/**
 * One `Exchange` call to the other node, from the dial to its end, with the messages that are
 * queued or in flight on it. Each reconnection gets a new stream, so no count carries over.
 */
class OutboundStream {
  readonly dial: Dial;
  /** True once both nodes have accepted each other in the handshake. */
  isOpen = false;
  /**
   * When the other node last responded, as `performance.now()`. Before the welcome, it is the time
   * of the dial.
   */
  movedMs = performance.now();
  /**
   * The reason why this node has refused the other node, or null. Once it is set, this node has
   * sent a goodbye, and waits for the other node to end the call.
   */
  leaving: DkvError | null = null;
  /** Messages for the next flush. */
  queue: Envelope[] = [];
  queueBytes = 0;
  /** The frames that are sent and not acknowledged yet, the oldest first. */
  readonly inFlight: SentFrame[] = [];
  /** The number of messages that are sent or queued, and not acknowledged. */
  messages = 0;
  /** Size of all frames after the hello. */
  sentBytes = 0;
  acknowledgedBytes = 0;

  readonly #traffic: PeerTraffic;

  constructor(dial: Dial, traffic: PeerTraffic) {
    this.dial = dial;
    this.#traffic = traffic;
  }

  /**
   * Sends a frame, and counts it as in flight until the other node acknowledges it. Not for the
   * hello and the goodbye, which are never acknowledged.
   */
  write(frame: PeerFrame): void {
    const bytes = encodeFrame(frame);
    this.sentBytes += bytes.length;
    this.#traffic.sentBytes += bytes.length;
    this.inFlight.push({
      endBytes: this.sentBytes,
      messages: frame.type === "messages" ? frame.envelopes.length : 0,
      pingMs: frame.type === "ping" ? performance.now() : 0,
    });
    if (!isBorrowed(bytes)) return void this.dial.call.write(bytes);
    // grpc-js reads the bytes later, and is done with them when the write has succeeded.
    this.dial.call.write(bytes, (error?: Error | null) => {
      if (!error) giveBack(bytes);
    });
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
  readonly traffic: PeerTraffic = { sentBytes: 0, receivedBytes: 0 };
  /** Open while the stream is open. */
  readonly pulses = new Pulses();
  /** The number of messages that were not sent. */
  dropped = 0;
  /** Why the last stream ended, if one of the nodes refused the other; otherwise null. */
  refusal: string | null = null;
  /** The address that was dialed last, as `host:port`. */
  dialed: string;
  readonly #nodeId: NodeId;
  readonly #options: OutboundOptions;
  /** The configured address. */
  #address: string;
  /**
   * The address that the other node has named in its own hello. If that address is new, dials
   * alternate between it and `#address`, so a node that has moved is found even if the
   * configured address is outdated.
   */
  #reported: string;
  #isReportedNext = false;
  /**
   * The address that the other node named as its own when it was last reached at `#address`. A
   * node's own address may always differ from the address at which others reach it, so this address
   * isn't taken as a sign that the node has moved.
   */
  #knownReport = "";
  #isStopped = false;
  /** The current stream; null while waiting for the next dial, and after {@linkcode stop}. */
  #stream: OutboundStream | null = null;
  #timer: ReturnType<typeof setTimeout> | undefined;
  /** Failed attempts since the connection was last open. */
  #failures = 0;
  /** When the connection was lost, as `performance.now()`. */
  #disconnectedMs = 0;
  /** The last failure that was logged. The same failure is not logged again. */
  #reason = "";
  /** True if a message has been dropped since the last flush. */
  #dropped = false;

  constructor(nodeId: NodeId, address: string, options: OutboundOptions) {
    this.#nodeId = nodeId;
    this.#options = options;
    this.#address = this.#reported = this.dialed = address;
  }

  /** True while messages can be sent. */
  get open(): boolean {
    return this.#stream?.isOpen ?? false;
  }

  /**
   * True if the connection is open and the other node answers pings on time. It turns false after
   * one and a half ping intervals of silence, long before the connection times out.
   */
  get isResponsive(): boolean {
    const { peerPingMs } = this.#options.limits;
    return this.open &&
      performance.now() - this.#stream!.movedMs < 1.5 * peerPingMs;
  }

  /** Bytes that are sent or queued, and not acknowledged. */
  get unackedBytes(): number {
    const stream = this.#stream;
    if (stream === null) return 0;
    return stream.sentBytes - stream.acknowledgedBytes + stream.queueBytes;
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
    const stream = this.#stream;
    if (!stream?.isOpen || !this.#hasRoom(stream, bytes)) {
      this.#dropped = true;
      this.dropped++;
      return;
    }
    stream.queue.push({ group, message });
    stream.queueBytes += bytes;
    stream.messages++;
  }

  /** Sends the queue. Calls `onUnreachable` if a message was dropped since the last flush. */
  flush(): void {
    if (this.#stream?.queue.length) this.#sendQueue(this.#stream);
    if (!this.#dropped) return;
    this.#dropped = false;
    if (!this.#isStopped) this.#options.onUnreachable(this.#nodeId);
  }

  /**
   * Connects immediately, because the other node has just connected to this node.
   *
   * @param reported The address that the other node has named in its hello.
   */
  retryNow(reported = this.#address): void {
    this.#reported = reported;
    this.#isReportedNext = false;
    if (this.#stream !== null || this.#isStopped) return;
    this.#failures = 0;
    this.#dial();
  }

  /** Ends the connection, or the attempt to connect, as if the network had failed. */
  disconnect(reason: DkvError): void {
    if (this.#stream !== null) this.#lose(this.#stream, reason);
  }

  /** Connects again after a suspension. */
  resume(): void {
    this.retryNow(this.#reported);
  }

  /** Changes the address. An open connection is kept until it ends. */
  moveTo(address: string): void {
    if (address === this.#address) return;
    this.#address = address;
    this.#knownReport = "";
    const stream = this.#stream;
    if (stream?.isOpen === false) {
      this.#lose(stream, new DkvError("UNREACHABLE", "its address changed"));
    }
    this.retryNow();
  }

  /** Sends a ping, and ends the connection after a timeout. Called every `peerPingMs`. */
  tick({ wasPaused }: { wasPaused: boolean }): void {
    const stream = this.#stream;
    if (stream === null) return;
    const { isOpen, leaving } = stream;
    const { peerSilenceMsMax, peerHandshakeMsMax, peerPingMs } =
      this.#options.limits;
    // A node that sends or answers pulses is only slow, and gets twice the time. A new connection
    // would send the same large messages again, to a node that is slow already.
    const isSlow = this.pulses.wasHeardWithin(2 * peerPingMs);
    const silenceMsMax = (isSlow ? 2 : 1) * peerSilenceMsMax;
    // If this process was paused, responses may be waiting in the socket.
    if (wasPaused && isOpen) stream.movedMs = performance.now();
    const silentMs = Math.round(performance.now() - stream.movedMs);
    const lookupMs = isOpen ? 0 : stream.dial.lookupMs;
    if (silentMs > (isOpen ? silenceMsMax : peerHandshakeMsMax + lookupMs)) {
      const text =
        `no ${isOpen ? "response" : "handshake"} for ${silentMs} ms` +
        (lookupMs > 0 ? ", including the look-up of its name in DNS" : "");
      this.#lose(stream, leaving ?? new DkvError("UNREACHABLE", text));
    } else if (isOpen) {
      stream.write({ type: "ping" });
      this.#openPulses();
    }
  }

  #openPulses(): void {
    const { credentials, hello } = this.#options;
    const tls = credentials.tlsOptions(this.#nodeId);
    this.pulses.open(hello, { address: this.dialed, tls });
  }

  /** Ends the connection permanently. Resolves when gRPC reports the end of the call. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    const stream = this.#stream;
    this.#stream = null;
    this.pulses.close();
    await stream?.dial.close();
  }

  #hasRoom({ messages }: OutboundStream, bytes: number): boolean {
    const { limits } = this.#options;
    // A message that exceeds the limit is sent if nothing else is in flight.
    if (messages === 0) return true;
    return messages < limits.peerQueueMessagesMax &&
      this.unackedBytes + bytes <= limits.peerUnackedBytesMax;
  }

  #sendQueue(stream: OutboundStream): void {
    const { limits, position, clusterVersion } = this.#options;
    const { queue } = stream;
    stream.queue = [];
    stream.queueBytes = 0;
    for (let start = 0, end = 1; start < queue.length; start = end++) {
      let bytes = messageBytes(queue[start]!.message);
      for (; end < queue.length; end++) {
        bytes += messageBytes(queue[end]!.message);
        if (bytes > limits.peerFrameBytes) break;
      }
      stream.write({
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
    if (this.#options.isSuspended()) return;
    const credentials = this.#options.credentials.to(this.#nodeId);
    const mayHaveMoved = this.#reported !== this.#knownReport;
    this.dialed = this.#isReportedNext && mayHaveMoved
      ? this.#reported
      : this.#address;
    this.#isReportedNext = !this.#isReportedNext;
    const stream = this.#stream = new OutboundStream(
      dial(this.dialed, { method: "Exchange", credentials }),
      this.traffic,
    );
    const { call, ended } = stream.dial;
    call.on("data", (bytes: Buffer) => this.#receive(stream, bytes));
    ended.then((error) => this.#lose(stream, stream.leaving ?? error));
    call.write(encodeFrame({ ...this.#options.hello(), type: "hello" }));
  }

  #receive(stream: OutboundStream, bytes: Buffer): void {
    if (stream !== this.#stream || stream.leaving !== null) return;
    try {
      const reply = readFrameReply(new Reader(bytes, "FrameReply"));
      if ((reply.type === "welcome") === stream.isOpen) {
        const text = `it sent ${stream.isOpen ? "a second" : "no"} welcome`;
        throw new DkvError("MALFORMED", text);
      }
      if (reply.type === "welcome") this.#welcome(stream, reply);
      else this.#acknowledge(stream, reply.bytes);
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      this.#lose(stream, error);
    }
  }

  /** A reason to refuse the node that has responded to a call of this node, or null. */
  refusalOf(welcome: Hello): string | null {
    const { hello, admit } = this.#options;
    return refusalOf(welcome, { own: hello(), nodes: [this.#nodeId], admit });
  }

  #welcome(stream: OutboundStream, welcome: Hello): void {
    const refusal = this.refusalOf(welcome);
    if (refusal !== null) {
      // The other node has accepted the connection. It logs the reason and ends the call.
      stream.leaving = new DkvError("IDENTITY_MISMATCH", refusal);
      const { call } = stream.dial;
      call.write(encodeFrame({ type: "goodbye", reason: refusal }));
      call.end();
      return;
    }
    stream.isOpen = true;
    this.#openPulses();
    if (this.dialed === this.#address) this.#knownReport = welcome.address;
    this.#failures = 0;
    this.#reason = "";
    this.refusal = null;
    stream.movedMs = performance.now();
    // The first ping tells the other node that this node has accepted its welcome.
    stream.write({ type: "ping" });
    this.#options.logger.info(`connected to ${this.#nodeId}`, {
      address: this.dialed,
      version: welcome.softwareVersion,
    });
  }

  #acknowledge(stream: OutboundStream, bytes: number): void {
    const { acknowledgedBytes, sentBytes, inFlight } = stream;
    if (bytes < acknowledgedBytes || bytes > sentBytes) {
      throw new DkvError(
        "MALFORMED",
        `it acknowledged ${bytes} bytes, after ${acknowledgedBytes} of ${sentBytes}`,
      );
    }
    // A repeated acknowledgement says that the next frame is arriving slowly.
    if (bytes === acknowledgedBytes) this.pulses.received();
    stream.movedMs = performance.now();
    stream.acknowledgedBytes = bytes;
    const count = inFlight.findLastIndex((frame) => frame.endBytes <= bytes) +
      1;
    for (const { messages, pingMs } of inFlight.splice(0, count)) {
      stream.messages -= messages;
      if (pingMs > 0) {
        this.roundTrips.observe((stream.movedMs - pingMs) / 1000);
      }
    }
  }

  /**
   * Ends a stream after an error, and schedules the next dial with exponential backoff. Does
   * nothing if the stream has already been replaced.
   */
  #lose(stream: OutboundStream, error: DkvError): void {
    if (stream !== this.#stream) return;
    this.#stream = null;
    this.pulses.close();
    stream.dial.close();
    const isRefusal = error.code === "IDENTITY_MISMATCH";
    this.refusal = isRefusal ? error.message : null;
    this.#report(error, stream.isOpen);
    const { limits, onUnreachable } = this.#options;
    const ceiling = Math.min(
      limits.peerBackoffMsMax,
      limits.peerBackoffMsMin * 2 ** Math.min(this.#failures, 30),
    );
    this.#failures++;
    // Half of the time is random, so that nodes that lost each other don't dial at the same moment.
    const waitMs = ceiling * (0.5 + Math.random() / 2);
    this.#timer = setTimeout(() => this.#dial(), waitMs);
    if (stream.isOpen) onUnreachable(this.#nodeId);
  }

  #report(error: DkvError, wasOpen: boolean): void {
    const { limits, logger } = this.#options;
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
    // Log a repeated failure only once. Digits are left out of the comparison, because the messages
    // contain durations that differ each time.
    const reason = `${error.code}: ${error.message.replace(/\d+/g, "")}`;
    if (reason === this.#reason) return;
    this.#reason = reason;
    logger[isRefusal ? "error" : "warn"](text, fields);
  }
}
