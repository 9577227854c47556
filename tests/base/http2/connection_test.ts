import { assert, assertEquals, assertLess } from "@std/assert";
import { ByteBuffer } from "../../../base/http2/byte_buffer.ts";
import { Http2Connection } from "../../../base/http2/connection.ts";
import * as frame from "../../../base/http2/frame.ts";
import { type Headers, HpackEncoder } from "../../../base/http2/hpack.ts";
import { allocate, sendOnlyOnce } from "../../../base/resources/buffer_pool.ts";
import { cpuTimeMsOf } from "../../harness/cpu_time.ts";
import {
  blockOf,
  concat,
  data,
  frameOf,
  headers,
  parse,
  Peer,
  preface,
  REQUEST,
  reset,
  RESPONSE,
  settings,
  uint32,
  windowUpdate,
} from "./frames.ts";

// Each test is named after the section of RFC 9113 with its rule.

const { END_STREAM, PROTOCOL_ERROR, FLOW_CONTROL_ERROR, STREAM_CLOSED } = frame;
const WINDOW = frame.WINDOW_BYTES_DEFAULT;

/** What a connection does about invalid frames. */
type Reaction =
  | { readonly connectionError: number }
  | { readonly streamError: number };

/** A server that has received a complete request on stream 1, or a client that has sent one. */
function peerOf(role: "server" | "client"): Peer {
  const peer = new Peer(role);
  if (role === "server") peer.send(headers(1, REQUEST, END_STREAM));
  else {
    const stream = peer.connection.open();
    peer.connection.sendHeaders(stream, { constant: REQUEST }, { isEnd: true });
    peer.connection.takeOutput();
  }
  return peer;
}

/**
 * For each rule, sends frames to a connection with the open stream 1, and checks that the last is
 * rejected.
 */
function rejects(
  role: "server" | "client",
  reaction: Reaction,
  rules: Readonly<Record<string, readonly Uint8Array[]>>,
): void {
  for (const [rule, frames] of Object.entries(rules)) {
    Deno.test(`http2/connection: ${rule}`, () => {
      const peer = peerOf(role);
      const before = peer.send(...frames.slice(0, -1));
      const isFine = before.events.every(({ type }) =>
        type === "headers" || type === "data" || type === "reset"
      );
      assert(isFine, "An earlier frame was rejected");
      const { events, frames: sent } = peer.send(frames.at(-1)!);
      const [type, code, end] = "connectionError" in reaction
        ? [frame.GOAWAY, reaction.connectionError, "failed"]
        : [frame.RST_STREAM, reaction.streamError, "reset"];
      const answer = sent.find((one) => one.type === type);
      assertEquals(answer?.payload.slice(-4), uint32(code));
      assertEquals(events.at(-1)?.type, end);
      assertEquals(
        peer.send(headers(99)).events.length,
        end === "reset" ? 1 : 0,
      );
    });
  }
}

/** Checks that malformed headers end their stream, and nothing else. */
function malformed(rule: string, list: Headers): void {
  Deno.test(`http2/connection: ${rule}`, () => {
    const peer = new Peer("server");
    const { events, frames } = peer.send(headers(1, list), headers(3));
    assertEquals(frames.map(codeOf), [PROTOCOL_ERROR]);
    assertEquals(events.map(({ type }) => type), ["reset", "headers"]);
  });
}

function codeOf({ type, payload }: frame.Frame): number | undefined {
  if (type !== frame.RST_STREAM) return undefined;
  return new DataView(payload.buffer).getUint32(0);
}

function bytesOf(frames: readonly frame.Frame[], streamId: number): number {
  return frames.filter((one) =>
    one.type === frame.DATA && one.streamId === streamId
  ).reduce((sum, { payload }) => sum + payload.length, 0);
}

const { DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PING, GOAWAY } = frame;
const { PADDED, CONTINUATION, HAS_PRIORITY, WINDOW_UPDATE } = frame;
const SIZE_ERROR = { connectionError: frame.FRAME_SIZE_ERROR };
const PROTOCOL = { connectionError: PROTOCOL_ERROR };
const FLOW = { connectionError: FLOW_CONTROL_ERROR };
const CALM = { connectionError: frame.ENHANCE_YOUR_CALM };

function bytes(length: number): { payload: Uint8Array } {
  return { payload: new Uint8Array(length) };
}

/** A frame whose payload has only zeros. */
function zeros(type: number, length: number, streamId = 0): Uint8Array {
  return frameOf(type, { streamId, ...bytes(length) });
}

/** A server with an open stream 1, whose request has not ended. */
function serverWithStream(...before: readonly Uint8Array[]) {
  const peer = new Peer("server");
  const [event] = peer.send(...before, headers(1)).events;
  assert(event?.type === "headers");
  return { peer, connection: peer.connection, stream: event.stream };
}

// ---------------------------------------------------------------- invalid frames

const ANNOUNCED = [...REQUEST, "content-length", "3"];

rejects("server", SIZE_ERROR, {
  "4.2: a frame above 16,384 bytes": [data(1, 16_385)],
  "6.3: PRIORITY with the wrong size": [zeros(PRIORITY, 4, 1)],
  "6.4: RST_STREAM with the wrong size": [zeros(RST_STREAM, 5, 1)],
  "6.5: SETTINGS with the wrong size": [zeros(SETTINGS, 5)],
  "6.5: an acknowledgment of SETTINGS with content": [
    frameOf(SETTINGS, { flags: frame.ACK, ...bytes(6) }),
  ],
  "6.7: PING with the wrong size": [zeros(PING, 7)],
  "6.8: GOAWAY with the wrong size": [zeros(GOAWAY, 7)],
  "6.9: WINDOW_UPDATE with the wrong size": [zeros(WINDOW_UPDATE, 3)],
});

rejects(
  "server",
  { connectionError: frame.COMPRESSION_ERROR },
  {
    "4.3: a header block that can't be decoded": [
      frameOf(HEADERS, { streamId: 3, flags: 4, payload: Uint8Array.of(0x80) }),
    ],
  },
);

rejects("server", PROTOCOL, {
  "5.1: DATA on an idle stream": [data(3)],
  "5.1: RST_STREAM on an idle stream": [reset(3)],
  "5.1: WINDOW_UPDATE on an idle stream": [windowUpdate(3, 1)],
  "5.1.1: a request on an even stream": [headers(2)],
  "5.1.1: a stream id below the last one": [headers(7), headers(5)],
  "6.1: DATA without a stream": [data(0)],
  "6.1: more padding than DATA": [
    headers(3),
    data(3, 0),
    paddedData(3, { length: 4, padding: 5 }),
  ],
  "6.2: HEADERS without a stream": [headers(0)],
  "6.2: HEADERS with more padding than payload": [
    frameOf(HEADERS, {
      streamId: 3,
      flags: PADDED | frame.END_HEADERS,
      payload: Uint8Array.of(1),
    }),
  ],
  "6.3: PRIORITY without a stream": [zeros(PRIORITY, 5)],
  "6.3: a stream that depends on itself": [
    frameOf(PRIORITY, { streamId: 1, payload: Uint8Array.of(0, 0, 0, 1, 0) }),
  ],
  "6.4: RST_STREAM without a stream": [reset(0)],
  "6.5: SETTINGS on a stream": [zeros(SETTINGS, 0, 1)],
  "6.5.2: an invalid ENABLE_PUSH": [settings([frame.ENABLE_PUSH, 2])],
  "6.5.2: a frame size below 2^14": [settings([frame.MAX_FRAME_SIZE, 16_383])],
  "6.5.2: a frame size of 2^24": [settings([frame.MAX_FRAME_SIZE, 2 ** 24])],
  "6.7: PING on a stream": [zeros(PING, 8, 1)],
  "6.8: GOAWAY on a stream": [zeros(GOAWAY, 8, 1)],
  "6.9: WINDOW_UPDATE of 0 for the connection": [windowUpdate(0, 0)],
  "6.10: CONTINUATION without HEADERS": [zeros(CONTINUATION, 0, 1)],
  "6.10: a header block that another frame interrupts": [
    zeros(HEADERS, 0, 3),
    zeros(PING, 8),
  ],
  "6.10: a header block that continues on another stream": [
    zeros(HEADERS, 0, 3),
    zeros(CONTINUATION, 0, 5),
  ],
});

rejects(
  "server",
  { streamError: STREAM_CLOSED },
  {
    "5.1: DATA on a half-closed stream": [data(1)],
    "5.1: HEADERS on a half-closed stream": [headers(1)],
  },
);

rejects(
  "server",
  { connectionError: STREAM_CLOSED },
  {
    "5.1: DATA on a stream that the peer has reset": [reset(1), data(1)],
    "5.1: HEADERS on a stream that the peer has reset": [reset(1), headers(1)],
  },
);

rejects("client", PROTOCOL, {
  "5.1.1: a server opens a stream": [headers(2)],
  "6.6: PUSH_PROMISE": [zeros(frame.PUSH_PROMISE, 4, 1)],
});

rejects("server", FLOW, {
  "6.5.2: a window above 2^31-1": [
    settings([frame.INITIAL_WINDOW_SIZE, 2 ** 31]),
  ],
  "6.9.1: a window of the connection above 2^31-1": [
    windowUpdate(0, 2 ** 31 - 1),
  ],
  "6.9.2: SETTINGS that enlarge a stream's window above 2^31-1": [
    windowUpdate(1, 2 ** 30),
    settings([frame.INITIAL_WINDOW_SIZE, 2 ** 30 + 1]),
  ],
});

rejects(
  "server",
  { streamError: PROTOCOL_ERROR },
  {
    "6.9: WINDOW_UPDATE of 0 for a stream": [windowUpdate(1, 0)],
    "8.1: HEADERS in the middle of a request": [
      headers(3),
      headers(3, ["a", "b"]),
    ],
    "8.3: a pseudo header in trailers": [
      headers(3),
      headers(3, [":path", "/"], END_STREAM),
    ],
    "8.1.1: a content-length without a body": [
      headers(3, ANNOUNCED, END_STREAM),
    ],
    "8.1.1: a short body": [headers(3, ANNOUNCED), data(3, 2, END_STREAM)],
    "8.1.1: a long body": [headers(3, ANNOUNCED), data(3, 2), data(3, 2)],
    "8.1.1: a short body with trailers": [
      headers(3, ANNOUNCED),
      data(3, 2),
      headers(3, ["a", "b"], END_STREAM),
    ],
  },
);

rejects(
  "server",
  { streamError: FLOW_CONTROL_ERROR },
  { "6.9.1: a stream's window above 2^31-1": [windowUpdate(1, 2 ** 31 - 1)] },
);

rejects(
  "client",
  { streamError: PROTOCOL_ERROR },
  {
    "8.1: DATA before the headers of a response": [data(1)],
    "8.1: an interim response that ends the stream": [
      headers(1, [":status", "103"], END_STREAM),
    ],
    "8.3.2: a response without a status": [headers(1, ["a", "b"])],
  },
);

rejects("server", CALM, {
  "10.5.1: a header block above the limit": [
    zeros(HEADERS, 16_000, 3),
    zeros(CONTINUATION, 4001, 3),
  ],
});

// ---------------------------------------------------------------- 3 and 4: connections and frames

Deno.test("http2/connection: 3.4: the preface may arrive in pieces; a wrong one, or one without SETTINGS, ends the connection", () => {
  const limits = { streamsMax: 1, headerBytesMax: 1000, windowBytes: WINDOW };
  const start = concat(preface(), settings(), headers(1));
  const one = new Http2Connection("server", limits);
  const events = Array.from(start, (byte) => one.receive(Uint8Array.of(byte)));
  assertEquals(events.flat().map(({ type }) => type), ["headers"]);
  const wrong = new TextEncoder().encode("PRI * HTTP/1");
  for (const bytes of [wrong, concat(preface(), headers(1))]) {
    const [failure] = new Http2Connection("server", limits).receive(bytes);
    assertEquals(failure?.type, "failed");
  }
});

Deno.test("http2/connection: 4.3: the headers of refused and reset streams change the table", () => {
  const peer = new Peer("server", { streamsMax: 1 });
  const encoder = new HpackEncoder();
  const send = (streamId: number, list: Headers) => {
    const output = new ByteBuffer();
    encoder.encode(output, { constant: list });
    const payload = output.take();
    const flags = frame.END_HEADERS;
    return peer.send(frameOf(HEADERS, { streamId, flags, payload })).events;
  };
  const [first] = send(1, REQUEST);
  assert(first?.type === "headers");
  assertEquals(send(3, [...REQUEST, "refused", "3"]), []);
  peer.connection.reset(first.stream, frame.CANCEL);
  assertEquals(send(1, ["late", "1"]), []);
  const list = [...REQUEST, "refused", "3", "late", "1"];
  const [last] = send(5, list);
  assert(last?.type === "headers");
  assertEquals(last.headers, list);
});

// ---------------------------------------------------------------- 5: streams

Deno.test("http2/connection: 5.1: late frames on a stream that this end has reset are ignored", () => {
  const { peer, connection, stream } = serverWithStream();
  connection.reset(stream, frame.CANCEL);
  assertEquals(codeOf(parse(connection.takeOutput())[0]!), frame.CANCEL);
  const late = [data(1), windowUpdate(1, 1), headers(1, ["a", "b"]), reset(1)];
  assertEquals(peer.send(...late), { events: [], frames: [] });
  // The DATA counts for the window of the connection.
  const { frames } = peer.send(...Array(3).fill(data(1, 16_000)));
  assertEquals(frames.map((one) => one.payload), [uint32(48_001)]);
});

Deno.test("http2/connection: 5.1.2: streams above the limit are refused", () => {
  const peer = new Peer("server", { streamsMax: 2 });
  const { events, frames } = peer.send(headers(1), headers(3), headers(5));
  assertEquals(events.length, 2);
  assertEquals(frames.map(codeOf), [frame.REFUSED_STREAM]);
  assertEquals(peer.send(reset(1), headers(7)).events.at(-1)?.type, "headers");
});

Deno.test("http2/connection: 5.1.2: a client learns how many streams it may open", () => {
  const peer = new Peer("client");
  assertEquals(peer.connection.streamsLeft, Infinity);
  peer.send(settings([frame.MAX_CONCURRENT_STREAMS, 2]));
  peer.connection.open();
  assertEquals(peer.connection.streamsLeft, 1);
});

Deno.test("http2/connection: 5.5: unknown frames and settings are ignored", () => {
  const peer = new Peer("server");
  const unknown = frameOf(99, { streamId: 7, flags: 255, ...bytes(10) });
  const { events, frames } = peer.send(unknown, settings([99, 1]), headers(1));
  assertEquals(events.map(({ type }) => type), ["headers"]);
  assertEquals(frames.map(({ type }) => type), [SETTINGS]);
});

// ---------------------------------------------------------------- 6: frames

function paddedData(
  streamId: number,
  { length, padding }: { length: number; padding: number },
): Uint8Array {
  const payload = new Uint8Array(1 + length);
  payload[0] = padding;
  return frameOf(DATA, { streamId, flags: PADDED, payload });
}

Deno.test("http2/connection: 6.1: padding is removed, but counts for the windows", () => {
  const peer = new Peer("server");
  const padded = paddedData(1, { length: 16_000, padding: 250 });
  const { events, frames } = peer.send(headers(1), padded, padded, padded);
  const sizes = events.map((one) => one.type === "data" && one.data.length);
  assertEquals(sizes, [false, 15_750, 15_750, 15_750]);
  const updates = frames.map(({ type, payload }) => [type, payload]);
  const update = [WINDOW_UPDATE, uint32(3 * 16_001)];
  assertEquals(updates, [update, update]);
});

Deno.test("http2/connection: 6.2: the padding and priority of HEADERS are removed", () => {
  const peer = new Peer("server");
  const payload = concat(
    Uint8Array.of(3, 0, 0, 0, 0, 16),
    blockOf(REQUEST),
    new Uint8Array(3),
  );
  const flags = PADDED | HAS_PRIORITY | frame.END_HEADERS;
  const padded = frameOf(HEADERS, { streamId: 1, flags, payload });
  const [event] = peer.send(padded).events;
  assert(event?.type === "headers");
  assertEquals(event.headers, REQUEST);
});

Deno.test("http2/connection: 6.5.3: SETTINGS are acknowledged, acknowledgments aren't", () => {
  const peer = new Peer("server");
  const { frames } = peer.send(settings(), frameOf(SETTINGS, { flags: 1 }));
  assertEquals(frames.map(({ type, flags }) => [type, flags]), [[SETTINGS, 1]]);
});

Deno.test("http2/connection: 6.7: PING is answered with the same content", () => {
  const peer = new Peer("server");
  const payload = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8);
  const { frames } = peer.send(frameOf(PING, { payload }));
  assertEquals(frames, [{ type: PING, flags: 1, streamId: 0, payload }]);
  assertEquals(peer.send(frameOf(PING, { flags: 1, payload })).frames, []);
});

Deno.test("http2/connection: 6.8: after GOAWAY, a client opens no streams", () => {
  const peer = peerOf("client");
  const { events } = peer.send(frameOf(GOAWAY, bytes(8)));
  assertEquals(events, [{ type: "goaway", lastStreamId: 0 }]);
  assertEquals(peer.connection.streamsLeft, 0);
  assertEquals(peer.connection.streams, 1);
});

Deno.test("http2/connection: 6.8: a server serves streams that were opened before its GOAWAY arrived", () => {
  const peer = new Peer("server");
  peer.connection.goAway();
  const { events, frames } = peer.send(headers(1));
  assertEquals(events.map(({ type }) => type), ["headers"]);
  assertEquals(frames[0]?.payload, concat(uint32(2 ** 31 - 1), uint32(0)));
});

Deno.test("http2/connection: 6.9.1: the windows for received data are enlarged in time", () => {
  const peer = new Peer("server");
  const windows = [WINDOW, WINDOW];
  peer.send(headers(1));
  for (let i = 0; i < 100; i++) {
    for (const { streamId, payload } of peer.send(data(1, 16_384)).frames) {
      windows[streamId]! += new DataView(payload.buffer).getUint32(0);
    }
    for (const id of [0, 1]) windows[id]! -= 16_384;
    assert(Math.min(...windows) >= 16_384);
  }
});

Deno.test("http2/connection: 6.9.1: data waits for the windows of the stream and the connection", () => {
  const peer = new Peer("server");
  const { connection } = peer;
  const { events } = peer.send(headers(1), headers(3));
  const [one, other] = events.map((event) =>
    event.type === "headers" ? event.stream : undefined
  );
  connection.sendData(one!, new Uint8Array(100_000));
  connection.sendData(other!, new Uint8Array(100_000));
  const first = parse(connection.takeOutput());
  // They take turns, and the connection has a window for 65,535 bytes.
  assertEquals([bytesOf(first, 1), bytesOf(first, 3)], [32_768, 32_767]);
  assertEquals(connection.queuedBytes, 200_000 - WINDOW);
  assertEquals(connection.hasOutput, false);
  const second = peer.send(windowUpdate(0, 2 ** 30)).frames;
  assertEquals([bytesOf(second, 1), bytesOf(second, 3)], [32_767, 32_768]);
  const third = peer.send(windowUpdate(3, 10)).frames;
  assertEquals([bytesOf(third, 1), bytesOf(third, 3)], [0, 10]);
});

Deno.test("http2/connection: 6.9.1: only a piece that is sent once, and has left its queue, lends its memory to the next", () => {
  const { peer, connection, stream } = serverWithStream();
  const received: Uint8Array[] = [];
  const bytes = 200_003;
  const [once, shared] = [1, 2].map((seed) =>
    new Uint8Array(bytes).map((_, at) => seed * at % 251)
  );
  const expected = concat(once!, shared!);
  connection.sendData(stream, sendOnlyOnce(once!));
  connection.sendData(stream, shared!);
  const lent: ArrayBufferLike[] = [];
  while (connection.queuedBytes > 0) {
    const { frames } = peer.send(windowUpdate(0, 1000), windowUpdate(1, 1000));
    received.push(...frames.map(({ payload }) => payload.slice()));
    lent.push(allocate(bytes).fill(0).buffer);
  }
  assertEquals(concat(...received), expected);
  assert(!lent.includes(shared!.buffer));
  const other = sendOnlyOnce(new Uint8Array(bytes));
  peer.send(windowUpdate(0, 2 * bytes), windowUpdate(1, 2 * bytes));
  connection.sendData(stream, other);
  connection.takeOutput();
  assert(allocate(bytes).buffer === other.buffer);
});

Deno.test("http2/connection: 6.9.2: SETTINGS change the windows of open streams, also below 0", () => {
  const { peer, connection, stream } = serverWithStream(
    settings([frame.INITIAL_WINDOW_SIZE, 100]),
  );
  connection.sendData(stream, new Uint8Array(1000));
  assertEquals(bytesOf(parse(connection.takeOutput()), 1), 100);
  const resize = (size: number) =>
    bytesOf(peer.send(settings([frame.INITIAL_WINDOW_SIZE, size])).frames, 1);
  assertEquals(resize(40), 0);
  assertEquals(bytesOf(peer.send(windowUpdate(1, 60)).frames, 1), 0);
  assertEquals(bytesOf(peer.send(windowUpdate(1, 1)).frames, 1), 1);
  assertEquals(resize(50), 10);
});

Deno.test("http2/connection: 6.10: a header block may be divided anywhere", () => {
  const block = blockOf(REQUEST);
  for (let at = 0; at <= block.length; at++) {
    const peer = new Peer("server");
    const { events } = peer.send(
      frameOf(HEADERS, {
        streamId: 1,
        flags: END_STREAM,
        payload: block.slice(0, at),
      }),
      frameOf(CONTINUATION, {
        streamId: 1,
        flags: frame.END_HEADERS,
        payload: block.slice(at),
      }),
    );
    const [event] = events;
    assert(event?.type === "headers");
    assertEquals([event.headers, event.isEnd], [REQUEST, true]);
  }
});

Deno.test("http2/connection: 6.10: large headers are sent in several frames", () => {
  const server = new Peer("server", { headerBytesMax: 100_000 });
  const client = new Peer("client");
  const stream = client.connection.open();
  const variable = [...REQUEST, "large", "x".repeat(40_000)];
  client.connection.sendHeaders(stream, { constant: [], variable });
  const output = client.connection.takeOutput();
  const types = parse(output).map(({ type }) => type);
  assertEquals(types, [HEADERS, CONTINUATION, CONTINUATION]);
  const [event] = server.send(output).events;
  assert(event?.type === "headers");
  assertEquals(event.headers, variable);
});

// ---------------------------------------------------------------- 8: requests and responses

Deno.test("http2/connection: 8.1: interim responses are skipped, and trailers are accepted", () => {
  const peer = peerOf("client");
  const { events } = peer.send(
    headers(1, [":status", "103"]),
    headers(1, RESPONSE),
    data(1),
    headers(1, ["grpc-status", "0"], END_STREAM),
  );
  const seen = events.map((event) =>
    event.type === "headers" ? event.headers : event.type
  );
  assertEquals(seen, [RESPONSE, "data", ["grpc-status", "0"]]);
  assertEquals(peer.connection.streams, 0);
});

Deno.test("http2/connection: 8.1: a server that has responded early ends the request", () => {
  const { peer, connection, stream } = serverWithStream();
  const constant = [":status", "405"];
  connection.sendHeaders(stream, { constant }, { isEnd: true });
  const { frames } = peer.send(data(1));
  assertEquals(frames.map(({ type }) => type), [HEADERS, RST_STREAM]);
  assertEquals(codeOf(frames[1]!), frame.NO_ERROR);
  assertEquals(connection.streams, 0);
});

malformed("8.2.1: an uppercase name", [...REQUEST, "Name", "a"]);
malformed("8.2.1: an empty name", [...REQUEST, "", "a"]);
malformed("8.2.1: a value with a line break", [...REQUEST, "name", "a\nb"]);
malformed("8.2.2: a header for HTTP/1.1", [...REQUEST, "connection", "close"]);
malformed("8.2.2: te with another value", [...REQUEST, "te", "gzip"]);
malformed("8.3: a pseudo header after others", ["a", "b", ...REQUEST]);
malformed("8.3: an unknown pseudo header", [":a", "b", ...REQUEST]);
malformed("8.3: a pseudo header of responses", [":status", "200", ...REQUEST]);
malformed("8.3: a pseudo header twice", [":method", "POST", ...REQUEST]);
malformed("8.3.1: no method", REQUEST.slice(2));
malformed("8.3.1: an empty path", [
  ...[":method", "POST", ":scheme", "http", ":path", ""],
]);

// ---------------------------------------------------------------- 10.5: denial of service

Deno.test("http2/connection: 10.5.1: a decoded header list above the limit resets its stream", () => {
  const peer = new Peer("server", { headerBytesMax: 1000 });
  const many = [...REQUEST, ...Array(80).fill("a")];
  const { events, frames } = peer.send(headers(1, many), headers(3));
  assertEquals(events.map(({ type }) => type), ["reset", "headers"]);
  assertEquals(frames.map(codeOf), [frame.ENHANCE_YOUR_CALM]);
});

/** Ten thousand of each are accepted per second; a reset counts five times. */
const floods: Readonly<Record<string, (id: number) => readonly Uint8Array[]>> =
  {
    "PING": () => [frameOf(PING, bytes(8))],
    "acknowledgments of PING": () => [frameOf(PING, { flags: 1, ...bytes(8) })],
    "SETTINGS": () => [settings()],
    "acknowledgments of SETTINGS": () => [frameOf(SETTINGS, { flags: 1 })],
    "GOAWAY": () => [frameOf(GOAWAY, bytes(8))],
    "WINDOW_UPDATE": () => [windowUpdate(0, 1)],
    "PRIORITY": () => [frameOf(PRIORITY, { streamId: 1, ...bytes(5) })],
    "empty DATA": (id) => id === 3 ? [headers(3)] : [data(3, 0)],
    "RST_STREAM": (id) => [headers(id), reset(id)],
    "refused streams": (id) => [headers(id)],
    "malformed requests": (id) => [headers(id, [])],
    "unknown frames": () => [frameOf(99)],
  };
for (const [name, framesOf] of Object.entries(floods)) {
  Deno.test(`http2/connection: 10.5: a flood of ${name} ends the connection`, () => {
    const flood = (peer: Peer, rounds: number, hasTicks: boolean) => {
      for (let i = 1; i <= rounds; i++) {
        if (hasTicks && i % 1000 === 0) peer.connection.tick();
        const { events } = peer.send(...framesOf(2 * i + 1));
        const last = events.at(-1);
        if (last?.type === "failed") return last.code;
      }
      return undefined;
    };
    assertEquals(flood(peerOf("server"), 10_100, false), CALM.connectionError);
    assertEquals(flood(peerOf("server"), 10_100, true), undefined);
  });
}

/** Frames after which the server itself resets a stream whose request it may be working on. */
const provocations: Readonly<Record<string, (id: number) => Uint8Array>> = {
  "a window of 0": (id) => windowUpdate(id, 0),
  "a window that is too large": (id) => windowUpdate(id, 2 ** 31 - 1),
  "data after the end": (id) => data(id, 1),
  "headers after the end": (id) => headers(id),
};
for (const [name, frameOf] of Object.entries(provocations)) {
  Deno.test(`http2/connection: 10.5: a reset provoked by ${name} counts like one by the client`, () => {
    const roundsUntilFailure = (last: (id: number) => Uint8Array) => {
      const peer = peerOf("server");
      for (let round = 1;; round++) {
        const id = 2 * round + 1;
        const { events } = peer.send(
          headers(id, REQUEST, END_STREAM),
          last(id),
        );
        if (events.at(-1)?.type === "failed") return round;
        assert(events.at(-1)?.type === "reset", "the stream was not reset");
      }
    };
    const own = roundsUntilFailure((id) => reset(id));
    assertLess(roundsUntilFailure(frameOf), own + 1);
  });
}

Deno.test("http2/connection: 10.5: a flood of CONTINUATION ends the connection", () => {
  const peer = new Peer("server");
  const empty = frameOf(CONTINUATION, { streamId: 1 });
  const flood = Array(10_001).fill(empty);
  const [failure] =
    peer.send(frameOf(HEADERS, { streamId: 1 }), ...flood).events;
  assertEquals(
    failure?.type === "failed" && failure.code,
    CALM.connectionError,
  );
});

Deno.test("http2/connection: 10.5: a peer that reads nothing is disconnected", () => {
  const peer = new Peer("server");
  const { connection } = peer;
  const large = "x".repeat(10_000);
  let failure;
  for (let id = 1; failure === undefined && id < 1000; id += 2) {
    const event = connection.receive(headers(id, REQUEST, END_STREAM)).at(-1);
    if (event?.type === "headers") {
      const response = { constant: [], variable: [...RESPONSE, "a", large] };
      connection.sendHeaders(event.stream, response, { isEnd: true });
    } else failure = event;
  }
  assertEquals(
    failure?.type === "failed" && failure.code,
    CALM.connectionError,
  );
  assertLess(connection.takeOutput().length, 1_100_000);
});

Deno.test("http2/connection: 10.5: streams that are reset without a window leave nothing behind", () => {
  const peer = new Peer("server", { streamsMax: 1 });
  const { connection } = peer;
  for (let id = 1; id < 1000; id += 2) {
    const [event] = peer.send(headers(id)).events;
    assert(event?.type === "headers");
    connection.sendData(event.stream, new Uint8Array(100_000));
    peer.send(reset(id));
    assertEquals([connection.queuedBytes, connection.hasOutput], [0, false]);
  }
});

Deno.test("http2/connection: 10.5: the time to send many small pieces is linear", () => {
  const { connection, stream } = serverWithStream(
    settings([frame.INITIAL_WINDOW_SIZE, 2 ** 30]),
    windowUpdate(0, 2 ** 30),
  );
  for (let i = 0; i < 200_000; i++) {
    connection.sendData(stream, new Uint8Array(1));
  }
  const tookMs = cpuTimeMsOf(() => {
    assertEquals(bytesOf(parse(connection.takeOutput()), 1), 200_000);
  });
  // It took more than a minute when each piece moved the others.
  assertLess(tookMs, 10_000);
});

Deno.test("http2/connection: 5.4.1: after a connection error, nothing but GOAWAY is sent", () => {
  const { peer, connection, stream } = serverWithStream();
  connection.sendData(stream, new Uint8Array(100_000));
  const { frames } = peer.send(data(0), headers(3));
  assertEquals(frames.map(({ type }) => type), [GOAWAY]);
  connection.sendData(stream, new Uint8Array(10));
  connection.end(stream);
  assertEquals([connection.queuedBytes, connection.hasOutput], [0, false]);
});
