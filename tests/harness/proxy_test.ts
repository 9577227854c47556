/** Tests of the proxy that simulates network faults. */

import { assertEquals, assertGreaterOrEqual } from "@std/assert";
import { needs } from "./needs.ts";
import { Proxy } from "./proxy.ts";
import { openSocket } from "./raw_http2.ts";

/** Starts a server that returns everything it receives. */
function echoServer(): Deno.TcpListener {
  const listener = Deno.listen({ hostname: "127.0.0.1", port: 0 });
  (async () => {
    for await (const conn of listener) {
      conn.readable.pipeTo(conn.writable).catch(() => {});
    }
  })();
  return listener;
}

async function send(conn: Deno.Conn, text: string): Promise<void> {
  await conn.write(new TextEncoder().encode(text));
}

/** Reads the next data. Returns "" if the connection was closed or reset. */
async function receive(conn: Deno.Conn): Promise<string> {
  const buffer = new Uint8Array(100);
  const count = await conn.read(buffer).catch(() => null);
  return new TextDecoder().decode(buffer.subarray(0, count ?? 0));
}

needs(
  ["net"],
  "proxy: forwards, pauses, resumes, drops and refuses connections",
  async () => {
    using server = echoServer();
    await using proxy = new Proxy(`127.0.0.1:${server.addr.port}`);
    using conn = await openSocket(proxy.address);
    await send(conn, "one");
    assertEquals(await receive(conn), "one");

    for (const direction of ["forward", "back"] as const) {
      proxy.pause(direction);
      await send(conn, "two");
      const response = receive(conn);
      let received = false;
      response.then(() => received = true);
      // Round trips through another proxy show that enough time has passed.
      await using other = new Proxy(`127.0.0.1:${server.addr.port}`);
      using probe = await openSocket(other.address);
      for (let turn = 0; turn < 5; turn++) {
        await send(probe, "x");
        assertEquals(await receive(probe), "x");
      }
      assertEquals(received, false, direction);
      proxy.resume(direction);
      assertEquals(await response, "two");
    }

    proxy.drop();
    assertEquals(await receive(conn), "");
    using again = await openSocket(proxy.address);
    await send(again, "three");
    assertEquals(await receive(again), "three");

    proxy.refuse();
    assertEquals(await receive(again), "");
    using refused = await openSocket(proxy.address);
    assertEquals(await receive(refused), "");
    proxy.accept();
    using last = await openSocket(proxy.address);
    await send(last, "four");
    assertEquals(await receive(last), "four");
  },
);

needs(["net"], "proxy: delays each chunk", async () => {
  using server = echoServer();
  await using proxy = new Proxy(`127.0.0.1:${server.addr.port}`);
  using conn = await openSocket(proxy.address);
  proxy.delay(40);
  const before = performance.now();
  await send(conn, "one");
  assertEquals(await receive(conn), "one");
  assertGreaterOrEqual(performance.now() - before, 78);
});

needs(
  ["net"],
  "proxy: closes connections if the target isn't listening",
  async () => {
    const server = echoServer();
    const { port } = server.addr;
    server.close();
    await using proxy = new Proxy(`127.0.0.1:${port}`);
    using conn = await openSocket(proxy.address);
    assertEquals(await receive(conn), "");
  },
);

needs(
  ["net"],
  "proxy: with a distance, delivers everything in order and not before a round trip",
  async () => {
    using server = echoServer();
    await using proxy = new Proxy(`127.0.0.1:${server.addr.port}`);
    proxy.roundTripMs = 100;
    using conn = await openSocket(proxy.address);
    const words = ["one", "two", "three"];
    const startMs = performance.now();
    for (const word of words) await send(conn, word);
    let received = await receive(conn);
    // Timers may fire a millisecond early.
    assertGreaterOrEqual(performance.now() - startMs, proxy.roundTripMs - 5);
    while (!received.endsWith("three")) received += await receive(conn);
    assertEquals(received, words.join(""));
  },
);
