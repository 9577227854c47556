/**
 * The command `database`: creates, lists, limits and deletes databases.
 *
 * @module
 */

import { format } from "@std/fmt/bytes";
import { DkvError } from "../../base/errors.ts";
import type {
  Client,
  DatabaseInfo,
  DatabaseList,
  Quota,
} from "../../client/client.ts";
import { command } from "../command.ts";
import { CLIENT_FLAGS, connect, timeoutFlag } from "../connection.ts";
import { UsageError } from "../exit.ts";
import { defined, number, text, toggle, type ValuesOf } from "../flags.ts";
import type { Actions, Invocation } from "../invocation.ts";
import { table } from "../terminal.ts";

/** It may take a while until all shards of a new database have elected their leaders. */
const TIMEOUT_MS = 30_000;

const FLAGS = {
  shards: number(
    "create: split the keys among N leaders; see docs/scaling.md",
    { min: 1, max: 9999 },
  ),
  replicas: number(
    "create: number of nodes with a copy of the data; default 3",
    { min: 1, max: 99 },
  ),
  "max-bytes": number("create, quota: limit for the size; 0 for none"),
  "max-keys": number("create, quota: limit for the keys; 0 for none"),
  "max-requests": number(
    "create, quota: limit per second and node; 0 for none",
  ),
  at: text("PLACE", "leaders: the node or zone for them; default: anywhere"),
  yes: toggle("del: really delete all keys"),
  ...CLIENT_FLAGS,
  timeout: timeoutFlag(TIMEOUT_MS),
};

type Values = ValuesOf<typeof FLAGS>;
type Action = (client: Client, name: string, flags: Values) => Promise<unknown>;

const ACTIONS: Actions<Action> = {
  create: [["NAME"], ({ databases }, name, flags) => {
    const { shards, replicas } = flags;
    const quota = quotaOf(flags);
    return databases.create(name, defined({ shards, replicas, quota }));
  }],
  quota: [["NAME"], async ({ databases }, name, flags) => {
    const changed = quotaOf(flags);
    if (Object.keys(changed).length === 0) {
      throw new UsageError(
        "quota needs --max-bytes, --max-keys or --max-requests",
      );
    }
    const { quota } = find(await databases.list(), name);
    await databases.setQuota(name, { ...quota, ...changed });
  }],
  leaders: [
    ["NAME"],
    ({ databases }, name, { at }) => databases.placeLeaders(name, at ?? null),
  ],
  del: [["NAME"], ({ databases }, name, { yes }) => {
    if (yes) return databases.delete(name);
    throw new UsageError(
      `This deletes all keys of the database ${name}. Add --yes if you mean it`,
    );
  }],
};

/** The command `database`. */
export const database = command({
  usage: [
    "[list [NAME]]",
    "create NAME [--shards N] [--replicas N] [--max-bytes N] …",
    "quota NAME [--max-bytes N] …",
    "leaders NAME [--at PLACE]",
    "del NAME --yes",
  ],
  about: "list and change databases, which have keys of their own",
  details: [
    "Other commands use a database with --database or $DKV_DATABASE. The database default always exists.",
  ],
  examples: [
    "dkv database create orders --max-keys 1000000",
    "dkv put 17 '1 pear' --database orders",
    "dkv database",
    "dkv database del orders --yes",
  ],
  synonyms: ["databases"],
  actions: ["list", ...Object.keys(ACTIONS)],
  flags: FLAGS,
  async run(cli) {
    const [word = "list", ...names] = cli.positionals;
    if (word === "list") return await list(cli, names);
    const action = cli.action(ACTIONS);
    await using client = await connect(cli, { timeoutMs: TIMEOUT_MS });
    await action(client, names[0] ?? "", cli.flags);
  },
});

/** All databases, or the shards of one database. */
async function list(
  cli: Invocation,
  names: readonly string[],
): Promise<void> {
  const [name] = names;
  if (names.length > 1) throw new UsageError("database list takes one NAME");
  await using client = await connect(cli);
  const all = await client.databases.list();
  if (name === undefined) return await cli.print(all, overviewOf(all));
  const found = find(all, name);
  const rows = found.shards.map((shard, at) => [
    String(at),
    shard.leader || "none",
    shard.nodes.join(", "),
    `${shard.loadPercent} %`,
    format(shard.bytes, { binary: true }),
    troubleOf([shard]) ?? (shard.isMoving ? "moving" : ""),
  ]);
  const headings = ["SHARD", "LEADER", "NODES", "LOAD", "SIZE", "STATE"];
  await cli.print(found, table(headings, rows));
}

/** A table of the databases, their missing replicas, and whether draining nodes can be removed. */
export function overviewOf(list: DatabaseList): string[] {
  return [
    ...databaseTable(list.databases),
    ...list.databases.flatMap(({ name, shards }) => {
      const trouble = troubleOf(shards);
      return trouble === null ? [] : [`${name}: ${trouble}`];
    }),
    ...list.databases.flatMap(({ name, leaderPlace }) =>
      leaderPlace ? [`${name}: leaders belong at ${leaderPlace}`] : []
    ),
    ...(list.restoring ?? []).map((name) =>
      `${name} is unavailable until dkv restore has finished`
    ),
    ...list.drainingNodes.map((node) => drainingText(node, list)),
  ];
}

/** `no majority for 2 of 8 shards; replicas missing on node4, node5`. Null if all replicas are available. */
function troubleOf(shards: DatabaseInfo["shards"]): string | null {
  const nodes = new Set(shards.flatMap(({ unavailable }) => unavailable));
  if (nodes.size === 0) return null;
  const where = `replicas missing on ${[...nodes].sort().join(", ")}`;
  const lost = shards.filter(({ lacksMajority }) => lacksMajority).length;
  if (lost === 0) return where;
  const share = shards.length === 1
    ? ""
    : ` for ${lost} of ${shards.length} shards`;
  return `no majority${share}; ${where}`;
}

/** A line that names the databases with a shard without a known leader, if there are any. */
export function leaderlessOf({ databases }: DatabaseList): string[] {
  const names = databases.filter(({ shards }) =>
    shards.some(({ leader, lacksMajority }) => leader === "" && !lacksMajority)
  ).map(({ name }) => name);
  return names.length === 0 ? [] : [`no leader known for: ${names.join(", ")}`];
}

/** The databases and shards with a replica on a node, except `default`. */
export function shardsOn(nodeId: string, { databases }: DatabaseList) {
  return databases
    .flatMap(({ name, shards }) =>
      shards.map((one) => ({ ...one, database: name }))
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
  const rows = databases.map(({ name, shards, quota }) => [
    name,
    shardsText(shards),
    shards.length === 0 ? "all" : nodesText(shards),
    ...shards.length === 0 ? ["", ""] : [
      `${sum(shards.map(({ loadPercent }) => loadPercent))} %`,
      format(sum(shards.map(({ bytes }) => bytes)), { binary: true }),
    ],
    String(shards.filter(({ isMoving }) => isMoving).length),
    quotaText(quota),
  ]);
  const headings = "DATABASE SHARDS NODES LOAD SIZE MOVING QUOTA".split(" ");
  return table(headings, rows);
}

function shardsText(shards: DatabaseInfo["shards"]): string {
  const lost = shards.filter(({ lacksMajority }) => lacksMajority).length;
  return `${Math.max(1, shards.length)}${lost === 0 ? "" : ` (${lost} down)`}`;
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, one) => total + one, 0);
}

/** `node1, node2`. With the number of shards on each node, unless all nodes have all of them. */
function nodesText(shards: DatabaseInfo["shards"]): string {
  const all = shards.flatMap(({ nodes }) => nodes).sort();
  return [...Map.groupBy(all, (node) => node)].map(([node, { length }]) =>
    length === shards.length ? node : `${node} (${length})`
  ).join(", ");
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
  const found = databases.find((one) => one.name === name);
  if (found !== undefined) return found;
  throw new DkvError("DATABASE_NOT_FOUND", `Database not found: ${name}`);
}

/** The limits that the flags set. */
function quotaOf(flags: Values): Quota {
  return defined({
    bytes: flags["max-bytes"],
    keys: flags["max-keys"],
    requestsPerSecond: flags["max-requests"],
  });
}
