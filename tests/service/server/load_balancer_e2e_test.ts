/**
 * Clients know only the address of a TCP load balancer. Their node loses its peers, and the load
 * balancer sends new connections to another node. It leaves the existing connections alone.
 */

import { assertEquals, assertRejects } from "@std/assert";
import { Subprocess } from "../../../cli/launch/launcher.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { start } from "../denokv/process.ts";
import { clusterTest, eventually, TestCluster } from "../../harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";
import {
  createDatabase,
  createKinds,
  type TestDatabase,
} from "../../harness/kinds.ts";
import { bytes } from "../../harness/load.ts";
import { missingProgram } from "../../harness/programs.ts";
import { Proxy } from "../../harness/proxy.ts";

/** Where a client connects, and what closes it at the end of the test. */
interface Front {
  readonly address: string;
  readonly stack: AsyncDisposableStack;
}

// Each of these functions connects a client, and returns the check to run once its node is cut off.

async function dkvClient(database: TestDatabase, { address, stack }: Front) {
  const open = async () =>
    stack.use(await database.connect({ addresses: [address] }));
  const [kv, watcher] = [await open(), await open()];
  await kv.put("dkv", "before");
  const watch = watcher.watch({
    key: "dkv",
    signal: AbortSignal.timeout(60_000),
  });
  await watch.started();
  return async () => {
    assertEquals((await kv.put("dkv", "after")).version, 2);
    assertEquals((await watch.next()).value?.entry?.text(), "after");
  };
}

async function etcdClient(database: TestDatabase, { address, stack }: Front) {
  const etcd = stack.use(await GrpcClient.open(address, ETCD_API));
  const metadata = { "dkv-database": database.partOf("etcd") };
  const put = () =>
    etcd.unary(
      "KV.Put",
      { key: bytes("etcd") },
      { metadata, timeoutMs: 60_000 },
    );
  await put();
  return () => eventually(`etcd's API writes to ${database.name}`, put);
}

/** Stale reads succeed on a node that is cut off, so no error makes these clients leave. */
async function staleReaders(database: TestDatabase, { address, stack }: Front) {
  const kv = stack.use(await database.connect({ addresses: [address] }));
  const etcd = stack.use(await GrpcClient.open(address, ETCD_API));
  const reads = {
    dkv: async () => (await kv.get("dkv", { allowStale: true }))?.text(),
    etcd: async () => {
      const request = { key: bytes("dkv"), serializable: true };
      const { kvs } = await etcd.unary<{ kvs: { value: unknown }[] }>(
        "KV.Range",
        request,
      );
      return String(kvs[0]?.value);
    },
  };
  return await Promise.all(
    Object.entries(reads).map(async ([api, read]) => {
      await read();
      return () =>
        eventually(
          `a stale read of ${api}'s API finds the new value`,
          async () => await read() === "after",
        );
    }),
  );
}

/** The lock of dkv's client, and the watch and the keep-alive of etcd's client for Go. */
async function streams(database: TestDatabase, { address, stack }: Front) {
  const kv = stack.use(await database.connect({ addresses: [address] }));
  const lock = await kv.lock("job", { ttlMs: 15_000 });
  const checkLock = async () => {
    await new LowLevel(kv).keepAlive(lock.lease);
    assertEquals(lock.signal.reason, undefined);
  };
  if (missingProgram("etcdctl") !== null) return checkLock;
  const etcdctl = (...args: string[]) =>
    stack.use(
      new Subprocess("etcdctl", { args: [`--endpoints=${address}`, ...args] }),
    );
  const { lease } = await new LowLevel(kv).grant({ ttlMs: 15_000 });
  await kv.put("go", "before");
  const watch = etcdctl("watch", "go", "--rev=1");
  const keepAlive = etcdctl("lease", "keep-alive", lease.toString(16));
  const renewals = () =>
    keepAlive.lines.filter((line) => line.includes("keepalived")).length;
  await watch.waitForLine("before");
  await keepAlive.waitForLine("keepalived");
  return async () => {
    await checkLock();
    const before = renewals();
    await kv.put("go", "after");
    await watch.waitForLine("after", 30_000);
    await eventually("etcdctl renews its lease", () => renewals() > before);
  };
}

async function denoKvClient({ address, stack }: Front) {
  const args = [`http://${address}`];
  const watcher = stack.use(start("watcher.js", { args }));
  await watcher.printed("[null,null]");
  const writer = stack.use(start("late_writer.js", { args }));
  await writer.printed("connected");
  return async () => {
    await writer.end();
    await writer.printed("written");
    await watcher.printed("end");
  };
}

clusterTest(
  "load balancer: a client leaves a node that waits with an empty data directory",
  { nodes: 1, inProcess: true },
  async (healthy) => {
    await using broken = await TestCluster.start({ inProcess: true });
    await Promise.all(broken.ids.map((id) => broken.stop(id)));
    await Deno.remove(broken.dataDir("node1"), { recursive: true });
    await broken.restart("node1");
    await broken.logLine("node1", "waiting");
    await using front = new Proxy(broken.address("node1"));
    using etcd = await GrpcClient.open(front.address, ETCD_API);
    const put = () => etcd.unary("KV.Put", { key: bytes("a") });
    await assertRejects(put, Error, "node1 is waiting for node2");
    front.target = healthy.address("node1");
    await eventually("the client reaches the healthy node", put);
  },
);

clusterTest(
  "load balancer: the clients of all APIs leave a node that is cut off",
  { proxied: true, kvConnect: {}, inProcess: true },
  async (cluster) => {
    const kinds = await createKinds(cluster);
    const remote = await createDatabase(cluster, {
      name: "remote",
      replicas: 1,
    });
    const healthy = await remote.leaderOf("");
    // It passes the requests for `remote` on.
    const victim = cluster.ids.find((id) => id !== healthy)!;
    const httpOf = (id: string) => new URL(cluster.httpUrl(id)).host;
    await using grpc = new Proxy(cluster.address(victim));
    await using http = new Proxy(httpOf(victim));
    await using stack = new AsyncDisposableStack();
    const front = { address: grpc.address, stack };
    const checks = await Promise.all([
      denoKvClient({ address: http.address, stack }),
      streams(kinds[0]!, front),
      ...[...kinds, remote].flatMap((
        kind,
      ) => [dkvClient(kind, front), etcdClient(kind, front)]),
    ]);
    checks.push(...await staleReaders(kinds[0]!, front));
    cluster.isolate(victim);
    grpc.target = cluster.address(healthy);
    http.target = httpOf(healthy);
    const outcomes = await Promise.all(
      checks.map((check) => check().then(() => "ok", String)),
    );
    assertEquals(outcomes, checks.map(() => "ok"));
  },
);
