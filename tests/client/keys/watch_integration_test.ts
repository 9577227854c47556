/** Watches of the client library, on a real node. */

import { assertEquals, assertGreater, assertRejects } from "@std/assert";
import { type Change, connect } from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";
import { clientSteps, inEachKind, rejectsWith } from "../helpers.ts";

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

clientSteps("watch", {
  "a revision of 40 MB arrives completely, although the stream is reopened within it":
    async (kv) => {
      const keys = Array.from({ length: 400 }, (_, at) => `large/${1000 + at}`);
      const value = new Uint8Array(100_000);
      await Promise.all(keys.map((key) => kv.put(key, value)));
      const watch = kv.watch({ prefix: "large/", withPrevious: true });
      await watch.started();
      await kv.deleteRange({ prefix: "large/" });
      await kv.put("large/end", "");
      const seen = [];
      for await (const { key, previous } of watch) {
        if (key === "large/end") break;
        // Slower than the node, so that the buffer fills up.
        await kv.get("other");
        seen.push([key, previous?.value.length]);
      }
      assertEquals(seen, keys.map((key) => [key, value.length]));
    },

  "a watch that is consumed late delivers every change once": inEachKind(
    async (kv) => {
      const watch = kv.watch({ prefix: "w/", withPrevious: true });
      const from = await watch.started();
      const value = new Uint8Array(100_000);
      // Several times the size of the client's buffer, before the first change is consumed.
      for (let at = 0; at < 120; at++) await kv.put(`w/${at % 10}`, value);
      await kv.deleteRange({ prefix: "w/" });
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
  ),

  "withCurrent delivers the current entries, then every change": inEachKind(
    async (client) => {
      const kv = client.prefix("ann/");
      await new LowLevel(kv).batch(
        ["a", "b", "c"].map((key) => ({ type: "put", key, value: "old" })),
      );
      for (
        const [target, keys] of [
          [{ prefix: "" }, ["a", "b", "c", "b"]],
          [{ key: "b" }, ["b", "b"]],
          [{ range: { start: "b" } }, ["b", "c", "b"]],
          [{ prefix: "missing", partial: true }, []],
        ] as const
      ) {
        await kv.put("b", "old");
        const watch = kv.watch({ ...target, withCurrent: true });
        await watch.started();
        const { revision } = await kv.put("b", "new");
        const seen: string[] = [];
        for (const _ of keys) {
          const { value } = await watch.next();
          const isNew = value?.revision === revision;
          assertEquals(value?.entry?.text(), isNew ? "new" : "old");
          seen.push(value!.key);
        }
        assertEquals(seen, [...keys]);
        const next = watch.next();
        await watch.return();
        assertEquals(await next, { done: true, value: undefined });
      }
    },
  ),

  "it fails if the cluster is replaced by an empty one": async (
    kv,
    cluster,
  ) => {
    for (let i = 0; i < 5; i++) await kv.put("old", `${i}`);
    const watch = kv.watch({ signal: AbortSignal.timeout(20_000) });
    await watch.started();
    await cluster.stop("node1");
    Deno.removeSync(cluster.dataDir("node1"), { recursive: true });
    await cluster.restart("node1");
    await rejectsWith("WRONG_CLUSTER", watch.next());
  },
});

clusterTest(
  "watch: a quiet watch survives a restart after its first revision was compacted",
  { ...ONE_NODE, settings: { historyMs: 1000, historyRevisionsMax: 100 } },
  async (cluster) => {
    await using kv = await connect(cluster.addresses);
    const watch = kv.watch({ key: "quiet" });
    const first = await watch.started();
    await eventually("the history is compacted", async () => {
      for (let i = 0; i < 20; i++) await kv.put("busy", `${i}`);
      const { compactRevision } = await cluster.status("node1");
      return compactRevision > first;
    });
    await cluster.stop("node1");
    await cluster.restart("node1");
    const { revision } = await kv.put("quiet", "a", { timeoutMs: 20_000 });
    assertGreater(revision, first);
    const { value } = await watch.next();
    assertEquals([value?.key, value?.revision], ["quiet", revision]);
  },
);
