/** Tests of `deno task bench`: statistics, options, workloads, charts, and short runs. */

import {
  assert,
  assertEquals,
  assertGreater,
  assertGreaterOrEqual,
  assertLess,
  assertMatch,
  assertRejects,
  assertStringIncludes,
  assertThrows,
} from "@std/assert";
import { GROWTH_CHARTS } from "../scripts/bench/charts.ts";
import { compare, planOf, stepsOf } from "../scripts/bench/compare.ts";
import { growth } from "../scripts/bench/growth.ts";
import { BadOption, Options } from "../scripts/bench/options.ts";
import {
  median,
  numberText,
  pairRatios,
  spreadText,
} from "../scripts/bench/report.ts";
import {
  addRound,
  ratiosOf,
  type Results,
  type Row,
  tablesOf,
} from "../scripts/bench/results.ts";
import { type System, TITLES } from "../scripts/bench/system.ts";
import { preload, supports, WORKLOADS } from "../scripts/bench/workloads.ts";
import { randomOf, zipfOf } from "../scripts/bench/zipf.ts";
import type { Sample } from "../cli/load.ts";
import { ClusterTask } from "./harness/cluster_task.ts";
import { usageOf } from "./harness/memory.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "./harness/needs.ts";
import { outcomeOf } from "./harness/outcome.ts";
import { setTimeout as delay } from "node:timers/promises";

const optionsOf = (...args: string[]) => new Options(args, compare.usage);
const workloadsLike = (patterns: string[]) =>
  planOf(optionsOf(`--workloads=${patterns}`)).workloads;

Deno.test("bench: the median of an even number of values is the mean of the middle two", () => {
  assertEquals(median([3, 1, 2]), 2);
  assertEquals(median([4, 1, 2, 3]), 2.5);
  assertEquals(median([]), NaN);
  assertEquals(spreadText([5, 1, 2]), "2 (1 to 5)");
});

Deno.test("bench: ratios compare values of the same round", () => {
  assertEquals(pairRatios([10, 30, null, 8], [5, 10, 1, 0]), [2, 3]);
});

Deno.test("bench: ratios skip failed rounds", () => {
  const rows: Row[] = [];
  const key = { workload: "put 64", paced: false };
  for (const rate of [600, 1200, 900]) {
    addRound(rows, { ...key, system: "dkv", outcome: sampleAt(rate) });
    const outcome = rate === 1200 ? "gone" : sampleAt(100);
    addRound(rows, { ...key, system: "etcd", outcome });
  }
  assertEquals(rows[1]?.perSecond, [100, null, 100]);
  assertEquals(ratiosOf(rows, key), [6, 9]);
  assertEquals(ratiosOf(rows, { ...key, metric: "p50Ms" }).length, 2);
  const tables = tablesOf(rows);
  assertEquals(tables["Failed rounds"]?.map(({ error }) => error), ["gone"]);
  const targets = tables.Targets?.map((row) => Object.values(row).slice(1));
  assertEquals(targets, [["7.5 (6 to 9)", "at least 6", "yes"]]);
});

Deno.test("bench: Zipf follows its distribution and is reproducible", () => {
  const count = 1000;
  const draws = 50_000;
  const take = () => Array.from({ length: draws }, zipfOf(count, randomOf(7)));
  const ranks = take();
  assertEquals(ranks, take());
  const hits = new Array<number>(count).fill(0);
  for (const rank of ranks) hits[rank] = (hits[rank] ?? NaN) + 1;
  assertEquals(hits.length, count);
  const weights = Array.from({ length: count }, (_, at) => (at + 1) ** -0.99);
  const sum = weights.reduce((a, b) => a + b);
  for (const rank of [0, 1, 9]) {
    const expected = draws * (weights[rank] ?? 0) / sum;
    assertLess(Math.abs((hits[rank] ?? 0) / expected - 1), 0.1, `rank ${rank}`);
  }
  // The lowest and the highest random number give the first and the last rank.
  assertEquals([0, 1 - 2 ** -32].map((x) => zipfOf(3, () => x)()), [0, 2]);
});

Deno.test("bench: systems take turns, and each round starts with a different one", () => {
  const systems = ["dkv", "etcd", "valkey"].map((name): System => ({
    name: name as System["name"],
    put: () => Promise.resolve(),
  }));
  const workloads = workloadsLike(["put 64", "put 256", "get 64"]);
  const steps = [0, 1].flatMap((round) =>
    stepsOf(systems, { workloads, round })
  );
  assertEquals(
    steps.map(({ round, workload, system }) =>
      `${round} ${workload.name} ${system.name}`
    ),
    [
      ...["dkv", "etcd", "valkey"].map((name) => `0 put 64 ${name}`),
      ...["dkv", "etcd", "valkey"].map((name) => `0 put 256 ${name}`),
      ...["etcd", "valkey", "dkv"].map((name) => `1 put 64 ${name}`),
      ...["etcd", "valkey", "dkv"].map((name) => `1 put 256 ${name}`),
    ],
  );
});

Deno.test("bench: options have defaults, and invalid ones are rejected", () => {
  assertEquals(optionsOf().out, "scripts/bench");
  for (const partial of ["--quick", "--only=dkv", "--against=old"]) {
    assertEquals(optionsOf(partial).out, ".tmp/bench");
  }
  assertEquals(planOf(optionsOf("--only=etcd,dkv")).only, ["dkv", "etcd"]);
  assert(optionsOf("--help").flag("help"));
  for (const bad of ["only=x", "workloads=put", "rounds=x", "keys=5", "fast"]) {
    assertThrows(() => planOf(optionsOf(`--${bad}`)), BadOption);
  }
  const sizes = (text: string) =>
    new Options(["--sizes", text], growth.usage).numbers("sizes", []);
  assertThrows(() => sizes("1"), BadOption);
  assertEquals(sizes("20000,10000"), [10000, 20000]);
});

Deno.test("bench: patterns select workloads by name", () => {
  const names = (...patterns: string[]) =>
    workloadsLike(patterns).map(({ name }) => name);
  assertEquals(names("put 64", " get 1"), ["put 64", "get 1"]);
  assertEquals(names("watch *"), ["watch 1", "watch 10", "watch 100"]);
  assertEquals(names("*").length, WORKLOADS.length);
  assertEquals(new Set(names("*")).size, WORKLOADS.length);
});

const DELIVERY_MS = 8;

/** A system in memory, which fails if a workload reads a key that doesn't exist. */
function fakeSystem(values: Map<string, Uint8Array>): Required<System> {
  let notify = (_key: string) => {};
  const get = (key: string) => delay(1, assert(values.has(key), key));
  const put = (key: string, value: Uint8Array) => {
    values.set(key, value);
    notify(key);
    return delay(1);
  };
  return {
    name: "dkv",
    prepare: () => delay(1),
    status: () => delay(1),
    put,
    get,
    getSerializable: get,
    update: (key, value) => get(key).then(() => put(key, value)),
    list: (prefix) =>
      delay(1, [...values.keys()].filter((key) => key.startsWith(prefix))),
    watch(prefix, { count, onChange }) {
      notify = (key) => {
        assert(key.startsWith(prefix));
        // Later than the acknowledgement.
        for (let at = 0; at < count; at++) {
          setTimeout(onChange, DELIVERY_MS, key);
        }
      };
      return delay(1, { [Symbol.dispose]: () => notify = () => {} });
    },
  };
}

Deno.test("bench: every workload runs", async () => {
  const values = new Map<string, Uint8Array>();
  const system = fakeSystem(values);
  const keys = 2000;
  await preload(system, keys);
  assertEquals(values.size, keys + 100 + 16);
  const context = { keys, forMs: 30, seed: 1 };
  for (const workload of WORKLOADS) {
    assert(supports(system, workload), workload.name);
    const sample = await workload.measure(system, context);
    const { count, p50Ms, p99Ms, perSecond } = sample;
    assertGreater(count, 0, workload.name);
    assertGreaterOrEqual(p99Ms, p50Ms, workload.name);
    assertGreater(perSecond, 0, workload.name);
    if (workload.name === "watch 100") {
      assertEquals(count, 300);
      assertGreaterOrEqual(p50Ms, DELIVERY_MS - 1);
    }
    if (workload.name === "open put 1000/s") assertEquals(count, 30);
  }
  // Workloads write no keys except preloaded keys, watched keys and keys with large values.
  const others = [...values.keys()].filter((key) =>
    !/^(bench\/\d{8}|list\/\d{8}|hot\/\d+)$/.test(key)
  );
  assert(others.every((key) => /^(watch\/|large\/)/.test(key)), others[0]);
  assertEquals(values.get("large/1024/0")?.length, 2 ** 20);
  // A missing key fails the measurement.
  values.delete("list/00000007");
  const [list] = workloadsLike(["list *"]);
  await assertRejects(
    async () => await list?.measure(system, context),
    Error,
    "Listed 99 of 100 keys",
  );
});

Deno.test("bench: numbers are shortened", () => {
  assertEquals(
    [1234567, 21_449, 99.96, 9.876, 0.5, 0.0581, 0, 100].map(numberText),
    ["1,230,000", "21,400", "100", "9.88", "0.5", "0.058", "0", "100"],
  );
});

needs(CLUSTER_NEEDS, "bench: the charts show the saved results", async () => {
  await using dir = await tempDir();
  await using run = bench("charts", "--out", dir.path.slice(ROOT.length));
  assertEquals(await run.code(), 0, run.output);
  const read = (file: string) => Deno.readTextFileSync(`${dir.path}/${file}`);
  const saved = (name: string) =>
    JSON.parse(Deno.readTextFileSync(`${ROOT}scripts/bench/${name}.json`));
  for (const { workload, system, perSecond } of saved("results").rows) {
    if (workload !== "put 256") continue;
    assertStringIncludes(read("chart.svg"), TITLES[system as System["name"]]);
    assertStringIncludes(
      read("chart.svg"),
      `>${numberText(median(perSecond))}`,
    );
  }
  assertStringIncludes(read("chart.svg"), "× etcd");
  const rows = Object.values<Record<string, number>[]>(saved("growth").tables);
  for (const { file, x, lines } of GROWTH_CHARTS) {
    const last = rows.flat().findLast((row) => x in row)!;
    for (const line of lines) {
      assertStringIncludes(read(file), `>${numberText(last[line]!)}<`);
    }
  }
  for (const { name } of Deno.readDirSync(dir.path)) {
    assertEquals(read(name).match(/NaN|undefined|Infinity/g), null, name);
  }
});

needs(
  ["read"],
  "bench: its lock file has the packages of dkv, and its own",
  () => {
    interface Lock {
      readonly specifiers: Record<string, string>;
      readonly npm: Record<string, { integrity: string }>;
    }
    const read = (path: string): Lock =>
      JSON.parse(Deno.readTextFileSync(`${ROOT}${path}`));
    const own = read("deno.lock");
    const bench = read("scripts/bench/deno.lock");
    const more = Object.keys(bench.specifiers).filter((name) =>
      own.specifiers[name] !== bench.specifiers[name]
    );
    const names = more.map((name) => name.split(/[:@]/)[1]);
    assertEquals(names, ["bullmq", "ioredis", "vega-lite", "vega"]);
    for (const name of Object.keys(own.npm)) {
      assertEquals(bench.npm[name]?.integrity, own.npm[name]?.integrity, name);
    }
  },
);

const SHORT = [
  "--only=dkv",
  "--workloads=put 1,put 64",
  "--seconds=0.2",
  "--keys=1024",
];

needs(CLUSTER_NEEDS, "bench: a run writes results and cleans up", async () => {
  await using dir = await tempDir();
  const read = (file: string) => Deno.readTextFileSync(`${dir.path}/${file}`);
  const readme = "a\n<!-- results -->\nstale\n<!-- end of results -->\nb\n";
  Deno.writeTextFileSync(`${dir.path}/README.md`, readme);
  const out = dir.path.slice(ROOT.length);
  await using run = bench(...SHORT, "--rounds=2", "--out", out);
  const nodes = await nodesOf(run);
  assertEquals(await run.code(), 0, run.output);
  await assertGone(nodes);
  assertStringIncludes(run.output, "Operations per second (median)");
  assertMatch(read("README.md"), /^a\n(?!.*stale).*\| put 64 \|.*-->\nb\n$/s);
  assertStringIncludes(read("chart.svg"), TITLES.dkv);
  const { rows }: Results = JSON.parse(read("results.json"));
  assertEquals(
    rows.map(({ workload, system, error }) => [workload, system, error]),
    [["put 1", "dkv", undefined], ["put 64", "dkv", undefined]],
  );
  for (const { perSecond, p50Ms, p99Ms, maxMs } of rows) {
    for (const numbers of [perSecond, p50Ms, p99Ms, maxMs]) {
      assertEquals(numbers?.map((one) => one! > 0), [true, true]);
    }
  }
});

needs(CLUSTER_NEEDS, "bench: an interrupted run cleans up", async () => {
  await using run = bench(...SHORT, "--rounds=100", "--out=.tmp/never");
  const nodes = await nodesOf(run);
  run.kill("SIGINT");
  assertEquals(await run.code(), 130, run.output);
  await assertGone(nodes);
  await assertRejects(() => Deno.stat(`${ROOT}.tmp/never`));
});

needs(CLUSTER_NEEDS, "bench: stall reports on each kind of work", async () => {
  await using run = bench(
    "stall",
    "--megabytes=1",
    "--keys=1024",
    "--rounds=1",
  );
  assertEquals(await run.code(), 0, run.output);
  assertEquals(run.output.match(/(once|opens) +dkv( +[\d.,]+){6}/g)?.length, 4);
});

needs(CLUSTER_NEEDS, "bench: compaction compares both phases", async () => {
  await using dir = await tempDir();
  const short = ["--keys=1024", "--rounds=1", "--seconds=0.2"];
  const out = dir.path.slice(ROOT.length);
  await using run = bench("compaction", ...short, "--out", out);
  assertEquals(await run.code(), 0, run.output);
  assertEquals(run.output.match(/( +[\d.,]+){3} +at (least|most)/g)?.length, 2);
});

/** Runs the command of the task itself, so that the nodes are children of the returned process. */
function bench(...more: string[]): ClusterTask {
  const { tasks } = JSON.parse(Deno.readTextFileSync(`${ROOT}deno.json`));
  const [command, ...args] = tasks.bench.command.split(" ");
  return new ClusterTask(command, { args: [...args, ...more], cwd: ROOT });
}

/** Waits until a run has started its nodes. Returns their pids and data directories; none without `/proc`. */
async function nodesOf(run: ClusterTask): Promise<string[][]> {
  await run.waitForLine("measurements, about");
  // A separate process may read `/proc`, unlike the tests.
  const code = `
    for (const { name } of Deno.readDirSync("/proc")) {
      try {
        const stat = Deno.readTextFileSync("/proc/" + name + "/stat");
        const after = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
        if (after[1] !== "${run.pid}") continue;
        const words = Deno.readTextFileSync("/proc/" + name + "/cmdline")
          .split("\\0");
        const at = words.indexOf("--data");
        if (at > 0) console.log(name, words[at + 1]);
      } catch {}
    }`;
  const { success, stdout } = await outcomeOf(["eval", "--no-config", code]);
  const found = [...stdout.matchAll(/^(\d+) (.*)$/gm)];
  if (success) assertEquals(found.length, 3, stdout);
  return found.map((match) => match.slice(1));
}

async function assertGone(nodes: readonly string[][]): Promise<void> {
  for (const [pid, dir = ""] of nodes) {
    assertEquals(await usageOf([Number(pid)]), []);
    await assertRejects(() => Deno.stat(dir), Deno.errors.NotFound);
  }
}

function sampleAt(perSecond: number): Sample {
  const p50Ms = 1000 / perSecond;
  return { count: 10, perSecond, p50Ms, p99Ms: 2 * p50Ms, maxMs: 3 * p50Ms };
}
