/**
 * The steps of `services_test.ts` that use queues as a program in another language would: with only
 * `proto/kvstore.proto`. `tests/store/queues/queue_model_test.ts` checks what the operations do.
 *
 * @module
 */

import { assertEquals, assertGreater } from "@std/assert";
import type { Buffer } from "node:buffer";
import { eventually } from "../../harness/cluster.ts";
import { bytes } from "../../harness/load.ts";
import { assertRefused, type Rpc } from "../../harness/rpc.ts";
import type { Steps } from "../../harness/steps.ts";

interface Message {
  readonly id: string;
  readonly value: Buffer;
  readonly state: string;
  readonly attempt: string;
  readonly delivery: string;
  readonly holder: string;
  readonly errors: readonly object[];
}

interface QueueDetails {
  readonly status: Record<string, string>;
  readonly listeners: readonly { concurrency: number; running: string }[];
}

function transact(rpc: Rpc, ...then: object[]) {
  return rpc.call<{ results: { enqueue?: { id: string; isNew: boolean } }[] }>(
    "KeyValue.Transact",
    { then },
  );
}

/** Resolves when the listener has started. */
async function listen(
  rpc: Rpc,
  request: { queue: Uint8Array; lease: number; ttlMs?: number },
) {
  const stream = rpc.list<{ messages: Message[] }>("Queues.Listen", {
    ttlMs: 60_000,
    concurrency: 1,
    holder: "test",
    ...request,
  });
  assertEquals((await stream.expect()).messages, []);
  return {
    stream,
    next: async () => (await stream.expect()).messages[0]!,
    finish: ({ id, delivery }: Message, errors: object[] = []) => ({
      finish: { ...request, id, delivery, errors },
    }),
  };
}

export const QUEUES: Steps = {
  "a listener on any node gets its messages, and completes each once": async (
    { rpcs },
  ) => {
    for (const [at, rpc] of rpcs.entries()) {
      const queue = bytes(`shop${at}/queue:mail/`);
      const key = bytes(`shop${at}/sent`);
      const { next, finish, stream } = await listen(rpc, {
        queue,
        lease: 700 + at,
      });
      const [a, b] = ["a", "b"].map((id) => (
        { enqueue: { queue, id, value: bytes(id) } }
      ));
      const { results } = await transact(rpcs[0], a!, b!, a!);
      assertEquals(results.map((one) => one.enqueue?.isNew), [
        true,
        true,
        false,
      ]);
      const count = { modify: { key, operand: bytes("1") } };
      const first = await next();
      await transact(rpc, finish(first), count);
      await assertRefused(transact(rpc, count, finish(first)), {
        code: "MESSAGE_NOT_HELD",
      });
      const second = await next();
      assertEquals(`${first.value} ${second.value}`, "a b");
      const { entry } = await rpc.call<{ entry: { value: Buffer } }>(
        "KeyValue.Get",
        { key },
      );
      assertEquals(`${entry.value}`, "1");
      const lease = 700 + at;
      await transact(rpc, { stopListening: { queue, lease, leave: true } });
      assertEquals(await stream.next(), null);
    }
    const { queues } = await rpcs[0].call<
      { queues: { queue: Buffer; ready: string }[] }
    >("Queues.ListQueues", { prefix: bytes("shop") });
    assertEquals(
      queues.map(({ queue, ready }) => `${queue} ${ready}`),
      rpcs.map((_, at) => `shop${at}/queue:mail/ 1`),
    );
  },

  "a listener keeps its message when its stream breaks, and gets no others":
    async ({ rpcs: [one, other] }) => {
      const queue = bytes("queue:broken/");
      const enqueue = { enqueue: { queue, value: bytes("x") } };
      const broken = await listen(one, { queue, lease: 710 });
      await transact(one, enqueue, enqueue);
      const held = await broken.next();
      broken.stream.cancel();
      const details = () =>
        one.call<QueueDetails>("Queues.GetQueue", { queue });
      await eventually(
        "the listener is paused",
        async () => (await details()).listeners[0]?.concurrency === 0,
      );
      const again = await listen(other!, { queue, lease: 710, ttlMs: 0 });
      assertEquals(await again.next(), held);
      const { message } = await one.call<{ message: Message }>(
        "Queues.GetMessage",
        { queue, id: held.id },
      );
      assertEquals([message.state, message.holder], ["RUNNING", "test"]);
      await one.call("KeyValue.Revoke", { lease: 710 });
      await assertRefused(again.stream.next(), { code: "LEASE_NOT_FOUND" });
      const { status } = await details();
      assertEquals([status["ready"], status["running"]], ["2", "0"]);
    },

  "a message that fails is retried after its backoff, and then dead": async (
    { rpcs: [rpc] },
  ) => {
    const queue = bytes("queue:failing/");
    const idle = await listen(rpc, { queue, lease: 0 });
    const backoff = { pausesMs: [1] };
    await transact(rpc, { enqueue: { queue, value: bytes("long"), backoff } });
    assertEquals(await idle.stream.next(), null);
    const { next, finish, stream } = await listen(rpc, { queue, lease: 720 });
    const errors = [{ name: "Error", message: "no", stack: "at x" }];
    await transact(rpc, finish(await next(), errors));
    const second = await next();
    assertEquals([second.attempt, second.errors], ["2", errors]);
    await transact(rpc, finish(second, errors));
    const { messages } = await rpc.call<{ messages: Message[] }>(
      "Queues.ListMessages",
      { queue, state: "DEAD", valueBytesMax: 2 },
    );
    assertEquals(messages.map(({ value }) => `${value}`), ["lo"]);
    stream.cancel();
  },

  "the leader plans the occurrences of a cron expression": async (
    { rpcs },
  ) => {
    const queue = bytes("queue:cron/");
    const schedule = {
      message: { queue },
      name: "tick",
      cron: "* * * * * *",
      timeZone: "Asia/Kathmandu",
    };
    for (const rpc of rpcs) await transact(rpc, { schedule });
    const [rpc] = rpcs;
    const { next, finish, stream } = await listen(rpc, { queue, lease: 730 });
    const timesMs: number[] = [];
    while (timesMs.length < 2) {
      const message = await next();
      timesMs.push(Number(message.id.slice("tick@".length)));
      await transact(rpc, finish(message));
    }
    assertEquals(timesMs.map((ms) => ms % 1000), [0, 0]);
    assertGreater(timesMs[1], timesMs[0]);
    await transact(rpc, { schedule: { message: { queue }, name: "tick" } });
    stream.cancel();
  },

  "invalid operations of queues are refused, and enqueue nothing": async (
    { rpcs: [rpc] },
  ) => {
    const queue = bytes("queue:invalid/");
    const schedule = { message: { queue }, name: "n" };
    for (
      const invalid of [
        { enqueue: { queue: bytes("mail") } },
        { enqueue: { queue: bytes("queue:a/\0queue:b/") } },
        { enqueue: { queue, delayMs: -1 } },
        { enqueue: { queue, priority: 1_000_001 } },
        { enqueue: { queue, id: "x".repeat(256) } },
        { enqueue: { queue, backoff: { pausesMs: [-1] } } },
        { enqueue: { queue, keysIfUndelivered: [bytes("k")] } },
        { changeMessages: { queue, action: "DROP" } },
        { schedule: { ...schedule, everyMs: 1 } },
        { schedule: { ...schedule, cron: "61 * * * *" } },
        { schedule: { ...schedule, cron: "0 0 30 2 *" } },
        { schedule: { ...schedule, cron: "* * * * *", timeZone: "Mars" } },
        {
          schedule: {
            ...schedule,
            cron: "* 2 * 3 0L",
            timeZone: "Europe/Berlin",
          },
        },
      ]
    ) {
      await assertRefused(transact(rpc, { enqueue: { queue } }, invalid), {
        code: "MALFORMED",
      });
    }
    const value = new Uint8Array(2 ** 20 + 1);
    await assertRefused(transact(rpc, { enqueue: { queue, value } }), {
      code: "VALUE_TOO_LARGE",
    });
    const { status } = await rpc.call<QueueDetails>("Queues.GetQueue", {
      queue,
    });
    assertEquals(status["ready"], "0");
  },
};
