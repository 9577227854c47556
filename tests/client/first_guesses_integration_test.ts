/** The calls that new users try without reading the documentation. */

import { assertEquals } from "@std/assert";
import { z } from "zod";
import { History } from "../../client/history.ts";
import { clientSteps, inEachKind, rejectsWith } from "./helpers.ts";

const Post = z.object({ author: z.string(), likes: z.int().default(0) });

clientSteps("first guesses", {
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
      kv.tenants.collection("post/", Post, { indexes: { likes: {} } }).of(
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
});
