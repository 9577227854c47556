/**
 * Runs the node of `pack/child_node.ts` until its standard input ends, as it also does when the
 * parent is killed.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { LineWriter } from "../base/monitoring/line_writer.ts";
import { startNode } from "../mod.ts";

/** The node must go on while the parent is too busy to read, and stop when the parent is gone. */
const output = new LineWriter(Deno.stdout);

function report(line: object): Promise<boolean> {
  return output.write(JSON.stringify(line), { isImportant: true });
}

/** Rejects if the line is dropped, so that the node counts the line. */
async function log(line: string): Promise<void> {
  const isWritten = await output.write(JSON.stringify({ log: line }));
  if (!isWritten) throw new Error("The parent doesn't read the log");
}

function reportError(error: unknown): void {
  const code = error instanceof DkvError ? error.code : undefined;
  const message = error instanceof Error ? error.message : String(error);
  report({ error: { code, message } });
}

// Ctrl-C and a logout also reach the parent, which decides when the node stops.
Deno.addSignalListener("SIGINT", () => {});
Deno.addSignalListener("SIGHUP", () => {});
try {
  const [options] = Deno.args;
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
// The node has stopped, so only this process waits until the parent has read all, or is gone.
await output.flush();
Deno.exit();
