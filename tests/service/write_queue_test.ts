import { assertEquals, assertLess, assertRejects } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { MIB } from "../../base/limits.ts";
import type { Step } from "../../base/resources/scheduler.ts";
import { isTransient } from "../../client/transport/retry.ts";
import type { Quota } from "../../proto/generated/kvstore.ts";
import type { Request } from "../../store/command.ts";
import { readQueue } from "../../store/operations/queue.ts";
import { ANONYMOUS } from "../../store/users/caller.ts";
import { smallerLimits } from "../harness/limits.ts";
import { enqueue, put, transact } from "../store/requests.ts";
import { startSingle } from "./single.ts";

const CALL = { caller: ANONYMOUS, timeoutMs: 60_000 };
const CREATE: Request = {
  type: "createIndexes",
  indexes: [{ prefix: "r/", name: "list", fields: ["list"], unique: false }],
};
const RECORD = JSON.stringify({
  list: Array.from({ length: 100 }, (_, at) => at),
});
const PUTS = Array.from({ length: 40 }, (_, at) => put(`r/${at}`, RECORD));
const queue = "queue:q/";

function start(options: Parameters<typeof startSingle>[0] = {}) {
  const { service, group } = startSingle(options);
  const write = (request: Request) =>
    service.write(request, CALL).then(() => "ok", ({ code }) => code);
  const limit = (limits: Partial<Quota>) => {
    const quota = { bytes: 0, keys: 0, requestsPerSecond: 0, ...limits };
    return write({
      type: "changeCatalogue",
      change: { type: "setQuota", name: "default", quota },
    });
  };
  return { service, store: group.store, write, limit };
}

Deno.test("write queue: a small write passes a burst of large writes, each of which is applied once", async () => {
  using _limits = smallerLimits({ uncheckedWorkMax: 500 });
  const { store, write } = start();
  await write(CREATE);
  const outcomes = await Promise.all([...PUTS, put("small")].map(write));
  assertEquals(new Set(outcomes), new Set(["ok"]));
  assertEquals(
    new Set(PUTS.map(({ key }) => store.keys.get(key, 0)!.version)),
    new Set([1]),
  );
  assertLess(store.keys.get("small", 0)!.modRevision, PUTS.length / 4);
});

Deno.test("write queue: writes can't slip past the quota while their index is on its way", async () => {
  using _limits = smallerLimits({ uncheckedWorkMax: 500 });
  const { service, store, write, limit } = start();
  const outcomes = await Promise.all([
    write(CREATE),
    limit({ keys: 1000 }),
    ...PUTS.map(write),
  ]);
  assertEquals(new Set(outcomes), new Set(["ok", "QUOTA_EXCEEDED"]));
  assertLess(store.usage.quotaKeys, 1000);
  assertEquals(service.quota.reserved, { keys: 0, bytes: 0 });
});

Deno.test("write queue: a long prediction doesn't wait for the reads of the node", async () => {
  const { service, write, limit } = start();
  await Promise.all([write(CREATE), limit({ keys: 1e6 })]);
  service.readQueue.resources.collectingReads.charge(1);
  assertEquals(await write(transact(...PUTS)), "ok");
});

Deno.test("write queue: a write that still waits at its deadline may be retried", async () => {
  const { service, write, limit } = start();
  await Promise.all([write(CREATE), limit({ keys: 1e6 })]);
  const { unsentRangeBytes } = service.readQueue.resources;
  unsentRangeBytes.charge(unsentRangeBytes.limit + 1);
  const waiting = service.write(transact(...PUTS), { ...CALL, timeoutMs: 1 });
  const error = await assertRejects(() => waiting, DkvError);
  assertEquals([isTransient(error), error.noEffect], [true, true]);
});

Deno.test("write queue: the quota counts the copies of a value that is still on its way", async () => {
  const { write, limit } = start();
  await limit({ bytes: 35_000 });
  const renames = [0, 1, 2].map((at) =>
    transact({ type: "rename", from: `${at}`, to: `${at + 1}` })
  );
  const outcomes = await Promise.all(
    [put("0", "x".repeat(10_000)), ...renames].map(write),
  );
  assertEquals(outcomes, ["ok", "ok", "ok", "QUOTA_EXCEEDED"]);
});

Deno.test("write queue: the quota counts the message of a schedule for each run", async () => {
  const { write, limit } = start();
  const message = enqueue(queue, { value: new Uint8Array(MIB / 4) });
  await write(
    transact({
      type: "schedule",
      name: "s",
      message,
      everyMs: 1e12,
      cron: "",
      timeZone: "",
      pileUp: true,
    }),
  );
  await limit({ bytes: MIB });
  const run = {
    type: "changeMessages",
    queue,
    action: "runSchedule",
    id: "s",
    allThrough: 0,
  } as const;
  assertEquals(await write(transact(run, run, run, run)), "QUOTA_EXCEEDED");
  assertEquals(await write(transact(run, run, run)), "ok");
});

Deno.test("write queue: a read of a queue sees all messages of a transaction, or none", async () => {
  const paused: Step[] = [];
  const { service, store, write } = start({
    runJob(step, priority) {
      if (priority === "bulk") paused.push(step);
      else while (step());
      return priority !== "bulk";
    },
  });
  // The transaction goes on when a read waits for it at the gate.
  const wait = service.gate.wait.bind(service.gate);
  service.gate.wait = (...args) => {
    wait(...args);
    while (paused[0]?.());
  };
  const count = 10_000;
  let written: Promise<string> | undefined;
  const { ready } = await service.reads.readQueues(
    readQueue(queue),
    CALL,
    function* (views) {
      // The read has passed the gate. Only then does the transaction begin, and it stops halfway.
      written ??= write(transact(...new Array(count).fill(enqueue(queue))));
      yield;
      while (store.usage.quotaKeys === 0) {
        paused[0]?.();
        yield;
      }
      return views.queues.status(queue, 0);
    },
  );
  assertEquals([ready, await written], [count, "ok"]);
});
