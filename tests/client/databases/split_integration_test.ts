/** What a program does with the client goes on while the shards of its database split. */

import { assert, assertEquals, assertGreater } from "@std/assert";
import { Admin } from "../../../client/admin.ts";
import { type Client, connect } from "../../../client/client.ts";
import { History } from "../../../client/history.ts";
import { LowLevel } from "../../../client/low_level.ts";
import {
  layoutOf,
  ownerOf,
  planCuts,
} from "../../../proto/formats/shard_layout.ts";
import {
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../../harness/cluster.ts";
import {
  clientSteps,
  create,
  keysOf,
  passedMoment,
  rejectsWith,
  untilCandidates,
} from "../helpers.ts";

const timeoutMs = 60_000;
const USERS = ["ann", "bob", "cat", "dan", "eve", "fay", "gus", "hal"];
const KEYS = USERS.map((user) => `${user}/key`);
const HALVES = layoutOf(2, planCuts(layoutOf(1, []), 2));
/** A user whose keys stay in shard 0 when it splits in two, and a user whose keys leave it. */
const [STAYS, LEAVES] = [0, 1].map((shard) =>
  USERS.find((user) => ownerOf(user, HALVES) === shard)!
) as [string, string];
const INDEX = { prefix: `${LEAVES}/people/`, name: "age" };

clientSteps(
  "split",
  {
    async "calls that aren't awaited are applied once, in order"(
      admin,
      cluster,
    ) {
      await using events = await create(cluster, "order", { shards: 1 });
      await using web = await connectTo(cluster, "order", { usesFetch: true });
      const split = admin.databases.split("order", { shards: 3 });
      await Promise.all(USERS.flatMap((user) => [
        callInOrder(events.prefix(`${user}/socket/`), split),
        callInOrder(web.prefix(`${user}/fetch/`), split),
      ]));
    },

    async "clients that have missed splits reach all keys"(admin, cluster) {
      await using events = await create(cluster, "missed", { shards: 1 });
      await Promise.all(KEYS.map((key) => events.put(key, key)));
      await Promise.all(USERS.map((user) => jobsOf(events, user).enqueue("")));
      await events.indexes.create(INDEX);
      await using clients = new AsyncDisposableStack();
      const early = async () => clients.use(await connectTo(cluster, "missed"));
      const lazy = async (shards: number) =>
        clients.use(await connectTo(cluster, "missed", { shards }));
      // The last client has the right number of shards, but doesn't know that they come from
      // splits.
      const kinds = [early, () => lazy(1), () => lazy(4)];
      const runs = await Promise.all(
        kinds.flatMap((open) =>
          FIRST_CALLS.map(async (call) => call.bind(null, await open()))
        ),
      );
      const [deleter, closer] = [await early(), await early()];
      const lazyDeleter = await lazy(4);
      await admin.databases.split("missed", { shards: 4 });

      await Promise.all(runs.map((run) => run()));
      const range = { start: "a", end: "e" };
      assertEquals((await deleter.deleteRange({ range })).deleted, 4);
      assertEquals((await lazyDeleter.deleteRange({ prefix: "" })).deleted, 4);
      const puts = KEYS.map((key) => closer.put(key, "last"));
      await closer.close();
      await Promise.all(puts);
      assertEquals(await keysOf(events, {}), KEYS);
    },

    async "a write whose response is lost before a split isn't repeated"(
      admin,
      cluster,
    ) {
      await using events = await create(cluster, "lost", { shards: 1 });
      let split: Promise<void> | undefined;
      await using proxy = proxyOf(cluster, async (method, forward) => {
        const response = await forward();
        if (method !== "Pipeline" || split !== undefined) return response;
        await response.bytes();
        await (split = admin.databases.split("lost", { shards: 2 }));
        return new Response("", { status: 502 });
      });
      await using web = await connectTo(proxy, "lost", { usesFetch: true });
      assertEquals(await web.increment(LEAVES), 1);
      assertEquals(await web.increment(LEAVES), 2);
      assertEquals((await events.get(LEAVES))?.text(), "2");
    },

    async "calls that wait for the new shards time out and can be aborted"(
      admin,
      cluster,
    ) {
      await using events = await create(cluster, "held", { shards: 1 });
      const asked = Promise.withResolvers<void>();
      const mayAnswer = Promise.withResolvers<void>();
      let hidesLayout = false;
      await using proxy = proxyOf(
        cluster,
        async (method, forward, database) => {
          if (hidesLayout && method === "Status" && database === "held") {
            asked.resolve();
            await mayAnswer.promise;
          }
          return await forward();
        },
      );
      await using web = await connectTo(proxy, "held", { usesFetch: true });
      await admin.databases.split("held", { shards: 2 });
      hidesLayout = true;
      const aborter = new AbortController();
      const aborted = web.increment(LEAVES, {
        by: 100,
        signal: aborter.signal,
      });
      const patient = web.increment(LEAVES);
      await asked.promise;
      aborter.abort("no more");
      assertEquals(await aborted.catch((reason) => reason), "no more");
      const hasty = web.increment(LEAVES, { by: 10, timeoutMs: 50 });
      await rejectsWith("DEADLINE_EXCEEDED", hasty);
      mayAnswer.resolve();
      assertEquals(await patient, 1);
      assertEquals((await events.get(LEAVES))?.text(), "1");
    },

    async "a program undoes a delete while its shard splits"(admin, cluster) {
      await using events = await create(cluster, "undo", { shards: 1 });
      await using outdated = await connectTo(cluster, "undo");
      const notes = (kv: Client) => kv.tenants.of(LEAVES).collection("note/");
      let split: Promise<void> | undefined;
      await using proxy = proxyOf(cluster, async (method, forward) => {
        if (method === "Undo") {
          await (split ??= admin.databases.split("undo", { shards: 2 }));
        }
        return await forward();
      });
      await using web = await connectTo(proxy, "undo", { usesFetch: true });
      await notes(events).put("7", { text: "Call Ann" });
      // The second client missed the split, and gets a revision of the new shard.
      for (const kv of [web, outdated]) {
        const revision = (await notes(events).delete("7")).revision!;
        const { reverted } = await new History(notes(kv)).undo({
          key: "7",
          revision,
        });
        assertEquals(
          [reverted, await notes(events).get("7")],
          [1, {
            text: "Call Ann",
          }],
        );
      }
      assertEquals((await events.status()).shards, 2);
    },

    async "a revert, a diff and a tree keep their progress"(admin, cluster) {
      await using events = await create(cluster, "walk", { shards: 1 });
      const keys = Array.from({ length: 450 }, (_, at) => `${1000 + at}`);
      await Promise.all(keys.map((key) => events.put(key, "")));
      const since = await passedMoment(events);
      await events.deleteRange({ prefix: "" });
      // One more shard appears before the second page of each method.
      const calls: Record<string, number> = { Diff: 0, Revert: 0, Browse: 0 };
      let shards = 1;
      await using proxy = proxyOf(cluster, async (method, forward) => {
        if (method in calls && ++calls[method]! === 2) {
          await admin.databases.split("walk", { shards: ++shards });
        }
        return await forward();
      });
      await using web = await connectTo(proxy, "walk", { usesFetch: true });
      const diff = await new History(web).diff({ prefix: "", since });
      assertEquals(
        (await Array.fromAsync(diff.list(), ({ key }) => key)).sort(),
        keys,
      );
      const { reverted, conflicts } = await diff.revert();
      assertEquals([reverted, conflicts], [keys.length, 0]);
      const pages = await Array.fromAsync(
        new Admin(web).browse(),
        ({ nodes }) => nodes,
      );
      assertEquals(
        pages.flat().map(({ key }) => new TextDecoder().decode(key)),
        keys,
      );
      assertEquals(shards, 4);
    },

    async "a list in progress keeps its revision"(admin, cluster) {
      await using events = await create(cluster, "list", { shards: 1 });
      const keys = Array.from({ length: 1500 }, (_, at) => `${1000 + at}`);
      await Promise.all(keys.map((key) => events.put(key, "")));
      const entries = events.list();
      await entries.next();
      await admin.databases.split("list", { shards: 2 });
      await events.deleteRange({ prefix: "" });
      const rest = await Array.fromAsync(entries, ({ key }) => key);
      assertEquals(rest, keys.slice(1));
    },

    async "leases, locks and listeners go on"(admin, cluster) {
      await using events = await create(cluster, "holders", { shards: 1 });
      await using shard = await connectTo(cluster, "holders#0");
      const checks = await Promise.all([STAYS, LEAVES].flatMap((user) => [
        holdLease(events, user),
        waitForLock(events, user, shard),
        runJob(events, user),
      ]));
      await admin.databases.split("holders", { shards: 2 });
      await Promise.all(checks.map((check) => check()));
      await new Admin(events).clear();
      assertEquals(await events.count(), 0);
    },

    async "caches and mirrors show each own write"(admin, cluster) {
      await using events = await create(cluster, "copies", { shards: 1 });
      await using other = await connectTo(cluster, "copies");
      await Promise.all(KEYS.map((key) => events.put(key, "0")));
      using mirror = await events.mirror("", { staleMsMax: timeoutMs });
      using part = await events.mirror(`${LEAVES}/`);
      using cache = events.cache("", { staleMsMax: timeoutMs });
      await events.put(`${LEAVES}/still`, "");
      const still = mirror.get(`${LEAVES}/still`);
      const split = admin.databases.split("copies", { shards: 3 });
      await Promise.all(KEYS.map((key) =>
        repeatAcross(split, async () => {
          const count = String(await events.increment(key));
          assertEquals(mirror.get(key)?.text(), count);
          assertEquals((await cache.get(key))?.text(), count);
          assertEquals(mirror.list().length, KEYS.length + 1);
        })
      ));
      assert(
        mirror.get(`${LEAVES}/still`) === still,
        "the mirror was reloaded",
      );
      await other.deleteRange({ prefix: "" });
      await eventually("the deletes in all copies", async () => {
        const cached = await Promise.all(KEYS.map((key) => cache.get(key)));
        return mirror.list().length + part.list().length === 0 &&
          cached.every((entry) => entry === null);
      });
    },
  },
  { ...ONE_NODE, settings: { tickMs: 10 } },
);

/** Calls that each are the first call of a client after the splits. */
const FIRST_CALLS: readonly ((kv: Client) => Promise<void>)[] = [
  async (kv) => assertEquals(await keysOf(kv, {}), KEYS),
  async (kv) => {
    const keys = await keysOf(kv, { reverse: true, limit: 5 });
    assertEquals(keys, KEYS.toReversed().slice(0, 5));
  },
  async (kv) => assertEquals(await kv.count(), KEYS.length),
  async (kv) => assertEquals(await kv.count({ prefix: `${LEAVES}/` }), 1),
  async (kv) => {
    const entries = await Promise.all(KEYS.map((key) => kv.get(key)));
    assertEquals(entries.map((entry) => entry?.text()), KEYS);
  },
  async (kv) => {
    assertEquals((await Array.fromAsync(kv.queues())).length, USERS.length);
  },
  async (kv) => assertEquals((await kv.indexes.list()).length, 1),
  async (kv) => assertEquals(await new LowLevel(kv).indexes.count(INDEX), 0),
  async (kv) => {
    assertEquals((await jobsOf(kv, LEAVES).status()).ready, 1);
  },
  async (kv) => {
    using mirror = await kv.mirror("");
    assertEquals(mirror.list().map(({ key }) => key), KEYS);
  },
];

function jobsOf(kv: Client, user: string) {
  return kv.prefix(`${user}/`).queue("jobs");
}

/** With `shards`, the client is lazy. */
function connectTo(
  { addresses }: Pick<TestCluster, "addresses">,
  database: string,
  { usesFetch = false, shards = 0 } = {},
): Promise<Client> {
  return connect(
    addresses.map((address) => usesFetch ? `http://${address}` : address),
    { database, timeoutMs, ...shards > 0 && { lazy: true, shards } },
  );
}

/** A proxy for `fetch`, at which `respond` answers each call. `forward` passes it to the node. */
function proxyOf(
  { addresses: [node] }: TestCluster,
  respond: (
    method: string,
    forward: () => Promise<Response>,
    database: string | null,
  ) => Promise<Response>,
): Pick<TestCluster, "addresses"> & AsyncDisposable {
  const options = { hostname: "127.0.0.1", port: 0, onListen() {} };
  const server = Deno.serve(options, async (request) => {
    const { pathname } = new URL(request.url);
    const { method, headers } = request;
    const body = await request.bytes();
    return await respond(
      pathname.split("/").at(-1)!,
      () => fetch(`http://${node}${pathname}`, { method, headers, body }),
      headers.get("dkv-database"),
    );
  });
  return {
    addresses: [`127.0.0.1:${server.addr.port}`],
    [Symbol.asyncDispose]: () => server.shutdown(),
  };
}

/** Runs a step again and again until a split is over, and then once more. */
async function repeatAcross(
  split: Promise<void>,
  step: () => Promise<unknown>,
): Promise<void> {
  let isOver = false;
  const repeat = async () => {
    while (!isOver) await step();
    await step();
  };
  await Promise.all([repeat(), split.finally(() => isOver = true)]);
}

/** Always has increments and reads of one key under way, and checks the result of each. */
async function callInOrder(
  kv: Pick<Client, "increment" | "get">,
  split: Promise<void>,
): Promise<void> {
  let issued = 0;
  const call = async () => {
    const expected = ++issued;
    // The client must not need the program's buffer again when it sends a call elsewhere.
    const key = new TextEncoder().encode("count");
    const calls = Promise.all([kv.increment(key), kv.get(key)]);
    key.fill(0);
    const [count, entry] = await calls;
    assertEquals([count, entry?.text()], [expected, `${expected}`]);
  };
  await Promise.all(
    Array.from({ length: 8 }, () => repeatAcross(split, call)),
  );
}

/** The functions below begin something before a split, and return the check for afterwards. */
type Check = () => Promise<void>;

async function holdLease(events: Client, user: string): Promise<Check> {
  const kv = events.prefix(`${user}/`);
  const other = events.prefix(`${user === STAYS ? LEAVES : STAYS}/`);
  const { lease } = await new LowLevel(kv).grant({ ttlMs: timeoutMs });
  const { lease: unused } = await new LowLevel(kv).grant({ ttlMs: timeoutMs });
  await kv.put("leased", "", { lease });
  return async () => {
    await new LowLevel(kv).keepAlive(lease);
    await rejectsWith("LEASE_NOT_FOUND", new LowLevel(other).keepAlive(unused));
    assertEquals(
      (await new LowLevel(kv).timeToLive(lease, { withKeys: true })).keys
        .length,
      1,
    );
    await new LowLevel(kv).revoke(lease);
    assertEquals(await kv.get("leased"), null);
    await rejectsWith("LEASE_NOT_FOUND", new LowLevel(kv).keepAlive(lease));
  };
}

/** `shard` is connected to the only shard, where it can list the candidates. */
async function waitForLock(
  kv: Client,
  user: string,
  shard: Client,
): Promise<Check> {
  const name = `${user}/lock`;
  const first = await kv.lock(name, { ttlMs: timeoutMs });
  const waiting = kv.lock(name, { ttlMs: timeoutMs });
  await untilCandidates(shard, name, 2);
  const { revision } = await kv.put(`${user}/mark`, "");
  return async () => {
    assert((await kv.atomic().guard(first.guard).commit()).ok);
    assertEquals(first.signal.reason, undefined);
    await first.release();
    await using second = await waiting;
    assertGreater(second.token, first.token);
    assertGreater(revision, second.token, "the waiter has kept its place");
  };
}

async function runJob(kv: Client, user: string): Promise<Check> {
  const queue = jobsOf(kv, user);
  await queue.configure({ keep: { ageMs: timeoutMs, bytes: 10_000 } });
  const runs: string[] = [];
  const errors: unknown[] = [];
  const mayEnd = Promise.withResolvers<void>();
  const listener = await queue.listen(async (message) => {
    runs.push(message.text());
    await mayEnd.promise;
  }, { onError: (error) => errors.push(error) });
  const result = queue.result(await queue.enqueue("before"));
  await eventually("the first job", () => runs.length > 0);
  return async () => {
    mayEnd.resolve();
    assertEquals((await result).state, "completed");
    await queue.result(await queue.enqueue("after"));
    await listener.stop();
    assertEquals([runs, errors], [["before", "after"], []]);
  };
}
