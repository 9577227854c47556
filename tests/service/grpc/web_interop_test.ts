/**
 * Streams for clients that close their half of a call at once: grpcurl, the official clients of
 * gRPC-Web, and everyone behind Traefik's middleware `grpcWeb`.
 */

import { assert, assertEquals } from "@std/assert";
import { Subprocess } from "../../../cli/launch/launcher.ts";
import { connect } from "../../../client/client.ts";
import { eventually, ONE_NODE, TestCluster } from "../../harness/cluster.ts";
import { blocksOf } from "../../harness/markdown.ts";
import { ROOT } from "../../harness/needs.ts";
import { outcomeOf } from "../../harness/outcome.ts";
import { freeAddresses } from "../../harness/ports.ts";
import { programTest } from "../../harness/programs.ts";

const ORIGIN = "https://shop.example.com";

/** Starts Traefik at `address`, with the configuration in `docs/runtimes.md`. */
function startTraefik(cluster: TestCluster, address: string): Subprocess {
  const page = Deno.readTextFileSync(`${ROOT}docs/runtimes.md`);
  const path = cluster.path("traefik.yml");
  const config = blocksOf(page, "yaml").find((text) =>
    text.includes("grpcWeb")
  )!;
  Deno.writeTextFileSync(
    path,
    config.replace("node1:50051", cluster.address("node1")),
  );
  return new Subprocess("traefik", {
    args: [
      `--entrypoints.web.address=${address}`,
      `--providers.file.filename=${path}`,
      "--global.checknewversion=false",
    ],
  });
}

/** Waits until the node has stopped all watches, whose clients are gone. */
function watchesStop(cluster: TestCluster): Promise<unknown> {
  return eventually(
    "all watches stop",
    async () => await cluster.metric("node1", "dkv_watchers") === 0,
  );
}

async function checkOwnClient(url: string): Promise<void> {
  await using kv = await connect(url, { timeoutMs: 30_000 });
  await using watch = kv.watch({ key: "own/price" });
  await watch.started();
  await using mirror = await kv.mirror("own/");
  await using _lock = await kv.lock("job");
  const { revision } = await kv.put("own/price", "7");
  assertEquals((await watch.next()).value?.revision, revision);
  await eventually(
    "the mirror has the key",
    () => mirror.get("price") !== null,
  );
}

/**
 * Installs `tests/projects/grpc_web/`, generates its messages from the .proto file, and runs it.
 */
async function checkOfficialClients(
  cwd: string,
  urls: readonly string[],
): Promise<void> {
  Deno.mkdirSync(cwd);
  for (
    const file of [
      "tests/projects/grpc_web/package.json",
      "tests/projects/grpc_web/clients.js",
      "proto/kvstore.proto",
    ]
  ) {
    Deno.copyFileSync(ROOT + file, `${cwd}/${file.split("/").at(-1)}`);
  }
  const plugin = {
    local: "node_modules/.bin/protoc-gen-es",
    out: ".",
    opt: "target=js",
  };
  const template = JSON.stringify({ version: "v2", plugins: [plugin] });
  const commands = [
    ["npm", "install", "--no-audit", "--no-fund", "--loglevel=error"],
    ["buf", "generate", "--template", template, "kvstore.proto"],
    ["node", "clients.js", ORIGIN, ...urls],
  ] as const;
  let output = "";
  for (const [command, ...args] of commands) {
    const { success, stdout, stderr } = await outcomeOf(args, { command, cwd });
    assert(success, stderr);
    output = stdout;
  }
  assertEquals(output, "ok\n");
}

programTest(
  ["traefik", "buf"],
  "gRPC-Web: streams work at a node and behind Traefik, and end with their clients",
  async (t) => {
    await using cluster = await TestCluster.start({
      ...ONE_NODE,
      httpOrigins: [ORIGIN],
    });
    const [address = ""] = freeAddresses(1);
    await using _traefik = startTraefik(cluster, address);
    const proxyUrl = `http://${address}`;
    // Traefik answers 404 until it has read its configuration.
    await eventually("Traefik reaches the node", async () => {
      const response = await fetch(`${proxyUrl}/kvstore.v1.Cluster/Status`, {
        method: "POST",
        headers: { "content-type": "application/grpc-web" },
        body: new Uint8Array(5),
      });
      await response.body?.cancel();
      return response.ok;
    });
    await t.step("dkv's client", () => checkOwnClient(proxyUrl));
    const urls = [`http://${cluster.address("node1")}`, proxyUrl];
    await t.step(
      "grpc-web and Connect",
      () => checkOfficialClients(cluster.path("project"), urls),
    );
    await watchesStop(cluster);
  },
);

programTest(
  ["grpcurl"],
  "grpcurl prints the changes of a watch, in dkv's API and in etcd's",
  async () => {
    await using cluster = await TestCluster.start(ONE_NODE);
    await using kv = await connect(cluster.addresses);
    const key = btoa("price");
    const requests = {
      "kvstore.v1.KeyValue/Watch": { create: { key } },
      "kvstore.v1.KeyValue/WatchKeys": { key },
      "etcdserverpb.Watch/Watch": { create_request: { key } },
    };
    for (const [method, request] of Object.entries(requests)) {
      await using grpcurl = new Subprocess("grpcurl", {
        args: [
          "-plaintext",
          "-d",
          JSON.stringify(request),
          cluster.address("node1"),
          method,
        ],
      });
      await grpcurl.waitForLine('"created"');
      await kv.put("price", method);
      await grpcurl.waitForLine(btoa(method));
    }
    await watchesStop(cluster);
  },
);
