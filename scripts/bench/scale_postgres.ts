/**
 * The records of `deno task bench scale` in PostgreSQL: a table of `jsonb` with the same indexes.
 *
 * @module
 */

import { z } from "zod";
import { workOf } from "../../tests/harness/memory.ts";
import { idOf, userOf } from "../../tests/harness/user_records.ts";
import type { Postgres } from "./postgres.ts";
import type { ColdReadable } from "./scale_cold.ts";
import type { Loadable } from "./scale_inserts.ts";

const BATCH_RECORDS = 200;
const DEFINITIONS = [
  "CREATE TABLE users (id text PRIMARY KEY, doc jsonb NOT NULL)",
  "CREATE UNIQUE INDEX ON users ((doc->>'email'))",
  "CREATE INDEX ON users ((doc->>'team'), ((doc->'createdAt')::bigint))",
  "CREATE INDEX ON users (((doc->'updatedAt')::bigint))",
];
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

export async function createUsersTable(
  postgres: Postgres,
): Promise<Loadable & ColdReadable> {
  const { query } = postgres;
  const read = async (name: keyof typeof READS, values: unknown[]) =>
    (await query({ name, text: READS[name], values })).length;
  for (const text of DEFINITIONS) await query({ text });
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
