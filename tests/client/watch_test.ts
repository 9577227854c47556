/** Watches of the client library, on a real node. */

import { assertEquals, assertGreater, assertRejects } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { clusterTest, eventually } from "../harness/cluster.ts";
import { kindsTest } from "../harness/kinds.ts";
import { connect } from "../../client/client.ts";

clusterTest(
  "watch: a quiet watch survives a restart after its first revision was compacted",
  { nodes: 1, settings: { historyMs: 1000, historyRevisionsMax: 100 } },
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

kindsTest(
  "watch: withCurrent delivers the current entries, then every change",
  { nodes: 1 },
  async (_cluster, database) => {
    await using client = await database.connect();
    const kv = client.prefix("ann/");
    await kv.batch(
      ["a", "b", "c"].map((key) => ({ type: "put", key, value: "old" })),
    );
    for (
      const [target, keys] of [
        [{ prefix: "" }, ["a", "b", "c", "b"]],
        [{ key: "b" }, ["b", "b"]],
        [{ range: { start: "b" } }, ["b", "c", "b"]],
        [{ prefix: "missing" }, []],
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
);

clusterTest(
  "watch: it fails if the cluster is replaced by an empty one",
  { nodes: 1 },
  async (cluster) => {
    await using kv = await connect(cluster.addresses);
    for (let i = 0; i < 5; i++) await kv.put("old", `${i}`);
    const watch = kv.watch({ signal: AbortSignal.timeout(20_000) });
    await watch.started();
    await cluster.stop("node1");
    Deno.removeSync(cluster.dataDir("node1"), { recursive: true });
    await cluster.restart("node1");
    const error = await assertRejects(() => watch.next(), DkvError);
    assertEquals(error.code, "REVISION_COMPACTED");
  },
);
