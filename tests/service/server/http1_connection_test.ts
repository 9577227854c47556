/** The server's end of HTTP/1.1: what it accepts, and what it sends. */

import { assert, assertEquals, assertLess, assertMatch } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { Http1Connection } from "../../../service/server/http1_connection.ts";
import { headerOf } from "../../../base/http2/headers.ts";
import type { Http2Event, Http2Stream } from "../../../base/http2/stream.ts";
import { cpuTimeMsOf } from "../../harness/cpu_time.ts";

const HEAD_BYTES_MAX = 4096;
const OK = { constant: [":status", "200"] };

function connection(): Http1Connection<never> {
  return new Http1Connection({ headerBytesMax: HEAD_BYTES_MAX });
}

function bytes(text: string): Uint8Array {
  return Uint8Array.from(text, (char) => char.charCodeAt(0));
}

function sent(http: Http1Connection<never>): string {
  let text = "";
  for (;;) {
    const output = http.takeOutput();
    if (output.length === 0) return text;
    text += new TextDecoder().decode(output);
  }
}

/** Events as short texts: `POST /a`, `data abc`, `end`. */
function described(events: readonly Http2Event<never>[]): string[] {
  return events.flatMap((event) => {
    const end = "isEnd" in event && event.isEnd ? ["end"] : [];
    switch (event.type) {
      case "headers": {
        const [, method, , path] = event.headers;
        return [`${method} ${path}`, ...end];
      }
      case "data": {
        const text = new TextDecoder().decode(event.data);
        return [...text === "" ? [] : [`data ${text}`], ...end];
      }
      default:
        return [event.type];
    }
  });
}

function streamOf(events: readonly Http2Event<never>[]): Http2Stream<never> {
  const [event] = events;
  assert(event?.type === "headers");
  return event.stream;
}

const HOST = "Host: a\r\n";
const ACCEPTED: readonly [string, readonly string[]][] = [
  [`GET /a?b HTTP/1.1\r\n${HOST}\r\n`, ["GET /a?b", "end"]],
  [`\r\nGET / HTTP/1.1\r\n${HOST}\r\n`, ["GET /", "end"]],
  [`GET / HTTP/1.0\r\n\r\n`, ["GET /", "end"]],
  [`GET http://a:1/b HTTP/1.1\r\n${HOST}\r\n`, ["GET /b", "end"]],
  [`GET http://a HTTP/1.1\r\n${HOST}\r\n`, ["GET /", "end"]],
  [
    `POST / HTTP/1.1\r\n${HOST}Content-Length: 3\r\n\r\nabc`,
    ["POST /", "data abc", "end"],
  ],
  [
    `POST / HTTP/1.1\r\n${HOST}Content-Length: 0\r\n\r\n`,
    ["POST /", "end"],
  ],
  [
    `POST / HTTP/1.1\r\n${HOST}Transfer-Encoding: Chunked\r\n\r\n` +
    "3\r\nabc\r\n0A ;x=y\r\n0123456789\r\n0\r\nTrailer: 1\r\n\r\n",
    ["POST /", "data abc0123456789", "end"],
  ],
];

Deno.test("http1: accepts requests, in one piece and byte by byte", () => {
  for (const [text, expected] of ACCEPTED) {
    assertEquals(described(connection().receive(bytes(text))), expected, text);
    const http = connection();
    const events = described(
      [...bytes(text)].flatMap((byte) => http.receive(Uint8Array.of(byte))),
    );
    const data = events.filter((event) => event.startsWith("data "))
      .map((event) => event.slice(5)).join("");
    const whole = [
      events[0]!,
      ...data === "" ? [] : [`data ${data}`],
      ...events.includes("end") ? ["end"] : [],
    ];
    assertEquals(whole, expected, text);
  }
});

const REFUSED: readonly [string, number][] = [
  ["GET / HTTP/1.1\r\n\r\n", 400], // No host.
  [`GET / HTTP/1.1\r\n${HOST}${HOST}\r\n`, 400],
  [`GET / HTTP/2.0\r\n${HOST}\r\n`, 400],
  [`GET  / HTTP/1.1\r\n${HOST}\r\n`, 400],
  [`GET a HTTP/1.1\r\n${HOST}\r\n`, 400],
  [`G(T / HTTP/1.1\r\n${HOST}\r\n`, 400],
  [`GET / HTTP/1.1\r\n${HOST}a : b\r\n\r\n`, 400],
  [`GET / HTTP/1.1\r\n${HOST}a: b\r\n c\r\n\r\n`, 400],
  [`GET / HTTP/1.1\r\n${HOST}a: b\nc: d\r\n\r\n`, 400],
  [`GET / HTTP/1.1\r\n${HOST}a: \0\r\n\r\n`, 400],
  [`POST / HTTP/1.1\r\n${HOST}Content-Length: +1\r\n\r\na`, 400],
  [
    `POST / HTTP/1.1\r\n${HOST}Content-Length: 1\r\nContent-Length: 1\r\n\r\na`,
    400,
  ],
  [
    `POST / HTTP/1.1\r\n${HOST}Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n`,
    400,
  ],
  [`POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n`, 400],
  [`POST / HTTP/1.1\r\n${HOST}Transfer-Encoding: gzip, chunked\r\n\r\n`, 501],
  [`GET /${"a".repeat(HEAD_BYTES_MAX)} HTTP/1.1\r\n${HOST}\r\n`, 431],
  [`GET /${"a".repeat(2 * HEAD_BYTES_MAX)}`, 431],
  ["\x16\x03\x01\x02", 400], // TLS.
];

Deno.test("http1: refuses malformed and ambiguous requests", () => {
  for (const [text, status] of REFUSED) {
    const http = connection();
    assertEquals(described(http.receive(bytes(text))), ["failed"], text);
    assertMatch(sent(http), new RegExp(`^HTTP/1.1 ${status} [\\s\\S]*close`));
    assert(http.isClosing);
    assertEquals(http.receive(bytes(`GET / HTTP/1.1\r\n${HOST}\r\n`)), []);
  }
});

const CHUNKED = `POST / HTTP/1.1\r\n${HOST}Transfer-Encoding: chunked\r\n\r\n`;

Deno.test("http1: refuses malformed chunks", () => {
  const chunks = [
    "x\r\n",
    "-1\r\n",
    "1\r\nab\r\n",
    "1\n",
    "123456789\r\n",
    "\r\n",
  ];
  for (const chunk of chunks) {
    const http = connection();
    const events = described(http.receive(bytes(CHUNKED + chunk)));
    assertEquals(events.slice(-2), ["reset", "failed"], chunk);
    assertMatch(sent(http), /^HTTP\/1.1 400 /);
  }
});

Deno.test("http1: responds to one request after the other", () => {
  const http = connection();
  const get = (path: string) => `GET ${path} HTTP/1.1\r\n${HOST}\r\n`;
  const first = http.receive(bytes(get("/1") + get("/2") + "GET"));
  assertEquals(described(first), ["GET /1", "end"]);
  assert(!http.hasInput);
  const stream = streamOf(first);
  http.sendHeaders(stream, { ...OK, variable: ["content-length", "2"] });
  http.sendData(stream, bytes("ab"));
  http.end(stream);
  assertEquals(sent(http), "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nab");
  assert(http.hasInput);
  const second = http.receive(new Uint8Array(0));
  assertEquals(described(second), ["GET /2", "end"]);
  http.sendHeaders(streamOf(second), OK, { isEnd: true });
  assertEquals(sent(http), "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
  // The rest is an incomplete request.
  assertEquals(http.receive(new Uint8Array(0)), []);
  assert(!http.hasInput);
  assert(!http.isClosing);
});

Deno.test("http1: streams a response in chunks, or up to the end of the connection", () => {
  for (const [version, body] of [["1", "2\r\nab\r\n0\r\n\r\n"], ["0", "ab"]]) {
    const http = connection();
    const events = http.receive(
      bytes(`GET / HTTP/1.${version}\r\n${HOST}\r\n`),
    );
    const stream = streamOf(events);
    http.sendHeaders(stream, OK);
    http.sendData(stream, bytes("ab"));
    assertEquals(stream.queuedBytes, http.queuedBytes);
    http.end(stream);
    assertEquals(sent(http).split("\r\n\r\n").slice(1).join("\r\n\r\n"), body);
    assertEquals(http.isClosing, version === "0");
  }
});

Deno.test("http1: closes the connection if the response comes before the end of the request", () => {
  const http = connection();
  const head = `POST / HTTP/1.1\r\n${HOST}Content-Length: 9\r\n\r\n`;
  const stream = streamOf(http.receive(bytes(head)));
  http.sendHeaders(stream, OK, { isEnd: true });
  assertMatch(sent(http), /\r\nconnection: close\r\n/);
  assert(http.isClosing);
  assertEquals(http.receive(bytes("123456789")), []);
});

Deno.test("http1: asks for a body only if the client waits for that", () => {
  const http = connection();
  const head =
    `POST / HTTP/1.1\r\n${HOST}Expect: 100-continue\r\nContent-Length: 1\r\n\r\n`;
  const stream = streamOf(http.receive(bytes(head)));
  http.continue(stream);
  assertEquals(sent(http), "HTTP/1.1 100 Continue\r\n\r\n");
  const other = connection();
  other.continue(streamOf(other.receive(bytes(head.replace("Expect", "A")))));
  assertEquals(sent(other), "");
});

Deno.test("http1: a client that sends requests without reading is limited", () => {
  const http = connection();
  const get = `GET / HTTP/1.1\r\n${HOST}\r\n`;
  const first = http.receive(bytes(get));
  http.receive(bytes(get.repeat(HEAD_BYTES_MAX / get.length + 1)));
  http.sendHeaders(streamOf(first), OK, { isEnd: true });
  assertMatch(sent(http), /connection: close/);
  assert(http.isClosing);
});

Deno.test("http1: slow and idle clients are late, but not clients that wait for a response", () => {
  const late = (input: string) => {
    const http = connection();
    http.receive(bytes(input));
    for (let ticks = 1; ticks < 1000; ticks++) {
      http.tick();
      if (http.isLate) return ticks;
    }
    return Infinity;
  };
  assertEquals(late("GET / HTTP/1.1\r\n"), 11);
  assertEquals(late(""), 121);
  assertEquals(late(`GET / HTTP/1.1\r\n${HOST}\r\n`), Infinity);
});

Deno.test("http1: headers have the form of HTTP/2", () => {
  const text = `GET / HTTP/1.1\r\nHost: A:1\r\nX-Y:  b c \t\r\n\r\n`;
  const [event] = connection().receive(bytes(text));
  assert(event?.type === "headers");
  assertEquals(headerOf(event.headers, ":authority"), "A:1");
  assertEquals(headerOf(event.headers, "x-y"), "b c");
});

Deno.test("http1: the time to trim a header is linear", () => {
  const http = new Http1Connection({ headerBytesMax: 1_000_000 });
  const text = `GET / HTTP/1.1\r\n${HOST}a: b${" ".repeat(200_000)}c\r\n\r\n`;
  const tookMs = cpuTimeMsOf(() => {
    assertEquals(http.receive(bytes(text))[0]?.type, "headers");
  });
  // A search for trailing spaces that starts at each space takes half a minute.
  assertLess(tookMs, 5000);
});

Deno.test("http1: damaged requests have the same result, however they are split", async () => {
  const requests = ACCEPTED.map(([text]) => [...bytes(text)]);
  await fc.assert(fc.property(
    fc.constantFrom(...requests),
    fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 2 }),
    fc.array(fc.integer({ min: 1, max: 40 }), { minLength: 1 }),
    (request, damages, lengths) => {
      const damaged = Uint8Array.from(request);
      for (const [at, byte] of damages) damaged[at % damaged.length] = byte;
      const whole = connection();
      const events = described(whole.receive(damaged));
      const split = connection();
      const pieces: string[] = [];
      for (let at = 0, i = 0; at < damaged.length; i++) {
        const end = at + lengths[i % lengths.length]!;
        pieces.push(...described(split.receive(damaged.slice(at, end))));
        at = end;
      }
      const withoutData = (all: readonly string[]) =>
        all.filter((event) => !event.startsWith("data "));
      assertEquals(withoutData(pieces), withoutData(events));
      assertEquals(sent(split), sent(whole));
    },
  ));
});
