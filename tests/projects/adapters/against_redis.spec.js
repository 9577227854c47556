/** Makes the same random calls through each adapter and through its library's adapter for Redis. */

import { connect } from "@dkv/client";
import { DkvRateLimitStore } from "@dkv/client/express-rate-limit";
import { DkvSessionStore } from "@dkv/client/express-session";
import { KeyvDkv } from "@dkv/client/keyv";
import { RateLimiterDkv } from "@dkv/client/rate-limiter-flexible";
import { dkvDriver } from "@dkv/client/unstorage";
import KeyvRedis5 from "@keyv/redis";
import { Cacheable } from "cacheable";
import { Cacheable as Cacheable2 } from "cacheable2";
import { RedisStore as RedisSessionStore } from "connect-redis";
import { Hono } from "hono";
import { rateLimiter } from "hono-rate-limiter";
import { Redis } from "ioredis";
import Keyv5 from "keyv";
import Keyv6 from "keyv6";
import KeyvRedis6 from "keyv6-redis";
import { RedisStore as RedisRateLimitStore } from "rate-limit-redis";
import { RateLimiterRedis } from "rate-limiter-flexible";
import { createClient } from "redis";
import { createStorage } from "unstorage";
import redisDriver from "unstorage/drivers/redis";
import { describe, expect, onTestFinished, test } from "vitest";

const url = `redis://${process.env.VALKEY}`;
const HOUR_MS = 3_600_000;
const CALLS = 300;
const KEYS = ["a", "b", "a:b", "a/b", "é*"];

/** Times are whole hours, so the duration of the test changes no result. */
const hours = (ms) => ms < 0 ? -1 : Math.round(ms / HOUR_MS);
const sorted = (items) => items.map((one) => JSON.stringify(one)).sort();
const gone = (read) =>
  expect.poll(async () => await read() ?? null, { timeout: 30_000 }).toBe(null);

/** Each call gets a subject, a key and a number from 1 to 3. */
async function compare([ours, theirs], calls) {
  let state = 1;
  const pick = (items) =>
    items[(state = state * 48271 % 2147483647) % items.length];
  for (let at = 0; at < CALLS; at++) {
    const [name, key, n] = [
      pick(Object.keys(calls)),
      pick(KEYS),
      pick([1, 2, 3]),
    ];
    expect(await calls[name](ours, key, n), `${at}: ${name} ${key} ${n}`)
      .toEqual(await calls[name](theirs, key, n));
  }
}

// deno-lint-ignore dkv/function-length -- A list of tests, each of which fits on a screen.
describe.each(["default", "sharded"])("the database %s", (database) => {
  async function open() {
    const client = await connect(undefined, { database });
    const ioredis = new Redis(url);
    const redis = await createClient({ url }).connect();
    await redis.flushAll();
    onTestFinished(() =>
      Promise.all([client.close(), ioredis.quit(), redis.close()])
    );
    return { client, ioredis, redis };
  }

  test("express-session", async () => {
    const { client, redis } = await open();
    const ours = new DkvSessionStore({ client });
    ours.hoursLeft = async (id) => hours(await client.ttl(`sess:${id}`) ?? -1);
    const theirs = new RedisSessionStore({ client: redis });
    theirs.hoursLeft = async (id) => hours(await redis.pTTL(`sess:${id}`));
    const call = (store, name, ...args) =>
      new Promise((resolve, reject) =>
        store[name](
          ...args,
          (error, result) => error ? reject(error) : resolve(result ?? null),
        )
      );
    const startMs = Date.now();
    const session = (n) => ({
      n,
      cookie: { expires: n ? new Date(startMs + n * HOUR_MS) : null },
    });
    await compare([ours, theirs], {
      get: (store, id) => call(store, "get", id),
      set: async (store, id, n) =>
        void await call(store, "set", id, session(n)),
      setWithoutExpiry: async (store, id) =>
        void await call(store, "set", id, session(0)),
      setExpired: async (store, id) =>
        void await call(store, "set", id, session(-1)),
      touch: async (store, id, n) =>
        void await call(store, "touch", id, session(n)),
      destroy: async (store, id) => void await call(store, "destroy", id),
      clear: async (store, _, n) =>
        void (n === 1 && await call(store, "clear")),
      length: (store) => call(store, "length"),
      all: async (store) => sorted(await call(store, "all")),
      hoursLeft: (store, id) => store.hoursLeft(id),
    });
    // On a machine whose clock is ahead, a cookie from another machine seems expired.
    await ours.set("kept", session(1));
    await ours.touch("kept", { cookie: { expires: 1, originalMaxAge: 1000 } });
    expect((await ours.get("kept")).n).toBe(1);
    await ours.set("short", session(1 / 3600));
    await gone(() => ours.get("short"));
  });

  test("express-rate-limit, and Hono's", async () => {
    const { client, redis } = await open();
    const sendCommand = (...args) => redis.sendCommand(args);
    const stores = [
      new DkvRateLimitStore({ client }),
      new RedisRateLimitStore({ sendCommand }),
    ];
    for (const store of stores) await store.init({ windowMs: HOUR_MS });
    const shown = (info) =>
      info?.totalHits
        ? [info.totalHits, hours(info.resetTime - Date.now())]
        : null;
    await compare(stores, {
      increment: async (store, key) => shown(await store.increment(key)),
      get: async (store, key) => shown(await store.get(key)),
      takeBack: async (store, key) =>
        void await store.decrement((await store.increment(key), key)),
      reset: async (store, key, n) =>
        void (n === 1 && await store.resetKey(key)),
    });
    await stores[0].decrement("new");
    await stores[0].increment("new");
    await Promise.all([1, 2].map(() => stores[0].decrement("new")));
    expect((await stores[0].increment("new")).totalHits).toBe(1);

    const store = new DkvRateLimitStore({ client, prefix: "hono:" });
    const app = new Hono().use(
      rateLimiter({
        windowMs: HOUR_MS,
        limit: 20,
        keyGenerator: () => "ann",
        store,
      }),
    )
      .get("/", (context) => context.text("Hello"));
    const responses = await Promise.all(
      Array.from({ length: 50 }, () => app.request("/")),
    );
    expect(responses.filter(({ status }) => status === 200).length).toBe(20);
    expect(responses.filter(({ status }) => status === 429).length).toBe(30);
  });

  test.each([0, 3600])(
    "rate-limiter-flexible with the duration %d",
    async (duration) => {
      const { client, ioredis } = await open();
      const options = {
        points: 5,
        duration,
        blockDuration: 2 * duration,
        keyPrefix: `d${duration}`,
      };
      const ours = new RateLimiterDkv({ storeClient: client, ...options });
      const shown = (result) =>
        result &&
        { ...result.toJSON(), msBeforeNext: hours(result.msBeforeNext) };
      const outcome = (promise) =>
        promise.then(shown, (result) => ({ refused: shown(result) }));
      await compare([
        ours,
        new RateLimiterRedis({ storeClient: ioredis, ...options }),
      ], {
        consume: (limiter, key, n) => outcome(limiter.consume(key, n)),
        penalty: (limiter, key, n) => outcome(limiter.penalty(key, n)),
        reward: (limiter, key, n) => outcome(limiter.reward(key, n)),
        set: (limiter, key, n) => outcome(limiter.set(key, n, n * duration)),
        block: (limiter, key, n) => outcome(limiter.block(key, n * duration)),
        get: (limiter, key) => outcome(limiter.get(key)),
        delete: (limiter, key) => limiter.delete(key),
      });
      await ours.consume("short", 1, { customDuration: 1 });
      await gone(() => ours.get("short"));
    },
  );

  test.each([
    [5, Keyv5, KeyvRedis5],
    [6, Keyv6, KeyvRedis6],
  ])("keyv %d", async (version, Keyv, KeyvRedis) => {
    const { client } = await open();
    const prefix = `keyv${version}:`;
    const ours = new Keyv({
      store: new KeyvDkv({ client, prefix }),
      namespace: "n",
    });
    const other = new Keyv({
      store: new KeyvDkv({ client, prefix }),
      namespace: "n:a",
    });
    const theirs = new Keyv({ store: new KeyvRedis(url), namespace: "n" });
    onTestFinished(() => theirs.disconnect());
    await other.set("b", "stays");
    await compare([ours, theirs], {
      set: (keyv, key, n) => keyv.set(key, { n, bytes: Buffer.of(n) }),
      setFor: (keyv, key, n) => keyv.set(key, n, n * HOUR_MS),
      setMany: async (keyv, key, n) =>
        void await keyv.setMany([
          { key, value: n },
          { key: "c", value: n, ttl: HOUR_MS },
        ]),
      get: (keyv, key) => keyv.get(key),
      getMany: (keyv) => keyv.getMany(KEYS),
      has: (keyv, key) => keyv.has(key),
      hasMany: (keyv) => keyv.hasMany(KEYS),
      delete: (keyv, key) => keyv.delete(key),
      // With a store for keyv 5, keyv 6 only knows whether any of the keys existed.
      deleteMany: async (keyv, key) =>
        [await keyv.deleteMany([key, "c"])].flat().includes(true),
      clear: async (keyv, _, n) => void (n === 1 && await keyv.clear()),
      iterate: async (keyv) => {
        const entries = [];
        for await (const entry of keyv.iterator()) entries.push(entry);
        return sorted(entries);
      },
    });
    expect(await other.get("b")).toBe("stays");
    await Promise.all([ours.clear(), other.clear()]);
    await ours.set("long", 1, HOUR_MS);
    const { entries } = await client.page({ prefix });
    expect(entries.map(({ expiresAtMs }) => hours(expiresAtMs - Date.now())))
      .toEqual([1]);
    await ours.set("short", 1, 500);
    await gone(async () =>
      await client.count({ prefix }) === 1 ? null : "more"
    );
  });

  test.each([[2, Cacheable2], [4, Cacheable]])(
    "cacheable %i",
    async (_, Cache) => {
      const { client } = await open();
      const prefix = "cacheable:";
      // Each cache has a first tier in its own memory, like the caches of two programs.
      const program = () =>
        new Cache({ secondary: new KeyvDkv({ client, prefix }) });
      expect(await program().set("page", "Home", HOUR_MS)).toBe(true);
      expect(await program().get("page")).toBe("Home");
      const { entries } = await client.page({ prefix });
      expect(entries.map(({ expiresAtMs }) => hours(expiresAtMs - Date.now())))
        .toEqual([1]);
      await program().delete("page");
      expect(await program().get("page")).toBe(undefined);
    },
  );

  test("unstorage", async () => {
    const { client } = await open();
    const [ours, theirs] = [
      dkvDriver({ client }),
      redisDriver({ url, base: "u" }),
    ]
      .map((driver) => createStorage({ driver }));
    onTestFinished(() => Promise.all([ours.dispose(), theirs.dispose()]));
    await compare([ours, theirs], {
      set: (storage, key, n) =>
        storage.setItem(key, [null, "123", { n }][n - 1]),
      setRaw: (storage, key, n) =>
        storage.setItemRaw(key, Uint8Array.of(255, n)),
      setMany: async (storage, key, n) =>
        void await storage.setItems(
          [{ key, value: n }, { key: "c", value: n }],
          { ttl: 3600 },
        ),
      setMeta: (storage, key, n) => storage.setMeta(key, { n }),
      get: (storage, key) => storage.getItem(key),
      getRaw: (storage, key) => storage.getItemRaw(key),
      getMany: (storage) => storage.getItems(KEYS),
      getMeta: async (storage, key) => (await storage.getMeta(key)).n,
      has: (storage, key) => storage.hasItem(key),
      remove: (storage, key) => storage.removeItem(key),
      keys: async (storage, _, n) =>
        sorted(await storage.getKeys(n === 1 ? "a" : undefined)),
      clear: async (storage, _, n) => void (n === 1 && await storage.clear()),
    });
    const events = [];
    await ours.watch((...event) => events.push(event.join(" ")));
    await ours.setItem("short", 1, { ttl: 0.5 });
    await expect.poll(() => events, { timeout: 30_000 }).toEqual([
      "update short",
      "remove short",
    ]);
  });
});
