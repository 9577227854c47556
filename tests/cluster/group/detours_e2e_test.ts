/** A node that is cut off from the leader of a database serves it through the third node. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import type { Client } from "../../../client/client.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../../harness/cluster.ts";
import { createDatabase } from "../../harness/kinds.ts";
import { bytes } from "../../harness/load.ts";
import { Rpc } from "../../harness/rpc.ts";

const database = "shop";
const headers = { "dkv-database": database };

/** Calls etcd's API at node3. */
async function callEtcd(
  cluster: TestCluster,
  path: string,
  request: object,
): Promise<{ key?: string }> {
  const url = `http://${cluster.address("node3")}/v3/${path}`;
  const body = JSON.stringify(request);
  const signal = AbortSignal.timeout(60_000);
  const response = await fetch(url, { method: "POST", headers, body, signal });
  const text = await response.text();
  assertEquals(response.status, 200, text);
  return JSON.parse(text);
}

/** Creates the database with node2 as its leader, while node1 leads `default`. */
async function createShop(cluster: TestCluster) {
  const shop = await createDatabase(cluster, { name: database });
  await using admin = await shop.connect();
  await admin.databases.placeLeaders("default", "node1");
  await admin.databases.placeLeaders(database, "node2");
  await eventually(
    "the leaders are in their places",
    async () =>
      await cluster.leader() === "node1" &&
      await shop.leaderOf("a") === "node2",
  );
  return shop;
}

/** Opens a pipeline, and a stream that renews lease 1. */
function openStreams(rpc: Rpc) {
  const pipeline = rpc.duplex<{ results: { error?: object }[] }>(
    "KeyValue.Pipeline",
    headers,
  );
  const renewals = rpc.duplex<{ error: object | null }>(
    "KeyValue.KeepAlive",
    headers,
  );
  return {
    /** Writes a value to the key `a`, and renews the lease. */
    async use(value: Uint8Array): Promise<void> {
      pipeline.send({
        operations: [{ id: 1, put: { key: bytes("a"), value } }],
      });
      const { results } = await pipeline.expect();
      assertEquals(results.map(({ error }) => error), [undefined]);
      renewals.send({ lease: 1 });
      assertEquals((await renewals.expect()).error ?? null, null);
    },
    async end(): Promise<void> {
      for (const stream of [pipeline, renewals]) {
        stream.end();
        assertEquals(await stream.all(), []);
      }
    },
  };
}

/** Takes a lock with lease 1, and lets lease 2 wait for it. `admin` is a client of the database. */
async function queueForLock(cluster: TestCluster, admin: Client) {
  const lock = (lease: number) =>
    callEtcd(cluster, "lock/lock", { name: btoa("lock"), lease });
  const { key } = await lock(1);
  const waiter = lock(2);
  waiter.catch(() => {}); // If the test fails early, this rejection would hide the cause.
  await eventually(
    "the waiter is in line",
    async () => await admin.get("lock/2") !== null,
  );
  return { key, waiter };
}

/** Watches the key `d` as some of etcd's clients do, which never resume a watch. */
async function watchWithoutResuming(
  cluster: TestCluster,
): Promise<ReadableStreamDefaultReader<string>> {
  const patient = await fetch(`http://${cluster.address("node3")}/v3/watch`, {
    method: "POST",
    headers,
    body: JSON.stringify({ create_request: { key: btoa("d") } }),
  });
  const chunks = patient.body!.pipeThrough(new TextDecoderStream())
    .getReader();
  assertStringIncludes((await chunks.read()).value!, '"created":true');
  return chunks;
}

clusterTest(
  "detours: new calls, open streams, watches and waits for locks get around a broken link",
  { proxied: true, inProcess: true },
  async (cluster) => {
    const shop = await createShop(cluster);
    await using admin = await shop.connect();

    using rpc = await Rpc.open(cluster.address("node3"));
    const streams = openStreams(rpc);
    for (const ID of [1, 2]) {
      await callEtcd(cluster, "lease/grant", { ID, TTL: 600 });
    }
    await streams.use(bytes("1"));
    const { key, waiter } = await queueForLock(cluster, admin);
    await using kv = await shop.connect({
      addresses: [cluster.address("node3")],
    });
    const { revision } = await kv.put("b", "before");
    const event = kv.watch({ key: "b", from: revision + 1 })
      [Symbol.asyncIterator]().next();
    event.catch(() => {});

    const watches = rpc.duplex<
      { created?: object; cancelled?: { error: { code: string } } }
    >("KeyValue.Watch", headers);
    const createWatch = async () => {
      watches.send({ create: { watchId: 1, key: bytes("c") } });
      assert((await watches.expect()).created);
    };
    await createWatch();

    const chunks = await watchWithoutResuming(cluster);

    // The heartbeats of the leader still arrive.
    const link = cluster.proxy("node3", "node2");
    link.refuse();
    link.drop();
    const isPassingOn = async () =>
      (await cluster.status("node3", { database })).proxies;
    await kv.put("b", "during");
    assertEquals(
      (await admin.get("b"))?.version,
      2,
      "the write is applied once",
    );
    await eventually("node3 passes requests on", isPassingOn);
    await cluster.ready("node3");
    assertEquals((await event).done, false);
    const { error } = await eventually(
      "the watch ends",
      async () => (await watches.expect()).cancelled,
    );
    assertEquals(error.code, "NO_LEADER");
    await createWatch();
    watches.cancel();
    await streams.use(new Uint8Array(1_000_000));
    await streams.use(bytes("3"));
    await kv.put("d", "during");
    assertEquals((await kv.get("a"))?.version, 3);
    await callEtcd(cluster, "lock/unlock", { key });
    assertEquals((await waiter).key, btoa("lock/2"));

    link.accept();
    await eventually(
      "node3 serves by itself",
      async () => !await isPassingOn(),
    );
    await streams.use(bytes("4"));
    assertStringIncludes((await chunks.read()).value!, btoa("during"));
    await chunks.cancel();
    await streams.end();
  },
);
