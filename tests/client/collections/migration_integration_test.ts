/** How collections and queues handle old and invalid values, and how `migrate` rewrites them. */

import {
  assert,
  assertEquals,
  assertMatch,
  assertRejects,
  assertThrows,
} from "@std/assert";
import { z } from "zod";
import {
  type Client,
  DELETE_RECORD,
  InvalidValueError,
} from "../../../client/client.ts";
import { hasCode } from "../../../base/errors.ts";
import { fromLatin1 } from "../../../base/encoding/latin1.ts";
import { clientSteps, inEachKind, rejectsWith } from "../helpers.ts";
import { skipInto, stopOf } from "./migration_failures.ts";

const HOUR_MS = 3_600_000;
const User = z.object({ logins: z.number(), plan: z.string().default("free") });

const putAll = (kv: Client, texts: Record<string, string>) =>
  Promise.all(
    Object.entries(texts).map(([key, text]) => kv.put(`user/${key}`, text)),
  );
const storedTexts = (kv: Client) =>
  Array.fromAsync(kv.list({ prefix: "user/" }), (entry) => entry.text());

clientSteps("values", {
  "an invalid record is in lists, pages, mirrors and watches, with its error":
    async (kv) => {
      const users = kv.collection("user/", User);
      await using watch = users.watch();
      await watch.started();
      await putAll(kv, {
        a: "not JSON",
        b: '{"logins":"1"}',
        c: '{"logins":1}',
      });
      using mirror = await users.mirror();
      const next = async () => (await watch.next()).value!;
      for (
        const records of [
          await Array.fromAsync(users.list()),
          await kv.transaction((tx) => Array.fromAsync(users.in(tx).list())),
          (await users.page()).entries,
          mirror.list(),
          [await next(), await next(), await next()],
        ]
      ) {
        assertEquals(records.map(({ key }) => key), ["a", "b", "c"]);
        for (const record of records.slice(0, 2)) {
          assert(record.error instanceof InvalidValueError);
          assertThrows(() => record.value, InvalidValueError);
        }
        assertEquals(records[2]!.value, { logins: 1, plan: "free" });
      }
      await rejectsWith("VALUE_INVALID", users.get("b"));
      await rejectsWith(
        "VALUE_INVALID",
        users.update("b", () => ({ logins: 1 })),
      );
    },

  "a collection reads the same bytes as JSON as an index does": async (kv) => {
    const users = kv.collection("bytes/", undefined, { indexes: { name: {} } });
    await users.raw.put("marked", '\ufeff{"name":"Ann"}');
    await users.raw.put("latin1", fromLatin1('{"name":"Zo\xeb"}'));
    assertEquals(await users.by("name").count(), 1);
    assertEquals(await users.by("name").count({ equals: "Ann" }), 1);
    await rejectsWith("VALUE_INVALID", users.get("latin1"));
    await rejectsWith("VALUE_INVALID", users.update("latin1", (old) => old));
    assertEquals((await stopOf(users.migrate())).key, "latin1");
  },

  "migrate covers all shards, also with a deeply nested record": inEachKind(
    async (kv) => {
      const keys = [..."abcdef"].map((tenant) => `${tenant}/ann`);
      const users = kv.prefix("t", { partial: true }).collection<
        { logins?: number }
      >("");
      await Promise.all(keys.map((key) => users.put(key, {})));
      await kv.put("tb/deep", "[".repeat(50_000) + "]".repeat(50_000));
      const { rewritten } = await users.migrate(
        ({ logins = 0 }) => ({ logins: logins + 1 }),
      );
      assertEquals(rewritten, keys.length + 1);
      for (const key of keys) assertEquals(await users.get(key), { logins: 1 });
    },
  ),

  "a transform that throws on one record leaves a mirror usable": async (
    kv,
  ) => {
    await putAll(kv, { a: "null", b: '"bob"' });
    using mirror = await kv.collection(
      "user/",
      z.any().transform((name) => name.trim()),
    ).mirror();
    assertEquals(mirror.list().map(({ error }) => error !== undefined), [
      true,
      false,
    ]);
  },

  "writes return what they store, and updates keep unknown fields": async (
    kv,
  ) => {
    const users = kv.collection("user/", User);
    const { value } = await users.put("a", { logins: 0 });
    assertEquals(value, { logins: 0, plan: "free" });
    const older = kv.collection("user/", User.pick({ logins: true }));
    await older.update("a", () => ({ logins: 1 }));
    await kv.transaction((tx) =>
      older.in(tx).update("a", () => ({ logins: 2 }))
    );
    assertEquals(await storedTexts(kv), ['{"logins":2,"plan":"free"}']);
    await older.update("a", (old) => old!, { dropUnknownFields: true });
    assertEquals(await storedTexts(kv), ['{"logins":2}']);
  },

  "updates and migrations refuse a misspelled field": async (kv) => {
    const users = kv.collection("user/", User);
    const misspell = () => ({ logins: 1, plna: "paid" });
    await users.put("a", { logins: 1 });
    for (const key of ["a", "new"]) {
      await rejectsWith("VALUE_INVALID", users.update(key, misspell));
      await rejectsWith(
        "VALUE_INVALID",
        kv.transaction((tx) => users.in(tx).update(key, misspell)),
      );
    }
    await putAll(kv, { invalid: "{}" });
    const skipped: string[] = [];
    await users.migrate(misspell, { onError: skipInto(skipped) });
    assertEquals(skipped, ["a", "invalid"]);
    assertEquals(await storedTexts(kv), ['{"logins":1,"plan":"free"}', "{}"]);
  },

  "migrate stores defaults once, and keeps TTLs and unknown fields": async (
    kv,
  ) => {
    const users = kv.collection("user/", User);
    await kv.put("user/a", '{"logins":1,"team":"red"}', { ttlMs: HOUR_MS });
    await putAll(kv, {
      b: '{"plan":"paid", "logins":1}',
    });
    const { lease } = (await kv.get("user/a"))!;
    const first = await users.migrate(), second = await users.migrate();
    assertEquals([first.rewritten, first.unchanged], [1, 1]);
    assertEquals([second.rewritten, second.unchanged], [0, 2]);
    assertEquals(await storedTexts(kv), [
      '{"logins":1,"team":"red","plan":"free"}',
      '{"plan":"paid", "logins":1}',
    ]);
    assertEquals((await kv.get("user/a"))?.lease, lease);
  },

  "migrate repairs and deletes invalid records, and onError skips the others":
    async (
      kv,
    ) => {
      const users = kv.collection("user/", User);
      await putAll(kv, {
        a: '{"logins":"7","team":"red"}',
        b: "not JSON",
        c: '{"logins":"x"}',
        d: "null",
      });
      assertEquals((await stopOf(users.migrate())).key, "a");
      const skipped: string[] = [];
      const { rewritten, deleted } = await users.migrate(
        (old: { logins: string } | undefined) =>
          old === undefined
            ? DELETE_RECORD
            : { ...old, logins: Number(old.logins) },
        { onError: skipInto(skipped) },
      );
      assertEquals([rewritten, deleted, skipped], [1, 1, ["c", "d"]]);
      assertEquals(await storedTexts(kv), [
        '{"logins":7,"team":"red","plan":"free"}',
        '{"logins":"x"}',
        "null",
      ]);
    },

  async "migrate replaces no record that isn't JSON"(kv) {
    await putAll(kv, { a: "%PDF" });
    const users = kv.collection<object>("user/");
    const migration = users.migrate((user) => ({ ...user, plan: "free" }));
    assertEquals((await stopOf(migration)).key, "a");
    assertEquals(await storedTexts(kv), ["%PDF"]);
  },

  "migrate overwrites no other write, and brings no deleted record back":
    async (kv) => {
      const users = kv.collection("user/", User);
      await putAll(kv, {
        a: '{"logins":1}',
        b: '{"logins":1}',
        c: '{"logins":1}',
      });
      await users.migrate(async (user, { key }) => {
        if (user.logins > 1) return { ...user, plan: "paid" };
        if (key === "b") await users.delete(key);
        else await users.put(key, { logins: 2 });
        return key === "c" ? DELETE_RECORD : user;
      });
      assertEquals(
        await storedTexts(kv),
        Array(2).fill('{"logins":2,"plan":"paid"}'),
      );
    },

  "migrate changes each record once across a limit, an abort and an error":
    async (kv) => {
      const users = kv.collection("user/", User);
      const keys = Array.from({ length: 220 }, (_, i) => `${1000 + i}`);
      await Promise.all(keys.map((key) => users.put(key, { logins: 0 })));
      const count = (user: z.output<typeof User>) => ({
        ...user,
        logins: user.logins + 1,
      });
      let { cursor } = await users.migrate(count, { limit: 10 });
      const onProgress = (progress: { cursor: string | null }) =>
        cursor = progress.cursor;
      const controller = new AbortController();
      await assertRejects(
        () =>
          users.migrate((user) => {
            controller.abort();
            return count(user);
          }, { cursor, onProgress, signal: controller.signal }),
        Error,
        "abort",
      );
      const stop = await stopOf(users.migrate((user, { key }) => {
        if (key === keys.at(-3)) throw new RangeError();
        return count(user);
      }, { cursor, onProgress }));
      assert(stop.cause instanceof RangeError);
      assertEquals([stop.key, stop.cursor], [keys.at(-3), cursor]);
      const last = await users.migrate(count, { cursor });
      assertEquals([last.rewritten, last.cursor], [3, null]);
      const ofTwoShards = stop.cursor.replace(/~.*/, "~0.2.2");
      await rejectsWith(
        "MALFORMED",
        users.migrate(count, { cursor: ofTwoShards }),
      );
      assertEquals(
        await storedTexts(kv),
        keys.map(() => '{"logins":1,"plan":"free"}'),
      );
    },

  "migrate stops at a record that a unique index refuses": async (
    kv,
  ) => {
    await kv.indexes.create({
      prefix: "login/",
      name: "email",
      fields: ["email"],
      unique: true,
    });
    const logins = kv.collection<{ email: string }>("login/");
    for (const email of "ABCb") await logins.put(email, { email });
    const toLowerCase = ({ email }: { email: string }) => ({
      email: email.toLowerCase(),
    });
    const emails = () =>
      Array.fromAsync(logins.list(), ({ value }) => value.email);
    const { key, cause, cursor } = await stopOf(logins.migrate(toLowerCase));
    assert(hasCode(cause, "UNIQUE_VIOLATION"));
    assertEquals([key, await emails()], ["B", [..."aBCb"]]);
    await logins.migrate(toLowerCase, { cursor, onError() {} });
    assertEquals(await emails(), [..."aBcb"]);
  },

  async "if an older release's index stops a migration, the advice is to drop it"(
    kv,
  ) {
    const index = { prefix: "post/", name: "author" };
    await kv.indexes.create(index);
    await kv.put("post/1", '{"author":"ann"}');
    const posts = kv.collection("post/", undefined, {
      upgrades: [
        (old: { author: string }) => ({ author: { name: old.author } }),
      ],
    });
    const { advice, cursor } = await stopOf(posts.migrate());
    assertMatch(advice, /"author".*dkv index drop/);
    await kv.indexes.drop(index);
    assertEquals((await posts.migrate(undefined, { cursor })).rewritten, 1);
  },

  async "migrate shrinks a large batch, and stops at a record that is too large"(
    kv,
  ) {
    const notes = kv.collection<string>("note/");
    for (const key of "abcdef") await notes.put(key, "");
    const { key } = await stopOf(
      notes.migrate((_, { key }) =>
        "x".repeat(key === "e" ? 8_400_000 : 600_000)
      ),
    );
    const lengths = await Array.fromAsync(
      notes.list(),
      ({ value }) => value.length,
    );
    assertEquals([key, lengths], ["e", [...Array(4).fill(600_000), 0, 0]]);
  },

  async "a record that keeps changing doesn't hold up the records before it"(
    kv,
  ) {
    const notes = kv.collection<string>("note/");
    for (const key of "abcd") await notes.put(key, "old");
    const { rewritten } = await notes.migrate(async (note, { key }) => {
      const isBusy = key === "c" && await notes.get("b") === "old";
      if (isBusy) await notes.put(key, note);
      return "new";
    });
    assertEquals(rewritten, 4);
  },

  "a duplicate's error tells two definitions of an index apart": async (kv) => {
    const release = (email: { ignoreCase?: boolean; where?: { gone: null } }) =>
      kv.collection("twin/", undefined, {
        indexes: { email: { unique: true, ...email } },
      });
    const first = release({}),
      second = release({ ignoreCase: true, where: { gone: null } });
    await second.put("1", { email: "Ann" });
    await assertRejects(
      () => first.put("2", { email: "ann" }),
      Error,
      "the same email (ignores case, where gone=null)",
    );
  },

  "onError gets no record after an abort": async (kv) => {
    await putAll(kv, { a: "1" });
    const controller = new AbortController(), { signal } = controller;
    const abort = () => {
      controller.abort(new RangeError());
      signal.throwIfAborted();
    };
    const options = { signal, onError() {} };
    await assertRejects(
      () => kv.collection("user/").migrate(abort, options),
      RangeError,
    );
  },

  "every key below the prefix is a record, also a binary key": async (kv) => {
    await kv.put(fromLatin1("user/\xff\x01"), "1");
    const collection = kv.collection("user/", z.number());
    await collection.migrate((value) => value + 1);
    assertEquals([await collection.count(), await storedTexts(kv)], [1, ["2"]]);
  },

  "a queue stores the output of its schema, also of an asynchronous one":
    async (kv) => {
      let nextId = 0;
      const Job = z.object({
        id: z.number().default(() => nextId++),
        at: z.date(),
      });
      const job = { at: new Date(0) };
      for (const schema of [Job, Job.refine(() => Promise.resolve(true))]) {
        const queue = kv.queue(`jobs-${nextId}`, schema);
        await kv.atomic().put("a", "").enqueue(queue, job, { id: "first" }).put(
          "a",
          "",
        ).commit();
        const stored = (await queue.get("first"))!.json<{ id: number }>();
        assertEquals(Object.keys(stored), ["id", "at"]);
        const second = Promise.withResolvers<unknown>();
        await using _ = await queue.listen(
          async ({ id, data }, { transaction }) => {
            if (id !== "first") return second.resolve(data);
            await transaction((tx) => tx.enqueue(queue, data));
          },
        );
        assertEquals(await second.promise, { id: stored.id, at: job.at });
      }
    },
});
