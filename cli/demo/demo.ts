/**
 * The demo: shows on three real nodes what dkv does, checks every result, and deletes
 * everything it has created.
 *
 * @module
 */

import { type Config, readConfig } from "../../base/config.ts";
import { DkvError } from "../../base/errors.ts";
import { parseAddresses } from "../../client/transport/addresses.ts";
import { connect } from "../../client/client.ts";
import manifest from "../../deno.json" with { type: "json" };
import { acceptsConnections } from "../connection.ts";
import { EXIT } from "../exit.ts";
import {
  defaultConfig,
  installedProgram,
  tempDirectory,
  typed,
} from "../installation.ts";
import {
  freeAddresses,
  READABLE_VARIABLES,
  runInForeground,
} from "../launch/launcher.ts";
import { permittedPaths } from "../launch/path_permission.ts";
import { bold, dim, green, readVariable, red } from "../terminal.ts";
import { DemoCluster } from "./cluster.ts";
import { crash } from "./crash.ts";
import {
  print,
  printNote,
  printTable,
  seconds,
  stepCount,
  StepFailed,
} from "./report.ts";
import * as steps from "./steps.ts";
import { onStop } from "../signals.ts";

const PRIVATE_NODES = 3;
/** Passes the addresses of the private cluster to the second process. */
const ADDRESSES_VARIABLE = "DKV_DEMO_ADDRESSES";

/**
 * Runs the demo and returns the exit code. Without `endpoints` or `isPrivate`, the demo first looks
 * for a running cluster of the configuration file.
 *
 * The demo should have permission to connect only to its nodes, but the ports of a private cluster
 * aren't known before the start. So the command chooses the ports, and then starts itself again
 * with that permission and with `flagWords`.
 */
export async function runDemo(
  { endpoints, isPrivate }: {
    endpoints: string | undefined;
    isPrivate: boolean;
  },
  flagWords: readonly string[],
): Promise<number> {
  try {
    const chosen = readVariable(ADDRESSES_VARIABLE)?.split(",");
    const own = chosen ?? freeAddresses(PRIVATE_NODES);
    const config = isPrivate || endpoints ? null : readConfig(defaultConfig());
    const others = endpoints
      ? parseAddresses(endpoints)
      : config?.nodes.map(({ address }) => address) ?? [];
    if (chosen !== undefined || Deno.build.standalone) {
      const running = config ? await runningNodes(config) : others;
      return await run({ own, running, path: config?.path });
    }
    const { flags, main } = installedProgram();
    return await runInForeground([
      ...["run", "-q", ...flags, "--no-prompt", "-P=demo"],
      `--allow-net=${[...own, ...others]}`,
      `--allow-env=${[
        ...READABLE_VARIABLES,
        ...manifest.permissions.demo.env,
      ]}`,
      `--allow-write=${permittedPaths([tempDirectory()])}`,
      ...[main, "demo", ...flagWords],
    ], { [ADDRESSES_VARIABLE]: own.join() });
  } catch (error) {
    if (!(error instanceof Error)) throw error;
    const isKnown = error instanceof DkvError || error instanceof StepFailed;
    printFailure(`${isKnown ? "" : "internal error: "}${error.message}`);
    return 1;
  }
}

/** The addresses of the nodes in a configuration that are running and know a leader. */
async function runningNodes({ cluster, nodes }: Config): Promise<string[]> {
  const found = await Promise.all(
    nodes.map(async ({ address }) => {
      // Usually no cluster is running, and a plain connection is refused much faster than gRPC.
      if (!await acceptsConnections(address)) return [];
      await using client = await connect(address, {
        timeoutMs: 1000,
        followMembers: false,
      });
      const status = await client.status();
      const isUsable = status.cluster === cluster && status.leader !== "";
      return isUsable ? [address] : [];
    }).map((probe) => probe.catch(() => [])),
  );
  return found.flat();
}

/**
 * Where the demo can run: `own` has free addresses for a private cluster, `running` the addresses
 * of a running cluster, if any, and `path` the configuration file in which they were found.
 */
interface Places {
  readonly own: readonly string[];
  readonly running: readonly string[];
  readonly path: string | undefined;
}

async function run(places: Places): Promise<number> {
  const startedMs = performance.now();
  const interrupted = Promise.withResolvers<null>();
  onStop(() => interrupted.resolve(null));
  const cluster = new DemoCluster();
  // After Ctrl-C the steps fail because the cluster is gone. The race ignores that error.
  const result = await Promise.race([
    runSteps(cluster, places),
    interrupted.promise,
  ]).finally(() => cluster.close());
  if (result === null) {
    printFailure("interrupted; everything was deleted");
    return EXIT.interrupted;
  }
  const summary = `${stepCount} steps, all results verified`;
  const took = dim(`in ${seconds(performance.now() - startedMs)}`);
  print(`\n${bold(`${green("✓")} ${summary}`)} ${took}\n`);
  return EXIT.done;
}

async function runSteps(
  cluster: DemoCluster,
  { own, running, path }: Places,
): Promise<void> {
  const isPrivate = running.length === 0;
  const title = (rest: string) => print(`\n${bold("dkv demo")} ${dim(rest)}\n`);
  if (isPrivate) {
    title("on three nodes, each a process with its own data directory");
    await cluster.start(own);
  } else {
    await cluster.join(running);
    title(path ? `on the running cluster of ${path}` : "on a running cluster");
  }
  const leader = await cluster.leader();
  const rows = cluster.nodes
    .map(({ id, address }) => [id, address, id === leader ? "leader" : ""]);
  printTable(["NODE", "ADDRESS", ""], rows);
  if (!isPrivate) {
    printNote(
      `all keys start with ${cluster.prefix} and are deleted at the end;`,
    );
    printNote("no node is killed, because the cluster isn't the demo's own:");
    printNote(`for that, run ${typed("demo", "--private")}`);
  }
  const watch = cluster.at(2).client.watch({ prefix: cluster.prefix });
  await watch.started();
  await steps.checkWatch(cluster, watch, [
    ...await steps.putAndRead(cluster),
    await steps.deleteAndRead(cluster),
    await steps.compete(cluster),
  ]);
  await (isPrivate ? crash(cluster) : steps.compare(cluster));
}

function printFailure(text: string): void {
  print(`\n   ${red("✗")} ${text}`);
}
