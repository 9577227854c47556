/**
 * Copies of a client program, in processes that a test can kill.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { ROOT } from "../harness/needs.ts";

export class Programs implements AsyncDisposable {
  readonly #args: readonly string[];
  readonly #running: Subprocess[] = [];
  #started = 0;

  /** `file` is in this folder. Each copy gets `args`, followed by its number. */
  constructor(file: string, args: readonly string[]) {
    const deno = ["run", "-q", "--allow-net=127.0.0.1"];
    this.#args = [...deno, `tests/torture/${file}`, ...args];
  }

  start(): void {
    const args = [...this.#args, `${this.#started++}`];
    this.#running.push(new Subprocess("deno", { args, cwd: ROOT }));
  }

  assertRunning(): void {
    for (const one of this.#running) assertEquals(one.exit, null, one.output);
  }

  async replaceOldest(): Promise<void> {
    this.assertRunning();
    await this.#running.shift()![Symbol.asyncDispose]();
    this.start();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const one of this.#running.splice(0)) await one[Symbol.asyncDispose]();
  }
}
