/** The operations on keys, on one real node. */

import {
  assert,
  assertEquals,
  assertGreaterOrEqual,
  assertMatch,
  assertRejects,
} from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { Admin } from "../../client/admin.ts";
import { type Client, connect, type PageOptions } from "../../client/client.ts";
import { BatchError, LowLevel } from "../../client/low_level.ts";
import { eventually } from "../harness/cluster.ts";
import { clientSteps, inEachKind, keysOf, rejectsWith } from "./helpers.ts";

async function pagesOf(
  kv: Client,
  options: PageOptions,
  between: (page: number) => Promise<unknown> = () => Promise.resolve(),
): Promise<string[]> {
  const pages: string[] = [];
  let cursor: string | null = null;
  do {
    const page = await kv.page({ ...options, cursor });
    pages.push(page.entries.map(({ key }) => key).join(" "));
    cursor = page.cursor;
    if (cursor !== null) assertMatch(cursor, /^[\w-]+$/);
    await between(pages.length);
  } while (cursor !== null);
  return pages;
}

/** A cursor from a URL can't reach entries outside the prefix. */
async function forgedCursors(kv: Client): Promise<void> {
  const cursorOf = (key: string) =>
    "k-" +
    btoa(key).replaceAll("=", "").replaceAll("+", "-").replaceAll("/", "_");
  const keys = async (options: PageOptions) =>
    (await kv.page({ prefix: "p", partial: true, ...options })).entries.map((
      { key },
    ) => key);
  assertEquals((await keys({ cursor: cursorOf("a") })).length, 5);
  assertEquals(await keys({ cursor: cursorOf("p4") }), []);
  assertEquals(await keys({ cursor: cursorOf("q") }), []);
  assertEquals(await keys({ cursor: cursorOf("a"), reverse: true }), []);
  const last = await keys({ cursor: cursorOf("z"), reverse: true });
  assertEquals(last[0], "p4");
  assertEquals((await keys({ cursor: "" })).length, 5);
  for (const cursor of ["k-", "b-"]) {
    assertEquals(await keys({ cursor, reverse: true }), []);
  }
  for (const cursor of ["?", "a", "YQ==", "null"]) {
    const error = await rejectsWith("MALFORMED", kv.page({ cursor }));
    assert(error.message.includes("cursor"));
  }
}

const FUTURE = { revision: 999_999 };

/** Calls that fail in the cluster. */
const CALLS = {
  put: async (kv: Client) => void await kv.put("", ""),
  get: async (kv: Client) => void await kv.get("k", FUTURE),
  delete: async (kv: Client) => void await kv.delete(""),
  increment: async (kv: Client) => void await kv.increment("text"),
  all: async (kv: Client) => void await Promise.all([kv.put("", "")]),
  atomic: async (kv: Client) => void await kv.atomic().put("", "").commit(),
  prefix: async (kv: Client) =>
    void await kv.prefix("a", { partial: true }).put("", ""),
  revoke: async (kv: Client) => void await new LowLevel(kv).revoke(5n),
  compact: async (kv: Client) => void await new Admin(kv).compact(999_999),
  count: async (kv: Client) => void await kv.count(FUTURE),
  list: async (kv: Client) => {
    for await (const _ of kv.list(FUTURE));
  },
  watch: async (kv: Client) => {
    for await (const _ of kv.watch({ key: "text", from: 1 }));
  },
} as const;

clientSteps("keyspace", {
  async "a list ends after a large value at the edge of its range"(kv) {
    await kv.put("a", new Uint8Array(2 ** 20));
    const range = { start: "a", end: "a\0" };
    for (const reverse of [false, true]) {
      assertEquals(await keysOf(kv, { range, reverse }), ["a"]);
    }
  },

  "puts, gets and deletes with text and bytes": inEachKind(async (client) => {
    const kv = client.prefix("ann/");

    const first = await kv.put("greeting", "hello");
    assertEquals([first.version, first.previous], [1, null]);
    const second = await kv.put("greeting", "hi", { returnPrevious: true });
    assertEquals([second.revision, second.version], [first.revision + 1, 2]);
    assertEquals(second.previous?.text(), "hello");

    const entry = await kv.get("greeting");
    assert(entry !== null);
    assertEquals([entry.key, entry.text()], ["greeting", "hi"]);
    assertEquals(entry.createRevision, first.revision);
    assertEquals([entry.modRevision, entry.version], [second.revision, 2]);
    assertEquals(entry.lease, 0n);
    assertEquals(await kv.get("nobody"), null);

    const old = await kv.get("greeting", { revision: first.revision });
    assertEquals(old?.text(), "hello");
    const stale = await kv.get("greeting", { allowStale: true });
    assertEquals(stale?.text(), "hi");

    const bytes = new Uint8Array([0, 255, 10]);
    await kv.put(bytes, bytes);
    assertEquals([...(await kv.get(bytes))?.value ?? []], [...bytes]);
    await kv.put("json", JSON.stringify({ "ä": [1] }));
    assertEquals((await kv.get("json"))?.json(), { "ä": [1] });
    await kv.put("empty", "");
    assertEquals((await kv.get("empty"))?.text(), "");
    const large = new Uint8Array(1024 * 1024).fill(7);
    await kv.put("large", large);
    assertEquals((await kv.get("large"))?.value.length, large.length);

    const gone = await kv.delete("greeting", { returnPrevious: true });
    assertEquals(gone.deleted, 1);
    assertEquals(gone.previous.map((entry) => entry.text()), ["hi"]);
    assertEquals((await kv.delete("greeting")).deleted, 0);
    for (const key of ["p/1", "p/2", "q"]) await kv.put(key, key);
    assertEquals((await kv.deleteRange({ prefix: "p/" })).deleted, 2);
    const range = { start: "q", end: "r" };
    assertEquals((await kv.deleteRange({ range })).deleted, 1);
  }),

  "a long list is at one revision, in both directions": inEachKind(
    async (kv) => {
      const keys = Array.from(
        { length: 3500 },
        (_, at) => `list/${String(at).padStart(5, "0")}`,
      );
      const value = "x".repeat(500);
      await Promise.all(keys.map((key) => kv.put(key, value)));

      const seen: string[] = [];
      for await (const entry of kv.list({ prefix: "list/" })) {
        // Later writes don't appear in the list.
        if (seen.length % 500 === 0) await kv.put(`list/zz${seen.length}`, "");
        if (seen.length === 10) await kv.delete(keys[3400] ?? "");
        assertEquals(entry.value.length, 500);
        seen.push(entry.key);
      }
      assertEquals(seen, keys);

      await kv.deleteRange({ range: { start: "list/z", end: "list0" } });
      keys.splice(3400, 1);
      const list = (options: object) =>
        keysOf(kv, { prefix: "list/", ...options });
      assertEquals(await list({ reverse: true }), keys.toReversed());
      assertEquals(await list({ limit: 1234 }), keys.slice(0, 1234));
      assertEquals(
        await list({ allowStale: true, limit: 2 }),
        keys.slice(0, 2),
      );
      const range = { start: keys[5] ?? "", end: keys[2000] ?? "" };
      assertEquals(
        await keysOf(kv, { range, keysOnly: true }),
        keys.slice(5, 2000),
      );
      const [bare] = await Array.fromAsync(
        kv.list({ keysOnly: true, limit: 1 }),
      );
      assertEquals(bare?.value.length, 0);
      assertEquals(await keysOf(kv, "nobody"), []);

      const large = "y".repeat(300_000);
      for (let at = 0; at < 10; at++) await kv.put(`large/${at}`, large);
      const sizes = (await Array.fromAsync(kv.list({ prefix: "large/" })))
        .map((entry) => entry.value.length);
      assertEquals(sizes, Array(10).fill(300_000));
    },
  ),

  "transactions, leases, compaction, status": async (kv, cluster) => {
    const seat = (name: string) =>
      new LowLevel(kv).transact({
        compares: [{ key: "seat", version: 0 }],
        then: [{ type: "put", key: "seat", value: name }],
        else: [{ type: "get", key: "seat" }],
      });
    const [ann, bob] = await Promise.all([seat("ann"), seat("bob")]);
    assertEquals([ann.succeeded, bob.succeeded], [true, false]);
    const [taken] = bob.results;
    assert(taken?.type === "get");
    assertEquals(taken.entry?.text(), "ann");
    const { lease } = await new LowLevel(kv).grant({ ttlMs: 60_000 });
    await kv.put("leased", "x", { lease });
    assertEquals((await kv.get("leased"))?.lease, lease);
    assertEquals((await new LowLevel(kv).keepAlive(lease)).ttlMs, 60_000);
    const left = await new LowLevel(kv).timeToLive(lease, { withKeys: true });
    assertEquals(left.ttlMs, 60_000);
    assertGreaterOrEqual(left.remainingMs, 50_000);
    assertEquals(left.keys.map((key) => new TextDecoder().decode(key)), [
      "leased",
    ]);
    await new LowLevel(kv).revoke(lease);
    assertEquals(await kv.get("leased"), null);
    await rejectsWith("LEASE_NOT_FOUND", new LowLevel(kv).keepAlive(lease));
    await rejectsWith("LEASE_NOT_FOUND", new LowLevel(kv).timeToLive(lease));
    await rejectsWith("LEASE_NOT_FOUND", new LowLevel(kv).revoke(lease));
    const exact = 2n ** 63n - 2n;
    await new LowLevel(kv).grant({ ttlMs: 60_000, lease: exact });
    const again = new LowLevel(kv).grant({ ttlMs: 60_000, lease: exact });
    await rejectsWith("LEASE_EXISTS", again);

    const { revision } = await kv.put("a", "1");
    await kv.put("a", "2");
    await new Admin(kv).compact(revision + 1);
    await rejectsWith("REVISION_COMPACTED", kv.get("a", { revision }));
    const late = kv.watch({ key: "a", from: 1 });
    await rejectsWith("REVISION_COMPACTED", late.next());

    const status = await kv.status();
    assertEquals([status.nodeId, status.role], ["node1", "leader"]);
    assertEquals(status.revision, revision + 1);
    assertEquals(status.members.map(({ nodeId }) => nodeId), ["node1"]);
    const named = await kv.status(cluster.address("node1"));
    const changing = {
      uptimeMs: 0,
      timeMs: 0,
      availableBytes: 0,
      dataBytes: 0,
    };
    assertEquals({ ...named, ...changing }, { ...status, ...changing });
    await rejectsWith("UNREACHABLE", kv.status("127.0.0.1:1"));
  },

  "a program can reuse its buffers at once, and an entry shares no memory":
    async (kv) => {
      const bytes = new Uint8Array(100).fill(1);
      const put = kv.put(bytes, bytes);
      const key = bytes.slice();
      bytes.fill(2);
      await put;
      const entry = await kv.get(key);
      assertEquals([entry?.value, entry?.value.buffer.byteLength], [key, 100]);
    },

  "getMany reads the keys that it was called with": async (kv) => {
    await Promise.all(["a", "b"].map((key) => kv.put(key, key)));
    const bytes = new TextEncoder().encode("b"), keys = ["a", bytes];
    const entries = kv.getMany(keys);
    bytes.fill(0);
    keys.length = 0;
    assertEquals((await entries).map((entry) => entry?.text()), ["a", "b"]);
  },

  "a transaction compares each property, and computes with binary numbers":
    async (kv) => {
      const { revision } = await kv.put("k", "b");
      const add = {
        type: "modify",
        key: "n",
        function: "add",
        encoding: "uint64le",
      } as const;
      await new LowLevel(kv).transact({
        then: [{ ...add, operand: 2n ** 64n - 1n }],
      });
      const { results: [sum] } = await new LowLevel(kv).transact({
        compares: [
          { key: "k", relation: "notEqual", version: 0 },
          { key: "k", createRevision: revision },
          { key: "k", relation: "less", modRevision: 2 ** 40 },
          { key: "k", relation: "greater", value: "" },
          { key: "k", lease: 0n },
        ],
        then: [{ ...add, operand: 259 }],
      });
      assert(sum?.type === "modify");
      assertEquals([...sum.value], [2, 1, 0, 0, 0, 0, 0, 0]);
    },

  "errors carry their codes": async (kv) => {
    await rejectsWith("KEY_EMPTY", kv.put("", "x"));
    await rejectsWith("KEY_EMPTY", kv.get(""));
    await rejectsWith("KEY_EMPTY", kv.delete(""));
    await rejectsWith(
      "KEY_TOO_LARGE",
      kv.put("k".repeat(LIMITS.valueBytesMax + 1), "x"),
    );
    await rejectsWith(
      "VALUE_TOO_LARGE",
      kv.put("k", "x".repeat(LIMITS.valueBytesMax + 1)),
    );
    await rejectsWith(
      "REQUEST_TOO_LARGE",
      kv.put("k", "x".repeat(9 * 2 ** 20)),
    );
    await rejectsWith("REVISION_FUTURE", kv.get("k", { revision: 1_000_000 }));
    await rejectsWith("LEASE_NOT_FOUND", kv.put("k", "x", { lease: 12345n }));
    for (const ttlMs of [1, -1, Infinity]) {
      await rejectsWith("LEASE_INVALID", new LowLevel(kv).grant({ ttlMs }));
    }
    const range = { start: "b", end: "a" };
    await rejectsWith("RANGE_INVERTED", kv.deleteRange({ range }));
    await rejectsWith("RANGE_INVERTED", kv.list({ range }).next());
    await rejectsWith("RANGE_INVERTED", kv.watch({ range }).next());
    const put = { type: "put", key: "k", value: "x" } as const;
    await rejectsWith(
      "DUPLICATE_KEY",
      new LowLevel(kv).transact({ then: [put, put] }),
    );
    await rejectsWith(
      "TOO_MANY_OPERATIONS",
      new LowLevel(kv).transact({
        then: Array(10_001).fill({ type: "get", key: "k" }),
      }),
    );
    // The stream that all these operations shared still works.
    assertEquals((await kv.put("k", "x")).version, 1);

    const nobody = connect("127.0.0.1:1", { timeoutMs: 300 });
    await rejectsWith("UNREACHABLE", nobody);
    await kv.close();
    await rejectsWith("CANCELLED", kv.get("k"));
  },

  "more operations than may be in flight": async (kv) => {
    const timeoutMs = 60_000;
    const small = Array.from(
      { length: 12_000 },
      (_, at) => kv.put(`small/${at % 100}`, "x", { timeoutMs }),
    );
    const large = Array.from(
      { length: 24 },
      (_, at) =>
        kv.put(`large/${at}`, new Uint8Array(1024 * 1024), { timeoutMs }),
    );
    const revisions = (await Promise.all([...small, ...large]))
      .map(({ revision }) => revision);
    assertEquals(new Set(revisions).size, revisions.length);
    assertEquals((await kv.get("small/7"))?.version, 120);
  },

  "changes are applied only if all checks hold": async (kv) => {
    const book = (who: string) =>
      kv.atomic().check("seat/12A", null).put("seat/12A", who)
        .put(`log/${who}`, "booked").commit();
    const [ann, ben] = [await book("ann"), await book("ben")];
    assertEquals([ann.ok, ben.ok], [true, false]);
    assertEquals(ben.results, []);
    assertEquals(await kv.get("log/ben"), null);

    const seat = await kv.get("seat/12A");
    assert(seat !== null);
    assertEquals([seat.text(), seat.modRevision], ["ann", ann.revision]);
    const moved = await kv.atomic().check("seat/12A", seat)
      .delete("seat/12A").put("seat/12B", "ann").commit();
    assert(moved.ok);
    const late = await kv.atomic().check("seat/12A", seat)
      .deleteRange({ prefix: "" }).commit();
    assertEquals(late.ok, false);
  },

  "the store computes numbers and appends": async (kv) => {
    assertEquals(await kv.increment("sold"), 1);
    const each = Array.from(
      { length: 50 },
      () => kv.increment("sold", { by: 2 }),
    );
    const totals = (await Promise.all(each)).map(Number);
    assertEquals(
      totals.toSorted((a, b) => a - b),
      Array.from({ length: 50 }, (_, at) => 3 + 2 * at),
      "every sum is returned once",
    );
    assertEquals((await kv.get("sold"))?.text(), "101");
    assertEquals(await kv.increment("big", { by: 2n ** 60n }), 2n ** 60n);
    await rejectsWith("VALUE_INVALID", kv.increment("big"));
    assertEquals(await kv.min("low", 2n ** 62n), 2n ** 62n);
    assertEquals([await kv.min("low", -5), await kv.min("low", 7)], [-5, -5]);
    assertEquals([await kv.max("high", 3), await kv.max("high", 1)], [3, 3]);
    await kv.append("text", "ab");
    const longer = await kv.append("text", "cd");
    assertEquals(new TextDecoder().decode(longer.value), "abcd");
    await rejectsWith("VALUE_INVALID", kv.increment("text"));
  },

  "each operation has its own result or error": async (kv) => {
    await kv.put("seat/12B", "ann");
    await kv.put("log/ann", "booked");
    const results = await new LowLevel(kv).batch([
      { type: "put", key: "b/1", value: "one", returnPrevious: true },
      { type: "get", key: "seat/12B" },
      { type: "delete", prefix: "log/" },
    ]);
    assertEquals(results.map(({ type }) => type), ["put", "get", "delete"]);
    assert(results[1]?.type === "get" && results[2]?.type === "delete");
    assertEquals([results[1].entry?.text(), results[2].deleted], ["ann", 1]);
    const failed = await assertRejects(
      () =>
        new LowLevel(kv).batch([
          { type: "put", key: "", value: "no key" },
          { type: "put", key: "b/2", value: "two" },
        ]),
      BatchError,
    );
    assert(failed.results[0] instanceof DkvError);
    assertEquals(failed.results[0].code, "KEY_EMPTY");
    assertEquals((await kv.get("b/2"))?.text(), "two");
  },

  "getMany reads all keys at one revision": async (kv) => {
    let running = true;
    const writer = (async () => {
      for (let at = 0; running; at++) {
        await kv.atomic().put("m/0", `${at}`).put("m/299", `${at}`).commit();
      }
    })();
    await eventually("a first write", async () => await kv.get("m/0") !== null);
    const keys = Array.from({ length: 300 }, (_, at) => `m/${at}`);
    for (let round = 0; round < 20; round++) {
      const entries = await kv.getMany(keys);
      assertEquals(entries.length, 300);
      assertEquals(entries[1], null);
      assertEquals(entries[0]?.text(), entries[299]?.text());
    }
    running = false;
    await writer;
    assertEquals(await kv.getMany([]), []);
  },

  "puts and increments with a TTL expire, and a TTL can be read, replaced and removed":
    inEachKind(async (client) => {
      const kv = client.prefix("ann/");
      await using deletes = kv.watch({ prefix: "", noPuts: true });
      await deletes.started();
      const left = async (key: string) => {
        const leftMs = await kv.ttl(key);
        return leftMs === null || leftMs === Infinity
          ? leftMs
          : Math.ceil(leftMs / 60_000);
      };

      await kv.put("a", "1", { ttlMs: 60_000 });
      assertEquals(await left("a"), 1);
      assertEquals(await kv.expire("a", 120_000), true);
      assertEquals(await left("a"), 2);
      assertEquals(await kv.expire("a", null), true);
      assertEquals(await left("a"), Infinity);
      assertEquals((await kv.get("a"))?.text(), "1");
      assertEquals(
        [await kv.expire("none", 5), await left("none")],
        [false, null],
      );

      assertEquals(await kv.increment("n", { by: 5, ttlMs: 60_000 }), 5);
      assertEquals(await kv.increment("n", { ttlMs: 600_000 }), 6);
      assertEquals(await kv.increment("n"), 7);
      assertEquals(await left("n"), 1);

      await kv.atomic().put("b", "1", { ttlMs: 60_000 })
        .increment("c", { ttlMs: 120_000 }).commit();
      await new LowLevel(kv).batch([{
        type: "put",
        key: "d",
        value: "1",
        ttlMs: 180_000,
      }]);
      assertEquals(await Promise.all(["b", "c", "d"].map(left)), [1, 2, 3]);
      const { lease } = await new LowLevel(kv).grant({ ttlMs: 60_000 });
      await rejectsWith("LEASE_INVALID", kv.put("a", "", { lease, ttlMs: 5 }));
      await rejectsWith("LEASE_INVALID", kv.put("a", "", { ttlMs: 0 }));
      const computed = kv.increment("n", { ttlMs: NaN });
      await assertRejects(() => computed, TypeError, "ttlMs");
      await rejectsWith("LEASE_INVALID", kv.expire("a", -1));

      const startMs = performance.now();
      await kv.put("soon", "1", { ttlMs: 200 });
      for await (const { key } of deletes) {
        assertEquals(key, "soon");
        break;
      }
      const lastedMs = performance.now() - startMs;
      assert(lastedMs >= 200, `expired after ${lastedMs} ms`);
      assertEquals(await kv.get("soon"), null);
    }),

  "all entries come in pages": async (kv) => {
    for (const key of ["o", "p1", "p2", "p3", "p4", "q"]) {
      await kv.put(key, key);
    }

    const pages = (options: PageOptions) => pagesOf(kv, options);
    assertEquals(await pages({ prefix: "p", partial: true, limit: 3 }), [
      "p1 p2 p3",
      "p4",
    ]);
    // The last page is never empty.
    assertEquals(await pages({ prefix: "p", partial: true, limit: 2 }), [
      "p1 p2",
      "p3 p4",
    ]);
    assertEquals(
      await pages({ prefix: "p", partial: true, limit: 3, reverse: true }),
      [
        "p4 p3 p2",
        "p1",
      ],
    );
    assertEquals(await pages({ range: { start: "p3" }, limit: 2 }), [
      "p3 p4",
      "q",
    ]);
    assertEquals(await pages({ prefix: "none", partial: true }), [""]);
    assertEquals(await pages({}), ["o p1 p2 p3 p4 q"]);
    const { entries } = await kv.page({
      prefix: "p",
      partial: true,
      limit: 1,
      keysOnly: true,
    });
    assertEquals(entries[0]?.value.length, 0);

    // Nothing is repeated or skipped when entries change between two pages.
    const change = async (page: number) => {
      if (page !== 1) return;
      await kv.delete("p2");
      await kv.put("p0", "");
      await kv.put("p25", "");
    };
    assertEquals(
      await pagesOf(kv, { prefix: "p", partial: true, limit: 2 }, change),
      [
        "p1 p2",
        "p25 p3",
        "p4",
      ],
    );

    await forgedCursors(kv);
    assertEquals(await kv.count(), 7);
    assertEquals(await kv.count({ prefix: "p", partial: true }), 5);
    assertEquals(await kv.count({ range: { start: "p3" } }), 3);
    const { revision } = await kv.deleteRange({ prefix: "p", partial: true });
    assertEquals(await kv.count({ revision: revision! - 1 }), 7);
    assertEquals(
      await kv.count({ prefix: "p", partial: true, allowStale: true }),
      0,
    );
  },

  "the stack of an error contains the caller": async (kv) => {
    const { revision } = await kv.put("text", "x");
    await new Admin(kv).compact(revision);
    const missing: string[] = [];
    for (const [name, call] of Object.entries(CALLS)) {
      const error = await call(kv).then(() => null, (error) => error);
      assert(error instanceof Error, name);
      // The first line in this file is the line of the call.
      const line = error.stack?.split("\n").find((line) =>
        line.includes("keyspace_integration_test.ts")
      );
      if (!line?.includes(`async ${name}`)) {
        missing.push(`${name}: ${error.stack}`);
      }
    }
    assertEquals(missing, []);
  },
});
