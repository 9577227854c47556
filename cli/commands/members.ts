/**
 * The command `member`: lists, adds, drains, removes and replaces the nodes of a running cluster.
 * The cluster stores the result of every step, so an interrupted command can be repeated.
 *
 * To _drain_ a node is to move its replicas of all databases except `default` to other nodes.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { DkvError } from "../../base/errors.ts";
import { joinHostPort, splitHostPort } from "../../base/network/host_port.ts";
import { Admin } from "../../client/admin.ts";
import type { Client } from "../../client/client.ts";
import {
  type MemberCondition,
  membersOf,
} from "../../client/admin/cluster_summary.ts";
import { isLimited } from "../../proto/formats/node_status.ts";
import { command } from "../command.ts";
import { CLIENT_FLAGS, connect, timeoutFlag } from "../connection.ts";
import { CommandError, UsageError } from "../exit.ts";
import { duration, toggle } from "../flags.ts";
import { typed } from "../installation.ts";
import {
  type Actions,
  type ActionWords,
  formsOf,
  type Invocation,
} from "../invocation.ts";
import { Monitor } from "../monitor.ts";
import { note, shellWord, table } from "../terminal.ts";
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

/** What the actions work with. */
interface Context {
  readonly cli: Invocation<typeof FLAGS>;
  readonly client: Client;
  readonly monitor: Monitor;
  /** The time at which `--wait` runs out, on the clock of `performance.now()`. */
  readonly endMs: number;
}

const ACTIONS: Actions<(of: Context, words: ActionWords) => Promise<void>> = {
  "[list]": list,
  "add ID HOST:PORT": add,
  "drain ID [--undo]": drain,
  "remove ID": remove,
  "replace ID [HOST:PORT]": replaceStopped,
  "replace ID NEW_ID HOST:PORT": replace,
};

export const member = command({
  ...formsOf(ACTIONS),
  about: "list, add, remove and replace nodes",
  details: [
    "add prints the command that starts the new node, and creates its certificate if the key of the CA is here. The other nodes need no change and no restart.",
    "drain moves the replicas of all databases except default to other nodes, and waits for that. remove drains a running node first.",
    "replace gives the id of a stopped node to a new disk or machine. With NEW_ID, it adds that node, waits until it is ready, and removes the old one, which may be running.",
  ],
  permissions: ["write"],
  examples: ["dkv member list"],
  synonyms: ["members", "drain"],
  flags: FLAGS,
  async run(cli) {
    const [action, words] = cli.action(ACTIONS);
    // The address is the last argument of `add` and `replace`, and empty for the other actions.
    const address = words[2] || words[1];
    const { addressProblem } = await import("../../base/network/address.ts");
    const problem = address && addressProblem(address);
    if (problem) throw new UsageError(problem);
    await using monitor = new Monitor(cli);
    const rows = await monitor.poll();
    // Connect only to the other nodes, if any are ready: a node that is being removed can't report
    // that its removal has finished.
    const others = rows.filter(({ status }) =>
      status?.notReady === "" && status.nodeId !== words[0]
    ).map(({ address }) => address);
    await using client = await connect(cli, {
      ...others.length > 0 && { endpoints: others, timeoutMs: TIMEOUT_MS },
    });
    if (isLimited(await client.status())) {
      const text = "Log in as root to manage the members";
      throw new DkvError("AUTH_REQUIRED", text);
    }
    const endMs = performance.now() + (cli.flags.wait ?? Infinity);
    await action({ cli, client, monitor, endMs }, words);
  },
});

/**
 * Lists the members. This also works without a majority, but then can't show how many replicas each
 * node has.
 */
async function list({ cli, client, monitor }: Context): Promise<void> {
  const all = await membersIn(monitor);
  const { notReady } = await client.status();
  const list = notReady === "" ? await client.databases.list() : null;
  const hasZones = all.some(({ zone }) => zone !== undefined);
  const members = all.map((member) => {
    const { nodeId, address, zone = null, isVoter, problem, reason } = member;
    const replicas = list && shardsOn(nodeId, list).length;
    const drain = list?.drainingNodes.includes(nodeId) &&
      (replicas === 0 ? "drained" : "draining");
    const state = [reason ?? problem, drain].filter(Boolean).join(", ");
    const role = isVoter ? "voter" : "learner";
    return {
      nodeId,
      address,
      ...hasZones && { zone },
      role,
      replicas,
      state: state || "ready",
    };
  });
  const lines = table(
    [
      "NODE",
      "ADDRESS",
      ...hasZones ? ["ZONE"] : [],
      "ROLE",
      "REPLICAS",
      "STATE",
    ],
    members.map(({ nodeId, address, zone, role, replicas, state }) => [
      nodeId,
      address,
      ...hasZones ? [zone ?? "-"] : [],
      role,
      `${replicas ?? "?"}`,
      state,
    ]),
  );
  await cli.printNow({ members }, lines);
}

async function add(context: Context, [nodeId, address]: ActionWords) {
  const members = await membersIn(context.monitor);
  const { isSameAddress } = await import("../../base/network/address.ts");
  const known = members.find((member) => member.nodeId === nodeId);
  if (known?.isStarted && isSameAddress(known.address, address)) {
    const text = `${nodeId} is already a member`;
    return await context.cli.printNow({ nodeId, address }, text);
  }
  await introduce(context, { nodeId, address, isNew: true });
  // The warning is for a cluster that had only one node.
  const [first, ...others] = members.filter((member) => member !== known);
  if (first === undefined || others.length > 0) return;
  note(
    `warning: add ${nodeId} to the nodes that ${first.nodeId} starts with. ` +
      "Otherwise, it starts a second cluster if it loses its disk",
  );
}

async function drain(context: Context, [nodeId]: ActionWords) {
  const { cli, client, monitor } = context;
  const isDrained = !cli.flags.undo;
  if (!isDrained) await find(monitor, nodeId);
  await client.databases.drain(nodeId, isDrained);
  const stuck = isDrained ? await awaitDrain(context, nodeId) : [];
  if (stuck.length > 0) {
    const names = databasesText(stuck);
    const undo = typed("member", `drain ${nodeId} --undo`);
    throw new CommandError(
      `${nodeId} is draining, but keeps its replicas of ${names}: too few other nodes are running. ` +
        `Start or add one, or run: ${undo}`,
    );
  }
  const state = isDrained ? "is drained" : "can have replicas again";
  await cli.printNow({ nodeId, isDrained }, `${nodeId} ${state}`);
}

/**
 * Removes a node. A running node is drained first, so that a database loses a replica only if no
 * other node can take it. `successor` is the id of the node that replaces it, if there is one.
 */
async function remove(context: Context, [nodeId, successor]: ActionWords) {
  const { cli, client, client: { databases }, monitor } = context;
  const { isRunning, isStarted } = await find(monitor, nodeId);
  const drains = isRunning && isStarted;
  const wasDraining = (await databases.list()).drainingNodes.includes(nodeId);
  if (drains) await databases.drain(nodeId);
  const stuck = drains ? await awaitDrain(context, nodeId) : [];
  // A shard that wants more replicas than there are nodes gives the successor a replica of its own
  // instead of moving one. Such a shard has as many replicas afterwards as it had before.
  const reduced = stuck.filter(({ nodes }) => !nodes.includes(successor));
  try {
    await new Admin(client).removeMember(nodeId);
  } catch (error) {
    const isUndone = error instanceof DkvError && error.noEffect && drains;
    if (isUndone && !wasDraining) await databases.drain(nodeId, false);
    throw error;
  }
  const { retireCertificate } = await import("../certificate_folder.ts");
  await retireCertificate(cli, nodeId);
  if (reduced.length > 0) {
    const names = databasesText(reduced);
    note(
      `warning: no other node could take its replicas of ${names}. Add a node`,
    );
  }
  await cli.printNow({ nodeId, isRemoved: true }, `${nodeId} was removed`);
}

/** Gives the id of a stopped node to another disk or machine. */
async function replaceStopped(context: Context, [nodeId, moved]: ActionWords) {
  const old = await find(context.monitor, nodeId);
  if (old.isRunning) {
    throw new CommandError(
      `${nodeId} is still running. Stop it first, or give its replacement another id: ` +
        typed("member", `replace ${nodeId} NEW_ID ${moved || "HOST:PORT"}`),
    );
  }
  await introduce(context, {
    nodeId,
    address: moved || old.address,
    isNew: false,
  });
}

/** Removes a node once its replacement is ready. */
async function replace(context: Context, [old, id, address]: ActionWords) {
  if (id === old) return await replaceStopped(context, [id, address, ""]);
  await find(context.monitor, old);
  await add(context, [id, address, ""]);
  await waitWhile(context, async () => {
    const { problem, reason } = await find(context.monitor, id);
    return problem === "" ? null : reason ?? `${id} is ${problem}`;
  });
  await remove(context, [old, id, ""]);
}

/**
 * Waits until all replicas that can move have left a node. Returns the shards whose replicas can't
 * move.
 */
async function awaitDrain(context: Context, nodeId: string) {
  let left: ReturnType<typeof shardsOn> = [];
  await waitWhile(context, async () => {
    const list = await context.client.databases.list();
    // The list omits the replicas of a database that is being restored, so this node may still have
    // some.
    const [hidden] = list.restoring ?? [];
    if (hidden) return `the restore of ${hidden} must finish, or be canceled`;
    const targets = (await membersIn(context.monitor)).filter((member) =>
      member.isRunning && !list.drainingNodes.includes(member.nodeId)
    );
    left = shardsOn(nodeId, list);
    const canMove = left.some(({ nodes, isMoving, lacksMajority }) =>
      !lacksMajority &&
      (isMoving || targets.some((member) => !nodes.includes(member.nodeId)))
    );
    if (!canMove) return null;
    const problems = targets.filter(({ problem }) => problem !== "")
      .map((member) => `; ${member.nodeId} is ${member.problem}`);
    return `replicas left on ${nodeId}: ${left.length}${problems.join("")}`;
  });
  return left;
}

/** The names of the databases of some shards, separated by commas. */
function databasesText(shards: readonly { database: string }[]): string {
  return [...new Set(shards.map(({ database }) => database))].join(", ");
}

/** Polls until `reason` returns null, and prints each new reason. */
async function waitWhile(
  { endMs }: Context,
  reason: () => Promise<string | null>,
): Promise<void> {
  for (let noted = "";; await delay(POLL_MS)) {
    const text = await reason();
    if (text === null) return;
    if (performance.now() >= endMs) {
      throw new CommandError(
        `Stopped waiting: ${text}. Repeat the command to continue`,
      );
    }
    if (text !== noted) note(`waiting: ${noted = text}`);
  }
}

/** Adds or moves a node, and prints how to start it. */
async function introduce(
  { cli, client }: Context,
  { nodeId, address, isNew }: {
    nodeId: string;
    address: string;
    isNew: boolean;
  },
): Promise<void> {
  const admin = new Admin(client);
  const changed = isNew
    ? await admin.addMember(nodeId, address)
    : await admin.replaceMember(nodeId, address);
  const { nodeOptions, httpPort: port, httpHosts } = changed;
  const { host } = splitHostPort(address);
  // Suggest the usual HTTP port only if the new node has its machine to itself. Otherwise, another
  // node uses that port already.
  const isAlone = (await client.status()).members.every((member) =>
    member.nodeId === nodeId || member.address === "" ||
    splitHostPort(member.address).host !== host
  );
  const options = [`--id=${nodeId}`, ...nodeOptions];
  if (port && isAlone) options.push(`--http=${joinHostPort({ host, port })}`);
  const lines = [
    !isNew
      ? `The cluster expects ${nodeId} at ${address}. Start it with its latest data directory, or an empty one:`
      : `${nodeId} was added. Start it with an empty data directory:`,
    `  ${typed("node", options.map(shellWord).join(" "))}`,
  ];
  if (options.some((option) => option.startsWith("--config="))) {
    lines.push("It needs an unchanged copy of that configuration file.");
  }
  const owner = { id: nodeId, hosts: [host, ...httpHosts] };
  const { provideCertificate } = await import("../certificate_folder.ts");
  const advice = await provideCertificate(cli, owner);
  if (advice !== null) lines.push(advice);
  await cli.printNow({ nodeId, address, options }, lines);
}

async function membersIn(monitor: Monitor): Promise<MemberCondition[]> {
  const members = membersOf(await monitor.poll());
  if (members.length === 0) {
    throw new DkvError("UNREACHABLE", "No node has sent its status in time");
  }
  return members.sort((a, b) => a.nodeId < b.nodeId ? -1 : 1);
}

/** @throws {DkvError} MEMBERSHIP_REFUSED */
async function find(monitor: Monitor, nodeId: string) {
  const members = await membersIn(monitor);
  const found = members.find((member) => member.nodeId === nodeId);
  if (found !== undefined) return found;
  const ids = members.map((member) => member.nodeId).join(", ");
  const text = `The cluster has no node ${nodeId}, only ${ids}`;
  throw new DkvError("MEMBERSHIP_REFUSED", text);
}
