/**
 * The client over `fetch`: its size, in workerd, and in Chromium while the leader is killed. Also
 * the official client of gRPC-Web.
 *
 * @module
 */

import { gzipSync } from "node:zlib";
import { assert, assertEquals, assertLess, assertMatch } from "@std/assert";
import GRPC_WEB from "npm:grpc-web@2.1.1/index.js" with { type: "text" };
import workerd from "npm:workerd@1.20261211.1";
import { encode, Reader } from "../../base/protobuf.ts";
import { type Client, connect } from "../../client/client.ts";
import { KEY_VALUE_GET } from "../../proto/generated/kvstore_client.ts";
import { eventually, TestCluster } from "../harness/cluster.ts";
import type { Browser } from "./browser.ts";

/** Minified and gzipped. docs/decisions.md says why a bundler can drop nothing of it. */
const BYTES_MAX = 80_000;
const REQUESTS = 20;

interface Setting {
  readonly cluster: TestCluster;
  readonly kv: Client;
  /** The bundled client. */
  readonly code: string;
}

export async function runClient(browser: Browser): Promise<void> {
  const { stdout, success } = await new Deno.Command("deno", {
    args: [
      "run",
      "-qA",
      "--frozen",
      "--config=scripts/pack/deno.json",
      "scripts/pack/web_bundle.ts",
    ],
    stderr: "inherit",
  }).output();
  assert(success);
  const { length } = gzipSync(stdout, { level: 9 });
  assertLess(length, BYTES_MAX);
  console.log(`ok the client has ${length} bytes`);
  const code = new TextDecoder().decode(stdout);
  await using site = Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    ({ url }) =>
      url.endsWith(".js")
        ? new Response(code, { headers: { "content-type": "text/javascript" } })
        : new Response("", { headers: { "content-type": "text/html" } }),
  );
  const origin = `http://127.0.0.1:${site.addr.port}`;
  await using cluster = await TestCluster.start({ httpOrigins: [origin] });
  await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
  await inWorkerd({ cluster, kv, code });
  console.log("ok concurrent requests share a client in workerd");
  await inChromium(browser, { cluster, kv, code, origin });
  console.log(
    "ok a page writes once and misses no change when the leader is killed",
  );
}

async function inWorkerd({ cluster, kv, code }: Setting): Promise<void> {
  const listener = Deno.listen({ hostname: "127.0.0.1", port: 0 });
  const { hostname, port } = listener.addr;
  const address = `${hostname}:${port}`;
  listener.close();
  Deno.writeTextFileSync(cluster.path("web.js"), code);
  Deno.copyFileSync(
    new URL("worker.js", import.meta.url),
    cluster.path("worker.js"),
  );
  Deno.writeTextFileSync(
    cluster.path("worker.capnp"),
    `using Workerd = import "/workerd/workerd.capnp";
    const config :Workerd.Config = (
      services = [
        (name = "main", worker = (compatibilityDate = "2026-01-01", modules = [
          (name = "worker.js", esModule = embed "worker.js"),
          (name = "web.js", esModule = embed "web.js"),
          (name = "addresses", text = "${cluster.addresses}")])),
        (name = "internet", network = (allow = ["local"]))],
      sockets = [(name = "http", address = "${address}", http = (), service = "main")]);`,
  );
  await using _ = new Deno.Command(workerd.default, {
    args: ["serve", cluster.path("worker.capnp")],
  }).spawn();
  await eventually(
    "workerd listens",
    () =>
      Deno.connect({ hostname, port }).then((socket) => (socket.close(), true)),
  );
  const get = async (page: string) => {
    const post = { method: "POST", body: "1" };
    const response = await fetch(`http://${address}/${page}`, post);
    assertEquals(response.status, 200, page);
    return await response.text();
  };
  for (const page of ["increment", "increment", "update", "lock"]) {
    await Promise.all(Array.from({ length: REQUESTS }, () => get(page)));
  }
  const counts = ["count", "json", "locked"].map(async (key) =>
    Number((await kv.get(`worker/${key}`))?.text())
  );
  assertEquals(await Promise.all(counts), [2 * REQUESTS, REQUESTS, REQUESTS]);
  assertEquals([await get("watch"), await get("queue")], ["changed", "done"]);
}

async function inChromium(
  browser: Browser,
  { cluster, kv, origin }: Setting & { origin: string },
): Promise<void> {
  await using page = await browser.newPage();
  const connecting = (timeoutMs: number) =>
    `(await import("/web.js")).connect("${cluster.addresses}", { timeoutMs: ${timeoutMs} })`;
  await page.goto(origin.replace("127.0.0.1", "localhost"));
  assertMatch(
    await page.evaluate(`(async () => ${connecting(1000)}.catch(String))()`),
    /httpOrigins/,
  );
  await page.goto(origin);
  const leader = await cluster.leader();
  await page.exposeFunction("killLeader", () => cluster.kill(leader));
  const [results, watched] = await page.evaluate<number[][]>(`(async () => {
    const kv = await ${connecting(30_000)};
    const watch = kv.watch({ key: "page/count" });
    await watch.started();
    const results = [], watched = [];
    let killed, isOver = false;
    await Promise.all(Array.from({ length: 8 }, async () => {
      // The last write of each loop begins after the kill.
      for (let isLast = false; !isLast;) {
        isLast = isOver;
        if (results.push(Number(await kv.increment("page/count"))) < 50) continue;
        killed ??= killLeader().then(() => isOver = true);
      }
    }));
    for await (const { entry } of watch) {
      if (watched.push(Number(entry.text())) === results.length) return [results, watched];
    }
  })()`);
  const all = results!.map((_, at) => at + 1);
  assertEquals([results!.toSorted((a, b) => a - b), watched], [all, all]);
  assertEquals((await kv.get("page/count"))?.text(), `${all.length}`);

  const get = (key: string) => {
    const request = encode(KEY_VALUE_GET.writeRequest, {
      key,
      revision: 0,
      serializable: false,
    });
    const url = `http://${
      cluster.address(cluster.running()[0]!)
    }${KEY_VALUE_GET.path}`;
    return page.evaluate<number[] | number>(`(() => {
      const module = { exports: {} }, exports = module.exports;
      ${GRPC_WEB}
      const web = module.exports;
      const method = new web.MethodDescriptor("Get", "unary", Object, Array, () => Uint8Array.of(${request}), Array.from);
      return new web.GrpcWebClientBase({ format: "binary" }).unaryCall("${url}", {}, {}, method).catch(({ code }) => code);
    })()`);
  };
  const response = new Reader(
    Uint8Array.from(await get("page/count") as number[]),
  );
  const { entry } = KEY_VALUE_GET.readResponse(response);
  assertEquals(new TextDecoder().decode(entry?.value), `${all.length}`);
  assertEquals(await get(""), 3); // INVALID_ARGUMENT
}
