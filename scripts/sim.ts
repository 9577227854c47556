/**
 * `deno task sim`: the long tests that need no real nodes. `tests/README.md` describes them.
 *
 * @module
 */

import { parseArgs } from "@std/cli/parse-args";
import {
  largeCluster,
  SCENARIOS as LOADS,
} from "../tests/balance/scenarios.ts";
import {
  ALLOWED_MAX,
  KINDS,
  type Scenario,
  SCENARIOS,
} from "../tests/explore/scenarios.ts";
import { Search } from "../tests/explore/search.ts";
import { traceText } from "../tests/explore/trace.ts";
import { fuzz } from "../tests/base/http2/fuzz.ts";
import { FAULTS, type PlanChanges } from "../tests/sim/plan.ts";
import {
  commandFor,
  Interruption,
  type Outcome,
  runSeed,
  shorten,
} from "../tests/sim/run.ts";
import { runMutants } from "./mutants.ts";

const USAGE = `deno task sim             simulates clusters with faults
  --seed N                the first seed; default: random
  --seeds N               the number of seeds; default: 1 with --seed, otherwise unlimited
  --seconds N             stop after this time; default: 60, unlimited with --seeds
  --failures N            stop after this many failing seeds; default: 1
  --trace N               for a failing run, print the last events; default: 60
  --only A,B              these kinds of faults in every run, and no others
  --without A,B           leave out these kinds of faults
  --no-noise              no lost, duplicated or reordered messages
  --groups N              the number of Raft groups, including default
  --clients N             the number of clients of each group
  --queues                the clients use a queue, and nothing else
  --indexes               the clients create, drop and query indexes, and write their records
  --splits                an operator splits the shards of one database
  --watches N             the number of watches of each group
  --held-hours N          copies of writes arrive after the clients have been idle for so long
  --safety-ms N           the length of the phase with faults
  --no-shorten            don't look for a shorter run that fails

deno task sim explore     visits every state of the Raft core within some bounds
  --scenario A,B          only these scenarios of tests/explore/scenarios.ts
  --depth N               at most N events in a run; default: unlimited
  --states N              stop a scenario after N states; default: 100 million
  --allow K=N,L=M         how often these kinds of events may happen, instead of the scenario's limits

deno task sim mutants     introduces defects, and prints how soon the simulator detects them
  NAME …                  only these
  --seeds N               give up after N seeds; default: 1000
  --explore               the exhaustive search instead, with the mutants of the Raft core

deno task sim balance     runs the balancer on a model of a large cluster
  --seed N                default: random
  --nodes N               default: 100
  --groups N              default: 10000
  --seconds N             stop after this time, between two rows; default: 600

deno task sim fuzz        sends random bytes to the HTTP/2 implementation
  --seed N                default: random
  --bytes N               default: 100 million`;

const args: { _: unknown[]; [option: string]: unknown } = parseArgs(
  Deno.args.filter((arg) => arg !== "--"),
  {
    boolean: [
      "explore",
      "help",
      "indexes",
      "no-noise",
      "no-shorten",
      "queues",
      "splits",
    ],
  },
);
const [command = "seeds", ...names] = args._.map(String);
const seed = integer("seed") ?? Math.floor(Math.random() * 2 ** 30);
const startMs = performance.now();

function fail(message: string): never {
  console.error(message);
  Deno.exit(2);
}

function integer(option: string): number | undefined {
  const value = args[option];
  if (value === undefined) return undefined;
  if (/^\d+$/.test(String(value))) return Number(value);
  fail(`--${option} must be an integer, not ${value}`);
}

function oneOf<T extends string>(name: string, known: readonly T[]): T {
  return known.find((one) => one === name) ??
    fail(`Expected one of ${known.join(", ")}, not ${name}`);
}

function list<T extends string>(option: string, known: readonly T[]) {
  if (args[option] === undefined) return undefined;
  return String(args[option]).split(",").map((name) => oneOf(name, known));
}

function secondsSince(ms: number): number {
  return Math.round((performance.now() - ms) / 100) / 10;
}

async function simulate(): Promise<void> {
  const seeds = integer("seeds") ?? ("seed" in args ? 1 : Infinity);
  const seconds = integer("seconds") ?? (seeds === Infinity ? 60 : Infinity);
  const changes: PlanChanges = {
    only: list("only", FAULTS),
    without: list("without", FAULTS),
    isQuiet: Boolean(args["no-noise"]),
    hasQueues: args["queues"] ? true : undefined,
    hasIndexes: args["indexes"] ? true : undefined,
    hasSplits: args["splits"] ? true : undefined,
    groups: integer("groups"),
    clients: integer("clients"),
    watches: integer("watches"),
    safetyMs: integer("safety-ms"),
    heldHours: integer("held-hours"),
  };
  const totals = new Map<string, number>();
  let [runs, failures, simulatedMs] = [0, 0, 0];
  console.log(`first seed: ${seed}`);
  const isTimeUp = () => secondsSince(startMs) >= seconds;
  while (runs < seeds && !isTimeUp()) {
    // A single seed with many groups can take longer than the whole limit.
    const outcome = await runSeed(seed + runs, changes, isTimeUp);
    if (outcome.error instanceof Interruption) {
      console.log(`unfinished: ${commandFor(outcome.seed, changes)}`);
      break;
    }
    runs++;
    simulatedMs += outcome.simulatedMs;
    for (const [name, count] of outcome.counts) {
      totals.set(name, (totals.get(name) ?? 0) + count);
    }
    if (outcome.error === null) continue;
    await report(outcome, changes);
    Deno.exitCode = 1;
    if (++failures >= (integer("failures") ?? 1)) break;
  }
  if (runs === 0) Deno.exitCode = 1; // A run without a finished seed has proved nothing.
  const hours = (simulatedMs / 3_600_000).toFixed(2);
  const time = `${hours} simulated hours in ${secondsSince(startMs)} s`;
  console.log(`\n${runs} seeds, ${failures} failures, ${time}`);
  console.log([...totals].map((pair) => pair.join(" ")).sort().join(", "));
}

async function report(outcome: Outcome, changes: PlanChanges): Promise<void> {
  const { seed, error, simulatedMs: ms } = outcome;
  console.log(`\nseed ${seed} fails after ${ms} ms: ${error?.message}`);
  if (error?.name !== "Violation") console.log(error?.stack);
  console.log(`again:   ${commandFor(seed, changes)}`);
  if (!args["no-shorten"]) {
    const shorter = await shorten(outcome, changes);
    outcome = await runSeed(seed, shorter);
    console.log(`shorter: ${commandFor(seed, shorter)}`);
    console.log(`         ${outcome.error?.message}`);
  }
  for (const line of outcome.trace(integer("trace") ?? 60)) console.log(line);
}

function explore(): void {
  const wanted = list("scenario", SCENARIOS.map(({ name }) => name));
  const depth = integer("depth") ?? Infinity;
  const states = integer("states") ?? 100_000_000;
  let total = 0;
  for (const scenario of SCENARIOS) {
    if (wanted?.includes(scenario.name) === false) continue;
    const allowed = "allow" in args ? parseAllowed() : scenario.allowed;
    const bounds = Object.entries(allowed).map(([kind, n]) => `${n} ${kind}`);
    console.log(`${scenario.name}: ${scenario.what} (${bounds.join(", ")})`);
    const search = new Search({ ...scenario, allowed });
    const beganMs = performance.now();
    const result = search.run({ depth, states });
    total += result.states;
    if (result.violation !== null) {
      const events = result.violation.trace.length;
      console.log(`${total} states until a violation after ${events} events:`);
      console.log(traceText(result.violation, search.steps));
      Deno.exit(1);
    }
    const end = result.isComplete ? "complete" : "not complete";
    const committed = Math.round(100 * result.committed / result.states);
    console.log(
      `  ${result.states} states (${committed} % with new commits), ${result.depth} events, ${end}, ` +
        `${secondsSince(beganMs)} s\n` +
        `  ${result.replicaStates} states of replicas, ${result.coreRuns} runs of the core`,
    );
  }
  console.log(`${total} states in ${secondsSince(startMs)} s, no violation`);
}

/** Parses `--allow timeout=2,crash=1`. */
function parseAllowed(): Scenario["allowed"] {
  const pairs = String(args["allow"]).split(",").map((pair) => pair.split("="));
  return Object.fromEntries(
    pairs.map(([kind = "", count = ""]) =>
      /^\d+$/.test(count) && Number(count) <= ALLOWED_MAX
        ? [oneOf(kind, KINDS), Number(count)]
        : fail(`${kind} can be allowed up to ${ALLOWED_MAX} times`)
    ),
  );
}

function balance(): void {
  const nodes = integer("nodes") ?? 100;
  const groups = integer("groups") ?? 10_000;
  console.log(`seed ${seed}, ${nodes} nodes, ${groups} groups\n`);
  const cluster = largeCluster({ seed, nodes, groups });
  const widths = [9, 10, 11, 9, 10, 15, 14];
  const print = (name: string, cells: readonly string[]) => {
    const padded = cells.map((cell, at) => cell.padStart(widths[at]!));
    console.log(name.padEnd(30) + padded.join(""));
  };
  const minutes = (ms: number | null) =>
    ms === null ? "-" : `${(ms / 60_000).toFixed(1)} min`;
  const columns = ["even", "settled", "transfers", "copies", "copied"];
  print("", [...columns, "load max/mean", "CPU per call"]);
  for (const { name, run } of LOADS) {
    if (secondsSince(startMs) > (integer("seconds") ?? 600)) break;
    const row = run(cluster);
    print(name, [
      minutes(row.evenMs),
      minutes(row.settledMs),
      String(row.transfers),
      String(row.copies),
      `${(row.copiedBytes / 1e9).toFixed(0)} GB`,
      `${row.spreadBefore.toFixed(2)} → ${row.spreadAfter.toFixed(2)}`,
      `${row.callMs.median.toFixed(0)}, ${row.callMs.max.toFixed(0)} ms`,
    ]);
  }
}

function fuzzHttp2(): void {
  const bytes = integer("bytes") ?? 100_000_000;
  console.log(`fuzz: ${bytes} bytes, seed ${seed}`);
  const result = fuzz({ bytes, seed });
  const mib = Math.round(Deno.memoryUsage().rss / 2 ** 20);
  console.log(
    `ok: ${result.bytes} bytes in ${result.sessions} sessions, ` +
      `${result.failures} of which failed; ${secondsSince(startMs)} s, ` +
      `slowest call ${Math.ceil(result.slowestMs)} ms, memory ${mib} MiB`,
  );
}

if (args["help"]) console.log(USAGE);
else if (command === "seeds") await simulate();
else if (command === "explore") explore();
else if (command === "balance") balance();
else if (command === "fuzz") fuzzHttp2();
else if (command === "mutants") {
  const seeds = integer("seeds") ?? 1000;
  await runMutants(names, { seeds, isSearch: Boolean(args["explore"]) });
} else fail(USAGE);
