/**
 * Starts `demo.ts` with permission to connect only to the nodes that it uses. That takes a second
 * process, because the ports of a private cluster aren't known before the start.
 *
 * @module
 */

import { parseArgs } from "@std/cli/parse-args";
import { readConfig } from "../base/config.ts";
import { DkvError } from "../base/errors.ts";
import { defaultConfig, programOf } from "../cli/installation.ts";
import { freeAddresses, runInForeground, taskArgs } from "../cli/launch.ts";
import { parseAddresses } from "../client/addresses.ts";

const PRIVATE_NODES = 3;

async function main(): Promise<number> {
  // The package begins with this argument, because its own folder may be read-only.
  const [first = "", ...others] = Deno.args;
  const [, given] = first.match(/^--temp-dir=(.*)$/s) ?? [];
  const tempDir = given ?? pathOf("../.tmp");
  const args = given === undefined ? taskArgs(Deno.args) : others;
  const privateAddresses = freeAddresses(PRIVATE_NODES);
  const net = [...privateAddresses, ...runningNodes(args)].join(",");
  return await runInForeground([
    ...["run", "-q", ...programOf().flags, "--no-prompt", "-P=demo"],
    `--allow-net=${net}`,
    `--allow-write=${tempDir.replaceAll(",", ",,")}`,
    pathOf("./demo.ts"),
    `--temp-dir=${tempDir}`,
    `--private-addresses=${privateAddresses.join(",")}`,
    ...args,
  ]);
}

/** The addresses at which the demo may look for a running cluster. */
function runningNodes(args: readonly string[]): string[] {
  const { endpoints } = parseArgs([...args], { string: ["endpoints"] });
  try {
    return endpoints === undefined
      ? readConfig(defaultConfig()).nodes.map(({ address }) => address)
      : parseAddresses(endpoints);
  } catch (error) {
    // The demo reports this error.
    if (error instanceof DkvError) return [];
    throw error;
  }
}

function pathOf(name: string): string {
  return decodeURIComponent(new URL(name, import.meta.url).pathname);
}

Deno.exit(await main());
