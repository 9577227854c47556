/**
 * What Node and Bun import from the package `dkv`: the client, and a `startNode` that runs the node
 * in a child process, on Deno. `../child_node_main.ts` is that process.
 *
 * @module
 */

import { spawn } from "node:child_process";
import { once } from "node:events";
import process from "node:process";
import { createInterface } from "node:readline";
import { DkvError, type ErrorCode } from "../../base/errors.ts";
import { NODE_VARIABLES } from "../../cli/launch/node_flags.ts";
import { findDeno, runArguments } from "./packaged_deno.ts";

export * from "../../client/client.ts";
export { Users } from "../../client/users.ts";

/** The folder of this file in the package, which `bundle.ts` defines for each kind of module. */
declare const PACKAGE_ROOT: string;

/** A line that the child prints. */
export interface Report {
  readonly log?: string;
  readonly started?: { readonly id: string; readonly address: string };
  readonly error?: { readonly code?: ErrorCode; readonly message: string };
}

/** A child that is killed while it writes leaves half a line, which goes to the log. */
function parseReport(line: string): Report {
  try {
    return JSON.parse(line);
  } catch {
    return { log: line };
  }
}

/** `mod.ts` has the types and the documentation. */
export async function startNode(
  options?: { readonly log?: (line: string) => void },
): Promise<object> {
  const child = spawn(findDeno(PACKAGE_ROOT), [
    ...runArguments(PACKAGE_ROOT, "dkv"),
    `${PACKAGE_ROOT}lib/child_node_main.js`,
    ...options === undefined ? [] : [JSON.stringify(options)],
  ], {
    stdio: ["pipe", "pipe", "inherit"],
    env: { ...process.env, ...NODE_VARIABLES },
  });
  let failure: Error | undefined;
  const started = Promise.withResolvers<Report["started"]>();
  createInterface({ input: child.stdout }).on("line", (line) => {
    const { log, error, ...report } = parseReport(line);
    // An uncaught error of the callback would end the program, and with it the node.
    if (log !== undefined) {
      Promise.resolve(log).then(options?.log).catch(() => {});
    } else if (error === undefined) started.resolve(report.started);
    else if (error.code === undefined) failure = new Error(error.message);
    else failure = new DkvError(error.code, error.message);
  });
  const ended = once(child, "close").then(([code, signal]) => {
    const text = `The process of the node has ended with ${signal ?? code}`;
    return failure ?? (code === 0 ? undefined : new Error(text));
  }, (error) => error);
  void ended.then(started.reject);
  child.stdin.on("error", () => {}); // The child has ended already.
  const stop = async () => {
    child.stdin.end();
    await ended;
  };
  return { ...await started.promise, ended, stop, [Symbol.asyncDispose]: stop };
}
