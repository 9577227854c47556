/**
 * How many sessions Better Auth checks per second, with dkv and with PostgreSQL as its database.
 * Both have the same rows, and Better Auth's default settings: no cookie cache, and no secondary
 * storage.
 *
 * Better Auth is imported dynamically, and is listed only in `scripts/bench/deno.lock`.
 *
 * @module
 */

import { createHash, createHmac } from "node:crypto";
import { closedLoop } from "../../cli/load.ts";
import { encodeExtendedJson } from "../../proto/formats/extended_json.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import type { Cleanup } from "./cleanup.ts";
import { connectTo } from "./dkv.ts";
import type { Benchmark } from "./options.ts";
import { deployPostgres, type Postgres } from "./postgres.ts";
import { compared } from "./queue.ts";
import * as report from "./report.ts";

const LIBRARY = "npm:better-auth@1.7.30";
const ADAPTER = "../../client/adapters/better_auth.ts";
const IN_FLIGHT = 64;
const USERS_PER_WRITE = 500;
/** Better Auth's default. It would renew a session that has a day less to live. */
const SESSION_MS = 7 * 24 * 3600 * 1000;
const SETTINGS = {
  secret: hashOf("secret"),
  baseURL: "http://localhost",
  telemetry: { enabled: false },
};

export const auth: Benchmark = {
  usage: `session checks of Better Auth, on dkv and PostgreSQL (about 2 minutes)
  --keys N         number of users, each with a session (100000)
  --seconds S      duration of each measurement (2)
  --rounds N       number of rounds (9)
  --connections N  size of PostgreSQL's pool (10, the driver's default)
  --out DIR        directory whose README.md gets the table (scripts/bench)`,
  async run(options, cleanup) {
    const users = options.number("keys", 100_000);
    const seconds = options.number("seconds", 2);
    const rounds = options.number("rounds", 9);
    const connections = options.number("connections", 10);
    const postgres = await cleanup.own(() => deployPostgres(connections));
    if (postgres === null) {
      return console.log("PostgreSQL isn't installed, so nothing is measured");
    }
    await fillPostgres(postgres, users);
    const adapter = await filledDkv(cleanup, users);
    const cookies = Array.from({ length: users }, (_, n) => cookieOf(n));
    const rows = [];
    // With `joins`, PostgreSQL reads the session and its user in one statement.
    for (const joins of [false, true]) {
      const setting = { cookies, joins, forMs: 1000 * seconds };
      const cells = await compared({
        dkv: await rateOf(adapter, setting),
        PostgreSQL: await rateOf(postgres.pool, setting),
      }, rounds);
      rows.push({ Settings: joins ? "with joins" : "default", ...cells });
    }
    const tables = { "Better Auth, session checks per second": rows };
    const conditions = await report.print(tables, [
      `${users} users, ${IN_FLIGHT} checks in flight, ${rounds} rounds of ${seconds} s.`,
      `${postgres.version} with a synchronous standby and ${connections} connections.`,
    ]);
    await report.saveSection(options.out, { name: "auth", conditions, tables });
  },
};

/** Returns a function that measures the checks per second, and verifies the result of each. */
async function rateOf(
  database: unknown,
  { cookies, joins, forMs }: {
    cookies: string[];
    joins: boolean;
    forMs: number;
  },
): Promise<() => Promise<number>> {
  const { betterAuth } = await import(LIBRARY);
  const advanced = { database: { joins } };
  const { api } = betterAuth({ ...SETTINGS, database, advanced });
  let checks = 0;
  const check = async () => {
    const n = (checks++ * 7919) % cookies.length;
    const headers = new Headers({ cookie: cookies[n]! });
    const found = await api.getSession({ headers });
    if (found?.user.name !== `User ${n}`) throw new Error("A check has failed");
  };
  return async () =>
    (await closedLoop(check, { inFlight: IN_FLIGHT, forMs })).perSecond;
}

async function fillPostgres(
  { pool, query }: Postgres,
  users: number,
): Promise<void> {
  const { getMigrations } = await import(`${LIBRARY}/db/migration`);
  await (await getMigrations({ ...SETTINGS, database: pool })).runMigrations();
  await fill(users, (table, rows) =>
    query({
      text: `INSERT INTO "${table}" ` +
        `SELECT * FROM json_populate_recordset(null::"${table}", $1)`,
      values: [JSON.stringify(rows)],
    }));
  await query({ text: "VACUUM ANALYZE" });
}

/** Starts a cluster with the users, and returns its adapter. */
async function filledDkv(cleanup: Cleanup, users: number): Promise<unknown> {
  const cluster = await cleanup.own(() => TestCluster.start());
  const client = await cleanup.own(() => connectTo(cluster));
  const adapter = (await import(ADAPTER)).dkvAdapter({ client });
  await adapter(SETTINGS).transaction(() => {}); // Creates the indexes.
  await fill(users, (table, rows) => {
    const atomic = client.prefix(`auth/${table}/`).atomic();
    for (const row of rows) atomic.put(row.id, encodeExtendedJson(row));
    return atomic.commit();
  });
  return adapter;
}

/** Stores rows as sign-ups would, which would spend hours on hashing passwords. */
async function fill(
  users: number,
  store: (table: string, rows: { id: string }[]) => Promise<unknown>,
): Promise<void> {
  await closedLoop(async (batch) => {
    const first = batch * USERS_PER_WRITE;
    const length = Math.min(USERS_PER_WRITE, users - first);
    const rows = Array.from({ length }, (_, at) => rowsOf(first + at));
    await store("user", rows.map(({ user }) => user));
    await store("session", rows.map(({ session }) => session));
  }, { inFlight: 2, count: Math.ceil(users / USERS_PER_WRITE) });
}

function rowsOf(n: number) {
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

function cookieOf(n: number): string {
  const token = hashOf(`token ${n}`);
  const hmac = createHmac("sha256", SETTINGS.secret).update(token);
  const signed = `${token}.${hmac.digest("base64")}`;
  return `better-auth.session_token=${encodeURIComponent(signed)}`;
}

/** 32 characters that look random, like Better Auth's ids. */
function hashOf(text: string): string {
  return createHash("sha256").update(text).digest("base64url").slice(0, 32);
}
