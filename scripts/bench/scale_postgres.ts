/**
 * The records of `deno task bench scale` in PostgreSQL: a table of `jsonb` with the same indexes.
 *
 * @module
 */

import { z } from "zod";
import { workOf } from "../../tests/harness/memory.ts";
import { idOf, userOf } from "../../tests/harness/user_records.ts";
import type { Postgres } from "./postgres.ts";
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

export async function createUsersTable(
  { query, pid }: Postgres,
): Promise<Loadable> {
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
    work: () => workOf(pid),
    async diskBytes() {
      const [row] = await query(SIZE);
      return z.object({ bytes: z.number() }).parse(row).bytes;
    },
  };
}
