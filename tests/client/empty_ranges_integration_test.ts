/** Only a missing bound is open: an empty end and equal bounds select nothing, in every call. */

import { assertEquals, assertRejects } from "@std/assert";
import type { KeyRange, Keyspace } from "../../client/client.ts";
import { History } from "../../client/history.ts";
import { LowLevel } from "../../client/low_level.ts";
import { Users } from "../../client/users.ts";
import { clientSteps, inEachKind, rejectsWith } from "./helpers.ts";

const KEYS = ["log/1", "log/2", "log/3"];
const EMPTY: readonly KeyRange[] = [
  { end: "" },
  { end: new Uint8Array() },
  { start: "", end: "" },
  { start: "log/2", end: "" },
  { start: "log/2", end: "log/2" },
  { start: new TextEncoder().encode("log/2"), end: "log/2" },
  { lt: "" },
  { lte: "" },
  { gt: "log/2", lte: "" },
  { gt: "log/2", lt: "log/2" },
  { gt: "log/2", lte: "log/2" },
  { gt: "log/2", lt: "log/2\0" },
];

/** Runs a check for each empty range, with and without a prefix. All keys must survive it. */
function forEachRange(check: (kv: Keyspace, range: KeyRange) => Promise<void>) {
  return inEachKind(async (client) => {
    for (
      const kv of [client, client.prefix("app/"), client.tenants.of("acme")]
    ) {
      for (const key of KEYS) await kv.put(key, "{}");
      for (const range of EMPTY) await check(kv, range);
      assertEquals(await kv.count({ prefix: "log/" }), KEYS.length);
    }
  });
}

clientSteps("empty ranges", {
  "reads find nothing": forEachRange(async (kv, range) => {
    for (const source of [kv, kv.collection("")]) {
      assertEquals(await source.list({ range }).toArray(), []);
      assertEquals(await source.page({ range }), { entries: [], cursor: null });
      assertEquals(await source.count({ range }), 0);
    }
  }),

  "deletes change nothing": forEachRange(async (kv, range) => {
    assertEquals((await kv.deleteRange({ range })).deleted, 0);
    assertEquals((await kv.collection("").deleteRange({ range })).deleted, 0);
    assertEquals((await kv.atomic().deleteRange({ range }).commit()).ok, true);
    await new LowLevel(kv).batch([{ type: "delete", range }]);
  }),

  "a transaction finds and deletes nothing": forEachRange(async (kv, range) => {
    await kv.transaction(async (tx) => {
      tx.put("log/2", "{}");
      tx.deleteRange({ range });
      assertEquals(await tx.list({ range }).toArray(), []);
      assertEquals(await tx.count({ range }), 0);
      assertEquals(await tx.count({ prefix: "log/" }), KEYS.length);
    });
  }),

  "each low-level operation keeps its result": forEachRange(
    async (kv, range) => {
      const operations = [
        { type: "delete", range },
        { type: "get", key: "log/1" },
        { type: "list", range },
      ] as const;
      const { results } = await new LowLevel(kv).transact({
        compares: [{ key: "log/1", version: 0 }],
        else: operations,
      });
      assertEquals(results.map(({ type }) => type), ["delete", "get", "list"]);
    },
  ),

  "the history has nothing to revert": forEachRange(async (kv, range) => {
    const history = new History(kv);
    const { revision } = await kv.put("log/2", "{}");
    const deleted = (await kv.delete("log/2")).revision!;
    const period = { range, since: revision, until: deleted };
    assertEquals(await (await history.diff(period)).list().toArray(), []);
    assertEquals((await history.revert(period)).reverted, 0);
    assertEquals(
      (await history.undo({ range, revision: deleted })).reverted,
      0,
    );
    await history.revisionAt(new Date(), { range });
    assertEquals(await kv.putIfAbsent("log/2", "{}"), true);
  }),

  "a watch starts, and delivers nothing": forEachRange(async (kv, range) => {
    await using watch = kv.watch({ range, withCurrent: true });
    const ended = watch.synced().then(() => watch.return());
    ended.catch(() => {}); // A delivery fails the test first, and then closes the watch.
    assertEquals((await watch.next()).done, true);
    await ended;
  }),

  async "an index finds nothing before an empty end"(kv) {
    const events = kv.collection("event/", undefined, { indexes: { id: {} } });
    for (const id of [1, "", "a", "b"]) await events.put(`id${id}`, { id });
    for (const start of [0, "", "a"]) {
      const ranges = [
        { start, end: "" },
        { gt: start, lt: "" },
        { gt: start, lte: "" },
      ];
      for (const range of ranges) {
        assertEquals(await events.by("id").count({ range }), 0);
        assertEquals(await events.by("id").delete({ range }), { deleted: 0 });
      }
    }
    // Only `lte` can name the empty text itself.
    for (const range of [{ lte: "" }, { gte: "", lte: "" }]) {
      assertEquals(await events.by("id").count({ range }), 1);
    }
  },

  async "no permission is granted"(kv) {
    const users = new Users(kv);
    await users.addRole("reader");
    for (const range of EMPTY) {
      await rejectsWith(
        "RANGE_INVERTED",
        users.grantPermission("reader", "read", { range }),
      );
    }
    assertEquals((await users.list()).roles[0]?.permissions, []);
  },

  async "a missing end stays open, and an undefined end is refused"(kv) {
    for (const key of KEYS) await kv.put(key, "{}");
    await assertRejects(
      () => kv.deleteRange({ range: { end: undefined } }),
      TypeError,
    );
    const range = { start: "log/2" };
    assertEquals((await kv.page({ range })).entries.length, 2);
    await kv.transaction(async (tx) => {
      assertEquals(await tx.count({ range }), 2);
      assertEquals((await tx.list({ range }).toArray()).length, 2);
      tx.deleteRange({ range });
      tx.put("log/2", "{}");
    });
    assertEquals((await kv.list().toArray()).map(({ key }) => key), [
      "log/1",
      "log/2",
    ]);
  },
});
