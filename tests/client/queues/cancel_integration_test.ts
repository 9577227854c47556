/** What listeners and waiters do after a cancel. `tests/store/queues/` has the store's rules. */

import { assertEquals } from "@std/assert";
import {
  DkvError,
  type MessageContext,
  type Queue,
} from "../../../client/client.ts";
import { eventually } from "../../harness/cluster.ts";
import { clientSteps, create, inEachKind, rejectsWith } from "../helpers.ts";

/** A handler that keeps the job `first` until `release`, despite its signal, and then fails. */
function holding() {
  const started = Promise.withResolvers<MessageContext>();
  const released = Promise.withResolvers<void>();
  const texts: string[] = [], errors: unknown[] = [];
  return {
    texts,
    errors,
    onError: (error: unknown) => void errors.push(error),
    started: started.promise,
    release: released.resolve,
    async handler(job: { text(): string }, context: MessageContext) {
      texts.push(job.text());
      if (job.text() !== "first") return;
      started.resolve(context);
      await released.promise;
      throw new Error("No answer");
    },
  };
}

const aborted = ({ signal }: MessageContext) =>
  eventually("the abort", () => signal.aborted);

function untilEmpty(queue: Queue): Promise<unknown> {
  return eventually("an empty queue", async () => {
    const { ready, blocked, delayed, running, dead } = await queue.status();
    return ready + blocked + delayed + running + dead === 0;
  });
}

clientSteps("cancel", {
  "a running job is aborted, commits nothing, and keeps its ordering key":
    inEachKind(async (kv) => {
      const all = kv.tenants.queue("order"), queue = all.of("acme");
      for (const source of [queue, all]) {
        const { handler, started, release, texts, errors, onError } = holding();
        await using _ = await source.listen(handler, {
          concurrency: 2,
          graceMs: 0,
          onError,
        });
        const id = await queue.enqueue("first", {
          orderingKey: "k",
          backoffMs: [0],
        });
        await queue.enqueue("second", { orderingKey: "k" });
        const context = await started,
          waiter = rejectsWith("MESSAGE_NOT_KEPT", queue.result(id));
        assertEquals([await queue.cancel(id), await queue.cancel(id)], [1, 0]);
        await Promise.all([aborted(context), waiter]);
        assertEquals(context.signal.reason.name, "AbortError");
        for (
          const commit of [
            () =>
              context.transaction((tx) => (tx.put("sent", ""), tx.complete())),
            () => context.atomic().put("sent", "").commit(),
            () => context.progress("1"),
          ]
        ) await rejectsWith("MESSAGE_NOT_HELD", commit());
        assertEquals(
          [(await queue.get(id))?.isCancelled, texts],
          [true, ["first"]],
        );
        release();
        await untilEmpty(queue);
        assertEquals(
          [texts, errors, await kv.get("acme/sent")],
          [["first", "second"], [], null],
        );
      }
    }),

  async "the id of a running job and of its rerun is free at once"(kv) {
    const queue = kv.queue("moved"),
      { handler, started, release, texts, onError } = holding();
    await using _ = await queue.listen(handler, { concurrency: 2, onError });
    await queue.enqueue("first", { id: "7" });
    const context = await started;
    await queue.enqueue("rerun", { id: "7", rerun: true });
    await kv.transaction((tx) => {
      tx.cancel(queue, "7");
      tx.enqueue(queue, "moved", { id: "7" });
    });
    await rejectsWith("MESSAGE_NOT_HELD", context.complete());
    assertEquals([(await queue.get("7"))?.text(), texts], ["moved", ["first"]]);
    release();
    await untilEmpty(queue);
    assertEquals(texts, ["first", "moved"]);
  },

  async "a split keeps a cancel, and a cancel follows a split"(admin, cluster) {
    await using kv = await create(cluster, "halves", { shards: 1 });
    const all = kv.tenants.queue("jobs"),
      released = Promise.withResolvers<void>();
    const queues = [..."abcdefgh"].map((tenant) => all.of(tenant));
    const contexts: MessageContext[] = [];
    await using _ = await all.listen(async (_job, context) => {
      contexts.push(context);
      await released.promise;
      throw new Error("No answer");
    }, { concurrency: queues.length });
    for (const queue of queues) {
      await queue.enqueue("", { id: "1", backoffMs: [0] });
    }
    await eventually("the starts", () => contexts.length === queues.length);
    for (const queue of queues.slice(0, 4)) await queue.cancel("1");
    await admin.databases.split("halves", { shards: 2 });
    for (const queue of queues.slice(4)) await queue.cancel("1");
    await Promise.all(contexts.map(aborted));
    released.resolve();
    await Promise.all(queues.map(untilEmpty));
    assertEquals(contexts.length, queues.length);
  },

  async "a prefetched job doesn't start"(kv) {
    const queue = kv.queue("prefetched");
    const { handler, started, release, texts, onError } = holding();
    await queue.enqueue("first", { backoffMs: [] });
    const id = await queue.enqueue("cancelled");
    await using _ = await queue.listen(handler, { prefetch: 1, onError });
    await started;
    assertEquals(await queue.cancel(id), 1);
    await eventually("the return", async () => await queue.get(id) === null);
    release();
    await eventually("the failure", async () => await queue.dropAll() === 1);
    assertEquals(texts, ["first"]);
  },

  async "a job doesn't start if the job before it has cancelled it"(kv) {
    const queue = kv.queue("next");
    const cancels: readonly ((context: MessageContext) => Promise<unknown>)[] =
      [
        () => queue.cancel("2"),
        () => kv.transaction((tx) => tx.cancel(queue, "2")),
        ({ atomic }) => atomic().cancel(queue, "2").commit(),
      ];
    for (const prefetch of [0, 2]) {
      for (const cancel of cancels) {
        const ids: string[] = [];
        for (const id of "123") await queue.enqueue("", { id, keepIdMs: 0 });
        await using _ = await queue.listen(async ({ id }, context) => {
          ids.push(id);
          if (id !== "1") return;
          // Without `prefetch`, a completion brings the next job. It ends the context's commits.
          const completes = prefetch === 0 && cancel !== cancels[2];
          if (completes) await context.complete();
          await queue.status();
          await cancel(context);
        }, { prefetch });
        await untilEmpty(queue);
        assertEquals(ids, ["1", "3"]);
      }
    }
  },

  async "a job that waits in its listener after a refusal ends"(kv) {
    const queue = kv.queue("refused"), refused = Promise.withResolvers<void>();
    await using _ = await queue.listen(
      () => Promise.reject(new DkvError("DISK_FULL", "Full")),
      {
        onError: () => refused.resolve(),
      },
    );
    await queue.enqueue("");
    await refused.promise;
    assertEquals(await queue.cancelAll(), 1);
    await untilEmpty(queue);
  },

  async "the time limit still ends a cancelled handler that hangs"(kv) {
    const queue = kv.queue("hanging");
    await using _ = await queue.listen(async ({ id }) => {
      await queue.cancel(id);
      await new Promise(() => {});
    }, { graceMs: 0 });
    await queue.enqueue("", { timeLimitMs: 500, backoffMs: [] });
    await eventually("the end", async () => {
      const { running, ready } = await queue.status();
      return running + ready === 0;
    });
  },

  async "a completed job keeps its result, and frees its id"(kv) {
    const queue = kv.queue("completed");
    await using _ = await queue.listen((job, { complete }) =>
      complete(job.text())
    );
    for (const text of ["today", "next week"]) {
      await queue.result(await queue.enqueue(text, { id: "7" }));
      assertEquals(await queue.cancel("7"), 0);
      assertEquals((await queue.result("7")).text("result"), text);
    }
  },

  async "a new schedule has its next time at once"(kv) {
    const queue = kv.queue("billing");
    await queue.schedule("leap", "", {
      cron: "0 0 29 2 *",
      timeZone: "+01:00",
    });
    const [{ nextAtMs = 0 } = {}] = await queue.schedules();
    assertEquals(
      new Date(nextAtMs).toISOString().slice(4),
      "-02-28T23:00:00.000Z",
    );
  },
});
