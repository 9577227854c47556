/**
 * Warns about variables that look like dkv's own, but have no effect. With `DKV_DATA_DIR` in place
 * of `DKV_DATA`, a node would keep its data outside of its volume, and nothing would say so. The
 * node still starts, because such a variable may be meant for another program.
 *
 * @module
 */

import { LineWriter } from "../../base/monitoring/line_writer.ts";
import { Logger, type LoggerOptions } from "../../base/monitoring/log.ts";
import { variableOf } from "../flags.ts";
import { EXEC_VARIABLE } from "./exec.ts";
import { PARENT_VARIABLE } from "./node_flags.ts";
import { NODE_FLAGS } from "./node_options.ts";

const KNOWN: ReadonlySet<string> = new Set([
  ...Object.keys(NODE_FLAGS).map(variableOf),
  EXEC_VARIABLE,
  PARENT_VARIABLE,
  // The other commands, which often run in the same container, read these.
  ...["DKV_ENDPOINTS", "DKV_DATABASE", "DKV_CLUSTER_ID", "DKV_USER"],
  ...["DKV_PASSWORD", "DKV_CA", "DKV_CERT", "DKV_KEY", "DKV_HISTORY"],
  "DKV_LOCK_TOKEN",
]);

/** Matches `NAME=VALUE` for the variables that Kubernetes sets for a Service named `dkv…`. */
const OF_KUBERNETES = /^\w+_(SERVICE_(HOST|PORT)|PORT_\d+_TCP|PORT=tcp:)/;

/** The names of the variables that begin with `DKV_`, and that no part of dkv reads. */
export function unknownVariables(
  variables: Readonly<Record<string, string>>,
): string[] {
  return Object.keys(variables).filter((name) =>
    name.startsWith("DKV_") && !KNOWN.has(name) &&
    !OF_KUBERNETES.test(`${name}=${variables[name]}`)
  ).sort();
}

/** Writes a line of the log if this process has unknown variables. */
export async function warnOfUnknownVariables(
  options: Pick<LoggerOptions, "node" | "format">,
): Promise<void> {
  const names = unknownVariables(listedVariables());
  if (names.length === 0) return;
  await using writer = new LineWriter(Deno.stderr);
  const sink = (line: string) => writer.write(line);
  new Logger({ ...options, level: "warn", sink }).warn(
    "ignoring unknown variables; see dkv help node",
    { names: names.join() },
  );
}

/**
 * Deno lists variables only if the program may read all of them, or if it hides the others from
 * the program, as `ignore` in the permissions of `deno.json` does. A node that a launcher has
 * started can list none, and its launcher has warned already.
 */
function listedVariables(): Record<string, string> {
  if (Deno.permissions.querySync({ name: "env" }).state === "prompt") return {};
  try {
    return Deno.env.toObject();
  } catch (error) {
    if (error instanceof Deno.errors.NotCapable) return {};
    throw error;
  }
}
