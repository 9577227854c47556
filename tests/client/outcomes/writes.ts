/**
 * A scenario for each public method that writes. `outcomes_e2e_test.ts` runs them with faults, and
 * `writes_test.ts` checks that no method is missing.
 *
 * @module
 */

import { hasCode } from "../../../base/errors.ts";
import { DkvRateLimitStore } from "../../../client/adapters/express_rate_limit.ts";
import { KeyvDkv } from "../../../client/adapters/keyv.ts";
import { RateLimiterDkv } from "../../../client/adapters/rate_limiter_flexible.ts";
import { dkvDriver } from "../../../client/adapters/unstorage.ts";
import { Admin } from "../../../client/admin.ts";
import {
  type Client,
  connect,
  GiveUpError,
  type Keyspace,
  type MessageContext,
  type Queue,
} from "../../../client/client.ts";
import { Kv } from "../../../client/denokv/kv.ts";
import { defaultSerializer } from "../../../client/denokv/serializer.ts";
import { History } from "../../../client/history.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { Users } from "../../../client/users.ts";
import { KEY_VALUE_LIST_LEASES } from "../../../proto/generated/kvstore_client.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { rawCalls } from "../../harness/raw_calls.ts";
import { importSessionStore } from "../adapters/session_store.ts";
import { tenantsBeside } from "../tenants/other_client.ts";

/** What one run of a scenario may use. */
export interface Stage {
  readonly client: Client;
  /** A name that no other run has. */
  readonly name: string;
  /** The keys below that name. */
  readonly kv: Keyspace;
  readonly cleanup: AsyncDisposableStack;
}

/** Prepares a call. `state` reads what the call can change, without the names of this run. */
export type Scenario = (
  stage: Stage,
) => Promise<{ call(): Promise<unknown>; state(): Promise<unknown> }>;

/** Scenarios with a common preparation, which returns the object to call, and `state`. */
function scenarios<Subject>(
  prepare: (stage: Stage) => Promise<[Subject, () => Promise<unknown>]>,
  calls: Record<string, (subject: Subject, stage: Stage) => Promise<unknown>>,
): [string, Scenario][] {
  return Object.entries(calls).map((
    [method, call],
  ) => [method, async (stage) => {
    const [subject, state] = await prepare(stage);
    return { call: () => call(subject, stage), state };
  }]);
}

const ttlMs = 600_000;
const UNIQUE = { prefix: "", name: "n", unique: true };
const SESSION = { cookie: { originalMaxAge: null } };

function keysOf(kv: Keyspace) {
  return Array.fromAsync(
    kv.list(),
    (entry) => [entry.key, entry.text(), entry.version, entry.lease !== 0n],
  );
}

async function stateOfQueue(queue: Queue) {
  const [{ ageMs: _, ...status }, settings, schedules] = await Promise.all([
    queue.status(),
    queue.settings(),
    queue.schedules(),
  ]);
  return [status, settings, schedules.map(({ name }) => name)];
}

const codeOf = (error: { code: string }) => error.code;

const KEYS = scenarios(async ({ kv }) => {
  await Promise.all([kv.put("a", "5"), kv.put("b", "5")]);
  return [kv, () => keysOf(kv)];
}, {
  "KeyValue.put": (kv) => kv.put("a", "6"),
  "KeyValue.putIfAbsent": (kv) => kv.putIfAbsent("c", ""),
  // A repeated key begins a second batch.
  "KeyValue.putMany": (kv) => kv.putMany([["a", "6"], ["c", ""], ["a", "7"]]),
  "KeyValue.delete": (kv) => kv.delete("a"),
  "KeyValue.deleteMany": (kv) => kv.deleteMany(["a", "b"]),
  "LowLevel.transact": (kv) =>
    new LowLevel(kv).transact({ then: [{ type: "delete", key: "a" }] }),
  "KeyValue.transaction": (kv) =>
    kv.transaction(async (tx) =>
      tx.put("a", `${(await tx.get("a"))?.text()}0`)
    ),
  "LowLevel.batch": (kv) =>
    new LowLevel(kv).batch([
      { type: "delete", key: "a" },
      { type: "put", key: "b", value: "" },
    ]),
  "KeyValue.update": (kv) => kv.update("a", (old) => `${old}`),
  "KeyValue.increment": (kv) => kv.increment("a"),
  "KeyValue.min": (kv) => kv.min("a", 1),
  "KeyValue.max": (kv) => kv.max("a", 9),
  "KeyValue.append": (kv) => kv.append("a", "0"),
  "KeyValue.rename": (kv) => kv.rename("a", "c"),
  "KeyValue.expire": (kv) => kv.expire("a", ttlMs),
  "Atomic.commit": (kv) => kv.atomic().increment("a").delete("b").commit(),
});

const COLLECTIONS = scenarios(async ({ kv }) => {
  const collection = kv.collection<number>("v/");
  await Promise.all([collection.put("a", 1), collection.put("b", 2)]);
  return [collection, () => keysOf(kv)];
}, {
  "Collection.put": (collection) => collection.put("a", 3),
  "Collection.putIfAbsent": (collection) => collection.putIfAbsent("c", 3),
  "Collection.putMany": (collection) =>
    collection.putMany([["a", 3], ["c", 4]]),
  "Collection.update": (collection) =>
    collection.update("a", (old) => old! + 1),
  "Collection.delete": (collection) => collection.delete("a"),
  "Collection.deleteMany": (collection) => collection.deleteMany(["a"]),
  "Collection.deleteRange": (collection) =>
    collection.deleteRange({ prefix: "a", partial: true }),
  "Collection.expire": (collection) => collection.expire("a", ttlMs),
});

const REVISION_CHECKS = scenarios(async ({ kv }) => {
  const collection = kv.collection<number>("v/");
  const { revision: modRevision } = await collection.put("a", 1);
  return [{ collection, check: { modRevision } }, () => keysOf(kv)];
}, {
  "Collection.put with a revision": ({ collection, check }) =>
    collection.put("a", 3, check),
  "Collection.update with a revision": ({ collection, check }) =>
    collection.update("a", (old) => old! + 1, check),
  "Collection.delete with a revision": ({ collection, check }) =>
    collection.delete("a", check),
});

const MIGRATION = scenarios(async ({ kv }) => {
  const collection = kv.collection<number>("v/");
  // One record more than a batch has.
  await Promise.all(
    Array.from({ length: 101 }, (_, at) => collection.put(`${at}`, 2)),
  );
  return [collection, () => keysOf(kv)];
}, {
  "Collection.migrate": (collection) =>
    collection.migrate((euros) => euros * 100),
});

const TENANT_MIGRATION = scenarios(async ({ client, name, kv }) => {
  const collections = tenantsBeside(client).collection<number>(`${name}/`);
  await collections.of(name).put("a", 2);
  return [collections, () => keysOf(kv.prefix(name, { partial: true }))];
}, {
  "TenantCollections.migrate": (collections) =>
    collections.migrate((euros) => euros * 100),
});

const INDEXES = scenarios(async ({ kv, cleanup }) => {
  await kv.indexes.create(UNIQUE);
  await Promise.all([
    kv.put("a", '{"n":1,"m":1}'),
    kv.put("b", '{"n":2,"m":1}'),
  ]);
  cleanup.defer(async () => {
    for (const index of await kv.indexes.list()) await kv.indexes.drop(index);
  });
  return [
    kv,
    async () => [
      await keysOf(kv),
      (await kv.indexes.list()).map(({ name }) => name),
    ],
  ];
}, {
  "Indexes.create": (kv) => kv.indexes.create({ prefix: "", name: "m" }),
  "Indexes.create fails with UNIQUE_VIOLATION": (kv) =>
    kv.indexes.create({ ...UNIQUE, name: "m" }),
  "Indexes.drop": (kv) => kv.indexes.drop(UNIQUE),
  "KeyValue.put fails with UNIQUE_VIOLATION": (kv) => kv.put("c", '{"n":1}'),
});

const QUERY_DELETE = scenarios(async ({ kv, cleanup }) => {
  await kv.indexes.create(UNIQUE);
  cleanup.defer(() => kv.indexes.drop(UNIQUE));
  // Each record is a batch of its own, because the node runs in this process.
  cleanup.use(
    smallerLimits({ queryDeleteBatchKeys: 1, singleBatchKeysMax: 1 }),
  );
  for (const n of [1, 2]) await kv.put(`${n}`, `{"n":${n}}`);
  return [kv, () => keysOf(kv)];
}, {
  "KeyValue.deleteRange in batches": (kv) => kv.deleteRange({ prefix: "" }),
  "IndexQueries.delete": (kv) =>
    new LowLevel(kv).indexes.delete(UNIQUE, { range: {} }),
});

const ERASING = scenarios(async ({ client, kv, cleanup }) => {
  // Each key is a step of its own, because the node runs in this process.
  cleanup.use(smallerLimits({ queryDeleteBatchKeys: 1 }));
  await kv.atomic().put("a", "").put("b", "").enqueue("q", "").commit();
  return [
    client.tenants,
    () => Promise.all([keysOf(kv), stateOfQueue(kv.queue("q"))]),
  ];
}, { "Tenants.erase": (tenants, { name }) => tenants.erase(name) });

const REOPENING = scenarios(async ({ client, kv, name }) => {
  await client.tenants.erase(name);
  const isOpen = () =>
    kv.put("a", "").then(() => true, (error) => {
      if (hasCode(error, "TENANT_ERASED")) return false;
      throw error;
    });
  return [client.tenants, isOpen];
}, { "Tenants.reopen": (tenants, { name }) => tenants.reopen(name) });

const LEASES = scenarios(async ({ kv, client, cleanup }) => {
  const count = async () =>
    (await rawCalls(client).call(KEY_VALUE_LIST_LEASES, {})).leases.length;
  const others = await count();
  return [
    cleanup.use(await kv.lease({ ttlMs })),
    async () => await count() - others,
  ];
}, {
  "KeyValue.lease": async (_, { kv, cleanup }) =>
    cleanup.use(await kv.lease({ ttlMs })),
  "LowLevel.grant": (_, { kv }) => new LowLevel(kv).grant({ ttlMs }),
  "LowLevel.revoke": ({ id }, { kv }) => new LowLevel(kv).revoke(id),
  "LowLevel.revoke fails with LEASE_NOT_FOUND": (_, { kv }) =>
    new LowLevel(kv).revoke(2n),
  "LowLevel.keepAlive leaves no trace": ({ id }, { kv }) =>
    new LowLevel(kv).keepAlive(id),
  "LowLevel.keepAlive fails with LEASE_NOT_FOUND": (_, { kv }) =>
    new LowLevel(kv).keepAlive(2n),
  "Lease.revoke": (lease) => lease.revoke(),
});

const holderOf = (kv: Keyspace) => async () =>
  (await kv.election("e").leader())?.text();
const LOCK = { ttlMs, value: "ann" };

const LOCKS = [
  ...scenarios(({ kv }) => Promise.resolve([kv, holderOf(kv)]), {
    "Keyspace.lock": async (kv, { cleanup }) =>
      cleanup.use(await kv.lock("e", LOCK)),
    "Keyspace.tryLock": async (kv, { cleanup }) =>
      cleanup.use(await kv.tryLock("e", LOCK)),
    "Election.campaign": async (kv, { cleanup }) =>
      cleanup.use(await kv.election("e").campaign("ann", { ttlMs })),
  }),
  ...scenarios(async ({ kv }) => [await kv.lock("e", LOCK), holderOf(kv)], {
    "Lock.release": (lock) => lock.release(),
  }),
  ...scenarios(
    async (
      { kv, cleanup },
    ) => [
      cleanup.use(await kv.election("e").campaign("ann", { ttlMs })),
      holderOf(kv),
    ],
    {
      "Leadership.proclaim": (leadership) => leadership.proclaim("bob"),
      "Leadership.resign": (leadership) => leadership.resign(),
    },
  ),
];

const QUEUES = scenarios(async ({ kv }) => {
  const queue = kv.queue("q");
  await Promise.all([
    queue.enqueue(""),
    queue.schedule("s", "", { cron: "0 0 29 2 *" }),
    queue.pause(),
  ]);
  return [queue, () => stateOfQueue(queue)];
}, {
  "Queue.enqueue": (queue) => queue.enqueue(""),
  "Queue.resume": (queue) => queue.resume(),
  "Queue.configure": (queue) =>
    queue.configure({ defaults: { backoffMs: [1] } }),
  "Queue.schedule": (queue) => queue.schedule("t", "", { cron: "0 0 29 2 *" }),
  "Queue.unschedule": (queue) => queue.unschedule("s"),
  "Queue.runSchedule": (queue) => queue.runSchedule("s"),
  "Queue.cancelAll": (queue) => queue.cancelAll(),
  "Queue.clear": (queue) => queue.clear(),
});

const ONE_MESSAGE = scenarios(async ({ kv }) => {
  const queue = kv.queue("q"),
    id = await queue.enqueue("", { delayMs: 3_600_000 });
  return [{ queue, id }, () => stateOfQueue(queue)];
}, {
  "Queue.cancel": ({ queue, id }) => queue.cancel(id),
  "Queue.promote": ({ queue, id }) => queue.promote(id),
});

const DEAD_LETTERS = scenarios(async ({ kv }) => {
  const queue = kv.queue("q"), delivered = Promise.withResolvers<void>();
  const id = await queue.enqueue("");
  await using _ = await queue.listen(() => {
    delivered.resolve();
    throw new GiveUpError("dead");
  }, { onError() {} });
  await delivered.promise;
  return [{ queue, id }, () => stateOfQueue(queue)];
}, {
  "Queue.pause": ({ queue }) => queue.pause(),
  "Queue.drop": ({ queue, id }) => queue.drop(id),
  "Queue.retry": ({ queue, id }) => queue.retry(id),
  "Queue.dropAll": ({ queue }) => queue.dropAll(),
  "Queue.retryAll": ({ queue }) => queue.retryAll(),
});

const HANDLERS = scenarios(async ({ kv, cleanup }) => {
  const queue = kv.queue("q"), id = await queue.enqueue("");
  const started = Promise.withResolvers<MessageContext>(),
    ended = Promise.withResolvers<void>();
  cleanup.use(
    await queue.listen((_, context) => {
      started.resolve(context);
      return ended.promise;
    }, { onError() {} }),
  );
  cleanup.defer(ended.resolve);
  return [
    await started.promise,
    async () => [await keysOf(kv), (await queue.get(id))?.progress],
  ];
}, {
  "MessageContext.atomic": (job) => job.atomic().increment("a").commit(),
  "MessageContext.transaction": (job) =>
    job.transaction((tx) => tx.increment("a")),
  "MessageContext.progress": (job) => job.progress("half"),
  "MessageContext.complete": (job) => job.complete(),
});

const LISTENER = { leaseTtlMs: ttlMs, onError() {} };

const STARTS = scenarios(async ({ kv }) => {
  const queue = kv.queue("q");
  await queue.pause();
  return [queue, () => stateOfQueue(queue)];
}, {
  "Queue.listen": async (queue, { cleanup }) =>
    cleanup.use(await queue.listen(() => {}, LISTENER)),
});

const TENANT_QUEUES = scenarios(async ({ client, name }) => {
  const queues = client.tenants.queue(name),
    paused = client.tenants.queue(`${name} paused`);
  await paused.pause();
  return [
    { queues, paused },
    () =>
      Promise.all([queues.settings(), paused.settings(), queues.listeners()]),
  ];
}, {
  "TenantQueues.configure": ({ queues }) =>
    queues.configure({ defaults: { backoffMs: [1] } }),
  "TenantQueues.pause": ({ queues }) => queues.pause(),
  "TenantQueues.resume": ({ paused }) => paused.resume(),
  "TenantQueues.undeclare": ({ paused }) => paused.undeclare(),
  "TenantQueues.listen": async ({ queues }, { cleanup }) =>
    cleanup.use(await queues.listen(() => {}, LISTENER)),
});

const TENANT_DEAD_LETTERS = scenarios(async ({ client, name }) => {
  const queues = client.tenants.queue(name);
  const own = [queues.of(name), queues.of(`${name} other`)];
  await using _ = await queues.listen(() => Promise.reject("bug"), {
    onError() {},
  });
  for (const queue of own) {
    await queue.result(await queue.enqueue("", { backoffMs: [] })).catch(
      codeOf,
    );
  }
  return [queues, () => Promise.all(own.map(stateOfQueue))];
}, {
  "TenantQueues.retryAll": (queues) => queues.retryAll(),
  "TenantQueues.dropAll": (queues) => queues.dropAll(),
});

const STOPS = scenarios(async ({ kv }) => {
  const queue = kv.queue("q");
  return [await queue.listen(() => {}, LISTENER), () => stateOfQueue(queue)];
}, { "QueueListener.stop never fails": (listener) => listener.stop() });

/** Deno KV with one message, and with a client of its own, because `close` closes that client. */
function denoKvQueue({ isListening }: { isListening: boolean }) {
  return async (
    { client, name, cleanup }: Stage,
  ): Promise<[{ db: Kv; listen(): Promise<void> }, () => Promise<unknown>]> => {
    const options = { name, serializer: defaultSerializer(), concurrency: 1 };
    const db = cleanup.use(new Kv(await connect(client.endpoints), options));
    await db.enqueue(1);
    const [queue] = await Array.fromAsync(
      client.prefix(`denokv/${name}/`).queues(),
    );
    const job = Promise.withResolvers<void>();
    cleanup.defer(job.resolve);
    // `listenQueue` resolves only when the database closes, so a delivery counts as success.
    const listen = () =>
      new Promise<void>((resolve, reject) => {
        db.listenQueue(() => (resolve(), job.promise)).catch(reject);
      });
    if (isListening) await listen().then(job.resolve);
    return [{ db, listen }, async () => (await queue!.status()).listeners];
  };
}

const DENO_KV_LISTENERS = [
  ...scenarios(denoKvQueue({ isListening: false }), {
    "Kv.listenQueue": ({ listen }) => listen(),
  }),
  ...scenarios(denoKvQueue({ isListening: true }), {
    "Kv.close never fails": ({ db }) => (db.close(), db[Symbol.asyncDispose]()),
  }),
];

/** Keys in both shards of a database, so that one call needs a request for each shard. */
const SHARDS = scenarios(async ({ client, name, cleanup }) => {
  await client.databases.create(name, { shards: 2 });
  cleanup.defer(() => client.databases.delete(name));
  const kv = cleanup.use(await connect(client.endpoints, { database: name }));
  await Promise.all([..."abcdefgh"].map((key) => kv.put(key, "")));
  return [kv, () => keysOf(kv)];
}, {
  "KeyValue.deleteRange in all shards": (kv) => kv.deleteRange({ prefix: "" }),
});

const DECLARED_INDEXES = scenarios(async ({ client, name, cleanup }) => {
  await client.databases.create(name, { shards: 2 });
  cleanup.defer(() => client.databases.delete(name));
  const { tenants } = cleanup.use(
    await connect(client.endpoints, { database: name }),
  );
  await tenants.indexes.create(UNIQUE);
  return [
    tenants,
    async () =>
      (await tenants.indexes.list()).map(({ name, state }) => [name, state]),
  ];
}, {
  "TenantCollections.ready": (tenants) =>
    tenants.collection("a/", undefined, { indexes: { m: {} } }).ready(),
  "Collection.ready": (tenants) =>
    tenants.collection("a/", undefined, { indexes: { r: {} } }).of("ann")
      .ready(),
  "Indexes.drop in all shards": (tenants) => tenants.indexes.drop(UNIQUE),
});

const DENO_KV = scenarios(async ({ client, name }) => {
  const db = new Kv(client, {
    name,
    serializer: defaultSerializer(),
    concurrency: 1,
  });
  await db.set(["a"], 1);
  const keys = client.prefix(`denokv/${name}/`);
  return [
    db,
    async () => [
      await keysOf(keys),
      await Array.fromAsync(keys.queues(), stateOfQueue),
    ],
  ];
}, {
  "Kv.set": (db) => db.set(["a"], 2),
  "Kv.delete": (db) => db.delete(["a"]),
  "Kv.enqueue": (db) => db.enqueue(1),
  "AtomicOperation.commit": (db) => db.atomic().sum(["b"], 1n).commit(),
});

const ADAPTERS = scenarios(async ({ client, kv, name }) => {
  await Promise.all([kv.put("a", "5"), kv.put(":a", "5")]);
  const { DkvSessionStore } = await importSessionStore();
  const options = { client, prefix: `${name}/` };
  return [{
    hits: new DkvRateLimitStore(options),
    sessions: new DkvSessionStore(options),
    keyv: new KeyvDkv(options),
    driver: dkvDriver(options),
    limiter: new RateLimiterDkv({
      storeClient: client,
      prefix: options.prefix,
      points: 9,
      duration: 600,
    }),
  }, () => keysOf(kv)];
}, {
  "DkvRateLimitStore.increment": ({ hits }) => hits.increment("a"),
  "DkvRateLimitStore.decrement": ({ hits }) => hits.decrement("a"),
  "DkvRateLimitStore.resetKey": ({ hits }) => hits.resetKey("a"),
  "DkvRateLimitStore.resetAll": ({ hits }) => hits.resetAll(),
  "DkvSessionStore.set": ({ sessions }) => sessions.set("a", SESSION),
  "DkvSessionStore.touch": ({ sessions }) => sessions.touch("a", SESSION),
  "DkvSessionStore.destroy": ({ sessions }) => sessions.destroy("a"),
  "DkvSessionStore.clear": ({ sessions }) => sessions.clear(),
  "KeyvDkv.set": ({ keyv }) => keyv.set("a", ""),
  "KeyvDkv.deleteMany": ({ keyv }) => keyv.deleteMany(["a", "b"]),
  "KeyvDkv.delete": ({ keyv }) => keyv.delete("a"),
  "KeyvDkv.clear": ({ keyv }) => keyv.clear(),
  "Driver.setItem": ({ driver }) => driver.setItem("a", ""),
  "Driver.removeItem": ({ driver }) => driver.removeItem("a"),
  "Driver.clear": ({ driver }) => driver.clear(),
  "RateLimiterDkv._upsert": ({ limiter }) =>
    limiter._upsert("a", 1, ttlMs, false),
  "RateLimiterDkv._delete": ({ limiter }) => limiter._delete("a"),
});

const USERS = scenarios(async ({ client, name }) => {
  const users = new Users(client);
  await Promise.all([users.add(name), users.addRole(name)]);
  await Promise.all([
    users.grantRole(name, name),
    users.grantPermission(name, "read", { prefix: "a/" }),
  ]);
  return [users, async () => {
    const list = await users.list();
    const own = [...list.users, ...list.roles].filter((one) =>
      one.name.startsWith(name)
    );
    return JSON.stringify(own).replaceAll(name, "");
  }];
}, {
  "Users.add": (users, { name }) => users.add(`${name}2`),
  "Users.add fails with USER_EXISTS": (users, { name }) => users.add(name),
  "Users.addTokenUser": (users, { name }) =>
    users.addTokenUser(`${name}2`, { database: "default" }),
  "Users.delete": (users, { name }) => users.delete(name),
  "Users.grantRole": (users, { name }) => users.grantRole(name, "root"),
  "Users.revokeRole": (users, { name }) => users.revokeRole(name, name),
  "Users.addRole": (users, { name }) => users.addRole(`${name}2`),
  "Users.deleteRole": (users, { name }) => users.deleteRole(name),
  "Users.grantPermission": (users, { name }) =>
    users.grantPermission(name, "write", { prefix: "b/" }),
  "Users.revokePermission": (users, { name }) =>
    users.revokePermission(name, { prefix: "a/" }),
});

/** The login of the user root, whom the cluster must have. */
export const ROOT_LOGIN = { user: "root", password: "secret" };

async function disableAuth({ endpoints }: Client): Promise<void> {
  await using root = await connect(endpoints, ROOT_LOGIN);
  await new Users(root).disableAuth();
}

function authentication({ isEnabled }: { isEnabled: boolean }) {
  return async (
    { client, cleanup }: Stage,
  ): Promise<[Users, () => Promise<unknown>]> => {
    const anonymous = new Users(client);
    const state = () => anonymous.list("root").then(() => "open", codeOf);
    cleanup.defer(async () => {
      if (await state() !== "open") await disableAuth(client);
    });
    if (!isEnabled) return [anonymous, state];
    await anonymous.enableAuth();
    return [
      new Users(cleanup.use(await connect(client.endpoints, ROOT_LOGIN))),
      state,
    ];
  };
}

const PASSWORDS = scenarios(async ({ client, name: user }) => {
  const users = new Users(client);
  await users.add(user, "old");
  // Only a login shows which password a user has.
  return [users, async () => {
    await users.enableAuth();
    const login = await connect(client.endpoints, { user, password: "old" })
      .then((own) => own.close(), codeOf);
    await disableAuth(client);
    return login;
  }];
}, {
  "Users.setPassword": (users, { name }) => users.setPassword(name, "new"),
});

function database({ exists }: { exists: boolean }) {
  return async (
    { client: { databases }, name, cleanup }: Stage,
  ): Promise<[Client["databases"], () => Promise<unknown>]> => {
    if (exists) await databases.create(name, { shards: 1 });
    cleanup.defer(async () => void await databases.delete(name).catch(codeOf));
    return [databases, async () => {
      const list = await databases.list();
      const own = list.databases.find((one) => one.name === name);
      return [
        list.drainingNodes,
        own &&
        [
          own.shards.length,
          own.splittingShard,
          own.quota,
          own.shardsMax,
          own.replicas,
          own.leaderPlace,
        ],
      ];
    }];
  };
}

const DATABASES = [
  ...scenarios(database({ exists: false }), {
    "Databases.create": (all, { name }) => all.create(name),
    "Databases.delete fails with DATABASE_NOT_FOUND": (all, { name }) =>
      all.delete(name),
    "Databases.drain": (all, { cleanup }) => {
      cleanup.defer(() => all.drain("node1", false));
      return all.drain("node1");
    },
  }),
  ...scenarios(database({ exists: true }), {
    "Databases.split": (all, { name }) => all.split(name, { shards: 3 }),
    "Databases.setShardsMax": (all, { name }) => all.setShardsMax(name, 7),
    "Databases.setReplicas": (all, { name }) => all.setReplicas(name, 5),
    "Databases.setQuota": (all, { name }) => all.setQuota(name, { keys: 7 }),
    "Databases.placeLeaders": (all, { name }) =>
      all.placeLeaders(name, "node1"),
    "Databases.delete": (all, { name }) => all.delete(name),
  }),
];

const CLEARING = scenarios(async ({ client, kv, cleanup }) => {
  cleanup.defer(() => new Admin(client).clear());
  await Promise.all([
    kv.put("a", ""),
    kv.queue("q").enqueue(""),
    new LowLevel(kv).grant({ ttlMs }),
    kv.indexes.create(UNIQUE),
  ]);
  return [
    client,
    () =>
      Promise.all([keysOf(kv), stateOfQueue(kv.queue("q")), kv.indexes.list()]),
  ];
}, { "Admin.clear": (client) => new Admin(client).clear() });

const HISTORY = scenarios(async ({ kv }) => {
  const [{ revision }, last] = await Promise.all([
    kv.put("a", ""),
    kv.put("a", ""),
  ]);
  return [
    last.revision,
    () => kv.get("a", { revision }).then(() => "kept", codeOf),
  ];
}, {
  "Admin.compact": (revision, { client }) =>
    new Admin(client).compact(revision),
  "Admin.compactAll": (_, { client }) => new Admin(client).compactAll(),
  "ClusterAdmin.finalizeUpgrade leaves no trace": (_, { client }) =>
    new Admin(client).finalizeUpgrade(),
  "ClusterAdmin.transferLeadership leaves no trace": (_, { client }) =>
    new Admin(client).transferLeadership("node1"),
});

function deletedKeys(length: number) {
  return async ({ kv }: Stage): Promise<[number, () => Promise<unknown>]> => {
    await Promise.all(Array.from({ length }, (_, at) => kv.put(`${at}`, "")));
    return [(await kv.deleteRange({ prefix: "" })).revision!, () => keysOf(kv)];
  };
}

const REVERTS = [
  // One key more than a page has.
  ...scenarios(deletedKeys(101), {
    "History.revert": (revision, { kv }) =>
      new History(kv).revert({
        prefix: "",
        since: revision - 1,
        until: revision,
      }),
  }),
  ...scenarios(deletedKeys(1), {
    "History.undo": (revision, { kv }) =>
      new History(kv).undo({ prefix: "", revision }),
    "Diff.revert": async (revision, { kv }) =>
      (await new History(kv).diff({ prefix: "", since: revision - 1 }))
        .revert(),
  }),
];

/** A member that was added, and is never started. */
const MEMBERS = scenarios(async ({ client, cleanup }) => {
  const admin = new Admin(client);
  const others = async () =>
    (await client.status()).members.filter(({ nodeId }) => nodeId !== "node1");
  await admin.addMember("node2", "127.0.0.1:2");
  cleanup.defer(async () => {
    for (const { nodeId } of await others()) await admin.removeMember(nodeId);
  });
  return [admin, async () => (await others()).map(({ address }) => address)];
}, {
  "ClusterAdmin.addMember": (admin) => admin.addMember("node3", "127.0.0.1:3"),
  "ClusterAdmin.replaceMember": (admin) =>
    admin.replaceMember("node2", "127.0.0.1:3"),
  "ClusterAdmin.removeMember": (admin) => admin.removeMember("node2"),
});

/**
 * Each name begins with the class and the method. Without faults, the call succeeds and changes its
 * state, unless the name ends with `fails with CODE` or `leaves no trace`. A call that
 * `never fails` gives up silently when it is refused, and leaves the rest to the end of a lease.
 */
export const WRITES: readonly (readonly [string, Scenario])[] = [
  // First, because the requests of `clear` depend on what the database contains.
  ...CLEARING,
  ...HISTORY,
  ...REVERTS,
  ...KEYS,
  ...COLLECTIONS,
  ...REVISION_CHECKS,
  ...MIGRATION,
  ...TENANT_MIGRATION,
  ...INDEXES,
  ...QUERY_DELETE,
  ...ERASING,
  ...REOPENING,
  ...LEASES,
  ...LOCKS,
  ...QUEUES,
  ...ONE_MESSAGE,
  ...DEAD_LETTERS,
  ...HANDLERS,
  ...STARTS,
  ...STOPS,
  ...TENANT_QUEUES,
  ...TENANT_DEAD_LETTERS,
  ...DENO_KV,
  ...DENO_KV_LISTENERS,
  ...SHARDS,
  ...DECLARED_INDEXES,
  ...ADAPTERS,
  ...DATABASES,
  ...MEMBERS,
  ...USERS,
  ...PASSWORDS,
  ...scenarios(authentication({ isEnabled: false }), {
    "Users.enableAuth": (users) => users.enableAuth(),
  }),
  ...scenarios(authentication({ isEnabled: true }), {
    "Users.disableAuth": (users) => users.disableAuth(),
  }),
];
