/** What differs when the client uses `fetch`, on one real node. */

import { assertEquals, assertMatch } from "@std/assert";
import { encode } from "../../../base/encoding/protobuf.ts";
import { prefixOf } from "../../../base/http2/message_reader.ts";
import { connect, type ConnectOptions } from "../../../client/client.ts";
import { FetchChannel } from "../../../client/transport/fetch_channel.ts";
import { KEY_VALUE_GRANT } from "../../../proto/generated/kvstore_client.ts";
import { eventually } from "../../harness/cluster.ts";
import { clientSteps, create, rejectsWith } from "../helpers.ts";

/**
 * A proxy that lets `respond` decide about each POST of the pipeline. `forward` passes the POST to
 * the node. Other POSTs wait for `beforeOther`.
 */
function proxyOf(
  address: string,
  respond: (bytes: number, forward: () => Promise<Response>) => unknown,
  beforeOther: () => unknown = () => {},
) {
  const options = { hostname: "127.0.0.1", port: 0, onListen() {} };
  return Deno.serve(options, async (request) => {
    const { pathname } = new URL(request.url);
    const { method, headers } = request;
    const body = await request.bytes();
    const forward = () =>
      fetch(`http://${address}${pathname}`, { method, headers, body });
    const own = pathname.endsWith("/Pipeline")
      ? await respond(body.length, forward)
      : await beforeOther();
    return own instanceof Response ? own : await forward();
  });
}

clientSteps("fetch", {
  async "a proxy's 413 fails only the operation that is too large"(_, cluster) {
    await using proxy = proxyOf(
      cluster.addresses[0]!,
      (bytes) => bytes > 300_000 && new Response("", { status: 413 }),
    );
    await using web = await connect(`http://127.0.0.1:${proxy.addr.port}`);
    const put = (bytes: number, at: number) =>
      web.put(`${at}`, new Uint8Array(bytes), { timeoutMs: 60_000 })
        .then(() => "", (one) => one.code);
    const alone = await Promise.all([1_100_000, 1].map(put));
    assertEquals(alone, ["REQUEST_TOO_LARGE", ""]);
    // These share a POST, whose beginning a proxy may have passed on.
    const shared = await Promise.all([200_000, 400_000, 200_000].map(put));
    assertEquals(shared, ["", "OUTCOME_UNKNOWN", ""]);
  },

  async "the refusal of a repeated POST leaves the outcome unknown"(
    kv,
    cluster,
  ) {
    // A `PipelineResponse` in which operation 1 has the error NO_LEADER.
    const response = encode((writer) => {
      const result = writer.open(2, 0);
      writer.int64(1, 1);
      const error = writer.open(2, 0);
      writer.textOrBytes(1, "NO_LEADER");
      writer.close(error);
      writer.close(result);
    }, null);
    const trailers = new TextEncoder().encode("grpc-status: 0");
    const body = new Blob([
      Uint8Array.of(...prefixOf(response.length), ...response),
      Uint8Array.of(0x80, 0, 0, 0, trailers.length, ...trailers),
    ], { type: "application/grpc-web+proto" });
    await using proxy = proxyOf(cluster.addresses[0]!, async (_, forward) => {
      await (await forward()).bytes();
      return new Response(body);
    });
    await using web = await connect(`http://127.0.0.1:${proxy.addr.port}`);
    const put = web.put("a", "", { timeoutMs: 300 });
    await rejectsWith("OUTCOME_UNKNOWN", put);
    await eventually("the write", async () => await kv.get("a") !== null);
  },

  async "gets pass a POST that waits, except for a write of their key"(
    kv,
    cluster,
  ) {
    await kv.put("pass/b", "b");
    const [held, released] = [
      Promise.withResolvers<void>(),
      Promise.withResolvers<void>(),
    ];
    let posts = 0;
    await using proxy = proxyOf(cluster.addresses[0]!, () => {
      if (++posts > 1) return posts === 3 && new Response("", { status: 502 });
      held.resolve();
      return released.promise;
    });
    await using web = await connect(`http://127.0.0.1:${proxy.addr.port}`);
    // With its size, the put's first attempt lasts for half of its timeout.
    const value = "a".repeat(200_000);
    const put = web.put("pass/a", value, { timeoutMs: 60_000 });
    await held.promise;
    const behind = web.get("pass/a");
    assertEquals([(await web.get("pass/b"))?.text(), posts], ["b", 2]);
    const repeated = web.get("pass/b");
    await eventually("the POST that fails", () => posts === 3);
    released.resolve();
    await put;
    assertEquals((await repeated)?.text(), "b");
    assertEquals((await behind)?.text(), value);
  },

  async "a lazy client's first get leaves with its first status query, and waits for the answer"(
    kv,
    { addresses: [address] },
  ) {
    await kv.put("lazy", "1");
    const order: string[] = [];
    const read = Promise.withResolvers<void>();
    await using proxy = proxyOf(address!, async (_, forward) => {
      const response = await forward();
      const body = await response.bytes();
      order.push("get answered");
      setTimeout(read.resolve, 50);
      return new Response(body, response);
    }, async () => {
      await read.promise;
      order.push("status answered");
    });
    const url = `http://127.0.0.1:${proxy.addr.port}`;
    await using web = await connect(url, { lazy: true });
    order.push(`value ${(await web.get("lazy"))?.text()}`);
    assertEquals(
      [...new Set(order)],
      ["get answered", "status answered", "value 1"],
    );
  },

  async "a lazy client's first get fails like its search, on both transports"(
    kv,
    cluster,
  ) {
    await kv.put("lazy", "1");
    await (await create(cluster, "events", { shards: 2 })).close();
    for (const scheme of ["", "http://"]) {
      const get = async (options: ConnectOptions) => {
        const url = scheme + cluster.addresses[0];
        await using lazy = await connect(url, { ...options, lazy: true });
        return (await lazy.get("lazy"))?.text();
      };
      assertEquals(await get({}), "1");
      assertEquals(await get({ database: "events", shards: 2 }), undefined);
      await rejectsWith("DATABASE_NOT_FOUND", get({ database: "none" }));
      const unaware = await rejectsWith(
        "DATABASE_INVALID",
        get({ database: "events" }),
      );
      assertMatch(unaware.message, /pass shards: 2/);
    }
  },

  async "a mirror is confirmed, also after writes of other keys"(kv, cluster) {
    await using web = await connect(`http://${cluster.addresses[0]}`);
    using mirror = await web.mirror("f/", { staleMsMax: 600_000 });
    for (const value of ["1", "2", "3"]) {
      if (value !== "1") await kv.put("other", value);
      await Promise.all([web.put("f/a", value), web.put("other", value)]);
      assertEquals([mirror.get("a")?.text(), mirror.isStale], [value, false]);
    }
  },

  async "a node of another cluster says so"(_, cluster) {
    const connecting = { tls: null, token: "", cluster: { id: "another" } };
    const channel = new FetchChannel(cluster.addresses[0]!, { connecting });
    const refused = new Promise((onMessage, onEnd) =>
      channel.call(KEY_VALUE_GRANT, { onMessage, onEnd }, { database: "" })
        .send(new Uint8Array(0))
    );
    await rejectsWith("WRONG_CLUSTER", refused);
  },

  async 'an error has the reason behind the runtime\'s "fetch failed"'() {
    const listener = Deno.listen({ hostname: "127.0.0.1", port: 0 });
    const url = `http://127.0.0.1:${listener.addr.port}`;
    listener.close();
    await using web = await connect(url, { lazy: true });
    const { message } = await rejectsWith("UNREACHABLE", web.status(url));
    assertMatch(message, /refused/i);
  },

  async "no option for TLS is ignored"(_, { addresses: [address] }) {
    for (
      const [scheme, tls] of [
        ["http", true],
        ["https", {
          servername: "a",
        }],
      ] as const
    ) {
      const connecting = connect(`${scheme}://${address}`, { tls, lazy: true });
      await rejectsWith("CONFIG_INVALID", connecting);
    }
  },
});
