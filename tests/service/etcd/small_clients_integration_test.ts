/**
 * Small clients of etcd depend on details that its API doesn't promise. Each check names the client
 * that needs it. The checks of the framing also run on etcd, which shows that they are right.
 */

import { assertEquals, assertMatch } from "@std/assert";
import { on, once } from "node:events";
import { clusterTest, type TestCluster } from "../../harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";
import { createDatabase } from "../../harness/kinds.ts";
import { bytes } from "../../harness/load.ts";
import { programTest } from "../../harness/programs.ts";
import { EtcdClient, type Message } from "./client.ts";
import { ChunkClient, TrailerClient } from "./framing.ts";
import { startEtcd } from "./real_etcd.ts";

const TRAILERS = "grpc-status, grpc-message";
/** An error before the first message comes together with the headers of the response. */
const EARLY_TRAILERS = `:status, content-type, ${TRAILERS}`;

/** eetcd 0.3.6, in RabbitMQ 3.10, notices the end of a call only by exactly these trailers. */
async function checkEetcd(address: string, database: string): Promise<void> {
  using codecs = await EtcdClient.open(address);
  using client = new TrailerClient(codecs);
  const name = bytes("scheduler");
  const calls = [
    ["Lease.LeaseGrant", { ID: 7, TTL: 120 }, TRAILERS],
    ["Election.Campaign", { name, lease: 7 }, TRAILERS],
    ["Election.Leader", { name }, TRAILERS],
    ["Lease.LeaseKeepAlive", { ID: 7 }, TRAILERS],
    ["Lease.LeaseRevoke", { ID: 7 }, TRAILERS],
    ["Election.Campaign", { name, lease: 7 }, EARLY_TRAILERS],
    ["KV.Put", {}, EARLY_TRAILERS],
  ] as const;
  const metadata = ["dkv-database", database];
  for (const [method, request, expected] of calls) {
    const { trailers } = await client.tryCall(method, request, { metadata });
    assertEquals(trailers, expected, method);
  }
}

/** Net::Etcd 0.022 takes the first chunk for the whole response, and reports success anyway. */
async function checkNetEtcd(address: string, database: string): Promise<void> {
  const headers = { "dkv-database": database };
  const client = new ChunkClient(`http://${address}`, { headers });
  const range = { key: bytes("hosts/"), range_end: bytes("hosts0") };
  const sizes = [
    [300, 13],
    [600, 13],
    [10_000, 13],
    [100, 1000],
    [300, 10_000],
  ] as const;
  for (const [count, valueBytes] of sizes) {
    const value = "v".repeat(valueBytes);
    for (let at = 0; at < count; at += 100) {
      const success = Array.from({ length: 100 }, (_, i) => ({
        request_put: { key: bytes(`hosts/${at + i}`), value: bytes(value) },
      }));
      await client.call("KV.Txn", { success });
    }
    const { kvs } = await client.call("KV.Range", range);
    const { prev_kvs } = await client.call("KV.DeleteRange", {
      ...range,
      prev_kv: true,
    });
    for (const entries of [kvs, prev_kvs] as Message[][]) {
      const intact = entries.filter((entry) => entry["value"] === value);
      assertEquals(intact.length, count);
    }
  }
}

/** Vitastor 3.0.8 watches over a WebSocket. The node must refuse it, and not leave it waiting. */
async function checkVitastor(address: string): Promise<void> {
  const socket = new WebSocket(`ws://${address}/v3/watch`);
  const event = await new Promise<Event>((resolve) => {
    socket.onopen = socket.onerror = resolve;
  });
  assertMatch((event as ErrorEvent).message, /405/);
}

/**
 * etcd3gw 2.7.0 and etcd-cpp-apiv3 0.15.4 never resume a watch. `tests/store/watches/watch_test.ts`
 * has an outage of an hour.
 */
async function checkOutage(cluster: TestCluster): Promise<void> {
  const [cutOff = "", other = ""] = await cluster.followers();
  const address = cluster.address(cutOff);
  const key = bytes("config");
  const create = { create_request: { key } };
  using client = await GrpcClient.open(address, ETCD_API);
  const patient = client.duplex("Watch.Watch");
  const impatient = client.duplex("Watch.Watch", { hasleader: "true" });
  const responses = on(patient, "data");
  const next = async () => (await responses.next()).value![0];
  const json = new ChunkClient(`http://${address}`).outcomes(
    "Watch.Watch",
    create,
  );
  patient.write(create);
  impatient.write(create);
  await Promise.all([next(), once(impatient, "data"), json.next()]);

  cluster.isolate(cutOff);
  const [{ code, metadata }] = await once(impatient, "error");
  assertEquals([code, metadata.getMap()], [client.grpc.status.UNAVAILABLE, {}]);
  // A new watch must not end the stream, and the first watch with it.
  patient.write(create);
  const { created, canceled } = await next();
  assertEquals([created, canceled], [true, false]);
  const put = { key, value: bytes("new") };
  await cluster.call(other, "KeyValue.Put", put, { timeoutMs: 30_000 });

  cluster.reconnect(cutOff);
  for (const { events } of [await next(), await next()]) {
    assertEquals(String(events[0].kv.value), "new");
  }
  assertMatch(JSON.stringify((await json.next()).value), /"value":"new"/);
  await json.return();
  patient.cancel();
}

programTest(["etcd"], "etcd/small clients: the framing of etcd", async () => {
  await using etcd = await startEtcd();
  await checkEetcd(etcd.address, "default");
  await checkNetEtcd(etcd.address, "default");
});

clusterTest(
  "etcd/small clients: the framing, also on a node without a replica, and watches in an outage",
  { proxied: true, inProcess: true },
  async (cluster) => {
    const database = await createDatabase(cluster, {
      name: "one",
      replicas: 1,
    });
    const holder = await database.leaderOf("");
    for (const id of [holder, cluster.ids.find((id) => id !== holder)!]) {
      await checkEetcd(cluster.address(id), "one");
      await checkNetEtcd(cluster.address(id), "one");
    }
    await checkVitastor(cluster.address(holder));
    await checkOutage(cluster);
  },
);
