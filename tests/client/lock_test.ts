import {
  assert,
  assertEquals,
  assertGreater,
  assertRejects,
} from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { clusterTest, eventually } from "../harness/cluster.ts";
import { Proxy } from "../harness/proxy.ts";
import { aborted, keysOf, open, rejectsWith } from "./helpers.ts";

const TTL_MS = 1000;

clusterTest(
  "lock: every wait ends at its timeout or when its signal is aborted",
  { nodes: 1 },
  async (cluster) => {
    await using kv = await open(cluster);
    const held = await kv.lock("taken");
    const elected = await kv.election("lead").campaign("first");
    for (
      const wait of [
        () => kv.lock("taken", { waitMs: 50 }),
        () => kv.election("lead").campaign("second", { waitMs: 50 }),
      ]
    ) {
      const late = await assertRejects(wait, DkvError, "within 50 ms");
      assertEquals(late.code, "DEADLINE_EXCEEDED");
    }
    // Longer than `setTimeout` supports.
    const stop = new AbortController();
    const patient = kv.lock("taken", { waitMs: 2 ** 31, signal: stop.signal });
    patient.catch(() => {});
    await eventually(
      "a second candidate",
      async () => (await keysOf(kv, "taken/")).length === 2,
    );
    stop.abort(new Error("enough"));
    await assertRejects(() => patient, Error, "enough");
    assertEquals(held.signal.aborted, false);

    // Neither data below the name nor the lock of a longer name counts as a holder.
    {
      await using lease = await kv.lease({ ttlMs: 60_000 });
      await kv.put("user/1/session", "", { ttlMs: 60_000 });
      await kv.put("user/1/online", "", { lease: lease.id });
      await using _inner = await kv.lock("user/1/cart");
      await using _outer = await kv.lock("user/1", { waitMs: 30_000 });
      assertEquals(await kv.tryLock("user/1"), null);
    }

    const stopped = AbortSignal.abort(new Error("stopped"));
    const signal = stopped;
    await assertRejects(() => kv.lock("free", { signal }), Error, "stopped");
    assertEquals(await keysOf(kv, "free/"), []);
    await assertRejects(
      () => elected.proclaim("more", { signal }),
      Error,
      "stopped",
    );
    await assertRejects(
      () => kv.election("lead").leader({ signal }),
      Error,
      "stopped",
    );
    await elected.resign({ timeoutMs: 2000 });
    assertEquals(await kv.election("lead").leader(), null);

    for (let at = 0; at < 10; at++) await kv.put(`listed/${at}`, "");
    const midway = new AbortController();
    const seen: string[] = [];
    await assertRejects(
      async () => {
        const entries = kv.list({ prefix: "listed/", signal: midway.signal });
        for await (const { key } of entries) {
          if (seen.push(key) === 3) midway.abort(new Error("stopped midway"));
        }
      },
      Error,
      "stopped midway",
    );
    assertEquals(seen, ["listed/0", "listed/1", "listed/2"]);

    await held.release({ timeoutMs: 2000 });
    await kv.lock("queue");
    const leave = new AbortController();
    const queued = kv.lock("queue", { signal: leave.signal });
    queued.catch(() => {});
    await eventually(
      "a queued candidate",
      async () => (await keysOf(kv, "queue/")).length === 2,
    );
    await cluster.kill("node1");
    const startMs = performance.now();
    leave.abort(new Error("no more"));
    await assertRejects(() => queued, Error, "no more");
    await rejectsWith("DEADLINE_EXCEEDED", kv.lock("other", { waitMs: 100 }));
    await using watch = kv.watch({ key: "a" });
    await assertRejects(
      () => watch.started({ timeoutMs: 100 }),
      DkvError,
      "did not open within 100 ms",
    );
    await assertRejects(() => watch.started({ signal }), Error, "stopped");
    assert(performance.now() - startMs < 4500, "a call ignored its timeout");
  },
);

clusterTest(
  "lock: it passes from one waiting program to the next",
  { nodes: 1 },
  async (cluster) => {
    await using kv = await open(cluster);
    const first = await kv.lock("jobs", { value: "first" });
    assertEquals((await kv.get(first.key))?.text(), "first");
    const order: number[] = [];
    const tokens: number[] = [first.token];
    const waiting = [1, 2, 3].map(async (at) => {
      // One after the other, so that the order is known.
      await eventually(
        "the earlier candidates are queued",
        async () => (await keysOf(kv, "jobs/")).length === at,
      );
      await using lock = await kv.lock("jobs");
      order.push(at);
      tokens.push(lock.token);
    });
    await eventually(
      "all are queued",
      async () => (await keysOf(kv, "jobs/")).length === 4,
    );

    await rejectsWith("DEADLINE_EXCEEDED", kv.lock("jobs", { waitMs: 50 }));
    const controller = new AbortController();
    const aborting = kv.lock("jobs", { signal: controller.signal });
    controller.abort(new Error("never mind"));
    await assertRejects(() => aborting, Error, "never mind");
    assertEquals((await keysOf(kv, "jobs/")).length, 4, "both left the queue");

    assertEquals(order, []);
    await first.release();
    await Promise.all(waiting);
    assertEquals(order, [1, 2, 3]);
    assertEquals(tokens, tokens.toSorted((a, b) => a - b));
    assertEquals(await keysOf(kv, "jobs/"), []);

    const taken = await kv.lock("jobs");
    await kv.delete(taken.key);
    const reason = await aborted(taken.signal);
    assert(reason instanceof DkvError);
    assertEquals(reason.code, "LEASE_NOT_FOUND");
    await taken.release();
  },
);

clusterTest(
  "lock: the guard stops the writes of a former holder",
  { nodes: 1 },
  async (cluster) => {
    await using kv = await open(cluster);
    const [address] = cluster.addresses;
    assert(address !== undefined);
    await using proxy = new Proxy(address);
    await using cut = await open(cluster, [proxy.address]);

    const old = await cut.lock("jobs", { ttlMs: TTL_MS });
    // The old holder's write is held up in the network and arrives after the lock has passed on.
    proxy.pause("forward");
    const lateWrite = cut.atomic().guard(old.guard).put("report", "old")
      .commit({ timeoutMs: 20_000 });
    const fresh = await kv.lock("jobs", { ttlMs: TTL_MS });
    assertGreater(fresh.token, old.token);
    assert(
      old.signal.aborted,
      "the old holder notices the loss before the new one has the lock",
    );
    const written = await kv.atomic().guard(fresh.guard).put("report", "new")
      .commit();
    assert(written.ok);
    proxy.resume("forward");
    assertEquals((await lateWrite).ok, false);
    assertEquals((await kv.get("report"))?.text(), "new");
    await fresh.release();
  },
);

clusterTest(
  "lock: it survives the death of the cluster's leader",
  {},
  async (cluster) => {
    await using kv = await open(cluster);
    await using rival = await open(cluster);
    const lock = await kv.lock("jobs", { ttlMs: 5000 });
    const waiting = rival.lock("jobs");
    await eventually(
      "the rival is queued",
      async () => (await keysOf(kv, "jobs/")).length === 2,
    );
    await cluster.kill(await cluster.leader());
    const { ok } = await kv.atomic().guard(lock.guard).put("a", "b").commit();
    assert(ok);
    assertEquals(lock.signal.aborted, false);
    await lock.release();
    const next = await waiting;
    assertGreater(next.token, lock.token);
    await next.release();
  },
);

clusterTest(
  "lock: tryLock doesn't wait, and leaves a taken lock's queue alone",
  { nodes: 1 },
  async (cluster) => {
    await using kv = await open(cluster);
    const [one, other] = await Promise.all([
      kv.tryLock("free"),
      kv.tryLock("free"),
    ]);
    assertEquals([one, other].filter((lock) => lock !== null).length, 1);
    const { revision } = await kv.put("before", "");
    assertEquals(await kv.tryLock("free"), null);
    assertEquals((await kv.put("after", "")).revision, revision + 1);
    await (one ?? other)?.release();
    await using again = await kv.tryLock("free");
    assertEquals(again?.name, "free");
  },
);
