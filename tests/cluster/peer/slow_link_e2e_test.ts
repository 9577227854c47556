/** Real nodes whose links carry at most 500 KB a second. */

import { randomBytes } from "node:crypto";
import { assertEquals } from "@std/assert";
import { MIB } from "../../../base/limits.ts";
import { clusterTest, ONE_NODE, PATIENT } from "../../harness/cluster.ts";
import { run, runOn } from "../../harness/dkv.ts";
import { Proxy } from "../../harness/proxy.ts";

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

clusterTest(
  "slow link: a restore loads a value that takes longer than the timeout of a small step",
  ONE_NODE,
  async (cluster) => {
    await using kv = await cluster.connectTo("node1");
    await kv.put("key", randomBytes(4 * MIB));
    const path = cluster.path("all.backup");
    assertEquals((await runOn(cluster, "backup", path)).code, 0);

    await using proxy = new Proxy(cluster.address("node1"));
    proxy.delay(CHUNK_MS, "forward");
    const { code, err } = await run(
      ["restore", path, "--database=default", "--as=copy", "--timeout=5s"],
      { env: { DKV_ENDPOINTS: proxy.address } },
    );
    assertEquals(code, 0, err);
  },
);
