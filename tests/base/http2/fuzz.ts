/**
 * Sends random bytes to both ends of HTTP/2, and checks that no exception leaves `receive`, that it
 * returns soon, and that little is kept for a peer that misbehaves.
 *
 *     deno task sim fuzz --bytes 100000000 --seed 1
 *
 * Most sessions consist of valid frames, some of whose bytes are then changed, removed, repeated or
 * inserted. A session ends when the connection fails; only bytes until then count.
 *
 * @module
 */

import { assert } from "@std/assert";
import { ByteBuffer } from "../../../base/http2/byte_buffer.ts";
import { Http2Connection } from "../../../base/http2/connection.ts";
import * as frame from "../../../base/http2/frame.ts";
import { type Headers, HpackEncoder } from "../../../base/http2/hpack.ts";
import type { Http2Event, Http2Stream } from "../../../base/http2/stream.ts";
import { Random } from "../../sim/random.ts";
import * as write from "./frames.ts";

const FRAMES_MAX = 300;
const STREAMS_MAX = 20;
/** What the application sends on each stream at most. */
const STREAM_BYTES = 100_000;
/** What a connection may keep for a peer that reads nothing, apart from the data of its streams. */
const OUTPUT_BYTES_MAX = 1_500_000;
/** A call of `receive` that takes longer counts as a hang. */
const RECEIVE_MS_MAX = 2000;

export interface FuzzResult {
  sessions: number;
  bytes: number;
  /** Sessions whose connection has failed. */
  failures: number;
  slowestMs: number;
}

/**
 * Runs sessions until they have this many bytes. The error of a failed check has the session's
 * seed.
 */
export function fuzz(
  { bytes, seed }: { bytes: number; seed: number },
): FuzzResult {
  const result = { sessions: 0, bytes: 0, failures: 0, slowestMs: 0 };
  while (result.bytes < bytes) {
    const sessionSeed = seed + result.sessions++;
    try {
      new Session(new Random(sessionSeed, "fuzz"), result).run();
    } catch (cause) {
      throw new Error(`--seed ${sessionSeed} --bytes 1 fails`, { cause });
    }
  }
  return result;
}

/** A connection with an application that does random things, and a peer that sends random bytes. */
class Session {
  readonly #random: Random;
  readonly #result: FuzzResult;
  readonly #isServer: boolean;
  readonly #connection: Http2Connection<null>;

  constructor(random: Random, result: FuzzResult) {
    this.#random = random;
    this.#result = result;
    this.#isServer = random.chance(600);
    this.#connection = new Http2Connection(
      this.#isServer ? "server" : "client",
      {
        streamsMax: STREAMS_MAX,
        headerBytesMax: 20_000,
        windowBytes: 100_000,
      },
    );
  }

  run(): void {
    const random = this.#random;
    const input = randomInput(random, this.#isServer);
    const isReading = random.chance(700);
    if (!this.#isServer) this.#openStreams();
    const pieceBytes = random.pick([10, 1000, 70_000]);
    for (let at = 0; at < input.length;) {
      const piece = input.subarray(at, at += 1 + random.below(pieceBytes));
      this.#result.bytes += piece.length;
      const events = this.#receive(piece);
      if (events.at(-1)?.type === "failed") {
        this.#result.failures++;
        break;
      }
      for (const event of events) this.#react(event);
      if (isReading) this.#connection.takeOutput();
    }
    while (this.#connection.takeOutput().length > 0);
    const { queuedBytes, streams } = this.#connection;
    assert(queuedBytes <= streams * STREAM_BYTES, "Closed streams have data");
  }

  #receive(piece: Uint8Array): Http2Event<null>[] {
    const start = performance.now();
    const events = this.#connection.receive(piece);
    const ms = performance.now() - start;
    assert(ms < RECEIVE_MS_MAX, `receive takes ${ms} ms`);
    this.#result.slowestMs = Math.max(this.#result.slowestMs, ms);
    const { queuedBytes, streams } = this.#connection;
    assert(streams <= STREAMS_MAX, `${streams} streams`);
    const bytesMax = OUTPUT_BYTES_MAX + streams * STREAM_BYTES;
    assert(queuedBytes <= bytesMax, `${queuedBytes} queued bytes`);
    return events;
  }

  #openStreams(): void {
    while (this.#connection.streams < STREAMS_MAX) {
      const stream = this.#connection.open();
      this.#connection.sendHeaders(stream, { constant: write.REQUEST });
      this.#send(stream);
    }
  }

  #react(event: Http2Event<null>): void {
    if (!this.#isServer) return this.#openStreams();
    if (event.type !== "headers" || event.stream.isEnding) return;
    const { stream } = event;
    if (this.#random.chance(100)) {
      return this.#connection.reset(stream, frame.CANCEL);
    }
    this.#connection.sendHeaders(stream, { constant: write.RESPONSE });
    this.#send(stream);
  }

  #send(stream: Http2Stream<null>): void {
    const bytesMax = this.#random.pick([1, 100, STREAM_BYTES]);
    const data = new Uint8Array(this.#random.below(bytesMax));
    this.#connection.sendData(stream, data);
    if (!this.#isServer || this.#random.chance(800)) {
      this.#connection.end(stream, { constant: ["grpc-status", "0"] });
    }
  }
}

/** What a peer sends: frames, most of them valid, with a few random changes. */
function randomInput(random: Random, isServer: boolean): Uint8Array {
  const frames = isServer
    ? [write.preface(), write.settings()]
    : [write.settings()];
  const encoder = new HpackEncoder();
  const count = random.below(FRAMES_MAX);
  for (let streamId = 1; frames.length < count;) {
    if (random.chance(500)) {
      frames.push(randomMessage(random, { encoder, isServer, streamId }));
      streamId += 2;
    } else frames.push(randomFrame(random, streamId));
  }
  let input = write.concat(...frames);
  const changes = random.chance(300) ? 0 : random.below(4);
  for (let i = 0; i < changes; i++) input = changed(random, input);
  return input;
}

/** A frame that isn't part of a message, mostly a valid one. */
function randomFrame(random: Random, nextStreamId: number): Uint8Array {
  const streamId = Math.max(1, nextStreamId - 2 * random.between(1, 5));
  switch (random.below(7)) {
    case 0:
      return write.settings([random.below(5), random.below(2)]);
    case 1:
      return write.settings([frame.INITIAL_WINDOW_SIZE, random.below(100_000)]);
    case 2:
      return write.windowUpdate(streamId, random.between(1, 100_000));
    case 3:
      return write.reset(streamId);
    case 4:
      return frameWith(random, { type: frame.PING, length: 8 });
    case 5: {
      if (!random.chance(30)) return write.windowUpdate(0, 100_000);
      const type = random.below(11);
      return frameWith(random, { type, length: random.below(20), streamId });
    }
    default:
      return frameWith(random, {
        type: random.between(10, 255),
        length: random.below(100),
      });
  }
}

/** A request or a response. */
function randomMessage(
  random: Random,
  { encoder, isServer, streamId }: {
    encoder: HpackEncoder;
    isServer: boolean;
    streamId: number;
  },
): Uint8Array {
  const first = isServer ? write.REQUEST : write.RESPONSE;
  const list = [...first, ...randomHeaders(random)];
  const flags = random.pick([0, frame.END_STREAM]);
  const head = headersFrames(random, { encoder, list, streamId, flags });
  if (flags !== 0) return head;
  const size = random.below(random.chance(50) ? 16_384 : 300);
  const end = isServer && random.chance(300) ? 0 : frame.END_STREAM;
  return write.concat(head, write.data(streamId, size, end));
}

function frameWith(
  random: Random,
  { type, length, streamId = 0 }: {
    type: number;
    length: number;
    streamId?: number;
  },
): Uint8Array {
  const payload = randomBytes(random, length);
  return write.frameOf(type, { streamId, flags: random.below(256), payload });
}

function headersFrames(
  random: Random,
  { encoder, list, streamId, flags }: {
    encoder: HpackEncoder;
    list: Headers;
    streamId: number;
    flags: number;
  },
): Uint8Array {
  const output = new ByteBuffer();
  encoder.encode(output, { constant: list });
  const block = output.take();
  const at = random.chance(200) ? random.below(block.length) : block.length;
  const isWhole = at === block.length;
  const head = write.frameOf(frame.HEADERS, {
    streamId,
    flags: flags | (isWhole ? frame.END_HEADERS : 0),
    payload: block.subarray(0, at),
  });
  if (isWhole) return head;
  const payload = block.subarray(at);
  const end = { streamId, flags: frame.END_HEADERS, payload };
  return write.concat(head, write.frameOf(frame.CONTINUATION, end));
}

function randomHeaders(random: Random): string[] {
  const length = random.chance(10) ? 5000 : random.below(50);
  const value = String.fromCharCode(random.between(32, 255)).repeat(length);
  return random.chance(300) ? [`name-${random.below(100)}`, value] : [];
}

/** Changes, removes, repeats or inserts some bytes. */
function changed(random: Random, input: Uint8Array): Uint8Array {
  const at = random.below(input.length);
  const end = at + 1 + random.below(random.pick([1, 10, 1000]));
  const before = input.subarray(0, at);
  const piece = input.slice(at, end);
  switch (random.below(4)) {
    case 0:
      piece[0] = random.below(256);
      return write.concat(before, piece, input.subarray(end));
    case 1:
      return write.concat(before, input.subarray(end));
    case 2:
      return write.concat(before, piece, input.subarray(at));
    default: {
      const bytes = randomBytes(random, piece.length);
      return write.concat(before, bytes, input.subarray(at));
    }
  }
}

function randomBytes(random: Random, length: number): Uint8Array {
  return Uint8Array.from({ length }, () => random.below(256));
}
