/**
 * The steps of the demo. Each one changes something, reads back the result, and ends the demo with
 * an error if the result is wrong.
 *
 * @module
 */

import { bold, dim, green, yellow } from "@std/fmt/colors";
import type {
  Change,
  Client,
  Entry,
  NodeStatus,
  Watch,
} from "../../client/client.ts";
import { assert } from "../../base/errors.ts";
import { Load } from "./load.ts";
import { counted } from "../../base/text.ts";
import { type Cell, type Report, seconds, tick } from "./report.ts";
import { type DemoCluster, type DemoNode, statuses, until } from "./cluster.ts";

/** Passed from step to step. */
export interface DemoContext {
  readonly cluster: DemoCluster;
  readonly report: Report;
  /** Opened before the first step. */
  readonly watch: Watch;
  /** Every change that the steps have made, in order: what the watch must receive. */
  readonly changes: MadeChange[];
}

/** A change that a step has made. */
interface MadeChange {
  readonly type: Change["type"];
  readonly key: string;
  readonly value: string;
  readonly revision: number;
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

const WRITERS = 8;
/** How long the load runs before the leader is killed, and again after the election. */
const LOAD_MS = 1000;
/** How long to wait until the nodes of a cluster with other clients have applied the same index. */
const AGREE_MS = 5000;

/** Puts test data through the first node and reads it from all. */
export async function putAndRead(context: DemoContext): Promise<void> {
  const { cluster, report, changes } = context;
  const first = nodeAt(cluster, 0);
  report.step(`Put test data through ${first.id} and read it from every node`);
  const put = new Map<string, MadeChange & { version: number }>();
  for (const [name, value] of PLANETS) {
    const key = `${cluster.prefix}planet/${name}`;
    const { revision, version } = await first.client.put(key, value);
    const made = { type: "put", key, value, revision } as const;
    put.set(key, { ...made, version });
    changes.push(made);
  }
  const found = await onAll(
    cluster,
    (client) => entriesOf(client, cluster.prefix),
  );
  let right = found.every((entries) => entries.length === put.size);
  const rows = [...put.values()].toSorted((a, b) => a.key < b.key ? -1 : 1)
    .map(({ key, value, version, revision }) => {
      const cells = found.map((entries): Cell => {
        const entry = entries.find((entry) => entry.key === key);
        const same = entry?.text() === value && entry.version === version &&
          entry.modRevision === revision;
        right &&= same;
        return tick(same, entry?.text() ?? "missing");
      });
      const short = key.slice(cluster.prefix.length);
      return [bolded(short), value, `${version}`, `${revision}`, ...cells];
    });
  report.table(
    ["KEY", "VALUE", "VERSION", "REVISION", ...idsOf(cluster)],
    rows,
  );
  report.verify(
    right,
    `all ${cluster.nodes.length} nodes return the same values, versions and revisions`,
    "they differ",
  );
}

/** Deletes a key and reads it from all nodes, also at the revision before. */
export async function deleteAndRead(context: DemoContext): Promise<void> {
  const { cluster, report, changes } = context;
  const { id, client } = nodeAt(cluster, 1);
  const key = `${cluster.prefix}planet/${DELETED}`;
  report.step(`Delete planet/${DELETED} through ${id}`);
  const { revision, deleted } = await client.delete(key);
  changes.push({ type: "delete", key, value: "", revision });
  const now = await onAll(cluster, (client) => client.get(key));
  const local = await onAll(
    cluster,
    (client) => client.get(key, { serializable: true }),
  );
  const before = await onAll(
    cluster,
    (client) => client.get(key, { revision: revision - 1 }),
  );
  const missing = (entry: Entry | null) =>
    entry === null ? "not found" : tick(false, entry.text());
  report.table(["READ", ...idsOf(cluster)], [
    [bolded("now"), ...now.map(missing)],
    [
      bolded(`at revision ${revision - 1}`),
      ...before.map((entry) => entry?.text() ?? tick(false, "not found")),
    ],
  ]);
  const value = PLANETS.find(([name]) => name === DELETED)?.[1];
  report.verify(
    deleted === 1 && [...now, ...local].every((entry) => entry === null),
    `deleted in revision ${revision}: no node returns the key`,
    `${deleted} deleted, ${
      now.filter((entry) => entry !== null).length
    } nodes still return it`,
  );
  report.verify(
    before.every((entry) => entry?.text() === value),
    `every node can still read it at revision ${revision - 1}`,
    "one cannot",
  );
}

/** Runs two transactions that create the same key at the same time. */
export async function compete(context: DemoContext): Promise<void> {
  const { cluster, report, changes } = context;
  const key = `${cluster.prefix}seat/12A`;
  report.step("Two clients book seat 12A at the same time");
  report.note(
    "if seat/12A does not exist, put my name; otherwise, read whose it is",
  );
  console.log();
  const competitors = [
    { name: "ann", node: nodeAt(cluster, 0) },
    { name: "bob", node: nodeAt(cluster, 2) },
  ];
  const outcomes = await Promise.all(
    competitors.map(({ name, node }) =>
      node.client.transact({
        compares: [{ key, version: 0 }],
        then: [{ type: "put", key, value: name }],
        else: [{ type: "get", key }],
      })
    ),
  );
  const rows = competitors.map(({ name, node }, at): Cell[] => {
    const { succeeded, revision, results: [result] } = outcomes[at] ??
      { succeeded: false, revision: 0, results: [] };
    const seen = result?.type === "get" ? result.entry : null;
    const details = succeeded
      ? `put in revision ${revision}`
      : `${seen?.text() ?? "nobody"} has it since revision ${
        seen?.modRevision ?? 0
      }; nothing changed`;
    const outcome = succeeded
      ? { text: "booked", paint: green }
      : { text: "taken", paint: yellow };
    return [bolded(name), node.id, outcome, details];
  });
  report.table(["CLIENT", "NODE", "SEAT", "DETAILS"], rows);
  const winners = competitors.filter((_, at) => outcomes[at]?.succeeded);
  const winner = winners[0]?.name ?? "nobody";
  report.verify(
    winners.length === 1,
    "exactly one client has booked the seat",
    `${winners.length} have`,
  );
  const revision = Math.max(...outcomes.map(({ revision }) => revision));
  changes.push({ type: "put", key, value: winner, revision });
  const found = await onAll(cluster, (client) => client.get(key));
  report.verify(
    found.every((entry) => entry?.text() === winner && entry.version === 1),
    `every node returns ${winner}, version 1`,
    found.map((entry) => entry?.text() ?? "nobody").join(", "),
  );
}

/** Shows the changes that the watch has received since before the first step. */
export async function checkWatch(context: DemoContext): Promise<void> {
  const { cluster, report, watch, changes } = context;
  report.step(
    `Print what a watch on ${
      nodeAt(cluster, 2).id
    } has received since the start`,
  );
  const seen = await take(watch, changes.length);
  const rows = seen.map(({ type, revision, key, entry }): Cell[] => [
    `${revision}`,
    type === "put"
      ? { text: "put", paint: green }
      : { text: "delete", paint: yellow },
    bolded(key.slice(cluster.prefix.length)),
    entry?.text() ?? "",
  ]);
  report.table(["REVISION", "CHANGE", "KEY", "VALUE"], rows);
  const same = changes.every((made, at) => {
    const change = seen[at];
    return change?.type === made.type && change.key === made.key &&
      change.revision === made.revision &&
      (change.entry?.text() ?? "") === made.value;
  });
  report.verify(
    same && seen.length === changes.length,
    `the watch has received all ${changes.length} changes in order`,
    "they differ",
  );
}

/** Kills the leader during writes, and restarts it. */
export async function crash(context: DemoContext): Promise<void> {
  const { cluster, report } = context;
  const killed = await cluster.leader();
  const others = cluster.nodes.filter(({ id }) => id !== killed);
  report.step(`Kill the leader, ${killed}, while ${WRITERS} clients write`);
  const addresses = others.map(({ address }) => address);
  const { address } = cluster.node(killed);
  // One client writes to the leader directly, the other through a follower.
  const clients = [
    await cluster.client([address, ...addresses]),
    await cluster.client(addresses),
  ];
  const prefix = `${cluster.prefix}load/`;
  const watcher = await cluster.client([address, ...addresses]);
  await using watch = watcher.watch({ prefix });
  await watch.started();
  const load = new Load(clients, { prefix, writers: WRITERS });
  await elapsed(load, LOAD_MS);
  const { pid } = cluster.launcher.node(killed);
  const killedMs = load.elapsedMs;
  await cluster.launcher.kill(killed);
  const leader = await cluster.leader(others);
  // Acknowledgements that the leader sent before it died may still arrive; they don't end the gap.
  const electedMs = load.elapsedMs;
  await until(
    "writes are acknowledged again",
    () => Promise.resolve((load.timesMs.at(-1) ?? 0) > electedMs || undefined),
  );
  await elapsed(load, (load.timesMs.at(-1) ?? 0) + LOAD_MS);
  await load.stop();
  const gapMs = load.gapMs(killedMs);
  report.bars(load.timesMs, {
    endMs: load.elapsedMs,
    markMs: killedMs,
    mark: `${killed} killed (process ${pid}), ${leader} takes over`,
  });
  const before = load.timesMs.filter((timeMs) => timeMs < killedMs).length;
  report.verify(
    leader !== killed && load.timesMs.length > before,
    `writes paused for ${bold(seconds(gapMs))}, then continued`,
    `${killed} still leads`,
  );
  for (const { id, client } of others) {
    report.verify(
      missingWrites(load, await entriesOf(client, prefix)).length === 0,
      `${id} has all ${counted(load.acknowledged.size, "acknowledged write")}`,
      "some are missing",
    );
  }
  if (load.unknown > 0) {
    report.note(
      `${counted(load.unknown, "write")} had an unknown outcome, so ` +
        "dkv guarantees nothing about them",
    );
  }
  await checkWatchAfterCrash(report, { load, watch });
  await restart(context, { killed, load });
}

/** Checks that the watch has received every acknowledged write once, in order. */
async function checkWatchAfterCrash(
  report: Report,
  { load, watch }: { load: Load; watch: Watch },
): Promise<void> {
  const revisions = [...load.acknowledged.values()].map(({ revision }) =>
    revision
  );
  const last = Math.max(...revisions);
  const seen = new Map<string, number>();
  let ascending = true;
  let before = 0;
  await until("the watch has received the last write", async () => {
    for await (const { key, revision } of watch) {
      ascending &&= revision > before && !seen.has(key);
      before = revision;
      seen.set(key, revision);
      if (revision >= last) return true;
    }
    return undefined;
  });
  const missed = [...load.acknowledged].filter(([key, { revision }]) =>
    seen.get(key) !== revision
  );
  report.verify(
    ascending && missed.length === 0,
    "a watch has received every write once and in order",
    `${missed.length} missing`,
  );
}

/** Restarts the killed node with its old data, and waits until it has caught up. */
async function restart(
  { cluster, report }: DemoContext,
  { killed, load }: { killed: string; load: Load },
): Promise<void> {
  report.step(`Restart ${killed} with its old data`);
  const startedMs = performance.now();
  await cluster.launcher.restart(killed);
  const states = await agreed(cluster);
  const tookMs = performance.now() - startedMs;
  statusTable(report, states);
  report.verify(
    haveSameState(states),
    `${killed} caught up within ${
      seconds(tookMs)
    }: all nodes have the same state`,
    "the states differ",
  );
  const { client } = cluster.node(killed);
  const local = await entriesOf(client, load.prefix, { serializable: true });
  report.verify(
    missingWrites(load, local).length === 0,
    `${killed} has all acknowledged writes too`,
    "some are missing",
  );
}

/** Compares the nodes of a running cluster, which the demo may not kill. */
export async function compare({ cluster, report }: DemoContext): Promise<void> {
  report.step("Compare the state of the nodes");
  const states = await agreed(cluster, AGREE_MS).catch(() => null);
  statusTable(report, states ?? await statuses(cluster.nodes));
  if (states === null) {
    report.note(
      "other clients are writing, so the nodes were never seen at the same index",
    );
  } else {
    report.verify(
      haveSameState(states),
      "all nodes have the same state at the same index",
      "the states differ",
    );
  }
}

/** Waits until all nodes have applied the same index, and returns their status. */
async function agreed(
  cluster: DemoCluster,
  timeoutMs?: number,
): Promise<NodeStatus[]> {
  return await until("all nodes have applied the same index", async () => {
    const states = await statuses(cluster.nodes);
    const indexes = new Set(states.map(({ appliedIndex }) => appliedIndex));
    const haveLeader = states.every(({ leader }) => leader !== "");
    return indexes.size === 1 && haveLeader ? states : undefined;
  }, timeoutMs);
}

function haveSameState(states: readonly NodeStatus[]): boolean {
  return new Set(states.map(({ stateHash }) => stateHash)).size === 1;
}

function statusTable(report: Report, states: readonly NodeStatus[]): void {
  const headings = [
    "NODE",
    "ROLE",
    "TERM",
    "APPLIED INDEX",
    "REVISION",
    "KEYS",
    "STATE HASH",
  ];
  const [first] = states;
  const rows = states.map((state): Cell[] => [
    bolded(state.nodeId),
    state.role === "leader"
      ? { text: state.role, paint: green }
      : { text: state.role, paint: dim },
    `${state.term}`,
    `${state.appliedIndex}`,
    `${state.revision}`,
    `${state.keys}`,
    { text: state.stateHash, paint: hashColor(state, first) },
  ]);
  report.table(headings, rows);
}

function hashColor(
  state: NodeStatus,
  first: NodeStatus | undefined,
): (text: string) => string {
  return state.stateHash === first?.stateHash ? green : yellow;
}

/** The keys of acknowledged writes that are missing from `entries` or differ there. */
function missingWrites(load: Load, entries: readonly Entry[]): string[] {
  const found = new Map(entries.map((entry) => [entry.key, entry]));
  return [...load.acknowledged].filter(([key, { value, revision }]) => {
    const entry = found.get(key);
    return entry?.text() !== value || entry.modRevision !== revision;
  }).map(([key]) => key);
}

async function entriesOf(
  client: Client,
  prefix: string,
  options: { serializable?: boolean } = {},
): Promise<Entry[]> {
  return await Array.fromAsync(client.list({ prefix, ...options }));
}

/** Waits until the load has run for `ms` milliseconds. */
async function elapsed(load: Load, ms: number): Promise<void> {
  await until(
    "the load has run long enough",
    () => Promise.resolve(load.elapsedMs >= ms || undefined),
  );
}

/** Reads a number of changes from a watch. */
async function take(watch: Watch, wanted: number): Promise<Change[]> {
  const changes: Change[] = [];
  while (changes.length < wanted) {
    const { done, value } = await watch.next();
    if (done) break;
    changes.push(value);
  }
  return changes;
}

async function onAll<T>(
  { nodes }: DemoCluster,
  request: (client: Client) => Promise<T>,
): Promise<T[]> {
  return await Promise.all(nodes.map(({ client }) => request(client)));
}

/** The node at an index; wraps around if the cluster has fewer nodes. */
function nodeAt({ nodes }: DemoCluster, at: number): DemoNode {
  const node = nodes[at % nodes.length];
  assert(node !== undefined, "The cluster has no nodes");
  return node;
}

function idsOf({ nodes }: DemoCluster): string[] {
  return nodes.map(({ id }) => id);
}

function bolded(text: string): Cell {
  return { text, paint: bold };
}
