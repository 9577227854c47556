/** A running node whose files lose their names. */

import { assertEquals } from "@std/assert";
import { clusterTest, eventually } from "../../harness/cluster.ts";

clusterTest(
  "lost files: the node stops, and has all its writes once the files are back",
  { nodes: 1 },
  async (cluster) => {
    {
      await using kv = await cluster.connectTo("node1");
      await kv.put("order", "paid");
    }
    const directory = cluster.dataDir("node1");
    Deno.renameSync(directory, cluster.path("away"));
    Deno.mkdirSync(directory);
    await eventually("the node stops", () => cluster.running().length === 0);
    await cluster.logLine("node1", "was deleted, moved or replaced");

    // Until it has noticed, the node may create files in the empty directory.
    Deno.removeSync(directory, { recursive: true });
    Deno.renameSync(cluster.path("away"), directory);
    await cluster.restart("node1");
    await using kv = await cluster.connectTo("node1");
    assertEquals((await kv.get("order"))?.text(), "paid");
  },
);
