/** The space that an operator sees in the data directory, once the databases are left alone. */

import { assertEquals } from "@std/assert";
import { randomBytes } from "node:crypto";
import { MIB } from "../../../base/limits.ts";
import { fileBytes } from "../../../cluster/disk/free_space.ts";
import { connect } from "../../../mod.ts";
import { clusterTest, eventually } from "../../harness/cluster.ts";

const TIMEOUT_MS = 90_000;

function times(count: number, run: (at: number) => Promise<unknown>) {
  return Promise.all(Array.from({ length: count }, (_, at) => run(at)));
}

clusterTest(
  "file shrinker: space returns after a split, a delete, a dropped index and a drained queue",
  { nodes: 1, settings: { historyMs: 1000, tickMs: 20 }, inProcess: true },
  async (cluster) => {
    const directory = cluster.dataDir("node1");
    const mib = () =>
      [...Deno.readDirSync(directory)]
        .filter(({ name }) => /^g\d+\.db(-wal)?$/.test(name))
        .reduce((sum, { name }) => sum + fileBytes(`${directory}/${name}`), 0) /
      MIB;
    const open = (database: string) =>
      connect(cluster.addresses, { database, timeoutMs: TIMEOUT_MS });
    await using admin = await open("default");

    await admin.databases.create("shop");
    await using shop = await open("shop");
    const index = { prefix: "items/", name: "byText", fields: ["text"] };
    await shop.indexes.create(index);
    const item = JSON.stringify({ text: "x".repeat(3000) });
    await times(2000, (at) => shop.put(`items/${at}`, item));
    await times(200, () => shop.queue("mail").enqueue(randomBytes(40_000)));
    await eventually("the data is in the files", () => mib() > 20, TIMEOUT_MS);
    await shop.indexes.drop(index);
    await shop.deleteRange({ prefix: "items/" });
    await shop.queue("mail").cancelAll();
    await eventually("the files are nearly empty", () => mib() < 5, TIMEOUT_MS);

    await admin.databases.create("events", { shards: 1 });
    await using events = await open("events");
    await times(4000, (at) => events.put(`user${at}/photo`, randomBytes(2000)));
    await admin.databases.split("events", { shards: 3 });
    await eventually("the copies are gone", () => mib() < 20, TIMEOUT_MS);
    assertEquals(await events.count(), 4000);
  },
);
