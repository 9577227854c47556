/** A client for a prefix: keys go in and come out without it, and other keys are out of reach. */

import { assert, assertEquals } from "@std/assert";
import type { Client, Keyspace } from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { clusterTest, ONE_NODE } from "../../harness/cluster.ts";
import { keysOf, open, rejectsWith } from "../helpers.ts";

/** Keys directly before and after the keys with the prefix `a/`. */
const OTHERS = ["a", "a.", "a0", "b"];

async function checkKeys(kv: Client, keys: readonly string[]): Promise<void> {
  assertEquals(await keysOf(kv, "a/"), keys.map((key) => `a/${key}`));
  assertEquals(await keysOf(kv.prefix("a/"), ""), keys);
}

clusterTest("prefix: all operations on keys", ONE_NODE, async (cluster) => {
  await using kv = await open(cluster);
  await Promise.all(OTHERS.map((key) => kv.put(key, key)));
  const a = kv.prefix("a/");
  await changes(kv, a);
  await transactions(kv, a);
  await ranges(kv, a);
  await watches(kv, a);
  await leases(kv, a);
  await nested(kv, a);
  await binary(kv);
  for (const key of OTHERS) assertEquals((await kv.get(key))?.text(), key);
});

async function changes(kv: Client, a: Keyspace): Promise<void> {
  await a.put("k", "1");
  const put = await a.put("k", "2", { returnPrevious: true });
  assertEquals(put.previous?.key, "k");
  assertEquals((await a.get("k"))?.key, "k");
  assertEquals((await kv.get("a/k"))?.text(), "2");
  assertEquals(await a.get("b"), null);
  assertEquals(await a.increment("n", { by: 2 }), 2);
  assertEquals(await a.expire("n", 60_000), true);
  assert(Number(await a.ttl("n")) > 0 && await a.ttl("none") === null);
  assertEquals(await a.min("n", 1), 1);
  assertEquals(await a.max("n", 5), 5);
  await a.append("k", "3");
  assertEquals((await kv.get("a/k"))?.text(), "23");
  const many = await a.getMany(["k", "none", "n"]);
  assertEquals(many.map((entry) => entry?.key), ["k", undefined, "n"]);
  const [, got, deleted] = await new LowLevel(a).batch([
    { type: "put", key: "x", value: "" },
    { type: "get", key: "k" },
    { type: "delete", key: "n", returnPrevious: true },
  ]);
  assert(got?.type === "get" && deleted?.type === "delete");
  assertEquals([got.entry?.key, deleted.previous[0]?.key], ["k", "n"]);
  // Not the key `a/`.
  await rejectsWith("KEY_EMPTY", a.put("", ""));
  await rejectsWith("KEY_EMPTY", a.delete(""));
  await checkKeys(kv, ["k", "x"]);
}

async function transactions(kv: Client, a: Keyspace): Promise<void> {
  const { succeeded, results } = await new LowLevel(a).transact({
    compares: [{ key: "k", value: "23" }, { key: "b", version: 0 }],
    then: [
      { type: "get", key: "k" },
      { type: "list", prefix: "" },
      { type: "put", key: "k", value: "4", returnPrevious: true },
      { type: "modify", key: "n", function: "add", operand: 1 },
      { type: "delete", prefix: "x", partial: true, returnPrevious: true },
    ],
  });
  assertEquals(succeeded, true);
  const keys = JSON.stringify(results).match(/"key":"[^"]*"/g);
  assertEquals(keys, ["k", "k", "x", "k", "x"].map((key) => `"key":"${key}"`));
  const entry = await a.get("k");
  const { ok } = await a.atomic().check("k", entry).put("k", "5").commit();
  assertEquals([ok, (await kv.get("a/k"))?.text()], [true, "5"]);
  await checkKeys(kv, ["k", "n"]);
}

async function ranges(kv: Client, a: Keyspace): Promise<void> {
  await Promise.all(["l", "m"].map((key) => a.put(key, "")));
  assertEquals(await keysOf(a, {}), ["k", "l", "m", "n"]);
  assertEquals(await keysOf(a, { reverse: true, limit: 2 }), ["n", "m"]);
  assertEquals(await keysOf(a, { range: {} }), ["k", "l", "m", "n"]);
  assertEquals(await keysOf(a, { range: { start: "l" } }), ["l", "m", "n"]);
  assertEquals(await keysOf(a, { range: { end: "m" } }), ["k", "l"]);
  assertEquals(await a.count(), 4);
  assertEquals(await a.count({ range: { start: "l", end: "n" } }), 2);
  const first = await a.page({ limit: 3 });
  const second = await a.page({ limit: 3, cursor: first.cursor });
  assertEquals(second.entries.map(({ key }) => key), ["n"]);
  assertEquals((await a.deleteRange({ range: { start: "m" } })).deleted, 2);
  assertEquals((await a.deleteRange({ prefix: "" })).deleted, 2);
  await checkKeys(kv, []);
}

async function watches(kv: Client, a: Keyspace): Promise<void> {
  const { revision } = await a.put("w", "1");
  await kv.put("a0", "a0");
  await a.delete("w");
  const watch = a.watch({ prefix: "", from: revision, withPrevious: true });
  const { value: put } = await watch.next();
  assertEquals([put?.key, put?.entry?.key], ["w", "w"]);
  const { value: deleted } = await watch.next();
  assertEquals([deleted?.type, deleted?.key], ["delete", "w"]);
  assertEquals(deleted?.previous?.key, "w");
  await watch.return();
}

async function leases(kv: Client, a: Keyspace): Promise<void> {
  await using lease = await a.lease({ ttlMs: 10_000 });
  await a.put("leased", "", { lease: lease.id });
  await kv.put("other", "", { lease: lease.id });
  const { keys } = await new LowLevel(a).timeToLive(lease.id, {
    withKeys: true,
  });
  const decoder = new TextDecoder();
  assertEquals(keys.map((key) => decoder.decode(key)), ["leased"]);
  await using lock = await a.lock("job");
  assertEquals(await kv.tryLock("a/job"), null);
  // The guard works in every client.
  for (const client of [kv, a, a.prefix("b/")]) {
    const guarded = client.atomic().guard(lock.guard).put("done", "");
    assertEquals((await guarded.commit()).ok, true);
  }
  await kv.delete("done");
  await using leadership = await a.election("chief").campaign("ann");
  await leadership.proclaim("bob");
  assertEquals((await a.election("chief").leader())?.text(), "bob");
  assertEquals((await kv.election("a/chief").leader())?.text(), "bob");
  assertEquals(await kv.election("chief").leader(), null);
}

async function nested(kv: Client, a: Keyspace): Promise<void> {
  const inner = a.prefix("b/").prefix("ü", { partial: true });
  await inner.put("k", "nested");
  const current = inner.watch({ key: "k", withCurrent: true });
  assertEquals((await current.next()).value?.key, "k");
  await current.return();
  assertEquals((await kv.get("a/b/ük"))?.text(), "nested");
  assertEquals(await keysOf(inner, ""), ["k"]);
  const watch = inner.watch({ key: "k", from: 1 });
  assertEquals((await watch.next()).value?.key, "k");
  await watch.return();
}

/** A prefix of the highest byte has no end. */
async function binary(kv: Client): Promise<void> {
  const last = kv.prefix(new Uint8Array([255]));
  await last.put("k", "last");
  assertEquals(await keysOf(last, ""), ["k"]);
  const bytes = await kv.get(new Uint8Array([255, 107]));
  assertEquals(bytes?.text(), "last");
  assertEquals((await last.deleteRange({ range: {} })).deleted, 1);
}
