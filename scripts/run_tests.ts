/**
 * `deno task test`, `test:integration`, `test:e2e` and `test:interop`: runs `deno test` on the
 * files of one suite, and prints failures, skipped tests and a summary instead of a line for each
 * test.
 *
 *     deno task test                              the ordinary tests
 *     deno task test --times                      also prints the time of every file
 *     deno task test tests/store --filter lease   other arguments go to `deno test`
 *
 * The files of a folder run in batches. If an argument names a file, each file has its own isolate.
 * The files that need the machine to themselves run last, each with a summary of its own.
 *
 * @module
 */

import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { stripVTControlCharacters } from "node:util";
import { quoteForShell } from "../cli/launch/exec.ts";
import { NODE_V8_FLAGS } from "../cli/launch/node_flags.ts";
import { ignoreCtrlZ } from "../cli/launch/suspend.ts";
import {
  createBatchFolder,
  withoutBatch,
  writeBatches,
} from "./test_batches.ts";
import { TestReport } from "./test_report.ts";
import {
  EXCLUSIVE_FILES,
  selectFiles,
  type Suite,
  suiteOf,
} from "./test_suites.ts";
import { TEST_V8_FLAGS } from "./test_v8_flags.ts";

/**
 * How many files run at once on each core. Tests wait for elections, leases and disks: ordinary
 * tests for about half of their time, and the other tests for a quarter. Each of those tests runs
 * several nodes, so more jobs would starve the nodes, and leaders would lose their majority.
 */
const JOBS_PER_CORE: Readonly<Record<Suite, number>> = {
  ordinary: 2,
  integration: 1.5,
  e2e: 1.5,
  interop: 1.5,
};
/** How many files share an isolate at most. */
const BATCH_FILES_MAX: Readonly<Record<Suite, number>> = {
  ordinary: 96,
  integration: 10,
  e2e: 10,
  interop: 1,
};
/** With one job, `deno test` prints its results in a format that `TestReport` doesn't read. */
const JOBS_MIN = 2;
/** How many files get their time printed without `--times`. */
const SLOWEST_SHOWN = 3;
/** `deno test` names a test that has been running for this long. */
const HANG_SECONDS = 240;
const SUMMARY_REGEXP = /^(ok|FAILED) \| /;

function isPath(word: string): boolean {
  return /^(\.\/)?tests(\/|$)/.test(word);
}

/** Passes on all output except the lines of tests that have passed or were skipped. */
async function printOutput(
  output: ReadableStream<Uint8Array>,
  { timesShown }: { timesShown: number },
): Promise<TestReport> {
  const report = new TestReport();
  for await (const line of createInterface({ input: Readable.from(output) })) {
    const text = withoutBatch(stripVTControlCharacters(line));
    showProgress("");
    if (SUMMARY_REGEXP.test(text)) {
      const times = report.timeLines().slice(0, timesShown);
      for (const note of [...times, ...report.skipLines()]) console.log(note);
    }
    if (report.add(text)) console.log(withoutBatch(line));
    else showProgress(`${report.count} tests`);
  }
  return report;
}

function showProgress(text: string): void {
  if (!Deno.stdout.isTerminal()) return;
  Deno.stdout.writeSync(new TextEncoder().encode(`\r\x1b[K${text}`));
}

/**
 * Returns a PATH in which `deno` is the running Deno, for the tests that type the commands of the
 * documents into a shell. Deno's own folder could hide other programs, so `folder` gets a script.
 */
function pathWithOwnDeno(folder: string): string {
  Deno.mkdirSync(folder);
  const script = `#!/bin/sh\nexec ${quoteForShell(Deno.execPath())} "$@"\n`;
  Deno.writeTextFileSync(`${folder}/deno`, script, { mode: 0o755 });
  return `${folder}:${Deno.env.get("PATH")}`;
}

/** Runs the tests, and returns the exit code. */
async function main(suite: Suite, words: readonly string[]): Promise<number> {
  const paths = words.some(isPath) ? words.filter(isPath) : ["tests"];
  const files = selectFiles(suite, paths);
  // Without a file, `deno test` would run the tests of all suites.
  if (files.length === 0) {
    console.error(`There are no ${suite} tests in ${paths.join(", ")}`);
    return 1;
  }
  const interruption = new AbortController();
  for (const signal of ["SIGINT", "SIGTERM"] as const) {
    Deno.addSignalListener(signal, () => interruption.abort());
  }
  const { signal } = interruption;
  const exclusive = files.filter((file) => EXCLUSIVE_FILES.includes(file));
  const runs = [
    files.filter((file) => !exclusive.includes(file)),
    ...exclusive.map((file) => [file]),
  ].filter((run) => run.length > 0);
  let exitCode = 0;
  for (const run of runs) {
    const code = await runTogether(run, { suite, words, signal });
    if (signal.aborted) return code || 1;
    exitCode ||= code;
  }
  if (exitCode !== 0 && runs.length > 1) console.error("Tests failed above");
  return exitCode;
}

interface RunOptions {
  readonly suite: Suite;
  /** The arguments of the task. */
  readonly words: readonly string[];
  /** Interrupts the tests. */
  readonly signal: AbortSignal;
}

/** Runs files in parallel, with one `deno test`, and returns its exit code. */
async function runTogether(
  files: readonly string[],
  { suite, words, signal }: RunOptions,
): Promise<number> {
  const options = words.filter((word) =>
    !isPath(word) && word !== "--" && word !== "--times"
  );
  Deno.mkdirSync(".tmp", { recursive: true });
  const shared = Deno.realPathSync(Deno.makeTempDirSync({ dir: ".tmp" }));
  const folder = createBatchFolder();
  const modules = words.filter(isPath).some(suiteOf)
    ? files
    : writeBatches(files, { folder, filesMax: BATCH_FILES_MAX[suite] });
  const cores = navigator.hardwareConcurrency;
  const jobs = Deno.env.get("DENO_JOBS") ??
    String(Math.max(JOBS_MIN, Math.floor(JOBS_PER_CORE[suite] * cores)));
  const child = new Deno.Command(Deno.execPath(), {
    args: [
      ...["test", "-q", "--parallel", "--no-check", "--lock", "--frozen"],
      ...["--no-prompt", "-P=test", "--preload=./tests/harness/preload.ts"],
      `--v8-flags=${TEST_V8_FLAGS}`,
      ...modules,
      ...options,
    ],
    env: {
      DENO_JOBS: jobs,
      DENO_SLOW_TEST_TIMEOUT: String(HANG_SECONDS),
      // All processes share one code cache, and a process with other flags than the nodes' would
      // replace the cached code of each module that it loads.
      DENO_V8_FLAGS: NODE_V8_FLAGS,
      PATH: pathWithOwnDeno(`${shared}/bin`),
      TESTS_SHARED_DIR: shared,
    },
    stdin: "null",
    stdout: "piped",
    stderr: "piped",
  }).spawn();
  // After SIGINT, `deno test` names the tests that were still running.
  const interrupt = () => child.kill("SIGINT");
  signal.addEventListener("abort", interrupt);
  const errors = new Response(child.stderr).text();
  const timesShown = words.includes("--times") ? Infinity : SLOWEST_SHOWN;
  const report = await printOutput(child.stdout, { timesShown });
  const { code } = await child.status;
  signal.removeEventListener("abort", interrupt);
  // Deno also prints the errors that tests cause on purpose in workers.
  if (code !== 0) console.error(await errors);
  Deno.removeSync(shared, { recursive: true });
  Deno.removeSync(folder, { recursive: true });
  // Options such as `--filter` leave out files on purpose.
  if (code !== 0 || options.length > 0) return code;
  const missed = files.filter((file) => !report.has(file));
  for (const file of missed) console.error(`No test of ${file} has run`);
  return missed.length === 0 ? 0 : 1;
}

ignoreCtrlZ();
// The tasks in deno.json pass the suite.
const [suite, ...words] = Deno.args;
Deno.exit(await main(suite as Suite, words));
