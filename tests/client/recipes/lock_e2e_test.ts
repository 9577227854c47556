/** Leases, locks and elections, on a real node. */

import {
  assert,
  assertEquals,
  assertGreater,
  assertRejects,
} from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { Admin } from "../../../client/admin.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { eventually } from "../../harness/cluster.ts";
import { Proxy } from "../../harness/proxy.ts";
import {
  aborted,
  clientSteps,
  countCandidates,
  inEachKind,
  keysOf,
  open,
  rejectsWith,
  untilCandidates,
  untilRenewed,
} from "../helpers.ts";

const TTL_MS = 1000;
const STOP = new Error("stopped");

async function assertStopped(call: Promise<unknown>): Promise<void> {
  assertEquals(await assertRejects(() => call), STOP);
}

async function untilLost({ signal }: { signal: AbortSignal }): Promise<void> {
  await rejectsWith("LEASE_NOT_FOUND", Promise.reject(await aborted(signal)));
}

clientSteps(
  "lock",
  {
    "a lease is renewed until it is revoked, lost, or its client is closed":
      inEachKind(async (client, database) => {
        const kv = client.prefix("ann/");
        const lease = await kv.lease({ ttlMs: 5 * TTL_MS });
        await kv.put("worker", "here", { lease: lease.id });
        await untilRenewed(kv, lease.id);
        assertEquals(lease.signal.aborted, false);
        await lease.revoke();
        await lease.revoke();
        assertEquals(await kv.get("worker"), null);
        assertEquals(lease.signal.aborted, false);

        const other = await kv.lease({ ttlMs: TTL_MS });
        await new LowLevel(kv).revoke(other.id);
        await untilLost(other);
        await other.revoke();

        const startMs = performance.now();
        const closed = await database.connect();
        const dropped = await closed.prefix("ann/").lease({ ttlMs: TTL_MS });
        await closed.put("ann/worker", "gone", { lease: dropped.id });
        await closed.close();
        assert(dropped.signal.aborted);
        await eventually(
          "the lease of the closed client expires",
          async () => await kv.get("worker") === null,
        );
        assertGreater(performance.now() - startMs, TTL_MS * 0.9);
      }),

    "it passes from one waiting program to the next": async (kv) => {
      const first = await kv.lock("jobs", { value: "first" });
      assertEquals((await kv.election("jobs").leader())?.text(), "first");
      const order: number[] = [];
      const tokens: number[] = [first.token];
      const waiting = [1, 2, 3].map(async (at) => {
        // One after the other, so that the order is known.
        await untilCandidates(kv, "jobs", at);
        await using lock = await kv.lock("jobs");
        order.push(at);
        tokens.push(lock.token);
      });
      await untilCandidates(kv, "jobs", 4);

      await rejectsWith("DEADLINE_EXCEEDED", kv.lock("jobs", { waitMs: 50 }));
      const controller = new AbortController();
      const aborting = kv.lock("jobs", { signal: controller.signal });
      controller.abort(STOP);
      await assertStopped(aborting);
      assertEquals(await countCandidates(kv, "jobs"), 4, "both left the queue");

      assertEquals(order, []);
      await first.release();
      await Promise.all(waiting);
      assertEquals(order, [1, 2, 3]);
      assertEquals(tokens, tokens.toSorted((a, b) => a - b));
      assertEquals(await countCandidates(kv, "jobs"), 0);

      const taken = await kv.lock("jobs");
      await new LowLevel(kv).revoke(taken.lease);
      await untilLost(taken);
      await taken.release();
    },

    "a waiter that loses its lease queues again, at the end": async (kv) => {
      const holder = await kv.lock("again");
      const early = kv.lock("again");
      await untilCandidates(kv, "again", 2);
      const late = kv.lock("again");
      await untilCandidates(kv, "again", 3);
      const { locks } = await new Admin(kv).locks({
        prefix: "again",
        partial: true,
      });
      await new LowLevel(kv).revoke(locks[0]!.candidates[1]!.lease);
      await untilCandidates(kv, "again", 3);
      for (const lock of [holder, late, early]) {
        await (await lock).release();
      }
    },

    "the guard stops the writes of a former holder": async (kv, cluster) => {
      await using proxy = new Proxy(cluster.address("node1"));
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

    "tryLock doesn't wait, and leaves a taken lock's queue alone": async (
      kv,
    ) => {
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

    "it is no data: lists, counts, watches and deletes don't reach it":
      inEachKind(async (client) => {
        const kv = client.prefix("app/");
        await using watch = client.watch({ prefix: "" });
        await watch.started();
        await using lock = await kv.lock("user/ann");
        await kv.put("user/ann", "Ann");
        assertEquals((await watch.next()).value?.key, "app/user/ann");
        assertEquals(await keysOf(client, ""), ["app/user/ann"]);
        assertEquals(await keysOf(client, { reverse: true }), ["app/user/ann"]);
        assertEquals(await client.count({ prefix: "" }), 1);
        const end = new Uint8Array(40).fill(0xff);
        assertEquals((await client.deleteRange({ range: { end } })).deleted, 1);
        assertEquals(await kv.tryLock("user/ann"), null);
        assert((await kv.atomic().guard(lock.guard).put("a", "").commit()).ok);

        await client.put(end.subarray(0, 16), "the highest UUID is data");
        await rejectsWith("MALFORMED", client.put(end, ""));
        await rejectsWith("MALFORMED", kv.lock("user/\0"));
      }),

    "candidates lead one after the other, and observers see each leader":
      async (
        kv,
        cluster,
      ) => {
        await using observer = await open(cluster);
        const seen: (string | null)[] = [];
        const stop = new AbortController();
        const observing = (async () => {
          const leaders = observer.election("boss")
            .observe({ signal: stop.signal });
          for await (const leader of leaders) {
            seen.push(leader?.text() ?? null);
          }
        })();
        const sees = (who: string | null) =>
          eventually(`${who} leads`, () => seen.at(-1) === who);
        await sees(null);

        const election = kv.election("boss");
        assertEquals(await election.leader(), null);
        const ann = await election.campaign("ann");
        await sees("ann");
        const campaign = election.campaign("ben");
        await untilCandidates(kv, "boss", 2);
        await ann.proclaim("ann, busy");
        await sees("ann, busy");
        assertEquals((await election.leader())?.createRevision, ann.token);
        await ann.resign();
        const ben = await campaign;
        assertGreater(ben.token, ann.token);
        await sees("ben");
        await rejectsWith("LEASE_NOT_FOUND", ann.proclaim("again"));
        await ben.resign();
        await sees(null);
        stop.abort(STOP);
        await assertStopped(observing);
      },

    "neither data below a lock's name nor the lock of a longer name is a holder":
      async (kv) => {
        await using lease = await kv.lease({ ttlMs: 60_000 });
        await kv.put("user/1/session", "", { ttlMs: 60_000 });
        await kv.put("user/1/online", "", { lease: lease.id });
        await using _inner = await kv.lock("user/1/cart");
        await using _outer = await kv.lock("user/1", { waitMs: 30_000 });
        assertEquals(await kv.tryLock("user/1"), null);
      },

    "every wait ends at its timeout or when its signal is aborted": async (
      kv,
      cluster,
    ) => {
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
      const patient = kv.lock("taken", {
        waitMs: 2 ** 31,
        signal: stop.signal,
      });
      patient.catch(() => {});
      await untilCandidates(kv, "taken", 2);
      stop.abort(STOP);
      await assertStopped(patient);
      assertEquals(held.signal.aborted, false);

      const signal = AbortSignal.abort(STOP);
      await assertStopped(kv.lock("free", { signal }));
      assertEquals(await countCandidates(kv, "free"), 0);
      await assertStopped(elected.proclaim("more", { signal }));
      await assertStopped(kv.election("lead").leader({ signal }));
      await elected.resign({ timeoutMs: 2000 });
      assertEquals(await kv.election("lead").leader(), null);

      for (let at = 0; at < 10; at++) await kv.put(`listed/${at}`, "");
      const midway = new AbortController();
      const seen: string[] = [];
      const entries = kv.list({ prefix: "listed/", signal: midway.signal });
      await assertStopped(Array.fromAsync(entries, ({ key }) => {
        if (seen.push(key) === 3) midway.abort(STOP);
      }));
      assertEquals(seen, ["listed/0", "listed/1", "listed/2"]);

      await held.release({ timeoutMs: 2000 });
      await kv.lock("queue");
      const leave = new AbortController();
      const queued = kv.lock("queue", { signal: leave.signal });
      queued.catch(() => {});
      await untilCandidates(kv, "queue", 2);
      await cluster.kill("node1");
      const startMs = performance.now();
      leave.abort(STOP);
      await assertStopped(queued);
      await rejectsWith("DEADLINE_EXCEEDED", kv.lock("other", { waitMs: 100 }));
      await using watch = kv.watch({ key: "a" });
      await assertRejects(
        () => watch.started({ timeoutMs: 100 }),
        DkvError,
        "did not open within 100 ms",
      );
      await assertStopped(watch.started({ signal }));
      assert(performance.now() - startMs < 4500, "a call ignored its timeout");
    },
  },
  { nodes: 1 },
);
