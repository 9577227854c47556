/** The kinds of queries and indexes as a program uses them. The store has a model of its own. */

import { assertEquals, assertMatch, assertRejects } from "@std/assert";
import { z } from "zod";
import {
  type Client,
  type CollectionIndex,
  type Page,
  type Tx,
  unchecked,
} from "../../../client/client.ts";
import type { NoReadOptions } from "../../../client/collections/read_types.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { INDEXES_DELETE_MATCHES } from "../../../proto/generated/kvstore_client.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { rawCalls } from "../../harness/raw_calls.ts";
import { clientSteps, create, inEachKind, rejectsWith } from "../helpers.ts";

const Ticket = z.object({
  status: z.enum(["new", "open", "done"]).default("new"),
  rank: z.number().default(0),
  owner: z.string().nullish(),
  tags: z.array(z.string()).default([]),
});
const ticketsOf = (kv: Client, prefix: string) =>
  kv.prefix(prefix).collection("ticket/", Ticket, {
    indexes: {
      owner: { ignoreCase: true },
      tags: {},
      board: { fields: ["status", "rank"] },
      rank: { where: { status: "open" } },
    },
  });
const keysOf = async (items: AsyncIterable<{ key: string }>) =>
  (await Array.fromAsync(items, ({ key }) => key)).join("");
const numbers = (length: number) => Array.from({ length }, (_, at) => at);

type Pager = (
  options: { limit: number; reverse: boolean; cursor: string | null },
) => Promise<Page<{ key: string }>>;

const keysOn = ({ entries }: Page<{ key: string }>) =>
  entries.map(({ key }) => key);

/** Goes to the last page, back to the first page, and also turns around at each page. */
async function checkBothWays(page: Pager, count: number): Promise<void> {
  const limit = 3;
  for (const reverse of [false, true]) {
    const all = keysOn(await page({ limit: 100, reverse, cursor: null }));
    assertEquals(all.length, count);
    const [forth, back] = [{ limit, reverse }, { limit, reverse: !reverse }];
    let cursor: string | null = null;
    let at = 0;
    for (; at + limit < count; at += limit) {
      ({ cursor } = await page({ ...forth, cursor }));
    }
    for (; at > 0; at -= limit) {
      const next = await page({ ...forth, cursor });
      assertEquals(keysOn(next), all.slice(at, at + limit));
      const before = await page({ ...back, cursor });
      assertEquals(keysOn(before).reverse(), all.slice(at - limit, at));
      cursor = before.cursor;
    }
    assertEquals(cursor, null);
  }
}

clientSteps("queries of collections", {
  "pages go both ways, by key and by an index": inEachKind(async (kv) => {
    const tickets = ticketsOf(kv, "ways/");
    // Each key begins with the key before it, ranks repeat, and the tags lie far apart.
    const ticketAt = (at: number) =>
      ["k".repeat(at + 1), {
        rank: at % 3,
        tags: [`a${at % 4}`, `m${at * 7 % 10}`, `z${at % 5}`].slice(at % 3),
      }] satisfies [string, unknown];
    const check = async (
      collection: Pick<ReturnType<typeof tickets.in>, "by" | "page">,
    ) => {
      const [board, tags] = [collection.by("board"), collection.by("tags")];
      const range = { start: "kk", end: "k".repeat(10) };
      await checkBothWays((page) => collection.page(page), 10);
      await checkBothWays((page) => collection.page({ ...page, range }), 8);
      await checkBothWays((page) => board.page(page), 10);
      await checkBothWays(
        (page) => board.page({ ...page, equals: "new", anyOf: [0, 2] }),
        7,
      );
      await checkBothWays((page) => tags.page(page), 10);
      await checkBothWays(
        (page) => tags.page({ ...page, range: { start: "b" } }),
        10,
      );
    };
    await Promise.all(
      [0, 2, 4, 6, 8].map((at) => tickets.put(...ticketAt(at))),
    );
    await tickets.by("tags").count();
    let runs = 0;
    await kv.transaction(async (tx) => {
      runs++;
      for (const at of [1, 3, 4, 5, 7, 9]) {
        await tickets.in(tx).put(...ticketAt(at));
      }
      await check(tickets.in(tx));
    });
    assertEquals(runs, 1);
    await check(tickets);
  }),

  "the page before follows changes, which are conflicts for a transaction":
    async (kv) => {
      const tickets = ticketsOf(kv, "changes/");
      await Promise.all(
        [..."abcdef"].map((key, rank) => tickets.put(key, { rank })),
      );
      const byKey = await tickets.page({ limit: 4 });
      const { cursor } = await tickets.by("board").page({ limit: 4 });
      const back = { limit: 2, reverse: true };
      const seen: string[] = [];
      await kv.transaction(async (tx) => {
        const page = await tickets.in(tx).by("board").page({ ...back, cursor });
        const runs = seen.push(keysOn(page).join(""));
        if (runs === 1) {
          await kv.outsideTransaction(() => tickets.put("d", { rank: 9 }));
        }
        if (runs === 2) await kv.outsideTransaction(() => tickets.delete("c"));
        if (runs === 3) await kv.outsideTransaction(() => tickets.delete("e")); // Beyond the cursor.
        tx.put("changes/seen", "");
      });
      assertEquals(seen, ["dc", "cb", "ba"]);
      await tickets.delete("d");
      const page = await tickets.page({ ...back, cursor: byKey.cursor });
      assertEquals([keysOn(page), page.cursor], [["b", "a"], null]);
    },

  async "pages go both ways across shards, and in a tenant's index"(
    _,
    cluster,
  ) {
    await using kv = await create(cluster, "ways", { shards: 3 });
    const tickets = kv.tenants.collection("ticket/", Ticket, {
      indexes: { tags: {} },
    });
    await Promise.all(
      numbers(16).map((at) =>
        tickets.of(`t${at < 8 ? 0 : at}`).put(`${at}`, {
          tags: [`${at % 3}`, `${at}`],
        })
      ),
    );
    await checkBothWays((page) => kv.page(page), 16);
    const byTag = tickets.of("t0").by("tags");
    await checkBothWays((page) => byTag.page(page), 8);
    const anyOf = ["0", "1", "3", "5"];
    await checkBothWays((page) => byTag.page({ ...page, anyOf }), 7);
    assertEquals(await keysOf(byTag.list({ anyOf, offset: 2 })), "34567");
  },

  "the commit checks each range of a feed only as far as the page has come":
    async (kv) => {
      const tickets = ticketsOf(kv, "feed/");
      const stored = [..."abcdef"].map((key, rank) =>
        tickets.put(key, { rank, status: rank % 2 ? "open" : "new" })
      );
      await Promise.all(stored);
      await tickets.by("board").count();
      const feed = { anyOf: ["new", "open"], offset: 1, limit: 1 } as const;
      const seen: string[] = [];
      await kv.transaction(async (tx) => {
        const runs = seen.push(
          await keysOf(tickets.in(tx).by("board").list(feed)),
        );
        // The first two changes are among the skipped records, in each of the ranges.
        if (runs === 1) {
          await kv.outsideTransaction(() =>
            tickets.put("g", { rank: -1, status: "open" })
          );
        }
        if (runs === 2) {
          await kv.outsideTransaction(() =>
            tickets.put("h", { rank: -2, status: "new" })
          );
        }
        if (runs === 3) {
          await kv.outsideTransaction(() => tickets.deleteMany([..."abcdef"]));
        }
        tx.put("feed/seen", "");
      });
      assertEquals(seen, ["b", "a", "g"]);
    },

  "an offset applies once, and not with a cursor": async (kv) => {
    const years = kv.collection("offset/", unchecked<{ year: number }>(), {
      indexes: { year: {} },
    });
    await kv.transaction((tx) => {
      for (const year of numbers(1010)) years.in(tx).put(`${year}`, { year });
    });
    const check = async (
      index: CollectionIndex<{ year: number }, [number], NoReadOptions>,
    ) => {
      // The records need two responses.
      const listed = await Array.fromAsync(
        index.list({ offset: 3 }),
        ({ value }) => value.year,
      );
      assertEquals(listed, numbers(1010).slice(3));
      const { cursor } = await index.page({
        offset: 1004,
        limit: 4,
        cursor: null,
      });
      assertEquals(keysOn(await index.page({ cursor })), ["1008", "1009"]);
      assertEquals(await index.page({ offset: Number.MAX_SAFE_INTEGER }), {
        entries: [],
        cursor: null,
      });
      await assertRejects(
        () => index.page({ offset: 1, cursor }),
        TypeError,
        "cursor",
      );
      for (const offset of [-1, 0.5, NaN, Infinity]) {
        await assertRejects(() => index.page({ offset }), TypeError, "offset");
      }
    };
    await check(years.by("year"));
    await kv.transaction((tx) => check(years.in(tx).by("year")));
    const stale = { offset: 1009, allowStale: true };
    assertEquals(await keysOf(years.by("year").list(stale)), "1009");
  },

  "an address that is taken is found, until a soft delete frees it": async (
    kv,
  ) => {
    const User = z.object({
      email: z.string(),
      deletedAt: z.date().optional(),
    });
    const users = kv.collection("user/", User, {
      indexes: {
        email: { unique: true, ignoreCase: true, where: { deletedAt: null } },
      },
    });
    const [amy, twin] = [
      { email: "Amy@example.com" },
      { email: "AMY@example.com" },
    ];
    await users.put("1", amy);
    await rejectsWith("UNIQUE_VIOLATION", users.put("2", twin));
    assertEquals(await users.by("email").getRecord(twin.email), {
      key: "1",
      value: amy,
    });
    await users.put("1", { ...amy, deletedAt: new Date() });
    assertEquals(await users.by("email").getRecord(amy.email), null);
    await users.put("2", twin);
    await rejectsWith("UNIQUE_VIOLATION", users.put("1", amy));
    const [info] = await kv.indexes.list({ prefix: "user/" });
    assertEquals([info!.ignoreCase, info!.where], [true, { deletedAt: null }]);
    await kv.indexes.drop(info!);
  },

  "each kind of query sees stored records, and the writes of its transaction":
    inEachKind(async (kv) => {
      const tickets = ticketsOf(kv, "kinds/");
      await tickets.put("a", { owner: "Ann", tags: ["x", "z"], rank: 3 });
      await tickets.put("b", { status: "open", rank: 2 });
      const check = async (
        collection: Pick<ReturnType<typeof tickets.in>, "by">,
      ) => {
        const lists = [
          collection.by("owner").list({ equals: null }),
          collection.by("owner").list({ startsWith: "aN" }),
          collection.by("owner").list({ anyOf: ["ann", null, "ANN"] }),
          collection.by("owner").list({ anyOf: [] }),
          collection.by("board").list({
            anyOf: ["open", "new"],
            range: { start: 2 },
          }),
          collection.by("board").list({ anyOf: [["open", 1], ["new", 3]] }),
          collection.by("board").list({ equals: "open", anyOf: [2, 3] }),
          collection.by("tags").list({ range: { start: "w" } }),
          collection.by("tags").list({ range: { start: "w" }, reverse: true }),
          collection.by("rank").list(),
        ];
        assertEquals(
          await Promise.all(lists.map(keysOf)),
          ["bc", "da", "abc", "", "ba", "ac", "b", "ca", "ac", "cb"],
        );
        const query = { anyOf: [..."wxyz"] };
        assertEquals(await collection.by("tags").count(query), 2);
        const { cursor } = await collection.by("tags").page({
          ...query,
          limit: 1,
        });
        const { entries } = await collection.by("tags").page({
          ...query,
          cursor,
        });
        assertEquals(entries.map(({ key }) => key), ["c"]);
        await rejectsWith(
          "MALFORMED",
          collection.by("owner").page({ ...query, cursor }),
        );
        await rejectsWith("MALFORMED", collection.by("tags").page({ cursor }));
        await rejectsWith(
          "MALFORMED",
          collection.by("tags").page({ cursor, reverse: true }),
        );
      };
      await kv.transaction(async (tx) => {
        const collection = tickets.in(tx);
        await collection.put("c", {
          owner: null,
          status: "open",
          rank: 1,
          tags: ["w", "y"],
        });
        await collection.put("d", { owner: "ANDY" });
        await check(collection);
      });
      await check(tickets);
    }),

  "a delete in a transaction is atomic": async (kv) => {
    const tickets = ticketsOf(kv, "atomic/");
    await Promise.all(
      numbers(200).map((rank) => tickets.put(`${rank}`, { rank })),
    );
    const deleteBelow = (tx: Tx, end: number) =>
      tickets.in(tx).by("board").delete({ equals: "new", range: { end } });
    const counts: number[] = [];
    await kv.transaction(async (tx) => {
      await tickets.in(tx).put("own", {});
      counts.push((await deleteBelow(tx, 10)).deleted);
      if (counts.length === 1) {
        await kv.outsideTransaction(() => tickets.put("3", { status: "open" }));
      }
    });
    assertEquals([counts, await tickets.count()], [[11, 10], 191]);
    // What no node would accept is refused before all matches are read.
    using _limits = smallerLimits({ transactionOperationsMax: 150 });
    await kv.transaction((tx) =>
      rejectsWith("TOO_MANY_OPERATIONS", deleteBelow(tx, 200))
    );
  },

  "a batch of a delete is bounded, and is applied once": async (kv) => {
    using _limits = smallerLimits({
      queryDeleteBatchKeys: 10,
      queryDeleteBatchBytes: 1000,
    });
    const tickets = ticketsOf(kv, "batch/");
    await Promise.all(
      numbers(9).map((rank) => tickets.put(`${rank}`, { rank, owner: "ann" })),
    );
    const board = { prefix: "batch/ticket/", name: "board" };
    const index = { ...board, fields: [], unique: false };
    const range = { index, equals: ['"new"'] };
    const batch = async (sequence: number) => {
      const writeId = { client: new Uint8Array(16), sequence, doneBelow: 1 };
      const { deleted, more } = await rawCalls(kv).call(
        INDEXES_DELETE_MATCHES,
        {
          range,
          writeId,
        },
      );
      return [deleted, more, await keysOf(tickets.list())];
    };
    // A ticket has three entries.
    assertEquals(await batch(1), [3, true, "345678"]);
    assertEquals(await batch(1), [3, true, "345678"]);
    await tickets.put("3", { status: "open" });
    await tickets.put("8", { rank: -1, owner: "x".repeat(1000) });
    assertEquals(await batch(2), [1, true, "34567"]);
    assertEquals(await tickets.by("board").delete({ equals: "new" }), {
      deleted: 4,
    });
    assertEquals(await batch(3), [0, false, "3"]);
    assertEquals(await new LowLevel(kv).indexes.delete(board, { range: {} }), {
      deleted: 1,
    });
  },

  "cursors and deletes work after a split, and with a full quota": async (
    admin,
    cluster,
  ) => {
    await using kv = await create(cluster, "tenants", { shards: 1 });
    const query = { anyOf: ["x", "y"] };
    const tenants = await Promise.all(
      numbers(6).map(async (tenant) => {
        const tickets = ticketsOf(kv, `${tenant}/`);
        for (const key of "ab") await tickets.put(key, { tags: ["x", "y"] });
        const byTag = tickets.by("tags");
        const { cursor } = await byTag.page({ ...query, limit: 1 });
        return { byTag, cursor };
      }),
    );
    await admin.databases.split("tenants", { shards: 2 });
    await admin.databases.setQuota("tenants", { keys: 2 });
    await rejectsWith("QUOTA_EXCEEDED", kv.put("0/more", ""));
    for (const { byTag, cursor } of tenants) {
      const { entries } = await byTag.page({ ...query, cursor });
      assertEquals(entries.map(({ key }) => key), ["b"]);
      assertEquals(await byTag.delete(query), { deleted: 2 });
    }
    assertEquals(await kv.count(), 0);
  },

  "errors of a node with one code have their own advice": async (kv) => {
    const byOwner = ticketsOf(kv, "advice/").by("owner");
    // A stale query is a call of its own, whose error arrives in trailers.
    for (const allowStale of [false, true]) {
      const { advice } = await rejectsWith(
        "MALFORMED",
        byOwner.page({ cursor: "AAAAAAAA", allowStale }),
      );
      assertMatch(advice, /cursor/);
    }
    const { advice } = await rejectsWith(
      "MALFORMED",
      kv.queue("advice").schedule("s", "", { cron: "daily" }),
    );
    await kv.queue("advice").schedule("s", "", { cron: advice.split("`")[1]! });
    await kv.queue("advice").clear();
  },

  "in a read, an undefined bound is no bound": async (kv) => {
    const years = kv.collection("year/", unchecked<{ year: number }>(), {
      indexes: { year: {} },
    });
    for (const year of [1, 2, 3]) await years.put(`${year}`, { year });
    const start = undefined;
    assertEquals(
      await keysOf(years.by("year").list({ range: { start, end: 3 } })),
      "12",
    );
    assertEquals(await years.by("year").count({ range: { start } }), 3);
    assertEquals(await keysOf(years.list({ range: { start, end: "2" } })), "1");
    await assertRejects(
      () => years.deleteRange({ range: { start } }),
      TypeError,
    );
  },

  "a page and a change with an invalid record can be sent as JSON": async (
    kv,
  ) => {
    const planes = kv.collection("plane/", z.object({ seats: z.number() }));
    const { revision: from } = await planes.raw.put("1", "{}");
    await planes.put("2", { seats: 2 });
    const { entries: [invalid, valid] } = await Response.json(
      await planes.page(),
    ).json();
    const { message } = await assertRejects(() => planes.get("1"), Error);
    assertEquals(invalid, { key: "1", error: message });
    assertEquals(valid, { key: "2", value: { seats: 2 } });
    await using changes = planes.watch({ from });
    const change = await Response.json((await changes.next()).value).json();
    assertEquals([change.key, change.error], ["1", message]);
  },

  "a lost value and an oversized query are refused": async (kv) => {
    const byOwner = ticketsOf(kv, "refused/").by("owner");
    const index = { prefix: "refused/ticket/", name: "owner" };
    const logins = kv.collection("login/", undefined, {
      indexes: { token: { unique: true } },
    });
    await assertRejects(() => logins.by("token").get(null as never), TypeError);
    for (
      const filter of [
        {},
        { equals: [] },
        { equals: undefined },
        { range: { end: undefined } },
      ]
    ) {
      await assertRejects(() => byOwner.delete(filter as never), TypeError);
      await assertRejects(
        () => new LowLevel(kv).indexes.delete(index, filter),
        TypeError,
      );
    }
    const anyOf = numbers(1000).map(String);
    assertEquals(await byOwner.count({ anyOf }), 0);
    const tooMany = { anyOf: [...anyOf, "more"] };
    const calls = [
      () => byOwner.page(tooMany),
      () => byOwner.delete(tooMany),
      () =>
        kv.transaction((tx) =>
          ticketsOf(kv, "refused/").in(tx).by("owner").count(tooMany)
        ),
    ];
    for (const call of calls) {
      const { message } = await rejectsWith("REQUEST_TOO_LARGE", call());
      assertMatch(message, /1001 .*anyOf.* 1000 /);
    }
    const board = { ...index, name: "board" };
    await rejectsWith(
      "REQUEST_TOO_LARGE",
      new LowLevel(kv).indexes.count(board, {
        anyOf,
        startsWith: "x".repeat(2000),
      }),
    );
    for (
      const filter of [
        { anyOf: [1, [1, 2]] },
        { startsWith: "a", range: { end: "b" } },
      ]
    ) {
      await rejectsWith(
        "INDEX_INVALID",
        new LowLevel(kv).indexes.count(board, filter),
      );
    }
    await rejectsWith(
      "INDEX_INVALID",
      kv.indexes.create({ ...index, where: { "a..b": 1 } }),
    );
  },
});

/** Never runs: the type check of the tests fails if one of these mistakes compiles. */
export function mistakes(kv: Client, tx: Tx): void {
  const tickets = ticketsOf(kv, "");
  const Nested = z.object({
    a: z.object({ b: z.number() }).optional(),
    n: z.number(),
  });
  kv.collection("", Nested, {
    indexes: { "a.b": { where: { a: null, "a.b": 1 } } },
  })
    .by("a.b").list({ equals: null });
  type Plain = { n: number; isGone: boolean };
  kv.collection("", unchecked<Plain>(), {
    indexes: { n: { where: { isGone: false } } },
  });
  kv.collection("", undefined, {
    indexes: { n: { where: { "any.path": 1 } } },
  });
  tickets.by("tags").delete({ equals: null, timeoutMs: 1 });

  // @ts-expect-error: The field is misspelled.
  kv.collection("", Ticket, { indexes: { rank: { where: { ownr: null } } } });
  // @ts-expect-error: The nested field is misspelled.
  kv.collection("", Nested, { indexes: { n: { where: { "a.c": null } } } });
  kv.collection("", Ticket, {
    // @ts-expect-error: There is no such status.
    indexes: { rank: { where: { status: "gone" } } },
  });
  // @ts-expect-error: There is no such status.
  tickets.by("board").list({ anyOf: ["new", "gone"] });
  // @ts-expect-error: The field after the status is a number.
  tickets.by("board").list({ equals: "new", anyOf: ["1"] });
  // @ts-expect-error: A count has no offset.
  tickets.by("board").count({ offset: 1 });
  // @ts-expect-error: A number has no prefix.
  tickets.by("rank").list({ startsWith: "1" });
  // @ts-expect-error: Every ticket has a rank.
  tickets.by("rank").list({ equals: null });
  const owned = kv.collection("", Ticket, {
    indexes: { owner: { unique: true } },
  });
  // @ts-expect-error: A lookup needs a value.
  owned.by("owner").get(null);
  // @ts-expect-error: The transaction sets the timeout.
  tickets.in(tx).by("rank").delete({ equals: 1, timeoutMs: 1 });
}
