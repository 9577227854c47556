/**
 * Gives Better Auth the same rows in dkv and in PostgreSQL. Better Auth and its plugins are
 * imported dynamically, and are listed only in `scripts/bench/deno.lock`.
 *
 * @module
 */

import { createHash, createHmac } from "node:crypto";
import { closedLoop } from "../../cli/load.ts";
import type { Client } from "../../client/client.ts";
import { encodeExtendedJson } from "../../proto/formats/extended_json.ts";
import type { Postgres } from "./postgres.ts";

export const LIBRARY = "npm:better-auth@1.7.33";
const ADAPTER = "../../client/adapters/better_auth.ts";
const USERS_PER_WRITE = 500;
/** Better Auth's default. It would renew a session that has a day less to live. */
const SESSION_MS = 7 * 24 * 3600 * 1000;
export const SETTINGS = {
  secret: hashOf("secret"),
  baseURL: "http://localhost",
  telemetry: { enabled: false },
};

type Row = { readonly id: string };

/** The contents of a database. */
export interface Data {
  /** Better Auth's options, which determine the tables. */
  readonly settings: object;
  readonly users: number;
  /** The rows of a user, by their tables. Parents come first. */
  rowsOf(n: number): Record<string, Row>;
}

/** Creates the tables, and stores the rows. */
export async function fillPostgres(
  { pool, query }: Postgres,
  data: Data,
): Promise<void> {
  const { getMigrations } = await import(`${LIBRARY}/db/migration`);
  await (await getMigrations({ ...data.settings, database: pool }))
    .runMigrations();
  await fill(data, (table, rows) =>
    query({
      text: `INSERT INTO "${table}" ` +
        `SELECT * FROM json_populate_recordset(null::"${table}", $1)`,
      values: [JSON.stringify(rows)],
    }));
  await query({ text: "VACUUM ANALYZE" });
}

/** Better Auth's option `database` for a client. */
export async function adapterOf(client: Client) {
  return (await import(ADAPTER)).dkvAdapter({ client });
}

/** Creates the indexes, and stores the rows. */
export async function fillDkv(client: Client, data: Data): Promise<void> {
  const adapter = await adapterOf(client);
  await adapter(data.settings).transaction(() => {});
  await fill(data, (table, rows) => {
    const atomic = client.prefix(`auth/${table}/`).atomic();
    for (const row of rows) atomic.put(row.id, encodeExtendedJson(row));
    return atomic.commit();
  });
}

/** Stores rows as sign-ups would, which would spend hours on hashing passwords. */
async function fill(
  { users, rowsOf }: Data,
  store: (table: string, rows: Row[]) => Promise<unknown>,
): Promise<void> {
  const storeBatch = async (batch: number) => {
    const first = batch * USERS_PER_WRITE;
    const length = Math.min(USERS_PER_WRITE, users - first);
    const all = Array.from({ length }, (_, at) => rowsOf(first + at));
    for (const table of new Set(all.flatMap(Object.keys))) {
      await store(table, all.flatMap((rows) => rows[table] ?? []));
    }
  };
  await storeBatch(0); // All users may refer to the rows of the first user.
  const count = Math.ceil(users / USERS_PER_WRITE) - 1;
  await closedLoop((batch) => storeBatch(batch + 1), { inFlight: 2, count });
}

/** Returns the rows that Better Auth stores for the signed-in user number `n`. */
export function signedIn(n: number) {
  const times = { createdAt: new Date(), updatedAt: new Date() };
  const user = {
    id: hashOf(`user ${n}`),
    name: `User ${n}`,
    email: `user${n}@example.com`,
    emailVerified: true,
    ...times,
  };
  const session = {
    id: hashOf(`session ${n}`),
    token: hashOf(`token ${n}`),
    userId: user.id,
    expiresAt: new Date(Date.now() + SESSION_MS),
    ipAddress: "192.0.2.1",
    userAgent: "Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101 Firefox/140.0",
    ...times,
  };
  return { user, session };
}

/** The cookie of that user's session. */
export function cookieOf(n: number): string {
  const token = hashOf(`token ${n}`);
  const hmac = createHmac("sha256", SETTINGS.secret).update(token);
  const signed = `${token}.${hmac.digest("base64")}`;
  return `better-auth.session_token=${encodeURIComponent(signed)}`;
}

/** 32 characters that look random, like Better Auth's ids. */
export function hashOf(text: string): string {
  return createHash("sha256").update(text).digest("base64url").slice(0, 32);
}
