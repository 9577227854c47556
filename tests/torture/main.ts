/**
 * `deno task torture`: runs real nodes and clients, injects faults, and checks every response for
 * consistency.
 *
 * ```text
 *   --seconds S      approximate duration (300)
 *   --seed N         seed for faults and operations (random; printed at the start)
 *   --history FILE   output file for all records (.tmp/torture-SEED.jsonl)
 *   --nodes N        number of nodes (3 or 5; 4 to 6 with several databases)
 *   --databases      several databases in every round, not only in some
 *   --only A,B       only these kinds of faults; `kill` stands for all kinds of kills
 *   --without A,B    not these kinds of faults, or no loss of power on `ext4` or `xfs`
 *   --go-on          continue after a round with violations
 *   --check FILE     check the records of an earlier run, without running anything
 * ```
 *
 * A run fails if it can't inject a fault that these options leave in (`plan.ts`).
 *
 * The same seed gives the same faults and operations, but not the same timing, because it depends
 * on the scheduler of the system. To analyze a failure, use the recorded history.
 *
 * @module
 */

import { onStop } from "../../cli/signals.ts";
import { Random } from "../sim/random.ts";
import { mayMount } from "../harness/small_disks.ts";
import {
  checkRecords,
  type CheckResult,
  sumOf,
  type Violation,
} from "./checker.ts";
import { DEFAULT } from "./databases.ts";
import { usableFileSystems } from "./disk_images.ts";
import { SEVERAL } from "./keyspaces.ts";
import type { MigrationCounts } from "./migrations.ts";
import { Deck, FAULTS } from "./nemesis.ts";
import { KINDS, Plan } from "./plan.ts";
import type { TortureRecord } from "./record.ts";
import {
  MEMORY_MIB_MAX,
  type RoundOptions,
  type RoundResult,
  runRound,
} from "./round.ts";
import { NEW_SEED, optionsOf } from "../harness/options.ts";
import { linesOf } from "../harness/lines.ts";

const ROUND_SECONDS = 120;
/** The duration of a round without its load: starting, recovering and checking. */
const AROUND_SECONDS = 25;
const LOAD_SECONDS_MIN = 5;
/** A run that takes this much longer than requested is stopped. */
const LATE_SECONDS_MAX = 240;
/** A run may take this much longer for each fault that it must inject. */
const REQUIRED_FAULT_SECONDS = 30;
const CLEAN_MS_MAX = 30_000;
const FLUSH_CHARACTERS = 64 * 1024;

const options = optionsOf({
  seconds: 300,
  seed: NEW_SEED,
  history: "",
  nodes: 0,
  only: "",
  without: "",
  check: "",
  databases: false,
  "go-on": false,
});
const { seconds, seed } = options;
const path = options.history || `.tmp/torture-${seed}.jsonl`;
const plan = planOrExit();
const rounds = Math.max(plan.roundsMin, Math.round(seconds / ROUND_SECONDS));

function planOrExit(): Plan {
  try {
    return new Plan(options);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    console.error(error.message);
    Deno.exit(2);
  }
}

/** Settings of different rounds. With a short log, lagging nodes need snapshots. */
const SETTINGS = [
  { catchUpEntries: 100 },
  {},
  { catchUpEntries: 20, electionTicksMin: 20 },
  { catchUpEntries: 1000, tickMs: 100, heartbeatTicks: 1 },
  { catchUpEntries: 50, tickMs: 30 },
] as const;

/** With many nodes on one machine, longer ticks leave more of the processor to the clients. */
const SETTINGS_SEVERAL = { tickMs: 100, electionTicksMin: 10 } as const;

/** The records that are not in the file yet, as JSON lines. */
let unwritten = "";

function write(record: TortureRecord): void {
  unwritten += `${JSON.stringify(record)}\n`;
  if (unwritten.length > FLUSH_CHARACTERS) flush();
}

function flush(): void {
  Deno.writeTextFileSync(path, unwritten, { append: true });
  unwritten = "";
}

/** Reads a file and yields the records of each round. */
async function* roundsOf(path: string): AsyncGenerator<TortureRecord[]> {
  const { readable } = await Deno.open(path);
  let records: TortureRecord[] = [];
  for await (const line of linesOf(readable, { isCut: true })) {
    const record: TortureRecord = JSON.parse(line);
    if (record.t === "round" && records.length > 1) {
      yield records;
      records = [];
    }
    records.push(record);
  }
  yield records;
}

function countText({ ok, failed, unknown }: CheckResult["counts"]): string {
  return `${ok} ok, ${failed} failed, ${unknown} unknown`;
}

function showViolations(violations: readonly Violation[]): void {
  for (const { check, text, details } of violations) {
    console.error(`  VIOLATION ${check}: ${text}`);
    for (const detail of details) console.error(`    ${detail}`);
  }
}

function row(name: string, value: string | number): void {
  console.log(`  ${name.padEnd(42)} ${value}`);
}

function summarize(results: readonly RoundResult[], passed: boolean): void {
  const total = sumOf(results);
  const max = (name: "longestMs" | "longestUntouchedMs" | "highestMib") =>
    Math.round(Math.max(...results.map((one) => one[name] ?? 0)));
  const sum = (name: "elections" | "snapshots" | "splits" | "jobs") =>
    results.reduce((sum, one) => sum + one[name], 0);
  const migrations = (name: keyof MigrationCounts) =>
    results.reduce((sum, one) => sum + (one.migrations?.[name] ?? 0), 0);
  const faults = results.flatMap(({ faults }) => faults);
  console.log("\ntorture:");
  row("rounds", results.length);
  row("faults", faults.length);
  for (const kind of KINDS) {
    row(`  ${kind}`, faults.filter((one) => one === kind).length);
  }
  row("operations", countText(total.counts));
  row("changes", total.events);
  row("elections, snapshots", `${sum("elections")}, ${sum("snapshots")}`);
  row("completed splits", sum("splits"));
  row("jobs", sum("jobs"));
  row("migrations of all tenants", migrations("ended"));
  for (const name of ["splits", "erases", "crashes"] as const) {
    row(`  ${name} during a migration`, migrations(name));
  }
  row("longest time without acknowledged write", `${max("longestMs")} ms`);
  row("  while a majority had no faults", `${max("longestUntouchedMs")} ms`);
  const memory = max("highestMib") === 0
    ? "unknown on this system"
    : `${max("highestMib")} MiB (limit: ${MEMORY_MIB_MAX})`;
  row("highest memory of a node", memory);
  row("search steps", total.steps);
  row("seed", seed);
  row("history", path);
  row("result", passed ? "passed" : "FAILED");
  if (passed) return;
  console.log(`  to check again: deno task torture -- --check ${path}`);
}

/** Checks the records in a file. Returns true if there are no violations. */
async function checkFile(path: string): Promise<boolean> {
  let [checked, found] = [0, 0];
  for await (const records of roundsOf(path)) {
    const { counts, events, steps, violations } = checkRecords(records);
    console.log(
      `round ${checked++}: ${
        countText(counts)
      }, ${events} changes, ${steps} steps, ${violations.length} violations`,
    );
    showViolations(violations);
    found += violations.length;
  }
  const verdict = found === 0 ? "passed" : "FAILED";
  console.log(`${path}: ${checked} rounds, ${found} violations: ${verdict}`);
  return found === 0;
}

const abort = new AbortController();
/** Disposes of the resources of the current round, once. */
let clean = () => Promise.resolve();

/** Stops and cleans up everything, then exits. */
async function stop(why: string): Promise<void> {
  // Ctrl-C arrives from the terminal, and again from each wrapper.
  if (abort.signal.aborted) return;
  console.error(`torture: ${why}: stopping`);
  abort.abort();
  setTimeout(() => Deno.exit(1), CLEAN_MS_MAX);
  await clean();
  flush();
  Deno.exit(1);
}

/**
 * The zone of each node, in every third round, or in all if `--only` names the loss of a zone. The
 * first zone has the most nodes: 3 + 1 + 1 of five, and 3 + 2 + 1 of six.
 */
function zonesOf(nodes: number, round: number): string[] {
  // The three kinds of storage take turns, too, and each must meet zones.
  const isTurn = round % 3 === (Math.floor(round / 3) + 1) % 3;
  if (nodes < 3 || (!isTurn && !plan.required.includes("lose zone"))) return [];
  const zones = ["a", "b", "c", "a", "a", "b", "c"];
  return Array.from({ length: nodes }, (_, at) => zones[at % zones.length]!)
    .sort();
}

async function playRound(
  own: Pick<
    RoundOptions,
    | "round"
    | "loadMs"
    | "storage"
    | "shortSessions"
    | "random"
    | "deck"
    | "required"
  >,
): Promise<RoundResult> {
  const { round, random } = own;
  // By chance alone, a run could have no splits and no tenants.
  const hasSeveral = random.below(2) === 0 ||
    round === Math.min(1, rounds - 1) || options.databases ||
    FAULTS.database.some((kind) => plan.required.includes(kind));
  const databases = hasSeveral ? SEVERAL : [DEFAULT];
  const nodes = options.nodes ||
    (hasSeveral ? random.between(4, 6) : random.pick([3, 5]));
  const zones = zonesOf(nodes, round);
  const stack = new AsyncDisposableStack();
  let cleaning: Promise<void> | undefined;
  clean = () => cleaning ??= stack.disposeAsync();
  await using _cleaning = { [Symbol.asyncDispose]: clean };
  const result = await runRound({
    ...own,
    nodes,
    zones,
    databases,
    settings: { ...random.pick(SETTINGS), ...hasSeveral && SETTINGS_SEVERAL },
    seed: seed + round,
    isSelected: (kind) => plan.selected.includes(kind),
    onRecord: write,
    stack,
    signal: abort.signal,
  }).finally(flush);
  const { counts, violations, faults, elections, snapshots } = result;
  const disks = own.storage === "directories" ? "" : ` on ${own.storage}`;
  const sessions = own.shortSessions ? ", short sessions" : "";
  const inZones = zones.length > 0 ? ` in the zones ${zones}` : "";
  const longestMs = Math.round(result.longestMs);
  console.log(
    `round ${round}: ${nodes} nodes${inZones}, ${databases}${disks}${sessions}, ${faults.length} faults, ` +
      `${countText(counts)}, ${elections} elections, ${snapshots} snapshots, ` +
      `longest time without acknowledged write ${longestMs} ms, ` +
      `${result.highestMib ?? "?"} MiB, ${violations.length} violations`,
  );
  showViolations(violations);
  if (violations.length > 0) console.error(result.output);
  return result;
}

/** Runs rounds until the time is up. Returns true if the plan is met without violations. */
async function torture(): Promise<boolean> {
  console.log(`torture: ${seconds} s, seed ${seed}, history in ${path}`);
  const obstacles = plan.obstaclesOn({
    mayMount: mayMount(),
    fileSystems: await usableFileSystems(),
  });
  for (const obstacle of obstacles) console.error(obstacle);
  if (obstacles.length > 0) return false;
  Deno.mkdirSync(".tmp", { recursive: true });
  Deno.writeTextFileSync(path, "");
  write({ t: "run", seed, seconds });
  const random = new Random(seed, "torture");
  const deck = new Deck(new Random(seed, "deck"));
  const startMs = performance.now();
  onStop((signal) => void stop(signal));
  let { required } = plan;
  const lateSeconds = LATE_SECONDS_MAX +
    REQUIRED_FAULT_SECONDS * required.length;
  setTimeout(stop, 1000 * (seconds + lateSeconds), "time limit exceeded");
  const results: RoundResult[] = [];
  let passed = true;
  for (let round = 0; round < rounds && (passed || options["go-on"]); round++) {
    const spent = (performance.now() - startMs) / 1000;
    const share = (seconds - spent) / (rounds - round);
    const loadMs = 1000 * Math.max(LOAD_SECONDS_MIN, share - AROUND_SECONDS);
    const shortSessions = round % 2 === 0 ||
      plan.required.includes("outlast sessions");
    const result = await playRound({
      round,
      loadMs,
      storage: plan.storageOf(round, seed),
      required,
      shortSessions,
      random,
      deck,
    });
    results.push(result);
    required = required.filter((kind) => !result.faults.includes(kind));
    passed &&= result.violations.length === 0 && !abort.signal.aborted;
  }
  if (passed && required.length > 0) {
    console.error(`No round could inject: ${required.join(", ")}`);
    passed = false;
  }
  flush();
  summarize(results, passed);
  return passed;
}

Deno.exit(await (options.check ? checkFile(options.check) : torture()) ? 0 : 1);
