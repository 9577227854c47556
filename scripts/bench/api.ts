/**
 * Compares the servers of dkv and etcd through etcd's API. The client is h2load, the load generator
 * of nghttp2: it is written in C and needs far less CPU time per call than the servers.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { randomBytes } from "node:crypto";
import { setTimeout as delay } from "node:timers/promises";
import { randomHex } from "../../base/random.ts";
import { RELEASE } from "../../base/version.ts";
import { ETCD_API, GrpcClient } from "../../tests/harness/grpc_client.ts";
import { cpuMsDuring } from "../../tests/harness/memory.ts";
import type { Program } from "../../tests/harness/programs.ts";
import { QUIET_MS, rotated } from "./compare.ts";
import { deployDkv } from "./dkv.ts";
import { deployEtcd } from "./etcd.ts";
import { h2load, type Load } from "./h2load.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { type EtcdApi, SLOW_DISK, versionOf } from "./system.ts";
import { VALUE } from "./workloads.ts";

const key = Buffer.from("bench/00000000");
const PUT = { method: "KV.Put", request: { key, value: VALUE } };
const GET = { method: "KV.Range", request: { key } };
const STALE_GET = { method: "KV.Range", request: { key, serializable: true } };
const LARGE_PUT = {
  method: "KV.Put",
  request: { key: Buffer.from("bench/large"), value: randomBytes(10_000) },
};
const LIST = {
  method: "KV.Range",
  request: { key: Buffer.from("list/"), range_end: Buffer.from("list0") },
};
const LISTED = { keys: 500, valueBytes: 2000 };
/**
 * In multiples of a measurement. V8 collects garbage three times in the first 20 s after a load.
 */
const IDLE = { settleRounds: 20, measureRounds: 2 } as const;

interface ApiWorkload extends Load {
  readonly name: string;
  readonly isDiskSlow?: boolean;
  /** How many puts are in flight besides the measured calls. */
  readonly writers?: number;
}

const UNDER_WRITES = { isDiskSlow: true, writers: 8, inFlight: 1 };

const API_WORKLOADS: readonly ApiWorkload[] = [
  { name: "put 1", ...PUT, inFlight: 1 },
  { name: "put 256", ...PUT, inFlight: 256 },
  { name: "put 10 KB 32", ...LARGE_PUT, inFlight: 32 },
  { name: "get 1", ...GET, inFlight: 1 },
  { name: "get 64", ...GET, inFlight: 64 },
  { name: "list 500 of 2 KB 4", ...LIST, inFlight: 4 },
  { name: "slow disk: put 256", ...PUT, inFlight: 256, isDiskSlow: true },
  { name: "slow disk: get 1", ...GET, ...UNDER_WRITES },
  { name: "slow disk: get serializable 1", ...STALE_GET, ...UNDER_WRITES },
];

/** `cpuMs` is the sum over all nodes; NaN on systems without `/proc`. */
type ApiSample = Record<"calls" | "perSecond" | "cpuMs", number>;
/** A workload with its samples by round. */
type ApiRow = ApiWorkload & Record<"dkv" | "etcd", ApiSample[]>;
type Pair = Record<"dkv" | "etcd", EtcdApi>;

export const api: Benchmark = {
  usage: `dkv next to etcd, both called by h2load (about 6 minutes)
  --seconds S      duration of each measurement (1.25)
  --rounds N       number of rounds (9)
  --workloads A,B  only these workloads: "put 1,slow disk*"`,
  async run(options, cleanup) {
    const seconds = options.number("seconds", 1.25);
    const rounds = options.number("rounds", 9);
    const rows = options.select("workloads", API_WORKLOADS)
      .map((workload): ApiRow => ({ ...workload, dkv: [], etcd: [] }));
    const isSlow = ({ isDiskSlow = false }: ApiWorkload) => isDiskSlow;
    const needed: Program[] = ["etcd", "h2load"];
    if (rows.some(isSlow)) needed.push("strace");
    const versions = await Promise.all(needed.map(versionOf));
    if (versions.includes(null)) {
      return console.log(`Skipped: needs ${needed.join(", ")}`);
    }
    const notes = [
      `dkv ${RELEASE}, ${versions.join(", ")}.`,
      `${rounds} rounds of ${seconds} s.`,
    ];
    const idle: report.Cells[] = [];
    for (const [isDiskSlow, some] of Map.groupBy(rows, isSlow)) {
      await cleanup.within(async (own) => {
        const wrapper = isDiskSlow ? SLOW_DISK : [];
        const etcd = (await own.own(() => deployEtcd(wrapper)))!;
        const pair = { etcd, dkv: await own.own(() => deployDkv(wrapper)) };
        for (const system of Object.values(pair)) await fill(system);
        await measureRows(some, { pair, rounds, seconds });
        if (!isDiskSlow) {
          idle.push(await measureIdle(pair, { rounds, seconds }));
        }
      });
    }
    const tables = {
      "etcd's API, a client in C (h2load)": rows.map(apiCells),
      ...idle.length > 0 && { "CPU time of three idle nodes": idle },
    };
    await report.print(tables, notes);
  },
};

/** Writes the keys that the workloads read, the listed ones in random order. */
async function fill({ addresses }: EtcdApi): Promise<void> {
  using client = await GrpcClient.open(addresses[0]!, ETCD_API);
  const listed = Array.from({ length: LISTED.keys }, () => ({
    key: Buffer.from(`list/${randomHex(8)}`),
    value: randomBytes(LISTED.valueBytes),
  }));
  await Promise.all(
    [PUT.request, ...listed].map((put) => client.unary("KV.Put", put)),
  );
}

async function measureRows(
  rows: readonly ApiRow[],
  { pair, rounds, ...options }: Measurement & { pair: Pair; rounds: number },
): Promise<void> {
  // Round 0 is a warm-up and isn't counted, because V8 first has to optimize dkv's code.
  for (let round = 0; round <= rounds; round++) {
    for (const row of rows) {
      for (const name of rotated(["dkv", "etcd"] as const, round)) {
        const sample = await measure(pair[name], { ...row, ...options });
        if (round > 0) row[name].push(sample);
        console.log(
          `${round}/${rounds} ${row.name}, ${name}: ${sample.perSecond}/s`,
        );
      }
    }
  }
}

/** Both systems are idle at the same time. */
async function measureIdle(
  { dkv, etcd }: Pair,
  { rounds, seconds }: { rounds: number; seconds: number },
): Promise<report.Cells> {
  await delay(1000 * seconds * IDLE.settleRounds);
  const percentOf = async ({ pids }: EtcdApi) => {
    const wait = () => delay(1000 * seconds * IDLE.measureRounds);
    const { cpuMs, elapsedMs } = await cpuMsDuring(pids, wait);
    return 100 * cpuMs / elapsedMs;
  };
  const own: number[] = [];
  const other: number[] = [];
  while (own.length < rounds) {
    const [a, b] = await Promise.all([percentOf(dkv), percentOf(etcd)]);
    own.push(a);
    other.push(b);
  }
  const ratios = report.pairRatios(own, other);
  return {
    "dkv, % of a core": report.median(own),
    "etcd, % of a core": report.median(other),
    "dkv / etcd": report.spreadText(ratios),
  };
}

function ratesOf(samples: readonly ApiSample[]): number[] {
  return samples.map(({ perSecond }) => perSecond);
}

function apiCells({ name, dkv, etcd }: ApiRow): report.Cells {
  // The mean over all rounds, because the CPU time of a single one is only known to 10 ms.
  const cpuUs = (all: ApiSample[]) =>
    1000 * report.sum(all.map(({ cpuMs }) => cpuMs)) /
    report.sum(all.map(({ calls }) => calls));
  const ratios = report.pairRatios(ratesOf(dkv), ratesOf(etcd));
  return {
    "Workload": name,
    "dkv, calls/s": report.median(ratesOf(dkv)),
    "etcd, calls/s": report.median(ratesOf(etcd)),
    "dkv / etcd": report.spreadText(ratios),
    "dkv, CPU µs/call": cpuUs(dkv),
    "etcd, CPU µs/call": cpuUs(etcd),
  };
}

interface Measurement {
  readonly seconds: number;
}

/** Sends a workload to the leader of a system. */
async function measure(
  { addresses, pids, findLeader }: EtcdApi,
  { seconds, writers = 0, ...load }: ApiWorkload & Measurement,
): Promise<ApiSample> {
  const address = addresses[await findLeader()]!;
  await delay(QUIET_MS);
  const forMs = 1000 * seconds;
  const { cpuMs, result: [all] } = await cpuMsDuring(pids, () =>
    Promise.all([
      h2load(address, { ...load, forMs }),
      writers > 0 && h2load(address, { ...PUT, inFlight: writers, forMs }),
    ]));
  return { ...all, cpuMs };
}
