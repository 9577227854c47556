/**
 * How many bytes each request of Better Auth receives from dkv and from PostgreSQL. A proxy counts
 * them, so they include the protocols' own bytes.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { createHash } from "node:crypto";
import { connect } from "../../client/client.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import { Proxy } from "../../tests/harness/proxy.ts";
import {
  adapterOf,
  cookieOf,
  type Data,
  fillDkv,
  fillPostgres,
  hashOf,
  LIBRARY,
  SETTINGS,
  signedIn,
} from "./auth_data.ts";
import type { Cleanup } from "./cleanup.ts";
import { connectTo } from "./dkv.ts";
import type { Options } from "./options.ts";
import type { Postgres } from "./postgres.ts";
import * as report from "./report.ts";

const API_KEY = "npm:@better-auth/api-key@1.7.32";
const OAUTH = "npm:@better-auth/oauth-provider@1.7.32";
const PASSWORD = "correct horse";
const CALLBACK = "https://app.example.com/callback";
const MEMBERS = 20;
/** The lowest count of these rounds leaves out the opening of connections, and heartbeats. */
const ROUNDS = 3;

/** Makes a request as one user, counts its bytes under a name, and returns the response's JSON. */
type Send = (
  name: string,
  request: {
    path: string;
    query?: Record<string, string>;
    body?: object;
    headers?: object;
  },
) => Promise<Record<string, string>>;

/** Prints and saves the table. */
export async function compareBytes(
  postgres: Postgres,
  { options, cleanup }: { options: Options; cleanup: Cleanup },
): Promise<void> {
  const users = options.number("keys", 100_000);
  const data = { settings: await newSettings(), users, rowsOf };
  const cluster = await cleanup.own(() => TestCluster.start({ nodes: 1 }));
  const direct = await cleanup.own(() => connectTo(cluster));
  await Promise.all([fillPostgres(postgres, data), fillDkv(direct, data)]);
  await using toDkv = new Proxy(cluster.address("node1"));
  await using toPostgres = new Proxy(postgres.address);
  await using client = await connect(toDkv.address, { timeoutMs: 60_000 });
  const ours = await measureReceivedBytes(await adapterOf(client), toDkv);
  const theirs = await measureReceivedBytes(
    postgres.poolAt(toPostgres.address),
    toPostgres,
  );
  const rows = Array.from(ours, ([name, dkv]) => {
    const other = theirs.get(name)!;
    return {
      Request: name,
      dkv,
      PostgreSQL: other,
      ratio: (dkv / other).toFixed(2),
    };
  });
  const tables = { "Better Auth, bytes received per request": rows };
  await report.print(tables, [
    `${users} users, each with an account, a session, an API key and a consent to one application,`,
    `in organizations of ${MEMBERS}. One node of dkv; ${postgres.version}.`,
  ]);
}

async function newSettings(): Promise<object> {
  const { admin, jwt, organization } = await import(`${LIBRARY}/plugins`);
  const { apiKey } = await import(API_KEY);
  const { oauthProvider } = await import(OAUTH);
  const password = {
    hash: hashOf,
    verify: (given: { hash: string; password: string }) =>
      given.hash === hashOf(given.password),
  };
  return {
    ...SETTINGS,
    logger: { level: "error" },
    emailAndPassword: { enabled: true, password },
    plugins: [
      admin(),
      organization(),
      apiKey({ enableSessionForAPIKeys: true }),
      jwt(),
      oauthProvider({ loginPage: "/login", consentPage: "/consent" }),
    ],
  };
}

function rowsOf(n: number): ReturnType<Data["rowsOf"]> {
  const { user, session } = signedIn(n);
  const { id: userId, createdAt, updatedAt } = user;
  const row = (fields: object) => ({ id: userId, createdAt, ...fields });
  const isOwner = n % MEMBERS === 0;
  const organizationId = hashOf(`user ${n - n % MEMBERS}`);
  const application = {
    clientId: "app",
    redirectUris: JSON.stringify([CALLBACK]),
    grantTypes: '["authorization_code","refresh_token"]',
    tokenEndpointAuthMethod: "none",
  };
  return {
    user: row({ ...user, role: isOwner ? "admin" : "user", banned: false }),
    session,
    account: row({
      userId,
      accountId: userId,
      providerId: "credential",
      password: hashOf(PASSWORD),
      updatedAt,
    }),
    ...isOwner &&
      { organization: row({ name: `Team ${n}`, slug: `team-${n}` }) },
    member: row({ userId, organizationId, role: isOwner ? "owner" : "member" }),
    apikey: row({
      configId: "default",
      referenceId: userId,
      key: hashOf(`key ${n}`),
      updatedAt,
    }),
    ...n === 0 && { oauthClient: row(application) },
    oauthConsent: row({
      clientId: "app",
      userId,
      scopes: '["openid","offline_access"]',
      updatedAt,
    }),
  };
}

/** Makes all requests, and returns the bytes that each has received through a proxy. */
async function measureReceivedBytes(
  database: unknown,
  proxy: Proxy,
): Promise<Map<string, number>> {
  const { betterAuth } = await import(LIBRARY);
  const { handler } = betterAuth({ ...await newSettings(), database });
  const lowest = new Map<string, number>();
  let bytes = 0;
  proxy.before("back", (chunk) => {
    bytes += chunk.length;
    return Promise.resolve();
  });
  for (let round = 0; round < ROUNDS; round++) {
    const owner = round * MEMBERS, origin = SETTINGS.baseURL;
    const send: Send = async (name, { path, query, body, headers }) => {
      const url = `${origin}/api/auth/${path}?${new URLSearchParams(query)}`;
      const isForm = body instanceof URLSearchParams;
      const request = new Request(url, {
        headers: {
          origin,
          accept: "application/json",
          ...!isForm && { "content-type": "application/json" },
          ...headers ?? { cookie: cookieOf(owner) },
        },
        ...body &&
          { method: "POST", body: isForm ? body : JSON.stringify(body) },
      });
      bytes = 0;
      const response: Response = await handler(request);
      lowest.set(name, Math.min(bytes, lowest.get(name) ?? Infinity));
      const text = await response.text();
      assert(
        response.ok && text !== "null",
        `${name}: ${response.status} ${text}`,
      );
      return JSON.parse(text);
    };
    for (
      const use of [
        useSessions,
        useOrganizations,
        useApiKeys,
        useOAuth,
        useAdmin,
      ]
    ) {
      await use(send, owner);
    }
    await send("sign out", { path: "sign-out", body: {} });
  }
  return lowest;
}

async function useSessions(send: Send, n: number): Promise<void> {
  const body = {
    name: "New",
    email: `new${n}@example.com`,
    password: PASSWORD,
  };
  await send("sign up", { path: "sign-up/email", body, headers: {} });
  await send("sign in", { path: "sign-in/email", body, headers: {} });
  await send("session: check", { path: "get-session" });
  await send("session: list", { path: "list-sessions" });
}

async function useOrganizations(send: Send, n: number): Promise<void> {
  const query = { organizationId: hashOf(`user ${n}`) },
    guest = n + MEMBERS + 1;
  const call = (name: string, request: object) =>
    send(`organization: ${name}`, { path: `organization/${name}`, ...request });
  await call("create", { body: { name: "New", slug: `new-${n}` } });
  await call("list", {});
  await call("set-active", { body: query });
  await call("get-full-organization", { query });
  await call("list-members", { query });
  const email = `user${guest}@example.com`;
  const { id } = await call("invite-member", {
    body: { email, role: "member" },
  });
  await call("accept-invitation", {
    body: { invitationId: id },
    headers: { cookie: cookieOf(guest) },
  });
  await call("remove-member", { body: { memberIdOrEmail: email } });
}

async function useApiKeys(send: Send): Promise<void> {
  const { id, key } = await send("API key: create", {
    path: "api-key/create",
    body: {},
  });
  await send("API key: use", {
    path: "get-session",
    headers: { "x-api-key": key },
  });
  await send("API key: list", { path: "api-key/list" });
  await send("API key: delete", {
    path: "api-key/delete",
    body: { keyId: id },
  });
}

async function useOAuth(send: Send): Promise<void> {
  const client = { client_id: "app", redirect_uri: CALLBACK };
  const verifier = hashOf("verifier").repeat(2);
  const { url } = await send("OAuth: authorize", {
    path: "oauth2/authorize",
    query: {
      ...client,
      response_type: "code",
      scope: "openid offline_access",
      state: "state",
      code_challenge: createHash("sha256").update(verifier).digest("base64url"),
      code_challenge_method: "S256",
    },
  });
  const code = URL.parse(url!)?.searchParams.get("code");
  assert(code, `The login has ended at ${url}`);
  const grant = (name: string, fields: Record<string, string>) =>
    send(name, {
      path: "oauth2/token",
      body: new URLSearchParams({ ...client, ...fields }),
      headers: {},
    });
  const tokens = await grant("OAuth: token", {
    grant_type: "authorization_code",
    code,
    code_verifier: verifier,
  });
  await send("OAuth: user info", {
    path: "oauth2/userinfo",
    headers: { authorization: `Bearer ${tokens.access_token}` },
  });
  await grant("OAuth: refresh", {
    grant_type: "refresh_token",
    refresh_token: tokens.refresh_token!,
  });
}

async function useAdmin(send: Send): Promise<void> {
  const lists = {
    "ascending": {},
    "descending": { sortDirection: "desc" },
    "starts_with": { searchOperator: "starts_with", searchValue: "user1" },
    "page 10": { offset: "180" },
  };
  for (const [name, query] of Object.entries(lists)) {
    const { users } = await send(`20 users by email: ${name}`, {
      path: "admin/list-users",
      query: { limit: "20", sortBy: "email", ...query },
    });
    assertEquals(users?.length, 20); // The plugin answers errors with an empty list.
  }
}
