/**
 * Copies of a client program, in processes that a test can kill.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { ROOT } from "../harness/needs.ts";
import { setTimeout as delay } from "node:timers/promises";

export class Programs implements AsyncDisposable {
  readonly #args: readonly string[];
  readonly #running: Subprocess[] = [];
  readonly #onLine: ((line: string) => void) | undefined;
  #started = 0;

  /**
   * `file` is in this folder. Each copy gets `args`, followed by its number. `onLine` gets each
   * line that a copy prints.
   */
  constructor(
    file: string,
    args: readonly string[],
    { onLine }: { onLine?: (line: string) => void } = {},
  ) {
    this.#onLine = onLine;
    const deno = ["run", "-q", "--allow-net=127.0.0.1"];
    this.#args = [...deno, `tests/torture/${file}`, ...args];
  }

  start(): void {
    const args = [...this.#args, `${this.#started++}`];
    const program = new Subprocess(Deno.execPath(), { args, cwd: ROOT });
    program.follow((line) => line !== null && this.#onLine?.(line));
    this.#running.push(program);
  }

  assertRunning(): void {
    for (const one of this.#running) assertEquals(one.exit, null, one.output);
  }

  /** Ends the oldest copy with a signal, and starts another copy. Returns the old process id. */
  async replaceOldest(signal: Deno.Signal = "SIGKILL"): Promise<number> {
    this.assertRunning();
    const oldest = this.#running[0]!;
    oldest.kill(signal);
    await oldest.exited;
    this.#running.shift();
    this.start();
    return oldest.pid;
  }

  /** Suspends the oldest copy for a while. */
  async freezeOldest(durationMs: number): Promise<void> {
    const oldest = this.#running[0]!;
    oldest.kill("SIGSTOP");
    await delay(durationMs);
    oldest.kill("SIGCONT");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const one of this.#running.splice(0)) await one[Symbol.asyncDispose]();
  }
}
