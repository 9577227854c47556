/**
 * The cost of a record as the data outgrows the memory: inserts into one node, and reads.
 * Works on Linux only.
 *
 * - Times are the CPU time of the server. A shared machine changes even that by half within
 *   minutes, so the nodes take turns at the reads.
 * - `scale_cold.ts` measures reads that wait for the disk.
 * - `scale_bulk.ts` measures work on a whole collection, with servers of its own.
 * - `scale_calls.ts` measures an application's daily calls, also with servers of its own.
 * - `scale_scans.ts` measures filters and totals, likewise.
 * - `scale_words.ts` measures an index of words, likewise.
 * - "bytes written" are the bytes that the server passes to the kernel, including its logs.
 * - "disk" is the size of the records and their indexes, without logs.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { resolve } from "node:path";
import { MIB } from "../../base/limits.ts";
import { TestCluster, withOutput } from "../../tests/harness/cluster.ts";
import { canEvict } from "../../tests/harness/page_cache.ts";
import type { Cleanup } from "./cleanup.ts";
import { Figures } from "./figures.ts";
import type { Benchmark, Options } from "./options.ts";
import { deployPostgres, type Postgres } from "./postgres.ts";
import * as report from "./report.ts";
import { BULK_WORKLOADS, type BulkServer, measureBulk } from "./scale_bulk.ts";
import { openBulkNode } from "./scale_bulk_node.ts";
import {
  CALL_CONDITIONS,
  type CallServer,
  measureCalls,
} from "./scale_calls.ts";
import { openCallNode } from "./scale_calls_node.ts";
import { createCallTables } from "./scale_calls_postgres.ts";
import {
  COLD_CONDITIONS,
  type ColdReadable,
  measureColdReads,
} from "./scale_cold.ts";
import { measureInserts, type Note } from "./scale_inserts.ts";
import { ScaleNode, SETTINGS } from "./scale_node.ts";
import {
  CONNECTIONS,
  createBulkTable,
  createUsersTable,
} from "./scale_postgres.ts";
import {
  createScanTable,
  measureScans,
  openScanNode,
  type ScanServer,
} from "./scale_scans.ts";
import {
  createWordTable,
  measureWords,
  openWordNode,
  type WordServer,
} from "./scale_words.ts";

/** A directory that is loaded already gets a tenth more records, up to this number. */
const FURTHER_INSERTS_MAX = 200_000;
const PARTS = ["cold", "bulk", "calls", "scans", "words"].map((name) => ({
  name,
}));

interface Context {
  readonly cleanup: Cleanup;
  readonly records: number;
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
}

interface Store {
  readonly name: string;
  load(context: Context): Promise<ColdReadable | null>;
  /** Starts an empty server. Missing if the store takes no part in `bulk`. */
  openBulk?(
    context: Pick<Context, "cleanup" | "versions">,
  ): Promise<BulkServer | null>;
  /** Starts an empty server. Missing if the store takes no part in `calls`. */
  openCalls?(
    context: Pick<Context, "cleanup" | "versions">,
  ): Promise<CallServer | null>;
  /** Starts an empty server. Missing if the store takes no part in `scans`. */
  openScans?(
    context: Pick<Context, "cleanup" | "versions">,
  ): Promise<ScanServer | null>;
  /** Starts an empty server. Missing if the store takes no part in `words`. */
  openWords?(
    context: Pick<Context, "cleanup" | "versions">,
  ): Promise<WordServer | null>;
}

export const scale: Benchmark = {
  usage: `many records in one node of 512 MiB, and in PostgreSQL
  --records N      number of records; in calls, for each of two collections (1000000)
  --rounds N       number of rounds (5)
  --seconds N      in calls, scans and words, the length of a server's turn at a call (1)
  --against DIR    also another checkout, in cold without a limit of memory
  --larger N       also a node with this many records; only in cold
  --only A,B       any of dkv, other, larger and postgres (all)
  --parts A,B      any of cold, bulk, calls, scans and words (cold)
  --workloads A,B  in bulk, any of delete*, erase*, build*, split* and restore (all)
  --keep DIR       keep the nodes' data below DIR; a later run only adds some records; only in cold
  --out DIR        write the tables of the parts into DIR/benchmarks.md`,
  async run(options, cleanup) {
    const records = options.number("records", 1_000_000);
    const rounds = options.number("rounds", 5);
    const parts = options.select("parts", PARTS, "cold").map((
      { name },
    ) => name);
    const plan = { records, rounds };
    if (parts.includes("cold")) {
      await cleanup.within((cleanup) =>
        reportRecords(options, { ...plan, cleanup })
      );
    }
    if (parts.includes("bulk")) {
      await cleanup.within((cleanup) =>
        reportBulk(options, { ...plan, cleanup })
      );
    }
    if (parts.includes("scans")) {
      await cleanup.within((cleanup) =>
        reportScans(options, { ...plan, cleanup })
      );
    }
    if (parts.includes("words")) {
      await cleanup.within((cleanup) =>
        reportWords(options, { ...plan, cleanup })
      );
    }
    if (parts.includes("calls")) {
      await reportCalls(options, { ...plan, cleanup });
    }
  },
};

/** The inserts, and the cold reads. */
async function reportRecords(
  options: Options,
  { cleanup, records, rounds }: Plan,
): Promise<void> {
  const keep = options.text("keep");
  const stores = options.select("only", storesOf(options));
  const servers = new Map<string, ColdReadable>();
  const figures = new Figures();
  const versions: string[] = [];
  for (const { name, load } of stores) {
    const note: Note = (figure, value) => {
      figures.add(figure, name, value);
      console.log(`${name}: ${figure}: ${report.numberText(value)}`);
    };
    const dataDir = keep && resolve(keep, name);
    const context = { cleanup, records, dataDir, note, versions };
    const server = await load(context);
    if (server !== null) servers.set(name, server);
  }
  const [first, ...others] = stores.map(({ name }) => name);
  const title = `${report.numberText(records)} records`;
  await report.print(
    { [title]: figures.compare(first!, ...others) },
    [],
  );
  if (servers.size > 0) {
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
    `Rounds: ${rounds}.`,
    ...versions,
  ]);
  await report.saveSection(options.out, { name: "bulk", conditions, tables });
}

async function reportCalls(
  options: Options,
  { cleanup, records, rounds }: Plan,
): Promise<void> {
  const seconds = options.number("seconds", 1);
  const servers = new Map<string, CallServer>();
  const versions: string[] = [];
  for (const { name, openCalls } of options.select("only", storesOf(options))) {
    const server = await openCalls?.({ cleanup, versions });
    if (server) servers.set(name, server);
  }
  if (servers.size === 0) return;
  const forMs = 1000 * seconds;
  const figures = await measureCalls(servers, { records, rounds, forMs });
  const [first, ...others] = servers.keys();
  const tables = {
    "CPU time of the server per call, µs": figures.server.compare(
      first!,
      ...others,
    ),
    "CPU time of the client per call, µs": figures.client.compare(
      first!,
      ...others,
    ),
  };
  const conditions = await report.print(tables, [
    `Two collections of ${report.numberText(records)} records.`,
    `Rounds: ${rounds} of ${seconds} s, after one to warm up.`,
    CALL_CONDITIONS,
    ...versions,
  ]);
  await report.saveSection(options.out, { name: "calls", conditions, tables });
}

async function reportScans(
  options: Options,
  { cleanup, records, rounds }: Plan,
): Promise<void> {
  const seconds = options.number("seconds", 1);
  const servers = new Map<string, ScanServer>();
  const versions: string[] = [];
  for (const { name, openScans } of options.select("only", storesOf(options))) {
    const server = await openScans?.({ cleanup, versions });
    if (server) servers.set(name, server);
  }
  if (servers.size === 0) return;
  const forMs = 1000 * seconds;
  const { cpu, gets } = await measureScans(servers, { records, rounds, forMs });
  const [first, ...others] = servers.keys();
  const size = `${report.numberText(records)} records`;
  const tables = {
    [`CPU time of the server for each of ${size}, µs`]: cpu.compare(
      first!,
      ...others,
    ),
    "p99 of gets, ms": gets.compare(first!, ...others),
  };
  const conditions = await report.print(tables, [
    `Rounds: ${rounds} of ${seconds} s, after one to warm up.`,
    ...versions,
  ]);
  const name = `scans of ${records}`;
  await report.saveSection(options.out, { name, conditions, tables });
}

async function reportWords(
  options: Options,
  { cleanup, records, rounds }: Plan,
): Promise<void> {
  const seconds = options.number("seconds", 1);
  const servers = new Map<string, WordServer>();
  const versions: string[] = [];
  for (const { name, openWords } of options.select("only", storesOf(options))) {
    const server = await openWords?.({ cleanup, versions });
    if (server) servers.set(name, server);
  }
  if (servers.size === 0) return;
  const cpu = await measureWords(servers, {
    records,
    rounds,
    forMs: 1000 * seconds,
  });
  const [first, ...others] = servers.keys();
  const title = `CPU time of the server among ${
    report.numberText(records)
  } records, µs`;
  const tables = { [title]: cpu.compare(first!, ...others) };
  const conditions = await report.print(tables, [
    `Rounds: ${rounds} of ${seconds} s, after one to warm up.`,
    ...versions,
  ]);
  const name = `words of ${records}`;
  await report.saveSection(options.out, { name, conditions, tables });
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
    `Rounds: ${rounds}.`,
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
    openCalls: ({ cleanup }) => openCallNode(cleanup, resolve(against)),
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
      openCalls: ({ cleanup }) => openCallNode(cleanup),
      openScans: ({ cleanup }) => openScanNode(cleanup),
      openWords: ({ cleanup }) => openWordNode(cleanup),
    },
    ...other,
    ...larger,
    {
      name: "postgres",
      load: loadPostgres,
      openBulk: openBulkPostgres,
      openCalls: openCallPostgres,
      openScans: openScanPostgres,
      async openWords(context) {
        const postgres = await startPostgres(context);
        return postgres && await createWordTable(postgres);
      },
    },
  ];
}

/** Returns null if PostgreSQL isn't installed. */
async function startPostgres(
  { cleanup, versions }: Pick<Context, "cleanup" | "versions">,
): Promise<Postgres | null> {
  const postgres = await cleanup.own(() =>
    deployPostgres(CONNECTIONS, { isAlone: true })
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

async function openCallPostgres(
  context: Pick<Context, "cleanup" | "versions">,
): Promise<CallServer | null> {
  const postgres = await startPostgres(context);
  if (postgres === null) return null;
  context.versions.push(
    `Its pool has ${CONNECTIONS} connections, and it plans each prepared statement only once.`,
  );
  return await createCallTables(postgres);
}

async function openScanPostgres(
  context: Pick<Context, "cleanup" | "versions">,
): Promise<ScanServer | null> {
  const postgres = await startPostgres(context);
  if (postgres === null) return null;
  context.versions.push("It has no parallel workers.");
  return await createScanTable(postgres);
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
    note("peak memory, MiB", await node.peakBytes() / MIB);
    const entries = await node.users().by("updatedAt").count();
    assertEquals(entries, node.records, "The number of index entries");
    return node;
  } catch (error) {
    throw withOutput(error, cluster);
  }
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
