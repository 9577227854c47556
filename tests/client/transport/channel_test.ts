/** Tests the gRPC connections of the client, with servers that behave in unusual ways. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { once } from "node:events";
import { createServer, type Server, type Socket } from "node:net";
import type { DkvError, ErrorCode } from "../../../base/errors.ts";
import type { CallHandlers } from "../../../client/transport/channel.ts";
import { connect } from "../../../client/client.ts";
import {
  Connections,
  NodeConnection,
} from "../../../client/transport/connections.ts";
import { Endpoints } from "../../../client/transport/endpoints.ts";
import { callOf, Endpoint } from "../../../client/transport/endpoint.ts";
import { Http2Connection } from "../../../base/http2/connection.ts";
import type { Http2Event, Http2Stream } from "../../../base/http2/stream.ts";
import { KEY_VALUE_METHODS } from "../../../proto/generated/kvstore_client.ts";
import { eventually } from "../../harness/cluster.ts";
import { needs, tempDir } from "../../harness/needs.ts";
import { outcomeOf } from "../../harness/outcome.ts";
import { FakeTime } from "../fake_time.ts";
import { rejectsWith } from "../helpers.ts";

const { Grant, Watch } = KEY_VALUE_METHODS;
const PLAIN = { tls: null, token: "" };

type Stream = Http2Stream<unknown>;

/** A connection as the server sees it. */
class Connection {
  readonly #socket: Socket;
  readonly http2: Http2Connection<unknown>;
  readonly paths: string[] = [];
  reads = 0;
  isClosed = false;

  constructor(socket: Socket, { streamsMax, respond }: ServerOptions) {
    this.#socket = socket;
    const limits = { headerBytesMax: 10_000, windowBytes: 100_000 };
    this.http2 = new Http2Connection("server", { ...limits, streamsMax });
    socket.on("data", (chunk: Uint8Array) => {
      this.reads++;
      for (const event of this.http2.receive(new Uint8Array(chunk))) {
        this.#onEvent(event, respond);
      }
      this.flush();
    });
    socket.on("error", () => {});
    socket.on("close", () => this.isClosed = true);
  }

  flush(): void {
    this.#socket.write(this.http2.takeOutput());
  }

  destroy(): void {
    this.#socket.destroy();
  }

  #onEvent(event: Http2Event<unknown>, respond: ServerOptions["respond"]) {
    if (event.type === "headers") this.paths.push(event.headers[5] ?? "");
    if (event.type !== "headers" && event.type !== "data") return;
    if (event.isEnd) respond(event.stream, this);
  }
}

interface ServerOptions {
  readonly streamsMax: number;
  /** Called when a request is complete. */
  readonly respond: (stream: Stream, connection: Connection) => void;
}

/** Returns a connection to the server, on a free port. */
async function listen(server: Server): Promise<NodeConnection> {
  await once(server.listen({ host: "127.0.0.1", port: 0 }), "listening");
  const { port } = server.address() as { port: number };
  return new NodeConnection(`127.0.0.1:${port}`, PLAIN);
}

class FakeServer implements AsyncDisposable {
  readonly connections: Connection[] = [];
  readonly connection: NodeConnection;
  readonly endpoint: Endpoint;
  readonly #server: Server;

  private constructor(server: Server, connection: NodeConnection) {
    this.#server = server;
    this.connection = connection;
    this.endpoint = new Endpoint(this.connection);
  }

  static async start(options: Partial<ServerOptions> = {}) {
    const server = createServer();
    const fake = new FakeServer(server, await listen(server));
    const all = { streamsMax: 100, respond: succeed, ...options };
    server.on("connection", (socket: Socket) => {
      fake.connections.push(new Connection(socket, all));
    });
    return fake;
  }

  call(timeoutMs = 5000): Promise<unknown> {
    return this.endpoint.call(callOf(Grant, { ttlMs: 1, lease: 0n }), {
      timeoutMs,
    });
  }

  /** Fails if the client has left a connection open. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.connection.close();
    await eventually(
      "all connections are closed",
      () => this.connections.every(({ isClosed }) => isClosed),
    );
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#server.close(() => resolve());
    await promise;
  }
}

const HEADERS = {
  constant: [":status", "200", "content-type", "application/grpc"],
};

/** Responds with a message and its prefix. Default: an empty message. */
function succeed(
  stream: Stream,
  { http2 }: Connection,
  bytes = [0, 0, 0, 0, 0],
): void {
  http2.sendHeaders(stream, HEADERS);
  http2.sendData(stream, new Uint8Array(bytes));
  http2.end(stream, { constant: ["grpc-status", "0"] });
}

const IGNORED: CallHandlers = { onMessage() {}, onEnd() {} };

function test(name: string, fn: () => Promise<void>): void {
  needs(["net"], `channel: ${name}`, fn);
}

test("calls of one turn arrive together", async () => {
  await using server = await FakeServer.start();
  await server.call();
  const [connection] = server.connections;
  assert(connection !== undefined);
  const before = connection.reads;
  await Promise.all(Array.from({ length: 50 }, () => server.call()));
  assertEquals(connection.reads - before, 1);
  assertEquals(connection.paths.length, 51);
  assertEquals(connection.paths[0], "/kvstore.v1.KeyValue/Grant");
});

test("a large message passes through small windows", async () => {
  const { promise, resolve } = Promise.withResolvers<void>();
  await using server = await FakeServer.start({
    respond(stream, connection) {
      succeed(stream, connection);
      resolve();
    },
  });
  const call = server.endpoint.open(Grant, IGNORED);
  call.send(new Uint8Array(3_000_000));
  call.end();
  await promise;
});

test("calls beyond the server's limit use another connection", async () => {
  const waiting: (() => void)[] = [];
  await using server = await FakeServer.start({
    streamsMax: 2,
    respond(stream, connection) {
      waiting.push(() => {
        succeed(stream, connection);
        connection.flush();
      });
      if (waiting.length === 1) waiting[0]!();
    },
  });
  await server.call();
  const calls = Array.from({ length: 2 }, () => server.call());
  await eventually("two calls", () => waiting.length === 3);
  calls.push(server.call());
  await eventually("a third call", () => waiting.length === 4);
  assertEquals(server.connections.length, 2);
  for (const respond of waiting.slice(1)) respond();
  await Promise.all(calls);
  await eventually(
    "the full connection is closed",
    () => server.connections[0]?.isClosed,
  );
  assertEquals(server.connections[1]?.isClosed, false);
});

test("no call is lost when the server sends GOAWAY", async () => {
  await using server = await FakeServer.start({
    respond(stream, connection) {
      connection.http2.goAway();
      connection.flush();
      setTimeout(() => {
        succeed(stream, connection);
        connection.flush();
      }, 50);
    },
  });
  for (let round = 1; round <= 3; round++) {
    await Promise.all([server.call(), server.call()]);
    assertEquals(server.connections.length, round);
  }
});

test("errors name the node and the reason", async () => {
  const respondWith = (...trailers: string[]) => ({
    respond: (stream: Stream, { http2 }: Connection) =>
      http2.sendHeaders(
        stream,
        { constant: [":status", "200", ...trailers] },
        { isEnd: true },
      ),
  });
  const cases: [string[], ErrorCode, RegExp][] = [
    [["grpc-status", "0"], "UNREACHABLE", /^Cannot reach .*: the response is/],
    [["grpc-status", "12", "grpc-message", "no"], "MALFORMED", /^127.*: no$/],
    [["grpc-status", "14", "grpc-message", "a%C3%A4 %"], "UNREACHABLE", /%C3/],
    [["grpc-status", "14", "grpc-message", "a%C3%A4"], "UNREACHABLE", /: aä$/],
    [
      ["grpc-status", "9", "dkv-code", "DISK_FULL", "grpc-message", "full"],
      "DISK_FULL",
      /^full$/,
    ],
    [
      ["grpc-status", "9", "dkv-code", "SOMETHING_NEW"],
      "INTERNAL",
      /SOMETHING_NEW/,
    ],
    [[], "UNREACHABLE", /has no gRPC status$/],
  ];
  for (const [trailers, code, message] of cases) {
    await using server = await FakeServer.start(respondWith(...trailers));
    assertMatch((await rejectsWith(code, server.call())).message, message);
  }
});

test("a call ends at its timeout or with its connection", async () => {
  let calls = 0;
  await using server = await FakeServer.start({
    respond(stream, connection) {
      if (calls++ === 0) succeed(stream, connection);
    },
  });
  // A connection that is established only after the timeout would be used again.
  await server.call();
  const late = await rejectsWith("UNREACHABLE", server.call(50));
  assertMatch(late.message, /^127\.0\.0\.1:\d+ does not respond$/);
  const lost = rejectsWith("UNREACHABLE", server.call());
  await eventually(
    "the call after a timeout has a new connection",
    () => server.connections[1]?.paths.length === 1,
  );
  server.connections[1]?.destroy();
  // Closing a socket with unread bytes resets the connection.
  assertMatch((await lost).message, /(closed the connection|ECONNRESET)$/);
  // The next call opens a new connection.
  const closed = rejectsWith("UNREACHABLE", server.call());
  await eventually("a connection", () => server.connections.length === 3);
  server.connection.close();
  await closed;
  await rejectsWith("CANCELLED", server.call());
});

test("a server that stops responding is noticed", async () => {
  const server = createServer((socket) => {
    socket.on("error", () => {});
    socket.resume();
  });
  const endpoint = new Endpoint(await listen(server));
  using time = new FakeTime();
  const accepted = once(server, "connection");
  let error: DkvError | null | undefined;
  endpoint.open(Watch, {
    onMessage() {},
    onEnd: (end) => error = end,
  });
  const [socket] = await accepted;
  await once(socket, "data");
  await time.advance(6000);
  assertEquals(error, undefined);
  await time.advance(1000);
  assertMatch(`${error}`, /does not respond$/);
  server.close();
});

test("a call fails when its own heartbeats stop, whatever else arrives", async () => {
  const streams: Stream[] = [];
  await using server = await FakeServer.start({
    respond(stream, connection) {
      if (!connection.paths.at(-1)!.endsWith("/Watch")) {
        return succeed(stream, connection);
      }
      streams.push(stream);
      connection.http2.sendHeaders(stream, HEADERS);
    },
  });
  using time = new FakeTime();
  const events: string[] = [];
  const open = async (name: string) => {
    const call = server.endpoint.open(Watch, {
      onMessage: ({ length }) => events.push(`${name}: ${length} bytes`),
      onEnd: (error) => events.push(`${name}: ${error?.code}`),
    });
    call.end();
    const count = streams.length;
    while (streams.length === count) await time.advance(0);
    return { call, stream: streams[count]! };
  };
  const alive = await open("alive");
  const paused = await open("paused");
  await open("silent");
  paused.call.pause();
  /** For some seconds, only the call `alive` gets data: the same bytes in each second. */
  const sendFor = async (seconds: number, bytes: number[]) => {
    for (let second = 0; second < seconds; second++) {
      server.connections[0]!.http2.sendData(
        alive.stream,
        new Uint8Array(bytes),
      );
      await server.call(); // Its response arrives after the data.
      await time.advance(1000);
    }
  };
  // The heartbeats of the other calls may be stuck behind a message that arrives slowly.
  await sendFor(1, [0, 0, 0, 0, 20]);
  await sendFor(20, [1]);
  await sendFor(5, [0, 0, 0, 0, 0]);
  assertEquals(events, ["alive: 20 bytes"]);
  await sendFor(1, [0, 0, 0, 0, 0]);
  assertEquals(events, ["alive: 20 bytes", "silent: UNREACHABLE"]);
  paused.call.resume();
  await time.advance(7000);
  assertEquals(events.slice(2), ["alive: UNREACHABLE", "paused: UNREACHABLE"]);
});

test("a response prolongs the calls behind it, and visits no idle watch", async () => {
  const streams: Stream[] = [];
  await using server = await FakeServer.start({
    respond: (stream) => streams.push(stream),
  });
  const visited: string[] = [];
  const open = (name: string, onProgress?: () => number) => {
    const handlers = { onMessage() {}, onEnd() {} };
    const call = server.endpoint.open(Watch, handlers, { onProgress });
    call.prolong = () => visited.push(name);
    call.end();
    return call;
  };
  const never = () => Infinity;
  open("ahead", never);
  open("answered", never);
  open("watch");
  open("cancelled", never).cancel();
  open("behind", never);
  await eventually("the calls arrive", () => streams.length === 5);
  const [connection] = server.connections as [Connection];
  succeed(streams[1]!, connection, [0, 0, 0, 0, 1, 0]);
  connection.flush();
  await eventually("the response arrives", () => visited.length > 0);
  assertEquals(visited, ["answered", "behind"]);
});

test("after an aborted call, the client stays with its node", async () => {
  // The fields 4, `leader`, and 50, `cluster_id`, with one letter each.
  const status = [0x22, 1, 0x61, 0x92, 0x03, 1, 0x61];
  await using server = await FakeServer.start({
    respond(stream, connection) {
      if (!connection.paths.at(-1)?.endsWith("/Status")) return;
      succeed(stream, connection, [0, 0, 0, 0, status.length, ...status]);
    },
  });
  const connections = new Connections([server.endpoint.address]);
  const endpoints = new Endpoints(connections);
  using _ = {
    [Symbol.dispose]() {
      endpoints.close();
      connections.close();
    },
  };
  const current = await endpoints.find();
  const abort = new AbortController();
  const call = endpoints.call(
    Grant,
    { ttlMs: 1, lease: 0n },
    { timeoutMs: 5000, signal: abort.signal },
  );
  const ended = call.catch((error) => error);
  await eventually(
    "the call arrives",
    () => server.connections[0]?.paths.length === 2,
  );
  abort.abort("enough");
  assertEquals(await ended, "enough");
  assertEquals(endpoints.current, current);
});

test("a compressed response is refused", async () => {
  await using server = await FakeServer.start({
    respond: (stream, to) => succeed(stream, to, [1, 0, 0, 0, 1, 0]),
  });
  const { message } = await rejectsWith("INTERNAL", server.call());
  assertMatch(message, /: The message is compressed, which is not supported$/);
});

test("another protocol is reported as such", async () => {
  const server = Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    () => new Response("hello"),
  );
  const address = `127.0.0.1:${server.addr.port}`;
  using time = new FakeTime();
  const error = await rejectsWith(
    "UNREACHABLE",
    time.advanceUntil(connect(address, { timeoutMs: 300 })),
  );
  assertMatch(error.message, /^Cannot reach 127\.0\.0\.1:\d+: .* isn't gRPC: /);
  await server.shutdown();
});

needs(
  ["read", "write", "run"],
  "channel: a missing permission is reported immediately and by name",
  async () => {
    await using dir = await tempDir();
    const path = `${dir.path}/program.ts`;
    const { href } = new URL("../../../mod.ts", import.meta.url);
    // The program's clock stands still, so a client that waited for anything would print nothing.
    Deno.writeTextFileSync(
      path,
      `import { connect } from "${href}";
      import { FakeTime } from "${import.meta.resolve("../fake_time.ts")}";
      using _ = new FakeTime();
      for (const address of ["127.0.0.1:1,127.0.0.1:2", "localhost:1"]) {
        await connect(address).catch((error) =>
          console.log(error.code, error.message)
        );
      }`,
    );
    const { stdout, stderr } = await outcomeOf(
      // Nor does it need packages.
      ["run", "-q", "--no-prompt", "--lock", "--frozen", "--no-npm"]
        // Permission for one of the nodes isn't enough.
        .concat("--allow-net=127.0.0.1:2", path),
    );
    assertEquals(stderr, "");
    assertMatch(
      stdout,
      /^CONFIG_INVALID The program has no permission to connect to 127\.0\.0\.1:1: run it with --allow-net=127\.0\.0\.1:1,127\.0\.0\.1:2\nCONFIG_INVALID .*--allow-net=localhost:1\n$/,
    );
  },
);
