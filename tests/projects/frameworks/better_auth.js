/** A user signs up, in and out with Better Auth. The argument is a node's address. */

import assert from "node:assert/strict";
import { connect } from "@dkv/client";
import { dkvAdapter, dkvSecondaryStorage } from "@dkv/client/better-auth";
import { betterAuth } from "better-auth";
import { Requests } from "../../../client/keys/requests.ts";

await using client = await connect(Deno.args[0], { timeoutMs: 60_000 });
// This hook runs in the adapter's transaction, and has no `tx` for its own collection.
const seen = client.collection("seen/");
const before = async ({ email }) => void await seen.put(email, {});
const { api, $context } = betterAuth({
  baseURL: "http://localhost",
  secret: crypto.randomUUID(),
  database: dkvAdapter({ client }),
  emailAndPassword: { enabled: true },
  databaseHooks: { user: { create: { before } } },
});
const body = {
  name: "Ann",
  email: "ann@example.com",
  password: "correct horse",
};

// Of two sign-ups at once with one address, the unique index lets one pass.
const signUps = await Promise.allSettled(
  [1, 2].map(() => api.signUpEmail({ body })),
);
assert.deepEqual(signUps.map(({ status }) => status).sort(), [
  "fulfilled",
  "rejected",
]);
const { adapter } = await $context;
assert.equal(await adapter.count({ model: "user" }), 1);
assert.equal(await adapter.count({ model: "account" }), 1);
assert.deepEqual(await seen.get(body.email), {});

const response = await api.signInEmail({ body, asResponse: true });
const cookies = response.headers.getSetCookie().map((text) =>
  text.split(";")[0]
);
const headers = new Headers({ cookie: cookies.join("; ") });
assert.equal((await api.getSession({ headers })).user.name, "Ann");

await api.signOut({ headers });
assert.equal(await api.getSession({ headers }), null);

// The adapter gets no `tx` from a program's transaction, and needs none.
await client.transaction(async () => {
  const { user } = await api.signUpEmail({
    body: { ...body, email: "bob@example.com" },
  });
  const model = "session", where = [{ field: "userId", value: user.id }];
  assert.equal((await adapter.findMany({ model, where })).length, 1);
  assert.equal(await adapter.deleteMany({ model, where }), 1);
  await adapter.delete({
    model: "user",
    where: [{ field: "id", value: user.id }],
  });
  assert.equal(await adapter.count({ model: "user" }), 1);
});

// A sort finds a row once, although its field becomes null, or gets a value, after each query.
const row = { id: "a", identifier: null };
const flip = () => {
  row.identifier = row.identifier === null ? "a" : null;
  return client.put("auth/verification/a", JSON.stringify(row));
};
const { query } = Requests.prototype;
Requests.prototype.query = function (request) {
  return query.call(this, request).finally(flip);
};
for (const direction of ["asc", "asc", "desc", "desc"]) {
  await flip();
  const sortBy = { field: "identifier", direction };
  const found = await adapter.findMany({ model: "verification", sortBy });
  assert.deepEqual(found.map(({ id }) => id), ["a"]);
}

// The key of a rate limit has the path of the request, whose length the visitor chooses.
const storage = dkvSecondaryStorage({ client });
const long = `192.0.2.1|/${"a".repeat(5000)}`;
await storage.set(long, "1", Number.MAX_SAFE_INTEGER);
assert.equal(await storage.increment(long, Number.MAX_SAFE_INTEGER), 2);
assert.equal(await storage.getAndDelete(long), "2");
assert.equal(await storage.get(long), null);
console.log("done");
