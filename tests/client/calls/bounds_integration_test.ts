/** The bounds `gt`, `gte`, `lt` and `lte`, in every call that takes a range. */

import { assertEquals, assertRejects } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import {
  type Client,
  connect,
  type KeyRange,
  type Keyspace,
  type RangeBounds,
} from "../../../client/client.ts";
import { History } from "../../../client/history.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { Users } from "../../../client/users.ts";
import { clusterTest, ONE_NODE } from "../../harness/cluster.ts";
import { clientSteps, inEachKind, rejectsWith } from "../helpers.ts";

/** The keys with a zero byte are the first keys after the bounds. */
const KEYS = ["log/1", "log/1\0", "log/2", "log/3", "log/3\0"];
const RANGES: readonly [KeyRange, string[]][] = [
  [{ gt: "log/1", lte: "log/3" }, KEYS.slice(1, 4)],
  [{ gte: "log/1", lt: "log/3" }, KEYS.slice(0, 3)],
  [{ gte: "log/2", lte: new TextEncoder().encode("log/2") }, ["log/2"]],
];

const keysOf = (entries: readonly { key: string }[]) =>
  entries.map(({ key }) => key);

/** Runs a check for each range, with and without a prefix. Each check begins with all keys. */
function forEachRange(
  check: (kv: Keyspace, range: KeyRange, inside: string[]) => Promise<void>,
) {
  return inEachKind(async (client) => {
    const spaces = [client, client.prefix("app/"), client.tenants.of("acme")];
    for (const kv of spaces) {
      for (const [range, inside] of RANGES) {
        await putAll(kv);
        await check(kv, range, inside);
      }
    }
  });
}

async function putAll(kv: Keyspace): Promise<void> {
  await Promise.all(KEYS.map((key) => kv.put(key, "{}")));
}

async function missingKeys(kv: Keyspace): Promise<string[]> {
  const left = keysOf(await kv.list({ prefix: "log/" }).toArray());
  return KEYS.filter((key) => !left.includes(key));
}

const decimal = (text: string) => ({ $numberDecimal: text });
const PRICES = ["9.99", "10", "19.99", "19.990000000000000000001"];
const PRICE_RANGE = { gt: 9.99, lte: decimal("19.99") };

async function productsOf(kv: Keyspace) {
  const indexes = { price: {} };
  const products = kv.collection("product/", undefined, { indexes });
  for (const price of PRICES) {
    await products.put(price, { price: decimal(price) });
  }
  return products;
}

/** Each way to query the prices. The last call deletes. */
async function queriesOf(kv: Client, range: RangeBounds<number | string>) {
  const products = await productsOf(kv);
  const index = { prefix: "product/", name: "price" };
  const query = { type: "query", index, range } as const;
  return [
    () => products.by("price").page({ range }),
    () => products.by("price").count({ range }),
    () => new LowLevel(kv).transact({ compares: [], then: [query] }),
    () => kv.transaction((tx) => products.in(tx).by("price").count({ range })),
    () => kv.transaction((tx) => products.in(tx).by("price").delete({ range })),
    () => products.by("price").delete({ range }),
  ];
}

clientSteps("bounds", {
  "reads of keys": forEachRange(async (kv, range, inside) => {
    for (const source of [kv, kv.collection("")]) {
      assertEquals(keysOf(await source.list({ range }).toArray()), inside);
      assertEquals(await source.count({ range }), inside.length);
      const options = { range, reverse: true };
      const { entries, cursor } = await source.page({ ...options, limit: 1 });
      const rest = cursor && await source.page({ ...options, cursor });
      const all = [...entries, ...rest ? rest.entries : []];
      assertEquals(keysOf(all), inside.toReversed());
    }
  }),

  "deletes of keys": forEachRange(async (kv, range, inside) => {
    const deletes = [
      () => kv.deleteRange({ range }),
      () => kv.collection("").deleteRange({ range }),
      () => kv.atomic().deleteRange({ range }).commit(),
      () => kv.transaction((tx) => tx.deleteRange({ range })),
      () => new LowLevel(kv).batch([{ type: "delete", range }]),
    ];
    for (const deleteThem of deletes) {
      await putAll(kv);
      await deleteThem();
      assertEquals(await missingKeys(kv), inside);
    }
  }),

  "own writes and conflicts": forEachRange(async (kv, range, inside) => {
    for (const key of KEYS) {
      await kv.delete(key);
      let runs = 0;
      await kv.transaction(async (tx) => {
        await tx.count({ range });
        if (++runs === 1) await kv.outsideTransaction(() => kv.put(key, "{}"));
        tx.put("log/9", "");
      });
      assertEquals(runs, inside.includes(key) ? 2 : 1);
    }
    await kv.deleteRange({ prefix: "log/" });
    await kv.transaction(async (tx) => {
      for (const key of KEYS) tx.put(key, "{}");
      assertEquals(keysOf(await tx.list({ range }).toArray()), inside);
    });
  }),

  "watches and reverts": forEachRange(async (kv, range, inside) => {
    const { revision } = await kv.deleteRange({ prefix: "log/" });
    await new History(kv).undo({ range, revision: revision! });
    assertEquals(keysOf(await kv.list({ prefix: "log/" }).toArray()), inside);
    await using watch = kv.watch({ range });
    await watch.started();
    for (const key of [...KEYS, inside[0]!]) await kv.put(key, "{}");
    for (const key of [...inside, inside[0]]) {
      assertEquals((await watch.next()).value?.key, key);
    }
  }),

  async "permissions"(kv) {
    const users = new Users(kv);
    await users.addRole("reader");
    await users.grantPermission("reader", "read", {
      range: { gt: "a", lte: "b" },
    });
    const range = { start: "a\0", end: "b\0" };
    await users.revokePermission("reader", { range });
    assertEquals((await users.list()).roles[0]?.permissions, []);
  },

  async "a permission can be revoked as it is listed"(kv) {
    const users = new Users(kv);
    const listed = async () =>
      (await users.list()).roles.find(({ name }) => name === "open")!
        .permissions;
    await users.addRole("open");
    for (const range of [{}, { start: "a" }, { end: "b" }]) {
      await users.grantPermission("open", "read", { range });
    }
    assertEquals((await listed()).length, 3);
    for (const { access: _, database, ...range } of await listed()) {
      await users.revokePermission("open", { range }, { database });
    }
    assertEquals(await listed(), []);
  },

  async "a bound can be the longest key"(kv) {
    const longest = "k".repeat(LIMITS.keyBytesMax);
    await kv.put(longest, "");
    await kv.transaction(async (tx) => {
      assertEquals(await tx.count({ range: { lte: longest } }), 1);
      tx.deleteRange({ range: { gt: longest } });
    });
    assertEquals(
      (await kv.deleteRange({ range: { lte: longest } })).deleted,
      1,
    );
  },

  "decimals in an index": inEachKind(async (client) => {
    const products = await productsOf(client.tenants.of("acme"));
    const byPrice = products.by("price"), query = { range: PRICE_RANGE };
    assertEquals(keysOf(await byPrice.list(query).toArray()), ["10", "19.99"]);
    const { cursor } = await byPrice.page({ ...query, limit: 1 });
    const range = { gte: PRICE_RANGE.gt, lte: PRICE_RANGE.lte };
    await rejectsWith("MALFORMED", byPrice.page({ range, cursor }));
    assertEquals(await byPrice.delete(query), { deleted: 2 });
    assertEquals(await products.count(), 2);
  }),

  async "two bounds for one side, or an undefined bound of a delete, are refused"(
    kv,
  ) {
    await putAll(kv);
    const byPrice = (await productsOf(kv)).by("price");
    const deletesOf = (range: RangeBounds<string>) => [
      () => kv.deleteRange({ range }),
      async () => await kv.atomic().deleteRange({ range }).commit(),
      () => kv.transaction((tx) => tx.deleteRange({ range })),
      () => new History(kv).revert({ range, since: 1 }),
      () => new Users(kv).grantPermission("reader", "read", { range }),
      () => byPrice.delete({ range }),
    ];
    const twice = [
      { gt: "a", gte: "a" },
      { gt: "a", start: "" },
      { lte: "z", lt: "z" },
      { lt: "z", end: "z" },
    ];
    for (const range of twice) {
      const reads = [() => kv.page({ range }), () => byPrice.count({ range })];
      for (const call of [...reads, ...deletesOf(range)]) {
        await assertRejects(call, TypeError, Object.keys(range)[0]);
      }
    }
    for (const name of ["gt", "gte", "lt", "lte"]) {
      const range = { [name]: undefined };
      for (const call of deletesOf(range)) await assertRejects(call, TypeError);
    }
    assertEquals(await kv.count(), KEYS.length + PRICES.length);
  },

  async "a query keeps its values if the program reuses their objects"(kv) {
    const indexes = { at: {} };
    const visits = kv.collection("visit/", undefined, { indexes });
    await visits.ready();
    const filtersOf = (day: Date) => [
      { range: { lte: day } },
      { equals: day },
      { anyOf: [day] },
    ];
    for (const at of [0, 1, 2]) {
      await visits.delete("a");
      let runs = 0;
      await kv.transaction(async (tx) => {
        const day = new Date(1000);
        await visits.in(tx).by("at").count(filtersOf(day)[at]);
        day.setTime(0);
        if (++runs === 1) {
          await kv.outsideTransaction(() =>
            visits.put("a", { at: new Date(1000) })
          );
        }
        tx.put("total", "");
      });
      assertEquals(runs, 2);
    }

    const range = { lte: 10 };
    const deleting = (await productsOf(kv)).by("price").delete({ range });
    range.lte = 20;
    assertEquals(await deleting, { deleted: 2 });
  },

  async "a low-level delete removes no more than its filter named at the call"(
    kv,
  ) {
    await (await productsOf(kv)).ready();
    const { indexes } = new LowLevel(kv);
    const index = { prefix: "product/", name: "price", fields: ["price"] };
    class Lost {
      get lte(): number | undefined {
        return undefined;
      }
    }
    const inherited = Object.create({ equals: [10] });
    for (const filter of [{ range: new Lost() }, inherited]) {
      await assertRejects(() => indexes.delete(index, filter), TypeError);
    }
    const range = { lte: 10 };
    const deleting = indexes.delete(index, { range });
    range.lte = 20;
    assertEquals(await deleting, { deleted: 2 });
  },

  async "a promise, a map or a date is not a range without bounds"(kv) {
    await putAll(kv);
    const byPrice = (await productsOf(kv)).by("price");
    const forgotten = Promise.resolve({ gt: "z" });
    for (const wrong of [forgotten, new Map([["gt", "z"]]), new Date()]) {
      const range = wrong as KeyRange;
      for (
        const call of [
          () => kv.deleteRange({ range }),
          () => byPrice.delete({ range }),
        ]
      ) {
        await assertRejects(call, TypeError, "range must be");
      }
    }
    assertEquals(await kv.count(), KEYS.length + PRICES.length);
  },

  async "reads and deletes refuse bounds of two types"(kv) {
    const byPrice = (await productsOf(kv)).by("price");
    // Texts sort after all numbers, so this range would have every price from 10 on.
    const range = { gte: 10, lte: "10" };
    await rejectsWith("INDEX_INVALID", byPrice.delete({ range }));
    await rejectsWith("INDEX_INVALID", byPrice.count({ range }));
    await rejectsWith("INDEX_INVALID", byPrice.page({ range }));
    for (const query of await queriesOf(kv, range)) {
      await rejectsWith("INDEX_INVALID", query());
    }
    const numbers = { gte: 10n, lte: decimal("10") };
    assertEquals(await byPrice.delete({ range: numbers }), { deleted: 1 });
  },

  async "a value from a request can't bring its own operator"(kv) {
    const byPrice = (await productsOf(kv)).by("price");
    const range = { gte: JSON.parse('{"$gt":0}') };
    await assertRejects(() => byPrice.count({ range }), TypeError);
    assertEquals(await byPrice.count({ range: { gte: '{"$gt":0}' } }), 0);
  },
});

clusterTest(
  "bounds: every call with a query takes gt and lte",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    const queries = await queriesOf(kv, { gt: 9.99, lte: 19.99 });
    assertEquals(await kv.count({ range: { gt: "a", lte: "z" } }), 4);
    for (const query of queries) await query();
    assertEquals(await kv.count({ prefix: "product/" }), 2);
  },
);
