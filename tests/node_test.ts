/** Three real processes, used through every API before and after their leader is killed. */

import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { connect } from "../client/client.ts";
import { openKv } from "../client/denokv/kv.ts";
import type { TestCluster } from "./harness/cluster.ts";
import { runOn } from "./harness/dkv.ts";
import { ETCD_API, GrpcClient } from "./harness/grpc_client.ts";
import { outputOf } from "./harness/outcome.ts";
import { clusterSteps, type Steps } from "./harness/steps.ts";
import { TOKEN } from "./service/denokv/process.ts";

const timeoutMs = 60_000;

/** Stores a value at the API's own key, through the node `id`. Returns the previous value. */
type Swap = (
  value: string,
  at: { cluster: TestCluster; id: string },
) => Promise<unknown>;

const KV_CONNECT_SWAP = `
using kv = await Deno.openKv(Deno.args[0]);
console.log((await kv.get(["connect"])).value ?? "");
await kv.set(["connect"], Deno.args[1]);`;

const APIS: Record<string, Swap> = {
  async "the client library"(value, { cluster, id }) {
    await using kv = await cluster.connectTo(id, { timeoutMs });
    const previous = await kv.get("library");
    await kv.put("library", value);
    return previous?.text();
  },
  async "the client library over fetch"(value, { cluster, id }) {
    await using kv = await connect(cluster.httpUrl(id), { timeoutMs });
    const previous = await kv.get("fetch");
    await kv.put("fetch", value);
    return previous?.text();
  },
  async "gRPC"(value, { cluster, id }) {
    using client = await GrpcClient.open(cluster.address(id));
    const key = Buffer.from("grpc");
    const { entry } = await client.unary<{ entry?: { value: Buffer } }>(
      "KeyValue.Get",
      { key },
    );
    await client.unary("KeyValue.Put", { key, value: Buffer.from(value) });
    return entry?.value.toString();
  },
  async "etcd's API"(value, { cluster, id }) {
    using client = await GrpcClient.open(cluster.address(id), ETCD_API);
    const { prev_kv } = await client.unary<{ prev_kv?: { value: Buffer } }>(
      "KV.Put",
      { key: Buffer.from("etcd"), value: Buffer.from(value), prev_kv: true },
    );
    return prev_kv?.value.toString();
  },
  async "etcd's JSON gateway"(value, { cluster, id }) {
    const put = { key: btoa("gateway"), value: btoa(value), prev_kv: true };
    const response = await fetch(`http://${cluster.address(id)}/v3/kv/put`, {
      method: "POST",
      body: JSON.stringify(put),
    });
    assertEquals(response.status, 200);
    return atob((await response.json()).prev_kv?.value ?? "");
  },
  async "openKv"(value, { cluster, id }) {
    await using kv = await openKv(cluster.address(id), { timeoutMs });
    const previous = await kv.get(["open"]);
    await kv.set(["open"], value);
    return previous.value;
  },
  async "Deno.openKv"(value, { cluster, id }) {
    const previous = await outputOf(
      ["eval", "--unstable-kv", KV_CONNECT_SWAP, cluster.httpUrl(id), value],
      { env: { DENO_KV_ACCESS_TOKEN: TOKEN } },
    );
    return previous.trim();
  },
  async "the command line"(value, { cluster }) {
    const previous = await runOn(cluster, "get", "command");
    assertEquals((await runOn(cluster, "put", "command", value)).code, 0);
    return previous.out.trim();
  },
};

/** A step for each API, in which a follower replaces the value `from` by `to`. */
function swaps(
  what: string,
  { from, to }: { from: string; to: string },
): Steps {
  return Object.fromEntries(
    Object.entries(APIS).map(([api, swap]) => [
      `${api} ${what}`,
      async ({ cluster }) => {
        const leader = await cluster.leader();
        const id = cluster.running().find((id) => id !== leader);
        assert(id !== undefined);
        assertEquals(await swap(to, { cluster, id }) ?? "", from);
      },
    ]),
  );
}

clusterSteps(
  "node: every API survives the leader",
  { kvConnect: {} },
  {
    ...swaps("writes", { from: "", to: "first" }),
    async "a job outlives the killed leader"({ cluster }) {
      await using kv = await connect(cluster.addresses, { timeoutMs });
      await kv.queue("jobs").enqueue("job");
      await cluster.kill(await cluster.leader());
      const handled = Promise.withResolvers<string>();
      await kv.queue("jobs").listen((job) => handled.resolve(job.text()));
      assertEquals(await handled.promise, "job");
    },
    ...swaps("reads its write, and writes again", {
      from: "first",
      to: "last",
    }),
  },
);
