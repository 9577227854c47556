/** The calls that new users try without reading the documentation. */

import {
  assertEquals,
  assertRejects,
  assertStringIncludes,
  assertThrows,
} from "@std/assert";
import { z } from "zod";
import { ifDefined, is } from "../../client/client.ts";
import { History } from "../../client/history.ts";
import { eventually } from "../harness/cluster.ts";
import { clientSteps, inEachKind, rejectsWith } from "./helpers.ts";
import { tenantsBeside } from "./tenants/other_client.ts";

const Post = z.object({ author: z.string(), likes: z.int().default(0) });

/** Calls a method as JavaScript may, whatever its types allow. */
const call = (
  target: object,
  method: string,
  given: unknown[],
): Promise<unknown> =>
  Reflect.apply(Reflect.get(target, method), target, given);

clientSteps("first guesses", {
  async "an entry in a template literal is its value, if that is text"(kv) {
    await kv.put("name", "Zoë");
    assertEquals(`${await kv.get("name")}`, "Zoë");
    await kv.put("photo", new Uint8Array([0xff]));
    const photo = await kv.get("photo");
    assertThrows(() => `${photo}`, TypeError, '"photo"');
  },

  async "a record in place of its key is refused"(kv) {
    const posts = kv.prefix("app/").collection("post/", Post, {
      indexes: { author: {} },
    });
    for (const method of ["put", "putIfAbsent"]) {
      const write = (target: object) => call(target, method, [{ author: "a" }]);
      await assertRejects(() => write(posts), TypeError, "key");
      await assertRejects(
        () => kv.transaction((tx) => write(posts.in(tx))),
        TypeError,
        "key",
      );
    }
  },

  async "the error for an object as a value names json() and schemas"(kv) {
    const object = { seats: 2 };
    const writes = [
      () => call(kv, "put", ["k", object]),
      () => call(kv, "putIfAbsent", ["k", object]),
      () => call(kv, "update", ["k", () => object]),
      () => call(kv.atomic(), "put", ["k", object]),
      () => call(kv.atomic(), "enqueue", ["mail", object]),
      () => call(kv.queue("mail"), "enqueue", [object]),
      () => kv.transaction((tx) => call(tx, "put", ["k", object])),
      () => kv.transaction((tx) => call(tx, "enqueue", ["mail", object])),
    ];
    for (const write of writes) {
      const error = await assertRejects(
        async () => await write(),
        TypeError,
        "json(",
      );
      assertStringIncludes(error.message, "schema");
    }
  },

  async "an array from a request is no range"(kv) {
    const posts = kv.collection("ida/", Post, { indexes: { author: {} } });
    await posts.put("1", { author: "a" });
    const { range } = JSON.parse('{"range":[]}');
    const deletes = [
      () => posts.deleteRange({ range }),
      () => posts.by("author").delete({ range }),
      () => kv.atomic().deleteRange({ range }).commit(),
      () => kv.transaction((tx) => tx.deleteRange({ range })),
      () => kv.transaction((tx) => posts.in(tx).by("author").delete({ range })),
    ];
    for (const remove of deletes) {
      await assertRejects(async () => await remove(), TypeError, "range");
    }
    assertEquals(await posts.count(), 1);
  },

  async "a delete doesn't ignore a second argument"(kv) {
    const posts = kv.collection("max/", Post, { indexes: { author: {} } });
    await posts.put("1", { author: "a" });
    const limit = { limit: 1 };
    const refuses = (target: object, method: string, given: unknown[]) =>
      assertRejects(async () => await call(target, method, given), TypeError);
    await refuses(posts.by("author"), "delete", [{ equals: "a" }, limit]);
    await kv.transaction(async (tx) => {
      for (const keys of [kv, kv.atomic(), tx]) {
        await refuses(keys, "delete", ["max/1", "max/2"]);
        await refuses(keys, "deleteRange", [{ prefix: "max/" }, limit]);
      }
      await refuses(tx, "deleteMany", [["max/1"], ["max/2"]]);
    });
    const inTransaction = (method: string, given: unknown[]) =>
      kv.transaction((tx) => call(posts.in(tx), method, given));
    await assertRejects(() => inTransaction("delete", ["1", "2"]), TypeError);
    await assertRejects(
      () => inTransaction("deleteMany", [["1"], limit]),
      TypeError,
    );
    assertEquals(await posts.count(), 1);
  },

  async "the error for two keys, or for a filter, names the right delete"(kv) {
    const posts = kv.collection("post/", Post);
    for (const keys of [kv, kv.atomic(), posts]) {
      await assertRejects(
        async () => await call(keys, "delete", ["1", "2"]),
        TypeError,
        "deleteMany",
      );
    }
    for (const keys of [kv, posts]) {
      const remove = () => call(keys, "deleteMany", [{ where: { likes: 0 } }]);
      await assertRejects(remove, TypeError, "deleteRange");
      await assertRejects(remove, TypeError, "index");
    }
  },

  "watch refuses a callback"(kv) {
    for (const keys of [kv, kv.collection("post/", Post)]) {
      for (const given of [[{ prefix: "" }, () => {}], [() => {}]]) {
        assertThrows(() => call(keys, "watch", given), TypeError, "for await");
      }
    }
    return Promise.resolve();
  },

  async "only a unique index looks up one record"(kv) {
    const posts = kv.collection("amy/", Post, { indexes: { author: {} } });
    await posts.put("1", { author: "a" });
    for (const method of ["get", "getRecord"]) {
      const lookUp = (index: object) => call(index, method, ["a"]);
      await assertRejects(() => lookUp(posts.by("author")), TypeError, "list(");
      await assertRejects(
        () => kv.transaction((tx) => lookUp(posts.in(tx).by("author"))),
        TypeError,
        "list(",
      );
    }
  },

  async "two changes of one key need a transaction, as the error says"(kv) {
    const commit = kv.atomic().put("n", "1").increment("n").commit();
    const { advice } = await rejectsWith("DUPLICATE_KEY", commit);
    assertStringIncludes(advice, "kv.transaction");
    await kv.transaction((tx) => {
      tx.put("n", "1");
      tx.increment("n");
    });
    assertEquals((await kv.get("n"))?.text(), "2");
  },

  async "cancel also takes a running job, which then gets no retry"(kv) {
    const queue = kv.queue("exports");
    await queue.enqueue("", { id: "one", backoffMs: [600_000] });
    const whileRunning = Promise.withResolvers<number>();
    await using _ = await queue.listen(async () => {
      whileRunning.resolve(await queue.cancel("one"));
      throw new Error("Failed");
    }, { onError() {} });
    assertEquals(await whileRunning.promise, 1);
    await eventually(
      "the end of the job",
      async () => await queue.get("one") === null,
    );
  },

  "ready() resolves when the indexes are built": inEachKind(async (kv) => {
    const RECORDS = 3000;
    await Promise.all(
      Array.from(
        { length: RECORDS },
        (_, at) => kv.put(`ann/post/${at}`, '{"author":"a","likes":1}'),
      ),
    );
    const collections = [
      kv.collection("ann/post/", Post),
      kv.collection("ann/post/", Post, { indexes: { author: {} } }),
      tenantsBeside(kv).collection("post/", Post, { indexes: { likes: {} } })
        .of(
          "ann",
        ),
    ];
    for (const [count, posts] of collections.entries()) {
      await posts.ready();
      const indexes = await kv.indexes.list({ prefix: "ann/post/" });
      assertEquals(
        indexes.map(({ state, entries }) => [state, entries]),
        Array(count).fill(["ready", RECORDS]),
      );
    }
  }),

  async "ready() reports a failed build, and succeeds after a repair"(kv) {
    await Promise.all(
      ["1", "2"].map((key) => kv.put(`bob/${key}`, '{"author":"a"}')),
    );
    const posts = kv.collection("bob/", Post, {
      indexes: { author: { unique: true } },
    });
    await rejectsWith("UNIQUE_VIOLATION", posts.ready());
    await posts.delete("2");
    await posts.ready();
    assertEquals((await posts.by("author").getRecord("a"))?.key, "1");
  },

  async "every list has toArray()"(kv) {
    const posts = kv.collection("eve/", Post, { indexes: { author: {} } });
    const { revision } = await posts.put("1", { author: "a" });
    await kv.queue("mail").enqueue("hello");
    const history = new History(kv);
    const lists = [
      kv.list(),
      kv.tenants.list(),
      kv.queues(),
      kv.queue("mail").messages("ready"),
      posts.list(),
      posts.by("author").list({ equals: "a" }),
      history.versions("eve/1"),
      (await history.diff({ prefix: "", since: revision - 1 })).list(),
    ];
    for (const list of lists) assertEquals((await list.toArray()).length, 1);
    await kv.transaction(async (tx) => {
      for (
        const list of [
          tx.list(),
          posts.in(tx).list(),
          posts.in(tx).by("author").list(),
        ]
      ) {
        assertEquals((await list.toArray()).length, 1);
      }
    });
  },

  async "put returns the stored value in the same way in a transaction"(kv) {
    const posts = kv.collection("joe/", Post);
    const { value } = await posts.put("1", { author: "a" });
    for (const keepTtl of [false, true]) {
      const put = await kv.transaction((tx) =>
        posts.in(tx).put("1", { author: "a" }, { keepTtl })
      );
      assertEquals(put, { value });
    }
  },

  async "ifDefined and is in the wrong place are named"(kv) {
    const indexes = { author: {}, text: { words: ["author"] } } as const;
    const posts = kv.collection("misplaced/", Post, { indexes });
    const given = ifDefined("a");
    for (
      const [index, options, name] of [
        ["author", { equals: given }, "ifDefined()"],
        ["author", { range: given }, "ifDefined()"],
        ["author", { range: { gte: given } }, "ifDefined()"],
        ["author", { anyOf: [is({ gte: "a" })] }, "is()"],
        ["author", { where: ifDefined({ likes: 1 }) }, "ifDefined()"],
        ["text", { search: given }, "ifDefined()"],
      ] as const
    ) {
      await assertRejects(
        () => call(posts.by(index), "count", [options]),
        TypeError,
        `not the result of ${name}, which is only for a field of where`,
      );
    }
  },

  async "the queues of all tenants in place of one queue are refused"(kv) {
    const given = [kv.tenants.queue("bills"), "a"];
    for (const method of ["enqueue", "cancel"]) {
      assertThrows(
        () => call(kv.atomic(), method, given),
        TypeError,
        ".of(tenant)",
      );
      await assertRejects(
        () => kv.transaction((tx) => call(tx, method, given)),
        TypeError,
        ".of(tenant)",
      );
    }
  },
});
