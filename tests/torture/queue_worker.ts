/**
 * A worker of `queue.ts`, which serves four queues. In a database with shards, it listens to
 * `jobs` for all tenants.
 *
 * Each message of `jobs` is a number. Its handler counts it, and appends it to the list of its key,
 * in the commit that completes the message. Some handlers block the event loop, and some outlast
 * their time limit and then clean up. Each run prints its start and its end at once, so that it
 * counts even if this process is killed.
 *
 * A job of `questions` reports progress, and ends when the key that its value names exists.
 *
 * Many tenants have `chores`, which compete for two handlers. The tenant `full` is always refused.
 *
 * The jobs of `renders` share a pool of `concurrency` connections, in a database of their own. Each
 * job keeps its connection, and asks the store, until its tenant has the key that its value names.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import {
  connect,
  DkvError,
  type MessageContext,
  type QueueMessage,
} from "../../client/client.ts";
import { keysOf } from "./keyspaces.ts";
import type { RunEvent } from "./queue_runs.ts";

/** Longer than the time limit of a job, and than the period of the rate limit. */
const BLOCK_MS = 1500;
const CLEANUP_MS = 150;
const POLL_MS = 250;
/** The lease and the grace period outlast all faults but a kill, so the promises must hold. */
const OPTIONS = { leaseTtlMs: 12_000, graceMs: 60_000, onError() {} };

const [endpoints, database = "", rendersDatabase = ""] = Deno.args;
const client = await connect(endpoints, { database, timeoutMs: 60_000 });
const kv = keysOf(client, database);
let runs = 0;

/** Prints the start of a run, and its end on disposal. */
function record({ id, orderingKey: key, error }: QueueMessage): Disposable {
  const run = {
    pid: Deno.pid,
    run: runs++,
    id,
    key: key!,
    hasFailed: error !== null && !error.message.includes("listener crashed"),
  };
  const print = (type: RunEvent["type"]) =>
    console.log(JSON.stringify({ ...run, type, atMs: Date.now() }));
  print("start");
  return { [Symbol.dispose]: () => print("end") };
}

/** The part of a job that another system would see. */
async function work(message: QueueMessage, signal: AbortSignal): Promise<void> {
  using _ = record(message);
  const number = Number(message.text());
  const isFirst = message.error === null;
  if (isFirst && number % 200 === 13) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, BLOCK_MS);
  }
  if (isFirst && number % 20 === 5) {
    await delay(OPTIONS.graceMs, null, { signal }).finally(() =>
      delay(CLEANUP_MS)
    );
  }
  await delay(number % 10);
}

const jobs = await (kv === client ? kv : client.tenants).queue("jobs").listen(
  async (message: QueueMessage, { atomic, signal }: MessageContext) => {
    await work(message, signal);
    await atomic().increment("handled")
      .append(`order/${message.orderingKey}`, `${message.text()} `)
      .complete().commit();
  },
  { ...OPTIONS, concurrency: 64 },
);

const questions = await kv.queue("questions").listen(
  async (message, context) => {
    await context.progress("waiting");
    while (await kv.get(message.text()) === null) await delay(POLL_MS);
    await context.complete(message.id);
  },
  { ...OPTIONS, concurrency: 64 },
);

const CHORE_HANDLERS = 2;
let working = 0;

const chores = await client.tenants.queue("chores").listen(
  (_, { tenant, transaction }) => {
    // After a stall, more chores may work than there are credits, but then no chore may start.
    if (working >= CHORE_HANDLERS) console.log("crowded");
    return transaction(async (tx) => {
      const done = Number((await tx.get("chores"))?.text() ?? 0);
      working++;
      await delay(20);
      working--;
      if (tenant === "full") throw new DkvError("QUOTA_EXCEEDED", "No room");
      tx.put("chores", `${done + 1}`);
      tx.complete();
    });
  },
  { ...OPTIONS, concurrency: CHORE_HANDLERS },
);

const CONNECTIONS = 2;
/** Negative while jobs wait for a connection. */
let freeConnections = CONNECTIONS;
const connectionWaiters: (() => void)[] = [];

async function takeConnection(): Promise<Disposable> {
  if (--freeConnections < 0) {
    await new Promise<void>((wake) => connectionWaiters.push(wake));
  }
  return {
    [Symbol.dispose]() {
      freeConnections++;
      connectionWaiters.shift()?.();
    },
  };
}

const { tenants } = await connect(endpoints, {
  database: rendersDatabase,
  timeoutMs: 60_000,
});
const renders = await tenants.queue("renders").listen(
  async (message, { transaction }) => {
    using _ = await takeConnection();
    let mayEnd = false;
    while (true) {
      await transaction(async (tx) => {
        mayEnd = await tx.get(message.text()) !== null;
      });
      if (mayEnd) return;
      await delay(POLL_MS);
    }
  },
  { ...OPTIONS, concurrency: CONNECTIONS, prefetch: 24 },
);

Deno.addSignalListener("SIGTERM", async () => {
  await Promise.all(
    [jobs, questions, chores, renders].map((one) =>
      one.stop({ timeoutMs: 100 })
    ),
  );
  Deno.exit();
});
