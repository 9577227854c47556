/** Queues, on one node. `torture/queue.ts` kills their leaders and listeners. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import type { Queue } from "../../client/client.ts";
import { eventually } from "../harness/cluster.ts";
import { runOn } from "../harness/dkv.ts";
import {
  aborted,
  clientSteps,
  create,
  rejectsWith,
  untilKeys,
  untilRenewed,
} from "./helpers.ts";

const quiet = { onError: () => {} };

async function counts(queue: Queue): Promise<number[]> {
  const { ready, delayed, running, dead } = await queue.status();
  return [ready, delayed, running, dead];
}

function untilCounts(queue: Queue, expected: number[]): Promise<boolean> {
  return eventually(
    `the states ${expected}`,
    async () => `${await counts(queue)}` === `${expected}`,
  );
}

clientSteps("queue", {
  "messages come in order, after their delay, and with their transaction":
    async (kv) => {
      const queue = kv.queue("order");
      const dueMs = Date.now() + 500;
      await queue.enqueue("late", { delayMs: 500 });
      await queue.enqueue("far", { delayMs: 3_600_000 });
      for (const text of ["a", "b"]) {
        await kv.atomic().check("once", null).put("once", "").enqueue(
          "order",
          text,
        ).commit();
      }
      await Promise.all(["c", "d"].map((text) => queue.enqueue(text)));
      const seen = new Map<string, number>();
      await using _ = await queue.listen((one) =>
        seen.set(one.text(), Date.now())
      );
      await untilCounts(queue, [0, 1, 0, 0]);
      assert(seen.get("late")! >= dueMs);
      seen.delete("late");
      assertEquals([...seen.keys()], ["a", "c", "d"]);
      // Without a lease, nothing is left to renew.
      await untilKeys(kv, "queue:order/listeners/", 0);
    },

  "a message that fails too often is a dead letter, until it is retried or dropped":
    async (kv, cluster) => {
      const dkv = async (...args: string[]) =>
        (await runOn(cluster, "queue", ...args)).out;
      const queue = kv.queue("mail");
      const [first] = await Promise.all(
        ["a", "b"].map((text) => queue.enqueue(text, { backoffMs: [1, 20] })),
      );
      const attempts: number[] = [];
      const failing = await queue.listen(({ id, attempt }) => {
        if (id === first) attempts.push(attempt);
        throw new Error("No such mailbox");
      }, quiet);
      await untilCounts(queue, [0, 0, 0, 2]);
      await failing.stop();
      assertEquals(attempts, [1, 2, 3]);
      assertMatch(await dkv("list"), /^mail +0 +0 +0 +2 /m);
      assertMatch(
        await dkv("list", "mail"),
        new RegExp(`^${first}\t.*No such mailbox\ta$`, "m"),
      );
      await dkv("retry", "mail", first!);
      await dkv("drop", "mail", "--all");
      assertEquals(await counts(queue), [1, 0, 0, 0]);
      const { text } = await cluster.page("node1", "/metrics");
      assertMatch(
        text,
        /^dkv_queue_messages\{.*queue="mail",state="ready"\} 1$/m,
      );
      assertMatch(
        text,
        /^dkv_queue_age_seconds\{.*queue="mail"\} [\d.]*[1-9]/m,
      );
    },

  "retrying dead letters says so if it fails after it has moved some": async (
    admin,
    cluster,
  ) => {
    await using kv = await create(cluster, "limited");
    const queue = kv.queue("mail");
    await Promise.all(
      Array.from({ length: 400 }, () => queue.enqueue("", { backoffMs: [] })),
    );
    const failing = await queue.listen(() => Promise.reject("no"), {
      ...quiet,
      concurrency: 32,
    });
    await untilCounts(queue, [0, 0, 0, 400]);
    await failing.stop();
    await admin.databases.setQuota("limited", { requestsPerSecond: 80 });
    await rejectsWith("OUTCOME_UNKNOWN", queue.retry({ all: true }));
    await admin.databases.setQuota("limited", {});
    assert((await queue.status()).ready > 0);
  },

  "listeners share messages up to their concurrency, also in a sharded database":
    async (_, cluster) => {
      await using kv = await create(cluster, "sharded", { shards: 2 });
      const queue = kv.queue("share");
      await Promise.all(
        Array.from({ length: 20 }, (_, at) => queue.enqueue(`${at}`)),
      );
      const release = Promise.withResolvers<void>();
      const seen: [string[], string[]] = [[], []];
      await using stack = new AsyncDisposableStack();
      for (const own of seen) {
        stack.use(
          await queue.listen((one) => (own.push(one.text()), release.promise), {
            concurrency: 3,
          }),
        );
      }
      stack.defer(release.resolve);
      await untilCounts(queue, [14, 0, 6, 0]);
      await eventually(
        "all handlers run",
        () => seen.every(({ length }) => length === 3),
      );
      release.resolve();
      await untilCounts(queue, [0, 0, 0, 0]);
      assertEquals([seen.flat().length, new Set(seen.flat()).size], [20, 20]);
    },

  "listeners empty a queue that has filled its quota": async (_, cluster) => {
    for (
      const [name, quota] of Object.entries({
        keys: { keys: 20 },
        bytes: { bytes: 1_000_000 },
      })
    ) {
      await using kv = await create(cluster, name, { quota });
      const queue = kv.queue("full");
      const fill = async () => {
        while (true) await queue.enqueue(new Uint8Array(20_000));
      };
      await rejectsWith("QUOTA_EXCEEDED", fill());
      await using _ = await queue.listen(() => {}, { concurrency: 64 });
      await untilCounts(queue, [0, 0, 0, 0]);
    }
  },

  "a handler keeps its message while its lease is renewed, and loses it with the lease":
    async (kv) => {
      const queue = kv.queue("long");
      await queue.enqueue("", { backoffMs: [] });
      const started = Promise.withResolvers<AbortSignal>();
      const first = await queue.listen(
        (_, { signal }) => (started.resolve(signal), new Promise(() => {})),
        { ...quiet, leaseTtlMs: 3000 },
      );
      const signal = await started.promise;
      const attempts: number[] = [];
      await using _ = await queue.listen(({ attempt }) =>
        attempts.push(attempt)
      );
      const { entries: [listener] } = await kv.page({
        prefix: "queue:long/listeners/",
      });
      await untilRenewed(kv, listener!.lease);
      assertEquals([attempts, signal.aborted], [[], false]);
      await kv.revoke(listener!.lease);
      await aborted(signal);
      await untilCounts(queue, [0, 0, 0, 0]);
      assertEquals(attempts, [2]);
      await first.stop({ timeoutMs: 0 });
    },
});
