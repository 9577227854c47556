/**
 * Runs nodes and clients with the code of another checkout, for benchmarks and tests of upgrades.
 * Each `checkout` is an absolute path.
 *
 * @module
 */

import { existsSync } from "node:fs";
import { pathToFileURL } from "node:url";
import { denoFlags, type NodeSpec } from "../../cli/launch/launcher.ts";
import { permittedPaths } from "../../cli/launch/path_permission.ts";
import { NODE_V8_FLAGS } from "../../cli/launch/node_flags.ts";
import { connect } from "../../client/client.ts";
import { outputOf } from "./outcome.ts";

/** Downloads the packages that the nodes of a checkout need. */
export async function fetchPackagesFor(checkout: string): Promise<void> {
  const args = ["cache", "-q", "--lock", "--frozen", "cli/main.ts", "node.ts"];
  await outputOf(args, { cwd: checkout });
}

/** The function `connect` of a checkout's client library. Default: this checkout. */
export async function connectOf(checkout?: string): Promise<typeof connect> {
  if (checkout === undefined) return connect;
  const other = await import(`${pathToFileURL(checkout)}/client/client.ts`);
  return other.connect;
}

/** The same node, with the program, the packages and the flags for V8 of a checkout. */
export function inCheckout(spec: NodeSpec, checkout: string): NodeSpec {
  // Older checkouts have only `cli/main.ts`.
  const nodeMain = `${checkout}/cli/node_main.ts`;
  const program = spec.program ??
    (existsSync(nodeMain) ? nodeMain : `${checkout}/cli/main.ts`);
  const flags = denoFlags(spec).map((flag) => {
    if (flag.startsWith("--config=")) return `--config=${checkout}/deno.json`;
    if (flag.startsWith("--lock=")) return `--lock=${checkout}/deno.lock`;
    if (flag.startsWith("--allow-read=")) {
      return `${flag},${permittedPaths([checkout])}`;
    }
    return flag.replace(NODE_V8_FLAGS, () => readV8Flags(checkout));
  });
  return { ...spec, program, denoFlags: flags };
}

/** With the flags of this checkout, a benchmark would hide the effect of changing them. */
function readV8Flags(checkout: string): string {
  const path = `${checkout}/cli/launch/v8_flags.txt`;
  if (existsSync(path)) return Deno.readTextFileSync(path).trim();
  // Older checkouts have the flags in their tasks.
  const tasks = Deno.readTextFileSync(`${checkout}/deno.json`);
  return tasks.match(/--v8-flags=(\S+)/)?.[1] ?? NODE_V8_FLAGS;
}
