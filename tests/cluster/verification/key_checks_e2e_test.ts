/** Real nodes whose merges have a defect. */

import { assertEquals, assertMatch } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { existsSync } from "node:fs";
import type { NewItem } from "../../../store/lsm/stored_item.ts";
import { CommandLine } from "../../cli/command_line.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../../harness/cluster.ts";
import { createDatabase, type TestDatabase } from "../../harness/kinds.ts";
import { dropKey, plantMergeDefect } from "../../harness/merge_defect.ts";

/** Too long for the memtable of an idle replica. */
const FILLER = "filler".padEnd(LIMITS.keyBytesMax, ".");
const FAILED = "Its reads may be wrong";

/** Writes a long key, and waits until three replicas have merged it, as idle replicas do. */
async function mergeFiller(database: TestDatabase): Promise<void> {
  // A copy of the item changes nothing, but counts.
  const copy = (item: NewItem) =>
    item.versions[0]!.key === FILLER ? { ...item } : item;
  using merges = plantMergeDefect(copy, { strikesMax: 3 });
  await using kv = await database.connect();
  await kv.put("first", "");
  await kv.put(FILLER, "");
  await eventually("the merges", () => merges.strikes === 3);
}

/** Writes the name of a database as a key, which the next merge loses on `count` nodes. */
async function loseKey(database: TestDatabase, count: number): Promise<void> {
  using defect = plantMergeDefect(dropKey(database.name), {
    strikesMax: count,
  });
  await using kv = await database.connect();
  await kv.put(database.name, "100");
  await kv.put(FILLER, "");
  await eventually("the merges", () => defect.strikes === count);
}

/** The value of that key at one node; null if the node doesn't find the key. */
async function valueAt(
  cluster: TestCluster,
  { id, database }: { id: string; database: string },
): Promise<string | null> {
  const { entry } = await cluster.call<{ entry?: { value: Uint8Array } }>(
    id,
    "KeyValue.Get",
    { key: new TextEncoder().encode(database) },
    { database },
  );
  return entry ? new TextDecoder().decode(entry.value) : null;
}

function repairedNodes(cluster: TestCluster, file: string): string[] {
  return cluster.ids.filter((id) =>
    existsSync(`${cluster.dataDir(id)}/${file}.damaged`)
  );
}

clusterTest(
  "key checks: failed replicas are repaired from a replica that passes, and otherwise go on",
  {
    inProcess: true,
    settings: { tickMs: 10, electionTicksMin: 100, catchUpEntries: 10 },
  },
  async (cluster) => {
    const [one, two, all] = [
      await createDatabase(cluster, { name: "one" }),
      await createDatabase(cluster, { name: "two" }),
      await createDatabase(cluster, { name: "all" }),
    ];
    await mergeFiller(one);
    await cluster.verified();
    await loseKey(one, 1);
    await loseKey(two, 2);
    await loseKey(all, 3);
    const values = await Promise.all(
      cluster.ids.map((id) => valueAt(cluster, { id, database: "one" })),
    );
    const wrong = cluster.ids[values.indexOf(null)]!;
    const stopped = cluster.ids.find((id) => id !== wrong)!;
    await cluster.stop(stopped);
    for (const id of cluster.running()) {
      await cluster.call(id, "Cluster.Verify", {});
    }
    await eventually(
      "the wrong replica leaves its reads to the replica that has passed",
      async () =>
        await valueAt(cluster, { id: wrong, database: "one" }) === "100",
    );
    assertEquals(repairedNodes(cluster, "g1.db"), []);

    // The stopped node needs a snapshot, although no replica of `all` passes.
    await using kv = await all.connect({
      addresses: cluster.running().map((id) => cluster.address(id)),
    });
    await eventually("the log is dropped", async () => {
      await kv.put("new", "1");
      const statuses = await Promise.all(
        cluster.running().map((id) => cluster.status(id, { database: "all" })),
      );
      return statuses.every(({ firstIndex }) => firstIndex > 20);
    });
    await cluster.restart(stopped);
    await eventually(
      "three replicas are replaced",
      () =>
        repairedNodes(cluster, "g1.db").length === 1 &&
        repairedNodes(cluster, "g2.db").length === 2,
      60_000,
    );
    for (const id of cluster.ids) {
      await eventually(`${id} has all data, and knows its fault`, async () => {
        const statuses = await Promise.all(
          ["two", "all"].map((database) => cluster.status(id, { database })),
        );
        return statuses.map(({ keys }) => keys).join() === "2,3" &&
          (await cluster.status(id)).damagedFiles.length === 1;
      });
      assertEquals(await valueAt(cluster, { id, database: "two" }), "100");
      const { damagedFiles } = await cluster.status(id);
      assertEquals(damagedFiles, ["the key index of g3.db"]);
      assertEquals(await cluster.metric(id, "dkv_damaged_files"), 1);
    }
    // The other repairs have taken long enough for one more, if the nodes had allowed it.
    assertEquals(repairedNodes(cluster, "g3.db"), []);
    assertMatch(
      (await new CommandLine(cluster).run("status")).out,
      /^(?!survives)[^]*node1: damaged.*the key index of g3\.db/,
    );
  },
);

clusterTest(
  "key checks: a single node reports a lost key, also after a restart, and a backup has that key",
  { ...ONE_NODE, settings: { tickMs: 10 } },
  async (cluster) => {
    const dkv = new CommandLine(cluster);
    const id = "node1";
    const only = await createDatabase(cluster, { name: "only", replicas: 1 });
    await cluster.verified();
    await loseKey(only, 1);
    assertEquals(await valueAt(cluster, { id, database: "only" }), null);
    await dkv.prints("verify", /verifies/);
    assertMatch(await cluster.logLine(id, FAILED), /g1\.db/);
    await cluster.stop(id);
    await cluster.restart(id);
    await cluster.logLine(id, FAILED);
    await cluster.ready(id);
    assertEquals(await cluster.metric(id, "dkv_damaged_files"), 1);

    const file = cluster.path("only.backup");
    await dkv.prints(`backup ${file}`, /Saved/);
    await dkv.prints("database del only --yes", "");
    await dkv.prints(`restore ${file} --database only`, /Restored/);
    assertEquals(await valueAt(cluster, { id, database: "only" }), "100");
    await cluster.verified();
  },
);

clusterTest(
  "key checks: a merge that writes keys out of order stops the node, and leaves its file intact",
  ONE_NODE,
  async (cluster) => {
    const database = await createDatabase(cluster, {
      name: "last",
      replicas: 1,
    });
    const misplace = (item: NewItem) => {
      const newest = item.versions[0]!;
      if (newest.key !== database.name) return item;
      return { ...item, versions: [{ ...newest, key: "a" }] };
    };
    {
      using _defect = plantMergeDefect(misplace);
      await using kv = await database.connect();
      await kv.atomic().put(FILLER, "").put(database.name, "100").commit();
      await cluster.logLine("node1", "node stops: broken invariant");
    }
    await cluster.stop("node1");
    await cluster.restart("node1");
    await cluster.verified();
    assertEquals(
      await valueAt(cluster, { id: "node1", database: database.name }),
      "100",
    );
    assertEquals(cluster.output().includes(FAILED), false);
  },
);
