/**
 * The command `database`: creates, lists, splits, changes, empties and deletes databases.
 *
 * A _draining_ node is one from which the cluster moves the replicas away (`dkv member drain`).
 * `dkv status` and `dkv member` also use the functions that this module exports.
 *
 * In the cluster's list, a database that isn't sharded has one element in `shards`. `default` has
 * none, because every node stores it.
 *
 * @module
 */

import { format } from "@std/fmt/bytes";
import { DkvError } from "../../base/errors.ts";
import { LIMITS, MIB } from "../../base/limits.ts";
import { counted, escaped } from "../../base/encoding/text.ts";
import { Admin } from "../../client/admin.ts";
import {
  replicasText,
  replicaWarningsOf,
} from "../../client/admin/replica_advice.ts";
import type {
  Client,
  DatabaseInfo,
  DatabaseList,
  Quota,
} from "../../client/client.ts";
import { command } from "../command.ts";
import { CLIENT_FLAGS, connect, timeoutFlag } from "../connection.ts";
import { UsageError } from "../exit.ts";
import { defined, number, size, text, toggle } from "../flags.ts";
import { type Actions, formsOf, type Invocation } from "../invocation.ts";
import { note, StoppedError, StopSignals, table } from "../terminal.ts";
import { deleteWithWayBack } from "../way_back.ts";
import {
  DATABASE_WARNINGS,
  troubleOf,
  warningsOf,
} from "../../client/admin/warnings.ts";

/** It may take a while until all shards of a new database have elected their leaders. */
const TIMEOUT_MS = 30_000;

const FLAGS = {
  shards: number(
    "create, split: divide the keys among N leaders; see docs/scaling.md",
    { min: 1, max: 9999 },
  ),
  shard: number("split: divide only the shard with this number", { max: 9999 }),
  "shards-max": number(
    "split: let the cluster split by itself up to N shards; 0: never",
    // The cluster would refuse a higher number only after the splits of the same command.
    { max: LIMITS.shardsMax },
  ),
  replicas: number(
    "create, replicas: number of nodes with a copy; default 3",
    { min: 1, max: 99 },
  ),
  "max-bytes": size("create, quota: size limit of each shard; 0 for none"),
  "max-keys": number("create, quota: key limit of each shard; 0 for none"),
  "max-requests": number(
    "create, quota: limit per second and node; 0 for none",
  ),
  at: text("PLACE", "leaders: the node or zone for them; default: anywhere"),
  yes: toggle("clear, del: really delete all keys and messages"),
  ...CLIENT_FLAGS,
  timeout: timeoutFlag(TIMEOUT_MS),
};

type Cli = Invocation<typeof FLAGS>;
type Action = (client: Client, name: string, cli: Cli) => Promise<unknown>;

const ACTIONS: Actions<Action> = {
  "[list [NAME]]": list,
  "create NAME [--shards N] [--replicas N] [--max-bytes SIZE] …": create,
  "split NAME [--shards N] [--shard N] [--shards-max N]": split,
  "replicas NAME --replicas N": setReplicas,
  "quota NAME [--max-bytes SIZE] …": async ({ databases }, name, cli) => {
    const changed = quotaOf(cli);
    if (Object.keys(changed).length === 0) {
      throw new UsageError(
        "quota needs --max-bytes, --max-keys or --max-requests",
      );
    }
    const { quota } = find(await databases.list(), name);
    await databases.setQuota(name, { ...quota, ...changed });
  },
  "leaders NAME [--at PLACE]": ({ databases }, name, { flags }) =>
    databases.placeLeaders(name, flags.at ?? null),
  "clear NAME --yes": async (_, name, cli) => {
    if (!cli.flags.yes) {
      throw new UsageError(
        `This deletes all keys, queues, indexes and locks of the database ${name}. Add --yes if you mean it`,
      );
    }
    await using client = await connect(cli, {
      shard: name,
      timeoutMs: TIMEOUT_MS,
    });
    await deleteWithWayBack(cli, {
      client,
      keys: { prefix: "" },
      database: name,
      run: (batches) => new Admin(client).clear(batches),
    });
  },
  "del NAME --yes": ({ databases }, name, { flags }) => {
    if (flags.yes) return databases.delete(name);
    throw new UsageError(
      `This deletes all keys and messages of the database ${name}. Add --yes if you mean it`,
    );
  },
};

export const database = command({
  ...formsOf(ACTIONS),
  about: "list and change databases, which have keys of their own",
  details: [
    "Other commands use a database with --database or $DKV_DATABASE. The database default always exists.",
    "In the list, REPLICAS is how many copies are available, of how many the database should have; 3-4 of 5 means that its shards differ. NODES have a replica, and node1 (6) has six shards. LOAD is the share of a CPU core that the leader needs, estimated from the requests. SIZE is one copy as a quota counts it, without the index of the keys. HISTORY is how far back you can revert, and how much of SIZE is old values. MOVING counts the shards that are being copied to other nodes. With NAME, list prints each shard.",
    "split returns when the new shards serve requests. If it is interrupted, the cluster completes the split that it has begun, but starts no other.",
    "clear removes all keys, queues, indexes and locks, and prints the dkv revert command that brings back the keys. del also deletes the history, so only a backup can undo it.",
  ],
  examples: [
    "dkv database create orders --max-keys 1000000",
    "dkv put 17 '1 pear' --database orders",
    "dkv database create events --shards 1",
    "dkv database split events --shards 4",
    "dkv database replicas orders --replicas 3",
    "dkv database",
    "dkv database clear orders --yes",
    "dkv database del orders --yes",
  ],
  synonyms: ["databases"],
  flags: FLAGS,
  async run(cli) {
    const [action, [name]] = cli.action(ACTIONS);
    const options = action === list ? {} : { timeoutMs: TIMEOUT_MS };
    await using client = await connect(cli, options);
    await action(client, name, cli);
  },
});

function create({ databases }: Client, name: string, cli: Cli) {
  cli.refuse(["shard", "shards-max"], "is for dkv database split");
  const { shards, replicas } = cli.flags;
  const options = defined({ shards, replicas, quota: quotaOf(cli) });
  return databases.create(name, options);
}

/** Records the number of replicas. The cluster adds or drops the replicas afterwards. */
async function setReplicas({ databases }: Client, name: string, cli: Cli) {
  const { replicas } = cli.flags;
  if (replicas === undefined) throw new UsageError("replicas needs --replicas");
  // The list for the warnings is read first. After the change, a failure to read it would look like
  // a failure of the change.
  const list = await databases.list();
  await databases.setReplicas(name, replicas);
  for (const warning of replicaWarningsOf({ name, replicas }, list)) {
    note(`warning: ${warning}`);
  }
}

/** Splits shards, or sets the limit for automatic splits. */
async function split(client: Client, name: string, cli: Cli): Promise<void> {
  const { databases } = client;
  const { shards, shard, "shards-max": shardsMax } = cli.flags;
  if ((shards ?? shard ?? shardsMax) === undefined) {
    throw new UsageError("split needs --shards, --shard or --shards-max");
  }
  if (shards !== undefined) {
    cli.refuse(["shard"], "can't be combined with --shards");
  }
  const before = find(await databases.list(), name).shards;
  if (shards !== undefined) await awaitSplit(client, name, { shards });
  if (shard !== undefined) await awaitSplit(client, name, { shard });
  if (shardsMax !== undefined) await databases.setShardsMax(name, shardsMax);
  for (const [at, { hotShardKey }] of before.entries()) {
    if (hotShardKey === undefined || at !== (shard ?? at)) continue;
    note(
      `Most of the requests or data of shard ${at} have one shard key, which can't be split: ${hotShardKey}`,
    );
  }
}

/** Splits shards. After Ctrl-C, the command prints which work the cluster will still finish. */
async function awaitSplit(
  { databases }: Client,
  name: string,
  target: { shards: number } | { shard: number },
): Promise<void> {
  using stop = new StopSignals();
  try {
    await databases.split(name, { ...target, signal: stop.abortSignal });
  } catch (error) {
    if (stop.received === null) throw error;
    note(
      `Stopped. The cluster completes a split that has begun, but not the remaining ones. See: dkv database list ${name}`,
    );
    throw new StoppedError(stop.received);
  }
}

/** All databases, or the shards of one database. */
async function list(client: Client, name: string, cli: Cli): Promise<void> {
  const all = await client.databases.list();
  if (name === "") return await cli.print(all, overviewOf(all));
  const found = find(all, name);
  const rows = found.shards.map((shard, at) => [
    String(at),
    shard.leader || "none",
    shard.nodes.join(", "),
    `${shard.loadPercent} %`,
    ifKnown([shard], sizeCell(shard.bytes)),
    troubleOf([shard]) ??
      (at === found.splittingShard
        ? "splitting"
        : shard.isMoving
        ? "moving"
        : ""),
  ]);
  const headings = ["SHARD", "LEADER", "NODES", "LOAD", "SIZE", "STATE"];
  await cli.print(found, [...table(headings, rows), ...splitNotesOf(found)]);
}

/** A table of the databases, their missing replicas, and whether draining nodes can be removed. */
export function overviewOf(list: DatabaseList): string[] {
  return [
    ...databaseTable(list.databases),
    ...list.databases.flatMap(splitNotesOf),
    ...list.databases.flatMap(spaceNotesOf),
    ...warningsOf(DATABASE_WARNINGS, list),
    ...list.databases.flatMap(({ name, leaderPlace }) =>
      leaderPlace ? [`${name}: leaders belong at ${leaderPlace}`] : []
    ),
    ...list.drainingNodes.map((node) => drainingText(node, list)),
  ];
}

/** Lines about a database's running split, and about its automatic splits. */
function splitNotesOf(database: DatabaseInfo): string[] {
  const { name, splittingShard, shardsMax } = database;
  return [
    splittingShard !== undefined && `shard ${splittingShard} is being split`,
    shardsMax && `splits by itself up to ${counted(shardsMax, "shard")}`,
  ].flatMap((line) => line ? [`${name}: ${line}`] : []);
}

/** Lines about the uses of space that a database's keys and messages don't explain. */
export function spaceNotesOf({ name, history }: DatabaseInfo): string[] {
  const { oldestHold: hold, jobBytes = 0 } = history ?? {};
  return [
    hold &&
    `the oldest hold has kept revision ${hold.revision} for ${
      ageText(hold.ageMs)
    }: user ${escaped(hold.user)} at ${escaped(hold.address)}`,
    jobBytes >= MIB &&
    `finished jobs take ${sizeCell(jobBytes)} besides its size, as results ` +
      "and as a log for backups. The space returns by itself",
  ].flatMap((line) => line ? [`${name}: ${line}`] : []);
}

/** The databases and shards with a replica on a node, except `default`. */
export function shardsOn(nodeId: string, { databases }: DatabaseList) {
  return databases
    .flatMap(({ name, shards }) =>
      shards.map((shard) => ({ ...shard, database: name }))
    )
    .filter(({ nodes, leaving }) => [...nodes, ...leaving].includes(nodeId));
}

function drainingText(node: string, list: DatabaseList): string {
  const left = shardsOn(node, list);
  if (left.length === 0) return `${node} is drained`;
  const state =
    `${node} is draining: databases and shards left: ${left.length}`;
  return left.some(({ isMoving }) => isMoving)
    ? state
    : `${state}, none of them moving yet`;
}

function databaseTable(databases: readonly DatabaseInfo[]): string[] {
  const hasMessages = databases.some(({ messages }) => messages > 0);
  const rows = databases.map((database) => {
    const { name, shards, quota, quotaBytes, keys, messages, history } =
      database;
    return [
      name,
      shardsText(shards),
      replicasText(database),
      shards.length === 0 ? "all" : nodesText(shards),
      ifKnown(shards, keys),
      ...hasMessages ? [ifKnown(shards, messages)] : [],
      ...shards.length === 0 ? ["", sizeCell(quotaBytes)] : [
        `${sum(shards.map(({ loadPercent }) => loadPercent))} %`,
        ifKnown(shards, sizeCell(sum(shards.map(({ bytes }) => bytes)))),
      ],
      history ? historyText(history) : "",
      String(shards.filter(({ isMoving }) => isMoving).length),
      quotaText(quota),
    ];
  });
  const counts = hasMessages ? "KEYS MESSAGES" : "KEYS";
  const headings =
    `DATABASE SHARDS REPLICAS NODES ${counts} LOAD SIZE HISTORY MOVING QUOTA`;
  return table(headings.split(" "), rows);
}

/**
 * The figure, or `?` if a shard has no majority. Such a shard may count as empty, which would look
 * like a loss of data.
 */
function ifKnown(
  shards: DatabaseInfo["shards"],
  figure: string | number,
): string {
  return shards.some(({ lacksMajority }) => lacksMajority) ? "?" : `${figure}`;
}

function sizeCell(bytes: number | undefined): string {
  return bytes === undefined ? "" : format(bytes, { binary: true });
}

/** How far back a history reaches, and its size. */
export function historyText(
  { reachMs, bytes }: NonNullable<DatabaseInfo["history"]>,
): string {
  return `${ageText(reachMs)}, ${sizeCell(bytes)}`;
}

function ageText(ageMs: number): string {
  const seconds = Math.floor(ageMs / 1000);
  return seconds < 120 ? `${seconds} s` : `${Math.floor(seconds / 60)} min`;
}

function shardsText(shards: DatabaseInfo["shards"]): string {
  const lost = shards.filter(({ lacksMajority }) => lacksMajority).length;
  return `${Math.max(1, shards.length)}${lost === 0 ? "" : ` (${lost} down)`}`;
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, number) => total + number, 0);
}

/**
 * Lists the nodes with replicas: `node1, node2`. A node that has only some of the shards gets their
 * number: `node3 (2)`.
 */
function nodesText(shards: DatabaseInfo["shards"]): string {
  const all = shards.flatMap(({ nodes }) => nodes).sort();
  return [...new Set(all)].map((node) => {
    const count = all.lastIndexOf(node) - all.indexOf(node) + 1;
    return count === shards.length ? node : `${node} (${count})`;
  }).join(", ");
}

function quotaText({ bytes, keys, requestsPerSecond }: Required<Quota>) {
  const limits = [
    bytes > 0 && format(bytes, { binary: true }),
    keys > 0 && `${keys} keys`,
    requestsPerSecond > 0 && `${requestsPerSecond} requests/s`,
  ];
  return limits.filter((limit) => limit !== false).join(", ");
}

function find({ databases }: DatabaseList, name: string): DatabaseInfo {
  const found = databases.find((database) => database.name === name);
  if (found !== undefined) return found;
  throw new DkvError("DATABASE_NOT_FOUND", `Database not found: ${name}`);
}

/** The limits that the flags set. */
function quotaOf({ flags }: Cli): Quota {
  return defined({
    bytes: flags["max-bytes"],
    keys: flags["max-keys"],
    requestsPerSecond: flags["max-requests"],
  });
}
