/** Tests of the client with real nodes. `faults_slow_test.ts` has those with network and node failures. */

import {
  assert,
  assertEquals,
  assertGreaterOrEqual,
  assertLess,
  assertRejects,
} from "@std/assert";
import { LIMITS } from "../../base/limits.ts";
import { DkvError } from "../../base/errors.ts";
import {
  type Change,
  connect,
  type Entry,
  OutcomeUnknownError,
} from "../../client/client.ts";
import { clusterTest } from "../harness/cluster.ts";
import { open, rejectsWith } from "./helpers.ts";
import { kindsTest } from "../harness/kinds.ts";

async function collect(list: AsyncIterable<Entry>): Promise<string[]> {
  return (await Array.fromAsync(list)).map(({ key }) => key);
}

/** Collects changes up to the first one of `key`. */
async function takeUntil(
  watch: AsyncIterable<Change>,
  key: string,
): Promise<Change[]> {
  const changes: Change[] = [];
  for await (const change of watch) {
    changes.push(change);
    if (change.key === key) break;
  }
  return changes;
}

// ------------------------------------------------------------------ one node

kindsTest(
  "client: puts, gets and deletes with text and bytes",
  { nodes: 1 },
  async (_cluster, database) => {
    await using client = await database.connect();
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
    const stale = await kv.get("greeting", { serializable: true });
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
    assertEquals((await kv.delete({ prefix: "p/" })).deleted, 2);
    const range = { start: "q", end: "r" };
    assertEquals((await kv.delete({ range })).deleted, 1);
  },
);

kindsTest(
  "client: a long list is at one revision, in both directions",
  { nodes: 1 },
  async (_cluster, database) => {
    await using kv = await database.connect();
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

    await kv.delete({ range: { start: "list/z", end: "list0" } });
    keys.splice(3400, 1);
    const list = (options: object) =>
      collect(kv.list({ prefix: "list/", ...options }));
    assertEquals(await list({ reverse: true }), keys.toReversed());
    assertEquals(await list({ limit: 1234 }), keys.slice(0, 1234));
    assertEquals(
      await list({ serializable: true, limit: 2 }),
      keys.slice(0, 2),
    );
    const range = { start: keys[5] ?? "", end: keys[2000] ?? "" };
    assertEquals(
      await collect(kv.list({ range, keysOnly: true })),
      keys.slice(5, 2000),
    );
    const [bare] = await Array.fromAsync(kv.list({ keysOnly: true, limit: 1 }));
    assertEquals(bare?.value.length, 0);
    assertEquals(await collect(kv.list({ prefix: "nobody" })), []);

    const large = "y".repeat(300_000);
    for (let at = 0; at < 10; at++) await kv.put(`large/${at}`, large);
    const sizes = (await Array.fromAsync(kv.list({ prefix: "large/" })))
      .map((entry) => entry.value.length);
    assertEquals(sizes, Array(10).fill(300_000));
  },
);

clusterTest(
  "client: transactions, leases, compaction, status",
  { nodes: 1 },
  async (cluster) => {
    await using kv = await open(cluster);
    const seat = (name: string) =>
      kv.transact({
        compares: [{ key: "seat", version: 0 }],
        then: [{ type: "put", key: "seat", value: name }],
        else: [{ type: "get", key: "seat" }],
      });
    const [ann, bob] = await Promise.all([seat("ann"), seat("bob")]);
    assertEquals([ann.succeeded, bob.succeeded], [true, false]);
    const [taken] = bob.results;
    assert(taken?.type === "get");
    assertEquals(taken.entry?.text(), "ann");
    const all = await kv.transact({
      compares: [{ key: "seat", value: "ann" }, {
        key: "seat",
        relation: "greater",
        modRevision: 0,
      }],
      then: [
        { type: "list", prefix: "", limit: 5 },
        { type: "delete", key: "seat", returnPrevious: true },
      ],
    });
    assertEquals(all.results.map(({ type }) => type), ["list", "delete"]);

    const { lease } = await kv.grant({ ttlMs: 60_000 });
    await kv.put("leased", "x", { lease });
    assertEquals((await kv.get("leased"))?.lease, lease);
    assertEquals((await kv.keepAlive(lease)).ttlMs, 60_000);
    const left = await kv.timeToLive(lease, { withKeys: true });
    assertEquals(left.ttlMs, 60_000);
    assertGreaterOrEqual(left.remainingMs, 50_000);
    assertEquals(left.keys.map((key) => new TextDecoder().decode(key)), [
      "leased",
    ]);
    await kv.revoke(lease);
    assertEquals(await kv.get("leased"), null);
    await rejectsWith("LEASE_NOT_FOUND", kv.keepAlive(lease));
    await rejectsWith("LEASE_NOT_FOUND", kv.timeToLive(lease));
    await rejectsWith("LEASE_NOT_FOUND", kv.revoke(lease));
    const exact = 2n ** 63n - 2n;
    await kv.grant({ ttlMs: 60_000, lease: exact });
    const again = kv.grant({ ttlMs: 60_000, lease: exact });
    await rejectsWith("LEASE_EXISTS", again);

    const { revision } = await kv.put("a", "1");
    await kv.put("a", "2");
    await kv.compact(revision + 1);
    await rejectsWith("REVISION_COMPACTED", kv.get("a", { revision }));
    const late = kv.watch({ key: "a", from: 1 });
    await rejectsWith("REVISION_COMPACTED", late.next());

    const status = await kv.status();
    assertEquals([status.nodeId, status.role], ["node1", "leader"]);
    assertEquals(status.revision, revision + 1);
    assertEquals(status.members.map(({ nodeId }) => nodeId), ["node1"]);
    const named = await kv.status(cluster.address("node1"));
    assertEquals({ ...named, uptimeMs: 0 }, { ...status, uptimeMs: 0 });
    await rejectsWith("UNREACHABLE", kv.status("127.0.0.1:1"));
  },
);

clusterTest(
  "client: errors carry their codes",
  { nodes: 1 },
  async (cluster) => {
    await using kv = await open(cluster);
    await rejectsWith("KEY_EMPTY", kv.put("", "x"));
    await rejectsWith("KEY_EMPTY", kv.get(""));
    await rejectsWith("KEY_EMPTY", kv.delete(""));
    await rejectsWith("KEY_TOO_LARGE", kv.put("k".repeat(2e6), "x"));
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
    await rejectsWith("LEASE_INVALID", kv.grant({ ttlMs: 1 }));
    const range = { start: "b", end: "a" };
    await rejectsWith("RANGE_INVERTED", kv.delete({ range }));
    await rejectsWith("RANGE_INVERTED", kv.list({ range }).next());
    await rejectsWith("RANGE_INVERTED", kv.watch({ range }).next());
    const put = { type: "put", key: "k", value: "x" } as const;
    await rejectsWith("DUPLICATE_KEY", kv.transact({ then: [put, put] }));
    await rejectsWith(
      "TOO_MANY_OPERATIONS",
      kv.transact({ then: Array(129).fill({ type: "get", key: "k" }) }),
    );
    // The stream that all these operations shared still works.
    assertEquals((await kv.put("k", "x")).version, 1);

    await rejectsWith("CONFIG_INVALID", connect(""));
    await rejectsWith("CONFIG_INVALID", connect("127.0.0.1:99999"));
    const nobody = connect("127.0.0.1:1", { timeoutMs: 300 });
    await rejectsWith("UNREACHABLE", nobody);
    await kv.close();
    await rejectsWith("CANCELLED", kv.get("k"));
  },
);

clusterTest(
  "client: the port for HTTP is named as the mistake, if there is no other node",
  { nodes: 1, kvConnect: { databases: [{ name: "default" }] } },
  async (cluster) => {
    const address = cluster.address("node1");
    const httpAddress = new URL(cluster.httpUrl("node1")).host;
    const error = await rejectsWith("CONFIG_INVALID", connect(httpAddress));
    assertEquals(
      error.message,
      `${httpAddress} is only for HTTP: connect to ${address} instead`,
    );
    await using kv = await connect([httpAddress, address]);
    assertEquals(await kv.get("a"), null);
  },
);

clusterTest(
  "client: more operations than may be in flight",
  { nodes: 1 },
  async (cluster) => {
    await using kv = await open(cluster);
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
);

kindsTest(
  "client: a watch that is consumed late delivers every change once",
  { nodes: 1 },
  async (_cluster, database) => {
    await using kv = await database.connect();
    const watch = kv.watch({ prefix: "w/", withPrevious: true });
    const from = await watch.started();
    const value = new Uint8Array(100_000);
    // Several times the size of the client's buffer, before the first change is consumed.
    for (let at = 0; at < 120; at++) await kv.put(`w/${at % 10}`, value);
    await kv.delete({ prefix: "w/" });
    await kv.put("w/end", "");
    const changes = await takeUntil(watch, "w/end");
    assertEquals(changes.length, 120 + 10 + 1);
    for (const [at, { revision, type, previous }] of changes.entries()) {
      if (at >= 130) break;
      assertEquals(revision, from + Math.min(at, 120));
      assertEquals(type, at < 120 ? "put" : "delete");
      assertEquals(previous === null, at < 10);
    }

    const history = kv.watch({ prefix: "w/", from, noDeletes: true });
    assertEquals((await takeUntil(history, "w/end")).length, 121);
    const stopping = new AbortController();
    const quiet = kv.watch({ key: "w/none", signal: stopping.signal });
    const next = quiet.next();
    stopping.abort(new Error("enough"));
    await assertRejects(() => next, Error, "enough");
    assertEquals((await quiet.next()).done, true);
  },
);

// ------------------------------------------------------------------ three nodes

clusterTest(
  "client: without a majority, writes fail in time, with the right code",
  {},
  async (cluster) => {
    await using kv = await open(cluster);
    await kv.put("a", "1");
    const survivor = (await cluster.followers())[0] ?? "";
    await using one = await open(cluster, [cluster.address(survivor)]);
    for (const id of cluster.ids) {
      if (id !== survivor) await cluster.kill(id);
    }
    const start = performance.now();
    // The survivor may have forwarded it to the old leader.
    const first = await assertRejects(
      () => kv.put("a", "2", { timeoutMs: 1500 }),
      DkvError,
    );
    assert(["OUTCOME_UNKNOWN", "NO_LEADER"].includes(first.code), first.code);
    await rejectsWith("NO_LEADER", kv.get("a", { timeoutMs: 1500 }));
    assertLess(performance.now() - start, 4000);
    // By now the survivor knows that there is no leader, so it did not forward the write.
    await rejectsWith("NO_LEADER", one.put("a", "3", { timeoutMs: 3000 }));
    const stale = await kv.get("a", { serializable: true });
    assertEquals(stale?.text(), "1");

    await cluster.killAll();
    const { code } = await assertRejects(
      () => kv.get("a", { timeoutMs: 1000 }),
      DkvError,
    );
    assertEquals(code, "UNREACHABLE");
  },
);

clusterTest(
  "client: a write that is aborted or closed after it was sent has an unknown outcome",
  { nodes: 1 },
  async (cluster) => {
    await using aborted = await open(cluster);
    await using closed = await open(cluster);
    for (const kv of [aborted, closed]) await kv.put("a", "1");
    cluster.freeze("node1");
    const closing = closed.put("a", "2");
    const [unknown] = await Promise.all([
      assertRejects(
        () => aborted.put("a", "3", { signal: AbortSignal.timeout(300) }),
        OutcomeUnknownError,
      ),
      assertRejects(
        () => aborted.get("a", { signal: AbortSignal.timeout(300) }),
        DOMException,
      ),
    ]);
    assertEquals((unknown.cause as Error).name, "TimeoutError");
    const signal = AbortSignal.abort(new Error("enough"));
    await assertRejects(
      () => aborted.put("a", "4", { signal }),
      Error,
      "enough",
    );
    await Promise.all([
      rejectsWith("OUTCOME_UNKNOWN", closing),
      closed.close(),
    ]);
    cluster.thaw("node1");
  },
);
