/** Real nodes whose links carry at most 500 KB a second. */

import { assertEquals } from "@std/assert";
import { MIB } from "../../../base/limits.ts";
import { clusterTest, PATIENT } from "../../harness/cluster.ts";

/** For each 64 KiB. */
const CHUNK_MS = 130;

clusterTest(
  "slow link: an entry arrives that takes longer than the timeouts of the connection",
  // With the default settings, the followers would wait only 10 seconds for their leader.
  { proxied: true, inProcess: true, settings: PATIENT },
  async (cluster) => {
    const leader = await cluster.leader();
    for (const id of await cluster.followers()) {
      cluster.proxy(leader, id).delay(CHUNK_MS, "forward");
    }
    await using kv = await cluster.connectTo(leader, { timeoutMs: 60_000 });
    await kv.put("key", new Uint8Array(7 * MIB));
    const lost = cluster.linesOf(leader)
      .filter((line) => line.includes("lost the connection"));
    assertEquals(lost, []);
  },
);
