/** A real node is frozen in the middle of a sync. */

import { assertEquals, assertGreater } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { connect } from "../../client/client.ts";
import { clusterTest, eventually, ONE_NODE } from "../harness/cluster.ts";
import { ROOT } from "../harness/dkv.ts";

/** Longer than the three election timeouts after which a sync counts as hung. */
const FREEZE_MS = 4500;

clusterTest(
  "freezes: a node that was frozen during a sync says so, and doesn't blame its disk",
  {
    ...ONE_NODE,
    inProcess: false,
    program: `${ROOT}tests/harness/slow_disk_node.ts`,
    settings: { electionTicksMin: 20 },
  },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await kv.put("a", "1");
    const { lines } = cluster.node("node1");
    const frozenMs = () =>
      Math.max(
        0,
        ...lines.map((line) => Number(line.match(/frozenMs=(\d+)/)?.[1] ?? 0)),
      );
    const stall = `${cluster.dataDir("node1")}/stalled`;
    Deno.writeTextFileSync(stall, "");
    const write = kv.put("a", "2");
    await eventually("a sync hangs", () => Deno.statSync(stall).size > 0);
    cluster.freeze("node1");
    Deno.removeSync(stall);
    await delay(FREEZE_MS);
    cluster.thaw("node1");
    await write;
    await eventually(
      "the node logs the freeze",
      () => frozenMs() > FREEZE_MS / 2,
    );
    const syncsS = await cluster.metric(
      "node1",
      "etcd_disk_wal_fsync_duration_seconds_sum",
    );
    assertGreater(FREEZE_MS, 1000 * syncsS);
    const { diskWarning, clockWarning } = await kv.status(
      cluster.address("node1"),
    );
    assertEquals([diskWarning, clockWarning], ["", ""]);
  },
);
