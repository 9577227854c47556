/**
 * Offers three nodes twice the calls that they can serve, and measures how many still succeed.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { closedLoop } from "../../cli/load.ts";
import type { CallOptions, Client } from "../../client/client.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import { connectTo } from "./dkv.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { VALUE } from "./workloads.ts";

/** The timeout of each call under overload: the client's default, but as a fixed limit. */
const TIMEOUT_MS = 5000;
/** The capacity is the rate of this many callers, which is more than a client has in flight. */
const CALLERS = 4096;
const CAPACITY_MS_MAX = 5000;
/** After the overload, a quarter of the capacity is offered, and counted after `settleMs`. */
const RECOVERY = { share: 0.25, settleMs: 2000, countedMs: 2000 };
/** As in a server, the client reads its sockets after at most this many new calls. */
const BURST_MAX = 1024;
const KEYS = 100_000;
const ARTICLES = 20;

interface Workload {
  readonly name: string;
  call(kv: Client, options: CallOptions & { n: number }): Promise<unknown>;
}

const WORKLOADS: readonly Workload[] = [{
  name: "pages",
  call: (kv, { timeoutMs }) => kv.page({ prefix: "article/", timeoutMs }),
}, {
  name: "puts",
  call: (kv, { n, timeoutMs }) =>
    kv.put(`order/${n % KEYS}`, VALUE, { timeoutMs }),
}, {
  name: "transactions",
  call: (kv, { n, timeoutMs }) =>
    kv.transaction(async (tx) => {
      await tx.get(`cart/${n % KEYS}`);
      tx.put(`cart/${n % KEYS}`, VALUE);
    }, { timeoutMs }),
}];

export const overload: Benchmark = {
  usage:
    `how many calls succeed at twice the capacity of three nodes (4 minutes)
  --seconds N      the length of each overload; default: 60
  --workloads LIST some of ${WORKLOADS.map(({ name }) => name).join(", ")}`,
  async run(options, cleanup) {
    const forMs = 1000 * options.number("seconds", 60);
    const rows: report.Cells[] = [];
    for (const workload of options.select("workloads", WORKLOADS)) {
      // New nodes, because the history of one workload would slow down the next.
      await cleanup.within(async (part) => {
        const cluster = await part.own(() => TestCluster.start({}));
        const kv = await part.own(() => connectTo(cluster));
        for (let n = 0; n < ARTICLES; n++) await kv.put(`article/${n}`, VALUE);
        let n = 0;
        const call = (timeoutMs?: number) =>
          workload.call(kv, { n: n++, timeoutMs });
        rows.push({ "Calls": workload.name, ...await measure(call, forMs) });
      });
    }
    report.printTables({ "At twice the capacity": rows });
  },
};

async function measure(
  call: (timeoutMs?: number) => Promise<unknown>,
  forMs: number,
): Promise<report.Cells> {
  const load = { inFlight: CALLERS, forMs: Math.min(forMs, CAPACITY_MS_MAX) };
  // The first loop warms the nodes up.
  await closedLoop(() => call(), load);
  const { perSecond: capacity } = await closedLoop(() => call(), load);
  const issue = () => call(TIMEOUT_MS);
  const excess = new Offer(issue), settling = new Offer(issue);
  const calm = new Offer(issue);
  const half = { perSecond: 2 * capacity, forMs: forMs / 2 };
  const startMs = performance.now();
  const firstBytes = await excess.run(half);
  const secondBytes = await excess.run(half);
  // Calls that succeed later don't count, because the nodes have had more time for them.
  const seconds = (performance.now() - startMs) / 1000;
  const { started, succeeded } = excess;
  const perSecond = RECOVERY.share * capacity;
  await settling.run({ perSecond, forMs: RECOVERY.settleMs });
  await calm.run({ perSecond, forMs: RECOVERY.countedMs });
  for (const offer of [excess, settling, calm]) await offer.finish();
  return {
    "Capacity, calls/s": capacity,
    "Offered ÷ capacity": started / seconds / capacity,
    "Succeeded ÷ capacity": succeeded / seconds / capacity,
    "Failures": excess.failures,
    "Client's peak heap in each half, MiB": [firstBytes, secondBytes]
      .map((bytes) => Math.round(bytes / 2 ** 20)).join(", "),
    "Failures from 2 s afterwards": calm.failures,
  };
}

/** Starts calls at a fixed rate. Unlike `openLoop`, it goes on after failures. */
class Offer {
  started = 0;
  succeeded = 0;
  readonly #issue: () => Promise<unknown>;
  /** The number of failed calls, by error code. */
  readonly #failed = new Map<string, number>();

  constructor(issue: () => Promise<unknown>) {
    this.#issue = issue;
  }

  get failures(): string {
    const counts = Array.from(this.#failed, ([code, n]) => `${n} ${code}`);
    return counts.join(", ") || "none";
  }

  /** Starts calls, without waiting for their ends. Returns the peak of the heap, in bytes. */
  async run(
    { perSecond, forMs }: { perSecond: number; forMs: number },
  ): Promise<number> {
    const startMs = performance.now(), before = this.started;
    let peakBytes = 0;
    for (let ms = 0; ms < forMs; ms = performance.now() - startMs) {
      const due = before + perSecond * ms / 1000;
      const end = Math.min(due, this.started + BURST_MAX);
      for (; this.started < end; this.started++) {
        this.#issue().then(() => this.succeeded++, ({ code }) => {
          this.#failed.set(code, (this.#failed.get(code) ?? 0) + 1);
        });
      }
      const { heapUsed, external } = Deno.memoryUsage();
      peakBytes = Math.max(peakBytes, heapUsed + external);
      await delay(1);
    }
    return peakBytes;
  }

  /** Waits until all calls have ended. */
  async finish(): Promise<void> {
    const ended = () => this.succeeded + report.sum([...this.#failed.values()]);
    while (ended() < this.started) await delay(5);
  }
}
