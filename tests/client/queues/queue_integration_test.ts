/** Queues, on one node. `torture/queue.ts` kills their leaders and listeners. */

import { assert, assertEquals, assertMatch, assertRejects } from "@std/assert";
import { z } from "zod";
import { LIMITS } from "../../../base/limits.ts";
import {
  connect,
  type MessageContext,
  type Queue,
} from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { QUEUE_PATH } from "../../../client/operations/queue_message.ts";
import { holderName } from "../../../client/transport/runtime.ts";
import { QUEUES_GET_QUEUE } from "../../../proto/generated/kvstore_client.ts";
import { eventually } from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";
import { rawCalls } from "../../harness/raw_calls.ts";
import {
  aborted,
  clientSteps,
  create,
  open,
  passedMoment,
  rejectsWith,
} from "../helpers.ts";

const quiet = { onError: () => {} };

async function counts(queue: Pick<Queue, "status">): Promise<number[]> {
  const { ready, delayed, running, dead } = await queue.status();
  return [ready, delayed, running, dead];
}

function untilCounts(
  queue: Pick<Queue, "status">,
  expected: number[],
): Promise<boolean> {
  return eventually(
    `the states ${expected}`,
    async () => `${await counts(queue)}` === `${expected}`,
  );
}

/** The values of the next messages, in the order in which one listener gets them. */
async function received(queue: Queue, count: number): Promise<string[]> {
  const texts: string[] = [];
  await using _ = await queue.listen((one) => texts.push(one.text()));
  await eventually(`${count} messages`, () => texts.length >= count);
  return texts;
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
    },

  "older messages come before delayed messages, and priorities before both":
    async (kv) => {
      const queue = kv.queue("priority");
      await queue.enqueue("low", { priority: -1 });
      await queue.enqueue("old");
      await queue.enqueue("delayed", { delayMs: 1 });
      await queue.enqueue("high", { priority: 1 });
      await untilCounts(queue, [4, 0, 0, 0]);
      assertEquals(await received(queue, 4), ["high", "old", "delayed", "low"]);
    },

  "a listener whose client is gone gets no more messages": async (
    kv,
    cluster,
  ) => {
    const gone = await open(cluster);
    await gone.queue("restart").listen(() => {}, { leaseTtlMs: 600_000 });
    await gone.close();
    const queue = kv.queue("restart");
    await eventually("the node has noticed", async () => {
      const { listeners } = await rawCalls(kv).call(QUEUES_GET_QUEUE, {
        queue: queue[QUEUE_PATH],
      });
      return listeners[0]?.concurrency === 0;
    });
    const texts = [..."12345678"];
    for (const text of texts) await queue.enqueue(text);
    assertEquals(await received(queue, 8), texts);
  },

  "a message waits for the retry of the one before it with its key, while other keys go on":
    async (kv) => {
      const queue = kv.queue("keys");
      await queue.enqueue("a1", {
        orderingKey: "a",
        id: "first",
        backoffMs: [600_000],
      });
      await queue.enqueue("a2", { orderingKey: "a", priority: 9 });
      await queue.enqueue("b1", { orderingKey: "b" });
      const seen: string[] = [];
      await using _ = await queue.listen((one) => {
        if (seen.push(one.text()) === 1) throw new Error("Later");
      }, { ...quiet, concurrency: 8 });
      await untilCounts(queue, [0, 1, 0, 0]);
      assertEquals([seen, (await queue.status()).blocked], [["a1", "b1"], 1]);
      assertEquals(await queue.cancel("first"), 1);
      await eventually("the next message of the key", () => seen[2] === "a2");
    },

  "a chosen id is enqueued once, also after its completion": async (kv) => {
    const queue = kv.queue("ids");
    const enqueue = async (text: string) =>
      (await kv.atomic().enqueue(queue, text, { id: "x" }).commit()).results;
    const result = { type: "enqueue", id: "x" } as const;
    assertEquals(await enqueue("first"), [{ ...result, isNew: true }]);
    assertEquals(await queue.enqueue("second", { id: "x" }), "x");
    assertEquals(await received(queue, 1), ["first"]);
    assertEquals(await enqueue("third"), [{ ...result, isNew: false }]);
    assertEquals(await queue.get("x"), null);
  },

  "an invalid call enqueues nothing": async (kv) => {
    const queue = kv.queue("invalid");
    const large = new Uint8Array(LIMITS.messageBytesMax + 1);
    await rejectsWith("VALUE_TOO_LARGE", queue.enqueue(large));
    const atomic = kv.atomic().put("with", "").enqueue(queue, large);
    await rejectsWith("VALUE_TOO_LARGE", atomic.commit());
    await rejectsWith("MALFORMED", queue.enqueue("", { priority: 2 ** 32 }));
    for (
      const options of [
        { cron: "61 * * * *" },
        { cron: "0 0 30 2 *" },
        { cron: "0 0 1 * +1" },
        { cron: "* * * * *", timeZone: "Mars/Olympus" },
        { everyMs: 1 },
      ]
    ) await rejectsWith("MALFORMED", queue.schedule("s", "", options));
    // @ts-expect-error: It needs a time.
    await assertRejects(() => queue.schedule("s", "", {}), TypeError);
    const twice = { everyMs: 1000, cron: "* * * * *" };
    // @ts-expect-error: It needs only one time.
    await assertRejects(() => queue.schedule("s", "", twice), TypeError);
    await assertRejects(() => queue.enqueue("", { id: "" }), TypeError);
    await rejectsWith(
      "MALFORMED",
      queue.listen(() => {}, { concurrency: 1e6 }),
    );
    assertEquals(await counts(queue), [0, 0, 0, 0]);
    assertEquals([await queue.schedules(), await kv.get("with")], [[], null]);
  },

  "a schema checks values at both ends, and keeps their order if it is asynchronous":
    async (kv) => {
      const slow = Promise.withResolvers<boolean>();
      const schema = z.object({ n: z.number().default(7) })
        .refine(async ({ n }) => n === 1 ? await slow.promise : n !== 3);
      const queue = kv.queue("typed", schema);
      await rejectsWith("VALUE_INVALID", queue.enqueue({ n: "" } as never));
      await kv.queue("typed").enqueue("[]", { backoffMs: [] });
      const sent = [queue.enqueue({ n: 1 }), queue.enqueue({ n: 2 })];
      const stuck = z.unknown().refine(() => new Promise(() => {}));
      const late = kv.queue("other", stuck).enqueue(0, { timeoutMs: 50 });
      await rejectsWith("DEADLINE_EXCEEDED", late);
      slow.resolve(true);
      await Promise.all(sent);
      const refused = rejectsWith("VALUE_INVALID", queue.enqueue({ n: 3 }));
      await kv.atomic().enqueue(queue, {}).commit();
      await refused;
      const seen: number[] = [];
      await using _ = await queue.listen(
        ({ data }) => seen.push(data.n),
        quiet,
      );
      await untilCounts(queue, [0, 0, 0, 1]);
      assertEquals(seen, [1, 2, 7]);
    },

  "a schedule recurs until it is removed, however often it is declared": async (
    kv,
    cluster,
  ) => {
    const queue = kv.queue("recurring");
    const declare = () => queue.schedule("tick", "", { everyMs: 100 });
    await Promise.all([declare(), declare()]);
    const ids: string[] = [];
    const listener = await queue.listen(({ id }) => (ids.push(id), declare()));
    await eventually("occurrences", () => ids.length >= 3);
    assertEquals(new Set(ids).size, ids.length);
    await listener.stop();
    const { out } = await runOn(cluster, "queue", "schedules", "recurring");
    assertMatch(out, /^tick\tevery 100 ms\t.*\n$/);
    await runOn(cluster, "queue", "unschedule", "recurring", "tick");
    assertEquals(await queue.schedules(), []);
  },

  "the transaction of a handler commits once, with its prefix and in its shard":
    async (_, cluster) => {
      await using all = await create(cluster, "handlers", { shards: 2 });
      const kv = all.prefix("ann/");
      const queue = kv.queue("pay");
      await queue.enqueue("");
      const handled = Promise.withResolvers<void>();
      const handle = async ({ atomic }: MessageContext) => {
        const refused = await atomic().check("n", { version: 9 }).put("n", "9")
          .complete().commit();
        assertEquals([refused.ok, await counts(queue)], [false, [0, 0, 1, 0]]);
        const write = atomic().increment("n").enqueue("paid", "").complete();
        const { results } = await write.commit();
        assertEquals(results.map(({ type }) => type), ["modify", "enqueue"]);
        await rejectsWith("MESSAGE_NOT_HELD", write.commit());
      };
      await using __ = await queue.listen((_, context) =>
        handle(context).then(handled.resolve, handled.reject)
      );
      await handled.promise;
      assertEquals((await all.get("ann/n"))?.text(), "1");
      const paths = await Array.fromAsync(
        all.queues(),
        ({ prefix, name }) => prefix + name,
      );
      assertEquals(paths, ["ann/paid", "ann/pay"]);
      const { out } = await runOn(cluster, "queue", "--database=handlers");
      assertMatch(out, /^paid +1 .* ann\/$/m);
    },

  "lists, prefix deletes and reverts leave messages alone": async (
    all,
    cluster,
  ) => {
    const kv = all.prefix("app/");
    const queue = kv.queue("mail");
    await queue.enqueue("done");
    const { revision } = await kv.put("setting", "good");
    await received(queue, 1);
    await queue.enqueue("waiting");
    assertEquals(await kv.count(), 1);
    await kv.deleteRange({ prefix: "" });
    await runOn(
      cluster,
      "revert",
      "--prefix=app/",
      `--revision=${revision}`,
      `--until=${(await passedMoment(all)).toJSON()}`,
    );
    assertEquals((await kv.get("setting"))?.text(), "good");
    const texts = Array.fromAsync(queue.messages("ready"), (one) => one.text());
    assertEquals(await texts, ["waiting"]);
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
        throw new TypeError("No such mailbox", { cause: new Error("550") });
      }, quiet);
      await untilCounts(queue, [0, 0, 0, 2]);
      await failing.stop();
      assertEquals(attempts, [1, 2, 3]);
      assertMatch(await dkv("list"), /^mail +0 +0 +0 +2 +0 +- /m);
      assertMatch(
        await dkv("list", "mail"),
        new RegExp(`^${first}\t.*No such mailbox\ta$`, "m"),
      );
      const { error } = (await queue.get(first!))!;
      assert(error?.cause instanceof Error);
      assertEquals([error.name, error.cause.message], ["TypeError", "550"]);
      assertMatch(
        await dkv("show", "mail", first!),
        /No such mailbox\n +at .*queue_integration_test.*Caused by: Error: 550\n/s,
      );
      await dkv("retry", "mail", first!);
      await dkv("drop", "mail", "--all", "--yes");
      assertEquals(await counts(queue), [1, 0, 0, 0]);
      // Prefixes that aren't UTF-8 get different labels.
      for (const byte of [0xfe, 0xff]) {
        await kv.prefix(Uint8Array.of(byte, 0x2f)).queue("raw").enqueue("");
      }
      const { text } = await cluster.page("node1", "/metrics");
      assertMatch(text, /\\\\xfe\/queue:raw\/".*\\\\xff\/queue:raw\/"/s);
      assertMatch(
        text,
        /^dkv_queue_messages\{.*queue="mail",state="ready"\} 1$/m,
      );
      assertMatch(
        text,
        /^dkv_queue_age_seconds\{.*queue="mail"\} [\d.]*[1-9]/m,
      );
    },

  "all messages are listed, retried and cancelled, however many pages they fill":
    async (kv) => {
      const queue = kv.queue("many");
      const ids = await Promise.all(
        Array.from(
          { length: 1100 },
          () => queue.enqueue("", { backoffMs: [] }),
        ),
      );
      const listed = Array.fromAsync(queue.messages("ready"), ({ id }) => id);
      assertEquals(await listed, ids);
      const failing = await queue.listen(() => Promise.reject("no"), {
        ...quiet,
        concurrency: 200,
      });
      await untilCounts(queue, [0, 0, 0, 1100]);
      await failing.stop();
      assertEquals(await queue.retryAll(), 1100);
      assertEquals(await queue.cancelAll(), 1100);
      assertEquals(await counts(queue), [0, 0, 0, 0]);
    },

  "cancelling all messages gets past the messages that come meanwhile": async (
    kv,
  ) => {
    const queue = kv.queue("behind");
    const fill = (priority: number) =>
      Promise.all(
        Array.from({ length: 600 }, () => queue.enqueue("", { priority })),
      );
    await fill(0);
    const cancelled = queue.cancelAll();
    // This read follows the read with which the cancellation begins.
    await queue.status();
    await fill(1);
    const count = await cancelled;
    assertEquals([count, (await queue.status()).ready], [600, 600]);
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

  "an idle listener stays listed for longer than its lease lasts": async (
    kv,
  ) => {
    const queue = kv.queue("rare");
    await using _ = await queue.listen(() => {}, { leaseTtlMs: 1000 });
    await kv.queue("clock").enqueue("", { delayMs: 1500 });
    await untilCounts(kv.queue("clock"), [1, 0, 0, 0]);
    assertEquals((await queue.status()).listeners, 1);
  },

  "a stop with a timeout gives the message to another listener, and fences its handler":
    async (kv, cluster) => {
      const queue = kv.queue("long");
      const id = await queue.enqueue("", { backoffMs: [] });
      const started = Promise.withResolvers<MessageContext>();
      const first = await queue.listen((_, context) => {
        started.resolve(context);
        return aborted(context.signal);
      }, { leaseTtlMs: 600_000 });
      const { atomic, signal } = await started.promise;
      assertEquals((await queue.get(id))?.holder, holderName());
      const { out } = await runOn(cluster, "queue", "list", "long");
      assertMatch(out, new RegExp(`\trunning\t.*process ${Deno.pid}\t`));
      const attempts: number[] = [];
      await using _ = await queue.listen((one) => attempts.push(one.attempt));
      await first.stop({ timeoutMs: 0 });
      await untilCounts(queue, [0, 0, 0, 0]);
      assertEquals([attempts, signal.aborted], [[2], true]);
      await rejectsWith("MESSAGE_NOT_HELD", atomic().put("late", "").commit());
    },

  "after the loss of four leases, their messages run one at a time": async (
    kv,
    cluster,
  ) => {
    const queue = kv.queue("crash");
    for (const text of "abc") await queue.enqueue(text);
    const signals: AbortSignal[] = [];
    const running: number[] = [];
    await using _ = await queue.listen(async ({ attempt }, { signal }) => {
      if (attempt > 4) return running.push((await queue.status()).running);
      signals.push(signal);
      await aborted(signal);
    }, { ...quiet, concurrency: 3, leaseTtlMs: 600_000 });
    await using etcd = await GrpcClient.open(
      cluster.address("node1"),
      ETCD_API,
    );
    for (const started of [3, 6, 9, 12]) {
      await eventually("all handlers run", () => signals.length === started);
      const { leases } = await etcd.unary<{ leases: { ID: unknown }[] }>(
        "Lease.LeaseLeases",
        {},
      );
      for (const { ID } of leases) {
        await new LowLevel(kv).revoke(BigInt(`${ID}`));
      }
    }
    await untilCounts(queue, [0, 0, 0, 0]);
    assertEquals(running, [1, 1, 1]);
  },

  // The last step, because it ends the node.
  "a stop with a timeout needs no cluster": async (_, cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 1000 });
    const queue = kv.queue("outage");
    await queue.enqueue("", { timeoutMs: 60_000 });
    const started = Promise.withResolvers<AbortSignal>();
    const listener = await queue.listen(
      (_, { signal }) => (started.resolve(signal), new Promise(() => {})),
      { ...quiet, leaseTtlMs: 3_600_000, graceMs: 10 },
    );
    const signal = await started.promise;
    await cluster.stop("node1");
    await listener.stop({ timeoutMs: 10 });
    assert(signal.aborted);
  },
});
