/**
 * Runs the node of `pack/child_node.ts` until its standard input ends, as it also does when the
 * parent is killed.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { startNode } from "../mod.ts";

function report(line: object): void {
  try {
    console.log(JSON.stringify(line));
  } catch {
    // The parent is gone, and the node still has to stop.
  }
}

function reportError(error: unknown): void {
  const code = error instanceof DkvError ? error.code : undefined;
  const message = error instanceof Error ? error.message : String(error);
  report({ error: { code, message } });
}

// Ctrl-C also reaches the parent, which decides when the node stops.
Deno.addSignalListener("SIGINT", () => {});
try {
  const [options] = Deno.args;
  const log = (line: string) => report({ log: line });
  await using node = await startNode(
    options === undefined ? undefined : { ...JSON.parse(options), log },
  );
  report({ started: { id: node.id, address: node.address } });
  const closed = Deno.stdin.readable.pipeTo(new WritableStream());
  const failure = await Promise.race([node.ended, closed]);
  if (failure !== undefined) reportError(failure);
} catch (error) {
  reportError(error);
}
Deno.exit();
