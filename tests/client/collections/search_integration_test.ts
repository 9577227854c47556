/**
 * What the model of searches lacks: refusals, long texts, conflicts, views, defaults and upgrades.
 */

import {
  assertEquals,
  assertMatch,
  assertRejects,
  assertThrows,
} from "@std/assert";
import { z } from "zod";
import { LIMITS } from "../../../base/limits.ts";
import type { Client, Keyspace } from "../../../client/client.ts";
import { History } from "../../../client/history.ts";
import { CommandLine } from "../../cli/command_line.ts";
import { clientSteps, create, rejectsWith } from "../helpers.ts";

const Ticket = z.object({
  subject: z.string(),
  body: z.string().optional(),
  status: z.string().optional(),
  at: z.number(),
});

function ticketsOf(kv: Keyspace, prefix: string) {
  return kv.collection(prefix, Ticket, {
    indexes: {
      text: { words: ["subject", "body"], fields: ["-at"] },
      byKey: { words: ["subject"] },
      at: {},
    },
  });
}

function finderOf(tickets: ReturnType<typeof ticketsOf>) {
  return (search: string) =>
    Array.fromAsync(tickets.by("text").list({ search }), ({ key }) => key);
}

async function entriesOf(kv: Client, prefix: string): Promise<number> {
  return (await kv.indexes.list({ prefix, name: "text" }))[0]!.entries;
}

const wordsUpTo = (length: number) =>
  Array.from({ length }, (_, n) => `w${n}`).join(" ");

clientSteps("searches", {
  async "find what people type, and know no operators"(kv) {
    const tickets = ticketsOf(kv, "typed/"), find = finderOf(tickets);
    const subjects = [
      "Invoice INV-2041 for bob@example.org",
      "INV 7, order 2041, example.org and bob",
      "我的打印机坏了",
      "印刷机和打字",
      "プリンターが動かない",
      "rock AND roll",
    ];
    await Promise.all(
      subjects.map((subject, at) => tickets.put(`${at}`, { subject, at })),
    );
    const searches = {
      "inv-2041": ["0"],
      "inv 2041": ["1", "0"],
      "bob@example.o": ["0"],
      "打印机": ["2"],
      "ﾌﾟﾘﾝﾀｰ": ["4"],
      "ブリンター": [],
      "invo": ["0"],
      "invo ": [],
      '"rock" and -roll*': ["5"],
      "rock or roll": [],
      "* ": [],
      "": [],
    };
    for (const [search, keys] of Object.entries(searches)) {
      assertEquals(await find(search), keys, search);
    }
    assertEquals(await tickets.by("text").count(), subjects.length);
    const { entries } = await tickets.by("byKey").page({ search: "bob" });
    assertEquals(entries.map(({ key }) => key), ["0", "1"]);
  },

  async "find the digits of integers"(kv) {
    const Order = z.object({
      number: z.bigint(),
      zip: z.union([z.string(), z.int()]),
    });
    const orders = kv.collection("order/", Order, {
      indexes: { text: { words: ["number", "zip"] } },
    });
    await orders.put("1", { number: 20417n, zip: 51100 });
    await orders.put("2", { number: 2n ** 70n, zip: "05021" });
    const searches = ["20417 51100", "51-100", `${2n ** 70n} 05021`];
    for (const search of searches) {
      assertEquals(await orders.by("text").count({ search }), 1, search);
    }
  },

  async "combine with ranges, offsets, filters and totals"(kv) {
    const tickets = ticketsOf(kv, "mixed/"), text = tickets.by("text");
    await Promise.all(
      Array.from({ length: 10 }, (_, at) =>
        tickets.put(`${at}`, {
          subject: at % 2 ? "odd one" : "even one",
          status: at < 5 ? "open" : "done",
          at,
        })),
    );
    const search = "odd", where = { status: "open" };
    assertEquals(await text.count({ search, where }), 2);
    assertEquals(await text.count({ search, range: { gte: 5 } }), 3);
    assertEquals((await text.totals({ search, of: "at" }))[0]!.sum, 25);
    const { entries, cursor } = await text.page({
      search,
      offset: 1,
      limit: 2,
    });
    assertEquals(entries.map(({ key }) => key), ["7", "5"]);
    await rejectsWith("MALFORMED", text.page({ search: "even", cursor }));
    await rejectsWith("MALFORMED", text.page({ cursor }));
    const back = await text.page({ search, cursor, reverse: true });
    assertEquals(back.entries.map(({ key }) => key), ["5", "7", "9"]);
  },

  async "are refused where they would select something else"(kv) {
    const tickets = ticketsOf(kv, "refused/"), text = tickets.by("text");
    await tickets.put("1", { subject: "a", at: 1 });
    const refuses = (call: () => Promise<unknown>, message: string) =>
      assertRejects(call, TypeError, message);
    // @ts-expect-error: the search is undefined.
    await refuses(() => text.page({ search: undefined }), "undefined search");
    // @ts-expect-error: the index has no words.
    await refuses(() => tickets.by("at").count({ search: "a" }), "with words");
    // @ts-expect-error: a search needs an index.
    await refuses(() => tickets.page({ search: "a" }), "search");
    // @ts-expect-error: no delete takes a search.
    await refuses(() => text.delete({ search: "b", range: {} }), "search");
    await rejectsWith(
      "REQUEST_TOO_LARGE",
      text.count({ search: wordsUpTo(LIMITS.searchWordsMax + 1) }),
    );
    assertEquals(
      await text.count({ search: wordsUpTo(LIMITS.searchWordsMax) }),
      0,
    );
    assertEquals(await text.count(), 1);
    const unique = () =>
      kv.collection("a/", Ticket, {
        // @ts-expect-error: an index of words can't be unique.
        indexes: { text: { words: ["body"], unique: true } },
      });
    assertThrows(unique, TypeError, "can't be unique");
    const Dated = z.object({ at: z.date() });
    // @ts-expect-error: the field is neither a text nor a number.
    kv.collection("a/", Dated, { indexes: { text: { words: ["at"] } } });
    const index = { prefix: "a/", name: "text" };
    await refuses(
      () => kv.indexes.create({ ...index, words: [] }),
      "paths of texts",
    );
    await rejectsWith(
      "INDEX_INVALID",
      kv.indexes.create({ ...index, words: ["a", "a"] }),
    );
  },

  async "find the last word of any text"(kv) {
    const tickets = ticketsOf(kv, "long/"), find = finderOf(tickets);
    const max = LIMITS.indexWordsPerRecordMax;
    const put = (key: string, body: string) =>
      tickets.put(key, { subject: "", body, at: 0 });
    await put("full", `${wordsUpTo(max - 1)} end`);
    assertEquals(await entriesOf(kv, "long/"), max + 1);
    await put("marked", `${wordsUpTo(max)} end`);
    assertEquals(await entriesOf(kv, "long/"), max + 3);
    await put("repeated", `${"again and ".repeat(300_000)} the-end`);
    await put("unbroken", `${"z".repeat(2_000_000)} end`);
    const longKey = "k".repeat(4000);
    await put(longKey, `${wordsUpTo(500)} end`);
    assertEquals(await find("end"), [
      "full",
      longKey,
      "marked",
      "repeated",
      "unbroken",
    ]);
    assertEquals(await find(`w${max - 1} `), ["marked"]);
    assertEquals(await find("and-the-end"), ["repeated"]);
    assertEquals(await find("z".repeat(100)), ["unbroken"]);
    assertEquals(await find(`${"z".repeat(100)} `), []);
    await tickets.deleteRange({ prefix: "" });
    assertEquals(await entriesOf(kv, "long/"), 0);
  },

  async "go on after a long stretch without a match"(kv) {
    const last = LIMITS.scanRecordsMax + 500;
    await kv.indexes.create({ prefix: "far/", name: "text", words: ["s"] });
    await Promise.all(
      Array.from(
        { length: last + 1 },
        (_, n) =>
          kv.put(`far/${100_000 + n}`, `{"s":"${n === last ? "a b" : "b a"}"}`),
      ),
    );
    const far = kv.collection("far/", z.object({ s: z.string() }), {
      indexes: { text: { words: ["s"] } },
    });
    assertEquals(await far.by("text").count({ search: "a-b" }), 1);
    await kv.indexes.drop({ prefix: "far/", name: "text" });
  },

  async "conflict only with a change of their matches"(kv) {
    const tickets = ticketsOf(kv, "raced/");
    await tickets.put("1", { subject: "paper jam", at: 1 });
    const attemptsWith = async (subject: string) => {
      let attempts = 0;
      await kv.transaction(async (tx) => {
        const count = await tickets.in(tx).by("text").count({
          search: "paper-j",
        });
        if (++attempts === 1) {
          await kv.outsideTransaction(() =>
            tickets.put("2", { subject, at: 2 })
          );
        }
        tx.put("count", `${count}`);
      });
      return [attempts, (await kv.get("count"))!.text()];
    };
    assertEquals(await attemptsWith("jam of paper"), [1, "1"]);
    assertEquals(await attemptsWith("paper jobs"), [2, "2"]);
    assertEquals(await attemptsWith("toner"), [2, "1"]);
  },

  async "keep live views fresh, and follow a revert"(kv) {
    const tickets = ticketsOf(kv, "live/");
    const countOf = (search: string) =>
      kv.live((tx) => tickets.in(tx).by("text").count({ search }));
    await using toner = countOf("toner");
    await using paper = countOf("paper");
    const next = async (view: typeof toner) => (await view.next()).value;
    assertEquals([await next(toner), await next(paper)], [0, 0]);
    const { revision } = await kv.put("live/1", '{"subject":"Toner","at":1}');
    assertEquals(await next(toner), 1);
    const { revision: until } = await tickets.put("1", {
      subject: "Paper",
      at: 1,
    });
    assertEquals([await next(toner), await next(paper)], [0, 1]);
    await new History(kv).revert({ prefix: "live/", since: revision, until });
    assertEquals([await next(toner), await next(paper)], [1, 0]);
  },

  async "throw while a default gives a record other words"(kv) {
    await kv.put("stale/1", '{"subject":"a","at":1}');
    const withBody = (body: string) =>
      kv.collection(
        "stale/",
        Ticket.extend({ body: z.string().default(body) }),
        {
          indexes: { text: { words: ["subject", "body"] } },
        },
      );
    assertEquals(await withBody("").by("text").count({ search: "a" }), 1);
    const tickets = withBody("no details"), search = "details";
    await rejectsWith("INDEX_STALE", tickets.by("text").count({ search }));
    await tickets.migrate();
    assertEquals(await tickets.by("text").count({ search }), 1);
  },

  async "end only their own view if they give up on a record"(kv) {
    const tickets = ticketsOf(kv, "periodic/");
    const viewOf = (search: string) =>
      kv.live((tx) => tickets.in(tx).by("text").count({ search }));
    await using long = viewOf(`${"a-".repeat(990)}a+`), short = viewOf("a");
    for (const view of [long, short]) {
      assertEquals((await view.next()).value, 0);
    }
    const body = `a+ ${"a ".repeat(100_000)}`;
    await tickets.put("1", { subject: "", body, at: 1 });
    await rejectsWith("REQUEST_TOO_LARGE", long.next());
    assertEquals((await short.next()).value, 1);
  },

  async "count their entries against a quota"(_, cluster) {
    await using kv = await create(cluster, "small", {
      quota: { keys: 100 },
    });
    const tickets = ticketsOf(kv, "ticket/");
    await tickets.put("1", { subject: "a", body: wordsUpTo(50), at: 1 });
    await rejectsWith(
      "QUOTA_EXCEEDED",
      tickets.put("2", { subject: "a", body: wordsUpTo(50), at: 1 }),
    );
  },

  async "work on the command line"(kv, cluster) {
    const dkv = new CommandLine(cluster), on = "--prefix cli/";
    await kv.put("cli/1", '{"subject":"Café","body":"printer on fire","at":1}');
    await kv.put("cli/2", '{"subject":"Printer","at":2}');
    await dkv.prints(`index create text ${on} --fields at`);
    await dkv.exits(`index query text ${on} --search a`, 4, /--words/);
    await dkv.prints(
      `index create text ${on} --words subject --words body --fields=-at`,
    );
    assertMatch(
      await dkv.prints(`index list ${on}`),
      /-at \(words of subject and body\)/,
    );
    await dkv.prints(
      `index query text ${on} --search print --keys-only`,
      "cli/2\ncli/1\n",
    );
    await dkv.prints(`index query text ${on} --search cafe --count`, "1\n");
    await dkv.exits(`index query text ${on} --search toner`, 1, /(?:)/);
    await dkv.exits(`index del text ${on} --search cafe --all`, 2, /--search/);
    await dkv.prints(`index drop text ${on} --words subject,body --fields=-at`);
  },
});
