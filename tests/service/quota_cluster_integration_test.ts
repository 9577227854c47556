/** Quotas on a real node. */

import { assertEquals, assertLess } from "@std/assert";
import { quotaWarningsOf } from "../../client/admin/warnings.ts";
import type { Client } from "../../client/client.ts";
import { rejectsWith } from "../client/helpers.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../harness/cluster.ts";
import { Admin } from "../../client/admin.ts";
import { connect } from "../../mod.ts";

/** The list counts what the quota counts: also settings, completed messages and locks. */
async function checkListedKeys(
  { databases }: Client,
  small: Client,
): Promise<void> {
  await databases.setQuota("small", { keys: 20 });
  const queue = small.queue("mail");
  await queue.configure({ keep: { ageMs: 3_600_000, bytes: 10_000 } });
  const listener = await queue.listen(() => {});
  await queue.result(await queue.enqueue("job"));
  await listener.stop();
  const lock = await small.lock("door");
  await Promise.allSettled(
    Array.from({ length: 20 }, (_, at) => small.put(`k${at}`, "")),
  );
  const listed = (await databases.list()).databases
    .find(({ name }) => name === "small");
  assertEquals(listed?.shards[0]?.quotaKeys, 20);
  await lock[Symbol.asyncDispose]();
}

/** Results leave the quota to the data, even if each wastes half a page of the file. */
async function checkResults(
  cluster: TestCluster,
  { databases }: Client,
): Promise<void> {
  await databases.create("jobs", { quota: { keys: 50, bytes: 1_000_000 } });
  await using jobs = await connect(cluster.addresses, { database: "jobs" });
  const sums = jobs.queue("sums");
  const adder = await sums.listen((_, { complete }) =>
    complete(new Uint8Array(4200))
  );
  for (let round = 0; round < 50; round++) {
    await Promise.all(
      Array.from(
        { length: 10 },
        async () => sums.result(await sums.enqueue("")),
      ),
    );
  }
  await adder.stop();
  assertEquals(
    (await databases.list()).databases.filter(({ name }) => name === "jobs")
      .flatMap(quotaWarningsOf),
    [],
  );
  await rejectsWith(
    "QUOTA_EXCEEDED",
    jobs.put("a", new Uint8Array(1_000_000)),
  );
}

/** The entries of indexes count, although they have no rows. */
async function checkIndexEntries(
  cluster: TestCluster,
  { databases }: Client,
): Promise<void> {
  await databases.create("tagged", { quota: { bytes: 1_000_000 } });
  await using tagged = await connect(cluster.addresses, {
    database: "tagged",
  });
  const posts = tagged.collection("post/", undefined, {
    indexes: { tags: {} },
  });
  // Each record has a kilobyte, and its entries a hundred times as much.
  const tags = Array.from({ length: 100 }, (_, at) => at);
  const countedBytes = async () =>
    (await databases.list()).databases.find(({ name }) => name === "tagged")
      ?.shards[0]?.bytes ?? 0;
  for (const id of "abcde") await posts.put(id.repeat(900), { tags });
  await eventually(
    "the entries count",
    async () => await countedBytes() > 450_000,
  );
  await tagged.deleteRange({ prefix: "post/" });
  await new Admin(tagged).compactAll();
  await eventually(
    "they have made room",
    async () => await countedBytes() < 450_000,
  );
}

clusterTest(
  "quota: a database that has reached it refuses clients, while another one works",
  ONE_NODE,
  async (cluster) => {
    await using main = await connect(cluster.addresses);
    const { databases } = main;
    await databases.create("small", { quota: { keys: 2 } });
    await using small = await connect(cluster.addresses, { database: "small" });
    await eventually("it has a leader", async () => {
      await small.put("a", "1");
      return true;
    });
    await small.put("b", "1");
    const error = await rejectsWith("QUOTA_EXCEEDED", small.put("c", "1"));
    assertEquals(
      error.message.includes(
        "small has reached its quota: no room for 1 more key, at most 2",
      ),
      true,
      error.message,
    );
    await main.put("c", "1");
    await small.put("b", "2");
    await small.increment("b");
    await small.atomic().delete("b").commit();
    await rejectsWith(
      "QUOTA_EXCEEDED",
      small.atomic().put("c", "").put("d", "").commit(),
    );
    await Promise.allSettled([..."cdefg"].map((key) => small.put(key, "1")));
    assertEquals(await small.count(), 2, "writes in flight count, too");

    await checkListedKeys(main, small);
    await checkResults(cluster, main);

    const value = new Uint8Array(100_000);
    await databases.setQuota("small", { bytes: 1_000_000 });
    const fill = async () => {
      for (let at = 0; at < 100; at++) await small.put(`fill/${at}`, value);
    };
    await rejectsWith("QUOTA_EXCEEDED", fill());
    assertLess(await small.count({ prefix: "fill/" }), 10);
    await main.put("d", value);
    await small.delete("a");

    await checkIndexEntries(cluster, main);

    await databases.setQuota("small", { requestsPerSecond: 5 });
    const reads = async () => {
      for (let at = 0; at < 1000; at++) await small.get("c");
    };
    await rejectsWith("QUOTA_EXCEEDED", reads());
    await Promise.all(Array.from({ length: 50 }, () => main.get("c")));
  },
);

clusterTest(
  "quota: a few large values count for the node's size, and free the quota when their history ends",
  { ...ONE_NODE, settings: { historyMs: 1000 } },
  async (cluster) => {
    await using main = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await main.databases.create("cache", { quota: { bytes: 3_000_000 } });
    await using cache = await connect(cluster.addresses, {
      database: "cache",
      timeoutMs: 30_000,
    });
    // More keys that stay than rows to remove.
    await Promise.all(
      Array.from({ length: 100 }, (_, at) => cache.put(`small/${at}`, "")),
    );
    const { diskBytes } = await main.status();
    const value = new Uint8Array(1_200_000);
    for (const key of ["page/1", "page/2"]) await cache.put(key, value);
    await rejectsWith("QUOTA_EXCEEDED", cache.put("page/3", value));
    assertLess(
      diskBytes + 2 * value.length - 100_000,
      (await main.status()).diskBytes,
    );
    await cache.deleteRange({ prefix: "page/" });
    await eventually("the quota has room", () => cache.put("page/3", value));
  },
);
