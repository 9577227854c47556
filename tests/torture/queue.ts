/**
 * `deno task torture queue`: sends messages through listeners in processes of their own, and kills leaders
 * and listeners. Fails if a message is lost, or repeated although its listener lived and kept its lease.
 *
 *     deno task torture queue --messages 100000 --listeners 8 --kills 20
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { connect } from "../../client/client.ts";
import { eventually, TestCluster } from "../harness/cluster.ts";
import { ROOT } from "../harness/needs.ts";
import { optionsOf } from "../harness/options.ts";

const SENDERS = 64;
const TIMEOUT_MS = 120_000;

/** The listeners, and what they have reported. */
class Listeners implements AsyncDisposable {
  /** By message: the leases that got it, as `pid/number`, by their attempt. */
  readonly deliveries = new Map<string, [attempt: number, lease: string][]>();
  /** Killed processes, and lost leases. */
  readonly lost = new Set<string>();
  readonly #endpoints: string;
  readonly #running: Subprocess[] = [];

  constructor(endpoints: string) {
    this.#endpoints = endpoints;
  }

  start(): void {
    const args = ["run", "-q", "--allow-net=127.0.0.1"];
    args.push("tests/torture/queue_worker.ts", this.#endpoints);
    const process = new Subprocess("deno", { args, cwd: ROOT });
    process.follow((line) => {
      if (line === null) return;
      const [number, message = "", attempt] = line.split(" ");
      const lease = `${process.pid}/${number}`;
      if (message === "lost") this.lost.add(lease);
      else {
        this.deliveries.getOrInsert(message, []).push([Number(attempt), lease]);
      }
    });
    this.#running.push(process);
  }

  async replaceOldest(): Promise<void> {
    const process = this.#running.shift()!;
    assertEquals(process.exit, null, process.output);
    this.lost.add(`${process.pid}`);
    await process[Symbol.asyncDispose]();
    this.start();
  }

  /** The messages that were delivered again although the previous listener had not lost them. */
  unexplained(): string[] {
    return [...this.deliveries].filter(([, all]) =>
      all.sort(([a], [b]) => a - b).slice(0, -1).some(([attempt, lease], at) =>
        attempt === all[at + 1]![0] ||
        !this.lost.has(lease) && !this.lost.has(lease.split("/")[0]!)
      )
    ).map(([message, all]) => `${message}: ${all.join(" ")}`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const one of this.#running) await one[Symbol.asyncDispose]();
  }
}

/** Returns a line with the figures. Each of the `kills` hits a listener, and every other one the leader, too. */
export async function tortureQueue(
  cluster: TestCluster,
  size: { messages: number; listeners: number; kills: number },
): Promise<string> {
  await using kv = await connect(cluster.addresses, { timeoutMs: TIMEOUT_MS });
  const queue = kv.queue("jobs");
  await using listeners = new Listeners(cluster.addresses.join());
  for (let at = 0; at < size.listeners; at++) listeners.start();
  const { deliveries } = listeners;
  const startMs = performance.now();
  let next = 0;
  for (let round = 1; round <= size.kills; round++) {
    const [start, end] = [next, Math.ceil(size.messages * round / size.kills)];
    const sent = Promise.all(Array.from({ length: SENDERS }, async () => {
      while (next < end) await queue.enqueue(`${next++}`);
    }));
    const isHalfway = () => deliveries.size >= (start + end) / 2;
    await eventually("deliveries", isHalfway, TIMEOUT_MS);
    await listeners.replaceOldest();
    if (round % 2 === 1) {
      const leader = await cluster.leader();
      await cluster.kill(leader);
      cluster.launch(leader);
      await cluster.ready(leader);
    }
    await sent;
  }
  await eventually(
    "an empty queue without leases",
    async () => await kv.count({ prefix: "queue:jobs/" }) === 0,
    TIMEOUT_MS,
  );
  await eventually("all messages", () => deliveries.size >= size.messages);
  assertEquals(deliveries.size, size.messages);
  assertEquals(listeners.unexplained(), []);
  const repeated = [...deliveries.values()].filter(({ length }) => length > 1);
  const seconds = ((performance.now() - startMs) / 1000).toFixed(0);
  return `${size.messages} messages in ${seconds} s, none lost; ${repeated.length} repeated, ` +
    `after ${size.kills} kills of listeners and ${
      listeners.lost.size - size.kills
    } lost leases`;
}

if (import.meta.main) {
  const size = optionsOf({ messages: 100_000, listeners: 8, kills: 20 });
  await using cluster = await TestCluster.start();
  console.log(await tortureQueue(cluster, size));
}
