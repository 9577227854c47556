/**
 * Polls the status of all nodes, for the commands that show it and to explain why a command has
 * failed.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../base/client_limits.ts";
import { DkvError, hasClass } from "../base/errors.ts";
import type {
  Client,
  DatabaseInfo,
  DatabaseList,
  NodeStatus,
} from "../client/client.ts";
import {
  inOneCluster,
  membersOf,
  type NodeRow,
  summaryOf,
  UNREACHABLE,
} from "../client/admin/cluster_summary.ts";
import { DEFAULT_ENDPOINTS } from "../client/transport/addresses.ts";
import { HAS_READ_VARIABLES } from "../client/transport/connect_target.ts";
import { LateLoginError } from "../client/transport/retry.ts";
import { connectionFailure } from "../client/transport/unreachable.ts";
import { isLimited } from "../proto/formats/node_status.ts";
import { ConnectError, isStalled } from "./connection.ts";
import { identityOf, targetOf } from "./identity.ts";
import type { Invocation } from "./invocation.ts";
import { oneLine } from "./terminal.ts";

/** A node that doesn't respond within this time is shown as unreachable. */
export const STATUS_TIMEOUT_MS = 2000;
/** A busy node takes much longer to check a password than to report its status. */
const LOGIN_TIMEOUT_MS = 10_000;

/**
 * Returns a more helpful error for a failed operation, by polling all nodes once. The original
 * error comes from a single node, which knows only that it can't reach a leader. Returns the
 * original error if the cluster seems fine.
 */
export async function withCause(
  error: unknown,
  cli: Invocation,
): Promise<unknown> {
  const isOutage = error instanceof DkvError &&
    !(error instanceof ConnectError) &&
    (hasClass(error, "unavailable", "timeout") ||
      error.code === "OUTCOME_UNKNOWN");
  if (!isOutage) return error;
  // Ignore a failed poll: without a leader, even the login may fail.
  const rows = await pollMembers(cli).catch((): NodeRow[] => []);
  const summary = summaryOf(rows);
  // The first rows are the nodes that the command was given. The poll has discovered the rest.
  const unready = rows.slice(0, targetOf(cli).addresses.length)
    .find(({ status }) => status?.notReady)?.status;
  const isKnown = summary?.acceptsWrites === false &&
    membersOf(rows).length > 0;
  const cause = isKnown
    ? summary.text
    : unready && `${unready.nodeId} is not ready: ${unready.notReady}`;
  const majority = majorityText(rows);
  if (majority === null && cause === undefined) return error;
  const text = majority ?? `The cluster reports: ${cause}`;
  // A node has responded to the poll, so the problem is the missing leader, not the connection.
  if (error.code === "UNREACHABLE") return new DkvError("NO_LEADER", text);
  const isEnough = majority !== null && error.code !== "OUTCOME_UNKNOWN";
  const first = isEnough ? "" : `${error.message}. `;
  return new DkvError(error.code, first + text);
}

/** Polls all members once. */
export async function pollMembers(cli: Invocation): Promise<NodeRow[]> {
  await using monitor = new Monitor(cli);
  return await monitor.poll();
}

/**
 * Explains that too few voters respond. Returns null if there is a leader or a majority, or if
 * nodes are running that wait for something else.
 */
export function majorityText(rows: readonly NodeRow[]): string | null {
  const statuses = rows.flatMap(({ status }) => status ?? []);
  const [newest] = statuses.toSorted((a, b) => b.lastIndex - a.lastIndex);
  // A limited status, which a caller without a login gets, has no members to count.
  if (newest === undefined || isLimited(newest)) return null;
  // Such a node has no status, but exists: it has responded, or its port accepts connections.
  if (rows.some((row) => row.hasResponded || row.isStalled)) return null;
  if (statuses.some(({ leader }) => leader !== "")) return null;
  const voters = newest.members.filter(({ suffrage }) => suffrage === "voter");
  const ids = statuses.map(({ nodeId }) => nodeId);
  const reached = voters.filter(({ nodeId }) => ids.includes(nodeId)).length;
  const majority = Math.floor(voters.length / 2) + 1;
  if (reached >= majority) return null;
  // From this side of a broken network, running nodes look like stopped nodes.
  return `Only ${reached} of ${voters.length} nodes can be reached, and ${majority} are needed to read and ` +
    "write. Check the network, or start another one; until then, only reads with --allow-stale work";
}

/**
 * Polls the status of all members over connections that stay open. Each node gets one attempt
 * without retries, so that a dead node doesn't delay the table.
 */
export class Monitor implements AsyncDisposable {
  /** The addresses that the user has given, then the addresses that members have reported. */
  readonly #addresses: string[];
  readonly #timeoutMs: number;
  readonly #cli: Invocation;
  /**
   * The client for all addresses. A client that hasn't learned the id of its cluster is closed
   * after the poll, so that the next poll connects again.
   */
  #client: Client | null = null;
  #clusterId: string | undefined;

  constructor(cli: Invocation, timeoutMs: number = STATUS_TIMEOUT_MS) {
    this.#cli = cli;
    this.#addresses = [...targetOf(cli).addresses];
    this.#timeoutMs = timeoutMs;
  }

  async poll(): Promise<NodeRow[]> {
    const given = await this.#statuses(this.#addresses);
    const rows = inOneCluster(given, this.#clusterId);
    const discovered = this.#discover(rows);
    if (discovered.length === 0) return withoutUnusedDefaults(rows);
    this.#addresses.push(...discovered);
    // A client's addresses are fixed when it connects, so close it to connect to the new addresses
    // too.
    await this[Symbol.asyncDispose]();
    const all = [...given, ...await this.#statuses(discovered)];
    return inOneCluster(all, this.#clusterId);
  }

  /** The databases; null if `default` is the only database, or has no leader. */
  async databases(rows: readonly NodeRow[]): Promise<DatabaseList | null> {
    // `weakestShard` is empty if `default` is the only database.
    if (!rows.some(({ status }) => status?.weakestShard)) return null;
    return await this.#client?.databases.list() ?? null;
  }

  /** The database `default`; undefined if it has no leader, or the cluster doesn't list it. */
  async defaultDatabase(
    rows: readonly NodeRow[],
  ): Promise<DatabaseInfo | undefined> {
    if (!rows.some(({ status }) => status?.role === "leader")) return undefined;
    const list = await this.#client?.databases.list().catch((error) => {
      if (!(error instanceof DkvError)) throw error;
    });
    return list?.databases.find(({ name }) => name === "default");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#client?.close();
    this.#client = null;
  }

  async #statuses(addresses: readonly string[]): Promise<NodeRow[]> {
    const client = this.#client ??= await this.#connect();
    const rows = await Promise.all(
      addresses.map((address) =>
        nodeRow(address, this.#status(client, address))
      ),
    );
    if (client.clusterId === "") await this[Symbol.asyncDispose]();
    else this.#cli.clusterId = this.#clusterId ??= client.clusterId;
    return rows;
  }

  /**
   * Asks one node for its status. A slow DNS look-up doesn't count for the timeout, or every node
   * would seem to be unreachable.
   */
  async #status(client: Client, address: string): Promise<NodeStatus> {
    const endMs = performance.now() + CLIENT_LIMITS.lookupMsMax;
    while (true) {
      try {
        return await client.status(address, { timeoutMs: this.#timeoutMs });
      } catch (error) {
        const isLookingUp = connectionFailure(error)?.kind === "lookingUp";
        if (!isLookingUp || performance.now() > endMs) throw error;
      }
    }
  }

  async #connect(): Promise<Client> {
    const { connect } = await import("../client/client.ts");
    const identity = await identityOf(this.#cli);
    this.#clusterId ??= identity.clusterId;
    const options = {
      ...identity,
      timeoutMs: this.#timeoutMs,
      [HAS_READ_VARIABLES]: true, // The command line reads DKV_USER and the like itself.
    };
    return await connect(this.#addresses, options).catch((error) => {
      if (hasClass(error, "denied")) throw error;
      // The error has the reason of only one node, but the table should show a reason for each
      // node. So connect lazily, which doesn't fail, and let each status call fail by itself.
      const lazily = { ...options, lazy: true, timeoutMs: LOGIN_TIMEOUT_MS };
      return connect(this.#addresses, lazily);
    });
  }

  /**
   * Finds members that haven't been polled yet. Compares ids, because a node may have two
   * addresses.
   */
  #discover(rows: readonly NodeRow[]): string[] {
    const ids = new Set(rows.map(({ status }) => status?.nodeId));
    const members = rows.flatMap(({ status }) => status?.members ?? []);
    const unknown = members.filter(({ nodeId, address }) =>
      !ids.has(nodeId) && address !== "" && !this.#addresses.includes(address)
    );
    return [...new Set(unknown.map(({ address }) => address))].sort();
  }
}

/**
 * A single node for development uses only one of the default addresses. Rows for the other two
 * would look like failed nodes.
 */
export function withoutUnusedDefaults(rows: NodeRow[]): NodeRow[] {
  const isDefault =
    rows.map(({ address }) => address).join() === DEFAULT_ENDPOINTS;
  return isDefault && rows.some(({ status }) => status?.isForDevelopment)
    ? rows.filter(({ error }) => error !== UNREACHABLE)
    : rows;
}

/**
 * The table row of a node: its status, or why there is none. A node that is still waiting for other
 * nodes refuses with NO_LEADER, and its message says what it waits for.
 */
async function nodeRow(
  address: string,
  asked: Promise<NodeStatus>,
): Promise<NodeRow> {
  try {
    return { address, status: await asked };
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
    const { code, message } = error;
    if (code === "NO_LEADER") {
      return { address, error: oneLine(message), hasResponded: true };
    }
    // The node responds, but the user isn't logged in. That is an error of the whole command.
    if (hasClass(error, "denied") || error instanceof LateLoginError) {
      throw error;
    }
    const failure = connectionFailure(error);
    return {
      address,
      error: UNREACHABLE,
      cause: message,
      failure,
      isStalled: failure !== undefined && await isStalled(failure),
    };
  }
}
