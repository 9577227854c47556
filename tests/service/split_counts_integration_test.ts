/** The counts that users see directly after a split. */

import { assertEquals } from "@std/assert";
import { connect } from "../../client/client.ts";
import { clusterTest, eventually } from "../harness/cluster.ts";
import { runOn } from "../harness/dkv.ts";

clusterTest(
  "split counts: the list has every key once, also from shards on other nodes",
  { inProcess: true },
  async (cluster) => {
    const options = { timeoutMs: 30_000 };
    await using admin = await connect(cluster.addresses, options);
    await admin.databases.create("shop", { shards: 2, replicas: 1 });
    await using kv = await connect(cluster.addresses, {
      ...options,
      database: "shop",
    });
    await Promise.all(
      Array.from({ length: 297 }, (_, at) => kv.put(`${at}/name`, "")),
    );
    const keys = async () =>
      (await admin.databases.list()).databases.find(({ name }) =>
        name === "shop"
      )!.keys;
    await eventually(
      "all shards have reported",
      async () => await keys() === 297,
    );
    for (const shard of ["0", "1"]) {
      const { code, err } = await runOn(
        cluster,
        "database",
        "split",
        "shop",
        "--shard",
        shard,
      );
      assertEquals(code, 0, err);
      assertEquals(await keys(), 297);
    }
  },
);
