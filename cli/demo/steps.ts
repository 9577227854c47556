/**
 * The steps of the demo. Each step changes something, reads back the result, and ends the demo with
 * an error if the result is wrong.
 *
 * @module
 */

import { hasCode } from "../../base/errors.ts";
import { LowLevel } from "../../client/low_level.ts";
import { bold, green, red, yellow } from "../terminal.ts";
import type { Watch } from "../../client/client.ts";
import type { DemoCluster, DemoNode } from "./cluster.ts";
import {
  printNote,
  printStates,
  printStep,
  printTable,
  verify,
} from "./report.ts";

/** A change that a step has made, and that the watch must receive. */
interface MadeChange {
  readonly revision: number;
  readonly key: string;
  /** Undefined for a delete. */
  readonly value?: string | undefined;
}

const PLANETS: readonly (readonly [string, string])[] = [
  ["earth", "blue"],
  ["mars", "red"],
  ["pluto", "a planet"],
  ["saturn", "ringed"],
  // Written twice, so its version is 2.
  ["mars", "rusty red"],
];

const DELETED = "pluto";
/** How long to wait until the nodes of a cluster with other clients have applied the same index. */
const AGREE_MS = 5000;

/** Puts test data through the first node and reads it from all nodes. */
export async function putAndRead(cluster: DemoCluster): Promise<MadeChange[]> {
  const { prefix, nodes } = cluster;
  const { id, plain } = cluster.at(0);
  printStep(`Put test data through ${id} and read it from every node`);
  printNote(
    "steps 1 and 2 use no library of dkv: only grpc-js and proto/kvstore.proto\n",
  );
  const made = [];
  for (const [name, value] of PLANETS) {
    const key = `${prefix}planet/${name}`;
    made.push({ key, value, ...await plain.put(key, value) });
  }
  const latest = [...new Map(made.map((put) => [put.key, put])).values()];
  const found = await Promise.all(
    latest.map(({ key }) =>
      Promise.all(nodes.map(({ plain }) => plain.get(key)))
    ),
  );
  let isRight = true;
  const rows = latest.map(({ key, value, version, revision }, at) => {
    const ticks = found[at]!.map(({ entry }) => {
      const text = entry?.value.toString();
      const isSame = text === value && entry?.version === version &&
        entry.modRevision === revision;
      isRight &&= isSame;
      return isSame ? green("✓") : red(text ?? "missing");
    });
    const name = bold(key.slice(prefix.length));
    return [name, value, `${version}`, `${revision}`, ...ticks];
  });
  const ids = nodes.map(({ id }) => id);
  printTable(["KEY", "VALUE", "VERSION", "REVISION", ...ids], rows);
  const claim = "nodes return the same values, versions and revisions";
  verify(isRight, `all ${nodes.length} ${claim}`, "they differ");
  return made;
}

/** Deletes a key and reads it from all nodes, also at the revision before. */
export async function deleteAndRead(cluster: DemoCluster): Promise<MadeChange> {
  const { id, plain } = cluster.at(1);
  const key = `${cluster.prefix}planet/${DELETED}`;
  printStep(`Delete planet/${DELETED} through ${id}`);
  const { revision, deleted } = await plain.delete(key);
  const read = (options: { allowStale?: true; revision?: number }) =>
    Promise.all(cluster.nodes.map(async ({ plain }) => {
      const { entry } = await plain.get(key, options);
      return entry?.value.toString();
    }));
  const now = await read({});
  const local = await read({ allowStale: true });
  const before = await read({ revision: revision - 1 });
  const then = `at revision ${revision - 1}`;
  printTable(
    ["READ", ...cluster.nodes.map(({ id }) => id)],
    [
      [bold("now"), ...now.map((text) => text ? red(text) : "not found")],
      [bold(then), ...before.map((text) => text ?? red("not found"))],
    ],
  );
  const left = [...now, ...local].filter((text) => text !== undefined).length;
  verify(
    deleted === 1 && left === 0,
    `deleted in revision ${revision}: no node returns the key`,
    `${deleted} deleted, ${left} reads still return it`,
  );
  const value = PLANETS.find(([name]) => name === DELETED)?.[1];
  const isKept = before.every((text) => text === value);
  verify(isKept, `every node can still read it ${then}`, "one cannot");
  return { key, revision };
}

/** Runs two transactions that create the same key at the same time. */
export async function compete(cluster: DemoCluster): Promise<MadeChange> {
  const key = `${cluster.prefix}seat/12A`;
  printStep("Two clients book seat 12A at the same time");
  printNote(
    "if seat/12A does not exist, put my name; otherwise, read whose it is\n",
  );
  const book = async (name: string, { id, client }: DemoNode) => {
    const { succeeded, revision = 0, results: [result] } = await new LowLevel(
      client,
    ).transact({
      compares: [{ key, version: 0 }],
      then: [{ type: "put", key, value: name }],
      else: [{ type: "get", key }],
    });
    const seen = result?.type === "get" ? result.entry : null;
    const taken = `${seen?.text()} has it since revision ${seen?.modRevision}`;
    const outcome = succeeded
      ? [green("booked"), `put in revision ${revision}`]
      : [yellow("taken"), `${taken}; nothing changed`];
    return { name, succeeded, revision, row: [bold(name), id, ...outcome] };
  };
  const tries = await Promise.all([
    book("ann", cluster.at(0)),
    book("bob", cluster.at(2)),
  ]);
  const rows = tries.map(({ row }) => row);
  printTable(["CLIENT", "NODE", "SEAT", "DETAILS"], rows);
  const winners = tries.filter(({ succeeded }) => succeeded);
  const claim = "exactly one client has booked the seat";
  verify(winners.length === 1, claim, `${winners.length} have`);
  const { name, revision } = winners[0]!;
  const found = await cluster.onAll((client) => client.get(key));
  verify(
    found.every((entry) => entry?.text() === name && entry.version === 1),
    `every node returns ${name}, version 1`,
    found.map((entry) => entry?.text() ?? "nobody").join(", "),
  );
  return { key, value: name, revision };
}

/**
 * Shows the changes that the watch has received since before the first step, and ends the watch.
 */
export async function checkWatch(
  cluster: DemoCluster,
  watch: Watch,
  made: readonly MadeChange[],
): Promise<void> {
  const { id } = cluster.at(2);
  printStep(`Print what a watch on ${id} has received since the start`);
  const seen: MadeChange[] = [];
  for await (const { revision, key, entry } of cluster.changesOf(watch)) {
    seen.push({ revision, key, value: entry?.text() });
    if (seen.length === made.length) break;
  }
  const changeRow = ({ revision, key, value }: MadeChange) => [
    `${revision}`,
    value === undefined ? yellow("delete") : green("put"),
    bold(key.slice(cluster.prefix.length)),
    value ?? "",
  ];
  printTable(["REVISION", "CHANGE", "KEY", "VALUE"], seen.map(changeRow));
  verify(
    JSON.stringify(seen.map(changeRow)) === JSON.stringify(made.map(changeRow)),
    `the watch has received all ${made.length} changes in order`,
    "they differ",
  );
}

/** Compares the nodes of a running cluster, which the demo may not kill. */
export async function compare(cluster: DemoCluster): Promise<void> {
  printStep("Compare the state of the nodes");
  const agreed = await cluster.agreed(AGREE_MS).catch((error) => {
    if (!hasCode(error, "DEADLINE_EXCEEDED")) throw error;
    return null;
  });
  const isSame = printStates(agreed ?? await cluster.statuses());
  if (agreed === null) {
    return printNote(
      "other clients are writing, so the nodes were never seen at the same index",
    );
  }
  const claim = "all nodes have the same state at the same index";
  verify(isSame, claim, "the states differ");
}
