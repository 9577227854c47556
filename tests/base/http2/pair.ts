/**
 * A client and a server, connected by bytes that arrive in random pieces. Both do random things
 * with their streams, and a simple model checks what each receives.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { Http2Connection } from "../../../base/http2/connection.ts";
import {
  CANCEL,
  INITIAL_WINDOW_SIZE,
  NO_ERROR,
} from "../../../base/http2/frame.ts";
import type { Headers } from "../../../base/http2/hpack.ts";
import type {
  Http2Event,
  Http2Limits,
  Http2Stream,
} from "../../../base/http2/stream.ts";
import type { Random } from "../../sim/random.ts";
import { REQUEST, RESPONSE, settings } from "./frames.ts";

/** `takeOutput` returns at most this, apart from headers and control frames. */
const OUTPUT_BYTES_MAX = 300_000;
const STREAMS_MAX = 20;

/** What one end sends on a stream, and how much of it the other has received. */
class Direction {
  headers: Headers | null = null;
  sentBytes = 0;
  trailers: Headers = [];
  isEnded = false;
  hasHeaders = false;
  receivedBytes = 0;
  isReceived = false;
}

/** A stream as the model sees it. */
interface Exchange {
  readonly id: number;
  readonly request: Direction;
  readonly response: Direction;
  isReset: boolean;
  /** True if the server has responded without waiting for the end of the request. */
  isEarly: boolean;
}

type Stream = Http2Stream<Exchange>;

class End {
  readonly name: "request" | "response";
  readonly connection: Http2Connection<Exchange>;
  readonly windowBytes: number;
  /** Streams on which this end may send. */
  readonly streams = new Set<Stream>();
  /** Bytes for the other end that have not arrived. */
  wire: Uint8Array[] = [];

  constructor(role: "client" | "server", limits: Http2Limits) {
    this.name = role === "client" ? "request" : "response";
    this.connection = new Http2Connection(role, limits);
    this.windowBytes = limits.windowBytes;
  }

  takeOutput(): void {
    const output = this.connection.takeOutput();
    assert(
      output.length < OUTPUT_BYTES_MAX,
      `${output.length} bytes of output`,
    );
    if (output.length > 0) this.wire.push(output);
  }

  /** Makes the other end believe that it may send less, or as much as it really may. */
  announceWindow(bytes = this.windowBytes): void {
    this.takeOutput();
    this.wire.push(settings([INITIAL_WINDOW_SIZE, bytes]));
  }
}

export class Pair {
  readonly #random: Random;
  readonly #client: End;
  readonly #server: End;
  readonly #exchanges = new Map<number, Exchange>();

  constructor(random: Random) {
    this.#random = random;
    const limits = () => ({
      streamsMax: STREAMS_MAX,
      headerBytesMax: 50_000,
      windowBytes: random.between(65_535, 200_000),
    });
    this.#client = new End("client", limits());
    this.#server = new End("server", limits());
  }

  /** Does something random. */
  step(): void {
    const random = this.#random;
    const [end, other] = random.chance(500)
      ? [this.#client, this.#server]
      : [this.#server, this.#client];
    if (random.chance(300)) return end.takeOutput();
    if (random.chance(400)) return this.#deliver(other, end);
    if (random.chance(20)) return end.announceWindow(random.below(40_000));
    if (random.chance(20)) return end.connection.ping();
    if (random.chance(20)) return end.connection.tick();
    if (end === this.#client && random.chance(300)) return this.#open();
    const stream = random.pick([...end.streams]);
    if (stream === undefined) return;
    if (random.chance(30)) this.#reset(end, stream);
    else this.#send(end, stream);
  }

  /** Ends all streams, and checks that everything arrives. */
  finish(): void {
    for (const end of [this.#client, this.#server]) end.announceWindow();
    for (let round = 0; this.#exchangeAll(); round++) {
      assert(round < 10_000, "The connection doesn't become idle");
    }
    for (const exchange of this.#exchanges.values()) {
      const { id, isReset, isEarly, request, response } = exchange;
      if (isReset) continue;
      assert(isEarly || request.isReceived, `The request ${id} is incomplete`);
      assert(response.isReceived, `The response ${id} is incomplete`);
    }
    for (const { connection } of [this.#client, this.#server]) {
      assertEquals([connection.streams, connection.queuedBytes], [0, 0]);
      assertEquals(connection.hasOutput, false);
    }
  }

  /** False if there was nothing left to do. */
  #exchangeAll(): boolean {
    let isBusy = false;
    for (const end of [this.#client, this.#server]) {
      end.connection.tick();
      for (const stream of end.streams) {
        const isReady = end === this.#client ||
          stream.owner!.request.isReceived;
        if (isReady) this.#end(end, stream);
      }
      end.takeOutput();
      if (end.wire.length === 0) continue;
      isBusy = true;
      this.#deliver(end, end === this.#client ? this.#server : this.#client);
    }
    return isBusy;
  }

  #open(): void {
    const { connection, streams } = this.#client;
    if (connection.streamsLeft <= 0) return;
    const stream = connection.open();
    const exchange = {
      id: stream.id,
      request: new Direction(),
      response: new Direction(),
      isReset: false,
      isEarly: false,
    };
    this.#exchanges.set(stream.id, exchange);
    stream.owner = exchange;
    streams.add(stream);
    this.#sendHeaders(this.#client, stream);
  }

  #send(end: End, stream: Stream): void {
    const random = this.#random;
    const direction = stream.owner![end.name];
    if (direction.headers === null) return this.#sendHeaders(end, stream);
    if (random.chance(200)) return this.#end(end, stream);
    const data = new Uint8Array(
      random.below(random.chance(100) ? 90_000 : 200),
    );
    for (let i = 0; i < data.length; i++) {
      data[i] = byteAt(stream.id, direction.sentBytes + i);
    }
    direction.sentBytes += data.length;
    end.connection.sendData(stream, data);
  }

  #sendHeaders(end: End, stream: Stream): void {
    const constant = end === this.#client ? REQUEST : RESPONSE;
    const variable = this.#randomHeaders();
    stream.owner![end.name].headers = [...constant, ...variable];
    end.connection.sendHeaders(stream, { constant, variable });
  }

  #end(end: End, stream: Stream): void {
    const direction = stream.owner![end.name];
    if (direction.headers === null) this.#sendHeaders(end, stream);
    const constant = this.#randomHeaders();
    const hasTrailers = this.#random.chance(500);
    direction.trailers = hasTrailers ? constant : [];
    direction.isEnded = true;
    if (end === this.#server) {
      stream.owner!.isEarly = !stream.owner!.request.isReceived;
    }
    end.streams.delete(stream);
    end.connection.end(stream, hasTrailers ? { constant } : null);
  }

  #randomHeaders(): string[] {
    const random = this.#random;
    const length = random.chance(20) ? 20_000 : random.below(20);
    return Array.from({ length: random.below(3) }, () => [
      `name-${random.below(10)}`,
      String(random.below(10)).repeat(length),
    ]).flat();
  }

  #reset(end: End, stream: Stream): void {
    stream.owner!.isReset = true;
    end.streams.delete(stream);
    end.connection.reset(stream, CANCEL);
  }

  /** Delivers some of the bytes between two ends, in pieces. */
  #deliver(from: End, to: End): void {
    for (const output of from.wire.splice(0)) {
      for (let at = 0; at < output.length;) {
        const size = this.#random.chance(500) ? 20 : 70_000;
        const next = at + 1 + this.#random.below(size);
        const events = to.connection.receive(output.slice(at, next));
        for (const event of events) this.#check(from, to, event);
        at = next;
      }
    }
  }

  #check(from: End, to: End, event: Http2Event<Exchange>): void {
    assert(event.type !== "failed" && event.type !== "goaway", event.type);
    const { stream } = event;
    const exchange = this.#exchanges.get(stream.id)!;
    if (event.type === "reset") {
      if (event.code === NO_ERROR) assert(exchange.isEarly);
      else assert(exchange.isReset);
      to.streams.delete(stream);
      return;
    }
    const direction = exchange[from.name];
    assert(!direction.isReceived, "Something arrives after the end");
    if (event.type === "headers" && !direction.hasHeaders) {
      assertEquals(event.headers, direction.headers);
      direction.hasHeaders = true;
      stream.owner = exchange;
      if (to === this.#server) to.streams.add(stream);
    } else if (event.type === "headers") {
      assertEquals(event.headers, direction.trailers);
    } else {
      const isRight = event.data.every((byte) =>
        byte === byteAt(stream.id, direction.receivedBytes++)
      );
      assert(isRight, "Data is lost, repeated or out of order");
    }
    if (!event.isEnd) return;
    assertEquals(direction.receivedBytes, direction.sentBytes);
    assert(direction.isEnded);
    direction.isReceived = true;
  }
}

/** The data of each stream is different, and doesn't repeat in equal frames. */
function byteAt(streamId: number, at: number): number {
  return (31 * streamId + at + (at >> 8)) & 0xff;
}
