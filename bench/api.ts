/**
 * Compares the servers of dkv and etcd through etcd's API. The client is h2load, the load generator of
 * nghttp2: it is written in C and needs far less CPU time per call than the servers.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { setTimeout as delay } from "node:timers/promises";
import { DkvError } from "../base/errors.ts";
import { ETCD_API, GrpcClient } from "../tests/harness/grpc_client.ts";
import { cpuMsDuring } from "../tests/harness/memory.ts";
import { tempDir } from "../tests/harness/needs.ts";
import { outcomeOf } from "../tests/harness/outcome.ts";
import { QUIET_MS, rotated } from "./compare.ts";
import { deployDkv } from "./dkv.ts";
import { deployEtcd } from "./etcd.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { type EtcdApi, versionOf } from "./system.ts";
import { VALUE } from "./workloads.ts";

const key = Buffer.from("bench/00000000");
/** The puts create the key that the others read. */
const CALLS = [
  ["put", "KV.Put", { key, value: VALUE }],
  ["get", "KV.Range", { key }],
  ["get serializable", "KV.Range", { key, serializable: true }],
] as const;
/** Connections, calls in flight on each, and the target for the rate of puts, relative to etcd. */
const LOADS = [[1, 1, 0.9], [4, 16, 1.8], [16, 16, 2.5]] as const;

export const API_WORKLOADS = CALLS.flatMap(([name, method, request]) =>
  LOADS.map(([connections, streams, atLeast]) => ({
    name: `${name} ${connections * streams}`,
    method,
    request,
    flags: [`-c${connections}`, `-m${streams}`],
    atLeast: name === "put" ? atLeast : undefined,
  }))
);

type ApiWorkload = typeof API_WORKLOADS[number];
/** `cpuMs` is that of the leader; NaN on systems without `/proc`. */
type ApiSample = Record<"calls" | "perSecond" | "cpuMs", number>;
/** A workload with its samples by round. */
type ApiRow = ApiWorkload & Record<"dkv" | "etcd", ApiSample[]>;

export const api: Benchmark = {
  usage: `dkv next to etcd, both called by h2load (about 4 minutes)
  --seconds S      duration of each measurement (1.25)
  --rounds N       number of rounds (7)
  --workloads A,B  only these workloads: "put 1,get 64"
  --out DIR        directory whose README.md gets the table (bench)`,
  async run(options, cleanup) {
    const seconds = options.number("seconds", 1.25);
    const rounds = options.number("rounds", 7);
    const rows = options.select("workloads", API_WORKLOADS)
      .map((workload): ApiRow => ({ ...workload, dkv: [], etcd: [] }));
    const client = await versionOf("h2load");
    const etcd = client && await cleanup.own(deployEtcd);
    if (!etcd) return console.log("Skipped: needs h2load and etcd");
    const conditions = await report.describeConditions();
    const dkv = await cleanup.own(deployDkv);
    const body = `${(await cleanup.own(tempDir)).path}/body`;
    // Round 0 is a warm-up and isn't counted, because V8 first has to optimize dkv's code.
    for (let round = 0; round <= rounds; round++) {
      for (const row of rows) {
        for (const name of rotated(["dkv", "etcd"] as const, round)) {
          const load = { ...row, body, seconds };
          const sample = await measure({ dkv, etcd }[name], load);
          if (round > 0) row[name].push(sample);
          console.log(
            `${round}/${rounds} ${row.name}, ${name}: ${sample.perSecond}/s`,
          );
        }
      }
    }
    const tables = { "etcd's API, a client in C (h2load)": rows.map(apiCells) };
    report.printTables(tables);
    const paragraphs = [
      `${conditions} ${dkv.version}, ${etcd.version}, ${client}. ${rounds} rounds of ${seconds} s.`,
      ...report.markdownTables(tables),
    ];
    await report.saveSection(options.out, { name: "api", paragraphs });
  },
};

export function apiCells({ name, atLeast, dkv, etcd }: ApiRow): report.Cells {
  const rates = (all: ApiSample[]) => all.map(({ perSecond }) => perSecond);
  // The mean over all rounds, because the CPU time of a single one is only known to 10 ms.
  const cpuUs = (all: ApiSample[]) =>
    1000 * report.sum(all.map(({ cpuMs }) => cpuMs)) /
    report.sum(all.map(({ calls }) => calls));
  const ratios = report.pairRatios(rates(dkv), rates(etcd));
  return {
    "Workload": name,
    "dkv, calls/s": report.median(rates(dkv)),
    "etcd, calls/s": report.median(rates(etcd)),
    "dkv / etcd": report.spreadText(ratios),
    ...report.targetCells(ratios, { atLeast }),
    "dkv, CPU µs/call": cpuUs(dkv),
    "etcd, CPU µs/call": cpuUs(etcd),
  };
}

/** Measures the leader of a system. `body` is the path of a file for the request. */
async function measure(
  { addresses, pids, findLeader }: EtcdApi,
  load: ApiWorkload & { body: string; seconds: number },
): Promise<ApiSample> {
  const leader = await findLeader();
  using client = await GrpcClient.open(addresses[leader]!, ETCD_API);
  const [path, encode] = client.method(load.method);
  await Deno.writeFile(load.body, framed(encode(load.request)));
  const run = async (...flags: string[]) => {
    const { stdout } = await outcomeOf([
      ...["-H", "content-type: application/grpc", "-H", "te: trailers"],
      ...[
        "-t1",
        ...flags,
        "-d",
        load.body,
        `http://${addresses[leader]}${path}`,
      ],
    ], { command: "h2load" });
    return resultOf(stdout);
  };
  await delay(QUIET_MS);
  const one = await run("-n1");
  const { cpuMs, result: all } = await cpuMsDuring(
    [pids[leader]!],
    () => run(...load.flags, `-D${Math.ceil(1000 * load.seconds)}ms`),
  );
  // h2load doesn't read the gRPC status. A failed call has no response message, so failures show
  // as missing bytes. The responses don't shrink, because revisions only grow.
  if (one.bytes === 0 || all.bytes < all.calls * one.bytes) {
    throw new DkvError("INTERNAL", `Some calls of ${path} failed`);
  }
  return { ...all, cpuMs };
}

/** Returns a gRPC message with its prefix: a flag for compression, and the length. */
export function framed(message: Uint8Array): Uint8Array {
  const bytes = Buffer.concat([Buffer.alloc(5), message]);
  bytes.writeUint32BE(message.length, 1);
  return bytes;
}

/** Parses the output of h2load. `bytes` is the size of all responses. Throws if requests failed. */
export function resultOf(output: string) {
  const [, perSecond = 0, calls = 0, bytes] = output.match(
    /, ([\d.]+) req\/s.* (\d+) succeeded, 0 failed, 0 errored.*\((\d+)\) data/s,
  )?.map(Number) ?? [];
  if (bytes !== undefined) return { calls, perSecond, bytes };
  throw new DkvError("INTERNAL", `h2load failed:\n${output}`);
}
