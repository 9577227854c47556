/**
 * The client on three real nodes. `faults_e2e_test.ts` has the tests with failures of the network.
 */

import {
  assert,
  assertEquals,
  assertGreater,
  assertLess,
  assertMatch,
  assertRejects,
} from "@std/assert";
import { Buffer } from "node:buffer";
import { on, once } from "node:events";
import { z } from "zod";
import {
  type Client,
  connect,
  DkvError,
  OutcomeUnknownError,
} from "../../client/client.ts";
import { LowLevel } from "../../client/low_level.ts";
import { EtcdClient } from "../service/etcd/client.ts";
import { eventually } from "../harness/cluster.ts";
import { runOn } from "../harness/dkv.ts";
import { GrpcClient } from "../harness/grpc_client.ts";
import {
  clientSteps,
  create,
  keysOf,
  open,
  rejectsWith,
  untilCandidates,
} from "./helpers.ts";

const HOUR_MS = 3_600_000;

async function hoursLeft(kv: Client, key: string): Promise<number> {
  return Math.round((await kv.ttl(key))! / HOUR_MS);
}

/**
 * Makes the clock of the clients run at a tenth of its speed. A node gets the timeout of a call,
 * and sends its error only just before that time is over. The error of a busy node would come too
 * late, and the call would fail with the client's own error. With this clock, the client waits ten
 * times as long as the node.
 */
function slowClock(): Disposable {
  const realNowMs = performance.now.bind(performance);
  const startMs = realNowMs();
  performance.now = () => startMs + (realNowMs() - startMs) / 10;
  return { [Symbol.dispose]: () => Reflect.deleteProperty(performance, "now") };
}

/**
 * Issues calls on a few keys without awaiting any, and checks each result against the order of the
 * calls.
 */
async function checkOrder(kv: Client, count: number): Promise<void> {
  await kv.deleteRange({ prefix: "order/" });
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

clientSteps(
  "client",
  {
    "a client uses the keys of one, and creates and deletes others": async (
      kv,
      cluster,
    ) => {
      await kv.put("a", "in default");
      await rejectsWith(
        "DATABASE_NOT_FOUND",
        connect(cluster.addresses, { database: "orders" }),
      );
      await using orders = await create(cluster, "orders", {
        quota: { keys: 10 },
      });
      await rejectsWith("DATABASE_EXISTS", kv.databases.create("orders"));
      await rejectsWith("DATABASE_INVALID", kv.databases.create("Orders"));
      assertEquals(await orders.get("a"), null);
      const { revision } = await orders.put("a", "in orders");
      assertEquals(revision, 2, "the first write, whatever happens in default");
      assertEquals((await kv.get("a"))?.text(), "in default");

      // Everything else uses the same database: unary calls, lists and watches.
      assertEquals(await orders.count(), 1);
      const [entry] = await Array.fromAsync(orders.list());
      assertEquals(entry?.text(), "in orders");
      for await (const { entry } of orders.watch({ from: revision })) {
        assertEquals(entry?.text(), "in orders");
        break;
      }
      const { lease } = await new LowLevel(orders).grant({ ttlMs: 60_000 });
      await rejectsWith("LEASE_NOT_FOUND", new LowLevel(kv).keepAlive(lease));
      const lock = await orders.lock("jobs");
      assertEquals(await kv.election("jobs").leader(), null);
      await lock.release();

      // The leader of the database gets the writes, not the leader of the cluster.
      // The balancer may move the leadership of a new database, and the next write then follows it.
      await eventually("the client uses the leader", async () => {
        await orders.put("a", "in orders");
        return (await orders.status()).role === "leader";
      });

      await kv.databases.setQuota("orders", { bytes: 1000, keys: 5 });
      const { databases, drainingNodes } = await kv.databases.list();
      assertEquals(databases.map(({ name }) => name), ["default", "orders"]);
      const quota = { bytes: 1000, keys: 5, requestsPerSecond: 0 };
      assertEquals(databases[1]?.quota, quota);
      assertEquals(databases[1]?.isSharded, false);
      const [shard] = databases[1]?.shards ?? [];
      assertEquals(shard?.nodes.toSorted(), ["node1", "node2", "node3"]);
      assertEquals(drainingNodes, []);

      await kv.databases.delete("orders");
      await rejectsWith("DATABASE_NOT_FOUND", kv.databases.delete("orders"));
      const error = await eventually("the database is gone", async () => {
        try {
          // A node that doesn't know of the delete yet would refuse a put for the quota.
          await orders.delete("b");
        } catch (error) {
          return error as { code: string };
        }
      });
      assertMatch(error.code, /^(DATABASE_NOT_FOUND|OUTCOME_UNKNOWN)$/);
    },

    "the watches of a database are counted, and end with the database": async (
      kv,
      cluster,
    ) => {
      await kv.databases.create("prices");
      using rpc = await GrpcClient.open(cluster.address("node1"));
      const metadata = { "dkv-database": "prices" };
      const key = Buffer.from("a");
      await eventually(
        "the node serves the database",
        () =>
          rpc.unary("KeyValue.Put", { key }, { metadata }).catch(() => false),
      );
      const stream = rpc.duplex("KeyValue.Watch", metadata);
      stream.write({ create: { key } });
      await once(stream, "data");
      await eventually("a node counts the watch", async () => {
        const counts = cluster.ids.map((id) =>
          cluster.metric(id, "dkv_watchers")
        );
        return (await Promise.all(counts)).includes(1);
      });

      const responses = on(stream, "data");
      await kv.databases.delete("prices");
      for await (const [{ cancelled }] of responses) {
        if (!cancelled) continue;
        assertEquals(cancelled.error.code, "DATABASE_NOT_FOUND");
        assertEquals(cancelled.error.message, "Database prices was deleted");
        break;
      }
      stream.end();
    },

    "the port for HTTP is named as the mistake, if there is no other node":
      async (_, cluster) => {
        const address = cluster.address("node1");
        const httpAddress = new URL(cluster.httpUrl("node1")).host;
        const error = await rejectsWith("CONFIG_INVALID", connect(httpAddress));
        assertEquals(
          error.message,
          `${httpAddress} is only for HTTP: connect to ${address} instead`,
        );
        await using kv = await connect([httpAddress, address]);
        assertEquals(await kv.get("a"), null);
      },

    "no read, count or comparison sees a key after its deadline": async (
      kv,
      cluster,
    ) => {
      using etcd = await EtcdClient.open(cluster.address("node2"));
      const key = new TextEncoder().encode("code/ann");
      for (
        const isSeen of [
          async () => await kv.get(key) !== null,
          async () => await kv.get(key, { allowStale: true }) !== null,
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

    "renewing a TTL writes no version, and a put can keep it": async (
      kv,
      cluster,
    ) => {
      await kv.put("session", "x".repeat(4096), { ttlMs: HOUR_MS });
      const entry = await kv.get("session");
      assert(await kv.expire("session", 2 * HOUR_MS));
      assertEquals(await hoursLeft(kv, "session"), 2);
      assert((await kv.atomic().check("session", entry).commit()).ok);
      assertEquals(
        (await kv.put("session", "y", { keepTtl: true })).version,
        2,
      );
      assertEquals(await hoursLeft(kv, "session"), 2);
      await runOn(cluster, "expire", "session", "3h");
      assertEquals(await hoursLeft(kv, "session"), 3);
      assert(await kv.expire("session", null));
      assertEquals(await kv.ttl("session"), Infinity);
    },

    "a collection checks values, and loses no concurrent update": async (
      kv,
    ) => {
      const flights = kv.collection(
        "flight/",
        z.object({ seats: z.number().min(0) }),
      );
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

    "close completes pending writes": async (kv) => {
      const writes = [1, 2, 3].map(() => kv.increment("closed"));
      await kv.close();
      assertEquals(await Promise.all(writes), [1, 2, 3]);
      await assertRejects(() => kv.put("closed", ""), DkvError);
    },

    "no call waits forever for others on its key": async (kv) => {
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
      for (const abort of aborts.toReversed()) {
        abort.abort();
      }
      await Promise.all([failing, last]);
      assertEquals((await kv.get("hot"))?.text(), "last");
    },

    "a URL names the database": async (kv, cluster) => {
      await kv.databases.create("shop");
      const url = `dkv://${cluster.addresses.join()}/shop`;
      await using shop = await connect(url, { timeoutMs: 60_000 });
      await shop.put("in", "shop");
      assertEquals(await kv.get("in"), null);
      const { out } = await runOn(cluster, "get", "in", "--endpoints", url);
      assertEquals(out, "shop");
    },

    "calls on one key keep their order, also while the leader dies": async (
      kv,
      cluster,
    ) => {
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
      kv,
      cluster,
    ) => {
      await kv.put("renewed", "", { ttlMs: HOUR_MS });
      await kv.expire("renewed", 2 * HOUR_MS);
      await kv.put("otp", "4711", { ttlMs: 2000 });
      const endMs = Date.now() + 2000;
      await cluster.killAll();
      await eventually("the deadline", () => Date.now() > endMs);
      for (const id of cluster.ids) {
        cluster.launch(id);
      }
      assertEquals(await kv.get("otp"), null);
      assertEquals(await hoursLeft(kv, "renewed"), 2);
      await cluster.agreed();
    },

    "a lock survives the death of the cluster's leader": async (
      kv,
      cluster,
    ) => {
      await using rival = await open(cluster);
      const lock = await kv.lock("jobs", { ttlMs: 5000 });
      const waiting = rival.lock("jobs");
      await untilCandidates(kv, "jobs", 2);
      const leader = await cluster.leader();
      await cluster.kill(leader);
      const { ok } = await kv.atomic().guard(lock.guard).put("a", "b").commit();
      assert(ok);
      assertEquals(lock.signal.aborted, false);
      await lock.release();
      const next = await waiting;
      assertGreater(next.token, lock.token);
      await next.release();
      await cluster.restart(leader);
    },

    "a write that is aborted or closed after it was sent has an unknown outcome":
      async (aborted, cluster) => {
        await using closed = await open(cluster);
        for (const kv of [aborted, closed]) {
          await kv.put("a", "1");
        }
        for (const id of cluster.ids) {
          cluster.freeze(id);
        }
        const closing = closed.put("a", "2", { timeoutMs: 500 });
        const [unknown] = await Promise.all([
          assertRejects(
            () => aborted.put("a", "3", { signal: AbortSignal.timeout(300) }),
            OutcomeUnknownError,
          ),
          assertRejects(
            () => aborted.get("a", { signal: AbortSignal.timeout(300) }),
            DOMException,
          ),
        ]);
        assertEquals((unknown.cause as Error).name, "TimeoutError");
        const signal = AbortSignal.abort(new Error("enough"));
        await assertRejects(
          () => aborted.put("a", "4", { signal }),
          Error,
          "enough",
        );
        await Promise.all([
          rejectsWith("OUTCOME_UNKNOWN", closing),
          closed.close(),
        ]);
        for (const id of cluster.ids) {
          cluster.thaw(id);
        }
        await cluster.agreed();
      },

    "without a majority, writes fail in time, with the right code": async (
      kv,
      cluster,
    ) => {
      await kv.put("a", "1");
      await cluster.agreed();
      const survivor = (await cluster.followers())[0] ?? "";
      await using single = await open(cluster, [cluster.address(survivor)]);
      for (const id of cluster.ids) {
        if (id !== survivor) {
          await cluster.kill(id);
        }
      }
      {
        using _slow = slowClock();
        const start = performance.now();
        // The survivor may have forwarded it to the old leader.
        const first = await assertRejects(
          () => kv.put("a", "2", { timeoutMs: 200 }),
          DkvError,
        );
        assert(
          ["OUTCOME_UNKNOWN", "NO_LEADER"].includes(first.code),
          first.code,
        );
        await rejectsWith("NO_LEADER", kv.get("a", { timeoutMs: 250 }));
        assertLess(performance.now() - start, 750);
        await eventually(
          "the survivor knows that there is no leader, and forwards no write",
          async () => (await cluster.status(survivor)).leader === "",
        );
        await rejectsWith(
          "NO_LEADER",
          single.put("a", "3", { timeoutMs: 400 }),
        );
      }
      const stale = await kv.get("a", { allowStale: true });
      assertEquals(stale?.text(), "1");

      await cluster.killAll();
      await rejectsWith("UNREACHABLE", kv.get("a", { timeoutMs: 1000 }));
    },
  },
  { kvConnect: {} },
);
