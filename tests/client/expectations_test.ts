/** What programs that come from Redis expect of a client, on three nodes. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { z } from "zod";
import { type Client, connect, DkvError } from "../../client/client.ts";
import { eventually } from "../harness/cluster.ts";
import { runOn } from "../harness/dkv.ts";
import { EtcdClient } from "../etcd/client.ts";
import { clusterSteps, type Shared } from "../harness/steps.ts";
import { keysOf, rejectsWith } from "./helpers.ts";

const HOUR_MS = 3_600_000;

function open({ cluster }: Shared): Promise<Client> {
  return connect(cluster.addresses, { timeoutMs: 60_000 });
}

async function hoursLeft(kv: Client, key: string): Promise<number> {
  return Math.round((await kv.ttl(key))! / HOUR_MS);
}

/** Issues calls on a few keys without awaiting any, and checks each result against the order of the calls. */
async function checkOrder(kv: Client, count: number): Promise<void> {
  await kv.delete({ prefix: "order/" });
  const model = new Map<string, number>();
  const checks = Array.from({ length: count }, (_, at) => {
    const key = `order/${at % 3}`;
    const before = model.get(key);
    const expect = (expected: unknown) => (actual: unknown) =>
      assertEquals(actual, expected, `call ${at}`);
    switch (at * at % 11) {
      case 0:
        model.set(key, at);
        return kv.put(key, `${at}`);
      case 1:
        model.delete(key);
        return kv.delete(key).then(({ deleted }) => deleted > 0).then(
          expect(before !== undefined),
        );
      case 3:
      case 4:
        return kv.get(key).then((entry) => entry?.json()).then(expect(before));
      default:
        model.set(key, (before ?? 0) + 1);
        return kv.increment(key).then(Number).then(expect(model.get(key)));
    }
  });
  await Promise.all(checks);
}

clusterSteps("client", {}, {
  "no read, count or comparison sees a key after its deadline": async (
    shared,
  ) => {
    await using kv = await open(shared);
    using etcd = await EtcdClient.open(shared.cluster.address("node2"));
    const key = new TextEncoder().encode("code/ann");
    for (
      const isSeen of [
        async () => await kv.get(key) !== null,
        async () => await kv.get(key, { serializable: true }) !== null,
        async () => await kv.count({ prefix: "code/" }) > 0,
        async () => (await keysOf(kv, "code/")).length > 0,
        async () => await kv.expire(key, HOUR_MS),
        async () => !(await kv.atomic().check(key, null).commit()).ok,
        async () => Number((await etcd.call("KV.Range", { key })).count) > 0,
        async () => !await kv.putIfAbsent(key, ""),
      ]
    ) {
      await kv.put(key, "4711", { ttlMs: 30 });
      const endMs = Date.now() + 30;
      await eventually("the deadline", () => Date.now() > endMs + 1);
      assertEquals(await isSeen(), false, `${isSeen}`);
    }
  },

  "renewing a TTL writes no version, and a put can keep it": async (shared) => {
    await using kv = await open(shared);
    await kv.put("session", "x".repeat(4096), { ttlMs: HOUR_MS });
    const entry = await kv.get("session");
    assert(await kv.expire("session", 2 * HOUR_MS));
    assertEquals(await hoursLeft(kv, "session"), 2);
    assert((await kv.atomic().check("session", entry).commit()).ok);
    assertEquals((await kv.put("session", "y", { keepTtl: true })).version, 2);
    assertEquals(await hoursLeft(kv, "session"), 2);
    await runOn(shared.cluster, "expire", "session", "3h");
    assertEquals(await hoursLeft(kv, "session"), 3);
    assert(await kv.expire("session", null));
    assertEquals(await kv.ttl("session"), Infinity);
  },

  "a JSON view checks values, and loses no concurrent update": async (
    shared,
  ) => {
    await using kv = await open(shared);
    const flights = kv.json("flight/", z.object({ seats: z.number().min(0) }));
    await flights.put("7", { seats: 5 }, { ttlMs: HOUR_MS });
    const book = () =>
      flights.update("7", (old) => ({ seats: old!.seats - 1 }));
    await Promise.all([1, 2, 3, 4, 5].map(book));
    await rejectsWith("VALUE_INVALID", book());
    assertEquals(await flights.get("7"), { seats: 0 });
    assertEquals(await hoursLeft(kv, "flight/7"), 1);
    await kv.put("flight/8", "{");
    await rejectsWith("VALUE_INVALID", flights.get("8"));
  },

  "close completes pending writes": async (shared) => {
    const kv = await open(shared);
    const writes = [1, 2, 3].map(() => kv.increment("closed"));
    await kv.close();
    assertEquals(await Promise.all(writes), [1n, 2n, 3n]);
    await assertRejects(() => kv.put("closed", ""), DkvError);
  },

  "no call waits forever for others on its key": async (shared) => {
    await using kv = await open(shared);
    // More writes than a session can have open, behind a read.
    const puts = () => Array.from({ length: 4100 }, () => kv.put("hot", ""));
    await Promise.all([
      kv.get("hot"),
      ...puts(),
      kv.get("cold"),
      kv.put("cold", ""),
    ]);
    // Calls that fail, the newest first, have exponentially many paths to the oldest.
    const aborts = Array.from({ length: 100 }, () => new AbortController());
    const failing = Promise.allSettled(
      aborts.flatMap((
        { signal },
      ) => [kv.put("hot", "", { signal }), kv.get("hot", { signal })]),
    );
    const last = kv.put("hot", "last");
    for (const abort of aborts.toReversed()) abort.abort();
    await Promise.all([failing, last]);
    assertEquals((await kv.get("hot"))?.text(), "last");
  },

  "a URL names the database": async (shared) => {
    await using kv = await open(shared);
    await kv.databases.create("shop");
    const url = `dkv://${shared.cluster.addresses.join()}/shop`;
    await using shop = await connect(url, { timeoutMs: 60_000 });
    await shop.put("in", "shop");
    assertEquals(await kv.get("in"), null);
    const { out } = await runOn(
      shared.cluster,
      "get",
      "in",
      "--endpoints",
      url,
    );
    assertEquals(out, "shop");
  },

  "calls on one key keep their order, also while the leader dies": async (
    shared,
  ) => {
    await using kv = await open(shared);
    const { cluster } = shared;
    await checkOrder(kv, 300);
    const leader = await cluster.leader();
    const changes = kv.watch({ key: "order/0", noDeletes: true });
    await changes.started();
    const killed = changes.next().then(() => cluster.kill(leader));
    await Promise.all([checkOrder(kv, 1000), killed]);
    await changes.return();
    cluster.launch(leader);
    await cluster.ready(leader);
  },

  "deadlines pass, and renewals last, while the cluster is down": async (
    shared,
  ) => {
    await using kv = await open(shared);
    const { cluster } = shared;
    await kv.put("renewed", "", { ttlMs: HOUR_MS });
    await kv.expire("renewed", 2 * HOUR_MS);
    await kv.put("otp", "4711", { ttlMs: 2000 });
    const endMs = Date.now() + 2000;
    await cluster.killAll();
    await eventually("the deadline", () => Date.now() > endMs);
    for (const id of cluster.ids) cluster.launch(id);
    assertEquals(await kv.get("otp"), null);
    assertEquals(await hoursLeft(kv, "renewed"), 2);
    await cluster.agreed();
  },
});
