/** Caches and mirrors, on one real node. */

import {
  assert,
  assertEquals,
  assertLessOrEqual,
  assertRejects,
  assertThrows,
} from "@std/assert";
import { setImmediate } from "node:timers/promises";
import { Admin } from "../../../client/admin.ts";
import {
  type Cache,
  connect,
  type Mirror,
  unchecked,
} from "../../../client/client.ts";
import { toRange } from "../../../client/calls/keys.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { Users } from "../../../client/users.ts";
import { HISTORY_METHODS } from "../../../proto/generated/kvstore_client.ts";
import { eventually } from "../../harness/cluster.ts";
import { Proxy } from "../../harness/proxy.ts";
import { rawCalls } from "../../harness/raw_calls.ts";
import { clientSteps, create, inEachKind, rejectsWith } from "../helpers.ts";

/** Too long for a regular confirmation to hide a missing one. */
const PATIENT = { staleMsMax: 600_000 };

const SLOW_SCHEMA = {
  "~standard": { validate: (value: unknown) => setImmediate({ value }) },
};

function cached(cache: Cache, key: string) {
  return eventually(`${key} is cached`, async () => {
    const { hits } = cache;
    await cache.get(key);
    return cache.hits > hits;
  });
}

/** Counts the bytes that a proxy passes from the node to its clients. */
function countReceived(proxy: Proxy): { bytes: number } {
  const received = { bytes: 0 };
  proxy.before("back", ({ length }) => {
    received.bytes += length;
    return Promise.resolve();
  });
  return received;
}

/** Sets this program's wall clock ahead, which is all that it sees of a suspension. */
function jumpAhead(ms: number): Disposable {
  const { now } = Date;
  Date.now = () => now() + ms;
  return { [Symbol.dispose]: () => void (Date.now = now) };
}

function refusalOf(mirror: Mirror): unknown {
  try {
    mirror.get("a");
  } catch (error) {
    return Object(error).code;
  }
}

clientSteps(
  "local reads",
  {
    "they see each kind of own write": inEachKind(async (kv) => {
      const own = kv.prefix("ann/");
      using cache = kv.cache("an", { ...PATIENT, partial: true });
      using mirror = await kv.mirror("an", { ...PATIENT, partial: true });
      const { lease } = await new LowLevel(own).grant({ ttlMs: 60_000 });
      const writes: [() => Promise<unknown>, string?][] = [
        [() => own.put("k", "1"), "1"],
        [() => own.increment("k"), "2"],
        [() => own.rename("k", "other")],
        [() => own.rename("other", "k"), "2"],
        [() => kv.deleteRange({ prefix: "a", partial: true })],
        [() => own.atomic().put("k", "3", { lease }).commit(), "3"],
        [() => new LowLevel(own).revoke(lease)],
        [() => own.update("k", () => "4"), "4"],
      ];
      for (const [write, expected] of writes) {
        await cached(cache, "n/k");
        await write();
        assertEquals(mirror.get("n/k")?.text(), expected, `${write}`);
        assertEquals((await cache.get("n/k"))?.text(), expected, `${write}`);
      }
      const [, entry] = await Promise.all([
        own.put("k", "5"),
        cache.get("n/k"),
      ]);
      assertEquals([entry?.text(), mirror.isStale], ["5", false]);
    }),

    "concurrent misses share one read, and changes carry no values": (
      kv,
      cluster,
    ) =>
      inEachKind(
        async (other, database) => {
          const value = new Uint8Array(200_000);
          await other.put("page/hot", value);
          await using proxy = new Proxy(cluster.addresses[0]!);
          await using kv = await database.connect({
            addresses: [proxy.address],
          });
          const received = countReceived(proxy);
          using cache = kv.cache("page/", PATIENT);
          const entries = await Promise.all(
            Array.from({ length: 500 }, () => cache.get("hot")),
          );
          assert(
            entries.every((entry) => entry?.value.length === value.length),
          );
          // On a busy machine, the client may have to repeat the read.
          assertLessOrEqual(value.length, received.bytes);
          assertLessOrEqual(received.bytes, 10 * value.length);

          await cached(cache, "small");
          received.bytes = 0;
          await other.put("page/unread", value);
          await other.put("page/small", "new");
          await eventually(
            "the change arrives",
            () => cache.get("small").then(Boolean),
          );
          assertLessOrEqual(received.bytes, value.length / 2);
        },
      )(kv, cluster),

    async "callers that share a read keep their own limits"(other, cluster) {
      await other.put("c/a", "1");
      await using proxy = new Proxy(cluster.addresses[0]!);
      await using kv = await connect(proxy.address, { timeoutMs: 60_000 });
      using cache = kv.cache("c/", PATIENT);
      await cached(cache, "other");
      proxy.pause("back");
      const [starter, joiner] = [new AbortController(), new AbortController()];
      const aborted = cache.get("a", { signal: starter.signal });
      const hasty = cache.get("a", { timeoutMs: 20 });
      const leaving = cache.get("a", { signal: joiner.signal });
      const patient = cache.get("a");
      const hastyStarter = cache.get("b", { timeoutMs: 20 });
      const patientJoiner = cache.get("b");
      joiner.abort(new Error("The joiner left"));
      await Promise.all([
        assertRejects(() => leaving, Error, "The joiner left"),
        rejectsWith("DEADLINE_EXCEEDED", hasty),
        rejectsWith("DEADLINE_EXCEEDED", hastyStarter),
      ]);
      starter.abort(new Error("The starter left"));
      await assertRejects(() => aborted, Error, "The starter left");
      proxy.resume();
      assertEquals([(await patient)?.text(), await patientJoiner], ["1", null]);
    },

    async "a caller doesn't share a read from before a write"(kv) {
      using cache = kv.cache("c/", PATIENT);
      await cached(cache, "other");
      const text = (key: string) =>
        cache.get(key).then((entry) => entry?.text());
      const [before, , between, , after] = await Promise.all([
        text("a"),
        kv.put("c/a", "1"),
        text("a"),
        kv.increment("c/a"),
        text("a"),
      ]);
      assertEquals([before, between, after], [undefined, "1", "2"]);
      const [, , afterRange] = await Promise.all([
        text("b"),
        kv.atomic().put("c/b", "1").deleteRange({
          prefix: "c/x",
          partial: true,
        })
          .commit(),
        text("b"),
      ]);
      assertEquals(afterRange, "1");
    },

    "a read sees no later write, although the call that it waits for is aborted":
      inEachKind(async (kv) => {
        const slow = kv.collection("c/", SLOW_SCHEMA);
        const laterCalls: ((cache: Cache) => Promise<unknown>)[] = [
          () => kv.delete("c/a"),
          () => kv.put("c/a", "2"),
          () => slow.put("a", 2),
          () =>
            kv.atomic().delete("c/a").deleteRange({
              prefix: "c/x",
              partial: true,
            }).commit(),
          (cache) => (cache.close(), kv.delete("c/a")),
        ];
        for (const later of laterCalls) {
          for (const first of ["get", "put"]) {
            await kv.put("c/a", "1");
            using cache = kv.cache("c/", PATIENT);
            await cached(cache, first === "put" ? "a" : "other");
            const abort = new AbortController(), { signal } = abort;
            const calls = Promise.all([
              assertRejects(
                () =>
                  first === "put"
                    ? kv.put("c/a", "0", { signal })
                    : cache.get("a", { signal }),
                DOMException,
                "aborted",
              ),
              cache.get("a"),
              cache.get("a"),
              later(cache),
            ]);
            abort.abort();
            const [, one, two] = await calls;
            assertEquals(
              [one?.text(), two?.text()],
              ["1", "1"],
              `${first}, ${later}`,
            );
          }
        }
      }),

    async "a cached key shows an earlier write that waits for its schema"(kv) {
      using cache = kv.cache("c/", PATIENT);
      await cached(cache, "a");
      const slow = kv.collection("c/", SLOW_SCHEMA);
      const [, entry] = await Promise.all([slow.put("a", 1), cache.get("a")]);
      assertEquals(entry?.text(), "1");
    },

    "a cache keeps the entry that its client puts": inEachKind(async (kv) => {
      await kv.put("c/é", "old");
      using cache = kv.cache("c/", PATIENT);
      await cached(cache, "é");
      const { misses } = cache;
      const buffer = Uint8Array.of(1, 2);
      const put = kv.put("c/é", buffer);
      buffer.fill(0);
      await put;
      const stored = await kv.prefix("c/").get("é");
      assertEquals((await cache.get("é"))?.toJSON(), stored!.toJSON());
      assertEquals(cache.misses, misses);

      const [, entry] = await Promise.all([
        rejectsWith(
          "REQUEST_TOO_LARGE",
          kv.put("c/é", new Uint8Array(9 * 1024 * 1024)),
        ),
        cache.get("é"),
      ]);
      assertEquals(entry?.toJSON(), stored!.toJSON());
      await kv.put("c/é", "", { ttlMs: 600_000 });
      assert((await cache.get("é"))?.expiresAtMs);
    }),

    async "they see a revert, also after a compaction"(kv) {
      using cache = kv.cache("f/", PATIENT);
      using mirror = await kv.mirror("f/", PATIENT);
      const { revision: fromRevision } = await kv.put("f/a", "old");
      await new Admin(kv).compact(fromRevision);
      const { revision: toRevision } = await kv.put("f/a", "new");
      await cached(cache, "a");
      const range = toRange({ prefix: "f/" });
      const revert = { range, fromRevision, toRevision };
      await rawCalls(kv).call(HISTORY_METHODS.Revert, revert, { write: true });
      assertEquals(mirror.get("a")?.text(), "old");
      assertEquals((await cache.get("a"))?.text(), "old");
    },

    async "a mirror reads a TTL while a write has the turn of its key"(kv) {
      const users = kv.collection("u/", unchecked<{ name: string }>(), {
        indexes: { name: {} },
      });
      using mirror = await users.mirror(PATIENT);
      await users.put("1", { name: "Ann" }, { ttlMs: 600_000 });
      assertEquals([mirror.get("1"), mirror.isStale], [{ name: "Ann" }, false]);
    },

    async "a mirror refuses while its keys exceed its size"(kv) {
      const options = { ...PATIENT, bytesMax: 10_000 };
      using mirror = await kv.mirror("f/", options);
      for (let at = 0; at < 5; at++) await kv.put("f/a", new Uint8Array(6000));
      assertEquals(refusalOf(mirror), undefined);
      await kv.put("f/b", new Uint8Array(6000));
      assertEquals(refusalOf(mirror), "QUOTA_EXCEEDED");
      await rejectsWith("QUOTA_EXCEEDED", kv.mirror("f/", options));
      await kv.delete("f/a");
      await eventually("the mirror is fresh", () => !mirror.isStale);
      assertEquals(mirror.list().map(({ key }) => key), ["b"]);
    },

    "a closed client opens none": inEachKind(async (kv) => {
      await kv.close();
      assertThrows(() => kv.cache("f/"), Error, "closed");
      await rejectsWith("CANCELLED", kv.mirror("f/"));
    }),

    async "they follow other clients, renewed TTLs and expiry"(kv, cluster) {
      await using other = await connect(cluster.addresses);
      await other.put("f/renewed", "", { ttlMs: 3000 });
      using cache = kv.cache("f/");
      using mirror = await kv.mirror("f/");
      await cached(cache, "renewed");
      await cached(cache, "short");
      await other.expire("f/renewed", 600_000);
      await other.put("f/short", "", { ttlMs: 3000 });
      for (const isThere of [true, false]) {
        await eventually(
          "the change",
          async () =>
            !!mirror.get("short") === isThere &&
            !!await cache.get("short") === isThere,
        );
      }
      assertEquals(mirror.list().map(({ key }) => key), ["renewed"]);
      assert(await cache.get("renewed"));
    },

    async "a jump of the wall clock counts until the cluster has answered"(kv) {
      await kv.put("f/lasting", "");
      await kv.put("f/short", "", { ttlMs: 200_000 });
      using cache = kv.cache("f/", PATIENT);
      using mirror = await kv.mirror("f/", PATIENT);
      for (const ms of [300_000, 700_000]) {
        await cached(cache, "lasting");
        await cached(cache, "short");
        const { misses } = cache;
        const isStale = ms > PATIENT.staleMsMax;
        using _jump = jumpAhead(ms);
        assertEquals([mirror.get("short"), mirror.isStale], [null, isStale]);
        await Promise.all([cache.get("lasting"), cache.get("short")]);
        assertEquals(cache.misses - misses, isStale ? 2 : 1);
        await eventually(
          "the mirror has recovered",
          () => !mirror.isStale && mirror.list().length === 2,
        );
      }
    },

    async "a caller doesn't share a read from before a suspension"(kv) {
      await kv.put("c/a", "1");
      using cache = kv.cache("c/", PATIENT);
      const before = cache.get("a");
      using _jump = jumpAhead(700_000);
      const after = cache.get("a");
      assert(await before !== await after);
    },

    async "a mirror doesn't look at other keys when a key expires"(kv) {
      await kv.put("f/lasting", "", { ttlMs: 600_000 });
      using mirror = await kv.mirror("f/");
      const lasting = mirror.get("lasting")!;
      const { expiresAtMs } = lasting;
      let looks = 0;
      Object.defineProperty(lasting, "expiresAtMs", {
        get() {
          looks++;
          return expiresAtMs;
        },
      });
      await kv.put("f/short", "", { ttlMs: 1000 });
      await eventually("the key has expired", () => !mirror.get("short"));
      assertEquals(looks, 0);
    },

    async "a cache keeps within its size, and keeps the keys in use"(kv) {
      using cache = kv.cache("c/", { ...PATIENT, bytesMax: 10_000 });
      await kv.put("c/large", new Uint8Array(20_000));
      await cached(cache, "hot");
      const { hits } = cache;
      for (let at = 0; at < 50; at++) {
        await cache.get(at % 10 ? `${at}` : "large");
        await cache.get("hot");
        assertLessOrEqual(cache.bytes, 10_000);
      }
      assertEquals(cache.hits - hits, 50);
    },

    async "a cache starts over instead of collecting a revision that is larger"(
      kv,
      cluster,
    ) {
      await using other = await connect(cluster.addresses, {
        timeoutMs: 60_000,
      });
      const long = "k".repeat(4000);
      await Promise.all(
        Array.from(
          { length: 3500 },
          (_, at) => other.put(`c/${long}${at}`, ""),
        ),
      );
      using cache = kv.cache("c/", { ...PATIENT, bytesMax: 10_000 });
      await cached(cache, "hot");
      await other.atomic().deleteRange({ prefix: "c/k", partial: true })
        .commit();
      await eventually("the cache is empty", () => cache.bytes === 0);
      await cached(cache, "hot");
    },

    async "while the node is frozen, they are stale"(kv, cluster) {
      await kv.put("f/a", "1");
      using cache = kv.cache("f/");
      using mirror = await kv.mirror("f/", { staleMsMax: 2100 });
      using _patient = await kv.mirror("f/", PATIENT);
      await cached(cache, "a");
      cluster.freeze("node1");
      try {
        // No mirror holds a write beyond its timeout.
        await rejectsWith(
          "OUTCOME_UNKNOWN",
          kv.put("f/b", "", { timeoutMs: 50 }),
        );
        await eventually("the mirror is stale", () => mirror.isStale);
        assertEquals(mirror.get("a")?.text(), "1");
        await eventually(
          "the cache asks the cluster",
          () => cache.get("a", { timeoutMs: 50 }).then(() => false, () => true),
        );
      } finally {
        cluster.thaw("node1");
      }
      await eventually("the mirror is fresh", () => !mirror.isStale);
    },

    async "a mirror waits for its first copy as long as its timeout"(
      _,
      cluster,
    ) {
      await using kv = await connect(cluster.addresses, {
        lazy: true,
        timeoutMs: 1000,
      });
      await kv.put("f/a", "1", { timeoutMs: 60_000 });
      cluster.freeze("node1");
      const opening = kv.mirror("f/", { timeoutMs: 60_000 });
      await rejectsWith("DEADLINE_EXCEEDED", kv.mirror("f/"))
        .finally(() => cluster.thaw("node1"));
      using mirror = await opening;
      assertEquals(mirror.get("a")?.text(), "1");
    },

    async "a mirror is stale while it can't find out which TTLs were renewed"(
      _,
      cluster,
    ) {
      await using kv = await create(cluster, "limited");
      await using other = await connect(cluster.addresses, {
        database: "limited",
      });
      const keys = Array.from({ length: 100 }, (_, at) => `${at}`);
      await Promise.all(keys.map((key) => other.put(key, "", { ttlMs: 3000 })));
      using mirror = await kv.mirror("", PATIENT);
      await Promise.all(keys.map((key) => other.expire(key, 600_000)));
      await kv.databases.setQuota("limited", { requestsPerSecond: 5 });
      await eventually("the mirror is stale", () => mirror.isStale);
      await kv.databases.setQuota("limited", { requestsPerSecond: 0 });
      await eventually("the mirror is fresh", () => !mirror.isStale);
      assertEquals(mirror.list().length, keys.length);
    },

    async "they end with their database"(kv, cluster) {
      await kv.databases.create("flags");
      await using flags = await connect(cluster.addresses, {
        database: "flags",
      });
      await flags.put("a", "1");
      using mirror = await flags.mirror("");
      await kv.databases.delete("flags");
      await eventually(
        "reads throw",
        () => refusalOf(mirror) === "DATABASE_NOT_FOUND",
      );
      await kv.databases.create("flags");
      await eventually(
        "reads throw for good",
        () => refusalOf(mirror) === "DATABASE_REPLACED",
      );
    },

    async "they lose their keys with the permission"(kv, cluster) {
      const users = new Users(kv);
      await users.addRole("reader");
      await users.grantPermission("reader", "read", { prefix: "f/" });
      for (
        const [user, role] of [["ann", "reader"], ["root", "root"]] as const
      ) {
        await users.add(user, "secret");
        await users.grantRole(user, role);
      }
      await kv.put("f/a", "1");
      await users.enableAuth();
      const logIn = (user: string) =>
        connect(cluster.addresses, { user, password: "secret" });
      await using ann = await logIn("ann");
      await using root = await logIn("root");
      await rejectsWith(
        "PERMISSION_DENIED",
        ann.mirror("f", { partial: true }),
      );
      using cache = ann.cache("f/", PATIENT);
      using mirror = await ann.mirror("f/", PATIENT);
      await cached(cache, "a");
      await new Users(root).revokeRole("ann", "reader");
      await eventually(
        "both refuse",
        async () =>
          refusalOf(mirror) === "PERMISSION_DENIED" &&
          await cache.get("a").then(() => false, () => true),
      );
    },
  },
  { nodes: 1 },
);
