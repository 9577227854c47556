/**
 * `deno task torture queue`: sends messages through listeners in processes of their own, and kills
 * leaders and listeners. Fails unless the transaction of each message is applied exactly once, in
 * the order of its key.
 *
 *     deno task torture queue --messages 100000 --listeners 8 --kills 20
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { type Client, connect } from "../../client/client.ts";
import { eventually, TestCluster } from "../harness/cluster.ts";
import { optionsOf } from "../harness/options.ts";
import { Programs } from "./programs.ts";

const SENDERS = 64;
const KEYS = 500;
/**
 * This many messages in a row have the same key, so that they would overtake each other if they
 * could.
 */
const RUN_MESSAGES = 4;
const TIMEOUT_MS = 120_000;

function keyOf(message: number): string {
  return `${Math.floor(message / RUN_MESSAGES) % KEYS}`;
}

async function counter(kv: Client, key: string): Promise<number> {
  return Number((await kv.get(key))?.text() ?? 0);
}

/**
 * Enqueues the messages from `start` to before `end`. Each key has one sender, which keeps its
 * order.
 */
async function send(
  kv: Client,
  { start, end }: { start: number; end: number },
): Promise<void> {
  const queue = kv.queue("jobs");
  await Promise.all(Array.from({ length: SENDERS }, async (_, sender) => {
    for (let message = start; message < end; message++) {
      const key = keyOf(message);
      if (Number(key) % SENDERS !== sender) continue;
      await queue.enqueue(`${message}`, { key });
    }
  }));
}

/**
 * Returns a line with the figures. Each of the `kills` hits a listener, and every other one the
 * leader, too.
 */
export async function tortureQueue(
  cluster: TestCluster,
  size: { messages: number; listeners: number; kills: number },
): Promise<string> {
  await using kv = await connect(cluster.addresses, { timeoutMs: TIMEOUT_MS });
  await using listeners = new Programs("queue_worker.ts", [
    cluster.addresses.join(),
  ]);
  for (let at = 0; at < size.listeners; at++) listeners.start();
  const startMs = performance.now();
  const sentAfter = (round: number) =>
    Math.ceil(size.messages * round / size.kills);
  for (let round = 1; round <= size.kills; round++) {
    const [start, end] = [sentAfter(round - 1), sentAfter(round)];
    const sent = send(kv, { start, end });
    await eventually(
      "a third of the round is handled",
      async () => await counter(kv, "handled") >= start + (end - start) / 3,
      TIMEOUT_MS,
    );
    await listeners.replaceOldest();
    if (round % 2 === 1) {
      const leader = await cluster.leader();
      await cluster.kill(leader);
      cluster.launch(leader);
      await cluster.ready(leader);
    }
    await sent;
  }
  await eventually("an empty queue", async () => {
    const { ready, delayed, running } = await kv.queue("jobs").status();
    return ready + delayed + running === 0;
  }, TIMEOUT_MS);
  assertEquals(await counter(kv, "handled"), size.messages);
  const expected = Map.groupBy(Array(size.messages).keys(), keyOf);
  for (const [key, messages] of expected) {
    const order = (await kv.get(`order/${key}`))?.text();
    assertEquals(order, `${messages.join(" ")} `, `The order of key ${key}`);
  }
  const seconds = ((performance.now() - startMs) / 1000).toFixed(0);
  const repeated = await counter(kv, "repeated");
  return `${size.messages} messages in ${seconds} s, each committed once and in the order of its key; ` +
    `${repeated} were delivered again, after ${size.kills} kills of listeners`;
}

if (import.meta.main) {
  const size = optionsOf({ messages: 100_000, listeners: 8, kills: 20 });
  await using cluster = await TestCluster.start();
  console.log(await tortureQueue(cluster, size));
}
