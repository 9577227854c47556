/**
 * The command `demo`. It starts itself again with permission to connect only to the nodes that it uses,
 * because the ports of a private cluster aren't known before the start.
 *
 * @module
 */

import { readConfig } from "../../base/config.ts";
import { DkvError } from "../../base/errors.ts";
import { parseAddresses } from "../../client/addresses.ts";
import { UsageError } from "../arguments.ts";
import { runDemo } from "./demo.ts";
import { defaultConfig, programOf, tempDirectory } from "../installation.ts";
import type { Invocation } from "../invocation.ts";
import { freeAddresses, runInForeground } from "../launch/launcher.ts";
import { readVariable } from "../terminal.ts";

const PRIVATE_NODES = 3;
/** Passes the addresses of the private cluster to the second process. */
const ADDRESSES_VARIABLE = "DKV_DEMO_ADDRESSES";

/** `dkv demo`. */
export async function demo({ args }: Invocation): Promise<number> {
  args.expect();
  const endpoints = args.text("endpoints");
  if (args.flag("private") && endpoints !== undefined) {
    throw new UsageError("--private cannot be combined with --endpoints");
  }
  const tempDir = tempDirectory();
  const chosen = readVariable(ADDRESSES_VARIABLE)?.split(",");
  const privateAddresses = chosen ?? freeAddresses(PRIVATE_NODES);
  if (chosen !== undefined || Deno.build.standalone) {
    const where = args.flag("private") ? "private" : endpoints;
    return await runDemo({ where, privateAddresses, tempDir });
  }
  const { flags, main } = programOf();
  return await runInForeground([
    ...["run", "-q", ...flags, "--no-prompt", "-P=demo"],
    `--allow-net=${[...privateAddresses, ...runningNodes(endpoints)]}`,
    `--allow-write=${tempDir.replaceAll(",", ",,")}`,
    ...[main, "demo", ...args.optionWords()],
  ], { [ADDRESSES_VARIABLE]: privateAddresses.join() });
}

/** The addresses at which the demo may look for a running cluster. */
function runningNodes(endpoints: string | undefined): string[] {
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
