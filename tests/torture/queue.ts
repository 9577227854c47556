/**
 * `deno task torture queue`: sends messages through listeners in processes of their own, and kills
 * leaders and listeners. Fails unless the transaction of each message is applied exactly once, in
 * the order of its key, and the deliveries never exceed the queue's limit of `--rate` per second.
 *
 *     deno task torture queue --messages 100000 --listeners 8 --kills 20 --rate 1500
 *
 * @module
 */

import {
  assertEquals,
  assertGreaterOrEqual,
  assertLessOrEqual,
} from "@std/assert";
import { connect, type Keyspace } from "../../client/client.ts";
import { eventually, TestCluster } from "../harness/cluster.ts";
import { optionsOf } from "../harness/options.ts";
import { keysOf } from "./keyspaces.ts";
import { Programs } from "./programs.ts";
import { Workplace } from "./splits.ts";

const SENDERS = 64;
const KEYS = 500;
/**
 * This many messages in a row have the same key, so that they would overtake each other if they
 * could.
 */
const RUN_MESSAGES = 4;
const TIMEOUT_MS = 120_000;
/** The period of the rate limit. */
const PERIOD_MS = 1000;

function keyOf(message: number): string {
  return `${Math.floor(message / RUN_MESSAGES) % KEYS}`;
}

async function counter(kv: Keyspace, key: string): Promise<number> {
  return Number((await kv.get(key))?.text() ?? 0);
}

/**
 * Enqueues the messages from `start` to before `end`. Each key has one sender, which keeps its
 * order.
 */
async function send(
  kv: Keyspace,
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

/** The largest number of these times that lie within one period of the rate limit. */
function peakOf(timesMs: readonly number[]): number {
  const sorted = Float64Array.from(timesMs).sort();
  let [first, peak] = [0, 0];
  for (const [last, timeMs] of sorted.entries()) {
    while (timeMs - sorted[first]! >= PERIOD_MS) first++;
    peak = Math.max(peak, last - first + 1);
  }
  return peak;
}

/** The times of all deliveries that reached a handler, from the lines that the listeners print. */
class Deliveries {
  /** By the clock of the cluster, which the rate limit follows. */
  readonly #deliveredMs: number[] = [];
  /** By the clocks of the listeners. A handler may begin late, so these may bunch up. */
  readonly #beganMs: number[] = [];

  add(line: string): void {
    const [, deliveredMs, beganMs] = line.match(/^began (\d+) (\d+)$/) ?? [];
    if (deliveredMs === undefined) return;
    this.#deliveredMs.push(Number(deliveredMs));
    this.#beganMs.push(Number(beganMs));
  }

  /** Fails if the limit was exceeded. Returns a sentence with the highest rates. */
  check({ messages, rate }: { messages: number; rate: number }): string {
    assertGreaterOrEqual(this.#deliveredMs.length, messages);
    const peak = peakOf(this.#deliveredMs);
    assertLessOrEqual(peak, rate, `${peak} deliveries in a second`);
    // A store could keep the limit on paper by dating its deliveries into the future.
    const isEarly = (beganMs: number, at: number) =>
      beganMs < this.#deliveredMs[at]! - PERIOD_MS;
    assertEquals(this.#beganMs.filter(isEarly), []);
    return `With a limit of ${rate}, the busiest second had ${peak} deliveries, ` +
      `and ${peakOf(this.#beganMs)} starts of handlers`;
  }
}

/**
 * Returns a line with the figures. Each of the `kills` hits a listener, and every other one the
 * leader, too. With `splits`, the workload runs in a shard that is split this often meanwhile.
 */
export async function tortureQueue(
  cluster: TestCluster,
  size: {
    messages: number;
    listeners: number;
    kills: number;
    splits: number;
    rate: number;
  },
): Promise<string> {
  const workplace = await Workplace.open(cluster, {
    name: "queue",
    splits: size.splits,
  });
  const { database } = workplace;
  await using client = await connect(cluster.addresses, {
    database,
    timeoutMs: TIMEOUT_MS,
  });
  const kv = keysOf(client, database);
  const rateLimit = { count: size.rate, perMs: PERIOD_MS };
  await kv.queue("jobs").configure({ rateLimit });
  const deliveries = new Deliveries();
  await using listeners = new Programs("queue_worker.ts", [
    cluster.addresses.join(),
    database,
  ], { onLine: (line) => deliveries.add(line) });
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
    await workplace.splitUpTo(round / size.kills);
    await listeners.replaceOldest();
    if (round % 2 === 1) {
      const leader = await workplace.leader();
      await cluster.kill(leader);
      cluster.launch(leader);
      await cluster.ready(leader);
    }
    await sent;
  }
  await workplace.finishSplits();
  await eventually("an empty queue", async () => {
    const { ready, delayed, running } = await kv.queue("jobs").status();
    return ready + delayed + running === 0;
  }, TIMEOUT_MS);
  // Waits for the last lines of the listeners.
  await listeners[Symbol.asyncDispose]();
  assertEquals(await counter(kv, "handled"), size.messages);
  const expected = Map.groupBy(Array(size.messages).keys(), keyOf);
  for (const [key, messages] of expected) {
    const order = (await kv.get(`order/${key}`))?.text();
    assertEquals(order, `${messages.join(" ")} `, `The order of key ${key}`);
  }
  const seconds = ((performance.now() - startMs) / 1000).toFixed(0);
  const repeated = await counter(kv, "repeated");
  return `${size.messages} messages in ${seconds} s, each committed once and in the order of its key; ` +
    `${repeated} were delivered again, after ${size.kills} kills of listeners. ` +
    deliveries.check(size);
}

if (import.meta.main) {
  const size = optionsOf({
    messages: 100_000,
    listeners: 8,
    kills: 20,
    splits: 0,
    rate: 1500,
  });
  await using cluster = await TestCluster.start();
  console.log(await tortureQueue(cluster, size));
}
