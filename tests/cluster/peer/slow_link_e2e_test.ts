/** Real nodes whose links carry at most 500 KB a second. */

import { randomBytes } from "node:crypto";
import { assert, assertEquals } from "@std/assert";
import { KIB, MIB } from "../../../base/limits.ts";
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
    const links = (await cluster.followers()).map((id) =>
      cluster.proxy(leader, id)
    );
    for (const link of links) link.delay(CHUNK_MS, "forward");
    await using kv = await cluster.connectTo(leader, { timeoutMs: 60_000 });
    await kv.put("key", new Uint8Array(7 * MIB));
    // After a lost connection, a second connection would carry the entry again. The other
    // connections between nodes carry only small messages.
    const carriers = links.map(({ sentBytes }) =>
      sentBytes.filter((bytes) => bytes > 256 * KIB).length
    );
    assertEquals(Math.max(...carriers), 1, `connections by link: ${carriers}`);
  },
);

clusterTest(
  "slow link: a restore loads a value that takes longer than the timeout of a small step",
  ONE_NODE,
  async (cluster) => {
    await using kv = await cluster.connectTo("node1");
    const value = randomBytes(4 * MIB);
    await kv.put("key", value);
    const path = cluster.path("all.backup");
    assertEquals((await runOn(cluster, "backup", path)).code, 0);

    await using proxy = new Proxy(cluster.address("node1"));
    proxy.delay(CHUNK_MS, "forward");
    const { code, err } = await run(
      ["restore", path, "--database=default", "--as=copy", "--timeout=5s"],
      { env: { DKV_ENDPOINTS: proxy.address } },
    );
    assertEquals(code, 0, err);
    await using copy = await cluster.connectTo("node1", { database: "copy" });
    const restored = await copy.get("key");
    assert(
      restored !== null && value.equals(restored.value),
      "the copy lacks the value",
    );
  },
);
