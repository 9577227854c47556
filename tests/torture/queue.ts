/**
 * `deno task torture queue`: sends jobs through workers in processes of their own. The workers
 * compute, freeze and restart, and leaders freeze and are killed. The run fails unless:
 *
 * - the transaction of each job is applied exactly once, in the order of its key;
 * - the handlers see the promises of `queue_runs.ts` kept;
 * - beside a refused tenant, the chores of all other tenants run once, and start only in a free
 *   place of `concurrency`;
 * - jobs that share a pool of `concurrency` connections all end after the nodes were frozen;
 * - each program that waits for a job gets its result, although the queue keeps none.
 *
 *     deno task torture queue --seconds 1200 --listeners 3 --splits 7 --seed 1
 *
 * @module
 */

import { assertEquals, assertLessOrEqual } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import {
  type Client,
  connect,
  type Keyspace,
  type Queue,
} from "../../client/client.ts";
import { eventually, TestCluster } from "../harness/cluster.ts";
import { NEW_SEED, optionsOf } from "../harness/options.ts";
import { keysOf } from "./keyspaces.ts";
import { Programs } from "./programs.ts";
import { Workplace } from "./splits.ts";
import { Random } from "../sim/random.ts";
import { PERIOD_MS, Runs } from "./queue_runs.ts";

const SENDERS = 64;
const KEYS = 500;
/**
 * This many messages in a row have the same key, so that they would overtake each other if they
 * could.
 */
const RUN_MESSAGES = 4;
const TIMEOUT_MS = 120_000;
/** Each round sends the messages for this many periods of the rate limit. */
const ROUND_PERIODS = 10;
/** The waiters of each round. */
const WAITERS = 8;
const FREEZE_MS = { min: 1200, max: 3000 };
/** In each round, each of these tenants gets a chore before each kind of fault. */
const TENANTS = Array.from({ length: 24 }, (_, at) => `tenant${at}`);
/** The database of the jobs that share connections. */
const RENDERS = { name: "renders", shards: 4 };
/** Long enough for running jobs to stall, so that the jobs of other shards take their credits. */
const OUTAGE_MS = 2500;

/** With `splits`, the workload runs in a shard that is split this often meanwhile. */
interface QueueTorture {
  /** No further round begins after this time. */
  readonly seconds: number;
  readonly listeners: number;
  readonly splits: number;
  /** The rate limit, per second. */
  readonly rate: number;
  readonly seed: number;
}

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
      await queue.enqueue(`${message}`, { orderingKey: key });
    }
  }));
}

/** Enqueues a question and waits for it. The waiter is connected once it has seen progress. */
async function ask(kv: Keyspace, awaitedKey: string) {
  const queue = kv.queue("questions");
  const id = await queue.enqueue(awaitedKey, { backoffMs: Array(10).fill(10) });
  const connected = Promise.withResolvers<unknown>();
  const answer = queue.result(id, {
    timeoutMs: TIMEOUT_MS,
    onProgress: connected.resolve,
  })
    .then((job) => job.text("result"), String);
  await Promise.race([connected.promise, answer]);
  return { id, answer };
}

async function failNode(
  cluster: TestCluster,
  id: string,
  random: Random,
): Promise<void> {
  if (random.chance(1, 4)) {
    await cluster.kill(id);
    cluster.launch(id);
  } else {
    cluster.freeze(id);
    await delay(random.between(FREEZE_MS.min, FREEZE_MS.max));
    cluster.thaw(id);
  }
  await cluster.ready(id);
}

async function failWorkers(
  workers: Programs,
  runs: Runs,
  random: Random,
): Promise<void> {
  await workers.freezeOldest(random.between(FREEZE_MS.min, FREEZE_MS.max));
  const pid = await workers.replaceOldest(
    random.pick(["SIGKILL", "SIGTERM"] as const),
  );
  runs.killed(pid, Date.now());
}

/** Makes the leader fail while programs on another node wait for jobs, which end meanwhile. */
async function failLeaderOfWaiters(
  cluster: TestCluster,
  { workplace, random }: { workplace: Workplace; random: Random },
): Promise<void> {
  const { database } = workplace;
  const leader = await workplace.leader();
  const follower = random.pick(cluster.ids.filter((id) => id !== leader));
  await using client = await cluster.connectTo(follower, {
    database,
    timeoutMs: TIMEOUT_MS,
  });
  const kv = keysOf(client, database);
  const awaitedKey = `answers/${random.hex(8)}`;
  const waiters = await Promise.all(
    Array.from({ length: WAITERS }, () => ask(kv, awaitedKey)),
  );
  await Promise.all([
    kv.put(awaitedKey, ""),
    failNode(cluster, leader, random),
  ]);
  for (const { id, answer } of waiters) assertEquals(await answer, id);
}

async function untilEmpty(queue: Queue): Promise<void> {
  await eventually("an empty queue", async () => {
    const { ready, delayed, running } = await queue.status();
    return ready + delayed + running === 0;
  }, TIMEOUT_MS);
}

/** Freezes all nodes while some jobs hold all connections, and further jobs are prefetched. */
async function freezeUnderRenders(
  cluster: TestCluster,
  awaitedKey: string,
): Promise<void> {
  await using client = await connect(cluster.addresses, {
    database: RENDERS.name,
    timeoutMs: TIMEOUT_MS,
  });
  const { tenants } = client;
  const queues = TENANTS.map((tenant) => tenants.queue("renders").of(tenant));
  await Promise.all(queues.map((queue) => queue.enqueue(awaitedKey)));
  for (const queue of queues) {
    await eventually(
      "a worker holds the render",
      async () => (await queue.status()).running === 1,
      TIMEOUT_MS,
    );
  }
  for (const id of cluster.ids) cluster.freeze(id);
  await delay(OUTAGE_MS);
  for (const id of cluster.ids) cluster.thaw(id);
  await Promise.all(
    TENANTS.map((name) => tenants.of(name).put(awaitedKey, "")),
  );
  for (const queue of queues) await untilEmpty(queue);
}

async function checkCommits(kv: Keyspace, messages: number): Promise<void> {
  await untilEmpty(kv.queue("jobs"));
  assertEquals(await counter(kv, "handled"), messages);
  for (const [key, numbers] of Map.groupBy(Array(messages).keys(), keyOf)) {
    const order = (await kv.get(`order/${key}`))?.text();
    assertEquals(order, `${numbers.join(" ")} `, `The order of key ${key}`);
  }
}

/** Enqueues a chore for each tenant, spread over the time that the next fault takes. */
async function sendChores({ tenants }: Client): Promise<void> {
  await Promise.all(
    ["full", ...TENANTS].map((tenant, at) =>
      tenants.queue("chores").of(tenant).enqueue("", {
        delayMs: 300 * (at % 8),
      })
    ),
  );
}

async function checkChores({ tenants }: Client, count: number): Promise<void> {
  for (const tenant of TENANTS) {
    await untilEmpty(tenants.queue("chores").of(tenant));
    assertEquals(await counter(tenants.of(tenant), "chores"), count, tenant);
  }
}

function checkRuns(runs: Runs, { rate, listeners }: QueueTorture): void {
  assertEquals(runs.retriesWithoutStart, []);
  assertEquals(runs.overlaps, []);
  assertEquals(runs.crowdedStarts, 0);
  // A worker can be suspended between the call of its handler and the handler's look at the clock.
  assertLessOrEqual(runs.peak, rate + listeners);
}

/** Runs rounds, each with faults of the workers and the leader. Returns a line with the figures. */
export async function tortureQueue(
  cluster: TestCluster,
  size: QueueTorture,
): Promise<string> {
  const random = new Random(size.seed);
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
  await kv.queue("jobs").configure({
    rateLimit: { count: size.rate, perMs: PERIOD_MS },
    defaults: { timeLimitMs: 1000, backoffMs: Array(10).fill(10) },
  });
  await kv.queue("questions").configure({ keep: { ageMs: 1, bytes: 1 } });
  await client.databases.create(RENDERS.name, {
    shards: RENDERS.shards,
  });
  const runs = new Runs();
  await using workers = new Programs("queue_worker.ts", [
    cluster.addresses.join(),
    database,
    RENDERS.name,
  ], {
    onLine: (line) => runs.read(line),
  });
  for (let at = 0; at < size.listeners; at++) workers.start();
  const startMs = performance.now();
  const passedPart = () =>
    Math.min(1, (performance.now() - startMs) / 1000 / size.seconds);
  let [rounds, messages] = [0, 0];
  do {
    await freezeUnderRenders(cluster, `round${rounds}`);
    const start = messages;
    messages += ROUND_PERIODS * size.rate;
    await send(kv, { start, end: messages });
    await sendChores(client);
    await failLeaderOfWaiters(cluster, { workplace, random });
    await sendChores(client);
    await workplace.splitUpTo(passedPart());
    await failWorkers(workers, runs, random);
    await eventually(
      "the workers have reached this round",
      async () => await counter(kv, "handled") > start,
      TIMEOUT_MS,
    );
    // The next waiters must stay connected, and a split would end their streams.
    await workplace.awaitSplit();
    rounds++;
  } while (passedPart() < 1);
  await workplace.finishSplits();
  await checkCommits(kv, messages);
  await checkChores(client, 2 * rounds);
  // Waits for the last lines of the workers.
  await workers[Symbol.asyncDispose]();
  checkRuns(runs, size);
  return `${messages} jobs in ${runs.all.length} runs, each committed once and in the order of its key, ` +
    `through ${rounds} rounds of faults. At most ${runs.peak} starts in a period, at a limit of ${size.rate}. ` +
    `No overlap, no retry without a start, and all ${
      rounds * WAITERS
    } waiters have their results`;
}

if (import.meta.main) {
  const size = optionsOf({
    seconds: 60,
    listeners: 3,
    splits: 3,
    rate: 40,
    seed: NEW_SEED,
  });
  console.log(`seed ${size.seed}`);
  await using cluster = await TestCluster.start();
  console.log(await tortureQueue(cluster, size));
}
