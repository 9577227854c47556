/** `kv.indexes` on a real node, in each kind of database. */

import { assertEquals, assertRejects } from "@std/assert";
import {
  type Client,
  connect,
  type Entry,
  json,
} from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { clientSteps, inEachKind, rejectsWith } from "../helpers.ts";

function keysOf(
  entries: AsyncIterable<Entry> | Iterable<Entry>,
): Promise<string[]> {
  return Array.fromAsync(entries, ({ key }) => key);
}

function putAll(
  kv: Pick<Client, "put">,
  records: readonly object[],
): Promise<unknown> {
  return Promise.all(
    records.map((record, at) => kv.put(`o/${at}`, json(record))),
  );
}

const day = (number: number) => new Date(Date.UTC(2026, 0, number));
const order = (customer: string, number: number) => ({
  customer,
  at: { $date: day(number) },
});

clientSteps("indexes", {
  "are created, queried, listed and dropped below a prefix": inEachKind(
    async (kv) => {
      const shop = kv.prefix("shöp/");
      const { indexes } = shop;
      const queries = new LowLevel(shop).indexes;
      await putAll(shop, [
        order("ann", 3),
        order("bob", 2),
        order("ann", 1),
        order("ann", 2),
      ]);
      const named = { prefix: "o/", name: "newest" };
      const info = await indexes.create({
        ...named,
        fields: ["customer", "at"],
      });
      assertEquals([info.prefix, info.state, info.entries], ["o/", "ready", 4]);
      assertEquals(await indexes.list(), [info]);
      assertEquals(await kv.indexes.list(), [{ ...info, prefix: "shöp/o/" }]);
      assertEquals(await indexes.list({ ...named, name: "new" }), []);

      const ofAnn = { equals: ["ann"], reverse: true };
      assertEquals(await keysOf(queries.query(named, ofAnn)), [
        "o/0",
        "o/3",
        "o/2",
      ]);
      const range = { start: day(2) };
      assertEquals(await queries.count(info, { equals: ["ann"], range }), 2);
      const first = await queries.page(info, { ...ofAnn, limit: 2 });
      const rest = await queries.page(info, { ...ofAnn, cursor: first.cursor });
      assertEquals(
        [await keysOf(first.entries), await keysOf(rest.entries), rest.cursor],
        [["o/0", "o/3"], ["o/2"], null],
      );
      const { results: [result] } = await new LowLevel(shop).transact({
        then: [{ type: "query", index: named, equals: ["bob"] }],
      });
      assertEquals(result?.type === "query" && await keysOf(result.entries), [
        "o/1",
      ]);

      await indexes.drop(named);
      await rejectsWith("INDEX_NOT_FOUND", queries.count(info));
    },
  ),

  async "a long query has one revision, also over fetch"(kv, cluster) {
    const records = Array.from({ length: 2100 }, (_, n) => ({ n }));
    await putAll(kv, records);
    const index = await kv.indexes.create({ prefix: "o/", name: "n" });
    assertEquals([index.state, index.entries], ["ready", records.length]);
    await using web = await connect(`http://${cluster.addresses[0]}`, {
      timeoutMs: 60_000,
    });
    for (
      const [client, allowStale] of [
        [kv, false],
        [web, false],
        [web, true],
      ] as const
    ) {
      await kv.put("o/2099", json(records.at(-1)));
      const found = [];
      for await (
        const entry of new LowLevel(client).indexes.query(index, { allowStale })
      ) {
        if (found.push(entry.json()) === 1) await kv.delete("o/2099");
      }
      assertEquals(found, records);
    }
    assertEquals(
      (await keysOf(new LowLevel(kv).indexes.query(index, { limit: 1500 })))
        .length,
      1500,
    );
    await kv.indexes.drop(index);
  },

  async "a query sees the awaited writes, and waits for no others"(kv) {
    const index = await kv.indexes.create({ prefix: "o/", name: "n" });
    const { promise: isChecked, resolve } = Promise.withResolvers<void>();
    const validate = async (value: unknown) => (await isChecked, { value });
    const slow = kv.collection("o/", {
      "~standard": { validate },
    });
    const slowPut = slow.put("b", { n: 1 });
    await kv.put("o/a", json({ n: 1 }));
    assertEquals(await new LowLevel(kv).indexes.count(index), 1);
    resolve();
    await slowPut;
    assertEquals(await new LowLevel(kv).indexes.count(index), 2);
    await kv.indexes.drop(index);
  },

  async "mistakes and failed builds have their errors"(kv) {
    await putAll(kv, [{ n: 1 }, { n: 1 }]);
    const index = { prefix: "o/", name: "n", fields: ["n"], unique: true };
    await rejectsWith("UNIQUE_VIOLATION", kv.indexes.create(index));
    await rejectsWith(
      "UNIQUE_VIOLATION",
      new LowLevel(kv).indexes.count(index),
    );
    assertEquals((await kv.indexes.list())[0]?.error?.index, "n");
    await kv.delete("o/1");
    await kv.indexes.create(index);
    await rejectsWith(
      "INDEX_INVALID",
      new LowLevel(kv).indexes.count(index, { equals: [1, 2] }),
    );
    await rejectsWith(
      "RANGE_INVERTED",
      new LowLevel(kv).indexes.count(index, { range: { start: 2, end: 1 } }),
    );
    await rejectsWith(
      "MALFORMED",
      new LowLevel(kv).indexes.page(index, { cursor: "?" }),
    );
    await assertRejects(
      () => new LowLevel(kv).indexes.count(index, { equals: [NaN] }),
      TypeError,
    );
    await kv.indexes.drop(index);
  },
});
