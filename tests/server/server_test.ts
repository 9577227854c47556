/**
 * The same definitions and handlers, served by `service/server/server.ts` and by the server of grpc-js, behave
 * the same to a client. Clients in other languages are in `foreign_clients_test.ts`.
 */

import type * as Grpc from "@grpc/grpc-js";
import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { bytes } from "../harness/load.ts";
import { needs } from "../harness/needs.ts";
import { prefixed, RawClient } from "../harness/raw_http2.ts";
import {
  type Note,
  type ServerKind,
  startTestServer,
  type TestServer,
} from "../grpc/test_service.ts";

const METHODS = ["Unary", "Collect", "Spread", "Chat"];
const MIB = 1024 * 1024;
const LONG_MS = 10_000;

/** What a client sees of a call. */
interface Transcript {
  readonly notes: Note[];
  readonly status: { code: number; details: string };
  readonly headers: Record<string, unknown>;
  readonly trailers: Record<string, unknown>;
}

interface CallOptions {
  readonly metadata?: Record<string, (string | Buffer)[]>;
  readonly deadlineMs?: number;
  /** Called with the running call. */
  readonly during?: (call: Grpc.ClientDuplexStream<unknown, Note>) => void;
}

/** Calls a server with the client of grpc-js. */
class Client implements Disposable {
  readonly server: TestServer;
  readonly #grpc: typeof Grpc;
  readonly #client: Grpc.Client;

  constructor(server: TestServer, grpc: typeof Grpc) {
    this.server = server;
    this.#grpc = grpc;
    this.#client = new grpc.Client(
      server.address,
      grpc.credentials.createInsecure(),
      {
        "grpc.use_local_subchannel_pool": 1,
        "grpc.max_receive_message_length": 64 * MIB,
      },
    );
  }

  /** Makes a call of any kind, as a stream: on the wire, they are all alike. */
  async call(
    method: string,
    requests: readonly Partial<Note>[],
    { metadata = {}, deadlineMs = LONG_MS, during }: CallOptions = {},
  ): Promise<Transcript> {
    const sent = new this.#grpc.Metadata();
    for (const [name, values] of Object.entries(metadata)) {
      for (const value of values) sent.add(name, value);
    }
    const { requestSerialize, responseDeserialize } = this.server
      .definition["Chat"]!;
    const call = this.#client.makeBidiStreamRequest(
      `/test.Test/${method}`,
      requestSerialize,
      responseDeserialize as (bytes: Buffer) => Note,
      sent,
      { deadline: Date.now() + deadlineMs },
    );
    const { promise, resolve } = Promise.withResolvers<Grpc.StatusObject>();
    const notes: Note[] = [];
    let headers = {};
    call.on("metadata", (received) => headers = custom(received));
    call.on("data", (note: Note) => notes.push(note));
    call.on("error", () => {});
    call.on("status", resolve);
    for (const request of requests) call.write(request);
    call.end();
    during?.(call);
    const { code, details, metadata: trailers } = await promise;
    return {
      notes,
      // The server of grpc-js sends the text "OK", which others omit.
      status: { code, details: code === 0 ? "" : details },
      headers,
      trailers: custom(trailers),
    };
  }

  [Symbol.dispose](): void {
    this.#client.close();
  }
}

/** The metadata that a handler has added. */
function custom(metadata: Grpc.Metadata): Record<string, unknown> {
  const names = Object.keys(metadata.getMap()).filter((name) =>
    name.startsWith("x-")
  );
  return Object.fromEntries(
    names.sort().map((name) => [name, metadata.get(name)]),
  );
}

/** Tests only dkv's server, where that of grpc-js does something else. */
function check(
  name: string,
  scenario: (client: Client) => Promise<unknown>,
): void {
  needs(["env", "net"], `grpc server: ${name}`, async () => {
    const grpc = await import("@grpc/grpc-js");
    await using server = await startTestServer("dkv");
    using client = new Client(server, grpc);
    await scenario(client);
  }, { sanitizeOps: false, sanitizeResources: false });
}

/** Runs a scenario on both servers, and compares what it returns. */
function compare(
  name: string,
  scenario: (client: Client) => Promise<unknown>,
): void {
  needs(["env", "net"], `grpc server: ${name}`, async () => {
    const grpc = await import("@grpc/grpc-js");
    const outcomes: unknown[] = [];
    for (const kind of ["grpc-js", "dkv"] satisfies ServerKind[]) {
      await using server = await startTestServer(kind);
      using client = new Client(server, grpc);
      outcomes.push(await scenario(client));
    }
    assertEquals(outcomes[1], outcomes[0]);
  }, { sanitizeOps: false, sanitizeResources: false });
}

/** Waits until the server's handlers have reported something. */
async function seen(server: TestServer, event: string): Promise<void> {
  const end = performance.now() + LONG_MS;
  while (!server.events.includes(event)) {
    assert(performance.now() < end, `not seen: ${event}, ${server.events}`);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
}

const THREE = [{ text: "a" }, { text: "b" }, { text: "ç" }];

compare("calls of all four kinds", async (client) => {
  const results = [
    await client.call("Unary", [{ text: "once" }]),
    await client.call("Collect", THREE),
    await client.call("Collect", []),
    await client.call("Spread", [{ text: "many", count: 100 }]),
    await client.call("Chat", THREE),
    await client.call("Chat", []),
  ];
  const counts = results.map(({ notes }) => notes.length);
  assertEquals(counts, [1, 1, 1, 100, 3, 0]);
  return results;
});

compare("statuses with details of any kind", async (client) => {
  const details = [
    "",
    'plain, with punctuation: a/b?c=d&e;f+g@h #1 100% $2 [x] {y} "z" <w> ~\'',
    "Schlüssel, a: b/c?d=e&f; 100 % — 😀",
    "two\nlines\r\n\tand a tab\0",
    "x".repeat(2000),
  ];
  const results: Transcript[] = [];
  for (const text of details) {
    for (const method of METHODS) {
      results.push(await client.call(method, [{ text: `fail ${text}` }]));
      assertEquals(results.at(-1)?.status, { code: 9, details: text });
    }
  }
  return results;
});

compare("an error after the first responses", async (client) => {
  const note = { text: "break", count: 10 };
  // The client drops those responses that it hasn't delivered.
  const { notes, status } = await client.call("Spread", [note]);
  assert(notes.length > 0);
  return status;
});

compare("metadata in both directions", async (client) => {
  const binary = Buffer.from([0, 255, 44, 32, 10, 61]);
  const metadata = {
    "x-text": ["a value, with a comma"],
    "x-some-bin": [binary],
    "x-more-bin": [binary, Buffer.alloc(0), Buffer.from("abc")],
  };
  const results: Transcript[] = [];
  for (const method of METHODS) {
    results.push(
      await client.call(method, [{ text: "metadata" }], { metadata }),
      await client.call(method, [{ text: "metadata fail" }], { metadata }),
    );
  }
  for (const { headers, trailers } of results) {
    assertEquals(headers["x-some-bin"] ?? trailers["x-some-bin"], [binary]);
    assertEquals(trailers["x-trailer-bin"], [binary]);
  }
  return [results, client.server.events];
});

compare("handlers that throw or fail with other errors", async (client) => {
  const results: Transcript[] = [];
  for (const method of ["Unary", "Spread"]) {
    results.push(await client.call(method, [{ text: "throw" }]));
  }
  results.push(await client.call("Unary", [{ text: "ENOENT" }]));
  // The server goes on.
  results.push(await client.call("Unary", [{ text: "after" }]));
  return results;
});

compare("unknown methods and services", async (client) => [
  await client.call("Missing", [{ text: "a" }]),
  await client.call("../other.Service/Method", [{ text: "a" }]),
]);

compare("deadlines", async (client) => {
  const far = await client.call("Unary", [{ text: "deadline" }]);
  const leftMs = far.notes[0]?.count ?? 0;
  assert(leftMs > LONG_MS - 2000 && leftMs <= LONG_MS, `${leftMs}`);
  const results: Transcript[] = [];
  for (const method of METHODS) {
    client.server.events.length = 0;
    const result = await client.call(method, [{ text: "wait" }], {
      deadlineMs: 100,
    });
    assertEquals(result.status.code, 4);
    await seen(client.server, "cancelled true");
    results.push({ ...result, status: { code: 4, details: "" } });
  }
  return results;
});

compare("cancellation by the client", async (client) => {
  const results: Transcript[] = [];
  for (const method of METHODS) {
    client.server.events.length = 0;
    const result = await client.call(method, [{ text: "wait" }], {
      during: (call) =>
        void seen(client.server, "waiting").then(() => call.cancel()),
    });
    assertEquals(result.status.code, 1);
    await seen(client.server, "cancelled true");
    results.push(result);
  }
  return results;
});

compare("a client that leaves with calls in flight", async (client) => {
  const grpc = await import("@grpc/grpc-js");
  {
    using leaving = new Client(client.server, grpc);
    for (let i = 0; i < 50; i++) {
      void leaving.call("Chat", [{ text: "wait" }], {
        during: (call) =>
          void seen(client.server, "waiting").then(() => call.cancel()),
      });
    }
    await seen(client.server, "waiting");
  }
  await seen(client.server, "cancelled true");
  return await client.call("Unary", [{ text: "after" }]);
});

compare("compressed requests", async (client) => {
  const results: Transcript[] = [];
  for (const encoding of ["gzip", "deflate"]) {
    const metadata = { "grpc-internal-encoding-request": [encoding] };
    const data = Buffer.alloc(100_000, encoding);
    results.push(
      await client.call("Unary", [{ text: "a", data }], { metadata }),
      await client.call("Chat", [...THREE, { data }], { metadata }),
    );
    assertEquals(results.at(-1)?.notes[3]?.data, data);
  }
  return results;
});

compare("empty and large messages", async (client) => {
  const data = Buffer.alloc(10 * MIB);
  for (let i = 0; i < data.length; i += 4096) data.writeUInt32LE(i, i);
  const results = [
    await client.call("Unary", [{}]),
    await client.call("Unary", [{ data }]),
    await client.call("Chat", [{ data }, {}, { data }]),
  ];
  const sizes = results.map(({ notes }) => notes.map((n) => n.data.length));
  const large = data.length;
  assertEquals(sizes, [[0], [large], [large, 0, large]]);
  return results.map(({ notes, status }) => [
    status,
    notes.every((note) => note.data.length === 0 || note.data.equals(data)),
  ]);
});

// grpc-js has another status; this one is that of etcd.
check("a message that is too large", async (client) => {
  const data = Buffer.alloc(20 * MIB);
  const { status } = await client.call("Unary", [{ data }]);
  assertEquals(status, {
    code: 3,
    details: `The message is too large: ${data.length + 5} bytes, at most ${
      16 * MIB
    }`,
  });
  const { notes } = await client.call("Unary", [{ text: "after" }]);
  assertEquals(notes.length, 1);
});

compare("many calls at once", async (client) => {
  const calls = Array.from({ length: 1000 }, (_, at) => {
    const note = { text: `${at}`, count: at % 7 };
    return client.call(METHODS[at % 4]!, [note]);
  });
  const results = await Promise.all(calls);
  assertEquals(results.filter(({ status }) => status.code !== 0), []);
  return results;
});

check("a handler is told when its client is behind", async (client) => {
  const { server } = client;
  const { notes, status } = await client.call("Spread", [{ text: "flood" }], {
    during(call) {
      call.pause();
      void seen(server, "behind").then(() => call.resume());
    },
  });
  assertEquals(status.code, 0);
  assertEquals(notes.map(({ count }) => count), [...notes.keys()]);
  assertEquals(server.events, ["behind", "drain"]);
});

check("the address of the client", async (client) => {
  const { notes: [note] } = await client.call("Unary", [{ text: "peer" }]);
  const [host, port] = (note?.text ?? "").split(":");
  assertEquals(host, "127.0.0.1");
  assert(Number(port) > 0 && port !== client.server.address.split(":")[1]);
});

/** A Note with this text, encoded. */
function encoded(text: string): Uint8Array {
  return Uint8Array.of(0x0a, text.length, ...bytes(text));
}

check(
  "a server that stops sends GOAWAY only to clients that wait",
  async ({ server }) => {
    const connect = () => RawClient.connect(server.address);
    using idle = await connect();
    using streaming = await connect();
    using waiting = await connect();
    const before = idle.call("/test.Test/Unary", encoded("a"));
    await idle.flush();
    await idle.response(before);
    const stream = streaming.call("/test.Test/Chat", encoded("wait"), {
      isEnd: false,
    });
    await streaming.flush();
    await seen(server, "waiting");
    const slow = waiting.call("/test.Test/Unary", encoded("slow"));
    waiting.frames.ping(new Uint8Array(8), false);
    await waiting.flush();
    await waiting.read();
    const stopped = server.stop();
    await Promise.all([idle.closed(), streaming.closed(), waiting.closed()]);
    await stopped;
    assertEquals([idle.goAwayCode, streaming.goAwayCode], [null, null]);
    assertEquals(streaming.responses.get(stream)?.status, "14");
    assertEquals(waiting.goAwayCode, 0);
    assertEquals(waiting.responses.get(slow)?.status, "0");
  },
);

check(
  "a deadline ends a call that its client doesn't cancel",
  async ({ server }) => {
    using client = await RawClient.connect(server.address);
    const streamId = 1;
    client.responses.set(streamId, { bytes: 0, status: "", resetCode: null });
    const variable = [
      ...[":method", "POST", ":scheme", "http", ":path", "/test.Test/Unary"],
      ...["content-type", "application/grpc", "grpc-timeout", "100m"],
    ];
    const headers = { constant: [], variable };
    client.frames.headers(streamId, { headers, isEnd: false });
    client.data(streamId, prefixed(encoded("wait")), true);
    await client.flush();
    assertEquals((await client.response(streamId)).status, "4");
    assertEquals(server.events, ["waiting", "cancelled true"]);
  },
);
