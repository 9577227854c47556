/**
 * Snapshots with real files and connections. `../../sim/snapshots_test.ts` has the other faults.
 */

import { assertEquals, assertLess } from "@std/assert";
import { MIB } from "../../../base/limits.ts";
import { SMALL_FILE_BYTES } from "../../../cluster/disk/snapshots.ts";
import { connect } from "../../../mod.ts";
import { clusterTest, eventually } from "../../harness/cluster.ts";
import { countWorkers } from "../../harness/workers.ts";

// The first copy is small, and the second copy needs a worker at each end.
for (
  const [valueBytes, workers] of [
    [MIB / 4, 0],
    [SMALL_FILE_BYTES / 32, 2],
  ] as const
) {
  clusterTest(
    `snapshots: a copy with ${workers} workers arrives over a link that keeps breaking, and leaves no files`,
    { inProcess: true, proxied: true, settings: { catchUpEntries: 10 } },
    async (cluster) => {
      const senders = ["node1", "node2"];
      await cluster.stop("node3");
      await using kv = await connect(senders.map((id) => cluster.address(id)), {
        timeoutMs: 30_000,
      });
      const value = new Uint8Array(valueBytes).fill(1);
      for (let n = 0; n < 32; n++) await kv.put(`${n}`, value);
      for (let n = 0; n < 20; n++) await kv.put("last", "1");
      let sentBytes = 0;
      let resets = 0;
      for (const id of senders) {
        await eventually(
          `${id} has dropped its first entries`,
          async () => (await cluster.status(id)).firstIndex > 32,
        );
        const proxy = cluster.proxy(id, "node3");
        proxy.delay(5, "forward");
        proxy.before("forward", ({ length }) => {
          sentBytes += length;
          if (sentBytes > (resets + 1) * 3 * MIB) {
            resets++;
            proxy.drop();
          }
          return Promise.resolve();
        });
      }
      using started = countWorkers("snapshot_worker");
      await cluster.restart("node3");
      await cluster.agreed();
      assertEquals(Math.min(started.count, 2), workers);
      const { keys, diskBytes } = await cluster.status("node3");
      assertEquals(keys, 33);
      assertLess(sentBytes, 3 * diskBytes);
      const isCopy = ({ name }: Deno.DirEntry) =>
        /^(incoming|outgoing)/.test(name);
      await eventually(
        "the files are removed",
        () =>
          !cluster.ids.some((id) =>
            [...Deno.readDirSync(cluster.dataDir(id))].some(isCopy)
          ),
      );
    },
  );
}
