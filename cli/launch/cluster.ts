/**
 * The command `cluster`: runs all nodes of a configuration file, each as a process, until Ctrl-C.
 * With `--nodes`, it adds nodes.
 *
 * @module
 */

import * as colors from "@std/fmt/colors";
import { type Config, isForDevelopment, nodeOf } from "../../base/config.ts";
import { counted } from "../../base/encoding/text.ts";
import { DkvError } from "../../base/errors.ts";
import { makeDirectory } from "../../base/files/files.ts";
import { LineWriter } from "../../base/monitoring/line_writer.ts";
import { BECAME_LEADER, LISTENING } from "../../base/monitoring/log.ts";
import { DEFAULT_ENDPOINTS } from "../../client/transport/addresses.ts";
import type { GivenFlags } from "../arguments.ts";
import { certificatesBeside, defaultConfig, typed } from "../installation.ts";
import { quoteForShell } from "./exec.ts";
import { ClusterLauncher, exitText, NodeProcess } from "./launcher.ts";
import { onStop } from "../signals.ts";
import { localConfig } from "./local_cluster.ts";
import { configOf } from "./node_config.ts";

const DEFAULT_DATA = "data";

const { bold, dim, green, red, yellow } = colors;
const COLORS = [colors.cyan, colors.magenta, yellow, colors.blue, green];

/**
 * Ctrl-C arrives more than once: the terminal sends it to all processes, and `deno task` and npx
 * forward it. Signals within this time count as one.
 */
const SAME_SIGNAL_MS = 1000;

/** A log line of a node: time, level, node id, message. */
const LINE_REGEXP =
  /^(?<time>\d{4}-\d\d-\d\dT[\d:.]+Z) (?<level>[a-z]+) +\S+ (?<rest>.*)$/s;

/** The nodes end with this process, so it must outlive a full disk and a closed pipe. */
const output = new LineWriter(Deno.stdout);
/** The lines that were dropped since the last notice about dropped lines. */
let droppedLines = 0;

/** What the user has chosen with the flags and the variables of `dkv cluster`. */
export interface ClusterOptions {
  /** The number of nodes; null for as many as last time. */
  readonly count: number | null;
  /** The directory with the data of all nodes. Default: `data`. */
  readonly data: string | undefined;
  /** The flags that name the configuration file, or replace its fields. */
  readonly given: GivenFlags;
  /** The arguments of `dkv node` that every node gets. */
  readonly nodeArgs: readonly string[];
}

/** Runs `dkv cluster`, and returns its exit code. */
export async function runCluster(options: ClusterOptions): Promise<number> {
  const { data = DEFAULT_DATA, count, given, nodeArgs } = options;
  const file = configOf({ given });
  lockDirectory(data);
  // With `--nodes`, the nodes read another file, which lists the added nodes.
  const { path } = localConfig(file, { data, count, isFree });
  const config = configOf({ given: new Map(given).set("config", [path]) });
  checkCertificates(config, data);
  await using _ = output;
  return await run(config, { data, nodeArgs });
}

/**
 * The locked data directory. It is kept here so that it stays open: closing it would end the lock.
 */
let directory: Deno.FsFile | undefined;

/** Locks the data directory, so that a second cluster in it fails with one clear message. */
function lockDirectory(data: string): void {
  try {
    makeDirectory(data);
    directory = Deno.openSync(data);
  } catch (error) {
    const reason = error instanceof Error ? error.message : error;
    throw new DkvError("CONFIG_INVALID", `Cannot use ${data}/: ${reason}`);
  }
  if (directory.tryLockSync(true)) return;
  throw new DkvError(
    "CONFIG_INVALID",
    `${data}/ is in use by another cluster. Stop that one with Ctrl-C, or use another --config and ` +
      "--data for this one",
  );
}

function isFree(port: number): boolean {
  try {
    Deno.listen({ hostname: "127.0.0.1", port }).close();
    return true;
  } catch (error) {
    if (error instanceof Deno.errors.AddrInUse) return false;
    throw error;
  }
}

/**
 * Refuses to start if only some nodes have a certificate: nodes with and without TLS can't connect
 * to each other.
 */
function checkCertificates({ nodes }: Config, data: string): void {
  const missing = nodes.filter(({ id }) =>
    certificatesBeside(`${data}/${id}`, id) === null
  );
  const [first] = missing;
  if (first === undefined || missing.length === nodes.length) return;
  const command = `certs node ${first.id} --hosts ${first.host}`;
  throw new DkvError(
    "CONFIG_INVALID",
    `${first.id} has no certificate, but other nodes have one. Create it with: ${
      typed(`${command} --certs ${data}/certs`)
    }`,
  );
}

/**
 * Runs the nodes until a signal arrives, a node can't start, or all have exited. Returns the exit
 * code.
 */
async function run(
  config: Config,
  { data, nodeArgs }: { data: string; nodeArgs: readonly string[] },
): Promise<number> {
  for (const notice of config.notices) print(notice);
  const count = counted(config.nodes.length, "node");
  print(
    `starting ${count} with data in ${data}/; press Ctrl-C to stop`,
  );
  const specOf = (id: string) => ({
    config,
    id,
    dataDir: `${data}/${id}`,
    extraArgs: nodeArgs,
  });
  const launcher = new ClusterLauncher(specOf);
  const nodes = config.nodes.map(({ id }) => launcher.launch(id));
  const announce = createAnnouncer(config, data);
  let stopping = false;
  const failedStart = Promise.withResolvers<NodeProcess>();
  const width = Math.max(...nodes.map((node) => node.id.length));
  for (const [at, node] of nodes.entries()) {
    const color = COLORS[at % COLORS.length] ?? dim;
    const prefix = color(`${node.id.padEnd(width)} │`);
    node.follow((line) => {
      if (line !== null) {
        printLine(`${prefix} ${formatLine(line)}`);
        announce(node, line);
      } else if (!node.hasListened) failedStart.resolve(node);
      else if (!stopping) print(red(exitNotice(node, nodes)));
    });
  }
  const signalled = Promise.withResolvers<void>();
  let stoppingMs = 0;
  onStop(() => {
    const now = performance.now();
    if (!stopping) stoppingMs = now;
    else if (now - stoppingMs > SAME_SIGNAL_MS) {
      for (const node of nodes) node.kill("SIGKILL");
    }
    stopping = true;
    signalled.resolve();
  });
  const allEnded = Promise.all(nodes.map((node) => node.exited));
  const end = await Promise.race([
    signalled.promise,
    failedStart.promise,
    allEnded,
  ]);
  if (stopping) return await stop(launcher);
  stopping = true;
  await launcher.stopAll();
  const isFailedStart = end instanceof NodeProcess;
  print(red(isFailedStart ? failedStartNotice(end) : "all nodes have exited"));
  return 1;
}

/** Stops the nodes at the user's request. Returns the exit code. */
async function stop(launcher: ClusterLauncher): Promise<number> {
  print("stopping");
  const nodes = [...launcher.processes.values()];
  const running = nodes.filter((node) => node.exit === null);
  await launcher.stopAll();
  const failed = running.filter(({ hasListened, exit }) =>
    hasListened && exit?.code !== 0
  );
  for (const node of failed) {
    if (node.exit) print(red(`${node.id} exited with ${exitText(node.exit)}`));
  }
  print("stopped");
  return failed.length === 0 ? 0 : 1;
}

/** Shortens a node's log line to local time and message, with a color for its level. */
function formatLine(line: string): string {
  const { time = "", level = "", rest = line } =
    line.match(LINE_REGEXP)?.groups ?? {};
  if (time === "") return line;
  const clock = dim(new Date(time).toTimeString().slice(0, 8));
  const paint = level === "error" ? red : level === "warn" ? yellow : String;
  return `${clock} ${paint(rest)}`;
}

/** Reports when all nodes are listening, and each new leader of the database `default`. */
function createAnnouncer(
  config: Config,
  data: string,
): (node: NodeProcess, line: string) => void {
  const web = config.nodes.find(({ http }) => http !== null);
  const addresses = config.nodes.map(({ address }) => address).join(",");
  // The suggested commands need no `--endpoints` if the nodes begin with the default addresses, or
  // if a single local node has the first default address.
  const isDefault = addresses.startsWith(DEFAULT_ENDPOINTS) ||
    (isForDevelopment(config) && DEFAULT_ENDPOINTS.startsWith(`${addresses},`));
  const endpoints = isDefault ? "" : ` --endpoints ${addresses}`;
  const listening = new Set<string>();
  let isFirstLeader = true;
  return ({ id, pid }, line) => {
    if (
      line.includes(LISTENING) && listening.add(id).size === config.nodes.length
    ) print("all nodes are listening");
    // Other databases have leaders of their own, and their lines end with `group=ID`.
    if (!line.includes(BECAME_LEADER) || line.includes(" group=")) return;

    print(green(`${bold(id)} is the leader (process ${pid})`));
    if (!isFirstLeader) return;
    isFirstLeader = false;
    if (web?.http) {
      const hasTls = certificatesBeside(`${data}/${web.id}`, web.id) !== null;
      const url = `${hasTls ? "https" : "http"}://${web.http.address}/`;
      print(`the console is at ${bold(url)}`);
    }
    print("in another terminal, try:");
    for (const command of ["put greeting hello", "get greeting", "status"]) {
      print(`  ${typed(command + endpoints)}`);
    }
  };
}

/** Says that a node has ended before it listened. The node has printed the reason itself. */
function failedStartNotice({ id, spec: { config } }: NodeProcess): string {
  const { port, http } = nodeOf(config, id);
  const ports = http ? `port ${port} or ${http.port}` : `port ${port}`;
  return `${id} could not start, so all nodes were stopped; its reason is above. If the reason is ` +
    `that ${ports} is in use, change the ports in ${config.path}, or in a copy of that file: ` +
    typed("cluster", "--config FILE");
}

/**
 * True if an operator has started a node again after it exited. That process doesn't belong to the
 * launcher, so the only sign of it is that the node's port is in use.
 */
function isRestarted(node: NodeProcess): boolean {
  const { port } = nodeOf(node.spec.config, node.id);
  return node.hasListened && !isFree(port);
}

/** Explains what the exit of a node means for the cluster, and how to restart it. */
function exitNotice(
  exited: NodeProcess,
  nodes: readonly NodeProcess[],
): string {
  const reason = exited.exit === null ? "" : ` with ${exitText(exited.exit)}`;
  const restart = `Restart it with: ${typed("node", nodeOptions(exited))}`;
  if (nodes.length === 1) return `${exited.id} exited${reason}. ${restart}`;
  const running =
    nodes.filter((node) =>
      node.exit === null || (node !== exited && isRestarted(node))
    ).length;
  const majority = Math.floor(nodes.length / 2) + 1;
  // With more than three nodes, not all of them may vote.
  const state = nodes.length > 3
    ? `see ${typed("status")}`
    : running >= majority
    ? "enough for a majority: the cluster keeps working"
    : `fewer than the majority of ${majority}: the cluster is unavailable`;
  return `${exited.id} exited${reason}; ${running} of ${nodes.length} nodes are running, ` +
    `${state}. ${restart}`;
}

/** The options with which `dkv node` starts the same node. */
function nodeOptions({ spec }: NodeProcess): string {
  const { id, config, dataDir, extraArgs = [] } = spec;
  const options = [`--id ${id}`];
  if (config.path !== defaultConfig()) options.push(`--config ${config.path}`);
  if (dataDir !== `${DEFAULT_DATA}/${id}`) options.push(`--data ${dataDir}`);
  return [...options, ...extraArgs.map(quoteForShell)].join(" ");
}

function print(text: string): void {
  printLine(`${dim("cluster │")} ${text}`);
}

function printLine(line: string): void {
  void output.write(line).then((isWritten) => {
    if (!isWritten) droppedLines++;
    else if (droppedLines > 0) {
      print(`lines that could not be written: ${droppedLines}`);
      droppedLines = 0;
    }
  });
}
