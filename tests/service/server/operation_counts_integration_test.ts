/** The operations of every API, as the metrics of real nodes count them. */

import { assertEquals, assertGreaterOrEqual, assertRejects } from "@std/assert";
import { Users } from "../../../client/users.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../../harness/cluster.ts";
import { createDatabase } from "../../harness/kinds.ts";
import { scrape } from "../../harness/prometheus.ts";

/** The sum of all series on all nodes that match a pattern. */
async function total(cluster: TestCluster, pattern: RegExp): Promise<number> {
  return [...await scrape(cluster)].reduce(
    (sum, [series, value]) => sum + (pattern.test(series) ? value : 0),
    0,
  );
}

async function post(
  { tls }: TestCluster,
  url: string,
  init: RequestInit,
): Promise<void> {
  using client = Deno.createHttpClient({ ...tls, caCerts: [tls.ca] });
  await (await fetch(url, { method: "POST", client, ...init })).text();
}

clusterTest(
  "operation counts: each operation counts once, through every API and node",
  { inProcess: true, secure: true, kvConnect: {} },
  async (cluster) => {
    const shop = await createDatabase(cluster, { name: "shop", replicas: 1 });
    await using root = await shop.connect({ database: "default" });
    await root.databases.setQuota("shop", { keys: 1 });
    const token = await new Users(root).addTokenUser("app", {
      database: "shop",
    });
    const authorization = `Bearer ${token}`;
    await cluster.agreed();
    const options = { database: "shop", timeoutMs: 30_000 };
    await cluster.call("node1", "KeyValue.Put", { key: [97] }, options);
    assertEquals(await total(cluster, /^dkv_quota\{.*"shop",quota="keys"/), 1);
    assertEquals(
      await total(cluster, /^dkv_quota_used\{.*"shop",quota="keys"/),
      1,
    );

    for (const id of cluster.ids) {
      await using kv = await shop.connect({ addresses: [cluster.address(id)] });
      await assertRejects(() => kv.put("b", ""), Error, "quota");
      await assertRejects(
        () => cluster.call(id, "KeyValue.Put", { key: [98] }, options),
        Error,
        "quota",
      );
      for (const database of ["shop", `invented-${id}`]) {
        await post(cluster, `https://${cluster.address(id)}/v3/kv/put`, {
          headers: { "dkv-database": database },
          body: '{"key":"Yg=="}',
        });
      }
      // An atomic write that sets the key ["b"] to no bytes.
      const body = Uint8Array.fromHex("120b0a03026200120210031801");
      const url = `${cluster.httpUrl(id)}/v2/atomic_write`;
      await post(cluster, url, { headers: { authorization }, body });
      await post(cluster, url, { body });
    }
    assertEquals(await total(cluster, /"shop",code="QUOTA_EXCEEDED"/), 12);
    assertEquals(await total(cluster, /"",code="DATABASE_NOT_FOUND"/), 3);
    assertEquals(await total(cluster, /"",code="AUTH_FAILED"/), 3);
    assertEquals(await total(cluster, /invented/), 0);

    const events = await createDatabase(cluster, { name: "events", shards: 2 });
    await using kv = await events.connect();
    await Promise.all(
      Array.from({ length: 100 }, (_, at) => kv.put(`${at}`, "")),
    );
    assertGreaterOrEqual(await total(cluster, /"events",code="OK"/), 100);

    await kv.databases.delete("shop");
    await eventually(
      "the series of the database are gone",
      async () => await total(cluster, /"shop"/) === 0,
    );
  },
);
