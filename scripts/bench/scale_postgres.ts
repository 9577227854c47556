/**
 * The records of `deno task bench scale` in PostgreSQL: a table of `jsonb` with the same indexes.
 *
 * @module
 */

import { z } from "zod";
import { closedLoop } from "../../cli/load.ts";
import { workOf } from "../../tests/harness/memory.ts";
import { idOf, userOf } from "../../tests/harness/user_records.ts";
import type { Postgres } from "./postgres.ts";
import { type BulkServer, type BulkWorkload, cpuMsOf } from "./scale_bulk.ts";
import type { ColdReadable } from "./scale_cold.ts";
import type { Loadable } from "./scale_inserts.ts";

export const BATCH_RECORDS = 200;
/** The size of the pool, which is the driver's default. Calls one at a time share a connection. */
export const CONNECTIONS = 10;
const TABLE = tableOf("users");
const INDEXES = indexesOf("users");
const INSERT_ONE = {
  name: "insert one",
  text: "INSERT INTO users VALUES ($1, $2)",
};
const INSERT = {
  name: "insert",
  text: "INSERT INTO users SELECT * FROM unnest($1::text[], $2::jsonb[])",
};
const SIZE = {
  text: "SELECT pg_total_relation_size('users')::float8 AS bytes",
};

const READS = {
  id: "SELECT doc FROM users WHERE id = $1",
  email: "SELECT doc FROM users WHERE doc->>'email' = $1",
  team: "SELECT id, doc FROM users WHERE doc->>'team' = $1 " +
    "ORDER BY (doc->'createdAt')::bigint LIMIT $2",
};

export function tableOf(name: string): string {
  return `CREATE TABLE ${name} (id text, doc jsonb NOT NULL)`;
}

export function indexesOf(table: string): string[] {
  return [
    `ALTER TABLE ${table} ADD PRIMARY KEY (id)`,
    `CREATE UNIQUE INDEX ON ${table} ((doc->>'email'))`,
    `CREATE INDEX ON ${table} ((doc->>'team'), ((doc->'createdAt')::bigint))`,
    `CREATE INDEX ON ${table} (((doc->'updatedAt')::bigint))`,
  ];
}

export async function createUsersTable(
  postgres: Postgres,
): Promise<Loadable & ColdReadable> {
  const { query } = postgres;
  const read = async (name: keyof typeof READS, values: unknown[]) =>
    (await query({ name, text: READS[name], values })).length;
  for (const text of [TABLE, ...INDEXES]) await query({ text });
  let records = 0;
  return {
    get records() {
      return records;
    },
    async insertUpTo(end) {
      while (records < end) {
        const length = Math.min(BATCH_RECORDS, end - records);
        const numbers = Array.from({ length }, (_, at) => records + at);
        await query({
          ...INSERT,
          values: [numbers.map(idOf), numbers.map(userOf)],
        });
        records += length;
      }
    },
    settle: () => query({ text: "CHECKPOINT" }),
    work: () => workOf(postgres.pid()),
    async diskBytes() {
      const [row] = await query(SIZE);
      return z.object({ bytes: z.number() }).parse(row).bytes;
    },
    dir: `${postgres.dir}/base`,
    async reopen() {
      // The workers of autovacuum would read files into the cache during the eviction.
      await query({ text: "ALTER SYSTEM SET autovacuum = off" });
      await postgres.restart();
      // Opens the connection, which the first read would otherwise wait for.
      await query({ text: "SELECT 1" });
    },
    getById: (id) => read("id", [id]),
    getByEmail: (email) => read("email", [email]),
    pageOfTeam: (team, limit) => read("team", [team, limit]),
  };
}

/** The table holds the records of one tenant, so an erase is the same as a delete. */
export async function createBulkTable(postgres: Postgres): Promise<BulkServer> {
  const run = async (...statements: string[]) => {
    for (const text of statements) await postgres.query({ text });
  };
  // A vacuum is like dkv's compaction, which the figures don't include either.
  await run("ALTER SYSTEM SET autovacuum = off", "SELECT pg_reload_conf()");
  const table = await createUsersTable(postgres);
  const dump = `'${postgres.dir.replaceAll("'", "''")}/users.dump'`;
  // Like pg_restore, these statements build the indexes last.
  const restore = [TABLE, `COPY users FROM ${dump}`, ...INDEXES];
  const workloads: Record<BulkWorkload, string[] | null> = {
    "delete by prefix": ["DELETE FROM users"],
    "erase of a tenant": ["DELETE FROM users"],
    "build of an index": ["CREATE INDEX ON users ((doc->>'name'))"],
    "split with its trimming": null,
    restore,
  };
  return Object.assign(table, {
    async measureSingleInserts(count: number) {
      const insert = (n: number) =>
        postgres.query({ ...INSERT_ONE, values: [idOf(n), userOf(n)] });
      const cpuMs = await cpuMsOf(
        table,
        () => closedLoop(insert, { inFlight: CONNECTIONS, count }),
      );
      await run("TRUNCATE users");
      await table.settle();
      return cpuMs;
    },
    reserveBytes: () => Promise.resolve(0),
    save: () => run(`COPY users TO ${dump}`),
    async measure(name: BulkWorkload) {
      const statements = workloads[name];
      if (statements === null) return null;
      await run("DROP TABLE users");
      if (name !== "restore") await run(...restore);
      await table.settle();
      return await cpuMsOf(table, () => run(...statements));
    },
  });
}
