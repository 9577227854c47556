/**
 * Runs `deno task cluster` for tests.
 *
 * @module
 */

import { acceptsConnections } from "../../cli/connection.ts";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { eventually } from "./cluster.ts";
import { ROOT } from "./needs.ts";
import { freeAddresses } from "./ports.ts";

/** Runs `deno task cluster`. */
export function clusterTask(
  configPath: string,
  data: string,
  ...more: string[]
): ClusterTask {
  const options = ["--config", configPath, "--data", data, ...more];
  const args = ["task", "-q", "cluster", "--", ...options];
  return new ClusterTask(Deno.execPath(), { args, cwd: ROOT });
}

/** A running `deno task cluster`, or the same command of the npm package. */
export class ClusterTask extends Subprocess {
  /** Waits until the task has printed a text. */
  async printed(text: string): Promise<void> {
    await eventually(text, () => this.output.includes(text));
  }

  /** Waits for the process to exit and returns its exit code. */
  async code(): Promise<number> {
    return (await this.exited).code;
  }

  terminate(): void {
    this.kill("SIGTERM");
  }

  /** After SIGKILL, its nodes would still be stopping when the test deletes their data. */
  override async [Symbol.asyncDispose](): Promise<void> {
    this.terminate();
    await this.exited;
  }
}

/** Returns three nodes with free ports, for a configuration file. */
export function freeNodes(): { id: string; address: string }[] {
  return freeAddresses(3).map((address, at) => ({
    id: `node${at + 1}`,
    address,
  }));
}

/** Waits until no process listens at the addresses. */
export async function portsClosed(addresses: readonly string[]): Promise<void> {
  for (const address of addresses) {
    await eventually(
      `${address} is closed`,
      async () => !await acceptsConnections(address),
    );
  }
}
