/**
 * Measures the cost of indexes: a collection with and without three indexes, the same two tables in
 * PostgreSQL, plain keys next to many indexes, the pages of a descending field, and the build of an
 * index over many records.
 *
 * @module
 */

import { z } from "zod";
import { closedLoop } from "../../cli/load.ts";
import type { Client } from "../../client/client.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import { cpuMsDuring } from "../../tests/harness/memory.ts";
import { startCheckout } from "./checkout.ts";
import type { Cleanup } from "./cleanup.ts";
import { connectTo } from "./dkv.ts";
import type { Benchmark } from "./options.ts";
import { deployPostgres, type Postgres } from "./postgres.ts";
import { compared } from "./queue.ts";
import * as report from "./report.ts";
import { keyOf, VALUE } from "./workloads.ts";

const IN_FLIGHT_MAX = 64;
/** The records that exist before the first measurement, and that gets and overwrites use. */
const RECORDS = 2000;
const OTHER_INDEXES = 1000;
/** The puts in each transaction that stores the records for a build. */
const PUTS_PER_TRANSACTION = 100;
/** The records from which the pages of both directions are read. */
const PAGED_RECORDS = 20_000;
const BUILD_MS_MAX = 600_000;

const USER = z.object({
  name: z.string(),
  email: z.string(),
  city: z.string(),
  score: z.number(),
});
type User = z.infer<typeof USER>;

/** A collection of dkv, or a table of PostgreSQL. */
interface Users {
  put(id: string, user: User): Promise<unknown>;
  /** Reads a record by its unique index if there are indexes, and otherwise by its key. */
  get(n: number): Promise<unknown>;
}

interface Workload {
  readonly name: string;
  readonly inFlight: number;
  /** `n` grows with each operation on the same records, across all rounds. */
  issue(users: Users, n: number): Promise<unknown>;
}

const WORKLOADS: readonly Workload[] = [
  { name: "get 1", inFlight: 1, issue: getExisting },
  { name: "get 64", inFlight: 64, issue: getExisting },
  { name: "put 1", inFlight: 1, issue: overwrite },
  { name: "put new 64", inFlight: 64, issue: insert },
];

interface Setting {
  readonly cleanup: Cleanup;
  readonly forMs: number;
  readonly rounds: number;
  /** The number of records for the build. */
  readonly keys: number;
}

const COLLECTIONS_TITLE = "dkv, operations per second of a collection";

const PARTS = [
  { name: "collections", measure: measureCollections },
  { name: "postgres", measure: measurePostgres },
  { name: "plain", measure: measurePlainKeys },
  { name: "directions", measure: measureDirections },
  { name: "build", measure: measureBuild },
];

export const indexes: Benchmark = {
  usage: `collections with and without indexes, and PostgreSQL (about 4 minutes)
  --parts LIST     any of collections, postgres, plain, directions and build (all)
  --against DIR    instead, the collections next to another checkout
  --seconds S      duration of each measurement (0.5)
  --rounds N       number of rounds (9)
  --keys N         number of records for the build (1000000)`,
  async run(options, cleanup) {
    const seconds = options.number("seconds", 0.5);
    const rounds = options.number("rounds", 9);
    const keys = options.number("keys", 1_000_000);
    const forMs = 1000 * seconds;
    const dir = options.text("against");
    if (dir !== undefined) {
      await report.print(
        await compareCheckouts(dir, { cleanup, forMs, rounds, keys }),
      );
      return;
    }
    const tables: Record<string, readonly report.Cells[]> = {};
    for (const { name, measure } of options.select("parts", PARTS)) {
      const measured = await cleanup.within((cleanup) =>
        measure({ cleanup, forMs, rounds, keys })
      );
      Object.assign(tables, measured);
      console.log(`${name} measured`);
    }
    await report.print(tables, [
      `${rounds} rounds of ${seconds} s.`,
    ]);
  },
};

function userOf(n: number, score = n): User {
  const email = `user${(n * 7919) % 1009}.${n}@example.com`;
  return { name: `User ${n}`, email, city: `city ${n % 100}`, score };
}

async function getExisting(users: Users, n: number): Promise<void> {
  if (!await users.get(n % RECORDS)) throw new Error("A record is missing");
}

/** Changes an indexed field of an existing record. */
function overwrite(users: Users, n: number): Promise<unknown> {
  return users.put(`${n % RECORDS}`, userOf(n % RECORDS, RECORDS + n));
}

function insert(users: Users, n: number): Promise<unknown> {
  return users.put(`${RECORDS + n}`, userOf(RECORDS + n));
}

/** Returns a function that measures the operations per second. Their numbers never repeat. */
function rateOf(
  issue: (n: number) => Promise<unknown>,
  options: { inFlight: number; forMs: number },
): () => Promise<number> {
  let next = 0;
  return async () => (await closedLoop(() => issue(next++), options)).perSecond;
}

/** Runs each workload on two sets of records, in alternating rounds. */
async function compareUsers(
  sides: Readonly<Record<string, Users>>,
  { forMs, rounds }: Setting,
): Promise<report.Cells[]> {
  for (const users of Object.values(sides)) {
    const options = { inFlight: IN_FLIGHT_MAX, count: RECORDS };
    await closedLoop((n) => users.put(`${n}`, userOf(n)), options);
  }
  const rows = [];
  for (const { name, inFlight, issue } of WORKLOADS) {
    const measures = Object.entries(sides).map(([side, users]) =>
      [side, rateOf((n) => issue(users, n), { inFlight, forMs })] as const
    );
    const cells = await compared(Object.fromEntries(measures), rounds);
    rows.push({ Workload: name, ...cells });
  }
  return rows;
}

/**
 * Starts a cluster with two new databases, and returns a client of each. In a shared database, the
 * side without indexes would pay for the size of the other side's indexes.
 */
async function twoDatabases(
  cleanup: Cleanup,
  dir?: string,
): Promise<[Client, Client]> {
  const { connect } = await startCheckout(cleanup, { dir });
  const kv = await cleanup.own(() => connect());
  const open = async (name: string) => {
    await kv.databases.create(name);
    return await cleanup.own(() => connect(name));
  };
  return [await open("first"), await open("second")];
}

async function measureCollections(setting: Setting): Promise<report.Tables> {
  const collections = await openCollections(setting.cleanup);
  return { [COLLECTIONS_TITLE]: await compareUsers(collections, setting) };
}

async function compareCheckouts(
  dir: string,
  setting: Setting,
): Promise<report.Tables> {
  const own = await openCollections(setting.cleanup);
  const other = await openCollections(setting.cleanup, dir);
  const tables: Record<string, report.Cells[]> = {};
  for (const kind of ["3 indexes", "no index"] as const) {
    const sides = { dkv: own[kind], other: other[kind] };
    tables[`Operations per second with ${kind}`] = await compareUsers(
      sides,
      setting,
    );
  }
  return tables;
}

/** Without `dir`, uses this checkout. */
async function openCollections(
  cleanup: Cleanup,
  dir?: string,
): Promise<Record<"3 indexes" | "no index", Users>> {
  const [first, second] = await twoDatabases(cleanup, dir);
  const indexed = first.collection("users/", USER, {
    indexes: { email: { unique: true }, city: {}, score: {} },
  });
  const plain = second.collection("users/", USER);
  return {
    "3 indexes": {
      put: (id, user) => indexed.put(id, user),
      get: (n) => indexed.by("email").get(userOf(n).email),
    },
    "no index": {
      put: (id, user) => plain.put(id, user),
      get: (n) => plain.get(`${n}`),
    },
  };
}

async function measurePostgres(setting: Setting): Promise<report.Tables> {
  const postgres = await setting.cleanup.own(() =>
    deployPostgres(IN_FLIGHT_MAX)
  );
  if (postgres === null) {
    console.log("PostgreSQL isn't installed, so its part is skipped");
    return {};
  }
  const rows = await compareUsers({
    "3 indexes": await createTable(postgres, "indexed"),
    "no index": await createTable(postgres, "plain"),
  }, setting);
  const title = `${postgres.version} with a synchronous standby, the same work`;
  return { [title]: rows };
}

/**
 * The table holds JSON documents, and the program checks them with the schema, as a collection
 * does.
 */
async function createTable(
  { query }: Postgres,
  table: "indexed" | "plain",
): Promise<Users> {
  const isIndexed = table === "indexed";
  const definitions = [
    `CREATE TABLE ${table} (id text PRIMARY KEY, doc jsonb NOT NULL)`,
    ...isIndexed
      ? [
        "CREATE UNIQUE INDEX ON indexed ((doc->>'email'))",
        "CREATE INDEX ON indexed ((doc->>'city'))",
        "CREATE INDEX ON indexed (((doc->'score')::numeric))",
      ]
      : [],
  ];
  for (const text of definitions) await query({ text });
  const put = {
    name: `put ${table}`,
    text: `INSERT INTO ${table} VALUES ($1, $2) ` +
      "ON CONFLICT (id) DO UPDATE SET doc = excluded.doc",
  };
  const column = isIndexed ? "doc->>'email'" : "id";
  const get = {
    name: `get ${table}`,
    text: `SELECT doc FROM ${table} WHERE ${column} = $1`,
  };
  const row = z.object({ doc: USER });
  return {
    put: (id, user) => query({ ...put, values: [id, USER.parse(user)] }),
    async get(n) {
      const values = [isIndexed ? userOf(n).email : `${n}`];
      return row.parse((await query({ ...get, values }))[0]);
    },
  };
}

async function measurePlainKeys(
  { cleanup, forMs, rounds }: Setting,
): Promise<report.Tables> {
  const [first, second] = await twoDatabases(cleanup);
  // The prefixes of the indexes sort before and after the keys, which begin with `bench/`.
  await closedLoop((n) =>
    first.indexes.create({
      prefix: `${n % 2 === 0 ? "b" : "bench"}${n}/`,
      name: "email",
      fields: ["email"],
      unique: true,
    }), { inFlight: IN_FLIGHT_MAX, count: OTHER_INDEXES });
  const operations = {
    put: (kv: Client, n: number) => kv.put(keyOf(n % RECORDS), VALUE),
    get: (kv: Client, n: number) => kv.get(keyOf(n % RECORDS)),
  };
  const rows = [];
  for (const [name, issue] of Object.entries(operations)) {
    for (const inFlight of [1, IN_FLIGHT_MAX]) {
      const options = { inFlight, forMs };
      const cells = await compared({
        "1,000 indexes": rateOf((n) => issue(first, n), options),
        "no index": rateOf((n) => issue(second, n), options),
      }, rounds);
      rows.push({ Workload: `${name} ${inFlight}`, ...cells });
    }
  }
  return { "dkv, plain keys next to indexes on other prefixes": rows };
}

/** Reads pages from two indexes of the same records, which differ only in one field's direction. */
async function measureDirections(
  { cleanup, forMs, rounds }: Setting,
): Promise<report.Tables> {
  const { cluster, connect } = await startCheckout(cleanup, { nodes: 1 });
  const kv = await cleanup.own(() => connect());
  const users = kv.collection("users/", USER, {
    indexes: {
      descending: { fields: ["-score", "name"] },
      ascending: { fields: ["score", "name"] },
    },
  });
  await users.ready();
  await storeUsers(kv, PAGED_RECORDS);
  const pids = cluster.ids.map((id) => cluster.node(id).pid);
  const rows = [];
  for (const limit of [20, 500]) {
    const cpuUsOf = (name: "descending" | "ascending") => async () => {
      let pages = 0;
      const read = () => {
        const start = (pages++ * 7919) % (PAGED_RECORDS - 2 * limit);
        const range = { start, end: start + 2 * limit };
        return users.by(name).page({ range, limit });
      };
      const { cpuMs } = await cpuMsDuring(
        pids,
        () => closedLoop(read, { inFlight: 8, forMs }),
      );
      return 1000 * cpuMs / pages;
    };
    const cells = await compared({
      descending: cpuUsOf("descending"),
      ascending: cpuUsOf("ascending"),
    }, rounds);
    rows.push({ "Records per page": limit, ...cells });
  }
  return { "dkv, the node's CPU time for a page, µs": rows };
}

/** Builds a unique index while one caller overwrites records, and counts the elections. */
async function measureBuild(
  { cleanup, keys }: Setting,
): Promise<report.Tables> {
  const cluster = await cleanup.own(() => TestCluster.start());
  const kv = await cleanup.own(() => connectTo(cluster));
  await storeUsers(kv, keys);
  const highestTerm = async () => {
    const statuses = await Promise.all(
      cluster.ids.map((id) => cluster.status(id)),
    );
    return Math.max(...statuses.map(({ term }) => term));
  };
  const termBefore = await highestTerm();
  const built = new AbortController();
  const startMs = performance.now();
  const [load] = await Promise.all([
    closedLoop((n) => {
      const id = (n * 7919) % keys;
      return kv.put(keyOf(id, "users/"), JSON.stringify(userOf(id, n)));
    }, { inFlight: 1, signal: built.signal }),
    kv.indexes.create(
      { prefix: "users/", name: "email", fields: ["email"], unique: true },
      { timeoutMs: BUILD_MS_MAX },
    ).finally(() => built.abort()),
  ]);
  const seconds = (performance.now() - startMs) / 1000;
  const elections = await highestTerm() - termBefore;
  return {
    "dkv, building a unique index while one caller writes": [{
      Records: keys,
      seconds,
      "puts/s": load.perSecond,
      "p99, ms": load.p99Ms,
      "longest wait, ms": load.maxMs,
      elections,
    }],
  };
}

async function storeUsers(kv: Client, count: number): Promise<void> {
  await closedLoop((batch) => {
    const transaction = kv.atomic();
    const end = Math.min(count, (batch + 1) * PUTS_PER_TRANSACTION);
    for (let n = batch * PUTS_PER_TRANSACTION; n < end; n++) {
      transaction.put(keyOf(n, "users/"), JSON.stringify(userOf(n)));
    }
    return transaction.commit();
  }, { inFlight: 16, count: Math.ceil(count / PUTS_PER_TRANSACTION) });
}
