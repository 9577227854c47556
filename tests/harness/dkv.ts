/**
 * Runs the `dkv` command: in the process of the test, or as a process with the permissions of
 * `deno task dkv`, in a pipe, in a terminal or in a shell.
 *
 * @module
 */

import { assert } from "@std/assert";
import { existsSync } from "node:fs";
import { NODE_V8_FLAGS } from "../../cli/launch/node_flags.ts";
import type { TestCluster } from "./cluster.ts";
import { runInProcess } from "./in_process.ts";
import { CLUSTER_NEEDS, has, needs, ROOT } from "./needs.ts";
import { outcomeOf, rawOutcomeOf, spawn } from "./outcome.ts";

export { ROOT };

/** The output and exit code of a process. */
export interface Result {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

/** Options of {@linkcode run}. */
export interface RunOptions {
  /** Standard input. Default: empty. */
  readonly input?: string | Uint8Array;
  /** A permission set of `deno.json`. Default: dkv. */
  readonly permissions?: string;
  /** Addresses it may connect to, besides the addresses in the permission set. */
  readonly net?: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  /** The absolute path of another checkout, whose command to run. Not with `inProcess`. */
  readonly checkout?: string | undefined;
  /**
   * Run it in the process of the test, which is much cheaper, but ignores `permissions` and `net`.
   */
  readonly inProcess?: boolean;
}

/** The arguments with which `deno` runs the command. */
export function denoArgs(
  args: readonly string[],
  { permissions = "dkv", net = [], checkout }: RunOptions = {},
): string[] {
  const root = checkout === undefined ? ROOT : `${checkout}/`;
  return [
    "run",
    "-q",
    `--config=${root}deno.json`,
    `--lock=${root}deno.lock`,
    "--frozen",
    "--no-prompt",
    "--cached-only",
    // Nodes and commands share one code cache, and V8 discards code that was compiled with other
    // flags.
    `--v8-flags=${NODE_V8_FLAGS}`,
    `-P=${permissions}`,
    ...net.length > 0 ? [`--allow-net=${net.join(",")}`] : [],
    `${root}cli/main.ts`,
    ...args,
  ];
}

/** Starts the command. */
export function start(
  args: readonly string[],
  options: RunOptions = {},
): Deno.ChildProcess {
  return spawn(denoArgs(args, options), options);
}

/** Runs the command to its end. Fails the test if it prints a stack trace. */
export async function run(
  args: readonly string[],
  options: RunOptions = {},
): Promise<Result> {
  const { code, out, err } = await runRaw(args, options);
  return { code, out: new TextDecoder().decode(out), err };
}

/** Like {@linkcode run}, in the process of the test. */
export function runHere(
  args: readonly string[],
  options: RunOptions = {},
): Promise<Result> {
  return run(args, { ...options, inProcess: true });
}

/** Like {@linkcode run}, with the output as bytes. */
export async function runRaw(
  args: readonly string[],
  options: RunOptions = {},
): Promise<{ code: number; out: Uint8Array; err: string }> {
  const { code, stdout, stderr } = options.inProcess
    ? await runInProcess(args, options)
    : await rawOutcomeOf(denoArgs(args, options), options);
  const err = new TextDecoder().decode(stderr);
  assert(!/^\s+at /m.test(err), `a stack trace:\n${err}`);
  return { code, out: stdout, err };
}

/**
 * Commands that write files or run programs. Only a process shows that they keep the permissions
 * for that.
 */
const PROCESS_COMMANDS =
  /^(backup|restore|export|import|lock|elect|certs|bench)$/;

/** Runs the command on a cluster, if possible in the process of the test. */
export function runOn(
  cluster: TestCluster,
  ...args: string[]
): Promise<Result> {
  const inProcess = !PROCESS_COMMANDS.test(args[0] ?? "");
  return run(args, { env: endpoints(cluster), inProcess });
}

/** The environment variables with which a command connects to a cluster. */
export function endpoints(cluster: TestCluster): Record<string, string> {
  return { DKV_ENDPOINTS: cluster.addresses.join(",") };
}

/** Reads the output of a running process. */
export class OutputReader {
  /** Everything read so far. */
  text = "";
  readonly #reader: ReadableStreamDefaultReader<string>;

  constructor(stream: ReadableStream<Uint8Array<ArrayBuffer>>) {
    this.#reader = stream.pipeThrough(new TextDecoderStream()).getReader();
  }

  /** Reads until the output matches. */
  async until(wanted: RegExp): Promise<void> {
    while (!wanted.test(this.text)) {
      const { value, done } = await this.#reader.read();
      assert(!done, `the output ended without ${wanted}: ${this.text}`);
      this.text += value;
    }
  }

  /** Reads to the end. Returns everything, from the beginning. */
  async rest(): Promise<string> {
    for (;;) {
      const { value, done } = await this.#reader.read();
      if (done) return this.text;
      this.text += value;
    }
  }
}

/**
 * Registers a test that needs a terminal, which it gets from `script` of util-linux.
 *
 * @param options `program` is another program that the test needs.
 */
export function terminalTest(
  name: string,
  fn: () => Promise<void>,
  { program }: { program?: string } = {},
): void {
  const wanted = [...CLUSTER_NEEDS, "script"] as const;
  const absent = has(wanted) ? absentOf(program) : null;
  if (absent === null) return needs(wanted, name, fn);
  Deno.test.ignore(`${name} (ignored: ${absent} is not installed)`, fn);
}

/** The program that is not installed; null if all are. */
function absentOf(program: string | undefined): string | null {
  const script = "script of util-linux";
  try {
    const { stdout } = new Deno.Command("script", { args: ["--version"] })
      .outputSync();
    if (!new TextDecoder().decode(stdout).includes("util-linux")) return script;
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) return script;
    throw error;
  }
  if (program === undefined) return null;
  const { success } = new Deno.Command("script", {
    args: ["-qec", `command -v ${program}`, "/dev/null"],
    stdin: "null",
  }).outputSync();
  return success ? null : program;
}

/**
 * Runs a shell command in a terminal. `screen` is everything that the terminal received.
 *
 * A test should open one terminal at a time. Each terminal is a session, and Linux shares the CPU
 * equally among sessions (autogroup in sched(7)). So seven busy terminals would leave an eighth of
 * the CPU to the nodes of all other tests.
 */
export async function inTerminal(
  line: string,
  env: Readonly<Record<string, string>> = {},
): Promise<{ code: number; screen: string }> {
  // -e: `script` exits with the exit code of the command.
  const { code, stdout } = await outcomeOf(["-qec", line, "/dev/null"], {
    command: "script",
    env: { TERM: "xterm", ...env },
  });
  return { code, screen: stdout.replaceAll("\r\n", "\n") };
}

/** Like {@linkcode inTerminal}, but the test can type while the command runs. */
export class Terminal {
  readonly screen: OutputReader;
  readonly #child: Deno.ChildProcess;
  readonly #keys: WritableStreamDefaultWriter<Uint8Array<ArrayBuffer>>;

  constructor(line: string, env: Readonly<Record<string, string>> = {}) {
    this.#child = new Deno.Command("script", {
      args: ["-qec", line, "/dev/null"],
      env: { TERM: "xterm", ...env },
      stdin: "piped",
      stdout: "piped",
      stderr: "null",
    }).spawn();
    this.screen = new OutputReader(this.#child.stdout);
    this.#keys = this.#child.stdin.getWriter();
  }

  /** Presses Ctrl-C: the terminal sends SIGINT to all processes in the foreground. */
  async interrupt(): Promise<void> {
    await this.#keys.write(new Uint8Array([0x03]));
  }

  /**
   * Types keys, and waits until the screen shows something new that matches. Returns the new text.
   */
  async type(keys: string, wanted: RegExp): Promise<string> {
    this.screen.text = "";
    await this.#keys.write(new TextEncoder().encode(keys));
    await this.screen.until(wanted);
    return this.screen.text;
  }

  /** Waits for the end of the command. */
  async end(): Promise<{ code: number; screen: string }> {
    const text = await this.screen.rest();
    const { code } = await this.#child.status;
    await this.#keys.close().catch(() => {});
    return { code, screen: text.replaceAll("\r\n", "\n") };
  }
}

/** Quotes a word for a shell. */
export function shellWord(text: string): string {
  return `'${text.replaceAll("'", `'\\''`)}'`;
}

/** Shell commands after which `dkv` runs this checkout, in the directory of the test's cluster. */
export function shellPrelude(cluster: TestCluster): string {
  const words = [Deno.execPath(), ...denoArgs([])].map(shellWord).join(" ");
  const bin = cluster.path("bin");
  // Written only once, because another shell may be executing it.
  if (!existsSync(bin)) {
    Deno.mkdirSync(bin);
    Deno.writeTextFileSync(`${bin}/dkv`, `#!/bin/sh\nexec ${words} "$@"\n`, {
      mode: 0o755,
    });
  }
  return `cd ${shellWord(cluster.path("."))}\nPATH=${shellWord(bin)}:$PATH\n`;
}

/** Colors, and the states of a progress bar that were overwritten. */
// deno-lint-ignore no-control-regex -- escape sequences of a terminal
const ESCAPES_REGEXP = /\x1b\[[0-9;]*[A-Za-z]|[^\n]*\r(?!\n)/g;

/** A shell command, its exit code, and what it left on the screen. */
export interface ShellResult {
  readonly line: string;
  readonly code: number;
  readonly screen: string;
}

/** Runs shell commands one after the other, in one bash in a terminal. */
export async function runInShell(
  cluster: TestCluster,
  lines: readonly string[],
): Promise<ShellResult[]> {
  const script = lines.map((line, at) => `${line}\necho "<$?:${at}>"\n`);
  const path = cluster.path(`${crypto.randomUUID()}.sh`);
  Deno.writeTextFileSync(path, shellPrelude(cluster) + script.join(""));
  const { screen } = await inTerminal(
    `bash ${shellWord(path)}`,
    endpoints(cluster),
  );
  let rest = screen.replace(ESCAPES_REGEXP, "");
  return lines.map((line, at) => {
    const end = rest.match(new RegExp(`<(\\d+):${at}>\\n`));
    assert(end !== null, `${line}\n${rest}`);
    const result = {
      line,
      code: Number(end[1]),
      screen: rest.slice(0, end.index),
    };
    rest = rest.slice((end.index ?? 0) + end[0].length);
    return result;
  });
}

/** Splits the standard error of a command into the line with its way back, and all other lines. */
export function splitWayBack(err: string): { wayBack: string; rest: string } {
  const [line = "", wayBack = ""] =
    err.match(/^(?:To get the keys back:|The moment before .* is) (.*)\n/m) ??
      [];
  return { wayBack, rest: err.replace(line, "") };
}
