/** Watches, mirrors and caches of a store whose disk is rolled back to an older copy. */

import { assertEquals } from "@std/assert";
import { ChangePoller } from "../../../client/admin/change_poller.ts";
import { connect } from "../../../client/client.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";
import { rejectsWith } from "../helpers.ts";

const timeoutMs = 60_000;

for (const database of ["default", "sharded"]) {
  clusterTest(
    `watch: a rollback of ${database} ends watches and tokens, and local copies load again`,
    { nodes: 1 },
    async (cluster) => {
      if (database !== "default") {
        await using admin = await connect(cluster.addresses, { timeoutMs });
        await admin.databases.create(database, { shards: 2 });
      }
      await using kv = await connect(cluster.addresses, {
        database,
        timeoutMs,
      });
      await kv.put("flag/dark", "old");
      const watch = kv.watch({ prefix: "" });
      await watch.started();
      const early = watch.token;
      const mirror = await kv.mirror("flag/"), cache = kv.cache("flag/");
      const poller = new ChangePoller(kv, { prefix: "flag/" });
      const polled: unknown[] = [];
      const poll = () =>
        poller.poll(
          (changes) =>
            polled.push(...changes.map(({ entry }) => entry?.text())),
          {},
        );
      await poll();
      const copy = cluster.path("copy"), data = cluster.dataDir("node1");
      await cluster.stop("node1");
      await cluster.copyData("node1", copy);
      await cluster.restart("node1");
      // A restart alone is no reason to fail.
      await kv.put("flag/dark", "lost");
      assertEquals((await watch.next()).value?.entry?.text(), "lost");
      const mirrored = () => !mirror.isStale && mirror.get("dark")?.text();
      await eventually("the mirror", () => mirrored() === "lost");
      assertEquals((await cache.get("dark"))?.text(), "lost");
      await poll();
      for (let count = 0; count < 50; count++) await kv.increment("flag/count");

      await cluster.stop("node1");
      await Deno.remove(data, { recursive: true });
      await Deno.rename(copy, data);
      await cluster.restart("node1");
      const from = watch.token;
      await rejectsWith(
        "REVISION_COMPACTED",
        kv.watch({ prefix: "", from }).started({ timeoutMs }),
      );
      await rejectsWith("REVISION_COMPACTED", Array.fromAsync(watch));
      await rejectsWith("MALFORMED", kv.put("flag/dark", "refused"));
      await kv.watch({ prefix: "", from: early }).started();
      await eventually("the old value", () => mirrored() === "old");
      await eventually(
        "the cache",
        async () => (await cache.get("dark"))?.text() === "old",
      );
      // The console reports the rollback once, and goes on from the present.
      await rejectsWith("REVISION_COMPACTED", poll());
      await poll();
      await using restarted = await connect(cluster.addresses, {
        database,
        timeoutMs,
      });
      await restarted.put("flag/dark", "new");
      await poll();
      assertEquals(polled, ["lost", "new"]);
    },
  );
}

clusterTest(
  "watch: the token of a watch of a future revision is no sign of a rollback",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs });
    const { revision } = await kv.status();
    let from: number | string = revision + 3;
    for (let restarts = 0; restarts < 3; restarts++) {
      await using watch = kv.watch({ key: "key", from });
      await watch.started();
      from = watch.token;
    }
    await using watch = kv.watch({ key: "key", from });
    for (const value of ["1", "2", "3"]) await kv.put("key", value);
    assertEquals((await watch.next()).value?.entry?.text(), "3");
  },
);

clusterTest(
  "watch: a node that lags behind is no sign of a rollback",
  { inProcess: true },
  async (cluster) => {
    const [lagging = ""] = await cluster.followers();
    await cluster.stop(lagging);
    await using kv = await connect(cluster.addresses, { timeoutMs });
    await Promise.all(Array.from({ length: 500 }, () => kv.put("key", "old")));
    await using first = kv.watch({ key: "key" });
    await first.started();
    const options = { timeoutMs, lazy: true };
    await using late = await cluster.connectTo(lagging, options);
    await using watch = late.watch({ key: "key", from: first.token });
    await cluster.restart(lagging);
    await watch.started();
    await kv.put("key", "new");
    assertEquals((await watch.next()).value?.entry?.text(), "new");
  },
);
