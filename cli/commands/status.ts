/**
 * The commands `status` and `transfer-leader`.
 *
 * @module
 */

import { dim, green, red, yellow } from "@std/fmt/colors";
import { format } from "@std/fmt/bytes";
import { type Arguments, EXIT, UsageError } from "../arguments.ts";
import {
  hasReason,
  isLimited,
  membersOf,
  type Row,
  STALLED,
  summaryOf,
  UNREACHABLE,
  upgradeOf,
} from "../../proto/formats/cluster_summary.ts";
import type {
  Client,
  ConnectOptions,
  NodeStatus,
} from "../../client/client.ts";
import { Connections } from "../../client/connections.ts";
import { Endpoint } from "../../client/endpoints.ts";
import { DkvError, type ErrorCode } from "../../base/errors.ts";
import { leaderlessOf, overviewOf } from "./databases.ts";
import { identityOf } from "../identity.ts";
import {
  acceptsConnections,
  connectClient,
  endpointsOf,
  type Invocation,
  noResponseText,
  printResult,
  tlsProblemIn,
} from "../invocation.ts";
import {
  isDumbTerminal,
  note,
  oneLine,
  StopSignals,
  table,
} from "../terminal.ts";

/** A node that doesn't respond within this time is shown as unreachable. */
const TIMEOUT_MS = 2000;
const INTERVAL_MS = 1000;
const WAIT_INTERVAL_MS = 250;
const INTERVAL_MS_MIN = 100;
const CLEAR_SCREEN = "\x1b[H\x1b[J";

/** `dkv status`: prints a table of all members, including those not in `--endpoints`. */
export async function status(invocation: Invocation): Promise<number> {
  const { args, out } = invocation;
  args.expect();
  const isLive = args.flag("watch");
  const intervalMs = args.duration("interval") ?? INTERVAL_MS;
  if (!isLive && args.givenOptions.includes("interval")) {
    throw new UsageError("--interval requires --watch");
  }
  if (intervalMs < INTERVAL_MS_MIN) {
    throw new UsageError(`--interval takes at least ${INTERVAL_MS_MIN} ms`);
  }
  const waits = args.givenOptions.includes("wait");
  if (waits && isLive) {
    throw new UsageError("--wait cannot be combined with --watch");
  }
  const endMs = performance.now() +
    (args.textOrEmpty("wait")
      ? args.duration("wait")!
      : args.duration("timeout") ?? Infinity);
  let noted = "";
  const monitor = new Monitor(
    args,
    Math.min(args.duration("timeout") ?? TIMEOUT_MS, TIMEOUT_MS),
  );
  using stop = new StopSignals();
  let rows: Row[] = [];
  do {
    rows = await monitor.poll();
    while (
      waits && !mayStopNode(rows) && performance.now() < endMs &&
      stop.received === null
    ) {
      const text = summaryOf(rows)?.text ?? "no node responds";
      if (text !== noted) note(`waiting: ${noted = text}`);
      await stop.sleep(WAIT_INTERVAL_MS);
      rows = await monitor.poll();
    }
    await show(invocation, rows);
    if (!args.flag("json")) {
      for (const line of await monitor.databases(rows)) await out.line(line);
    }
    await out.flush();
    if (isLive) await stop.sleep(intervalMs);
  } while (isLive && stop.received === null);
  await monitor.close();
  const summary = summaryOf(rows);
  if (summary !== null) {
    const isDone = waits ? summary.mayStopNode : summary.acceptsWrites;
    return isDone ? EXIT.done : EXIT.unavailable;
  }
  if (rows.some(hasReason)) {
    return EXIT.unavailable;
  }
  if (rows.some(({ isStalled }) => isStalled)) return EXIT.unreachable;
  const causes = rows.flatMap(({ cause }) => cause ?? []);
  const cause = causes.find((cause) => tlsProblemIn(cause) !== null);
  note(`dkv: ${noResponseText(endpointsOf(args), cause)}`);
  return EXIT.unreachable;
}

/** @throws {DkvError} AUTH_REQUIRED if the nodes don't tell this client. */
function mayStopNode(rows: readonly Row[]): boolean {
  const statuses = rows.flatMap(({ status }) => status ?? []);
  if (
    statuses.every(isLimited) &&
    statuses.some(({ notReady }) => notReady === "")
  ) {
    throw new DkvError(
      "AUTH_REQUIRED",
      "Log in to see whether a node may be stopped",
    );
  }
  return summaryOf(rows)?.mayStopNode ?? false;
}

/**
 * Polls all nodes once, to name the cause of a failed operation. Its error comes from one node, which only
 * knows that it can't reach a leader. Returns the same error if the cluster seems fine.
 */
export async function withCause(
  error: DkvError,
  args: Arguments,
): Promise<DkvError> {
  // Without a leader, the login may fail, too.
  const rows = await pollMembers(args).catch((): Row[] => []);
  const summary = summaryOf(rows);
  const unready = rows.slice(0, endpointsOf(args).length)
    .find(({ status }) => status?.notReady)?.status;
  const isKnown = summary?.acceptsWrites === false &&
    membersOf(rows).length > 0;
  const cause = isKnown
    ? summary.text
    : unready && `${unready.nodeId} is not ready: ${unready.notReady}`;
  const majority = majorityText(rows);
  if (majority === null && cause === undefined) return error;
  const text = majority ?? `The cluster reports: ${cause}`;
  // A node has responded.
  if (error.code === "UNREACHABLE") return new DkvError("NO_LEADER", text);
  const isEnough = majority !== null && error.code !== "OUTCOME_UNKNOWN";
  return new DkvError(
    error.code,
    isEnough ? text : `${error.message}. ${text}`,
  );
}

/** Polls all members once. */
export async function pollMembers(args: Arguments): Promise<Row[]> {
  await using monitor = new Monitor(args);
  return await monitor.poll();
}

/**
 * Explains that too few voters are running. Returns null if there is a leader or a majority, or if
 * nodes are running that wait for something else.
 */
export function majorityText(rows: readonly Row[]): string | null {
  const statuses = rows.flatMap(({ status }) => status ?? []);
  const [newest] = statuses.toSorted((a, b) => b.lastIndex - a.lastIndex);
  if (newest === undefined || isLimited(newest)) return null;
  if (rows.some((row) => hasReason(row) || row.isStalled)) return null;
  if (statuses.some(({ leader }) => leader !== "")) return null;
  const voters = newest.members.filter(({ suffrage }) => suffrage === "voter");
  const running =
    voters.filter((voter) =>
      statuses.some(({ nodeId }) => nodeId === voter.nodeId)
    ).length;
  const majority = Math.floor(voters.length / 2) + 1;
  if (running >= majority) return null;
  return `Only ${running} of ${voters.length} nodes ${
    running === 1 ? "is" : "are"
  } running, and ${majority} are needed to read and write. Start another one; until then, only ` +
    "reads with --serializable work";
}

/**
 * Polls the status of all members over connections that stay open. Each node gets one attempt
 * without retries, so that a dead one doesn't delay the table.
 */
export class Monitor implements AsyncDisposable {
  /** Those given by the user, then those reported by members. */
  readonly #addresses: string[];
  readonly #timeoutMs: number;
  readonly #args: Arguments;
  /** Connected to all addresses; null until a node has been reached. */
  #client: Client | null = null;

  constructor(args: Arguments, timeoutMs: number = TIMEOUT_MS) {
    this.#args = args;
    this.#addresses = endpointsOf(args);
    this.#timeoutMs = timeoutMs;
  }

  async poll(): Promise<Row[]> {
    const rows = await this.#statuses(this.#addresses);
    const discovered = this.#discover(rows);
    if (discovered.length === 0) return rows;
    this.#addresses.push(...discovered);
    // The client takes its addresses when it connects.
    await this.close();
    return [...rows, ...await this.#statuses(discovered)];
  }

  /** A table of the databases; nothing if `default` is the only one, or has no leader. */
  async databases(rows: readonly Row[]): Promise<string[]> {
    const hasOthers = rows.some(({ status }) => status?.weakestShard);
    if (!hasOthers || this.#client === null) return [];
    try {
      const list = await this.#client.databases.list();
      return ["", ...overviewOf(list), ...leaderlessOf(list).map(yellow)];
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      return ["", `Cannot list the databases: ${oneLine(error.message)}`];
    }
  }

  async close(): Promise<void> {
    await this.#client?.close();
    this.#client = null;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #statuses(addresses: readonly string[]): Promise<Row[]> {
    const { connect } = await import("../../client/client.ts");
    const timeoutMs = this.#timeoutMs;
    // Outside of `try`: if it fails, the nodes have nothing to do with it.
    const identity = this.#client === null ? await identityOf(this.#args) : {};
    try {
      this.#client ??= await connect(this.#addresses, {
        ...identity,
        timeoutMs,
      });
    } catch (error) {
      if (!(error instanceof DkvError) || REFUSALS.includes(error.code)) {
        throw error;
      }
      // The error has the reason of only one node.
      return await Promise.all(
        addresses.map((address) =>
          rowWithoutLogin(address, { ...identity, timeoutMs })
        ),
      );
    }
    const client = this.#client;
    return await Promise.all(addresses.map(async (address) => {
      try {
        return { address, status: await client.status(address, { timeoutMs }) };
      } catch (error) {
        return await failureOf(address, error);
      }
    }));
  }

  /**
   * Finds members that haven't been polled yet. Compares ids, because a node may have two
   * addresses.
   */
  #discover(rows: readonly Row[]): string[] {
    const ids = new Set(rows.map(({ status }) => status?.nodeId));
    const members = rows.flatMap(({ status }) => status?.members ?? []);
    const unknown = members.filter(({ nodeId, address }) =>
      !ids.has(nodeId) && address !== "" && !this.#addresses.includes(address)
    );
    return [...new Set(unknown.map(({ address }) => address))].sort();
  }
}

const REFUSALS: readonly ErrorCode[] = [
  "AUTH_REQUIRED",
  "AUTH_FAILED",
  "AUTH_TOKEN_INVALID",
  "PERMISSION_DENIED",
];

async function rowWithoutLogin(
  address: string,
  { tls, timeoutMs }: ConnectOptions & { timeoutMs: number },
): Promise<Row> {
  const connections = new Connections([address], {
    tls: typeof tls === "object" ? tls : null,
  });
  try {
    const endpoint = new Endpoint(connections.all[0]!);
    return { address, status: await endpoint.status({ timeoutMs }) };
  } catch (error) {
    return await failureOf(address, error);
  } finally {
    connections.close();
  }
}

/** The row of a node without a status. One that waits for others gives the reason. */
async function failureOf(address: string, error: unknown): Promise<Row> {
  if (!(error instanceof DkvError)) throw error;
  const { code, message } = error;
  if (code === "NO_LEADER") return { address, error: oneLine(message) };
  // The node responds, but not to this user.
  if (REFUSALS.includes(code)) throw error;
  const isStalled = message.endsWith("does not respond") &&
    await acceptsConnections(address);
  return { address, error: UNREACHABLE, cause: message, isStalled };
}

/** `unreachable`, with the reason if TLS failed. */
function failureText({ error = "", cause = "", isStalled }: Row): string {
  if (isStalled) return STALLED;
  const problem = tlsProblemIn(cause);
  return problem === null ? error : `${error}: ${problem}`;
}

async function show(
  { args, out }: Invocation,
  rows: readonly Row[],
): Promise<void> {
  if (args.flag("json")) {
    const newest = newestIndex(rows);
    for (const { address, status, cause, ...row } of rows) {
      const error = row.isStalled ? STALLED : row.error;
      const lag = status === undefined
        ? {}
        : { lag: newest - status.appliedIndex };
      await out.line(
        JSON.stringify({ endpoint: address, ...status, ...lag, error, cause }),
      );
    }
    return;
  }
  const isLive = args.flag("watch");
  if (isLive && out.isTerminal && !isDumbTerminal()) {
    await out.write(CLEAR_SCREEN);
  }
  if (isLive) await out.line(dim(new Date().toTimeString().slice(0, 8)));
  for (const line of statusTable(rows)) await out.line(line);
}

/** The highest known log index. A node's lag is its distance from it. */
function newestIndex(rows: readonly Row[]): number {
  return Math.max(
    0,
    ...rows.map(({ status }) =>
      Math.max(status?.commitIndex ?? 0, status?.appliedIndex ?? 0)
    ),
  );
}

/** These fit in 80 columns. `--json` prints everything. */
const HEADINGS = [
  "NODE",
  "ADDRESS",
  "ROLE",
  "LAG",
  "REVISION",
  "KEYS",
  "SIZE",
  "VERSION",
] as const;

/** Formats the summary and the table. Adds advice about a missing majority and certificates. */
export function statusTable(rows: readonly Row[]): string[] {
  const newest = newestIndex(rows);
  // Other members know the id of an unreachable node.
  const ids = new Map(
    rows.flatMap(({ status }) => status?.members ?? [])
      .map(({ address, nodeId }) => [address, nodeId]),
  );
  const cells = rows.map((row) => {
    const { address, status } = row;
    return status === undefined
      ? [ids.get(address) ?? "?", address, failureText(row)]
      : isLimited(status)
      ? [status.nodeId, address, status.role]
      : [
        status.nodeId,
        address,
        status.role,
        String(newest - status.appliedIndex),
        String(status.revision),
        String(status.keys),
        format(status.diskBytes, { binary: true }),
        status.version,
      ];
  });
  const majority = majorityText(rows);
  const upgrade = upgradeOf(rows);
  return [
    ...summaryLine(rows),
    ...table(HEADINGS, cells, paint),
    ...rows.flatMap(({ status }) =>
      status?.diskWarning
        ? yellow(`${status.nodeId}: ${status.diskWarning}`)
        : []
    ),
    ...majority === null ? [] : [majority],
    ...upgrade.isPending ? [yellow(upgrade.summary)] : [],
    ...rows.flatMap(({ status }) => status?.certificateWarning || [])
      .map(yellow),
  ];
}

function summaryLine(rows: readonly Row[]): string[] {
  const summary = summaryOf(rows);
  if (summary === null) return [];
  const { acceptsWrites, text } = summary;
  if (!acceptsWrites) return [red(text)];
  return [text.startsWith("survives") ? green(text) : yellow(text)];
}

function paint(line: string, [, , role]: readonly string[]): string {
  if (role === "leader") return green(line);
  return role === STALLED || role?.startsWith(UNREACHABLE) ? red(line) : line;
}

/** `dkv transfer-leader [NODE]`: by default to the most up-to-date follower. */
export async function transferLeader(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const [nodeId, ...rest] = args.positionals;
  if (rest.length > 0 || nodeId === "") {
    throw new UsageError("transfer-leader takes at most one NODE");
  }
  await using client = await connectClient(args);
  if (nodeId !== undefined) checkCanLead(nodeId, await client.status());
  const leader = await client.transferLeadership(nodeId);
  await printResult(invocation, {
    json: { leader },
    text: `${leader} is the leader`,
  });
  return EXIT.done;
}

/** @throws {DkvError} MEMBERSHIP_REFUSED if the node is unknown or down, with those that run. */
function checkCanLead(nodeId: string, { leader, members }: NodeStatus): void {
  // The node reports this error itself.
  if (leader === "") return;
  const running = members.filter(({ suffrage, connected }) =>
    suffrage === "voter" && connected
  ).map((member) => member.nodeId);
  if (running.includes(nodeId)) return;
  const member = members.find((member) => member.nodeId === nodeId);
  const reason = member === undefined
    ? "the cluster has no such node"
    : member.connected
    ? "it is still copying the data"
    : "it isn't running";
  throw new DkvError(
    "MEMBERSHIP_REFUSED",
    `${nodeId} cannot lead: ${reason}. Running nodes: ${running.join(", ")}`,
  );
}
