/** Plain HTTP on the server of a node: routes, limits, and what browsers may not do. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import type { GrpcServerOptions } from "../../../service/server/server.ts";
import type {
  AcceptedRequest,
  HttpResponse,
  Route,
} from "../../../service/server/http_routes.ts";
import { eventually } from "../../harness/cluster.ts";
import { openSocket, RawClient } from "../../harness/raw_http2.ts";
import { imported, needs } from "../../harness/needs.ts";

const { GrpcServer } = await imported(() =>
  import("../../../service/server/server.ts")
);
const { HttpRoutes } = await imported(() =>
  import("../../../service/server/http_routes.ts")
);
const HOST = "Host: 127.0.0.1\r\n";

function response(text: string): HttpResponse {
  return { status: 200, type: "text/plain", body: bytes(text) };
}

function bytes(text: string): Uint8Array<ArrayBuffer> {
  return new TextEncoder().encode(text);
}

/** Responds with the body of a POST, or with an endless stream. */
const ECHO: Route = ({ method, path }): AcceptedRequest | null => {
  const name = path.slice(1);
  if (name === "health") {
    return {
      name,
      bytesMax: 0,
      hasPriority: true,
      respond: () => response(""),
    };
  }
  if (name === "endless") {
    const next = () => Promise.resolve(new Uint8Array(64 * 1024));
    const body = { next, stop: () => stopped.resolve() };
    const respond = () => ({ ...response(""), body });
    return { name, bytesMax: 0, respond };
  }
  if (method !== "POST") return null;
  const respond = (body: Uint8Array) => ({ ...response(""), body });
  return { name, bytesMax: 100_000, respond };
};
let stopped = Promise.withResolvers<void>();

interface Running extends AsyncDisposable {
  readonly address: string;
  readonly server: InstanceType<typeof GrpcServer>;
}

async function start(options: GrpcServerOptions = {}): Promise<Running> {
  const server = new GrpcServer(options);
  const routes = new HttpRoutes({
    routes: [ECHO],
    hostNames: new Set(["kv.example"]),
    notFound: "Nothing here",
    onFatalError: (error) => {
      throw error;
    },
  });
  const any = { address: "", host: "127.0.0.1", port: 0 };
  const port = await server.listen(any, {
    routes,
    grpcAddress: "127.0.0.1:50051",
  });
  return {
    address: `127.0.0.1:${port}`,
    server,
    [Symbol.asyncDispose]: () => server.close(0),
  };
}

/** Sends text and reads until the server closes the connection. */
async function exchange(address: string, text: string): Promise<string> {
  using socket = await openSocket(address);
  await socket.write(bytes(text));
  let received = "";
  const buffer = new Uint8Array(64 * 1024);
  for (;;) {
    const length = await socket.read(buffer).catch(() => null);
    if (length === null) return received;
    received += new TextDecoder().decode(buffer.subarray(0, length));
  }
}

function test(
  name: string,
  run: (running: Running) => Promise<void>,
  options?: GrpcServerOptions,
): void {
  needs(["net", "env"], `http: ${name}`, async () => {
    await using running = await start(options);
    await run(running);
  });
}

test("bodies in any form arrive, on one connection", async ({ address }) => {
  const client = Deno.createHttpClient({ poolMaxIdlePerHost: 1 });
  for (const text of ["", "abc", "x".repeat(100_000)]) {
    for (const body of [text, ReadableStream.from([bytes(text)])]) {
      const url = `http://${address}/echo`;
      const answer = await fetch(url, { method: "POST", body, client });
      assertEquals([answer.status, await answer.text()], [200, text]);
    }
  }
  client.close();
});

test("requests that are sent without waiting get their responses in order", async ({ address }) => {
  const post = (body: string, more = "") =>
    `POST /echo HTTP/1.1\r\n${HOST}${more}Content-Length: 1\r\n\r\n${body}`;
  const last = post("c", "Connection: close\r\n");
  const text = await exchange(address, post("a") + post("b") + last);
  const bodies = text.split("\r\n\r\n").slice(1).map((body) => body[0]);
  assertEquals(bodies, ["a", "b", "c"]);
});

test("a body that is too large is refused", async ({ address }) => {
  const body = "x".repeat(100_001);
  const answer = await fetch(`http://${address}/echo`, {
    method: "POST",
    body,
  });
  assertEquals(answer.status, 413);
  assertMatch(await answer.text(), /100001 bytes, at most 100000/);
});

test("only known host names are accepted", async ({ address }) => {
  const statusOf = async (headers: string) => {
    const close = "Connection: close\r\n\r\n";
    const text = await exchange(
      address,
      `GET /nothing HTTP/1.1\r\n${headers}\r\n${close}`,
    );
    return [text.slice(9, 12), text.split("\r\n\r\n")[1] ?? ""];
  };
  const known = ["127.0.0.1:80", "10.1.2.3", "[::1]:1", "localhost:1"];
  for (
    const host of [...known, "LOCALHOST", "kv.example:8051", "KV.example."]
  ) {
    assertEquals((await statusOf(`Host: ${host}`))[0], "404", host);
  }
  for (const host of ["evil.example", "localhost.evil.example:1", "a b"]) {
    const [status, text] = await statusOf(`Host: ${host}`);
    assertEquals(status, "403", host);
    assertMatch(text!, /httpHosts in the configuration file/);
  }
  const own = "Host: localhost:1\r\nOrigin: http://localhost:1";
  assertEquals((await statusOf(own))[0], "404");
  for (const origin of ["http://localhost:2", "https://evil.example", "null"]) {
    const foreign = `Host: localhost:1\r\nOrigin: ${origin}`;
    assertEquals((await statusOf(foreign))[0], "403", origin);
  }
});

test("unfinished requests lock nobody out", async ({ address }) => {
  const clients = await Promise.all(
    Array.from({ length: 5 }, () => RawClient.connect(address)),
  );
  for (const client of clients) {
    for (let i = 0; i < LIMITS.concurrentStreamsMax; i++) {
      client.call("/echo", null, { isEnd: false, type: "text/plain" });
    }
    await client.flush();
  }
  const answer = await fetch(`http://${address}/echo`, {
    method: "POST",
    body: "served",
  });
  assertEquals([answer.status, await answer.text()], [200, "served"]);
  for (const client of clients) client[Symbol.dispose]();
});

test("a client that doesn't read a stream stops it", async (running) => {
  stopped = Promise.withResolvers();
  const socket = await openSocket(running.address);
  await socket.write(bytes(`GET /endless HTTP/1.1\r\n${HOST}\r\n`));
  const buffer = new Uint8Array(1000);
  assert(await socket.read(buffer) !== null);
  assertMatch(new TextDecoder().decode(buffer), /x-accel-buffering: no/);
  // What the client has not read stays within bounds: the source waits.
  await new Promise((resolve) => setTimeout(resolve, 100));
  assert(running.server.resources.unsentBytes.used < 2 * 1024 * 1024);
  socket.close();
  await stopped.promise;
});

test("unknown paths get the hint of the port", async ({ address }) => {
  const none = await fetch(`http://${address}/none`);
  assertEquals([none.status, await none.text()], [404, "Nothing here\n"]);
});

test(
  "an address with too many connections gets no more, except for priority requests",
  async ({ address }) => {
    const close = "Connection: close\r\n\r\n";
    const status = async (request: string) =>
      (await exchange(address, `${request} HTTP/1.1\r\n${HOST}${close}`))
        .slice(9, 12);
    assertEquals(await status("GET /none"), "404");
    const idle = await Promise.all(
      Array.from({ length: 20 }, () => openSocket(address)),
    );
    assertEquals(await status("GET /none"), "503");
    assertEquals(await status("GET /health"), "200");
    for (const socket of idle) socket.close();
    await eventually(
      "there is room again",
      async () => await status("GET /none") === "404",
    );
  },
  { connectionsPerAddressMax: 20 },
);
