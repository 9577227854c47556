/**
 * The cost of a record as the data outgrows the memory: inserts into one node, kills during further
 * inserts, and reads. Works on Linux only.
 *
 * - Times are the CPU time of the server. A shared machine changes even that by half within
 *   minutes, so the nodes take turns at the reads.
 * - The "cached" reads exceed the node's memory, but find its whole file in the system's cache.
 *   `scale_cold.ts` measures reads that wait for the disk.
 * - `scale_bulk.ts` measures work on a whole collection, with servers of its own.
 * - "bytes written" are the bytes that the server passes to the kernel, including its logs.
 * - "disk" is the size of the records and their indexes, without logs.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { resolve } from "node:path";
import { MIB } from "../../base/limits.ts";
import { closedLoop } from "../../cli/load.ts";
import { TestCluster, withOutput } from "../../tests/harness/cluster.ts";
import { hashOf, idOf, userOf } from "../../tests/harness/user_records.ts";
import { Random } from "../../tests/sim/random.ts";
import type { Cleanup } from "./cleanup.ts";
import { Figures } from "./figures.ts";
import type { Benchmark, Options } from "./options.ts";
import { canEvict } from "./page_cache.ts";
import { deployPostgres, type Postgres } from "./postgres.ts";
import * as report from "./report.ts";
import { BULK_WORKLOADS, type BulkServer, measureBulk } from "./scale_bulk.ts";
import { openBulkNode } from "./scale_bulk_node.ts";
import {
  COLD_CONDITIONS,
  type ColdReadable,
  measureColdReads,
} from "./scale_cold.ts";
import { measureInserts, type Note } from "./scale_inserts.ts";
import { IN_FLIGHT, ScaleNode, SETTINGS, type Users } from "./scale_node.ts";
import { createBulkTable, createUsersTable } from "./scale_postgres.ts";

/** A directory that is loaded already gets a tenth more records, up to this number. */
const FURTHER_INSERTS_MAX = 200_000;
/** Each kill follows up to a fiftieth more records, and at most this number. */
const KILL_INSERTS_MAX = 20_000;
/** A round of reads ends after this time, even if calls are left. */
const READS_MS_MAX = 3000;
const READ_ROUNDS = 9;
const PARTS = [{ name: "kills" }, { name: "cached" }, { name: "cold" }, {
  name: "bulk",
}];
const CACHED_CONDITIONS =
  "Before the cached reads, the benchmark has read the whole file into the system's cache.";

interface Context {
  readonly cleanup: Cleanup;
  readonly records: number;
  readonly kills: number;
  /** The directory to keep. Default: a temporary directory. */
  readonly dataDir: string | undefined;
  readonly note: Note;
  /** Takes a sentence about each other store, for the line below a table. */
  readonly versions: string[];
}

/** What the options ask for. */
interface Plan {
  readonly cleanup: Cleanup;
  readonly records: number;
  readonly rounds: number;
  readonly parts: readonly string[];
}

interface Store {
  readonly name: string;
  load(context: Context): Promise<ColdReadable | null>;
  /** Starts an empty server. Missing if the store takes no part in `bulk`. */
  openBulk?(
    context: Pick<Context, "cleanup" | "versions">,
  ): Promise<BulkServer | null>;
}

/** A node with all its records. */
interface Loaded {
  readonly node: ScaleNode;
  readonly note: Note;
}

interface Read {
  readonly name: string;
  /** The number of calls in each round. */
  readonly calls: number;
  /** Default: as many as inserts. */
  readonly inFlight?: number;
  /** Each call of `pick` returns the number of a random record. */
  issue(users: Users, pick: () => number): Promise<unknown>;
}

/** With few in flight, the time limit also holds for counts that visit every key. */
const RANGE_COUNTS = { calls: 1000, inFlight: 16 };

const READS: readonly Read[] = [{
  name: "get by key",
  calls: 20_000,
  issue: (users, pick) => users.get(idOf(pick())),
}, {
  name: "get by a unique index",
  calls: 10_000,
  issue: (users, pick) => users.by("email").get(userOf(pick()).email),
}, {
  name: "page of 100 by an index",
  calls: 256,
  issue: (users, pick) =>
    users.by("newest").page({ equals: userOf(pick()).team, limit: 100 }),
}, {
  name: "count of all records",
  calls: 2000,
  issue: (users) => users.count(),
}, {
  name: "count of a range of keys",
  ...RANGE_COUNTS,
  issue: (users, pick) => users.count(randomRange(() => idOf(pick()))),
}, {
  name: "count of a range of an index",
  ...RANGE_COUNTS,
  issue: (users, pick) =>
    users.by("email").count(randomRange(() => userOf(pick()).email)),
}];

export const scale: Benchmark = {
  usage: `many records in one node of 512 MiB, and in PostgreSQL
  --records N      number of records (1000000)
  --rounds N       number of kills, and of rounds of cold reads and of bulk (5)
  --against DIR    also another checkout, without a limit of memory except in bulk
  --larger N       also a node with this many records; not in bulk
  --only A,B       any of dkv, other, larger and postgres (all)
  --parts A,B      after the inserts, any of kills, cached, cold and bulk (all but bulk)
  --workloads A,B  in bulk, any of delete*, erase*, build*, split* and restore (all)
  --keep DIR       keep the nodes' data below DIR; a later run only adds some records; not in bulk
  --out DIR        write the tables of cold and bulk into DIR/benchmarks.md`,
  async run(options, cleanup) {
    const records = options.number("records", 1_000_000);
    const rounds = options.number("rounds", 5);
    const parts = options.select("parts", PARTS, "kills,cached,cold").map((
      { name },
    ) => name);
    const plan = { records, rounds, parts };
    if (parts.some((part) => part !== "bulk")) {
      await cleanup.within((cleanup) =>
        reportRecords(options, { ...plan, cleanup })
      );
    }
    if (parts.includes("bulk")) await reportBulk(options, { ...plan, cleanup });
  },
};

/** The inserts, and all parts but `bulk`. */
async function reportRecords(
  options: Options,
  { cleanup, records, rounds, parts }: Plan,
): Promise<void> {
  const keep = options.text("keep");
  const kills = parts.includes("kills") ? rounds : 0;
  const stores = options.select("only", storesOf(options));
  const servers = new Map<string, ColdReadable>();
  const nodes: Loaded[] = [];
  const figures = new Figures();
  const versions: string[] = [];
  for (const { name, load } of stores) {
    const note: Note = (figure, value) => {
      figures.add(figure, name, value);
      console.log(`${name}: ${figure}: ${report.numberText(value)}`);
    };
    const dataDir = keep && resolve(keep, name);
    const context = { cleanup, records, kills, dataDir, note, versions };
    const server = await load(context);
    if (server !== null) servers.set(name, server);
    if (server instanceof ScaleNode) nodes.push({ node: server, note });
  }
  const hasCachedReads = parts.includes("cached") && nodes.length > 0;
  if (hasCachedReads) await measureCachedReads(nodes);
  const [first, ...others] = stores.map(({ name }) => name);
  const title = `${report.numberText(records)} records`;
  await report.print(
    { [title]: figures.compare(first!, ...others) },
    hasCachedReads ? [CACHED_CONDITIONS] : [],
  );
  if (parts.includes("cold") && servers.size > 0) {
    const { out } = options;
    await reportColdReads(servers, { title, rounds, versions, out });
  }
}

async function reportBulk(
  options: Options,
  { cleanup, records, rounds }: Plan,
): Promise<void> {
  const workloads = options.select("workloads", BULK_WORKLOADS).map((
    { name },
  ) => name);
  const servers = new Map<string, BulkServer>();
  const versions: string[] = [];
  for (const { name, openBulk } of options.select("only", storesOf(options))) {
    const server = await openBulk?.({ cleanup, versions });
    if (server) servers.set(name, server);
  }
  if (servers.size === 0) return;
  const figures = await measureBulk(servers, { records, rounds, workloads });
  const [first, ...others] = servers.keys();
  const title = `Bulk work, for each of ${report.numberText(records)} records`;
  const tables = { [title]: figures.compare(first!, ...others) };
  const conditions = await report.print(tables, [
    `${rounds} rounds.`,
    ...versions,
  ]);
  await report.saveSection(options.out, { name: "bulk", conditions, tables });
}

async function reportColdReads(
  servers: ReadonlyMap<string, ColdReadable>,
  { title, rounds, versions, out }: {
    title: string;
    rounds: number;
    versions: readonly string[];
    out: string;
  },
): Promise<void> {
  if (!await canEvict()) {
    console.log("fincore isn't installed, so the cold reads are skipped");
    return;
  }
  const figures = await measureColdReads(servers, rounds);
  const [first, ...others] = servers.keys();
  const tables = {
    [`Reads with cold caches, ${title}`]: figures.compare(first!, ...others),
  };
  const conditions = await report.print(tables, [
    `${rounds} rounds.`,
    COLD_CONDITIONS,
    ...versions,
  ]);
  await report.saveSection(out, { name: "cold reads", conditions, tables });
}

function storesOf(options: Options): Store[] {
  const against = options.text("against");
  const records = options.number("larger", 0);
  const other: Store[] = against === undefined ? [] : [{
    name: "other",
    load: (context) => loadDkv(context, resolve(against)),
    openBulk: ({ cleanup }) => openBulkNode(cleanup, resolve(against)),
  }];
  const larger = records === 0 ? [] : [{
    name: "larger",
    load: (context: Context) => loadDkv({ ...context, records }),
  }];
  return [
    {
      name: "dkv",
      load: loadDkv,
      openBulk: ({ cleanup }) => openBulkNode(cleanup),
    },
    ...other,
    ...larger,
    { name: "postgres", load: loadPostgres, openBulk: openBulkPostgres },
  ];
}

/** Returns null if PostgreSQL isn't installed. */
async function startPostgres(
  { cleanup, versions }: Pick<Context, "cleanup" | "versions">,
): Promise<Postgres | null> {
  const postgres = await cleanup.own(() =>
    deployPostgres(1, { isAlone: true })
  );
  console.log(
    postgres?.version ?? "PostgreSQL isn't installed, so its part is skipped",
  );
  if (postgres === null) return null;
  versions.push(
    `${postgres.version} with its default settings, but no autovacuum.`,
  );
  return postgres;
}

async function openBulkPostgres(
  context: Pick<Context, "cleanup" | "versions">,
): Promise<BulkServer | null> {
  const postgres = await startPostgres(context);
  return postgres && await createBulkTable(postgres);
}

async function loadPostgres(context: Context): Promise<ColdReadable | null> {
  const { records, note } = context;
  const postgres = await startPostgres(context);
  if (postgres === null) return null;
  const table = await createUsersTable(postgres);
  await measureInserts(table, { count: records, note });
  // Otherwise, the first read of a page would also update its hint bits.
  await postgres.query({ text: "VACUUM ANALYZE users" });
  return table;
}

async function loadDkv(
  context: Context,
  checkout?: string,
): Promise<ScaleNode> {
  const { cleanup, dataDir, note } = context;
  const cluster = await cleanup.own(() =>
    TestCluster.start({
      nodes: 1,
      settings: checkout === undefined ? SETTINGS : {},
      checkout: () => checkout,
      ...dataDir && { dataDir: () => dataDir },
    })
  );
  try {
    const node = await cleanup.own(() => ScaleNode.open(cluster, checkout));
    await measureLoad(node, context);
    await notePeak({ node, note }, "inserts");
    if (context.kills > 0) {
      await measureRestarts(node, context);
      await notePeak({ node, note }, "restarts");
    }
    const entries = await node.users().by("updatedAt").count();
    assertEquals(entries, node.records, "The number of index entries");
    return node;
  } catch (error) {
    throw withOutput(error, cluster);
  }
}

async function notePeak({ node, note }: Loaded, part: string): Promise<void> {
  note(`peak memory of the ${part}, MiB`, await node.takePeakBytes() / MIB);
}

async function measureLoad(
  node: ScaleNode,
  { records, note }: Context,
): Promise<void> {
  const further = Math.min(Math.ceil(records / 10), FURTHER_INSERTS_MAX);
  const count = Math.max(records - node.records, further);
  console.log(`The node has ${node.records} records, and gets ${count} more`);
  await measureInserts(node, { count, note });
}

/** The work of a restart depends on the moment of the kill, so the median of several counts. */
async function measureRestarts(
  node: ScaleNode,
  { records, kills, note }: Context,
): Promise<void> {
  const random = new Random(records);
  const insertsMax = Math.min(Math.ceil(records / 50), KILL_INSERTS_MAX);
  const seconds: number[] = [];
  for (let kill = 1; kill <= kills; kill++) {
    await node.killDuringInserts(random.between(insertsMax >> 2, insertsMax));
    seconds.push(await node.restart() / 1000);
    note(`restart ${kill}, CPU s`, seconds.at(-1)!);
  }
  note("restart until a put and a count, median CPU s", report.median(seconds));
  // The reads follow, and mustn't pay for the verification.
  await node.settle();
  note(
    "last restart until verified and idle, CPU s",
    (await node.work()).cpuMs / 1000,
  );
}

/** Each round reads new random records. With the same records, it would measure only cache hits. */
async function measureCachedReads(loaded: readonly Loaded[]): Promise<void> {
  for (const { node } of loaded.toReversed()) await node.cacheFile();
  let picked = 0;
  const turns = [...loaded];
  for (const { name, calls, inFlight = IN_FLIGHT, issue } of READS) {
    for (let round = 0; round < READ_ROUNDS; round++) {
      for (const { node, note } of turns.reverse()) {
        const users = node.users();
        const pick = () => hashOf(picked++) % node.records;
        const before = await node.work();
        const { count } = await closedLoop(async () => {
          assert(
            await issue(users, pick) !== null,
            `${name}: a record is missing`,
          );
        }, {
          inFlight,
          count: Math.min(calls, node.records),
          forMs: READS_MS_MAX,
        });
        const cpuMs = (await node.work()).cpuMs - before.cpuMs;
        note(`cached ${name}, CPU µs`, 1000 * cpuMs / count);
      }
    }
  }
  for (const { node, note } of loaded) {
    await notePeak({ node, note }, "reads");
    note("peak memory, MiB", node.overallPeakBytes / MIB);
  }
}

/** On average, the range has a third of the records. */
function randomRange(randomBound: () => string) {
  const [start, last] = [randomBound(), randomBound()].sort();
  // The bounds may be equal, and dkv refuses an empty range.
  return { range: { start, end: `${last}~` } };
}
