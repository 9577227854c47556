/** The forms of filters and totals: their results, their types, and what they refuse. */

import { assert, assertEquals, assertRejects, assertThrows } from "@std/assert";
import { z } from "zod";
import { listStored, totalStored } from "../../../client/admin/stored_scan.ts";
import {
  and,
  buckets,
  type Client,
  DkvError,
  ifDefined,
  InvalidValueError,
  is,
  or,
  type StandardSchema,
  unchecked,
  type Where,
} from "../../../client/client.ts";
import { clientSteps, create } from "../helpers.ts";

const ORDER = z.object({
  status: z.enum(["open", "done"]),
  at: z.date(),
  tags: z.array(z.string()),
  members: z.record(z.string(), z.enum(["editor", "viewer"])).default({}),
  lines: z.array(z.object({ sku: z.string(), count: z.int(), cents: z.int() })),
});
type Order = z.infer<typeof ORDER>;

const day = (n: number) => new Date(Date.UTC(2027, 0, n));
const line = (sku: string, count: number, cents: number) => (
  { sku, count, cents }
);
const ORDERS: Order[] = [
  {
    status: "open",
    at: day(1),
    tags: ["web", "gift"],
    members: { "bob@example.com": "editor" },
    lines: [line("pear", 1, 100), line("piano", 9, 900_000)],
  },
  {
    status: "done",
    at: day(2),
    tags: ["web"],
    members: { ann: "viewer" },
    lines: [line("pear", 5, 200)],
  },
  { status: "done", at: day(3), tags: [], members: {}, lines: [] },
];

async function ordersOf(kv: Pick<Client, "collection">, prefix: string) {
  const orders = kv.collection(prefix, ORDER, { indexes: { status: {} } });
  await Promise.all(ORDERS.map((order, at) => orders.put(`${at}`, order)));
  return orders;
}

function keysOf({ entries }: { entries: readonly { key: string }[] }): string {
  return entries.map(({ key }) => key).join();
}

async function assertCode(call: () => Promise<unknown>, code: string) {
  assertEquals((await assertRejects(call, DkvError)).code, code);
}

/** The same schema without its description. */
function undescribed<Output>(
  { "~standard": { validate } }: StandardSchema<unknown, Output>,
): StandardSchema<unknown, Output> {
  return { "~standard": { validate } };
}

clientSteps("the language of filters", {
  "or, and, some, at and ifDefined": async (kv) => {
    const orders = await ordersOf(kv, "forms/");
    const find = async (where: Where<Order>) =>
      keysOf(await orders.page({ where }));
    assertEquals(await find(or({ status: "open" }, { tags: null })), "0,2");
    assertEquals(await find(and({ tags: "web" }, { tags: "gift" })), "0");
    assertEquals([await find(or()), await find(and())], ["", "0,1,2"]);
    const apart = or({ status: "open" }, and({ at: is({ gt: day(2) }) }));
    assertEquals(await find(apart), "0,2");
    const many = is({ some: { sku: "pear", count: is({ gte: 5 }) } });
    assertEquals(await find({ lines: many }), "1");
    assertEquals(await find({ lines: is({ not: many }) }), "0,2");
    assertEquals(
      await find({ lines: is({ some: or({ cents: 200 }, { count: 9 }) }) }),
      "0,1",
    );
    const email: string = "bob@example.com";
    assertEquals(await find({ members: is({ at: [email, "editor"] }) }), "0");
    assertEquals(
      await find({ members: is({ at: [email, is({ not: "editor" })] }) }),
      "1,2",
    );
    assertEquals(
      await find(
        or(
          { status: is({ anyOf: ["open"] }) },
          { members: is({ at: ["ann", is({ anyOf: ["viewer"] })] }) },
        ),
      ),
      "0,1",
    );
    const search = (status?: "open" | "done", from?: Date, part?: string) =>
      find(
        and(
          { status: ifDefined(status), at: is({ gte: ifDefined(from) }) },
          { tags: is({ contains: ifDefined(part) }) },
        ),
      );
    assertEquals(await search(), "0,1,2");
    assertEquals(await search("done"), "1,2");
    assertEquals(await search(undefined, day(2), "WE"), "1");
    assertEquals(await find({ tags: ifDefined(null) }), "2");
  },

  "TypeScript checks each form": async (kv) => {
    const orders = kv.collection("types/", unchecked<Order>());
    const count = (where: Where<Order>) => orders.count({ where });
    // @ts-expect-error: a misspelled path beside a right one.
    await count(or({ status: "open", tag: "web" }, { tags: "web" }));
    const apart = and({ status: "open", tag: "web" });
    // @ts-expect-error: the same, apart from the call.
    await count(apart);
    // @ts-expect-error: no such status.
    await count(and(or({ status: "closed" })));
    // @ts-expect-error: a line has no such field.
    await count({ lines: is({ some: { sku: "pear", price: 1 } }) });
    // @ts-expect-error: the count is a number.
    await count({ lines: is({ some: { count: is({ gte: "5" }) } }) });
    // @ts-expect-error: tags are no objects.
    await count({ tags: is({ some: { length: 1 } }) });
    // @ts-expect-error: no such role.
    await count({ members: is({ at: ["ann", "owner"] }) });
    // @ts-expect-error: the status is a text.
    await count({ status: ifDefined(1) });
    // @ts-expect-error: the field has dates.
    await orders.totals({ groupBy: buckets("at", [1, 2]) });
    // @ts-expect-error: the field is no array.
    await orders.totals({ each: "status" });
    // @ts-expect-error: the second field is a text.
    await orders.totals({ of: ["at", "status"] });
    const [total] = await orders.totals({ of: ["at", "lines.cents"] });
    const typed: [[0, number], [Date | null, number | null], null] = [
      total!.sum,
      total!.max,
      total!.group,
    ];
    assertEquals(typed, [[0, 0], [null, null], null]);
  },

  "a filter that could select too much is refused": async (kv) => {
    const orders = kv.collection("refused/");
    const optional = { status: ifDefined("open") };
    for (
      const make of [
        () => or({}),
        () => or({ a: 1 }, and()),
        () => or(and(optional)),
        () => or({ a: is({ gte: ifDefined(1) }) }),
        () => is({ not: is({ gte: ifDefined(1) }) }),
        () => is({ not: ifDefined(1) as never }),
        () => is({ some: optional }),
        () => is({ at: [undefined as never, 1] }),
        () => is({ at: ["a", undefined] }),
        () => is({ some: { a: 1 }, gte: 1 } as never),
        () => and({ a: undefined }),
        () => and(undefined as never),
      ]
    ) assertThrows(make, TypeError);
    const either = or({ a: 1 }, { b: 1 });
    const copies = [
      JSON.parse(JSON.stringify(either)),
      structuredClone(either),
    ];
    for (const where of [{ ...either, c: 1 }, { ...either }, ...copies]) {
      await assertRejects(() => orders.count({ where }), TypeError);
    }
    const deep = or(or(or(or({ a: 1 }))));
    assertEquals(await orders.count({ where: deep }), 0);
    const wide = Array.from({ length: 64 }, (_, a) => ({ a }));
    assertEquals(await orders.count({ where: or(...wide) }), 0);
    for (const where of [and(deep), or(...wide, { b: 1 })]) {
      await assertCode(() => orders.count({ where }), "REQUEST_TOO_LARGE");
    }
    for (const bounds of [[1], [2, 1], [1, 1], [1, "2"], [null, 1]]) {
      assertThrows(() => buckets("a", bounds), DkvError, "ascending");
    }
  },

  "each, several sums and groups, buckets and dates": async (
    admin,
    cluster,
  ) => {
    await using kv = await create(cluster, "sharded", { shards: 2 });
    const tenant = await ordersOf(kv.tenants.of("acme"), "order/");
    for (const orders of [await ordersOf(admin, "totals/"), tenant]) {
      const totals = await orders.totals({
        each: "lines",
        where: { "lines.sku": "pear", "lines.count": is({ lt: 9 }) },
        of: ["lines.cents", "lines.count"],
        groupBy: ["lines.sku", buckets("at", [day(0), day(2)])],
      });
      const groups: [string | null, Date | null][] = totals.map((t) => t.group);
      assertEquals(groups, [["pear", null], ["pear", day(0)]]);
      assertEquals(totals.map(({ sum }) => sum), [[200, 5], [100, 1]]);
      assertEquals(
        await orders.by("status").totals({ equals: "done", of: "at" }),
        [{
          group: null,
          count: 2,
          sum: 0,
          min: day(2),
          max: day(3),
          mean: null,
        }],
      );
    }
    const loose = admin.collection("loose/");
    await loose.put("1", { n: 1, a: [1], b: [{ c: [1] }], g: 1 });
    await loose.put("2", { n: day(1), g: 2 });
    for (
      const [options, text] of [
        [{ of: "n", groupBy: "g" }, "both dates and numbers"],
        [{ groupBy: ["a", "b.c"] }, "both arrays"],
        [{ each: "b.c" }, "only one array"],
        [{ of: Array(9).fill("g") }, "totalsSumsMax"],
      ] as const
    ) {
      await assertRejects(
        () => loose.totals(options as object),
        DkvError,
        text,
      );
    }
  },

  "two paths through one array need some, each or and": async (kv) => {
    const orders = await ordersOf(kv, "shared/");
    const pear = { "lines.sku": "pear" }, many = { "lines.count": 9 };
    const where = { ...pear, ...many }, of = "lines.cents";
    for (
      const call of [
        () => orders.count({ where }),
        () => orders.by("status").page({ where: or(where) }),
        () => orders.totals({ of, groupBy: "lines.sku" }),
        () => orders.totals({ of, where: and(pear) }),
        () => orders.totals({ of, where: { [of]: is({ gt: 100 }) } }),
        () =>
          orders.totals({ of, where: { lines: is({ some: { count: 9 } }) } }),
      ]
    ) await assertRejects(call, DkvError, 'the same array, "lines"');
    assertEquals(await orders.count({ where: and(pear, many) }), 1);
    const byTag = await orders.totals({
      of,
      groupBy: "tags",
      where: { tags: "gift" },
    });
    assertEquals(byTag.map(({ sum }) => sum), [900_100, 900_100]);
    const nested = kv.collection("nested/");
    await nested.put("1", { a: [{ b: { x: 1, y: 1 }, c: [{ x: 1, y: 1 }] }] });
    const count = (some: Where<unknown>) =>
      nested.count({ where: { a: is({ some }) } });
    assertEquals(await count({ "b.x": 1, "b.y": 1 }), 1);
    await assertRejects(() => count({ "c.x": 1, "c.y": 1 }), DkvError, '"a.c"');
  },

  "the values of an index are a path through its array, too": async (kv) => {
    await ordersOf(kv, "indexed/");
    const pear = { "lines.sku": "pear" }, many = { "lines.count": 9 };
    const orders = kv.collection("indexed/", ORDER, {
      indexes: { "lines.sku": {}, status: { where: pear } },
    });
    const bySku = orders.by("lines.sku"), equals = "pear", of = "lines.cents";
    for (
      const call of [
        () => bySku.totals({ equals, of }),
        () => bySku.totals({ anyOf: [equals], groupBy: "lines.count" }),
        () => bySku.page({ startsWith: "pe", where: many }),
        () => orders.by("status").totals({ of }),
        () =>
          kv.transaction((tx) =>
            orders.in(tx).by("lines.sku").count({ equals, where: many })
          ),
      ]
    ) await assertRejects(call, DkvError, 'the same array, "lines"');
    const each = { equals, each: "lines", of } as const;
    await assertRejects(() => bySku.totals(each), DkvError, "in where");
    const sums = (totals: { sum: unknown }[]) => totals.map(({ sum }) => sum);
    assertEquals(sums(await bySku.totals({ ...each, where: pear })), [300]);
    assertEquals(
      sums(await bySku.totals({ ...each, groupBy: "lines.sku" })),
      [300, 900_000],
    );
    assertEquals(sums(await bySku.totals({ of })), [900_300]);
    assertEquals(await bySku.count({ equals, where: and(many) }), 1);
    const lines = is({ some: { sku: "pear", count: 9 } });
    assertEquals(await bySku.count({ equals, where: { lines } }), 0);

    const people = kv.collection("people/", unchecked<{ home: Home }>(), {
      indexes: { "home.city": {} },
    });
    type Home = { city?: string; rooms: number };
    await people.put("1", { home: { city: "Oslo", rooms: 2 } });
    await people.put("2", { home: { rooms: 3 } });
    for (const [equals, sum] of [["Oslo", 2], [null, 3]] as const) {
      const query = { equals, of: "home.rooms" } as const;
      assertEquals(sums(await people.by("home.city").totals(query)), [sum]);
    }
  },

  "a cursor belongs to its filter": async (kv) => {
    const orders = await ordersOf(kv, "cursors/");
    for (const source of [orders, orders.by("status")]) {
      const where = () => ({
        tags: "web",
        at: is({ anyOf: [day(1), day(2)] }),
      });
      const { cursor } = await source.page({ where: where(), limit: 1 });
      const again = { at: is({ anyOf: [day(2), day(1)] }), tags: "web" };
      const next = await source.page({ where: again, cursor });
      assertEquals(next.entries.length, 1);
      const plain = (await source.page({ limit: 1 })).cursor;
      for (
        const options of [
          { cursor },
          { cursor, where: { ...where(), tags: "gift" } },
          { cursor: plain, where: where() },
        ]
      ) await assertCode(() => source.page(options), "MALFORMED");
    }
    let cursor: string | null = null, pages = 0;
    do {
      const page = await orders.page({
        cursor,
        limit: 1,
        where: or({ status: "done" }),
      });
      const other = await orders.by("status").page({ cursor: cursor && null });
      pages += Math.sign(other.entries.length);
      cursor = page.cursor;
    } while (cursor !== null);
    assertEquals(pages, 2);
  },

  "a filter sees only what a read sees": async (kv) => {
    const shown = z.object({
      name: z.string(),
      posts: z.array(z.object({ likes: z.int() })),
    });
    const posts = [{ likes: 1, ip: "secret" }];
    await kv.put(
      "user/ann",
      JSON.stringify({ name: "ann", hash: "secret", posts }),
    );
    const described = kv.collection<unknown>("user/", shown);
    for (
      const options of [
        { groupBy: "hash" },
        { each: "hash" },
        { where: or({ name: "ann" }, { hash: "secret" }) },
        { where: { posts: is({ some: { ip: "secret" } }) } },
        { where: { posts: is({ at: ["ip", "secret"] }) } },
        { where: { "name.first": "ann" } },
      ]
    ) {
      await assertRejects(
        () => described.totals(options),
        TypeError,
        "no field",
      );
    }
    const union = z.union([shown, z.object({ hash: z.string() })]);
    for (const schema of [undescribed(shown), union]) {
      const users = kv.collection<unknown>("user/", schema);
      const groups = await users.totals({
        groupBy: "hash",
        where: { name: "ann" },
      });
      assertEquals(groups.map(({ group, count }) => [group, count]), [[
        null,
        1,
      ]]);
      assertEquals(keysOf(await users.page({ where: { hash: "secret" } })), "");
    }
    // An invalid record doesn't tell a right guess from a wrong one.
    await kv.put("invalid/eve", '{"name":7,"hash":"secret"}');
    const invalid = kv.collection<unknown>("invalid/", undescribed(shown));
    for (const hash of ["secret", "wrong", 7]) {
      await assertRejects(
        () => invalid.count({ where: { hash } }),
        InvalidValueError,
      );
    }
    const raw = kv.collection("user/", unchecked());
    assertEquals(await raw.count({ where: { hash: "secret" } }), 1);
  },

  "a value of another type is reported": async (kv) => {
    await kv.put("typed/1", '{"amount":"20","n":null}');
    await kv.put("typed/2", '{"amount":null,"n":1}');
    const schema = z.object({ amount: z.number().nullable() });
    const orders = kv.collection("typed/", schema);
    for (const amount of [20, is({ gt: 9 }), is({ not: 20 })]) {
      const count = () => orders.count({ where: { amount } });
      await assertRejects(count, InvalidValueError);
    }
    const { entries } = await orders.page({ where: { amount: 20 } });
    assert(entries[0]!.error instanceof InvalidValueError);
    const sentences: string[] = [];
    for (const field of ["amount", "n", "none"]) {
      const scan = {
        records: { prefix: "typed/" },
        conditions: [{ field, gt: "9", isNegated: false }],
        onOtherTypes: (sentence: string) => void sentences.push(sentence),
      };
      await totalStored(kv, scan);
      await Array.fromAsync(listStored(kv, scan));
    }
    const sentence =
      'The filter compares "amount" with a number, but the scan met only texts there';
    assertEquals(sentences, [sentence, sentence]);
  },

  "an invalid record of another branch doesn't equal a value": async (kv) => {
    const pets = kv.collection(
      "pet/",
      z.union([
        z.object({ kind: z.literal("fish") }),
        z.object({ kind: z.literal("dog"), legs: z.int() }),
      ]),
    );
    await kv.put("pet/1", '{"kind":"dog","legs":"four"}');
    await kv.put("pet/2", '{"kind":"fish","legs":4}');
    await pets.put("3", { kind: "dog", legs: 4 });
    assertEquals(await pets.count({ where: { legs: 4 } }), 1);
    const where = { legs: is({ gte: 4 }) };
    await assertRejects(() => pets.count({ where }), InvalidValueError);
  },

  "contains ignores case and composition, but not accents": async (kv) => {
    const files = kv.collection<{ name: string }>("file/");
    const names = [
      "İstanbul",
      "Menü".normalize("NFD"),
      "회의록".normalize("NFD"),
    ];
    await Promise.all(names.map((name, at) => files.put(`${at}`, { name })));
    const found = await Promise.all(
      ["istanbul", "MENÜ", "회의록", "menu"].map(async (contains) =>
        keysOf(await files.page({ where: { name: is({ contains }) } }))
      ),
    );
    assertEquals(found, ["0", "1", "2", ""]);
  },

  "transactions and live views see the elements": async (kv) => {
    const orders = await ordersOf(kv, "live/");
    const where = or({ "lines.sku": "pear" }, { "lines.sku": "plum" });
    const sales = { each: "lines", of: "lines.cents", where } as const;
    let runs = 0;
    await using view = kv.live(async (tx) => {
      runs++;
      return (await orders.in(tx).totals(sales))[0]!.sum;
    });
    assertEquals((await view.next()).value, 300);
    const waiting = view.next();
    await orders.put("2", { ...ORDERS[2]!, lines: [line("piano", 1, 7)] });
    const own = await kv.transaction(async (tx) => {
      const lines = [line("plum", 1, 5), line("piano", 1, 7)];
      await orders.in(tx).put("3", { ...ORDERS[2]!, lines });
      return (await orders.in(tx).totals(sales))[0]!.sum;
    });
    assertEquals([own, (await waiting).value, runs], [305, 305, 2]);
  },
});
