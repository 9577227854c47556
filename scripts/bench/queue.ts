/**
 * Compares dkv's queues with BullMQ on Valkey: jobs per second, from the first enqueue to the last completion.
 * BullMQ is listed only in `scripts/bench/deno.lock`, like ioredis.
 *
 * @module
 */

import { TestCluster } from "../../tests/harness/cluster.ts";
import { rotated } from "./compare.ts";
import { connectTo } from "./dkv.ts";
import { BadOption, type Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { deploy } from "./system.ts";
import { deployValkey, IOREDIS } from "./valkey.ts";

const BULLMQ = "npm:bullmq@6.9.0";
const JOB = { to: "ann@example.com", text: "x".repeat(100) };

interface Load {
  readonly name: string;
  readonly jobs: number;
  readonly senders: number;
  readonly listeners: number;
  /** Of each listener. */
  readonly concurrency: number;
}

/** A queue with running listeners. Disposing of it waits until their jobs are deleted. */
interface Jobs extends AsyncDisposable {
  enqueue(): Promise<unknown>;
}

type Open = (load: Load, onJob: () => void) => Promise<Jobs>;

const LOADS: readonly Load[] = [
  {
    name: "1 sender, 1 handler",
    jobs: 1000,
    senders: 1,
    listeners: 1,
    concurrency: 1,
  },
  {
    name: "64 senders, 1 handler",
    jobs: 2000,
    senders: 64,
    listeners: 1,
    concurrency: 1,
  },
  {
    name: "64 senders, 64 handlers",
    jobs: 10_000,
    senders: 64,
    listeners: 1,
    concurrency: 64,
  },
  {
    name: "64 senders, 8 listeners of 16",
    jobs: 10_000,
    senders: 64,
    listeners: 8,
    concurrency: 16,
  },
];

const openDkv = (cluster: TestCluster): Open => (load, onJob) =>
  deploy(async (stack) => {
    const open = async () => stack.use(await connectTo(cluster)).queue("jobs");
    for (let at = 0; at < load.listeners; at++) {
      const handler = (
        message: { json(): unknown },
      ) => (message.json(), onJob());
      const options = { concurrency: load.concurrency };
      stack.use(await (await open()).listen(handler, options));
    }
    const queue = await open();
    return { enqueue: () => queue.enqueue(JSON.stringify(JOB)) };
  });

/** Only the primary has a job on disk when BullMQ goes on; dkv waits for two nodes. */
const openBullMq = (port: number): Open => (load, onJob) =>
  deploy(async (stack) => {
    const { Queue, Worker } = await import(BULLMQ);
    const { Redis } = await import(IOREDIS);
    const connect = () =>
      stack.adopt(
        new Redis(port, "127.0.0.1", { maxRetriesPerRequest: null }),
        (one) => one.disconnect(),
      );
    for (let at = 0; at < load.listeners; at++) {
      const options = { connection: connect(), concurrency: load.concurrency };
      const worker = new Worker(
        "jobs",
        () => Promise.resolve(onJob()),
        options,
      );
      await stack.adopt(worker, (one) => one.close()).waitUntilReady();
    }
    const queue = new Queue("jobs", { connection: connect() });
    await stack.adopt(queue, (one) => one.close()).waitUntilReady();
    return {
      enqueue: () => queue.add("mail", JOB, { removeOnComplete: true }),
    };
  });

async function jobsPerSecond(open: Open, load: Load): Promise<number> {
  const done = Promise.withResolvers<void>();
  let [sent, handled] = [0, 0];
  await using jobs = await open(load, () => {
    if (++handled === load.jobs) done.resolve();
  });
  const startMs = performance.now();
  await Promise.all(Array.from({ length: load.senders }, async () => {
    while (sent++ < load.jobs) await jobs.enqueue();
  }));
  await done.promise;
  return 1000 * load.jobs / (performance.now() - startMs);
}

export const queue: Benchmark = {
  usage: `jobs per second, against BullMQ on Valkey (about 3 minutes)
  --rounds N       number of rounds, after one to warm up (5)
  --out DIR        directory whose README.md gets the table (.tmp/bench)`,
  async run(options, cleanup) {
    const rounds = options.number("rounds", 5);
    const valkey = await cleanup.own(async () => {
      const deployed = await deployValkey();
      if (deployed !== null) return deployed;
      throw new BadOption("This benchmark needs valkey-server");
    });
    const cluster = await cleanup.own(() => TestCluster.start());
    const systems = [openDkv(cluster), openBullMq(valkey.port)];
    const rows = [];
    for (const load of LOADS) {
      const rates: [number[], number[]] = [[], []];
      for (let round = 0; round <= rounds; round++) {
        for (const at of rotated([0, 1] as const, round)) {
          const rate = await jobsPerSecond(systems[at]!, load);
          if (round > 0) rates[at].push(rate);
        }
      }
      const ratios = report.pairRatios(...rates);
      rows.push({
        "Load": load.name,
        "dkv": report.median(rates[0]),
        "BullMQ": report.median(rates[1]),
        "ratio": report.spreadText(ratios),
        ...report.targetCells(ratios, { atLeast: 1 }),
      });
    }
    await report.publish(options.text("out") ?? ".tmp/bench", {
      name: "queue",
      notes: [`${BULLMQ.slice(4)} on ${valkey.version}, ${rounds} rounds.`],
      tables: { "Jobs per second": rows },
    });
  },
};
