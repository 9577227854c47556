/**
 * PostgreSQL in the part `calls` of `deno task bench scale`: two tables of `jsonb`, as in
 * `scale_postgres.ts`. The client checks each record that it reads or writes, as a collection does.
 * Dates are stored as numbers, which are the cheapest to parse and to index.
 *
 * @module
 */

import type { z } from "zod";
import { workOf } from "../../tests/harness/memory.ts";
import { idOf } from "../../tests/harness/user_records.ts";
import type { Postgres } from "./postgres.ts";
import {
  type CallServer,
  LATER_MEMBER,
  MEMBER,
  type Member,
  memberOf,
  type Members,
} from "./scale_calls.ts";
import { BATCH_RECORDS, indexesOf, tableOf } from "./scale_postgres.ts";

const LIST_PAGE_RECORDS = 1000;
const UPDATE_ATTEMPTS_MAX = 100;

/** Only the statement `readVersion` returns `xmin`, the transaction that has written the row. */
interface Row {
  readonly id: string;
  readonly doc: Record<string, unknown>;
  readonly xmin?: string;
}

function statementsOf(table: string) {
  const select = `SELECT id, doc FROM ${table} WHERE`;
  const ofTeam =
    `${select} doc->>'team' = $1 ORDER BY (doc->'createdAt')::bigint`;
  const unnest = "unnest($1::text[], $2::jsonb[])";
  return {
    insert: `INSERT INTO ${table} SELECT * FROM ${unnest}`,
    oldest: `${ofTeam} LIMIT $2`,
    newest: `${ofTeam} DESC LIMIT $2`,
    from: `${select} id >= $1 ORDER BY id LIMIT $2`,
    after: `${select} id > $1 ORDER BY id LIMIT $2`,
    get: `${select} id = $1`,
    getMany: `${select} id = ANY($1)`,
    readVersion: `SELECT id, doc, xmin FROM ${table} WHERE id = $1`,
    replaceVersion:
      `UPDATE ${table} SET doc = $2 WHERE id = $1 AND xmin = $3 RETURNING id`,
    // Locking in the order of the keys prevents deadlocks.
    lock: `${select} id = ANY($1) ORDER BY id FOR UPDATE`,
    replaceMany: `UPDATE ${table} SET doc = given.doc ` +
      `FROM ${unnest} AS given (id, doc) WHERE ${table}.id = given.id`,
  };
}

/** Returns a function that runs the prepared statements of a table. */
function runnerOf(table: string) {
  const statements = statementsOf(table);
  return (
    query: Postgres["query"],
    [name, ...values]: [keyof typeof statements, ...unknown[]],
  ) => {
    const text = statements[name];
    return query({ name: `${table} ${name}`, text, values }) as Promise<Row[]>;
  };
}

export async function createCallTables(
  postgres: Postgres,
): Promise<CallServer> {
  const statements = [
    // Otherwise, PostgreSQL plans a statement with an array or a limit again at each call.
    "ALTER SYSTEM SET plan_cache_mode = force_generic_plan",
    "ALTER SYSTEM SET autovacuum = off",
    "SELECT pg_reload_conf()",
    ...["users", "next"].flatMap((name) => [tableOf(name), ...indexesOf(name)]),
  ];
  for (const text of statements) await postgres.query({ text });
  return {
    members: { ...readsOf(postgres, "users"), ...writesOf(postgres, "users") },
    upgraded: { ...readsOf(postgres, "next"), ...writesOf(postgres, "next") },
    later: readsOf(postgres, "users", { schema: LATER_MEMBER }),
    // Checkpoints are minutes apart. One after each turn would make the next turn log whole pages.
    settle: () => Promise.resolve(),
    work: () => workOf(postgres.pid()),
  };
}

type Writes = Pick<Members, "load" | "update" | "updateBoth">;

function readsOf(
  { query }: Postgres,
  table: string,
  { schema = MEMBER }: { schema?: z.ZodType<Member> } = {},
): Omit<Members, keyof Writes> {
  const run = runnerOf(table);
  return {
    async pageOfTeam(team, { limit, reverse }) {
      const rows = await run(query, [
        reverse ? "newest" : "oldest",
        team,
        limit,
      ]);
      return rows.map((row) => parse(row, schema));
    },
    pageFrom: async (id, limit) =>
      (await run(query, ["from", id, limit])).map((row) => parse(row, schema)),
    async list(visit) {
      let last: string | undefined = "";
      while (last !== undefined) {
        const rows: Row[] = await run(query, [
          "after",
          last,
          LIST_PAGE_RECORDS,
        ]);
        for (const row of rows) visit(parse(row, schema));
        last = rows[LIST_PAGE_RECORDS - 1]?.id;
      }
    },
    async get(id) {
      const [row] = await run(query, ["get", id]);
      return row ? parse(row, schema) : null;
    },
    getMany: async (ids) => inOrder(await run(query, ["getMany", ids]), ids),
  };
}

function writesOf({ query, transaction }: Postgres, table: string): Writes {
  const run = runnerOf(table);
  return {
    async load(records) {
      for (let first = 0; first < records; first += BATCH_RECORDS) {
        const length = Math.min(BATCH_RECORDS, records - first);
        const numbers = Array.from({ length }, (_, at) => first + at);
        const docs = numbers.map((n) => docOf(memberOf(n, records)));
        await run(query, ["insert", numbers.map(idOf), docs]);
      }
      // Otherwise, the first read of a page would also update its hint bits.
      await query({ text: `VACUUM ANALYZE ${table}` });
    },
    // Like dkv's update, it takes two round trips. A transaction with a lock would take four.
    async update(id, change) {
      for (let attempt = 0; attempt < UPDATE_ATTEMPTS_MAX; attempt++) {
        const [row] = await run(query, ["readVersion", id]);
        const member = change(parse(row!));
        const values = [id, docOf(member), row!.xmin];
        const replaced = await run(query, ["replaceVersion", ...values]);
        if (replaced.length === 1) return member;
      }
      throw new Error(`${UPDATE_ATTEMPTS_MAX} updates of ${id} had conflicts`);
    },
    updateBoth: (ids, change) =>
      transaction(async (query) => {
        const [first, second] = inOrder(await run(query, ["lock", ids]), ids);
        const docs = change([first!, second!]).map(docOf);
        await run(query, ["replaceMany", ids, docs]);
      }),
  };
}

function parse({ doc }: Row, schema: z.ZodType<Member> = MEMBER): Member {
  doc["createdAt"] = new Date(doc["createdAt"] as number);
  doc["updatedAt"] = new Date(doc["updatedAt"] as number);
  return schema.parse(doc);
}

function docOf(member: Member): object {
  const checked = MEMBER.parse(member);
  return {
    ...checked,
    createdAt: checked.createdAt.getTime(),
    updatedAt: checked.updatedAt.getTime(),
  };
}

function inOrder(rows: Row[], ids: readonly string[]): (Member | null)[] {
  const found = new Map(rows.map((row) => [row.id, parse(row)]));
  return ids.map((id) => found.get(id) ?? null);
}
