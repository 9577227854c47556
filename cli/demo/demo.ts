/**
 * The demo: shows on three real nodes what dkv does, checks every result, and deletes
 * everything it has created.
 *
 * @module
 */

import { parseAddresses } from "../../client/addresses.ts";
import { DkvError } from "../../base/errors.ts";
import { defaultConfig, typed } from "../installation.ts";
import { onStop } from "../launch/launcher.ts";
import { counted } from "../../base/text.ts";
import { Report, seconds, VerificationError } from "./report.ts";
import { DemoCluster, runningNodes } from "./cluster.ts";
import * as steps from "./steps.ts";

const CONFIG = defaultConfig();

/** Exit code after Ctrl-C, as in a shell. */
const INTERRUPTED = 130;

export interface DemoOptions {
  /** `private`, the addresses of a running cluster, or undefined to look for one. */
  readonly where: string | undefined;
  /** For the nodes of a private cluster. */
  readonly privateAddresses: readonly string[];
  /** For the data of a private cluster. */
  readonly tempDir: string;
}

/** Runs the demo and returns the exit code. */
export async function runDemo(options: DemoOptions): Promise<number> {
  const report = new Report();
  try {
    return await run(report, options);
  } catch (error) {
    report.failed(messageOf(error));
    return 1;
  }
}

async function run(
  report: Report,
  { where, privateAddresses, tempDir }: DemoOptions,
): Promise<number> {
  const startedMs = performance.now();
  const interrupted = Promise.withResolvers<number>();
  onStop(() => interrupted.resolve(INTERRUPTED));
  const addresses = where === undefined
    ? await runningNodes(CONFIG)
    : where === "private"
    ? []
    : parseAddresses(where);
  const cluster = addresses.length > 0
    ? await DemoCluster.connect(addresses)
    : new DemoCluster(privateAddresses, tempDir);
  const running = runSteps(cluster, { report, isNamed: where !== undefined });
  // After Ctrl-C the steps fail because the cluster is gone. That error is ignored.
  running.catch(() => {});
  let code: number;
  try {
    code = await Promise.race([running.then(() => 0), interrupted.promise]);
  } finally {
    await cluster[Symbol.asyncDispose]();
  }
  if (code === INTERRUPTED) {
    report.failed("interrupted; everything was deleted");
    return code;
  }
  const summary = `${counted(report.steps, "step")}, all results verified`;
  report.done(summary, ` in ${seconds(performance.now() - startedMs)}`);
  return code;
}

async function runSteps(
  cluster: DemoCluster,
  { report, isNamed }: { report: Report; isNamed: boolean },
): Promise<void> {
  if (cluster.isPrivate) {
    report.title(
      "dkv demo",
      " on three nodes, each a process with its own data directory",
    );
    await cluster.start();
  } else {
    report.title(
      "dkv demo",
      isNamed
        ? " on a running cluster"
        : ` on the running cluster of ${CONFIG}`,
    );
  }
  const leader = await cluster.leader();
  report.table(
    ["NODE", "ADDRESS", ""],
    cluster.nodes.map(({ id, address }) => [
      id,
      address,
      id === leader ? "leader" : "",
    ]),
  );
  if (!cluster.isPrivate) {
    report.note(
      `all keys start with ${cluster.prefix} and are deleted at the end;`,
    );
    report.note("no node is killed, because the cluster isn't the demo's own:");
    report.note(`for that, run ${typed("demo", "--private")}`);
  }
  const watched = cluster.nodes[2 % cluster.nodes.length];
  if (watched === undefined) throw new VerificationError("no node responded");
  const watch = watched.client.watch({ prefix: cluster.prefix });
  await watch.started();
  const context = { cluster, report, watch, changes: [] };
  await steps.putAndRead(context);
  await steps.deleteAndRead(context);
  await steps.compete(context);
  await steps.checkWatch(context);
  await watch.return();
  if (cluster.isPrivate) await steps.crash(context);
  else await steps.compare(context);
}

function messageOf(error: unknown): string {
  if (error instanceof VerificationError) {
    return `wrong result: ${error.message}`;
  }
  if (error instanceof DkvError) return error.message;
  return error instanceof Error
    ? `internal error: ${error.message}`
    : String(error);
}
