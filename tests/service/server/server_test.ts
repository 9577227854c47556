/**
 * The server as the client of grpc-js sees it. Clients in other languages are in
 * `../grpc/foreign_clients_e2e_test.ts`. The clock of both sides stands still unless a test
 * advances it.
 */

import type * as Grpc from "@grpc/grpc-js";
import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { FakeTime } from "../../client/fake_time.ts";
import { eventually } from "../../harness/cluster.ts";
import { bytes } from "../../harness/load.ts";
import { needs } from "../../harness/needs.ts";
import { RawClient } from "../../harness/raw_http2.ts";
import {
  type Note,
  startTestServer,
  type TestServer,
} from "../grpc/test_service.ts";

const METHODS = ["Unary", "Collect", "Spread", "Chat"];
const MIB = 1024 * 1024;
const LONG_MS = 10_000;

interface CallOptions {
  readonly metadata?: Record<string, string>;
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
  ) {
    const sent = new this.#grpc.Metadata();
    for (const name in metadata) sent.set(name, metadata[name]!);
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
    call.on("data", (note: Note) => notes.push(note));
    call.on("error", () => {});
    call.on("status", resolve);
    for (const request of requests) call.write(request);
    call.end();
    during?.(call);
    const { code, details, metadata: trailers } = await promise;
    return { notes, status: { code, details }, trailers };
  }

  [Symbol.dispose](): void {
    this.#client.close();
  }
}

function check(
  name: string,
  scenario: (client: Client, time: FakeTime) => Promise<unknown>,
): void {
  needs(["env", "net"], `grpc server: ${name}`, async () => {
    const grpc = await import("@grpc/grpc-js");
    using time = new FakeTime();
    await using server = await startTestServer();
    using client = new Client(server, grpc);
    await scenario(client, time);
  });
}

/** Waits until the server's handlers have reported something. */
function seen({ events }: TestServer, event: string): Promise<unknown> {
  return eventually(event, () => events.includes(event));
}

const THREE = [{ text: "a" }, { text: "b" }, { text: "ç" }];

check("calls of all four kinds", async (client) => {
  const cases = [
    ["Unary", [{ text: "once" }], ["once"]],
    ["Unary", [{}], [""]],
    ["Collect", THREE, ["a,b,ç"]],
    ["Collect", [], [""]],
    ["Spread", [{ count: 3 }], ["", "", ""]],
    ["Chat", THREE, ["a", "b", "ç"]],
    ["Chat", [], []],
  ] as const;
  for (const [method, requests, texts] of cases) {
    const { notes, status } = await client.call(method, requests);
    assertEquals(
      [status.code, ...notes.map(({ text }) => text)],
      [0, ...texts],
    );
  }
});

check(
  "statuses with details of any kind, and with trailers",
  async (client) => {
    const texts = [
      "",
      'plain, with punctuation: a/b?c=d&e;f+g@h #1 100% $2 [x] {y} "z" <w> ~\'',
      "Schlüssel, a: b/c?d=e&f; 100 % — 😀",
      "two\nlines\r\n\tand a tab\0",
      "x".repeat(2000),
    ];
    const metadata = { "x-text": "a value" };
    for (const details of texts) {
      for (const method of METHODS) {
        const note = { text: `fail ${details}` };
        const { status, trailers } = await client.call(method, [note], {
          metadata,
        });
        assertEquals(status, { code: 9, details });
        assertEquals(trailers.get("x-text"), ["a value"]);
      }
    }
  },
);

check("other errors end only their call", async (client) => {
  const cases = [
    ["Spread", "break", 10, "broken off"],
    ["Unary", "throw", 2, "Unknown error"],
    ["Spread", "throw", 2, "Unknown error"],
    ["Unary", "ENOENT", 2, "no file"],
    ["No", "", 12, "The server does not implement the method /test.Test/No"],
  ] as const;
  for (const [method, text, code, details] of cases) {
    const { status } = await client.call(method, [{ text, count: 10 }]);
    assertEquals(status, { code, details });
  }
});

check("deadlines", async (client, time) => {
  const far = await client.call("Unary", [{ text: "deadline" }]);
  assertEquals(far.notes[0]?.count, LONG_MS);
  for (const method of METHODS) {
    client.server.events.length = 0;
    const call = client.call(method, [{ text: "wait" }], { deadlineMs: 100 });
    await seen(client.server, "waiting");
    await time.advance(100);
    assertEquals((await call).status.code, 4);
    await seen(client.server, "cancelled true");
  }
});

check("cancellation by the client", async (client) => {
  for (const method of METHODS) {
    client.server.events.length = 0;
    const { status } = await client.call(method, [{ text: "wait" }], {
      during: (call) =>
        void seen(client.server, "waiting").then(() => call.cancel()),
    });
    assertEquals(status.code, 1);
    await seen(client.server, "cancelled true");
  }
});

check("a client that leaves cancels its calls", async ({ server }) => {
  {
    using leaving = await RawClient.connect(server.address);
    leaving.call("/test.Test/Chat", encoded("wait"), { isEnd: false });
    await leaving.flush();
    await seen(server, "waiting");
  }
  await seen(server, "cancelled true");
});

check("large and compressed messages", async (client) => {
  for (const encoding of ["identity", "gzip", "deflate"]) {
    const metadata = { "grpc-internal-encoding-request": encoding };
    const data = Buffer.alloc(encoding === "identity" ? 10 * MIB : 100_000);
    for (let i = 0; i < data.length; i += 4096) data.writeUInt32LE(i, i);
    const unary = await client.call("Unary", [{ data }], { metadata });
    const chat = await client.call("Chat", [{ data }, {}, { data }], {
      metadata,
    });
    assertEquals(
      [...unary.notes, ...chat.notes].map((note) => data.equals(note.data)),
      [true, true, false, true],
    );
  }
});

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

check("many calls at once", async (client) => {
  const calls = Array.from({ length: 1000 }, (_, at) => {
    const note = { text: `${at}`, count: at % 7 };
    return client.call(METHODS[at % 4]!, [note]);
  });
  const results = await Promise.all(calls);
  assertEquals(results.filter(({ status }) => status.code !== 0), []);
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
  assertEquals(notes.map(({ count }) => count), [...Array(200).keys()]);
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
  async ({ server }, time) => {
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
    const closed = [idle, streaming, waiting].map((client) => client.closed());
    await time.advanceUntil(Promise.all([stopped, ...closed]));
    assertEquals([idle.goAwayCode, streaming.goAwayCode], [null, null]);
    assertEquals(streaming.responses.get(stream)?.status, "14");
    assertEquals(waiting.goAwayCode, 0);
    assertEquals(waiting.responses.get(slow)?.status, "0");
  },
);

check(
  "a deadline ends a call that its client doesn't cancel",
  async ({ server }, time) => {
    using client = await RawClient.connect(server.address);
    const more = ["grpc-timeout", "100m"];
    const id = client.call("/test.Test/Unary", encoded("wait"), { more });
    await client.flush();
    await seen(server, "waiting");
    // The server checks the deadlines once per second.
    await time.advance(1000);
    assertEquals(server.events, ["waiting", "cancelled true"]);
    assertEquals((await client.response(id)).status, "4");
  },
);
