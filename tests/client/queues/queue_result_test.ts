/** What a program sees that waits for a job. */

import { assertEquals, assertThrows } from "@std/assert";
import { z } from "zod";
import { DkvError } from "../../../base/errors.ts";
import type { Queue } from "../../../client/client.ts";
import { eventually } from "../../harness/cluster.ts";
import { clientSteps, rejectsWith } from "../helpers.ts";

const HOUR_MS = 3_600_000;
const KEEP_NOTHING = { ageMs: HOUR_MS, bytes: 1 };
const quiet = { onError() {} };

/** Waits for the message `id`. Its handler calls `run` once the waiter is certainly connected. */
async function follow(queue: Queue, run: () => string | Promise<string>) {
  const connected = Promise.withResolvers<void>();
  await using _ = await queue.listen(async (_, { progress, complete }) => {
    await progress("begun");
    await connected.promise;
    await complete(await run());
  }, quiet);
  const onProgress = () => connected.resolve();
  // After a failed wait, the handler must end, too, or the listener would never stop.
  return await queue.result("id", { onProgress, timeoutMs: 30_000 }).finally(
    onProgress,
  );
}

clientSteps("queue results", {
  async "a connected waiter gets a result that isn't kept"(kv) {
    const value = "v".repeat(500_000), result = "r".repeat(500_000);
    for (const keep of [KEEP_NOTHING, null]) {
      // The second enqueue also shows that the id of an evicted job is free.
      const queue = kv.queue("evicted");
      await queue.configure({ keep });
      await queue.enqueue(value, { id: "id" });
      const job = await follow(queue, () => result);
      assertEquals([job.text(), job.text("result")], [value, result]);
      assertEquals(job.waitedMs! + job.ranMs!, job.dueAtMs - job.enqueuedAtMs);
      assertEquals((await queue.get("id"))?.text(), keep ? undefined : "");
    }
  },

  async "by default, a result waits for a program that asks later"(kv) {
    const queue = kv.queue("doubles", z.number(), { result: z.number() });
    await using _ = await queue.listen(({ data }) => 2 * data);
    const id = await queue.enqueue(21);
    await eventually(
      "its end",
      async () => (await queue.status()).completed === 1,
    );
    const job = await queue.result(id);
    assertEquals([job.result, job.text()], [42, ""]);
    assertEquals(job.waitedMs! + job.ranMs!, job.dueAtMs - job.enqueuedAtMs);
  },

  async "a kept id says that its job has succeeded, and has no result"(kv) {
    const queue = kv.queue("id");
    await queue.configure({ keep: KEEP_NOTHING });
    await queue.enqueue("", { id: "id", keepIdMs: HOUR_MS });
    await follow(queue, () => "1");
    const job = await queue.result(await queue.enqueue("", { id: "id" }));
    assertEquals(job.state, "completed");
    assertThrows(() => job.json("result"), DkvError, "has no result");
    assertEquals(job.result, null);
    const typed = await kv.queue("id", undefined, { result: z.number() })
      .result("id");
    assertThrows(() => typed.result, DkvError, "has no result");
  },

  async "a wait ends although each run is followed by a rerun"(kv) {
    const queue = kv.queue("reruns");
    const rerun = () => queue.enqueue("later", { id: "id", rerun: true });
    await queue.enqueue("first", { id: "id" });
    assertEquals((await follow(queue, rerun)).text(), "first");
    const fail = () => rerun().then(() => Promise.reject(new Error("Broken")));
    await rejectsWith("MESSAGE_FAILED", follow(queue, fail));
  },

  async "each way to complete a job checks and types its result"(kv) {
    const plain = z.object({ at: z.date(), text: z.string().min(1) });
    for (const result of [plain, plain.refine(() => Promise.resolve(true))]) {
      const schema = z.object({ way: z.string(), length: z.number() });
      const queue = kv.queue("typed", schema, { result });
      await queue.configure({
        keep: { ageMs: HOUR_MS, bytes: 100_000 },
        defaults: { backoffMs: [] },
      });
      const at = new Date(5);
      await using _ = await queue.listen(async ({ data }, context) => {
        const output = { at, text: "x".repeat(data.length) };
        if (data.way === "return") return output;
        if (data.way === "complete") return await context.complete(output);
        if (data.way === "atomic") {
          await context.atomic().complete(output).commit();
        }
        if (data.way === "tx") {
          return await context.transaction((tx) => tx.complete(output));
        }
        return undefined as never;
      }, quiet);
      const run = async (way: string, length: number) =>
        await queue.result(await queue.enqueue({ way, length }));
      for (const way of ["return", "complete", "atomic", "tx"]) {
        assertEquals((await run(way, 1)).result.at, at);
        await rejectsWith("MESSAGE_FAILED", run(way, 0));
      }
      await rejectsWith("MESSAGE_FAILED", run("return", 2 ** 20));
      await rejectsWith("MESSAGE_FAILED", run("forget", 1));
    }
    const numbers = kv.queue("numbers", undefined, { result: z.number() });
    // @ts-expect-error: the result must be a number.
    await using _returns = await numbers.listen(() => "1");
    // @ts-expect-error: the result must be a number.
    await using _passes = await numbers.listen((_, job) => job.complete("1"));
    // @ts-expect-error: the result is missing.
    await using _forgets = await numbers.listen(async () => {});
  },

  async "a rerun has its own delay, and inherits no backoff"(kv) {
    const queue = kv.queue("delays");
    const stateAfter = async (delayMs: number) => {
      const options = { id: "id", rerun: true, backoffMs: [HOUR_MS], delayMs };
      return (await queue.get(await queue.enqueue("", options)))?.state;
    };
    assertEquals(await stateAfter(0), "ready");
    assertEquals(await stateAfter(HOUR_MS), "delayed");
    assertEquals(await stateAfter(0), "ready");
    const listener = await queue.listen(() => Promise.reject("Broken"), quiet);
    await eventually(
      "the failure",
      async () => (await queue.status()).delayed > 0,
    );
    await listener.stop();
    assertEquals(await stateAfter(0), "ready");
  },
});
