/** Lock calls that their client cancels at a frozen node, and then repeats at another node. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import {
  clusterTest,
  eventually,
  PATIENT,
  type TestCluster,
} from "../../harness/cluster.ts";
import { bytes } from "../../harness/load.ts";
import { EtcdClient } from "./client.ts";

/** The lease of the first holder of a lock, and the lease of the client that cancels its calls. */
const [OTHER, OWN] = [1, 2];

function lock(name: string, lease: number) {
  return { name: bytes(name), lease };
}

function keyOf(name: string, lease: number) {
  return { key: bytes(`${name}/${lease}`) };
}

clusterTest(
  "etcd: cancelled lock calls leave the queue, but never delete the key of a later call",
  { settings: PATIENT },
  async (cluster) => {
    const [frozen = ""] = await cluster.followers();
    using late = await EtcdClient.open(cluster.address(frozen));
    using client = await EtcdClient.open(
      cluster.address(await cluster.leader()),
    );
    const keys = async () => {
      const all = { key: bytes("a"), range_end: bytes("z") };
      const { kvs } = await client.call("KV.Range", all);
      return (kvs as { key: string }[]).map(({ key }) => key);
    };
    const abort = new AbortController();
    const cancelled: Promise<object>[] = [];
    const start = (method: string, request: object) =>
      cancelled.push(late.tryCall(method, request, { signal: abort.signal }));

    for (const ID of [OTHER, OWN]) {
      await client.call("Lease.LeaseGrant", { ID, TTL: 600 });
    }
    for (const name of ["lock", "election", "queued", "abandoned"]) {
      await client.call("Lock.Lock", lock(name, OTHER));
      const method = name === "election" ? "Election.Campaign" : "Lock.Lock";
      start(method, lock(name, OWN));
    }
    await client.call("Lock.Lock", lock("unlocked", OWN));
    await eventually("four calls wait", async () => {
      return (await keys()).length === 9;
    });
    // The node responds to this read only after it has applied the keys of the waiting calls.
    await late.call("KV.Range", keyOf("lock", OWN));

    cluster.freeze(frozen);
    start("Lock.Unlock", keyOf("unlocked", OWN));
    start("Lock.Lock", lock("sent", OWN));
    await client.call("Lock.Unlock", keyOf("unlocked", OWN));
    abort.abort();
    for (const outcome of await Promise.all(cancelled)) {
      assert("error" in outcome);
    }
    const queued = client.call("Lock.Lock", lock("queued", OWN));
    for (const name of ["lock", "election", "abandoned"]) {
      await client.call("Lock.Unlock", keyOf(name, OTHER));
    }
    for (const name of ["lock", "unlocked", "sent"]) {
      await client.call("Lock.Lock", lock(name, OWN));
    }
    await client.call("Election.Campaign", lock("election", OWN));

    cluster.thaw(frozen);
    await eventually("the call that wasn't repeated has left", async () => {
      return !(await keys()).includes("abandoned/2");
    });
    // This call takes more steps on that node than any cancelled call has left.
    await late.call("Lock.Lock", lock("witness", OWN));
    await late.call("Lock.Unlock", keyOf("witness", OWN));
    await client.call("Lock.Unlock", keyOf("queued", OTHER));
    await queued;
    assertEquals(await keys(), [
      "election/2",
      "lock/2",
      "queued/2",
      "sent/2",
      "unlocked/2",
    ]);
  },
);

/** Waits until a node has lost its connections to all replicas of the database `single`. */
async function cutOff(cluster: TestCluster, id: string): Promise<void> {
  // This closes the node's connections, and holds back its new ones.
  cluster.reconnect(id);
  cluster.isolate(id);
  await eventually("the node reaches no replica", async () => {
    const { proxies } = await cluster.status(id, { database: "single" });
    return !proxies;
  });
}

/** The line of a node's metrics that counts the requests of `Unlock`. */
async function receivedUnlocks(
  cluster: TestCluster,
  id: string,
): Promise<string> {
  const { text } = await cluster.page(id, "/metrics");
  return text.match(/^grpc_server_msg_received_total.*"Unlock".*$/m)![0];
}

clusterTest(
  "etcd: an Unlock that has waited in a frozen node is refused, even without a cancellation",
  { settings: { ...PATIENT, requestTimeoutMs: 60_000 }, proxied: true },
  async (cluster) => {
    const leader = await cluster.leader();
    await using kv = await cluster.connectTo(leader);
    await kv.databases.create("single", { replicas: 1 });
    const { databases } = await kv.databases.list();
    const [owner] = databases.find(({ name }) => name === "single")!
      .shards[0]!.nodes;
    // The frozen node has a replica of `default`, and passes the calls for `single` on.
    const frozen = cluster.ids.find((id) => id !== leader && id !== owner)!;
    using late = await EtcdClient.open(cluster.address(frozen));
    using client = await EtcdClient.open(cluster.address(leader));
    const places = ["default", "single"].map((name) => ({
      metadata: { "dkv-database": name },
    }));
    const key = keyOf("lock", OWN);
    for (const place of places) {
      await client.call("KV.Range", key, place);
      await client.call("Lease.LeaseGrant", { ID: OWN, TTL: 600 }, place);
      await late.call("Lock.Lock", lock("lock", OWN), place);
    }

    cluster.freeze(frozen);
    const unlocks = places.map((place) =>
      late.tryCall("Lock.Unlock", key, place)
    );
    // A node notices only freezes of half a second or more.
    const longEnough = delay(1000);
    for (const place of places) {
      await client.call("Lock.Unlock", key, place);
      await client.call("Lock.Lock", lock("lock", OWN), place);
    }
    await longEnough;
    cluster.thaw(frozen);

    for (const outcome of await Promise.all(unlocks)) {
      assertEquals("error" in outcome && outcome.error.code, "UNAVAILABLE");
    }
    for (const place of places) {
      const { kvs } = await client.call("KV.Range", key, place);
      assertEquals((kvs as unknown[]).length, 1);
      await eventually("the node accepts a repeated Unlock", async () => {
        return !("error" in await late.tryCall("Lock.Unlock", key, place));
      });
    }

    // The node also remembers a freeze while an Unlock waits for a connection to a replica.
    const single = places[1]!;
    await client.call("Lock.Lock", lock("lock", OWN), single);
    await cutOff(cluster, frozen);
    const before = await receivedUnlocks(cluster, frozen);
    const waiting = late.tryCall("Lock.Unlock", key, {
      ...single,
      timeoutMs: 60_000,
    });
    await eventually(
      "the Unlock waits",
      async () => await receivedUnlocks(cluster, frozen) !== before,
    );
    cluster.freeze(frozen);
    await delay(1000);
    cluster.thaw(frozen);
    // In the first second after a freeze, the node refuses every Unlock.
    await delay(1500);
    cluster.reconnect(frozen);
    const outcome = await waiting;
    assertMatch("error" in outcome ? outcome.error.message : "", /was frozen/);
  },
);
