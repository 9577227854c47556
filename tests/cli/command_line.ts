/**
 * Runs command lines of `dkv` and checks their output. A command runs in the process of the test,
 * unless the test has to send it a signal. Words are separated by spaces, and single quotes keep a
 * word together.
 *
 * @module
 */

import { assertEquals, assertMatch } from "@std/assert";
import type { TestCluster } from "../harness/cluster.ts";
import {
  endpoints,
  OutputReader,
  type Result,
  run,
  type RunOptions,
  splitWayBack,
  start,
} from "../harness/dkv.ts";

/** The whole output, or a pattern. */
type Expected = string | RegExp;

/**
 * `dkv` with the endpoints of a cluster, if there is one, and with further options for every
 * command.
 */
export class CommandLine {
  readonly #options: RunOptions;

  constructor(cluster?: TestCluster, options: RunOptions = {}) {
    const env = { ...cluster && endpoints(cluster), ...options.env };
    this.#options = { inProcess: true, ...options, env };
  }

  /** The same command line with other options, such as standard input. */
  with(options: RunOptions): CommandLine {
    const env = { ...this.#options.env, ...options.env };
    return new CommandLine(undefined, { ...this.#options, ...options, env });
  }

  /** The line with the way back is not part of `err`. */
  async run(line: string): Promise<Result & { wayBack: string }> {
    // It copies its input to the temporary directory, to which tests may not write.
    const asProcess = line === "import -" && { inProcess: false };
    const result = await run(wordsOf(line), { ...this.#options, ...asProcess });
    const { wayBack, rest: err } = splitWayBack(result.err);
    return { ...result, err, wayBack };
  }

  /** Expects success without a note. Returns the output. */
  async prints(line: string, expected: Expected = /(?:)/): Promise<string> {
    const { code, out, err } = await this.run(line);
    assertEquals(
      [code, err],
      [0, ""],
      `dkv ${line}: ${code} ${err}`,
    );
    check(out, expected);
    return out;
  }

  /** Expects success with `--json`. Returns the printed objects. */
  async json(line: string) {
    return jsonLines(await this.prints(`--json ${line}`));
  }

  /** Expects the exit code, a message on standard error, and no other output. */
  async exits(line: string, code: number, message: Expected): Promise<void> {
    const { err, wayBack: _, ...rest } = await this.run(line);
    assertEquals(rest, { code, out: "" }, `dkv ${line}: ${rest.code} ${err}`);
    check(err, message);
  }

  /** Starts the command as a process. */
  start(line: string) {
    const child = start(wordsOf(line), this.#options);
    const out = new OutputReader(child.stdout);
    const err = new OutputReader(child.stderr);
    /** Sends the signal, if one is given, and waits for the exit. */
    const end = async (signal?: Deno.Signal): Promise<Result> => {
      if (signal !== undefined) child.kill(signal);
      const texts = { out: await out.rest(), err: await err.rest() };
      const status = await child.status;
      assertEquals(status.signal, null, `dkv ${line} didn't catch the signal`);
      return { code: status.code, ...texts };
    };
    return { pid: child.pid, out, err, end };
  }
}

/** Parses one object per line. */
export function jsonLines(text: string) {
  return text.trimEnd().split("\n").map((line) => JSON.parse(line));
}

function wordsOf(line: string): string[] {
  const words = line.matchAll(/'([^']*)'|\S+/g);
  return Array.from(words, ([word, quoted]) => quoted ?? word);
}

function check(text: string, expected: Expected): void {
  if (typeof expected === "string") assertEquals(text, expected);
  else assertMatch(text, expected);
}
