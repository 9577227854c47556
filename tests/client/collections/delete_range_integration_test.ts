/** `deleteRange` of a collection in a transaction, on a real node. */

import { assertEquals, assertRejects } from "@std/assert";
import { unchecked } from "../../../client/client.ts";
import { clientSteps, keysOf } from "../helpers.ts";

clientSteps("collection.in(tx).deleteRange", {
  async "deletes only in its collection, and with the commit"(kv) {
    const notes = kv.collection("note/", unchecked<{ by: string }>(), {
      indexes: { by: {} },
    });
    for (const key of ["1/a", "1/b", "2/a"]) {
      await notes.put(key, { by: "ann" });
    }
    await kv.put("1/a", "bystander");
    await kv.transaction(async (tx) => {
      await notes.in(tx).deleteRange({ prefix: "1/" });
      assertEquals(await notes.in(tx).by("by").count({ equals: "ann" }), 1);
      assertEquals(await kv.outsideTransaction(() => notes.raw.count()), 3);
    });
    assertEquals(await keysOf(kv, ""), ["1/a", "note/2/a"]);
  },

  async "keeps its place among writes that aren't awaited"(kv) {
    const counts = kv.collection<number>("count/");
    for (const key of ["a", "b", "c", "z"]) await counts.put(key, 1);
    const seen = await kv.transaction((tx) => {
      const own = counts.in(tx), raise = (old: number | null) => (old ?? 0) + 1;
      const earlier = [own.update("a", raise), own.update("b", raise)];
      own.deleteRange({ range: { lt: "z" } });
      return Promise.all([
        ...earlier,
        own.update("b", raise),
        own.update("c", raise),
      ]);
    });
    assertEquals(seen, [2, 2, 1, 1]);
    assertEquals(await keysOf(kv, ""), ["count/b", "count/c", "count/z"]);
  },

  async "without a selection, fails the transaction"(kv) {
    const counts = kv.collection<number>("count/");
    await counts.put("a", 1);
    for (const keys of [{}, { prefix: undefined }, { prefix: "", where: {} }]) {
      const deleting = kv.transaction((tx) => {
        counts.in(tx).deleteRange(keys as never);
      });
      await assertRejects(() => deleting, TypeError);
    }
    assertEquals(await counts.count(), 1);
  },
});
