/**
 * Backup and restore next to etcd's, with the commands that an operator runs, timed from start to
 * exit. etcd's three members restore at the same time, until their cluster is healthy.
 *
 * @module
 */

import { Subprocess } from "../../cli/launch/launcher.ts";
import { closedLoop } from "../../cli/load.ts";
import { startEtcd } from "../../tests/service/etcd/real_etcd.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import { denoArgs } from "../../tests/harness/dkv.ts";
import { memoryOf } from "../../tests/harness/memory.ts";
import { tempDir } from "../../tests/harness/needs.ts";
import type { Cleanup } from "./cleanup.ts";
import { connectTo, deployDkv } from "./dkv.ts";
import { deployEtcd } from "./etcd.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import type { EtcdApi } from "./system.ts";
import { fill, keyOf, scattered, VALUE, warmLoop } from "./workloads.ts";

const MIB = 2 ** 20;
const PUTS_IN_FLIGHT = 64;

/** Samples by name, one per round. */
type Samples = Record<string, number[]>;

interface Context {
  readonly cleanup: Cleanup;
  readonly directory: string;
  readonly keys: number;
  readonly rounds: number;
  readonly forMs: number;
  record(name: string, value: number): void;
}

/** For a measurement, the measurement by which the column "ratio" divides it. */
const DIVISORS: Readonly<Record<string, string>> = {
  "dkv backup, s": "etcd save, s",
  "etcdctl on dkv, s": "etcd save, s",
  "dkv restore, s": "etcd restore and start, s",
  "puts/s during a backup": "puts/s without one",
};

export const backup: Benchmark = {
  usage: `backup and restore next to etcd (about 5 minutes)
  --sizes A,B      numbers of keys; memory should not grow with them (250000,1000000)
  --rounds N       repetitions (3)
  --seconds S      duration of the puts before and after a backup (3)`,
  async run(options, cleanup) {
    const rounds = options.number("rounds", 3);
    const forMs = 1000 * options.number("seconds", 3);
    const { path: directory } = await cleanup.own(tempDir);
    const tables: Record<string, report.Cells[]> = {};
    for (const keys of options.numbers("sizes", [250_000, 1_000_000])) {
      const samples: Samples = {};
      const record = (name: string, value: number) => {
        (samples[name] ??= []).push(value);
        console.log(`${keys} keys: ${name}: ${report.numberText(value)}`);
      };
      const context = { directory, keys, rounds, forMs, record };
      const hasEtcd = await cleanup.within((cleanup) =>
        save({ ...context, cleanup })
      );
      await restore({ ...context, cleanup }, hasEtcd);
      tables[`${report.numberText(keys)} keys`] = rowsOf(samples);
    }
    await report.print(tables);
  },
};

/** Leaves the files `dkv` and `etcd` in the directory. Returns false if etcd isn't installed. */
async function save(context: Context): Promise<boolean> {
  const { cleanup, directory, keys, rounds, record } = context;
  const dkv = await cleanup.own(deployDkv);
  const etcd = await cleanup.own(deployEtcd);
  for (const system of [...dkv.bulk, ...etcd?.bulk ?? []] as EtcdApi["bulk"]) {
    await system.prepare?.();
    await fill(keys, (n) => system.put(keyOf(n), VALUE));
  }
  const backUp = (name = "other") =>
    startDkv(["backup", `${directory}/${name}`], dkv);
  const snapshot = ({ addresses }: EtcdApi, name: string) =>
    new Subprocess("etcdctl", {
      args: [
        `--endpoints=${addresses[0]}`,
        "snapshot",
        "save",
        `${directory}/${name}`,
      ],
    });
  const beforeBytes = await memoryOf(...dkv.pids) ?? NaN;
  record("memory of dkv backup, MiB", await peakMib(backUp()));
  record(
    "growth of a node during a backup, MiB",
    await peakMib(backUp(), dkv.pids) - beforeBytes / MIB,
  );
  for (let round = 0; round < rounds; round++) {
    record("dkv backup, s", await seconds(backUp("dkv")));
    if (etcd === null) continue;
    record("etcd save, s", await seconds(snapshot(etcd, "etcd")));
    record("etcdctl on dkv, s", await seconds(snapshot(dkv, "other")));
  }
  const put = (n: number) => dkv.bulk[0]!.put(scattered(n, keys), VALUE);
  const load = { inFlight: PUTS_IN_FLIGHT, forMs: context.forMs };
  let before = await warmLoop(put, load);
  for (let round = 0; round < rounds; round++) {
    const done = new AbortController();
    const [during, took] = await Promise.all([
      closedLoop(put, { inFlight: PUTS_IN_FLIGHT, signal: done.signal }),
      seconds(backUp()).finally(() => done.abort()),
    ]);
    const after = await closedLoop(put, load);
    record("puts/s during a backup", during.perSecond);
    record("puts/s without one", (before.perSecond + after.perSecond) / 2);
    record("dkv backup under that load, s", took);
    before = after;
  }
  return etcd !== null;
}

async function restore(context: Context, hasEtcd: boolean): Promise<void> {
  const { cleanup, directory, keys, rounds, record } = context;
  const restored = (measure: (process: Subprocess) => Promise<number>) =>
    cleanup.within(async (inner) => {
      const cluster = await inner.own(() => TestCluster.start());
      const result = await measure(
        startDkv(["restore", `${directory}/dkv`], cluster),
      );
      await using kv = await connectTo(cluster);
      const found = await kv.count({ prefix: "" });
      if (found !== keys) throw new Error(`Restored ${found} of ${keys} keys`);
      return result;
    });
  record("memory of dkv restore, MiB", await restored(peakMib));
  for (let round = 0; round < rounds; round++) {
    record("dkv restore, s", await restored(seconds));
    if (!hasEtcd) continue;
    await cleanup.within(async (inner) => {
      const startMs = performance.now();
      const names = ["etcd1", "etcd2", "etcd3"];
      await inner.own(() =>
        startEtcd({ names, snapshot: `${directory}/etcd` })
      );
      record("etcd restore and start, s", (performance.now() - startMs) / 1000);
    });
  }
}

function startDkv(
  args: string[],
  { addresses }: Pick<EtcdApi, "addresses">,
): Subprocess {
  return new Subprocess("deno", {
    args: denoArgs([...args, `--endpoints=${addresses}`]),
  });
}

/** The time until a process that has just started succeeds. */
async function seconds(process: Subprocess): Promise<number> {
  const startMs = performance.now();
  if ((await process.exited).code !== 0) throw new Error(process.output);
  return (performance.now() - startMs) / 1000;
}

/**
 * The highest memory of any of `pids` while a process runs. Sampling is costly, so this run isn't
 * timed.
 */
async function peakMib(
  process: Subprocess,
  pids: readonly number[] = [process.pid],
): Promise<number> {
  let bytes = 0;
  while (process.exit === null) {
    bytes = Math.max(bytes, await memoryOf(...pids) ?? 0);
  }
  await seconds(process);
  return bytes / MIB;
}

function rowsOf(samples: Samples): report.Cells[] {
  return Object.entries(samples).map(([name, values]) => {
    const ratios = samples[DIVISORS[name] ?? ""]?.map((divisor, at) =>
      values[at]! / divisor
    );
    return {
      "Measurement": name,
      "result": report.spreadText(values),
      "ratio": ratios ? report.spreadText(ratios) : "-",
    };
  });
}
