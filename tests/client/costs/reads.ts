/**
 * A call of each public method that reads, on the database of `stage.ts`. `costs_e2e_test.ts`
 * compares their costs, and `reads_test.ts` checks that no method is missing.
 *
 * @module
 */

import { DkvRateLimitStore } from "../../../client/adapters/express_rate_limit.ts";
import { KeyvDkv } from "../../../client/adapters/keyv.ts";
import { RateLimiterDkv } from "../../../client/adapters/rate_limiter_flexible.ts";
import { dkvDriver } from "../../../client/adapters/unstorage.ts";
import { Admin } from "../../../client/admin.ts";
import { connect, type Keyspace, type Tx } from "../../../client/client.ts";
import { openKv } from "../../../client/denokv/kv.ts";
import { History } from "../../../client/history.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { Users } from "../../../client/users.ts";
import { importSessionStore } from "../adapters/session_store.ts";
import type { Comparison } from "./meter.ts";
import { FEW, type Stage, ttlMs, userNamed } from "./stage.ts";
import { tenantsBeside } from "../tenants/other_client.ts";

/** One call. It must be repeatable, and have the same answer at every size. */
export interface Read extends Pick<Comparison, "grows"> {
  /** Begins with the class and the method. If the cost `grows`, their docstring must say so. */
  readonly name: string;
  call(stage: Stage): Promise<unknown>;
}

type Call<Subject> = (subject: Subject, stage: Stage) => unknown;
/** By name: a call, alone or with the growth that it is allowed. */
type Calls<Subject> = Record<
  string,
  Call<Subject> | Pick<Read, "grows"> & { run: Call<Subject> }
>;

/** Calls of the same object. `provide` passes that object to `use`, and returns the result. */
function readsOf<Subject>(
  provide: (
    stage: Stage,
    use: (subject: Subject) => Promise<unknown>,
  ) => Promise<unknown>,
  calls: Calls<Subject>,
): Read[] {
  return Object.entries(calls).map(([name, entry]) => {
    const { run, ...allowed } = "run" in entry ? entry : { run: entry };
    const call = (stage: Stage) =>
      provide(stage, async (subject) => await run(subject, stage));
    return { name, call, ...allowed };
  });
}

function reads<Subject>(
  subjectOf: (stage: Stage) => Subject | Promise<Subject>,
  calls: Calls<Subject>,
): Read[] {
  return readsOf(async (stage, use) => use(await subjectOf(stage)), calls);
}

/**
 * The earlier steps of a transaction decide how it reads, so each call comes after each of these.
 */
const BEGINNINGS: Record<string, (tx: Tx, stage: Stage) => Promise<unknown>> = {
  "first in a transaction": () => Promise.resolve(),
  "after the transaction's own write": (tx, { users }) =>
    users.in(tx).put("m2", userNamed("m2")),
  "in a transaction whose revision has passed": async (tx, { kv }) => {
    await tx.getMany(["old", "leased"]);
    await kv.outsideTransaction(() => kv.put("busy", ""));
  },
};

function inTransactions<Subject>(
  subjectOf: (tx: Tx, stage: Stage) => Subject,
  calls: Calls<Subject>,
): Read[] {
  return Object.entries(BEGINNINGS).flatMap(([when, begin]) =>
    readsOf<Subject>((stage, use) =>
      stage.kv.transaction(async (tx) => {
        await begin(tx, stage);
        // Without a write, the store wouldn't check the reads at the commit.
        tx.put("busy", "");
        return await use(subjectOf(tx, stage));
      }), calls).map((read) => ({ ...read, name: `${read.name}, ${when}` }))
  );
}

const all = <Item>(items: AsyncIterable<Item>) => Array.fromAsync(items);

async function first<Item>(items: AsyncIterable<Item>) {
  for await (const item of items) return item;
}

const USERS = { prefix: "user/" };
const MIDDLE = { range: { start: "user/m", end: "user0" }, limit: 3 };
const BY_CITY = { ...USERS, name: "city" };

/** The methods that a client and a transaction both have. */
function keyCalls(owner: string): Calls<Keyspace | Tx> {
  return {
    [`${owner}.get`]: (kv) => kv.get("user/m1"),
    [`${owner}.getMany`]: (kv) => kv.getMany(["user/m1", "user/none"]),
    [`${owner}.list of a prefix`]: (kv) =>
      all(kv.list({ prefix: "user/m", partial: true })),
    [`${owner}.list with a limit`]: (kv) => all(kv.list(MIDDLE)),
    [`${owner}.list in reverse`]: (kv) =>
      all(
        kv.list({
          range: { start: "user/", end: "user/n" },
          limit: 3,
          reverse: true,
        }),
      ),
    [`${owner}.list among deleted keys`]: (kv) =>
      all(kv.list({ prefix: "gone/" })),
    [`${owner}.list among deleted keys without a history`]: (kv) =>
      all(kv.list({ prefix: "ended/" })),
    [`${owner}.count`]: async (kv, { userCount }) =>
      await kv.count(USERS) === userCount,
  };
}

const KEYS = [
  ...reads(({ kv }) => kv, keyCalls("KeyReader")),
  ...inTransactions((tx) => tx, keyCalls("Tx")),
  ...inTransactions((tx) => tx, {
    "Tx.expiryOf": (tx) => tx.expiryOf("hits/:m1"),
    "Tx.putIfAbsent": async (tx) => !await tx.putIfAbsent("user/m1", ""),
  }),
  ...reads(({ kv }) => kv, {
    "KeyReader.ttl": async (kv) => await kv.ttl("hits/:m1") !== null,
    "KeyReader.page": async (kv) => {
      const { cursor } = await kv.page({ ...USERS, limit: 2 });
      return await kv.page({ ...USERS, limit: 2, cursor });
    },
    "KeyReader.get of the past": (kv, { revision }) =>
      kv.get("user/m1", { revision: revision - 1 }),
    "KeyReader.list of the past": (kv, { revision }) =>
      all(kv.list({ ...MIDDLE, revision: revision - 1 })),
    "KeyReader.count of the past": async (kv, { revision, userCount }) =>
      await kv.count({ ...USERS, revision: revision - 1 }) === userCount,
    "KeyReader.watch with the current entries": (kv) =>
      first(kv.watch({ prefix: "user/m", partial: true, withCurrent: true })),
    "KeyReader.watch from long ago": (kv, { firstRevision }) =>
      first(kv.watch({ key: "leased", from: firstRevision })),
    "Watch.synced": async (kv) => {
      await using watch = kv.watch(USERS);
      await watch.started();
      await watch.synced();
      return true;
    },
    "KeyValue.update": (kv) => kv.update("busy", () => "1"),
    "Cache.get": async (kv) => {
      using cache = kv.cache("user/");
      return await cache.get("m1");
    },
    "Keyspace.mirror": async (kv) => {
      using mirror = await kv.mirror("user/m", { partial: true });
      return mirror.list();
    },
    "Collection.mirror": async (kv) => {
      using mirror = await kv.prefix("user/m", { partial: true }).collection("")
        .mirror();
      return mirror.list();
    },
    "Collection.watch": (_, { users }) =>
      first(users.watch({ prefix: "m", partial: true, withCurrent: true })),
    "Collection.update": (_, { users }) => users.update("m2", (user) => user!),
    "Collection.patch": (_, { users }) => users.patch("m2", {}),
    "Collection.migrate": (kv) =>
      kv.prefix("user/m", { partial: true }).collection("").migrate(),
    "Collection.migrate with a limit": (_, { users }) =>
      users.migrate(undefined, { limit: 3 }),
    "Indexes.list": (kv) =>
      kv.indexes.list({ prefix: "indexed/m", partial: true }),
  }),
];

const RECORD_CALLS: Calls<
  Pick<
    ReturnType<Stage["users"]["in"]>,
    "get" | "getMany" | "list" | "page" | "count" | "totals" | "by"
  >
> = {
  "CollectionReader.get": (users) => users.get("m1"),
  "CollectionReader.getMany": (users) => users.getMany(FEW),
  "CollectionReader.list": (users) => all(users.list({ limit: 3 })),
  "CollectionReader.page": (users) => users.page({ limit: 3 }),
  "CollectionReader.count": async (users, { userCount }) =>
    await users.count() === userCount,
  "CollectionReader.totals": {
    run: (users) => users.totals({ where: { city: "Paris" } }),
    grows: ["visits"],
  },
  "CollectionIndex.totals": {
    run: (users) => users.by("city").totals({ where: { city: "Paris" } }),
    grows: ["visits"],
  },
  "UniqueIndex.get": (users) => users.by("email").get("m1@example.com"),
  "UniqueIndex.getRecord": (users) =>
    users.by("email").getRecord("m1@example.com"),
  "CollectionIndex.list": (users) =>
    all(users.by("city").list({ anyOf: ["Bern", "Oslo"] })),
  "CollectionIndex.list by a beginning": (users) =>
    all(users.by("email").list({ startsWith: "m", reverse: true })),
  "CollectionIndex.list with a limit": (users) =>
    all(users.by("city").list({ equals: "Rome", limit: 3 })),
  "CollectionIndex.list of a feed": (users) =>
    all(users.by("tags").list({ anyOf: ["a", "Oslo", "Rome"], limit: 3 })),
  "CollectionIndex.page": async (users) => {
    const { cursor } = await users.by("tags").page({ limit: 3 });
    return await users.by("tags").page({ limit: 3, cursor });
  },
  "CollectionIndex.count": async (users, { userCount }) =>
    await users.by("city").count() === userCount,
  "CollectionIndex.count of one element of arrays": async (
    users,
    { userCount },
  ) => await users.by("tags").count({ equals: "a" }) === userCount,
  "CollectionIndex.count of several elements of arrays": {
    run: async (users, { userCount }) =>
      await users.by("tags").count() === userCount,
    grows: ["visits"],
  },
  "CollectionIndex.delete": (users) =>
    users.by("city").delete({ equals: "Paris" }),
};

const RECORDS = [
  ...reads(({ users }) => users, RECORD_CALLS),
  ...inTransactions((tx, { users }) => users.in(tx), RECORD_CALLS),
  ...inTransactions((tx, { users }) => users.in(tx), {
    "CollectionTx.update": (users) => users.update("m2", (user) => user!),
    "CollectionTx.patch": (users) => users.patch("m2", {}),
    "CollectionTx.putIfAbsent": async (users) =>
      !await users.putIfAbsent("m1", userNamed("m1")),
  }),
];

/** Reads in a transaction that has deleted the first half of the users, and never commits. */
const AFTER_DELETE = readsOf<Tx>(async ({ kv }, use) => {
  const rollback = new Error("Keep the users");
  let answer: unknown;
  await kv.transaction(async (tx) => {
    tx.deleteRange({ prefix: "user/a", partial: true });
    answer = await use(tx);
    throw rollback;
  }).catch((error) => {
    if (error !== rollback) throw error;
  });
  return answer;
}, {
  "Tx.list after a delete": (tx) => all(tx.list({ ...USERS, limit: 3 })),
  "Tx.list in reverse after a delete": (tx) =>
    all(tx.list({ range: { start: "old", end: "user/n" }, reverse: true })),
  "Tx.count after a delete": (tx) =>
    tx.count({ range: { start: "user/", end: "user/n" } }),
  "Tx.deleteRange before a query": {
    run: (tx, { users }) => all(users.in(tx).by("email").list({ limit: 3 })),
    grows: ["requests", "bytes", "visits"],
  },
});

const LOW_LEVEL = reads(({ kv }) => new LowLevel(kv), {
  "LowLevel.batch": (low) => low.batch([{ type: "get", key: "user/m1" }]),
  "LowLevel.transact": (low) =>
    low.transact({ then: [{ type: "list", ...MIDDLE }] }),
  "LowLevel.timeToLive": (low, { lease }) =>
    low.timeToLive(lease, { withKeys: true }),
  "IndexQueries.query": ({ indexes }) =>
    all(indexes.query(BY_CITY, { equals: ["Oslo"] })),
  "IndexQueries.page": ({ indexes }) => indexes.page(BY_CITY, { limit: 3 }),
  "IndexQueries.count": async ({ indexes }, { userCount }) =>
    await indexes.count(BY_CITY) === userCount,
  "IndexQueries.count of several elements of arrays": {
    run: async ({ indexes }, { userCount }) =>
      await indexes.count({ ...USERS, name: "tags" }) === userCount,
    grows: ["visits"],
  },
  "IndexQueries.delete": ({ indexes }) =>
    indexes.delete(BY_CITY, { equals: ["Paris"] }),
});

async function lockOnce(kv: Keyspace, name: string): Promise<string> {
  await using lock = await kv.lock(name, { ttlMs });
  return lock.name;
}

async function leadOnce(kv: Keyspace, name: string): Promise<string> {
  await using leadership = await kv.election(name).campaign("", { ttlMs });
  return leadership.name;
}

const LOCKS = reads(({ kv }) => kv, {
  "Keyspace.lock": (kv) => lockOnce(kv, "free"),
  "Keyspace.lock with many candidates": {
    run: (kv) => lockOnce(kv, "abandoned"),
    grows: ["visits"],
  },
  "Keyspace.tryLock": async (kv) =>
    await kv.tryLock("crowded", { ttlMs }) === null,
  "Election.campaign": (kv) => leadOnce(kv, "free"),
  "Election.campaign with many candidates": {
    run: (kv) => leadOnce(kv, "abandoned"),
    grows: ["visits"],
  },
  "Election.leader": async (kv) => (await kv.election("calm").leader())?.text(),
  "Election.leader with many candidates": {
    run: async (kv) => (await kv.election("crowded").leader())?.text(),
    grows: ["bytes", "visits"],
  },
  "Election.observe": async (kv) =>
    (await first(kv.election("calm").observe()))?.text(),
  "Election.observe with many candidates": {
    run: async (kv) => (await first(kv.election("crowded").observe()))?.text(),
    grows: ["bytes", "visits"],
  },
});

const QUEUES = [
  ...reads(({ kv }) => kv.queue("mail"), {
    "Queue.status": async (mail) => (await mail.status()).dead,
    "Queue.settings": (mail) => mail.settings(),
    "Queue.listeners": (mail) => mail.listeners(),
    "Queue.get": (mail) => mail.get("dead").then((message) => message?.id),
    "Queue.result": (mail) => mail.result("done"),
    "Queue.messages": async (mail) => (await all(mail.messages("dead"))).length,
  }),
  ...reads(({ kv }) => kv.prefix("idle/").queue("idle"), {
    "Queue.schedules": (idle) => idle.schedules(),
    "Queue.status with many listeners": async (idle) =>
      (await idle.status()).ready === 0,
    "Queue.cancelAll": async (idle) => await idle.cancelAll() === 0,
    "Queue.retryAll": async (idle) => await idle.retryAll() === 0,
    "Queue.dropAll": async (idle) => await idle.dropAll() === 0,
  }),
  ...reads(({ client }) => client, {
    "Keyspace.queues": (client) => all(client.prefix("app/").queues()),
    "Keyspace.queues without the declared": (client) =>
      all(client.queues({ skipDeclared: true })),
  }),
];

const TENANTS = reads(({ client }) => tenantsBeside(client), {
  "Tenants.list": (tenants) => all(tenants.list()),
  "Tenants.queues": (tenants) => tenants.queues(),
  "Tenants.erase": (tenants) => tenants.erase("nobody"),
  "Tenants.reopen": (tenants) => tenants.reopen("nobody").then(() => "open"),
  "TenantCollections.migrate": (tenants) =>
    tenants.collection("few/").migrate(),
  "TenantQueues.status": async (tenants) =>
    (await tenants.queue("mail").status()).dead,
  "TenantQueues.settings": (tenants) => tenants.queue("mail").settings(),
  "TenantQueues.listeners": (tenants) => tenants.queue("mail").listeners(),
  "TenantQueues.backlogs": (tenants) => tenants.queue("later").backlogs(),
  "TenantQueues.messages": async (tenants) =>
    (await all(tenants.queue("mail").messages("dead"))).length,
  "TenantQueues.retryAll": async (tenants) =>
    await tenants.queue("later").retryAll() === 0,
  "TenantQueues.dropAll": async (tenants) =>
    await tenants.queue("later").dropAll() === 0,
});

const ALL_TENANTS = reads(
  ({ client }) => tenantsBeside(client).collection("few/").all(),
  {
    "AllTenants.count": (few) => few.count(),
    "AllTenants.list": (few) => all(few.list()),
    "AllTenants.totals": (few) => few.totals(),
    "AllTenants.totalsByTenant": (few) => few.totalsByTenant(),
  },
);

const SHARDS = reads(({ sharded }) => sharded, {
  "KeyReader.getMany in all shards": (kv) =>
    kv.getMany(["a00001", "a00003", "z00000"]),
  "KeyReader.list in all shards": (kv) => all(kv.list({ limit: 3 })),
  "KeyReader.page in all shards": (kv) => kv.page({ limit: 3 }),
  "KeyReader.count in all shards": async (kv) => await kv.count() > 0,
  "Tenants.list among keys without a tenant": {
    run: ({ tenants }) => all(tenants.list()),
    grows: ["visits"],
  },
  "TenantCollections.migrate among keys without a tenant": {
    run: (client) => tenantsBeside(client).collection("few/").migrate(),
    grows: ["visits"],
  },
});

/** All users, and the period in which one of them has changed. */
const lastEdit = ({ revision }: Stage) => ({
  ...USERS,
  since: revision - 1,
  until: revision,
});

const HISTORY = reads(({ kv }) => new History(kv), {
  "History.versions": (history) => all(history.versions("user/m1")),
  "History.revisionAt": (history, { time, revision }) =>
    history.revisionAt(time, USERS).then((found) => found < revision),
  "History.diff": (history, { time }) =>
    history.diff({ ...USERS, since: time }),
  "History.undo": (history, { revision }) =>
    history.undo({ ...USERS, revision: revision - 1 }),
  "History.revert": (history, stage) =>
    history.revert({ ...lastEdit(stage), dryRun: true }),
  "Diff.list": async (history, stage) =>
    all((await history.diff(lastEdit(stage))).list()),
  "Diff.count": async (history, stage) =>
    (await history.diff(lastEdit(stage))).count(),
  "Diff.revert": async (history, stage) =>
    (await history.diff(lastEdit(stage))).revert({ dryRun: true }),
});

const CLUSTER = reads(({ client }) => client, {
  "connect": async ({ endpoints }) => {
    await using client = await connect(endpoints);
    return await client.get("app/old");
  },
  "Client.status": async (client) => (await client.status()).nodeId,
  "Databases.list": async ({ databases }) =>
    (await databases.list()).databases.length,
  "Users.list": (client) => new Users(client).list("m1"),
  "Admin.browse": async (client) =>
    (await first(new Admin(client).browse({ prefix: "ap", partial: true })))
      ?.nodes.length,
  "Admin.browse with a search": {
    run: (client) =>
      all(new Admin(client).browse({ prefix: "app/user/", search: "m3" })),
    grows: ["visits"],
  },
  "Admin.locks": {
    run: (client) =>
      new Admin(client).locks({ prefix: "app/calm", partial: true }),
    grows: ["visits"],
  },
});

const DENO_KV = reads(({ denoKv }) => denoKv, {
  "openKv": async (_, { client }) => {
    await using db = await openKv(client.endpoints[0]!, { name: "deno" });
    return await db.get(["m1"]);
  },
  "Kv.get": (db) => db.get(["m1"]),
  "Kv.getMany": (db) => db.getMany([["m1"], ["none"]]),
  "Kv.list": (db) => all(db.list({ start: ["m"], end: ["n"] })),
  "Kv.list with a limit": (db) =>
    all(db.list({ prefix: [], start: ["m"] }, { limit: 3 })),
  "Kv.watch": (db) => first(db.watch([["m1"]])),
});

async function adaptersOf(client: Keyspace, prefix: string) {
  const { DkvSessionStore } = await importSessionStore();
  const options = { client, prefix };
  return {
    hits: new DkvRateLimitStore(options),
    sessions: new DkvSessionStore(options),
    keyv: new KeyvDkv(options),
    driver: dkvDriver(options),
    limiter: new RateLimiterDkv({
      storeClient: client,
      prefix,
      points: 9,
      duration: 600,
    }),
  };
}

const ADAPTERS = [
  ...reads(({ kv }) => adaptersOf(kv, "hits/"), {
    "DkvRateLimitStore.get": async ({ hits }) =>
      (await hits.get(":m1"))?.totalHits,
    "DkvRateLimitStore.increment": async ({ hits }) =>
      (await hits.increment(":m3")).totalHits,
    "RateLimiterDkv._get": ({ limiter }) => limiter._get(":m1"),
    "RateLimiterDkv._upsert": ({ limiter }) =>
      limiter._upsert(":m3", 1, ttlMs, false),
    "DkvSessionStore.get": ({ sessions }) => sessions.get(":m1"),
    "DkvSessionStore.length": async ({ sessions }, { hitCount }) =>
      await sessions.length() === hitCount,
    "KeyvDkv.get": ({ keyv }) => keyv.get("m1"),
    "KeyvDkv.getMany": ({ keyv }) => keyv.getMany(FEW),
    "KeyvDkv.has": ({ keyv }) => keyv.has("m1"),
    "KeyvDkv.hasMany": ({ keyv }) => keyv.hasMany(FEW),
    "Driver.hasItem": ({ driver }) => driver.hasItem(":m1"),
    "Driver.getItem": ({ driver }) => driver.getItem(":m1"),
    "Driver.getMeta": async ({ driver }) =>
      await driver.getMeta(":m1") !== null,
    "Driver.getKeys": ({ driver }) => driver.getKeys(":m"),
    "Driver.watch": async ({ driver }) => {
      await driver.watch(() => {});
      await driver.dispose();
      return true;
    },
  }),
  ...reads(({ kv }) => adaptersOf(kv, "few/"), {
    "DkvSessionStore.all": ({ sessions }) => sessions.all(),
    "KeyvDkv.iterator": ({ keyv }) => all(keyv.iterator()),
  }),
];

export const READS: readonly Read[] = [
  ...KEYS,
  ...RECORDS,
  ...AFTER_DELETE,
  ...LOW_LEVEL,
  ...LOCKS,
  ...QUEUES,
  ...TENANTS,
  ...ALL_TENANTS,
  ...SHARDS,
  ...HISTORY,
  ...CLUSTER,
  ...DENO_KV,
  ...ADAPTERS,
];
