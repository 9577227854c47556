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
 *   --only A,B       only these kinds of faults
 *   --go-on          continue after a round with violations
 *   --check FILE     check the records of an earlier run, without running anything
 * ```
 *
 * The same seed gives the same faults and operations, but not the same timing, because it depends
 * on the scheduler of the system. To analyze a failure, use the recorded history.
 *
 * @module
 */

import { parseArgs } from "@std/cli/parse-args";
import { onStop, taskArgs } from "../../cli/launch/launcher.ts";
import { Random } from "../sim/random.ts";
import { mayMount } from "../harness/small_disks.ts";
import { checkRecords, type CheckResult, type Violation } from "./checker.ts";
import { DEFAULT } from "./databases.ts";
import { SEVERAL } from "./keyspaces.ts";
import { Deck, type FaultKind, FAULTS } from "./nemesis.ts";
import type { TortureRecord } from "./record.ts";
import { MEMORY_MIB_MAX, type RoundResult, runRound } from "./round.ts";

const SECONDS = 300;
const ROUND_SECONDS = 120;
/** The duration of a round without its load: starting, recovering and checking. */
const AROUND_SECONDS = 25;
const LOAD_SECONDS_MIN = 5;
/** A run that takes this much longer than requested is stopped. */
const LATE_SECONDS_MAX = 240;
const CLEAN_MS_MAX = 30_000;
const FLUSH_CHARACTERS = 64 * 1024;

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

/** Writes all records to a file, as JSON lines. */
class HistoryFile implements Disposable {
  readonly #file: Deno.FsFile;
  #text = "";

  constructor(path: string) {
    this.#file = Deno.openSync(path, {
      create: true,
      truncate: true,
      write: true,
    });
  }

  write(record: TortureRecord): void {
    this.#text += `${JSON.stringify(record)}\n`;
    if (this.#text.length > FLUSH_CHARACTERS) this.flush();
  }

  flush(): void {
    let bytes = new TextEncoder().encode(this.#text);
    while (bytes.length > 0) {
      bytes = bytes.subarray(this.#file.writeSync(bytes));
    }
    this.#text = "";
  }

  [Symbol.dispose](): void {
    this.flush();
    this.#file.close();
  }
}

/** Reads a file and yields the records of each round. */
async function* roundsOf(path: string): AsyncGenerator<TortureRecord[]> {
  using file = await Deno.open(path);
  let records: TortureRecord[] = [];
  let rest = "";
  for await (const text of file.readable.pipeThrough(new TextDecoderStream())) {
    const lines = `${rest}${text}`.split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) {
      const record = JSON.parse(line) as TortureRecord;
      if (record.t === "round" && records.length > 1) {
        yield records;
        records = [];
      }
      records.push(record);
    }
  }
  yield records;
}

/** The totals of all rounds. */
class Totals {
  readonly faults = new Map<string, number>();
  readonly counts = { ok: 0, failed: 0, unknown: 0 };
  rounds = 0;
  violations = 0;
  steps = 0;
  events = 0;
  elections = 0;
  snapshots = 0;
  longestMs = 0;
  longestUntouchedMs = 0;
  highestMib: number | null = null;

  add(checkResult: CheckResult): void {
    this.rounds++;
    this.steps += checkResult.steps;
    this.events += checkResult.events;
    this.violations += checkResult.violations.length;
    for (const name of ["ok", "failed", "unknown"] as const) {
      this.counts[name] += checkResult.counts[name];
    }
  }

  addRound(result: RoundResult): void {
    this.add(result.checkResult);
    for (const [kind, count] of result.faults) {
      this.faults.set(kind, (this.faults.get(kind) ?? 0) + count);
    }
    this.elections += result.elections;
    this.snapshots += result.snapshots;
    this.longestMs = Math.max(this.longestMs, result.longestMs);
    this.longestUntouchedMs = Math.max(
      this.longestUntouchedMs,
      result.longestUntouchedMs,
    );
    if (result.highestMib !== null) {
      this.highestMib = Math.max(this.highestMib ?? 0, result.highestMib);
    }
  }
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

function summarize(
  totals: Totals,
  { verdict, seed, path }: { verdict: string; seed: number; path: string },
): void {
  console.log("\ntorture:");
  row("rounds", totals.rounds);
  const faults = [...totals.faults.values()].reduce((sum, n) => sum + n, 0);
  row("faults", faults);
  for (const kind of Object.values(FAULTS).flat()) {
    row(`  ${kind}`, totals.faults.get(kind) ?? 0);
  }
  row("operations", countText(totals.counts));
  row("changes", totals.events);
  row("elections, snapshots", `${totals.elections}, ${totals.snapshots}`);
  row("longest time without acknowledged write", `${ms(totals.longestMs)} ms`);
  row(
    "  while a majority had no faults",
    `${ms(totals.longestUntouchedMs)} ms`,
  );
  const memory = totals.highestMib === null
    ? "unknown on this system"
    : `${totals.highestMib} MiB (limit: ${MEMORY_MIB_MAX})`;
  row("highest memory of a node", memory);
  row("search steps", totals.steps);
  row("seed", seed);
  row("history", path);
  row("result", verdict);
}

function ms(value: number): number {
  return Math.round(value);
}

/** Checks the records in a file. Returns true if there are no violations. */
async function checkFile(path: string): Promise<boolean> {
  const totals = new Totals();
  for await (const records of roundsOf(path)) {
    const checkResult = checkRecords(records);
    totals.add(checkResult);
    const found = records.find((record) => record.t === "round");
    console.log(
      `round ${found?.round ?? "?"}: ${countText(checkResult.counts)}, ` +
        `${checkResult.events} changes, ${checkResult.steps} steps, ` +
        `${checkResult.violations.length} violations`,
    );
    showViolations(checkResult.violations);
  }
  const { violations, rounds } = totals;
  console.log(
    `${path}: ${rounds} rounds, ${violations} violations: ${
      violations === 0 ? "passed" : "FAILED"
    }`,
  );
  return violations === 0;
}

interface Plan {
  readonly seconds: number;
  readonly seed: number;
  readonly path: string;
  readonly nodes: number | null;
  readonly only: readonly string[];
  readonly databases: boolean;
  readonly goOn: boolean;
}

/** Parses the value of an option, or exits with an error. */
function wholeNumber(name: string, text: string): number {
  const value = Number(text);
  if (Number.isInteger(value) && value > 0) return value;
  console.error(`--${name} must be a positive integer, not ${text}`);
  Deno.exit(2);
}

function planOf(
  options:
    & {
      readonly [name in "seed" | "seconds" | "history" | "nodes" | "only"]?:
        | string
        | undefined;
    }
    & { readonly "go-on": boolean; readonly databases: boolean },
): Plan {
  const seed = wholeNumber(
    "seed",
    options.seed ?? String(1 + Date.now() % 1_000_000),
  );
  const only = (options.only ?? "").split(",").filter((kind) => kind !== "");
  const known: readonly string[] = Object.values(FAULTS).flat();
  for (const kind of only) {
    if (known.includes(kind)) continue;
    console.error(`Unknown fault "${kind}". Available: ${known.join(", ")}`);
    Deno.exit(2);
  }
  const { nodes } = options;
  return {
    seed,
    seconds: wholeNumber("seconds", options.seconds ?? String(SECONDS)),
    path: options.history ?? `.tmp/torture-${seed}.jsonl`,
    nodes: nodes === undefined ? null : wholeNumber("nodes", nodes),
    only,
    databases: options.databases,
    goOn: options["go-on"],
  };
}

/** Runs rounds until the time is up. */
class Torture {
  readonly #plan: Plan;
  readonly #totals = new Totals();
  readonly #abort = new AbortController();
  /** The resources of the current round. */
  #stack = new AsyncDisposableStack();
  #cleaning: Promise<void> | null = null;
  #file: HistoryFile | null = null;
  #stopped = false;

  constructor(plan: Plan) {
    this.#plan = plan;
  }

  /** Stops and cleans up everything, then exits. */
  async stop(why: string): Promise<never> {
    // Ctrl-C arrives from the terminal, and again from each wrapper.
    if (this.#stopped) await new Promise(() => {});
    this.#stopped = true;
    console.error(`torture: ${why}: stopping`);
    this.#abort.abort();
    setTimeout(() => Deno.exit(1), CLEAN_MS_MAX);
    await this.#clean();
    this.#file?.flush();
    Deno.exit(1);
  }

  /** Disposes of the resources of the current round, once. */
  #clean(): Promise<void> {
    return this.#cleaning ??= this.#stack.disposeAsync();
  }

  async run(): Promise<boolean> {
    const { seed, seconds, path } = this.#plan;
    const mounts = mayMount();
    console.log(`torture: ${seconds} s, seed ${seed}, history in ${path}`);
    if (!mounts) {
      console.log("  without full disks: no permission to mount file systems");
    }
    Deno.mkdirSync(".tmp", { recursive: true });
    using file = new HistoryFile(path);
    this.#file = file;
    file.write({ t: "run", seed, seconds });
    const random = new Random(seed, "torture");
    const deck = new Deck(new Random(seed, "deck"));
    const rounds = Math.max(1, Math.round(seconds / ROUND_SECONDS));
    const startMs = performance.now();
    const late = setTimeout(
      () => this.stop("time limit exceeded"),
      1000 * (seconds + LATE_SECONDS_MAX),
    );
    for (let round = 0; round < rounds; round++) {
      const spent = (performance.now() - startMs) / 1000;
      const share = (seconds - spent) / (rounds - round);
      const loadMs = 1000 * Math.max(LOAD_SECONDS_MIN, share - AROUND_SECONDS);
      await this.#round({ round, loadMs, mounts, random, deck, file });
      if (this.#totals.violations > 0 && !this.#plan.goOn) break;
    }
    clearTimeout(late);
    return this.#verdict();
  }

  async #round(
    { round, loadMs, mounts, random, deck, file }: {
      round: number;
      loadMs: number;
      mounts: boolean;
      random: Random;
      deck: Deck;
      file: HistoryFile;
    },
  ): Promise<void> {
    const { seed, only } = this.#plan;
    const hasSeveral = random.below(2) === 0 || this.#plan.databases;
    const databases = hasSeveral ? SEVERAL : [DEFAULT];
    const nodes = this.#plan.nodes ??
      (hasSeveral ? random.between(4, 6) : random.pick([3, 5]));
    // Small disks are in memory, where a sync takes no time, so most rounds use the real disk.
    const smallDisks = mounts && round % 3 === 1;
    this.#stack = new AsyncDisposableStack();
    this.#cleaning = null;
    await using _cleaning = { [Symbol.asyncDispose]: () => this.#clean() };
    const result = await runRound({
      round,
      nodes,
      databases,
      settings: {
        ...random.pick(SETTINGS),
        ...hasSeveral && SETTINGS_SEVERAL,
      },
      smallDisks,
      loadMs,
      seed: seed + round,
      random,
      deck,
      isSelected: (kind: FaultKind) => only.length === 0 || only.includes(kind),
      onRecord: (record) => file.write(record),
      stack: this.#stack,
      signal: this.#abort.signal,
    });
    file.flush();
    this.#totals.addRound(result);
    const { counts, violations } = result.checkResult;
    const faults = [...result.faults.values()].reduce((sum, n) => sum + n, 0);
    console.log(
      `round ${round}: ${nodes} nodes, ${databases}${
        smallDisks ? " on small disks" : ""
      }, ` +
        `${faults} faults, ${
          countText(counts)
        }, ${result.elections} elections, ` +
        `${result.snapshots} snapshots, longest time without acknowledged write ${
          ms(result.longestMs)
        } ms` +
        `, ${result.highestMib ?? "?"} MiB, ${violations.length} violations`,
    );
    showViolations(violations);
    if (violations.length > 0) console.error(result.output);
  }

  #verdict(): boolean {
    const { seed, path } = this.#plan;
    const passed = this.#totals.violations === 0 && !this.#stopped;
    const verdict = passed ? "passed" : "FAILED";
    summarize(this.#totals, { verdict, seed, path });
    if (!passed) {
      console.log(`  to check again: deno task torture -- --check ${path}`);
    }
    return passed;
  }
}

async function main(): Promise<boolean> {
  const options = parseArgs([...taskArgs(Deno.args)], {
    string: ["seconds", "seed", "history", "nodes", "only", "check"],
    boolean: ["databases", "go-on"],
  });
  if (options.check !== undefined) return await checkFile(options.check);
  const torture = new Torture(planOf(options));
  onStop((signal) => void torture.stop(signal));
  return await torture.run();
}

Deno.exit(await main() ? 0 : 1);
