/** Jobs in a database that refuses writes. */

import { assertEquals, assertMatch } from "@std/assert";
import { DkvError, hasCode } from "../../../base/errors.ts";
import { LIMITS, MIB } from "../../../base/limits.ts";
import { connect, type Queue } from "../../../client/client.ts";
import { openKv } from "../../../client/denokv/kv.ts";
import { eventually } from "../../harness/cluster.ts";
import { Proxy } from "../../harness/proxy.ts";
import { clientSteps, create } from "../helpers.ts";

/** With these options, the first failure that counts makes a dead letter. */
const NO_RETRIES = { backoffMs: [] };

/** Waits until all messages are completed or dead, and returns the number of dead letters. */
async function drained(queue: Pick<Queue, "status">): Promise<number> {
  const { dead } = await eventually("the end of the backlog", async () => {
    const status = await queue.status();
    const { ready, blocked, delayed, running } = status;
    return ready + blocked + delayed + running === 0 && status;
  });
  return dead;
}

clientSteps("queue_refusal", {
  "a backlog drains although it has used up the quotas": async (
    admin,
    cluster,
  ) => {
    await using kv = await create(cluster, "backlog");
    const queue = kv.queue("invoices");
    for (let count = 0; count < 20; count++) {
      await queue.enqueue("x".repeat(4000), NO_RETRIES);
    }
    await admin.databases.setQuota("backlog", { bytes: 80_000, keys: 40 });
    const errors: unknown[] = [];
    await using _ = await queue.listen(
      ({ id }, { atomic }) =>
        atomic().put(`invoice/${id}`, "3 euros").increment("invoiced")
          .complete().commit(),
      { concurrency: 8, onError: (error) => errors.push(error) },
    );
    assertEquals([await drained(queue), errors], [0, []]);
    assertEquals(await kv.count({ prefix: "invoice/" }), 20);
  },

  "refused jobs wait without a write, and go on in the order of their key":
    async (admin, cluster) => {
      await using kv = await create(cluster, "paused");
      const queue = kv.queue("reports");
      for (const text of "abc") {
        await queue.enqueue(text, { ...NO_RETRIES, orderingKey: "ann" });
      }
      // The rest of the margin has room for the listener, but not for the commit of a job.
      for (let at = MIB; at < LIMITS.listenerMarginBytes; at += MIB) {
        await kv.put(`ballast/${at}`, new Uint8Array(MIB));
      }
      await admin.databases.setQuota("paused", { bytes: 1000 });
      let refusals = 0;
      await using _ = await queue.listen(async (job, { atomic }) => {
        const line = job.text().padEnd(1000);
        job.value.fill(0);
        await atomic().append("report", line).put("scan", new Uint8Array(MIB))
          .complete().commit().catch(
            (cause) => {
              throw new Error("The report was not saved", { cause });
            },
          );
      }, { concurrency: 8, onError: () => refusals++ });
      const revisionAfter = async (count: number) => {
        await eventually(`${count} refusals`, () => refusals >= count);
        return (await kv.atomic().commit()).revision;
      };
      assertEquals(await revisionAfter(1), await revisionAfter(2));
      await admin.databases.setQuota("paused", { bytes: 0 });
      assertEquals(await drained(queue), 0);
      assertMatch((await kv.get("report"))!.text(), /^a +b +c +$/);

      // These jobs have used up the margin, so a new listener waits, too.
      const late = kv.queue("late");
      await late.enqueue("", NO_RETRIES);
      await admin.databases.setQuota("paused", { bytes: 1000 });
      const refused = Promise.withResolvers<unknown>();
      await using _late = await late.listen(() => {}, {
        onError: refused.resolve,
      });
      assertEquals(hasCode(await refused.promise, "QUOTA_EXCEEDED"), true);
      await admin.databases.setQuota("paused", { bytes: 0 });
      assertEquals(await drained(late), 0);
    },

  "a listener that stops gives its refused jobs back, without a retry": async (
    kv,
  ) => {
    const queue = kv.queue("returned");
    await queue.enqueue("", { ...NO_RETRIES, id: "job" });
    const refused = Promise.withResolvers<unknown>();
    const listener = await queue.listen(() => {
      throw new DkvError("DISK_FULL", "The disk of another cluster is full");
    }, { onError: refused.resolve });
    await refused.promise;
    await listener.stop();
    const { state, attempt, error } = (await queue.get("job"))!;
    assertEquals([state, attempt, error], ["ready", 1, null]);
  },

  "errors that waiting can't fix still make dead letters": async (kv) => {
    const queue = kv.queue("hopeless");
    const runs = { large: 0, slow: 0 };
    await queue.enqueue("large", NO_RETRIES);
    await queue.enqueue("slow", NO_RETRIES);
    await using _ = await queue.listen((job, { atomic, transaction }) => {
      if (job.text() === "large") {
        runs.large++;
        return atomic().put("large", new Uint8Array(LIMITS.valueBytesMax + 1))
          .commit();
      }
      runs.slow++;
      return transaction(() => new Promise(() => {}), { timeoutMs: 1 });
    }, { onError() {} });
    assertEquals([await drained(queue), runs], [2, { large: 1, slow: 4 }]);
  },

  "a job whose commit has only lost its response doesn't run again": async (
    kv,
    cluster,
  ) => {
    await using proxy = new Proxy(cluster.addresses[0]!);
    await using worker = await connect(proxy.address, { timeoutMs: 60_000 });
    const runs: string[] = [];
    await using _ = await worker.queue("lost").listen(
      async (job, { atomic }) => {
        runs.push(job.text());
        // The second job is refused once. It waits behind the first job, if that one waits, too.
        if (runs.length === 2) throw new DkvError("OVERLOADED", "Too many");
        if (runs.length > 2) return;
        proxy.pause("back");
        const abort = new AbortController();
        const commit = atomic().put("result", "").complete().commit({
          signal: abort.signal,
        });
        await eventually("the commit", async () => !!await kv.get("result"));
        abort.abort(new DkvError("UNREACHABLE", "No response"));
        await commit.finally(() => proxy.resume("back"));
      },
      { onError() {} },
    );
    const queue = kv.queue("lost");
    await queue.enqueue("first");
    await queue.enqueue("second");
    await drained(queue);
    assertEquals(runs, ["first", "second", "second"]);
  },

  "a limit of requests slows jobs down": async (admin, cluster) => {
    await using kv = await create(cluster, "slowed");
    const queue = kv.queue("burst");
    await Promise.all(
      Array.from({ length: 150 }, () => queue.enqueue("", NO_RETRIES)),
    );
    await admin.databases.setQuota("slowed", { requestsPerSecond: 100 });
    let completed = 0;
    await using _ = await queue.listen(async (_, { atomic }) => {
      await atomic().increment("count").complete().commit();
      completed++;
    }, { concurrency: 150, onError() {} });
    await eventually("all jobs", () => completed === 150);
  },

  "the jobs of Deno KV wait, too": async (admin, cluster) => {
    await using kv = await create(cluster, "deno");
    await using deno = await openKv(cluster.addresses, { database: "deno" });
    const count = 3;
    for (let number = 0; number < count; number++) {
      await deno.enqueue(number, { backoffSchedule: [] });
    }
    await admin.databases.setQuota("deno", { bytes: 1000 });
    let refusals = 0;
    void deno.listenQueue<number>(async (number) => {
      await deno.set(["done", number], true).catch((error) => {
        if (hasCode(error, "QUOTA_EXCEEDED")) refusals++;
        throw error;
      });
    });
    await eventually("a refusal", () => refusals > 0);
    await admin.databases.setQuota("deno", { bytes: 0 });
    const [queue] = await Array.fromAsync(kv.queues());
    assertEquals(await drained(queue!), 0);
    const done = await Array.fromAsync(deno.list({ prefix: ["done"] }));
    assertEquals(done.length, count);
  },
});
