/** Indexes in collections and in transactions. The tests of the store cover what an index holds. */

import {
  assertEquals,
  assertLess,
  assertMatch,
  assertRejects,
  assertThrows,
} from "@std/assert";
import { z } from "zod";
import { DkvError } from "../../../base/errors.ts";
import {
  type Client,
  type Collection,
  connect,
  type Tx,
} from "../../../client/client.ts";
import { failureKindOf } from "../../../client/queues/refused_messages.ts";
import { Users } from "../../../client/users.ts";
import { CommandLine } from "../../cli/command_line.ts";
import {
  clientSteps,
  create,
  inEachKind,
  open,
  rejectsWith,
  untilNow,
} from "../helpers.ts";
import { FaultyNetwork } from "../outcomes/faulty_network.ts";
import { tenantsBeside } from "../tenants/other_client.ts";

const Order = z.object({
  customer: z.string(),
  createdAt: z.date().optional(),
  cents: z.number().default(0),
  tags: z.array(z.string()).default([]),
});
const ordersOf = (kv: Pick<Client, "collection">, prefix: string) =>
  kv.collection(prefix, Order, {
    indexes: { newest: { fields: ["customer", "createdAt"] }, tags: {} },
  });
const usersOf = (
  kv: Pick<Client, "collection">,
  prefix: string,
  unique = true,
) => kv.collection(prefix, undefined, { indexes: { email: { unique } } });
const day = (number: number) => new Date(Date.UTC(2026, 0, number));
const keysOf = (items: AsyncIterable<{ key: string }>) =>
  Array.fromAsync(items, ({ key }) => key);
const times = <Result>(length: number, run: (at: number) => Promise<Result>) =>
  Promise.all(Array.from({ length }, (_, at) => run(at)));

// Indexes outlast the keys that a step deletes, so each step has a prefix of its own.
clientSteps("indexes of collections", {
  "a duplicate's error tells how to drop an index that is no longer declared":
    async (kv, cluster) => {
      const ann = { email: "ann@example.com" };
      const places = [
        {
          flags: "--prefix relaxed/",
          open: (options: object) =>
            kv.collection("relaxed/", undefined, options),
        },
        {
          flags: "--prefix eased/ --all-tenants",
          open: (options: object) =>
            tenantsBeside(kv).collection("eased/", undefined, options).of(
              "acme",
            ),
        },
      ];
      for (const { flags, open } of places) {
        const old = open({ indexes: { email: { unique: true } } });
        await old.put("ann", ann);
        const usual = await rejectsWith(
          "UNIQUE_VIOLATION",
          old.put("bob", ann),
        );
        assertEquals(
          (usual.message + usual.advice).match(/declare|drop/),
          null,
        );

        let advice = "";
        for (const indexes of [{}, { email: {} }, { id: { unique: true } }]) {
          const users = open({ indexes });
          const writes: (() => Promise<unknown>)[] = [
            () => users.put("bob", ann),
            () => users.putIfAbsent("bob", ann),
            () => users.update("bob", () => ann),
            () =>
              kv.transaction(async (tx) => {
                // Another collection's index of the same name doesn't count.
                await usersOf(kv, "strict/").in(tx).put("bob", ann);
                await users.in(tx).put("bob", ann);
              }),
          ];
          for (const write of writes) {
            const error = await rejectsWith("UNIQUE_VIOLATION", write());
            assertMatch(error.message, /doesn't declare/);
            assertEquals(error.violation, usual.violation);
            advice = error.advice;
          }
        }
        const [, command = ""] = advice.match(/`dkv (.*?) --prefix PREFIX`/)!;
        await new CommandLine(cluster).prints(`${command} ${flags}`);
        await open({ indexes: { email: {} } }).put("bob", ann);
      }
    },

  "a compound index has ranges, both directions and pages": inEachKind(
    async (kv) => {
      const orders = ordersOf(kv.prefix("ann/"), "order/");
      await times(
        6,
        (at) =>
          orders.put(`${5 - at}`, { customer: "ann", createdAt: day(at) }),
      );
      await orders.put("undated", { customer: "ann" });
      await orders.put("other", { customer: "bob", createdAt: day(2) });
      const newest = orders.by("newest");
      const range = { start: day(1), end: day(4) };
      assertEquals(await keysOf(newest.list({ equals: "ann", range })), [
        ..."432",
      ]);
      assertEquals(await keysOf(newest.list({ equals: ["ann", null] })), [
        "undated",
      ]);
      assertEquals(await keysOf(newest.list({ limit: 2, reverse: true })), [
        "other",
        "0",
      ]);
      assertEquals(
        (await newest.page({ equals: ["bob", day(2)] })).entries[0]?.value
          .createdAt,
        day(2),
      );
      assertEquals(
        await newest.count({ equals: "ann", range: { end: day(2) } }),
        2,
      );
      const pagesOf = async (index: Pick<typeof newest, "page">) => {
        const pages: string[] = [];
        let cursor: string | null = null;
        do {
          const page = await index.page({
            equals: "ann",
            reverse: true,
            limit: 3,
            cursor,
          });
          pages.push(
            page.entries.map(({ key }) => key).join(),
          );
          cursor = page.cursor as string | null;
        } while (cursor !== null);
        return pages;
      };
      assertEquals(await pagesOf(newest), ["0,1,2", "3,4,5", "undated"]);
      await kv.transaction(async (tx) => {
        await orders.in(tx).put("new", { customer: "ann", createdAt: day(3) });
        const pages = await pagesOf(
          orders.in(tx).by("newest") as typeof newest,
        );
        assertEquals(pages, ["0,1,new", "2,3,4", "5,undated"]);
      });
    },
  ),

  "a mistake in a declaration or a query is refused": async (kv) => {
    const wrong = [
      { a: true },
      { a: { fields: [] } },
      { a: { fields: "a" } },
      { "a..b": {} },
      { a: { sparse: true } },
    ];
    for (const indexes of wrong) {
      assertThrows(
        () => kv.collection("mistake/", undefined, { indexes } as never),
        TypeError,
      );
    }
    const newest = ordersOf(kv, "mistake/").by("newest");
    for (
      const query of [
        { equals: undefined },
        { anyOf: undefined },
        { anyOf: [undefined] },
        { startsWith: undefined },
        { startsWith: 1 },
        { equals: [] },
        { equals: ["ann", undefined] },
        { equals: { name: "ann" } },
        { equals: NaN },
        { equals: ["ann", day(1), 3] },
        { equals: ["ann", day(1)], range: { start: 1 } },

        { range: { from: "ann" } },
      ]
    ) await assertRejects(() => newest.count(query as never), TypeError);
    const since = { equals: "ann", range: { start: new Date("never") } };
    await assertRejects(
      () => newest.count(since),
      TypeError,
      "not an invalid Date",
    );
    await rejectsWith("MALFORMED", newest.page({ cursor: "!" }));
  },

  "a unique index may be on a nested field or an array": async (kv) => {
    const email = "ann@example.com";
    const records = {
      "profile.email": { profile: { email } },
      emails: { emails: [email] },
    };
    for (const [name, record] of Object.entries(records)) {
      const users = kv.collection(`${name}/`, undefined, {
        indexes: { [name]: { unique: true } },
      });
      // These first calls wait until the index exists, and still keep their order.
      const [, read] = await Promise.all([
        users.put("eve", {}),
        users.get("eve"),
        users.delete("eve"),
        users.put("ann", record),
      ]);
      assertEquals([read, await keysOf(users.list())], [{}, ["ann"]]);
      const error = await assertRejects(
        () => users.put("bob", record),
        DkvError,
      );
      assertEquals([error.code, error.index], ["UNIQUE_VIOLATION", name]);
    }
  },

  "two releases declare one name differently, and a dropped index comes back":
    async (kv) => {
      const [old, next] = [
        usersOf(kv, "release/", false),
        usersOf(kv, "release/"),
      ];
      await times(50, (at) => old.put(`${at}`, { email: `${at}` }));
      for (const collection of [old, next, old]) {
        assertEquals(
          await keysOf(collection.by("email").list({ equals: "7" })),
          ["7"],
        );
      }
      await rejectsWith("UNIQUE_VIOLATION", old.put("twin", { email: "7" }));
      const index = {
        prefix: "release/",
        name: "email",
        fields: ["email"],
        unique: true,
      };
      await kv.indexes.drop(index);
      assertEquals(await next.by("email").count(), 50);
      await kv.indexes.drop(index);
      const counted = kv.transaction(async (tx) => {
        await Promise.all([tx.get("a"), tx.get("b")]);
        return await next.in(tx).by("email").count();
      });
      assertEquals(await counted, 50);
    },

  "a collection that only writes creates a dropped unique index again": async (
    kv,
    cluster,
  ) => {
    await using web = await connect(`http://${cluster.addresses[0]}`, {
      timeoutMs: 60_000,
    });
    const users = usersOf(web, "dropped/");
    const index = { prefix: "dropped/", name: "email" };
    await users.put("ann", { email: "a" });
    await web.indexes.drop(index);
    const error = await assertRejects(
      () => users.put("bob", { email: "a" }),
      DkvError,
    );
    assertEquals(
      [error.code, error.index, error.key, error.otherKey],
      ["UNIQUE_VIOLATION", "email", "dropped/bob", "dropped/ann"],
    );

    const twin = { email: "a" };
    await users.put("eve", { email: "e" }, { ttlMs: 3_600_000 });
    const inHandler = async () => {
      const outcome = Promise.withResolvers<unknown>();
      await using _ = await web.queue("sign-ups").listen((_, { transaction }) =>
        transaction((tx) => users.in(tx).put("bob", twin)).then(
          outcome.resolve,
          outcome.reject,
        )
      );
      await Promise.all([web.queue("sign-ups").enqueue(""), outcome.promise]);
    };
    for (
      const write of [
        () => users.put("bob", twin),
        () => users.put("bob", twin, { keepTtl: true }),
        () => users.put("eve", twin, { keepTtl: true }),
        () => users.putIfAbsent("bob", twin),
        () => users.update("bob", () => twin),
        () => users.update("eve", () => twin),
        () => web.transaction((tx) => users.in(tx).put("bob", twin)),
        () => web.transaction((tx) => users.in(tx).putIfAbsent("bob", twin)),
        () => web.transaction((tx) => users.in(tx).update("eve", () => twin)),
        inHandler,
      ]
    ) {
      await kv.indexes.drop(index);
      await rejectsWith("UNIQUE_VIOLATION", write());
    }
  },

  "a put that is repeated for a replaced index keeps its place": inEachKind(
    async (kv) => {
      const users = usersOf(kv, "replaced/");
      const index = { prefix: "replaced/", name: "email" };
      await users.put("ann", { email: "a" });
      await kv.indexes.drop(index);
      await kv.indexes.create(index);
      const [, read] = await Promise.all([
        users.put("bob", { email: "b" }),
        users.get("bob"),
        kv.delete("replaced/bob"),
      ]);
      assertEquals([read, await users.get("bob")], [{ email: "b" }, null]);
      await rejectsWith("UNIQUE_VIOLATION", users.put("eve", { email: "a" }));
    },
  ),

  "a burst on one key keeps its order and shares requests, also after a drop":
    async (kv, cluster) => {
      using network = new FaultyNetwork();
      await using web = await open(cluster, [`http://${cluster.addresses[0]}`]);
      const users = usersOf(web, "burst/");
      await users.put("ann", { email: "a" });
      await kv.indexes.drop({ prefix: "burst/", name: "email" });
      const burst = () =>
        times(200, async (email) => {
          const [isNew, { version }, read] = await Promise.all([
            users.putIfAbsent("ann", { email }),
            users.put("ann", { email }),
            users.get("ann"),
          ]);
          assertEquals([isNew, version, read], [false, email + 2, { email }]);
        });
      const { outcome, paths } = await network.run(burst, { at: 0, fault: {} });
      if (outcome.status === "rejected") throw outcome.reason;
      assertLess(paths.length, 100);
    },

  "the first put waits for the build of a unique index": async (kv) => {
    await times(
      3000,
      (at) => kv.collection("first/").put(`${at}`, { email: at }),
    );
    const users = usersOf(kv, "first/");
    await rejectsWith("UNIQUE_VIOLATION", users.put("twin", { email: 999 }));
    await users.put("zoe", { email: "z" });
    assertEquals(await users.by("email").count(), 3001);
  },

  "while a quota stalls a build, puts give up without an effect, and deletes work":
    async (_, cluster) => {
      await using kv = await create(cluster, "stalled", {
        quota: { keys: 4000 },
      });
      await times(
        3000,
        (at) => kv.collection("user/").put(`${at}`, { email: at }),
      );
      const users = usersOf(kv, "user/");
      const twin = { email: 999 }, limits = { timeoutMs: 1500 };
      const controller = new AbortController();
      const aborted = users.put("d", twin, { signal: controller.signal });
      const errors = await Promise.all([
        users.put("a", twin, limits),
        users.update("b", () => twin, limits),
        kv.transaction((tx) => users.in(tx).put("c", twin), limits),
      ].map((write) => rejectsWith("INDEX_NOT_READY", write)));
      assertEquals(errors.filter(({ noEffect }) => !noEffect), []);
      assertEquals(failureKindOf(errors[2]), "refusal", "A job loses no retry");
      controller.abort(new RangeError());
      await assertRejects(() => aborted, RangeError);
      await users.delete("0");
      await kv.transaction((tx) => users.in(tx).delete("1"));
      assertEquals(await users.count(), 2998);
    },

  "a unique index over duplicates stops puts until the records are repaired":
    async (kv) => {
      await times(
        2,
        (at) => kv.collection("twins/").put(`${at}`, { email: "a" }),
      );
      const users = usersOf(kv, "twins/");
      const record = { email: "b" };
      await rejectsWith("UNIQUE_VIOLATION", users.by("email").get("a"));
      await rejectsWith("UNIQUE_VIOLATION", users.put("2", record));
      await rejectsWith("UNIQUE_VIOLATION", users.update("2", () => record));
      await rejectsWith(
        "UNIQUE_VIOLATION",
        kv.transaction((tx) => users.in(tx).put("2", record)),
      );
      await users.delete("1");
      await users.put("2", record);
      assertEquals(await keysOf(users.by("email").list()), ["0", "2"]);
    },

  "migrate repairs records first, and then creates the indexes": async (kv) => {
    await times(
      2,
      (at) => kv.collection("repair/").put(`${at}`, { email: "a", at }),
    );
    await usersOf(kv, "repair/").migrate<{ at: number }>(({ at }) => ({
      email: at,
      at: undefined,
    }));
    await rejectsWith("UNIQUE_VIOLATION", kv.put("repair/2", '{"email":1}'));
  },

  "an index follows the commands put and revert": async (kv, cluster) => {
    const users = usersOf(kv, "tools/");
    const dkv = new CommandLine(cluster);
    await users.put("ann", { email: "a" });
    const { revision } = await users.put("bob", { email: "b" });
    await users.delete("bob");
    await dkv.prints(`put tools/ann '{"email":"c"}'`, /./);
    await dkv.prints(
      `revert ${await untilNow(kv)} tools/bob --revision ${revision}`,
      /./,
    );
    assertEquals(await keysOf(users.by("email").list()), ["bob", "ann"]);
    assertEquals(await keysOf(users.by("email").list({ revision })), [
      "ann",
      "bob",
    ]);
    for (const email of "bc") {
      await rejectsWith("UNIQUE_VIOLATION", users.put("eve", { email }));
    }
  },

  "a query in a transaction returns what it would return after the commit":
    async (kv) => {
      const orders = ordersOf(kv, "own/");
      await times(
        9,
        (at) =>
          orders.put(`${at}`, { customer: "ann", tags: ["b", `${at % 3}`] }),
      );
      const queries = [
        {},
        { equals: "b" },
        { range: { start: "1", end: "c" } },
      ];
      type Tags = Pick<ReturnType<typeof orders.by<"tags">>, "list" | "count">;
      const resultsOf = (tags: Tags) =>
        Promise.all(queries.flatMap((query) => [
          keysOf(tags.list(query)),
          keysOf(tags.list({ ...query, reverse: true, limit: 4 })),
          tags.count(query),
        ]));
      const inside = await kv.transaction(async (tx) => {
        tx.deleteRange({ range: { start: "own/2", end: "own/5" } });
        tx.put("own/8", "no JSON");
        tx.put("owner", '{"customer":"eve","tags":["b"]}');
        await orders.in(tx).delete("0");
        await orders.in(tx).put("3", {
          customer: "bob",
          tags: ["c", "a", "b"],
        });
        await orders.in(tx).update("6", (old) => ({ ...old!, tags: ["1"] }));
        return await resultsOf(orders.in(tx).by("tags") as Tags);
      });
      assertEquals(inside, await resultsOf(orders.by("tags")));
      assertEquals(inside[3], [..."1357"]);
    },

  "changes in the seen part of an index are conflicts, and no others": async (
    kv,
  ) => {
    const orders = ordersOf(kv, "seen/");
    const put = (key: string, at: number, cents = 0) => () =>
      orders.put(key, { customer: "ann", createdAt: day(at), cents });
    const ofAnn = (tx: Tx, reverse: boolean) =>
      keysOf(
        orders.in(tx).by("newest").list({ equals: "ann", limit: 2, reverse }),
      );
    const reads = [
      (tx: Tx) => ofAnn(tx, false),
      (tx: Tx) => ofAnn(tx, true),
      (tx: Tx) => orders.in(tx).by("newest").count({ equals: "ann" }),
    ];
    // Each change, with the number of attempts that it causes for each of the reads.
    const cases: [() => Promise<unknown>, number[]][] = [
      [put("new", 1), [2, 1, 2]],
      [put("new", 5), [1, 2, 2]],
      [put("4", 4, 99), [2, 2, 1]],
      [put("6", 7), [1, 2, 1]],
      [() => orders.delete("2"), [2, 1, 2]],
      [() => orders.put("new", { customer: "bob" }), [1, 1, 1]],
    ];
    for (const [number, [disturb, expected]] of cases.entries()) {
      for (const [at, read] of reads.entries()) {
        await Promise.all([
          orders.delete("new"),
          ...[2, 4, 6].map((at) => put(`${at}`, at)()),
        ]);
        let attempts = 0;
        await kv.transaction(async (tx) => {
          await read(tx);
          if (++attempts === 1) await kv.outsideTransaction(disturb);
          tx.put("result", "");
        });
        assertEquals(attempts, expected[at], `change ${number}, read ${at}`);
      }
    }
  },

  "a query of many records is one read of a transaction, at its revision":
    async (kv) => {
      const orders = ordersOf(kv, "many/");
      // The records are older than the index, so the first query waits for several steps of a
      // build.
      const plain = kv.collection("many/");
      await times(
        1200,
        (at) => plain.put(`${at}`, { customer: "ann", cents: 1 }),
      );
      const sumIn = async (tx: Tx) => {
        let cents = 0;
        for await (const { value } of orders.in(tx).by("newest").list()) {
          cents += value.cents;
        }
        return cents;
      };
      await kv.transaction(async (tx) =>
        tx.put("invoice", `${await sumIn(tx)}`)
      );
      assertEquals((await kv.get("invoice"))?.text(), "1200");
      const sum = await kv.transaction(async (tx) => {
        await orders.in(tx).by("tags").page({ equals: "a", limit: 1 });
        await kv.outsideTransaction(() => orders.delete("0"));
        return await sumIn(tx);
      });
      assertEquals(sum, 1200);
    },

  "writes in a transaction wait only for earlier writes of their key": async (
    kv,
  ) => {
    const users = usersOf(kv, "together/");
    await kv.transaction(async (tx) => {
      // No update can end before all updates have read their record.
      const allHaveRead = Promise.withResolvers<void>();
      let count = 0;
      const change = async () => {
        const email = ++count;
        if (count === 20) allHaveRead.resolve();
        await allHaveRead.promise;
        return { email };
      };
      await Promise.all([
        times(20, (at) => users.in(tx).update(`${at}`, change)),
        users.in(tx).put("0", { email: "put" }),
        users.in(tx).delete("1"),
      ]);
    });
    assertEquals(
      [await users.get("0"), await users.get("1"), await users.count()],
      [{ email: "put" }, null, 19],
    );
  },

  "closing waits for a put that must first create its index": async (
    kv,
    cluster,
  ) => {
    const other = await connect(cluster.addresses, { timeoutMs: 60_000 });
    await Promise.all([
      usersOf(other, "closing/").put("ann", { email: "a" }),
      other.close(),
    ]);
    await rejectsWith(
      "UNIQUE_VIOLATION",
      kv.put("closing/bob", '{"email":"a"}'),
    );
  },

  "a user who may only read can query the indexes that exist": async (
    kv,
    cluster,
  ) => {
    await usersOf(kv, "roles/").put("ann", { email: "a" });
    const admin = new Users(kv);
    await admin.addRole("reader");
    await admin.grantPermission("reader", "read", { prefix: "roles/" });
    await admin.add("reader", "secret");
    await admin.grantRole("reader", "reader");
    await admin.add("root", "secret");
    await admin.enableAuth();
    await using reader = await connect(cluster.addresses, {
      user: "reader",
      password: "secret",
      timeoutMs: 60_000,
    });
    const users = reader.collection("roles/", undefined, {
      indexes: { email: { unique: true }, name: {} },
    });
    assertEquals(await users.by("email").get("a"), { email: "a" });
    await rejectsWith(
      "PERMISSION_DENIED",
      users.by("name").page({ equals: "Ann", limit: 1 }),
    );
  },
});

/** Never runs: the type check of the tests fails if one of these mistakes compiles. */
export async function mistakes(kv: Client, tx: Tx): Promise<void> {
  const Post = z.object({
    title: z.string(),
    at: z.date(),
    author: z.object({ city: z.string(), id: z.bigint() }).optional(),
    comments: z.array(z.object({ stars: z.number() })),
    tags: z.array(z.enum(["news", "sport"])),
    extra: z.json(),
  });
  const posts = kv.collection("post/", Post, {
    indexes: {
      tags: {},
      "comments.stars": {},
      "extra.any.path": {},
      local: { fields: ["author.city", "at", "author.id"], unique: true },
    },
  });
  await posts.by("tags").page({ equals: "news", limit: 1 });
  await posts.by("comments.stars").count({ range: { start: 3 } });
  const local = posts.in(tx).by("local");
  await local.get(["Oslo", day(1), 7n]);
  await local.page({ equals: "Oslo", range: { end: day(1) }, reverse: true });
  await local.count({ equals: ["Oslo", day(1)], range: { start: 1n } });
  const untyped = kv.collection("post/", undefined, {
    indexes: { any: { fields: ["a.b", "c"] } },
  });
  await untyped.by("any").count({ equals: [true], range: { start: "a" } });

  // @ts-expect-error: Many posts can have this tag.
  await posts.by("tags").get("news");
  // @ts-expect-error: Only all three fields together are unique.
  await local.get("Oslo");
  // @ts-expect-error: With a type argument, TypeScript can't infer the indexes.
  kv.collection<{ n: number }>("post/", undefined, { indexes: { n: {} } });
  // @ts-expect-error: The nested field is misspelled.
  kv.collection("post/", Post, { indexes: { "author.town": {} } });
  // @ts-expect-error: An object can't be sorted.
  kv.collection("post/", Post, { indexes: { author: {} } });
  // @ts-expect-error: A path can't name a method of a date.
  kv.collection("post/", Post, { indexes: { "at.getTime": {} } });
  // @ts-expect-error: A path can't name the length of an array.
  kv.collection("post/", Post, { indexes: { "tags.length": {} } });
  kv.collection("post/", Post, {
    // @ts-expect-error: The second field is misspelled.
    indexes: { new: { fields: ["title", "date"] } },
  });
  // @ts-expect-error: An index needs a field.
  kv.collection("post/", Post, { indexes: { new: { fields: [] } } });
  // @ts-expect-error: The option is misspelled.
  kv.collection("post/", Post, { indexes: { title: { uniqe: true } } });
  // @ts-expect-error: The field has no index.
  posts.by("title");
  // @ts-expect-error: The collection has no such index, with or without a schema.
  untyped.by("other");
  // @ts-expect-error: The array has no such element.
  await posts.by("tags").page({ equals: "weather", limit: 1 });
  // @ts-expect-error: The elements are numbers.
  await posts.by("comments.stars").page({ equals: "5", limit: 1 });
  // @ts-expect-error: The values are in the wrong order.
  await local.get([day(1), "Oslo", 7n]);
  // @ts-expect-error: The index has only three fields.
  await local.get(["Oslo", day(1), 7n, 1]);
  // @ts-expect-error: The field after the city is a date.
  local.list({ equals: "Oslo", range: { start: "2026" } });
  // @ts-expect-error: Without `equals`, the range is for the city.
  local.list({ range: { start: day(1) } });
  // @ts-expect-error: No field is left for a range.
  local.list({ equals: ["Oslo", day(1), 7n], range: { start: 1n } });
}

/** Never called. It compiles if a generic function accepts a collection with indexes. */
export function generic(kv: Client): Promise<number> {
  const countAll = <Input, Output>(records: Collection<Input, Output>) =>
    records.count();
  return countAll(ordersOf(kv, "order/"));
}

/** Never runs, like {@linkcode mistakes}. */
export function twoArrays(kv: Client): void {
  const Post = z.object({
    title: z.string(),
    author: z.object({ city: z.string() }).optional(),
    comments: z.array(z.object({ stars: z.number() })),
    tags: z.array(z.string()).default([]),
    extra: z.json(),
  });
  kv.collection("post/", Post, {
    // @ts-expect-error: One field is an array, and the other is inside an array.
    indexes: { new: { fields: ["tags", "title", "-comments.stars"] } },
  });
  kv.tenants.collection("post/", Post, {
    // @ts-expect-error: The same holds for all tenants.
    indexes: { new: { fields: ["comments.stars", "tags"] } },
  });
  kv.collection("post/", Post, {
    indexes: { new: { fields: ["tags", "author.city", "extra"] } },
  });
}
