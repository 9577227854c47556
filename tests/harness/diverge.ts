/**
 * Makes the data of a node differ from that of the others.
 *
 * @module
 */

import type { TestCluster } from "./cluster.ts";
import { TestStorage } from "../disk/storage.ts";
import { putEntry } from "./put_entry.ts";
import { simpleConfiguration } from "../../replicate/members.ts";

/**
 * Gives a follower a write of the key `lost`, while the others have another write with the same index
 * and term, as if old copies of their disks had been restored. Returns the follower.
 */
export async function diverge(cluster: TestCluster): Promise<string> {
  const [id = "", other = ""] = await cluster.followers();
  const write = async (node: string) => {
    const bytes = new TextEncoder().encode(node);
    await cluster.call(node, "KeyValue.Put", { key: bytes, value: bytes });
  };
  await write(id); // Now it has an entry of the current term.
  await cluster.stop(id);
  await write(other);
  addEntry(`${cluster.dataDir(id)}/default.db`);
  await cluster.restart(id);
  return id;
}

function addEntry(path: string): void {
  const disk = new TestStorage({
    path,
    bootstrap: simpleConfiguration(["node1"]),
  });
  const term = disk.term(disk.lastIndex);
  const index = disk.lastIndex + 1;
  disk.appendEntries([putEntry("lost", { index, term })], null);
  disk.saveHardState({ ...disk.hardState, commit: index });
  disk.sync();
  disk.close();
}
