/**
 * Makes the data of a node differ from the data of the others.
 *
 * @module
 */

import { allSteps } from "../../base/resources/scheduler.ts";
import { Journal } from "../../cluster/disk/journal.ts";
import { SegmentFiles } from "../../cluster/disk/journal_segments.ts";
import { ReplicaStorage } from "../../cluster/disk/replica_storage.ts";
import { simpleConfiguration } from "../../replicate/members.ts";
import { eventually, type TestCluster } from "./cluster.ts";
import { putEntry } from "./put_entry.ts";

const VICTIM = "node1";

/**
 * Gives one node a write of the key `lost`, while the others have one of `kept` with the same index
 * and term, as if old copies of their disks had been restored. Restarts all nodes, and returns the
 * node with `lost`.
 */
export async function diverge(
  cluster: TestCluster,
  { database = "default", group = "default" } = {},
): Promise<string> {
  await eventually("logs with the same last entry", async () => {
    const key = new TextEncoder().encode("lost");
    await cluster.call(VICTIM, "KeyValue.Get", { key }, { database });
    const { leader } = (await cluster.agreed(database))[0]!;
    // The leader stops last, because a successor would append an entry.
    for (const id of cluster.ids) if (id !== leader) await cluster.stop(id);
    if (leader !== "") await cluster.stop(leader);
    const isAdded = addEntries(cluster, group);
    await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
    return isAdded;
  });
  return VICTIM;
}

/** False if the logs end with different entries. */
function addEntries(cluster: TestCluster, group: string): boolean {
  const logs = cluster.ids.map((id) => {
    const path = `${cluster.dataDir(id)}/default.db`;
    const journal = allSteps(
      Journal.load({ path, segments: new SegmentFiles(path) }),
    );
    const disk = new ReplicaStorage({
      path: `${cluster.dataDir(id)}/${group}.db`,
      group,
      journal,
      bootstrap: simpleConfiguration(cluster.ids),
    });
    const next = { index: disk.lastIndex + 1, term: disk.term(disk.lastIndex) };
    return { id, journal, disk, next };
  });
  const isSame =
    new Set(logs.map(({ next }) => JSON.stringify(next))).size === 1;
  for (const { id, journal, disk, next } of logs) {
    if (isSame) {
      disk.appendEntries(
        [putEntry(id === VICTIM ? "lost" : "kept", next)],
        null,
      );
    }
    disk.sync();
    disk.abandon();
    journal.close();
  }
  return isSame;
}
