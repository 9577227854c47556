/**
 * `deno task test` and `test:slow`: runs `deno test`, and prints its failures and a summary instead
 * of a line for each test.
 *
 *     deno task test                              all tests but the slow ones
 *     deno task test tests/store --filter lease   arguments go to `deno test`
 *
 * @module
 */

import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { stripVTControlCharacters } from "node:util";

const SLOW = "**/*_slow_test.ts";
/**
 * Tests wait for elections, leases and disks: ordinary tests for about half of their time, and slow
 * tests for a quarter. Each slow test runs several nodes: more jobs would starve the nodes, and
 * leaders would lose their majority.
 */
const JOBS_PER_CORE = Deno.args[0] === "slow" ? 1.5 : 2;
const SLOWEST_SHOWN = 3;
/** `deno test` names a test that has been running for this long. */
const HANG_SECONDS = 240;
/** `./tests/a_test.ts => name ... step ... ok (1m5s)` */
const RESULT_REGEXP =
  /^\.\/(\S+) => (.*) \.\.\. (ok|ignored|FAILED|cancelled)\b.*?(?:\((?:(\d+)m)?(\d+)s\))?$/;
const SUMMARY_REGEXP = /^(ok|FAILED) \| /;

/** The arguments of `deno test`. A file that is named runs even if it belongs to the other task. */
function argumentsOf([kind, ...words]: readonly string[]): string[] {
  const args = words.filter((word) => word !== "--");
  const isPath = (word: string) => /^(\.\/)?tests(\/|$)/.test(word);
  const paths = args.some(isPath) ? args.filter(isPath) : ["tests"];
  const isFile = (path: string) => path.endsWith(".ts");
  const slow = paths.filter((path) => !isFile(path)).map((folder) =>
    `${folder.replace(/\/$/, "")}/${SLOW}`
  );
  const selection = kind === "slow"
    ? [...paths.filter(isFile), ...slow]
    : [...paths, ...slow.map((pattern) => `--ignore=${pattern}`)];
  return [
    ...["test", "-q", "--parallel", "--no-check", "--lock", "--frozen"],
    ...["--no-prompt", "-P=test", "--preload=./tests/harness/preload.ts"],
    ...selection,
    ...args.filter((word) => !isPath(word)),
  ];
}

/** Passes on all output except the lines of tests that have passed or were ignored. */
async function report(output: ReadableStream<Uint8Array>): Promise<void> {
  const secondsByFile = new Map<string, number>();
  const ignored = new Set<string>();
  let count = 0;
  for await (const line of createInterface({ input: Readable.from(output) })) {
    const text = stripVTControlCharacters(line);
    const [, file, name = "", outcome, minutes = 0, seconds = 0] =
      text.match(RESULT_REGEXP) ?? [];
    showProgress("");
    if (SUMMARY_REGEXP.test(text)) printNotes({ secondsByFile, ignored });
    if (outcome === "ignored") {
      ignored.add(name.match(/\(ignored: (.*)\)/)?.[1] ?? name);
    } else if (outcome !== "ok") console.log(line);
    // The time of a test includes its steps.
    if (file === undefined || name.includes(" ... ")) continue;
    const before = secondsByFile.get(file) ?? 0;
    secondsByFile.set(file, before + 60 * Number(minutes) + Number(seconds));
    showProgress(`${++count} tests, ${file}`);
  }
}

function showProgress(text: string): void {
  if (!Deno.stdout.isTerminal()) return;
  Deno.stdout.writeSync(new TextEncoder().encode(`\r\x1b[K${text}`));
}

function printNotes(
  { secondsByFile, ignored }: {
    secondsByFile: ReadonlyMap<string, number>;
    ignored: ReadonlySet<string>;
  },
): void {
  for (const reason of ignored) console.log(`ignored: ${reason}`);
  const slowest = [...secondsByFile].sort(([, a], [, b]) => b - a).slice(
    0,
    SLOWEST_SHOWN,
  );
  for (const [file, seconds] of slowest) {
    if (seconds > 0) console.log(`slowest: ${file}, ${seconds} s`);
  }
}

async function main(): Promise<number> {
  Deno.mkdirSync(".tmp", { recursive: true });
  const shared = Deno.realPathSync(Deno.makeTempDirSync({ dir: ".tmp" }));
  const jobs = Deno.env.get("DENO_JOBS") ??
    String(Math.floor(JOBS_PER_CORE * navigator.hardwareConcurrency));
  const child = new Deno.Command("deno", {
    args: argumentsOf(Deno.args),
    env: {
      DENO_JOBS: jobs,
      DENO_SLOW_TEST_TIMEOUT: String(HANG_SECONDS),
      TESTS_SHARED_DIR: shared,
    },
    stdin: "null",
    stdout: "piped",
    stderr: "piped",
  }).spawn();
  // After SIGINT, `deno test` names the tests that were still running.
  for (const signal of ["SIGINT", "SIGTERM"] as const) {
    Deno.addSignalListener(signal, () => child.kill("SIGINT"));
  }
  const errors = new Response(child.stderr).text();
  await report(child.stdout);
  const { code } = await child.status;
  // Deno also prints the errors that tests cause on purpose in workers.
  if (code !== 0) console.error(await errors);
  Deno.removeSync(shared, { recursive: true });
  return code;
}

Deno.exit(await main());
