/**
 * What every command needs: its arguments and output, a connection to the cluster, and the exit
 * codes for common outcomes.
 *
 * @module
 */

import { DEFAULT_ENDPOINTS } from "../client/addresses.ts";
import type { Client, NodeStatus } from "../client/client.ts";
import { type Arguments, EXIT, UsageError } from "./arguments.ts";
import { isCommand, specOf } from "./help.ts";
import { DkvError, hasCode } from "../base/errors.ts";
import { splitHostPort } from "../base/host_port.ts";
import { STALLED } from "../proto/formats/cluster_summary.ts";
import { identityOf, targetOf } from "./identity.ts";
import { typed } from "./installation.ts";
import {
  note,
  type Output,
  readVariable,
  type StopSignals,
} from "./terminal.ts";

/** One run of a command. */
export interface Invocation {
  readonly args: Arguments;
  readonly out: Output;
}

/** Runs a command and resolves with the exit code. */
export type CommandHandler = (invocation: Invocation) => Promise<number>;

/**
 * The nodes to connect to: `--endpoints`, or DKV_ENDPOINTS, or three local nodes.
 *
 * @throws {UsageError} if an address is invalid.
 */
export function endpointsOf(args: Arguments): string[] {
  return [...targetOf(args).addresses];
}

/**
 * Connects to the cluster.
 *
 * @param options `timeoutMs` replaces the client's default, but not `--timeout`. With `stop`, a
 * signal ends the wait for a connection. `shard` is the name of one, in place of the database.
 */
export async function connectClient(
  args: Arguments,
  { timeoutMs, stop, shard, endpoints = endpointsOf(args) }: {
    endpoints?: readonly string[];
    timeoutMs?: number;
    stop?: StopSignals;
    shard?: string;
  } = {},
): Promise<Client> {
  const limitMs = args.duration("timeout") ?? timeoutMs;
  // Imported dynamically: `dkv help` doesn't need it.
  const { connect } = await import("../client/client.ts");
  const identity = await identityOf(args);
  const database = shard ?? databaseOf(args);
  try {
    const client = await connect(endpoints, {
      ...identity,
      ...(database === undefined ? {} : { database }),
      ...(limitMs === undefined ? {} : { timeoutMs: limitMs }),
      ...(stop === undefined ? {} : { signal: stop.abortSignal }),
    });
    if (timeoutMs !== undefined) explainWait(client);
    return client;
  } catch (error) {
    if (!hasCode(error, "UNREACHABLE")) throw error;
    const [, silent] = error.message.match(/(\S+) does not respond$/) ?? [];
    const text = silent !== undefined && await acceptsConnections(silent)
      ? `The node at ${silent} accepts connections, but is ${STALLED}`
      : noResponseText(endpoints, error.message);
    throw new ConnectError("UNREACHABLE", text);
  }
}

/** A command with a long timeout waits this long before it reports a missing leader. */
const SILENT_MS_MAX = 3000;

/** After {@linkcode SILENT_MS_MAX}, prints the reason if the client is still open and its node has no leader. */
function explainWait(client: Client): void {
  const explain = ({ nodeId, leader, notReady }: NodeStatus) => {
    if (leader !== "" || notReady === "") return;
    note(`waiting: ${nodeId} is not ready: ${notReady}`);
  };
  // A failed status call needs no message, because the command reports its own errors.
  const ask = () => client.status().then(explain, () => {});
  Deno.unrefTimer(setTimeout(ask, SILENT_MS_MAX));
}

/** No node could be used. The message already says why. */
export class ConnectError extends DkvError {}

const CONNECT_MS_MAX = 500;

/** True if a process listens at the address. The kernel accepts connections even while that process is blocked. */
export async function acceptsConnections(address: string): Promise<boolean> {
  const { host: hostname, port } = splitHostPort(address);
  try {
    const signal = AbortSignal.timeout(CONNECT_MS_MAX);
    (await Deno.connect({ hostname, port, signal })).close();
    return true;
  } catch {
    return false;
  }
}

/** Calls `run` with a client for each shard, one after the other; with `client` if there are none. */
export async function mapShards<T>(
  { client, args, ...options }: {
    client: Client;
    args: Arguments;
    timeoutMs?: number;
  },
  run: (shard: Client) => Promise<T>,
): Promise<T[]> {
  const { shards, database } = await client.status();
  if (shards === 0) return [await run(client)];
  const results: T[] = [];
  for (let at = 0; at < shards; at++) {
    const shard = `${database}#${at}`;
    await using one = await connectClient(args, { ...options, shard });
    results.push(await run(one));
  }
  return results;
}

/** `--database` or DKV_DATABASE; undefined for commands that concern the whole cluster. */
function databaseOf(args: Arguments): string | undefined {
  const { command } = args;
  // `role` and `user` only name a database.
  const isUsed = isCommand(command) && command !== "role" &&
    command !== "user" && specOf(command).options.includes("database");
  if (!isUsed) return undefined;
  return args.text("database") ?? targetOf(args).database ??
    (readVariable("DKV_DATABASE") || undefined);
}

/** What to do if a node responds, but TLS fails, by the end of the client's error. */
const TLS_ADVICE: readonly (readonly [problem: string, advice: string])[] = [
  ["connections: use TLS", "Pass the folder with your certificate as --certs"],
  [
    "from an unknown authority",
    "Renew it with dkv certs renew, or pass the folder with your certificate as --certs",
  ],
  ["the node doesn't use TLS", "Restart it with its certificate"],
  ["has expired", "Renew it with: dkv certs renew"],
  ["for other addresses", "Replace it with: dkv certs node ID --hosts HOST,…"],
];

/** Why TLS failed, and what to do; null if the client's error has another cause. */
export function tlsProblemIn(cause: string): string | null {
  const advice = TLS_ADVICE.find(([problem]) => cause.endsWith(problem))?.[1];
  if (advice === undefined) return null;
  return `${cause.slice(cause.lastIndexOf(": the ") + 2)}. ${advice}`;
}

/** Explains that no node can be used, and what to do. `cause` is the client's error. */
export function noResponseText(
  endpoints: readonly string[],
  cause = "",
): string {
  const tlsProblem = tlsProblemIn(cause);
  if (tlsProblem !== null) {
    return `Cannot connect to ${endpoints.join(", ")}: ${tlsProblem}`;
  }
  const [lookup] = cause.match(/getaddrinfo \S+( \S+)?/) ?? [];
  const reason = lookup === undefined ? "" : ` (${lookup})`;
  const advice = endpoints.join() === DEFAULT_ENDPOINTS
    ? `Start a cluster with: ${typed("cluster")}`
    : "Check the addresses, and that the nodes are running";
  return `No node responds at ${endpoints.join(", ")}${reason}. ${advice}`;
}

/** Prints a result as text, or with `--json` as one object. Bytes get no newline. */
export async function printResult(
  { args, out }: Invocation,
  result: { readonly json: object; readonly text: string | Uint8Array },
): Promise<void> {
  if (args.flag("json")) return await out.line(JSON.stringify(result.json));
  await out.write(result.text);
  if (typeof result.text === "string") await out.write("\n");
}

/** The exit code after a signal. */
export function exitCodeOf(signal: Deno.Signal): number {
  return signal === "SIGINT" ? EXIT.interrupted : EXIT.terminated;
}

/** Reports that something was not found, and returns that exit code. */
export function notFound(message: string): number {
  note(`dkv: ${message}`);
  return EXIT.notFound;
}

/** The actions of a command such as `dkv user`, each with the names of its arguments. */
export type Actions<Run> = Readonly<Record<string, readonly [string[], Run]>>;

/** @throws {UsageError} if the action is unknown, or has the wrong number of arguments. */
export function actionOf<Run>(args: Arguments, actions: Actions<Run>): Run {
  const { command, positionals: [name = "", ...names] } = args;
  const action = Object.hasOwn(actions, name) ? actions[name] : undefined;
  if (action === undefined) {
    const known = ["list", ...Object.keys(actions)].join(", ");
    throw new UsageError(`${command} takes ${known}, not ${name}`);
  }
  const [expected, run] = action;
  if (names.length !== expected.length || names.includes("")) {
    throw new UsageError(
      `${command} ${name} takes ${expected.join(" and ") || "no arguments"}`,
    );
  }
  return run;
}
