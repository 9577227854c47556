/**
 * The command `member`: lists, adds, drains, removes and replaces the nodes of a running cluster. The
 * cluster stores the result of every step, so an interrupted command can be repeated.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { DkvError } from "../../base/errors.ts";
import { joinHostPort, splitHostPort } from "../../base/host_port.ts";
import type { Client } from "../../client/client.ts";
import {
  isLimited,
  type MemberCondition,
  membersOf,
} from "../../proto/formats/cluster_summary.ts";
import {
  type ChangeMembersRequest,
  CLUSTER_METHODS,
} from "../../proto/generated/kvstore_client.ts";
import { command } from "../command.ts";
import { CLIENT_FLAGS, connect, timeoutFlag } from "../connection.ts";
import { CommandError, UsageError } from "../exit.ts";
import { duration, toggle } from "../flags.ts";
import { typed } from "../installation.ts";
import type { Invocation } from "../invocation.ts";
import { Monitor } from "../monitor.ts";
import { note, table } from "../terminal.ts";
import { shardsOn } from "./databases.ts";

const POLL_MS = 500;
/** A change may have to wait for an election, and for the previous change. */
const TIMEOUT_MS = 15_000;

const FLAGS = {
  undo: toggle("drain: let the node have data again"),
  wait: duration("drain, remove, replace: how long to wait; default: forever"),
  ...CLIENT_FLAGS,
  timeout: timeoutFlag(TIMEOUT_MS),
};

type MemberInvocation = Invocation<typeof FLAGS>;

/** The command `member`. */
export const member = command({
  usage: [
    "[list]",
    "add ID HOST:PORT",
    "drain ID [--undo]",
    "remove ID",
    "replace ID [HOST:PORT]",
    "replace ID NEW_ID HOST:PORT",
  ],
  about: "list, add, remove and replace nodes",
  details: [
    "add prints the command that starts the new node, and creates its certificate if the key of the CA is here. The other nodes need no change and no restart.",
    "drain moves the replicas of all databases except default to other nodes, and waits for that. remove drains a running node first.",
    "replace gives the id of a stopped node to a new disk or machine. With NEW_ID, it adds that node, waits until it is ready, and removes the old one, which may be running.",
  ],
  permissions: ["write"],
  examples: ["dkv member list"],
  synonyms: ["members", "drain"],
  actions: ["list", "add", "drain", "remove", "replace"],
  flags: FLAGS,
  async run(cli) {
    const action = await actionOf(cli);
    await using monitor = new Monitor(cli);
    const rows = await monitor.poll();
    // A node that leaves can't report the end of its own removal.
    const others = rows.filter(({ status }) =>
      status?.notReady === "" && status.nodeId !== cli.positionals[1]
    ).map(({ address }) => address);
    await using client = await connect(cli, {
      ...others.length > 0 && { endpoints: others, timeoutMs: TIMEOUT_MS },
    });
    if (isLimited(await client.status())) {
      throw new DkvError(
        "AUTH_REQUIRED",
        "Log in as root to manage the members",
      );
    }
    await action(new Members(cli, { client, monitor }));
  },
});

/** @throws {UsageError} */
async function actionOf(
  cli: MemberInvocation,
): Promise<(members: Members) => Promise<void>> {
  const [action = "list", ...words] = cli.positionals;
  const [id = "", second = ""] = words;
  const address = words.length > 1 ? words.at(-1)! : null;
  if (address !== null && ["add", "replace"].includes(action)) {
    const { addressProblem } = await import("../../base/address.ts");
    const problem = addressProblem(address);
    if (problem) throw new UsageError(problem);
  }
  switch (`${action} ${words.length}`) {
    case "list 0":
      return (members) => members.list();
    case "add 2":
      return (members) => members.add(id, second);
    case "drain 1":
      return (members) =>
        cli.flags.undo ? members.undrain(id) : members.drain(id);
    case "remove 1":
      return (members) => members.remove(id);
    case "replace 1":
    case "replace 2":
      return (members) => members.replaceStopped(id, address);
    case "replace 3":
      return (members) =>
        members.replace(id, { id: second, address: address! });
    default:
      throw new UsageError(
        "member takes list, add ID ADDRESS, drain ID, remove ID, replace ID [ADDRESS], or replace ID NEW_ID ADDRESS",
      );
  }
}

class Members {
  readonly #cli: MemberInvocation;
  readonly #client: Client;
  readonly #monitor: Monitor;
  /** When `--wait` ends, as `performance.now()`. */
  readonly #endMs: number;

  constructor(
    cli: MemberInvocation,
    { client, monitor }: { client: Client; monitor: Monitor },
  ) {
    this.#monitor = monitor;
    this.#cli = cli;
    this.#client = client;
    this.#endMs = performance.now() + (cli.flags.wait ?? Infinity);
  }

  /** Works without a majority, but then doesn't know the replicas. */
  async list(): Promise<void> {
    const all = await this.#members();
    const { notReady } = await this.#client.status();
    const list = notReady === "" ? await this.#client.databases.list() : null;
    const members = all.map(({ nodeId, address, isVoter, problem, reason }) => {
      const replicas = list && shardsOn(nodeId, list).length;
      const drain = list?.drainingNodes.includes(nodeId) &&
        (replicas === 0 ? "drained" : "draining");
      const state = [reason ?? problem, drain].filter(Boolean).join(", ") ||
        "ready";
      const role = isVoter ? "voter" : "learner";
      return { nodeId, address, role, replicas, state };
    });
    const lines = table(
      ["NODE", "ADDRESS", "ROLE", "REPLICAS", "STATE"],
      members.map((one) => Object.values(one).map((cell) => `${cell ?? "?"}`)),
    );
    await this.#cli.printNow({ members }, lines);
  }

  async add(nodeId: string, address: string): Promise<void> {
    const members = await this.#members();
    const { isSameAddress } = await import("../../base/address.ts");
    const known = members.find((one) => one.nodeId === nodeId);
    if (known?.isStarted && isSameAddress(known.address, address)) {
      const text = `${nodeId} is already a member`;
      return await this.#cli.printNow({ nodeId, address }, text);
    }
    await this.#introduce(
      { nodeId, add: address },
      `${nodeId} was added. Start it with an empty data directory:`,
    );
    const [first, ...others] = members.filter((one) => one !== known);
    if (first === undefined || others.length > 0) return;
    note(
      `warning: add ${nodeId} to the nodes that ${first.nodeId} starts with. ` +
        "Otherwise, it starts a second cluster if it loses its disk",
    );
  }

  async drain(nodeId: string): Promise<void> {
    await this.#client.databases.drain(nodeId);
    const stuck = await this.#awaitDrain(nodeId);
    if (stuck !== "") {
      const undo = typed("member", `drain ${nodeId} --undo`);
      throw new CommandError(
        `${nodeId} is draining, but keeps its replicas of ${stuck}: too few other nodes are running. ` +
          `Start or add one, or run: ${undo}`,
      );
    }
    await this.#cli.printNow(
      { nodeId, isDrained: true },
      `${nodeId} is drained`,
    );
  }

  async undrain(nodeId: string): Promise<void> {
    await this.#find(nodeId);
    await this.#client.databases.drain(nodeId, false);
    const text = `${nodeId} can have replicas again`;
    await this.#cli.printNow({ nodeId, isDrained: false }, text);
  }

  /** Drains a running node first, so that no database loses a replica unless it must. */
  async remove(nodeId: string): Promise<void> {
    const { databases } = this.#client;
    const { isRunning, isStarted } = await this.#find(nodeId);
    const drains = isRunning && isStarted;
    const wasDraining = (await databases.list()).drainingNodes.includes(nodeId);
    if (drains) await databases.drain(nodeId);
    const stuck = drains ? await this.#awaitDrain(nodeId) : "";
    try {
      await this.#change({ nodeId, remove: true });
    } catch (error) {
      const isRefused = error instanceof DkvError && error.noEffect;
      if (isRefused && drains && !wasDraining) {
        await databases.drain(nodeId, false);
      }
      throw error;
    }
    if (stuck !== "") {
      note(
        `warning: no other node could take its replicas of ${stuck}. Add a node`,
      );
    }
    await this.#cli.printNow(
      { nodeId, isRemoved: true },
      `${nodeId} was removed`,
    );
  }

  /** Gives the id of a stopped node to another disk or machine. */
  async replaceStopped(nodeId: string, moved: string | null): Promise<void> {
    const old = await this.#find(nodeId);
    if (old.isRunning) {
      throw new CommandError(
        `${nodeId} is still running. Stop it first, or give its successor another id: ` +
          typed("member", `replace ${nodeId} NEW_ID ${moved ?? "HOST:PORT"}`),
      );
    }
    const address = moved ?? old.address;
    await this.#introduce(
      { nodeId, move: address },
      `The cluster expects ${nodeId} at ${address}. Start it with its latest data directory, or an empty one:`,
    );
  }

  /** Removes a node once its successor is ready. */
  async replace(
    nodeId: string,
    { id, address }: { id: string; address: string },
  ): Promise<void> {
    if (id === nodeId) return await this.replaceStopped(nodeId, address);
    await this.#find(nodeId);
    await this.add(id, address);
    await this.#waitWhile(async () => {
      const { problem, reason } = await this.#find(id);
      return problem === "" ? null : reason ?? `${id} is ${problem}`;
    });
    await this.remove(nodeId);
  }

  /** Waits for all replicas that can move. Returns the databases with a replica that can't, as text. */
  async #awaitDrain(nodeId: string): Promise<string> {
    let stuck = "";
    await this.#waitWhile(async () => {
      const list = await this.#client.databases.list();
      // The list omits the replicas of a database that is being restored, so this node may still have some.
      const [hidden] = list.restoring ?? [];
      if (hidden !== undefined) {
        return `the restore of ${hidden} must finish, or be canceled`;
      }
      const targets = (await this.#members())
        .filter((one) =>
          one.isRunning && !list.drainingNodes.includes(one.nodeId)
        );
      const left = shardsOn(nodeId, list);
      const canMove = left.some(({ nodes, isMoving, lacksMajority }) =>
        !lacksMajority &&
        (isMoving || targets.some((one) => !nodes.includes(one.nodeId)))
      );
      stuck = [...new Set(left.map(({ database }) => database))].join(", ");
      if (!canMove) return null;
      const problems = targets.filter(({ problem }) => problem !== "")
        .map((one) => `; ${one.nodeId} is ${one.problem}`);
      return `replicas left on ${nodeId}: ${left.length}${problems.join("")}`;
    });
    return stuck;
  }

  /** Polls until `reason` returns null, and prints each new reason. */
  async #waitWhile(reason: () => Promise<string | null>): Promise<void> {
    for (let noted = "";; await delay(POLL_MS)) {
      const text = await reason();
      if (text === null) return;
      if (performance.now() >= this.#endMs) {
        throw new CommandError(
          `Stopped waiting: ${text}. Repeat the command to continue`,
        );
      }
      if (text !== noted) note(`waiting: ${noted = text}`);
    }
  }

  /** Adds or moves a node, and prints how to start it. */
  async #introduce(change: ChangeMembersRequest, heading: string) {
    const { nodeId } = change;
    const address = change.add ?? change.move ?? "";
    const { nodeOptions, httpPort: port, httpHosts } = await this.#change(
      change,
    );
    const { host } = splitHostPort(address);
    // On a machine with other nodes, their HTTP port is taken.
    const isAlone = (await this.#client.status()).members.every((one) =>
      one.nodeId === nodeId || one.address === "" ||
      splitHostPort(one.address).host !== host
    );
    const options = [`--id=${nodeId}`, ...nodeOptions];
    if (port !== 0 && isAlone) {
      options.push(`--http=${joinHostPort({ host, port })}`);
    }
    const lines = [
      heading,
      `  ${typed("node", options.map(shellWord).join(" "))}`,
    ];
    if (options.some((option) => option.startsWith("--config="))) {
      lines.push("It needs an unchanged copy of that configuration file.");
    }
    const owner = { id: nodeId, hosts: [host, ...httpHosts] };
    const { provideCertificate } = await import("../certificate_folder.ts");
    const advice = await provideCertificate(this.#cli, owner);
    if (advice !== null) lines.push(advice);
    await this.#cli.printNow({ nodeId, address, options }, lines);
  }

  #change(change: ChangeMembersRequest) {
    return this.#client.request(CLUSTER_METHODS.ChangeMembers, change, {
      write: true,
    });
  }

  async #members(): Promise<MemberCondition[]> {
    const members = membersOf(await this.#monitor.poll());
    if (members.length === 0) {
      throw new DkvError("UNREACHABLE", "No node has sent its status in time");
    }
    return members.sort((a, b) => a.nodeId < b.nodeId ? -1 : 1);
  }

  /** @throws {DkvError} MEMBERSHIP_REFUSED */
  async #find(nodeId: string): Promise<MemberCondition> {
    const members = await this.#members();
    const found = members.find((one) => one.nodeId === nodeId);
    if (found !== undefined) return found;
    const ids = members.map((one) => one.nodeId).join(", ");
    throw new DkvError(
      "MEMBERSHIP_REFUSED",
      `The cluster has no node ${nodeId}, only ${ids}`,
    );
  }
}

/** IPv6 addresses and wildcards need quotes in a shell. */
function shellWord(word: string): string {
  return /^[\w=,:./-]+$/.test(word)
    ? word
    : `'${word.replaceAll("'", `'\\''`)}'`;
}
