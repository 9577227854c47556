/** What the suites of Better Auth leave out: sizes, races, indexes and shards. */

import { getCurrentAdapter } from "@better-auth/core/context";
import { isUniqueViolation } from "@better-auth/core/db/internal";
import { connect } from "@dkv/client";
import { dkvAdapter, dkvSecondaryStorage } from "@dkv/client/better-auth";
import { organization } from "better-auth/plugins/organization";
import { afterAll, expect, onTestFinished, test } from "vitest";
import { PASSWORD, startAuth, times } from "./application.js";

const client = await connect(undefined, {
  database: "sharded",
  timeoutMs: 60_000,
});
afterAll(() => client.close());

const is = (field, value, operator) => ({ field, value, operator });
const expiredTokens = (count) =>
  times(
    count,
    (n) => ({
      id: `${n}`,
      identifier: `${n}`,
      value: "old",
      expiresAt: new Date(n),
    }),
  );
const organizations = { plugins: [organization({ teams: { enabled: true } })] };

/** An application with the table `item`. */
const withItems = (fields, indexes) =>
  startAuth(client, {
    plugins: [{ id: "items", schema: { item: { fields, indexes } } }],
  });

async function withOrganization(members) {
  const app = await startAuth(client, organizations);
  const { headers } = await app.signUp("ann");
  const { id: organizationId } = await app.api.createOrganization({
    headers,
    body: { name: "Acme", slug: "acme" },
  });
  await app.fill(
    "member",
    times(members - 1, (n) => ({ id: `${n}`, userId: `${n}`, organizationId })),
  );
  const remove = () =>
    app.api.deleteOrganization({ headers, body: { organizationId } });
  return { ...app, headers, organizationId, remove };
}

test("a link resets a password, once, beside 150 expired tokens", async () => {
  let link;
  const { api, handler, adapter, signUp, fill } = await startAuth(client, {
    emailAndPassword: { sendResetPassword: (sent) => void (link = sent) },
  });
  const { user: { email } } = await signUp("ann");
  await fill("verification", expiredTokens(150));
  await api.requestPasswordReset({ body: { email, redirectTo: "/reset" } });
  const response = await handler(new Request(link.url));
  expect(response.headers.get("location")).toContain(link.token);
  expect(await adapter.count({ model: "verification" })).toBe(1);
  const body = { token: link.token, newPassword: "battery staple" };
  const resets = await Promise.all(
    times(3, () => api.resetPassword({ body, asResponse: true })),
  );
  expect(resets.map(({ status }) => status).sort()).toEqual([200, 400, 400]);
  await api.signInEmail({ body: { email, password: body.newPassword } });
});

test("an organization of 200 members is deleted, with its teams", async () => {
  const { adapter, remove } = await withOrganization(200);
  const models = ["organization", "member", "team", "teamMember", "user"];
  const counts = () =>
    Promise.all(models.map((model) => adapter.count({ model })));
  expect(await counts()).toEqual([1, 200, 1, 1, 1]);
  await remove();
  expect(await counts()).toEqual([0, 0, 0, 0, 1]);
});

test("a user with 200 sessions is deleted, and leaves the organization", async () => {
  const { api, adapter, headers, organizationId, ...app } =
    await withOrganization(1);
  const userId = (await app.signUp("bob")).user.id;
  await api.addMember({ body: { userId, organizationId, role: "member" } });
  await app.fill(
    "session",
    times(200, (n) => ({ id: `${n}`, token: `${n}`, userId })),
  );
  await (await app.$context).internalAdapter.deleteUser(userId);
  expect(await adapter.count({ model: "session" })).toBe(1);
  const { members } = await api.listMembers({
    headers,
    query: { organizationId },
  });
  expect(members.map(({ user }) => user.name)).toEqual(["ann"]);
});

test("invitations to one team are accepted at the same time", async () => {
  const { api, adapter, headers, organizationId, signUp } =
    await withOrganization(1);
  const [{ id: teamId }] = await adapter.findMany({ model: "team" });
  await Promise.all(times(10, async (n) => {
    const guest = await signUp(`guest${n}`);
    const body = {
      email: guest.user.email,
      role: "member",
      organizationId,
      teamId,
    };
    const { id: invitationId } = await api.createInvitation({ headers, body });
    await api.acceptInvitation({
      headers: guest.headers,
      body: { invitationId },
    });
  }));
  expect(await adapter.count({ model: "teamMember" })).toBe(11);
  await api.removeMember({
    headers,
    body: { organizationId, memberIdOrEmail: "guest0@example.com" },
  });
  expect(await adapter.count({ model: "member" })).toBe(10);
});

test("the writes of a transaction take turns, and fail together", async () => {
  const { adapter, fill } = await withItems({ sold: { type: "number" } });
  const model = "item", data = { id: "1", sold: 0 };
  await fill(model, [data]);
  const sell = (tx) =>
    tx.incrementOne({ model, where: [is("id", "1")], increment: { sold: 1 } });
  await adapter.transaction((tx) => Promise.all([sell(tx), sell(tx)]));
  await expect(adapter.transaction(async (tx) => {
    await sell(tx);
    await tx.create({ model, data, forceAllowId: true }).catch(() => {});
  })).rejects.toSatisfy(isUniqueViolation);
  expect(await adapter.findMany({ model })).toEqual([{ id: "1", sold: 2 }]);
});

test("a foreign key needs its row, and can become null or forbid a delete", async () => {
  const user = (onDelete) => ({
    type: "string",
    references: { model: "user", field: "id", onDelete },
  });
  const { adapter, fill } = await withItems({
    owner: user("restrict"),
    reader: user("set null"),
  });
  await fill("user", [{ id: "ann" }, { id: "bob" }]);
  await fill("item", [{ id: "1", owner: "ann", reader: "bob" }]);
  const remove = (id) =>
    adapter.delete({ model: "user", where: [is("id", id)] });
  await remove("bob");
  await expect(adapter.create({ model: "item", data: { owner: "bob" } }))
    .rejects.toMatchObject({ code: "23503" });
  await expect(remove("ann")).rejects.toMatchObject({ code: "23503" });
  expect(await adapter.findMany({ model: "user" })).toMatchObject([{
    id: "ann",
  }]);
  expect(await adapter.findMany({ model: "item" })).toEqual([{
    id: "1",
    owner: "ann",
    reader: null,
  }]);
});

test("a value can't change while a foreign key refers to it", async () => {
  const { adapter, fill } = await withItems({
    owner: { type: "string", references: { model: "user", field: "email" } },
  });
  await fill("user", [{ id: "ann", email: "a" }, { id: "bob", email: "b" }]);
  await fill("item", [{ id: "1", owner: "a" }]);
  const change = (id, update) =>
    adapter.update({ model: "user", where: [is("id", id)], update });
  await change("ann", { name: "Ann", email: "a" });
  await change("bob", { email: "c" });
  await expect(change("ann", { email: "d" })).rejects
    .toMatchObject({ code: "23503" });
});

test("10,500 matches are changed, but not in one transaction", async () => {
  const { adapter, fill } = await startAuth(client);
  const model = "verification";
  await fill(model, expiredTokens(10_501));
  const call = { model, where: [is("expiresAt", new Date(10_500), "lt")] };
  await expect(adapter.transaction((tx) => tx.deleteMany(call)))
    .rejects.toMatchObject({ code: "TOO_MANY_OPERATIONS" });
  expect(await adapter.updateMany({ ...call, update: { value: "new" } })).toBe(
    10_500,
  );
  const some = is("identifier", times(1500, String), "in");
  expect(await adapter.count({ model, where: [some, is("value", "new")] }))
    .toBe(1500);
  expect(await adapter.deleteMany(call)).toBe(10_500);
  expect(await adapter.findMany({ model })).toMatchObject([{ value: "old" }]);
});

/** Ann has 10,500 tokens, which also refer to her session. A hold forbids deleting its token. */
async function withTokens(options) {
  const to = (model, onDelete) => ({
    type: "string",
    references: { model, field: "id", onDelete },
  });
  const schema = {
    token: {
      fields: { userId: to("user"), sessionId: to("session", "set null") },
    },
    hold: { fields: { tokenId: to("token", "restrict") } },
  };
  const app = await startAuth(client, {
    user: { deleteUser: { enabled: true } },
    plugins: [{ id: "tokens", schema }],
    ...options,
  });
  const { headers, user: { id: userId } } = await app.signUp("ann");
  const sessionId = (await app.api.getSession({ headers })).session.id;
  await app.fill(
    "token",
    times(10_500, (n) => ({ id: `${n}`, userId, sessionId })),
  );
  const count = (model, ...where) => app.adapter.count({ model, where });
  const ann = { model: "user", where: [is("id", userId)] };
  return { ...app, headers, count, ann };
}

test("a user with 10,500 tokens deletes her account, and each after hook runs once", async () => {
  const models = ["session", "account", "user"], calls = [];
  const hooks = models.map((
    model,
  ) => [model, { delete: { after: () => void calls.push(model) } }]);
  const { api, headers, count } = await withTokens({
    databaseHooks: Object.fromEntries(hooks),
  });
  await api.deleteUser({ headers, body: { password: PASSWORD } });
  expect(calls).toEqual(models);
  for (const model of [...models, "token"]) expect(await count(model)).toBe(0);
});

test("a large cascade sets null, and deletes nothing in a transaction or against a foreign key", async () => {
  const { api, adapter, headers, count, fill, ann } = await withTokens();
  await api.signOut({ headers });
  expect(await count("token", is("sessionId", null))).toBe(10_500);
  await expect(adapter.transaction((tx) => tx.deleteMany(ann)))
    .rejects.toMatchObject({ code: "TOO_MANY_OPERATIONS" });
  await fill("hold", [{ id: "1", tokenId: "9999" }]);
  await expect(adapter.delete(ann)).rejects.toMatchObject({ code: "23503" });
  expect([await count("account"), await count("token")]).toEqual([1, 10_500]);
  await adapter.deleteMany({ model: "hold", where: [] });
  expect(await adapter.deleteMany(ann)).toBe(1);
  expect(await count("token")).toBe(0);
});

test("batches don't delete the rows that a hook gives to another user", async () => {
  const before = async () => {
    const update = { userId: "bob" }, tx = await getCurrentAdapter();
    await tx.update({ model: "token", where: [is("id", "1")], update });
  };
  const { api, headers, count, fill } = await withTokens({
    databaseHooks: { user: { delete: { before } } },
  });
  await fill("user", [{ id: "bob" }]);
  await expect(api.deleteUser({ headers, body: { password: PASSWORD } }))
    .rejects.toMatchObject({ code: "TOO_MANY_OPERATIONS" });
  expect(await count("token")).toBe(10_500);
});

test("a large cascade passes a cycle, and a child with too many children", async () => {
  const item = { type: "string", references: { model: "item", field: "id" } };
  const { adapter, fill } = await withItems({ twin: item, parent: item });
  await fill("item", [
    { id: "root", twin: "twin" },
    { id: "twin", twin: "root" },
    { id: "child", parent: "root" },
    { id: "other" },
    ...times(10_100, (n) => ({ id: `${n}`, parent: "child" })),
  ]);
  expect(await adapter.consumeOne({ model: "item", where: [is("id", "root")] }))
    .toMatchObject({ id: "root" });
  expect(await adapter.findMany({ model: "item" })).toMatchObject([{
    id: "other",
  }]);
});

test("pages have the right rows, whichever index reads them", async () => {
  const indexed = { type: "number", index: true };
  const { adapter, fill } = await withItems(
    { rank: indexed, few: indexed, half: indexed, plain: { type: "number" } },
    [{ fields: ["few", "rank"] }],
  );
  const rows = times(
    300,
    (n) => ({
      id: `${n}`,
      rank: n < 299 ? n : null,
      few: n % 13,
      half: n % 2,
      plain: n % 23,
    }),
  );
  await fill("item", rows);
  for (const fields of [[], ["few"], ["half"], ["plain"], ["few", "half"]]) {
    const where = fields.map((field) => is(field, rows[299][field]));
    const matches = rows.filter((row) =>
      where.every(({ field, value }) => row[field] === value)
    );
    for (const direction of ["asc", "desc"]) {
      for (const offset of [0, 5, matches.length - 2]) {
        const sortBy = { field: "rank", direction };
        const call = { model: "item", where, sortBy, offset, limit: 4 };
        const page = matches.slice(offset, offset + 4);
        expect(await adapter.findMany(call)).toEqual(page);
        expect(await adapter.transaction((tx) => tx.findMany(call))).toEqual(
          page,
        );
      }
      matches.reverse();
    }
  }
});

test("an offset applies once, across responses and null values", async () => {
  const { adapter, fill } = await withItems({
    rank: { type: "number", unique: true },
  });
  const rows = times(
    1020,
    (n) => ({ id: `${1000 + n}`, rank: n < 1010 ? n : null }),
  );
  await fill("item", rows);
  for (const direction of ["asc", "desc"]) {
    const call = {
      model: "item",
      sortBy: { field: "rank", direction },
      limit: 1012,
    };
    for (const offset of [3, 10, 13, 1010, 1013, 1020, 1e12]) {
      expect(await adapter.findMany({ ...call, offset })).toEqual(
        rows.slice(offset, offset + call.limit),
      );
    }
    rows.reverse();
  }
  const one = { model: "item", where: [is("rank", 7)] };
  expect(await adapter.findMany({ ...one, offset: 1 })).toEqual([]);
});

test("updateMany writes more than one request holds", async () => {
  const { adapter, fill } = await startAuth(client);
  await fill("user", times(9, (n) => ({ id: `${n}` })));
  const update = { image: "x".repeat(1_000_000) };
  expect(await adapter.updateMany({ model: "user", where: [], update })).toBe(
    9,
  );
});

test("of concurrent sign-ups with one email, one gets a user and a session", async () => {
  let release, arrived = 0;
  const together = new Promise((resolve) => release = resolve);
  const before = async () => {
    if (++arrived === 8) release();
    await together;
  };
  const { api, adapter, signUp } = await startAuth(client, {
    databaseHooks: { session: { create: { before } } },
  });
  const results = await Promise.all(times(8, () => signUp("ann")));
  const [first, ...others] = results.sort((a, b) => a.status - b.status);
  expect((await api.getSession({ headers: first.headers })).user.id).toBe(
    first.user.id,
  );
  expect(others.map(({ status, headers }) => [status, headers.get("cookie")]))
    .toEqual(times(7, () => [422, ""]));
  for (const model of ["user", "account", "session"]) {
    expect(await adapter.count({ model })).toBe(1);
  }
});

test.each([
  [0, ["before", "after", "email"]],
  [1, ["before", "before", "after", "email"]],
])(
  "a sign-up with %d conflicts runs the hooks %j",
  async (conflicts, expected) => {
    const calls = [];
    const note = (name) => () => void calls.push(name);
    // Takes the id of the new user, which the transaction has found to be free.
    const interfere = async ({ userId }) => {
      if (conflicts-- > 0) await fill("user", [{ id: userId }]);
    };
    const { api, signUp, fill } = await startAuth(client, {
      emailVerification: {
        sendOnSignUp: true,
        sendVerificationEmail: note("email"),
      },
      databaseHooks: {
        user: { create: { before: note("before"), after: note("after") } },
        session: { create: { before: interfere } },
      },
    });
    const { headers, user } = await signUp("ann");
    expect(calls).toEqual(expected);
    expect((await api.getSession({ headers })).user.id).toBe(user.id);
  },
);

test("a repeated reset of a password keeps its token, with the documented storage", async () => {
  let token, runs = 0;
  const interfere = async () => {
    if (runs++ === 0) {
      await fill("account", await adapter.findMany({ model: "account" }));
    }
  };
  const { api, adapter, signUp, fill } = await startAuth(client, {
    secondaryStorage: dkvSecondaryStorage({ client }),
    session: { storeSessionInDatabase: true },
    verification: { storeInDatabase: true },
    emailAndPassword: {
      sendResetPassword: (sent) => void (token = sent.token),
    },
    databaseHooks: { account: { update: { before: interfere } } },
  });
  const { user: { email } } = await signUp("ann");
  await api.requestPasswordReset({ body: { email } });
  await api.resetPassword({ body: { token, newPassword: "battery staple" } });
  expect(runs).toBe(2);
  await api.signInEmail({ body: { email, password: "battery staple" } });
});

test("guarded writes have the right number of winners", async () => {
  const { adapter, fill } = await withItems({ left: { type: "number" } });
  await fill("item", [{ id: "1", left: 5 }]);
  const winners = async (method, call) => {
    const calls = times(20, () => adapter[method]({ model: "item", ...call }));
    return (await Promise.all(calls)).filter(Boolean).length;
  };
  expect(
    await winners("incrementOne", {
      where: [is("left", 0, "gt")],
      increment: { left: -1 },
    }),
  ).toBe(5);
  expect(
    await winners("updateMany", {
      where: [is("left", 0)],
      update: { left: 9 },
    }),
  ).toBe(1);
  expect(await winners("consumeOne", { where: [is("left", 9)] })).toBe(1);
});

test("ids may have slashes, and Better Auth recognizes duplicates", async () => {
  const { adapter } = await startAuth(client);
  const model = "user";
  const create = (id, email) =>
    adapter.create({ model, data: { id, email }, forceAllowId: true });
  for (const id of ["a", "a/b", "{a}/"]) await create(id, id);
  await expect(create("a/b", "new")).rejects.toSatisfy(isUniqueViolation);
  await expect(create("new", "a/b")).rejects.toSatisfy(isUniqueViolation);
  const a = { model, where: [is("id", "a")] };
  await expect(adapter.update({ ...a, update: { email: "a/b" } })).rejects
    .toSatisfy(isUniqueViolation);
  await adapter.delete(a);
  expect(await adapter.findMany({ model })).toMatchObject([
    { id: "a/b" },
    { id: "{a}/" },
  ]);
  for (const value of ["", null, undefined, {}, ["a/b"], "x".repeat(20_000)]) {
    for (const field of ["id", "email"]) {
      expect(await adapter.findOne({ model, where: [is(field, value)] }))
        .toBeNull();
    }
  }
});

test("the values of a request get the types of their columns", async () => {
  const optional = (type) => ({ type, required: false, unique: true });
  const { api, adapter, signUp } = await startAuth(client, {
    user: {
      additionalFields: {
        handle: optional("string"),
        age: optional("number"),
        news: optional("boolean"),
        born: optional("date"),
      },
    },
  });
  const ann = await signUp("ann"), eve = await signUp("eve");
  const update = ({ headers }, body) => api.updateUser({ headers, body });
  const find = (...where) => adapter.findMany({ model: "user", where });
  await update(eve, {
    name: { toString: 1 },
    handle: ["7"],
    age: "7",
    news: "false",
  });
  expect(await find(is("name", "ann", "contains"))).toHaveLength(1);
  expect(await find(is("age", 7), is("news", false))).toMatchObject([{
    handle: '["7"]',
  }]);
  await update(ann, { handle: 7 });
  for (const handle of [7, "7"]) {
    expect(await find(is("handle", handle))).toMatchObject([{ name: "ann" }]);
  }
  for (const body of [{ age: "x" }, { age: "" }, { news: [] }, { born: 5 }]) {
    await expect(update(eve, body)).rejects.toThrow(/^user\.\w+ must be a /);
  }
});

test("lookups by equality and range use indexes", async () => {
  const { api, adapter, keys, signUp } = await startAuth(client, {
    ...organizations,
    rateLimit: { storage: "database" },
    verification: { fields: { expiresAt: "expires_at" } },
  });
  const now = new Date();
  const lookups = [
    ["user", is("email", "a")],
    ["user", is("email", "x".repeat(20_000), "starts_with")],
    ["user", is("id", ["a", "b"], "in")],
    ["session", is("token", ["a", "b"], "in")],
    ["session", is("userId", "a")],
    ["session", is("expiresAt", now.toISOString(), "gte")],
    ["account", is("providerId", "github"), is("accountId", "7")],
    ["verification", is("identifier", "a")],
    ["verification", is("expiresAt", now, "lt")],
    ["member", is("userId", "a")],
    ["member", is("organizationId", "a")],
    ["invitation", is("teamId", "a")],
    ["rateLimit", is("lastRequest", 7, "lt")],
  ];
  for (const [model, ...where] of lookups) {
    // No index has this record, and each scan of the table fails at it.
    await keys.put(`${model}/!`, "no JSON");
    await expect(adapter.findMany({ model })).rejects.toMatchObject({
      code: "VALUE_INVALID",
    });
    const call = { model, where };
    expect(await adapter.findOne(call)).toBeNull();
    expect(await adapter.count(call)).toBe(0);
    expect(await adapter.deleteMany(call)).toBe(0);
    expect(await adapter.transaction((tx) => tx.findMany(call))).toEqual([]);
  }
  const { headers, user: { email } } = await signUp("ann");
  await api.signInEmail({ body: { email, password: PASSWORD } });
  expect((await api.getSession({ headers })).user.email).toBe(email);
});

test.each([
  ["string", ["", "a", "\uffff", "😀"]],
  ["number", [-1, 0, 0.5, 2 ** 60]],
  ["date", [-1, 0, 1, 8.64e15].map((ms) => new Date(ms))],
  ["boolean", [false, true]],
])("an index of the type %s finds what a scan finds", async (type, values) => {
  const { adapter, fill } = await withItems({
    indexed: { type, index: true },
    plain: { type },
  });
  const all = [...values, null];
  await fill(
    "item",
    all.map((value, n) => ({ id: `${n}`, indexed: value, plain: value })),
  );
  const filters = all.flatMap((a) => [
    ...["eq", "lt", "lte", "gt", "gte", "starts_with"].map((
      operator,
    ) => [[a, operator]]),
    ...all.flatMap((
      b,
    ) => [[[a, "gte"], [b, "lte"]], [[a, "gt"], [b, "lt"]], [[[a, b], "in"]]]),
  ]);
  await Promise.all([[], ...filters].map(async (filter) => {
    const find = (field) => {
      const call = {
        model: "item",
        where: filter.map((part) => is(field, ...part)),
      };
      return Promise.all([
        adapter.count(call),
        adapter.findMany(call),
        ...["asc", "desc"].map((direction) =>
          adapter.findMany({ ...call, sortBy: { field, direction } })
        ),
      ]);
    };
    expect(await find("indexed"), JSON.stringify(filter)).toEqual(
      await find("plain"),
    );
  }));
});

test("rows and indexes outlast a change of the schema", async () => {
  const prefix = `${crypto.randomUUID()}/`, model = "user";
  const release = async (additionalFields) => {
    const database = dkvAdapter({ client, prefix });
    return (await startAuth(client, { database, user: { additionalFields } }))
      .adapter;
  };
  const user = (email) => ({ model, data: { email, phone: "1" } });
  const first = await release({ phone: { type: "string", unique: true } });
  await first.create(user("a"));
  const second = await release({
    phone: { type: "string" },
    plan: { type: "string", defaultValue: "free" },
  });
  expect(await second.findMany({ model })).toMatchObject([{ plan: null }]);
  await expect(second.create(user("b"))).rejects
    .toMatchObject({ code: "UNIQUE_VIOLATION" });
  await client.indexes.drop({ prefix: `${prefix}user/`, name: "phone" });
  await second.create(user("b"));
});

test("the documented prefix keeps the indexes of tenants off the tables", async () => {
  const indexes = { name: { unique: true } };
  await client.databases.create("tenants");
  const kv = await connect(undefined, { database: "tenants" });
  onTestFinished(() => kv.close());
  await kv.tenants.collection("user/", undefined, { indexes }).ready();
  const addNamesakes = async (options) => {
    const database = dkvAdapter({ client: kv, ...options });
    const { adapter } = await startAuth(kv, { database });
    for (const email of ["a", "b"]) {
      await adapter.create({ model: "user", data: { name: "Ann", email } });
    }
  };
  await addNamesakes({ prefix: "_login/auth/" });
  await expect(addNamesakes({})).rejects
    .toMatchObject({ code: "UNIQUE_VIOLATION" });
});

test("the secondary storage keeps sessions, tokens and counters", async () => {
  const storage = dkvSecondaryStorage({ client });
  const { api, signUp } = await startAuth(client, {
    secondaryStorage: storage,
  });
  const { headers } = await signUp("ann");
  const { session } = await api.getSession({ headers });
  const days = await client.ttl(`auth:${session.token}`) / 86_400_000;
  expect(days).toBeCloseTo(7);
  await api.revokeSession({ headers, body: { token: "" } });
  await api.signOut({ headers });
  expect(await api.getSession({ headers })).toBeNull();

  await storage.set("a/token", "once");
  expect(await client.ttl("auth:a/token")).toBe(Infinity);
  const taken = await Promise.all(
    times(3, () => storage.getAndDelete("a/token")),
  );
  expect(taken).toEqual(["once", null, null]);

  const counter = crypto.randomUUID();
  expect(await storage.increment(counter, 3600)).toBe(1);
  expect(await Promise.all(times(3, () => storage.increment(counter, 7200))))
    .toEqual([2, 3, 4]);
  expect(await client.ttl(`auth:${counter}`) / 3_600_000).toBeCloseTo(1, 1);
});
