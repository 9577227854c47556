/**
 * How to create and to observe each kind of state in the table of `docs/reference/state.md`.
 *
 * @module
 */

import {
  type Client,
  DkvError,
  type Key,
  type MessageOptions,
  type QueueMessage,
} from "../../../client/client.ts";
import { openKv } from "../../../client/denokv/kv.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { Users } from "../../../client/users.ts";
import { encodeKey } from "../../../proto/formats/denokv_key.ts";
import { eventually, type TestCluster } from "../../harness/cluster.ts";
import { bytes } from "../../harness/load.ts";

/** Where some state is. */
export interface Place {
  readonly cluster: TestCluster;
  readonly database: string;
  /** In a database that was created with one shard: that shard's name before any split. */
  readonly shard?: string;
  /** A client of `database`. */
  readonly kv: Client;
  /** The name of the state in its database, such as a key or the name of a queue. */
  readonly name: string;
}

export interface Kind {
  /** The number of shards of the database. Default: none. */
  readonly shards?: number;
  /** True if only a database without shards can have this state. */
  readonly needsNoShards?: boolean;
  /** Writes other state that this kind needs, and that doesn't count as this kind. */
  prepare?(place: Place): Promise<unknown>;
  /** Creates the state. Whatever must keep running for it, such as a listener, goes to `stack`. */
  create(place: Place, stack: AsyncDisposableStack): Promise<unknown>;
  /** Describes the state as a program sees it. Equal state has an equal description. */
  observe(place: Place): Promise<unknown>;
  /** The key that a rename of the state would name. Default: the name. */
  keyOf?(place: Place): Key;
  /** What a command prints if it leaves this state out. */
  readonly notice?: RegExp;
}

const HOUR_MS = 3_600_000;
const BY_EMAIL = { prefix: "user/", name: "email", unique: true };

/** A kind of message. `create` must leave a message with the id `job` in that state. */
function messages(state: string, create: Kind["create"]): Kind {
  return {
    async create(place, stack) {
      await create(place, stack);
      const queue = place.kv.queue(place.name);
      await eventually(
        `a message that is ${state}`,
        async () => (await queue.get("job"))?.state === state,
      );
    },
    observe: async ({ kv, name }) =>
      describeMessage(await kv.queue(name).get("job")),
    keyOf: ({ name }) => `queue:${name}/`,
    notice: new RegExp(`1 queue with \\d messages? \\(.*1 ${state}\\)`),
  };
}

function describeMessage(message: QueueMessage | null) {
  if (message === null) return null;
  const {
    state,
    value,
    attempt,
    priority,
    orderingKey: key,
    dueAtMs,
    lastError,
  } = message;
  return {
    state,
    value: [...value],
    attempt,
    priority,
    key,
    dueAtMs,
    lastError,
  };
}

function enqueue({ kv, name }: Place, options: MessageOptions = {}) {
  return kv.queue(name).enqueue("work", { id: "job", priority: 3, ...options });
}

/** Enqueues a message, and lets a listener handle it once. */
async function handleOnce(
  place: Place,
  { options, handler }: { options: MessageOptions; handler: () => void },
) {
  await enqueue(place, options);
  const called = Promise.withResolvers<void>();
  await using _ = await place.kv.queue(place.name).listen(() => {
    called.resolve();
    handler();
  }, { onError() {} });
  await called.promise;
}

function denoKvKey({ database, name }: Place): Uint8Array {
  return Uint8Array.of(...bytes(`denokv/${database}/`), ...encodeKey([name]));
}

function openDenoKv({ cluster, database }: Place) {
  return openKv(cluster.addresses, { database, timeoutMs: 30_000 });
}

async function settingsOf({ kv, database }: Place) {
  const { databases } = await kv.databases.list();
  return databases.find(({ name }) => name === database)!;
}

/**
 * Sends the same write each time, with the same write id. While the database has the session, the
 * result has the revision of the first time.
 */
async function repeatWrite(
  { cluster, database, shard = database }: Place,
): Promise<unknown> {
  const writeId = { client: bytes("the same client"), sequence: 1 };
  const response = await cluster.call<{ revision: number }>(
    "node1",
    "KeyValue.Transact",
    {
      writeId,
      then: [{ delete: { range: { start: bytes("x/"), end: bytes("x0") } } }],
    },
    { database: shard, timeoutMs: 30_000 },
  );
  return response.revision;
}

/** The result of a call, or the code of its error. */
function orCode<Result>(call: Promise<Result>): Promise<Result | string> {
  return call.catch((error) => {
    if (error instanceof DkvError) return error.code;
    throw error;
  });
}

/** By the first cell of their row in the table. */
export const KINDS: Readonly<Record<string, Kind>> = {
  "Keys": {
    create: ({ kv, name }) => kv.put(name, Uint8Array.of(0, 255)),
    observe: async ({ kv, name }) => [...(await kv.get(name))?.value ?? []],
  },

  "Keys with a TTL": {
    async create({ kv, name }) {
      await kv.put(name, "value", { ttlMs: HOUR_MS });
      await kv.expire(name, 2 * HOUR_MS);
    },
    async observe({ kv, name }) {
      const entry = await kv.get(name);
      return [entry?.text(), entry?.expiresAtMs];
    },
  },

  "Leases with their keys": {
    async create({ kv, name }, stack) {
      const lease = stack.use(
        await kv.prefix(`${name}/`).lease({ ttlMs: HOUR_MS }),
      );
      await kv.put(name, "value", { lease: lease.id });
    },
    async observe({ kv, name }) {
      const entry = await kv.get(name);
      const renewed = entry &&
        await orCode(
          new LowLevel(kv.prefix(`${name}/`)).keepAlive(entry.lease),
        );
      return [entry?.text(), entry?.lease, renewed];
    },
    notice: /1 lease, whose keys|1 left alone because of a lease/,
  },

  "Deno KV entries that expire": {
    needsNoShards: true,
    async create(place) {
      await using denoKv = await openDenoKv(place);
      await denoKv.set([place.name], new Date(7), { expireIn: HOUR_MS });
    },
    async observe(place) {
      await using denoKv = await openDenoKv(place);
      const { value } = await denoKv.get([place.name]);
      return [value, (await place.kv.get(denoKvKey(place)))?.expiresAtMs];
    },
    keyOf: denoKvKey,
  },

  "Indexes": {
    create: ({ kv }) => kv.indexes.create(BY_EMAIL),
    observe: ({ kv }) => kv.indexes.list(),
    notice: /1 index \(email of user\/\)/,
  },

  "Index entries": {
    async prepare({ kv, name }) {
      await kv.indexes.create(BY_EMAIL);
      await kv.put(`user/${name}`, "{}");
    },
    create: ({ kv, name }) => kv.put(`user/${name}`, '{"email":"a@b.c"}'),
    async observe({ kv, name }) {
      // An import brings no index, so create it as a program would. An existing index stays as it
      // is.
      await kv.indexes.create(BY_EMAIL);
      const records = new LowLevel(kv).indexes.query(BY_EMAIL, {
        equals: ["a@b.c"],
      });
      return await Array.fromAsync(
        records,
        ({ key }) => key === `user/${name}`,
      );
    },
    keyOf: ({ name }) => `user/${name}`,
  },

  "Ready messages": messages("ready", (place) => enqueue(place)),

  "Blocked messages": messages("blocked", async (place) => {
    await enqueue(place, { id: "earlier", orderingKey: "ann" });
    await enqueue(place, { orderingKey: "ann" });
  }),

  "Delayed messages": messages(
    "delayed",
    (place) => enqueue(place, { delayMs: HOUR_MS }),
  ),

  "Running messages": {
    ...messages("running", async (place, stack) => {
      await enqueue(place);
      const ended = Promise.withResolvers<void>();
      const queue = place.kv.queue(place.name);
      stack.use(
        await queue.listen(() => ended.promise, { leaseTtlMs: HOUR_MS }),
      );
      stack.defer(ended.resolve);
    }),
    // A restore makes a running message ready, because its listener stays with the old database.
    async observe({ kv, name }) {
      const message = await kv.queue(name).get("job");
      const isDue = message?.state === "running" || message?.state === "ready";
      return [isDue, message?.text(), message?.priority];
    },
  },

  "Dead letters": messages("dead", (place) =>
    handleOnce(place, {
      options: { backoffMs: [] },
      handler() {
        throw new Error("The job has failed");
      },
    })),

  "Messages of Deno KV": {
    needsNoShards: true,
    async create(place) {
      await using denoKv = await openDenoKv(place);
      await denoKv.enqueue("work");
    },
    async observe({ kv, database }) {
      const queue = kv.prefix(`denokv/${database}/`).prefix(Uint8Array.of(255))
        .queue("denokv");
      return await Array.fromAsync(queue.messages("ready"), ({ id }) => id);
    },
    notice: /1 queue with 1 message \(1 ready\)/,
  },

  "Kept ids": {
    create: (place) =>
      handleOnce(place, { options: { keepIdMs: HOUR_MS }, handler() {} }),
    async observe(place) {
      await enqueue(place);
      const queue = place.kv.queue(place.name);
      // A cancel would also free the kept id.
      return {
        duplicates: await queue.get("job") && await queue.cancel("job"),
      };
    },
    keyOf: ({ name }) => `queue:${name}/`,
    notice: /1 queue with .* kept ids/,
  },

  "Completed messages": {
    async create({ kv, name }) {
      const queue = kv.queue(name);
      await queue.configure({ keep: { ageMs: HOUR_MS, bytes: 1_000_000 } });
      await queue.enqueue("work", { id: "job" });
      await using _ = await queue.listen((_job, { complete }) =>
        complete("done")
      );
      await queue.result("job");
    },
    async observe({ kv, name }) {
      const message = await kv.queue(name).get("job");
      return [describeMessage(message), message?.result];
    },
    keyOf: ({ name }) => `queue:${name}/`,
    notice: /1 queue with .* 1 completed message/,
  },

  "Settings of queues": {
    async create({ kv, name }) {
      const queue = kv.queue(name);
      const rateLimit = { count: 5, perMs: 1000 };
      await queue.configure({ rateLimit, defaults: { priority: 2 } });
      await queue.pause();
    },
    observe: ({ kv, name }) => kv.queue(name).settings(),
    keyOf: ({ name }) => `queue:${name}/`,
    notice: /1 queue with .* the settings of 1 queue/,
  },

  "Schedules": {
    create: ({ kv, name }) =>
      kv.queue(name).schedule("daily", "work", { everyMs: 24 * 365 * HOUR_MS }),
    observe: ({ kv, name }) => kv.queue(name).schedules(),
    keyOf: ({ name }) => `queue:${name}/`,
    notice: /1 queue with .* 1 schedule/,
  },

  "Locks": {
    create: async ({ kv, name }, stack) =>
      stack.use(await kv.lock(name, { ttlMs: HOUR_MS })),
    async observe({ kv, name }) {
      await using lock = await kv.tryLock(name);
      return { isHeld: lock === null };
    },
    notice: /1 lock or election/,
  },

  "Elections": {
    create: async ({ kv, name }, stack) =>
      stack.use(await kv.election(name).campaign("ann", { ttlMs: HOUR_MS })),
    observe: async ({ kv, name }) => (await kv.election(name).leader())?.text(),
    notice: /1 lock or election/,
  },

  "Closed names": {
    create: ({ kv, name }) => kv.tenants.erase(name),
    observe: ({ kv, name }) =>
      kv.tenants.of(name).rename("missing", "other").catch(({ code }) => code),
  },

  "Users and roles": {
    async create({ kv }) {
      const users = new Users(kv);
      await users.add("ann", "correct horse battery staple");
      await users.addRole("reader");
      await users.grantPermission("reader", "read", { prefix: "ann/" });
      await users.grantRole("ann", "reader");
    },
    observe: ({ kv }) => new Users(kv).list(),
    notice: /1 user and 1 role/,
  },

  "Shards": {
    shards: 2,
    prepare: ({ kv }) =>
      Promise.all(["a/1", "b/1"].map((key) => kv.put(key, ""))),
    create: () => Promise.resolve(),
    observe: async (place) => (await settingsOf(place)).shards.length,
    notice: /2 shards/,
  },

  "Quotas": {
    create: ({ kv, database }) =>
      kv.databases.setQuota(database, { bytes: 2 ** 30, keys: 1000 }),
    observe: async (place) => (await settingsOf(place)).quota,
    notice: /its quota/,
  },

  "Sessions": {
    async create(place) {
      await place.kv.put("passing", "");
      await repeatWrite(place);
      await place.kv.delete("passing");
    },
    observe: repeatWrite,
  },

  "History": {
    // The first write of a database gets the revision 2.
    prepare: ({ kv, name }) => kv.put(name, "old"),
    create: ({ kv, name }) => kv.put(name, "new"),
    observe: ({ kv, name }) =>
      orCode(kv.get(name, { revision: 2 }).then((entry) => entry?.text())),
  },
};
