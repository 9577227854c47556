/**
 * Measures both sides of the sizes at which dkv changes its way of doing something, or once did.
 * The cost per unit of work must not jump there. etcd gets the same requests, as a control.
 *
 * @module
 */

import { eventually } from "../../tests/harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../tests/harness/grpc_client.ts";
import { bytes } from "../../tests/harness/load.ts";
import { cpuMsDuring } from "../../tests/harness/memory.ts";
import { deployDkv } from "./dkv.ts";
import { deployEtcd } from "./etcd.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import type { EtcdApi } from "./system.ts";

/** The keys of one measurement. */
class Keys extends DisposableStack {
  readonly #prefix = crypto.randomUUID().slice(0, 8);
  readonly #client: GrpcClient;

  constructor(client: GrpcClient) {
    super();
    this.#client = client;
  }

  call(
    method: string,
    request: object,
  ): Promise<{ header: { revision: string } }> {
    return this.#client.unary(`KV.${method}`, request);
  }

  under(name: string) {
    const path = `${this.#prefix}/${name}`;
    return { key: bytes(`${path}/`), range_end: bytes(`${path}0`) };
  }

  /** Puts every `step`th of `count` keys below a name. Returns the last revision. */
  async fill(
    name: string,
    { count = 1, step = 1, valueBytes = 10 } = {},
  ): Promise<number> {
    const value = new Uint8Array(valueBytes);
    const puts = times(
      count / step,
      (at) => ({
        request_put: { key: this.under(`${name}/${at * step}`).key, value },
      }),
    );
    const responses = await Promise.all(
      times(
        puts.length / 100,
        () => this.call("Txn", { success: puts.splice(0, 100) }),
      ),
    );
    return Math.max(...responses.map(({ header }) => Number(header.revision)));
  }

  /** Opens watches. The result waits for a number of events in total, and then ends them. */
  async watch(requests: object[]): Promise<(events: number) => Promise<void>> {
    const seen = { created: 0, events: 0 };
    const stream = this.#client.duplex("Watch.Watch").on(
      "data",
      ({ created, events }) => {
        seen.created += Number(created);
        seen.events += events.length;
      },
    );
    this.defer(() => stream.cancel());
    for (const create_request of requests) stream.write({ create_request });
    await eventually("open watches", () => seen.created === requests.length);
    return async (events) => {
      await eventually("all events", () => seen.events >= events, 300_000);
      stream.cancel();
    };
  }
}

interface Threshold {
  readonly name: string;
  /** Pairs of sizes, below and above a threshold. */
  readonly sizes: readonly (readonly [number, number])[];
  /** Returns the work to measure. */
  prepare(keys: Keys, size: number): Promise<Work> | Work;
}

type Work = () => Promise<unknown>;

const THRESHOLDS: readonly Threshold[] = [{
  name: "keys of 200 resumed watches",
  sizes: [[1000, 1100], [7500, 8500], [30_000, 35_000]],
  async prepare(keys, count) {
    const start_revision = await keys.fill("quiet", { count }) + 1;
    await keys.fill("busy", { count: 20_000 });
    await keys.fill("quiet", { count, step: count / 50 });
    const requests = times(
      200,
      () => ({ ...keys.under("quiet"), start_revision }),
    );
    return async () => (await keys.watch(requests))(200 * 50);
  },
}, {
  name: "keys deleted under 200 watches",
  sizes: [[4700, 5300]],
  prepare: (keys, count) => async () => {
    await keys.fill("a", { count });
    const received = await keys.watch(times(200, () => keys.under("a")));
    await keys.call("DeleteRange", keys.under("a"));
    await received(200 * count);
  },
}, {
  name: "prefixes among 5,000 idle watches",
  sizes: [[0, 5000]],
  async prepare(keys, prefixes) {
    await keys.watch(
      times(
        5000,
        (at) =>
          at < prefixes
            ? keys.under(`${at}`)
            : { key: keys.under(`${at}`).key },
      ),
    );
    return () => keys.fill("2500x", { count: 1000 });
  },
}, {
  name: "keys of 1 KB in a range",
  sizes: [[900, 1100], [1800, 2200], [3700, 4400]],
  async prepare(keys, count) {
    await keys.fill("a", { count, valueBytes: 1000 });
    return () => keys.call("Range", keys.under("a"));
  },
}, {
  name: "age in revisions of a page of 50,000 keys",
  sizes: [[0, 1]],
  async prepare(keys, age) {
    await keys.fill("a", { count: 50_000 });
    const revision = await keys.fill("b") - age;
    return () =>
      keys.call("Range", { ...keys.under("a"), limit: 100, revision });
  },
}, {
  name: "limit of a range in 64 writes",
  sizes: [[8, 9]],
  async prepare(keys, limit) {
    await keys.fill("a", { count: 10 });
    const success = [{ request_put: { key: keys.under("b").key } }, {
      request_range: { ...keys.under("a"), limit },
    }];
    return () => Promise.all(times(64, () => keys.call("Txn", { success })));
  },
}, {
  name: "bytes of a value in 64 puts",
  sizes: [[450, 550], [1800, 2200], [30_000, 35_000]],
  prepare: (keys, valueBytes) => () =>
    Promise.all(times(64, () => keys.fill("a", { valueBytes }))),
}];

export const thresholds: Benchmark = {
  usage:
    `the leader's CPU time on both sides of each threshold (about 3 minutes)
  --seconds S      duration of each measurement (1)
  --workloads A,B  only these workloads: "*watches"`,
  async run(options, cleanup) {
    const seconds = options.number("seconds", 1);
    const selected = options.select("workloads", THRESHOLDS);
    const systems = {
      dkv: await cleanup.own(deployDkv),
      etcd: await cleanup.own(deployEtcd),
    };
    const rows: report.Cells[] = [];
    for (const { name, sizes, prepare } of selected) {
      for (const pair of sizes) {
        const row: Record<string, string> = {
          "Size": `${name}: ${pair.join(", ")}`,
        };
        for (const [title, system] of Object.entries(systems)) {
          if (!system) continue;
          const at = (size: number) =>
            cpuMsOf(system, {
              seconds,
              prepare: (keys) => prepare(keys, size),
            });
          const [below, above] = [await at(pair[0]), await at(pair[1])];
          row[`${title}, ms`] = `${below.toFixed(1)}, ${above.toFixed(1)}`;
          row[`${title}, ratio`] = (above / below).toFixed(2);
        }
        rows.push(row);
      }
    }
    report.printTables({ "CPU time below and above each threshold": rows });
  },
};

/** The leader's CPU time for one run of the work, after a warm-up. */
async function cpuMsOf(
  { addresses, pids, findLeader }: EtcdApi,
  { seconds, prepare }: {
    seconds: number;
    prepare: (keys: Keys) => Promise<Work> | Work;
  },
): Promise<number> {
  const leader = await findLeader();
  using client = await GrpcClient.open(addresses[leader]!, ETCD_API);
  using keys = new Keys(client);
  const work = await prepare(keys);
  await work();
  let runs = 0;
  const endMs = performance.now() + 1000 * seconds;
  const { cpuMs } = await cpuMsDuring([pids[leader]!], async () => {
    for (; runs === 0 || performance.now() < endMs; runs++) await work();
  });
  return cpuMs / runs;
}

function times<T>(count: number, make: (at: number) => T): T[] {
  return Array.from({ length: Math.ceil(count) }, (_, at) => make(at));
}
