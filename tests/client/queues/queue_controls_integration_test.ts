/**
 * The controls of queues, through the client. `tests/store/queues/` checks their rules in depth.
 */

import { assert, assertEquals, assertRejects, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import {
  type Client,
  GiveUpError,
  type Queue,
  RetryAfterError,
} from "../../../client/client.ts";
import { eventually } from "../../harness/cluster.ts";
import { clientSteps, rejectsWith } from "../helpers.ts";

const quiet = { onError: () => {} };
const keep = { ageMs: 3_600_000, bytes: 1_000_000 };

/** A queue that keeps its completed messages. */
async function keeping(kv: Client, name: string): Promise<Queue> {
  await kv.queue(name).configure({ keep });
  return kv.queue(name);
}

clientSteps("queue controls", {
  "settings change one by one, and an invalid call changes none": async (
    kv,
  ) => {
    const queue = kv.queue("settings");
    const rateLimit = { count: 5, perMs: 1000 };
    const defaults = { backoffMs: [], priority: 0, timeLimitMs: 9 };
    await queue.configure({ rateLimit, defaults });
    await queue.configure({ keep });
    await queue.pause();
    const tooFast = { count: 1, perMs: 1 };
    await rejectsWith(
      "MALFORMED",
      queue.configure({ keep: null, rateLimit: tooFast }),
    );
    for (
      const invalid of [
        '{ "keep": {} }',
        '{ "keep": true }',
        '{ "defaults": [] }',
        '{ "rateLimit": { "count": 0, "perMs": 0 } }',
        '{ "defaults": { "delayMs": 1 } }',
      ]
    ) {
      await assertRejects(
        () => queue.configure(JSON.parse(invalid)),
        TypeError,
      );
    }
    await assertRejects(
      () => queue.configure({ defaults: { backoffMs: [1, -1] } }),
      TypeError,
      "backoffMs[1] must be a finite number from 0 on, not -1",
    );
    const settings = await queue.settings();
    // @ts-expect-error: only `pause` and `resume` change `isPaused`.
    await assertRejects(() => queue.configure(settings), TypeError);
    assertEquals(
      await queue.settings(),
      { isPaused: true, rateLimit, defaults, keep },
    );
    const none = { rateLimit: null, defaults: null, keep: null };
    await queue.configure(none);
    await queue.resume();
    assertEquals(await queue.settings(), { isPaused: false, ...none });
  },

  "invalid options of listeners and handlers are refused": async (kv) => {
    const listen = (options: object) => kv.queue("q").listen(() => {}, options);
    await assertRejects(() => listen({ prefetch: -1 }), TypeError);
    await rejectsWith("MALFORMED", listen({ prefetch: 10_000 }));
    await rejectsWith("LEASE_INVALID", listen({ leaseTtlMs: 999 }));
    assertThrows(() => new RetryAfterError(NaN), TypeError);
    assertThrows(() => new RetryAfterError(Infinity), RangeError);
    // @ts-expect-error: without a schema, nothing would turn an object into bytes.
    kv.queue<{ to: string }>("q");
  },

  "an option that can't apply is refused, with the number that was given":
    async (kv) => {
      const queue = kv.queue("numbers");
      const listen = (options: object) => queue.listen(() => {}, options);
      const huge = 2 ** 40, endless = 1e30;
      const calls: [() => Promise<unknown>, string][] = [
        [() => queue.enqueue("", { keepIdMs: 1 }), "needs an id"],
        [() => queue.enqueue("", { priority: -huge }), `not -${huge}`],
        [() => queue.enqueue("", { delayMs: Infinity }), "not Infinity"],
        [() => queue.enqueue("", { backoffMs: [endless] }), "not 1e+30"],
        [
          () => queue.configure({ defaults: { keepIdMs: endless } }),
          "not 1e+30",
        ],
        [
          () => queue.configure({ rateLimit: { count: huge, perMs: 10 } }),
          `not ${huge}`,
        ],
        [() => listen({ concurrency: huge }), `not ${huge}`],
        [() => listen({ prefetch: huge }), `not ${huge}`],
        [() => listen({ leaseTtlMs: 2 ** 50 }), `not ${2 ** 50}`],
        [
          () =>
            kv.atomic().enqueue(queue, "", { timeLimitMs: endless }).commit(),
          "not 1e+30",
        ],
        [() => queue.messages("ready", { newestFirst: true }).next(), "dead"],
      ];
      for (const [call, text] of calls) {
        await assertRejects(call, DkvError, text);
      }
    },

  "a handler commits several times, and a program follows it to its result":
    async (kv) => {
      const queue = await keeping(kv, "results");
      const seen = Promise.withResolvers<void>();
      await using _ = await queue.listen(
        async (_, { progress, transaction }) => {
          await transaction((tx) => tx.put("state", "running"));
          await progress("half");
          await seen.promise;
          await transaction((tx) => tx.put("state", "done"));
          await transaction((tx) => tx.complete("[7]"));
        },
      );
      const progress: string[] = [];
      const done = await queue.result(await queue.enqueue(""), {
        onProgress(job) {
          progress.push(job.text("progress"));
          seen.resolve();
        },
      });
      assertEquals([progress, done.json("result")], [["half"], [7]]);
      assertEquals((await kv.get("state"))?.text(), "done");
    },

  "the wait for a result ends if there will be none, or at its timeout": async (
    kv,
  ) => {
    await rejectsWith("MESSAGE_NOT_KEPT", kv.queue("plain").result("unknown"));
    const queue = await keeping(kv, "waiting");
    const id = await queue.enqueue("");
    await rejectsWith("DEADLINE_EXCEEDED", queue.result(id, { timeoutMs: 1 }));
    const cancelled = rejectsWith("MESSAGE_NOT_KEPT", queue.result(id));
    await queue.cancel(id);
    await cancelled;
  },

  "a result that is too large to keep displaces no other results": async (
    kv,
  ) => {
    const queue = kv.queue("oversize");
    await queue.configure({ keep: { ...keep, bytes: 2000 } });
    await using _ = await queue.listen((job, { complete }) =>
      complete("x".repeat(job.json<number>()))
    );
    const { id } = await queue.result(await queue.enqueue("1"));
    const large = await queue.enqueue("2000");
    await eventually("its end", async () => await queue.get(large) === null);
    await rejectsWith("MESSAGE_NOT_KEPT", queue.result(large));
    assertEquals((await queue.result(id)).text("result"), "x");
  },

  "a later retry uses up no retry, and giving up leaves out the others": async (
    kv,
  ) => {
    const queue = await keeping(kv, "verdicts");
    const attempts: number[] = [];
    // Without the handler's verdict, this cause would make the job wait in its listener.
    const cause = new DkvError("DISK_FULL", "Another store is full");
    await using _ = await queue.listen(({ attempt }) => {
      if (attempts.push(attempt) < 3) throw new RetryAfterError(0.5, { cause });
      throw new GiveUpError("Hopeless", { cause });
    }, quiet);
    const id = await queue.enqueue("", { backoffMs: [3_600_000] });
    const failed = await rejectsWith("MESSAGE_FAILED", queue.result(id));
    assertEquals(attempts, [1, 2, 3]);
    assertEquals(`${failed.cause}`, "GiveUpError: Hopeless");
  },

  "a running job runs once more, with the last value": async (kv) => {
    const queue = kv.queue("rerun");
    const options = { id: "page", rerun: true };
    await queue.enqueue("1", options);
    const values: string[] = [];
    await using _ = await queue.listen(async (job) => {
      if (values.push(job.text()) > 1) return;
      for (const value of "23") await queue.enqueue(value, options);
    }, { concurrency: 2 });
    await eventually("the second run", () => values.length === 2);
    assertEquals(values, ["1", "3"]);
  },

  "prefetched messages count as running, and go back at a stop": async (
    kv,
  ) => {
    const queue = kv.queue("prefetch");
    for (const id of "abcd") await queue.enqueue("", { id });
    const [started, release] = [
      Promise.withResolvers<void>(),
      Promise.withResolvers<void>(),
    ];
    const listener = await queue.listen(
      () => (started.resolve(), release.promise),
      { prefetch: 2 },
    );
    await started.promise;
    const [{ prefetch, running } = {}] = await queue.listeners();
    const stopped = listener.stop();
    release.resolve();
    await stopped;
    assertEquals([prefetch, running], [2, 3]);
    const ready = Array.fromAsync(
      queue.messages("ready"),
      ({ id, attempt }) => `${id}${attempt}`,
    );
    assertEquals(await ready, ["b1", "c1", "d1"]);
  },

  "a promoted retry runs now, before the later jobs with its key": async (
    kv,
  ) => {
    const queue = kv.prefix("ann/").queue("promoted"), runs: string[] = [];
    const options = { orderingKey: "account", backoffMs: [3_600_000] };
    await queue.enqueue("", { ...options, id: "open" });
    await queue.enqueue("", { ...options, id: "close", delayMs: 3_600_000 });
    await using _ = await kv.tenants.queue("promoted").listen(({ id }) => {
      if (runs.push(id) === 1) throw new Error("A bug");
    }, { onError() {} });
    await eventually(
      "the failure",
      async () => (await queue.status()).delayed === 1,
    );
    assertEquals(await queue.promote("close"), 1);
    assertEquals(await queue.promote("close"), 0);
    assertEquals((await queue.get("close"))?.state, "blocked");
    assertEquals(await queue.promote("open"), 1);
    await eventually("all runs", () => runs.length === 3);
    assertEquals(runs, ["open", "open", "close"]);
    assertEquals(await queue.promote("unknown"), 0);
  },

  "a schedule runs now": async (kv) => {
    const queue = kv.queue("now");
    await queue.schedule("rare", "", { everyMs: 4e12, timeLimitMs: 5 });
    assert(await queue.runSchedule("rare"));
    assert(!await queue.runSchedule("unknown"));
    const [job] = await Array.fromAsync(queue.messages("ready"));
    assertEquals(job?.timeLimitMs, 5);
    // Concurrent calls usually share a log entry, and so the time in the ids of their messages.
    const runs = Array.from({ length: 5 }, () => queue.runSchedule("rare"));
    assertEquals(await Promise.all(runs), Array(5).fill(true));
    assertEquals((await queue.status()).ready, 6);
  },
});
