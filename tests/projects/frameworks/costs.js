/**
 * The entries of `tests/client/costs/` for Better Auth and LangGraph: requests and bytes don't grow
 * with a hundred times more data. The argument is a node's address.
 */

import assert from "node:assert/strict";
import { connect } from "@dkv/client";
import { dkvAdapter, dkvSecondaryStorage } from "@dkv/client/better-auth";
import { DkvSaver } from "@dkv/client/langgraph";
import { Meter } from "../../client/costs/meter.ts";
import { Proxy } from "../../harness/proxy.ts";

const SMALL = 12;
const times = (length, make) => Array.from({ length }, (_, n) => make(n));
const idOf = (n) => `${n}`.padStart(4, "0");
const is = (field, value, operator) => ({ field, value, operator });
const by = (field, direction = "asc") => ({
  sortBy: { field, direction },
  limit: 3,
});

const text = { type: "string" }, indexed = { ...text, index: true };
const toUser = { ...text, references: { model: "user", field: "id" } };
/** The searched fields, as the plugins for OAuth and Stripe declare them. */
const schema = {
  user: { fields: { role: indexed, stripeCustomerId: text } },
  oauthConsent: { fields: { clientId: indexed, userId: toUser } },
  subscription: {
    fields: {
      referenceId: text,
      stripeCustomerId: text,
      stripeSubscriptionId: text,
    },
  },
};
const users = (...where) => ({ model: "user", where });
const ann = users(is("email", "0007"));
const consent = {
  model: "oauthConsent",
  where: [is("clientId", "app"), is("userId", "0007")],
};
const LOOKUPS = [
  ann,
  consent,
  users(is("id", "0007")),
  users(is("email", ["0001", "0002"], "in")),
  users(is("email", "000", "starts_with")),
  users(is("stripeCustomerId", "0007")),
  ...Object.keys(schema.subscription.fields).map((field) => ({
    model: "subscription",
    where: [is(field, "0007")],
  })),
];
/** One index answers each of these filters, which match most of the table. */
const BROAD = [
  users(),
  users(is("role", "user")),
  users(is("email", "0", "starts_with")),
  users(is("email", "0001", "gt"), is("email", "9", "lte")),
];
const PAGES = [
  ...BROAD.map((call) => ({ ...call, ...by("email") })),
  { ...users(), limit: 3 },
  { ...users(), ...by("id") },
  { ...users(), ...by("email", "desc"), select: ["name"] },
  { ...users(is("name", "Ann")), ...by("email") },
  { ...users(is("role", ["admin", "user"], "in")), ...by("role") },
];
const update = { clientId: "app" };
const afterCreate = (method) => async (adapter) => {
  await adapter.create({ model: "user", data: { email: "new" } });
  await adapter[method](users(is("email", "new")));
};
const ADAPTER = {
  findOne: LOOKUPS.map((call) => (adapter) => adapter.findOne(call)),
  findMany: [...LOOKUPS, ...PAGES].map((call) => (adapter) =>
    adapter.findMany(call)
  ),
  count: [...LOOKUPS, ...BROAD].map((call) => async (adapter) =>
    assert(await adapter.count(call) > 0)
  ),
  update: [(adapter) => adapter.update({ ...consent, update })],
  updateMany: [(adapter) => adapter.updateMany({ ...consent, update })],
  incrementOne: [
    (adapter) =>
      adapter.incrementOne({ ...consent, increment: {}, set: update }),
  ],
  delete: [afterCreate("delete")],
  deleteMany: [afterCreate("deleteMany")],
  consumeOne: [afterCreate("consumeOne")],
  // The other entries measure these two methods.
  create: [],
  transaction: [],
  createSchema: [], // Sends nothing.
};
const STORAGE = {
  set: [(storage) => storage.set("0007", "a", 3600)],
  get: [(storage) => storage.get("0007")],
  getAndDelete: [(storage) => storage.getAndDelete("0007")],
  delete: [(storage) => storage.delete("0007")],
  increment: [(storage) => storage.increment("counter", 3600)],
};

const thread = { configurable: { thread_id: "long" } };
const at = (checkpoint_id) => ({
  configurable: { thread_id: "long", checkpoint_ns: "", checkpoint_id },
});
const save = (saver, id) =>
  saver.put(
    thread,
    { v: 4, id, channel_values: { text: id }, channel_versions: { text: id } },
    {},
    { text: id },
  );
const history = (config, options) => (saver) =>
  Array.fromAsync(saver.list(config, options));
const SAVER = {
  getTuple: [thread, at("9995")].map((config) => (saver) =>
    saver.getTuple(config)
  ),
  list: [
    history(thread, { limit: 10 }),
    history(at(), { before: at("9995"), limit: 3 }),
    history(at("9995")),
  ],
  put: [(saver) => save(saver, "9995")],
  putWrites: [(saver) => saver.putWrites(at("9995"), [["text", "a"]], "task")],
  deleteThread: [(saver) => saver.deleteThread("other")],
  getNextVersion: [], // Sends nothing.
};

using meter = new Meter();
await using proxy = new Proxy(Deno.args[0]);
await using client = await connect(proxy.address, { timeoutMs: 60_000 });

async function filled(name, size) {
  const below = (folder) => ({ client, prefix: `${name}/${folder}/` });
  const adapter = dkvAdapter(below("auth"))({ plugins: [{ id: "a", schema }] });
  const storage = dkvSecondaryStorage(below("storage"));
  const saver = new DkvSaver(below("saver"));
  await adapter.transaction(() => {}); // Creates the indexes.
  await Promise.all(times(size, async (n) => {
    const id = idOf(n);
    const put = (model, row) =>
      client.put(`${name}/auth/${model}/${id}`, JSON.stringify({ id, ...row }));
    await put("user", {
      name: "Ann",
      email: id,
      role: "user",
      stripeCustomerId: id,
    });
    await put("oauthConsent", { clientId: "app", userId: id });
    await put("subscription", {
      referenceId: id,
      stripeCustomerId: id,
      stripeSubscriptionId: id,
    });
    await storage.set(id, "a");
    await saver.putWrites(
      await save(saver, idOf(9999 - n)),
      [["text", "a"]],
      "task",
    );
  }));
  return { adapter, storage, saver };
}

const small = await filled("small", SMALL),
  large = await filled("large", 100 * SMALL);

/** Measures the calls of each method of an object. A method without an entry fails. */
async function compare(entries, { methodsOf, run }) {
  for (const method of Object.getOwnPropertyNames(methodsOf)) {
    if (method === "constructor" || typeof methodsOf[method] !== "function") {
      continue;
    }
    assert(method in entries, `${method} has no entry`);
    for (const [n, call] of entries[method].entries()) {
      await meter.compare({
        small: () => run(small, call),
        large: () => run(large, call),
      }).catch((cause) => {
        throw new Error(`Call ${n} of ${method}, in ${run}`, { cause });
      });
    }
  }
}

await compare(ADAPTER, {
  methodsOf: small.adapter,
  run: ({ adapter }, call) => call(adapter),
});
await compare(STORAGE, {
  methodsOf: small.storage,
  run: ({ storage }, call) => call(storage),
});
await compare(SAVER, {
  methodsOf: DkvSaver.prototype,
  run: ({ saver }, call) => call(saver),
});

// The store skips the rows before a page.
const pageAt = (offset) => async () =>
  (await large.adapter.findMany({ ...users(), ...by("email"), offset })).length;
await meter.compare({ small: pageAt(0), large: pageAt(1100) });

// A history is read in batches. A round trip ends when an answer follows data from the client.
let roundTrips = 0, isAsking = false;
proxy.before("forward", () => isAsking = true);
proxy.before("back", () => {
  if (isAsking) roundTrips++;
  isAsking = false;
});
assert.equal((await history(thread, { limit: 180 })(large.saver)).length, 180);
assert(roundTrips < 60, `${roundTrips} round trips`);

await compare(ADAPTER, {
  methodsOf: small.adapter,
  run: ({ adapter }, call) => adapter.transaction(call),
});
console.log("done");
