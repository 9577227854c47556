/** One of three real nodes has a slow disk, or a disk that hangs. */

import { assertEquals, assertMatch } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { clusterTest, eventually } from "../../harness/cluster.ts";
import { createKinds } from "../../harness/kinds.ts";

const program = decodeURIComponent(
  new URL("../../harness/slow_disk_node.ts", import.meta.url).pathname,
);
/** They take several times as long as a leader waits before it hands a group back. */
const SYNCS = 30;

clusterTest(
  "slow disk: its node says so, gives up all its groups, and doesn't get them back",
  // The longest election timeout for which the syncs count as slow: a slow node may win an
  // election.
  { program, settings: { electionTicksMin: 24 } },
  async (cluster) => {
    const kinds = await createKinds(cluster);
    const clients = await Promise.all(kinds.map((kind) => kind.connect()));
    const write = () =>
      Promise.all(
        clients.flatMap((kv) =>
          [..."abcdefghijkl"].map((key) => kv.put(key, "v"))
        ),
      );
    try {
      await write();
      const slow = await cluster.leader();
      const metric = (name: string) => cluster.metric(slow, name);
      const logged = (text: string) =>
        cluster.node(slow).lines.filter((line) => line.includes(text));
      await Deno.writeTextFile(`${cluster.dataDir(slow)}/slow`, "");
      await eventually(`${slow} leads nothing`, async () => {
        await write();
        return await metric("dkv_disk_slow") === 1 &&
          await metric("dkv_groups_led") +
              await metric("etcd_server_is_leader") === 0;
      }, 60_000);
      await eventually(
        `${slow} logs that its disk is slow`,
        () =>
          logged(cluster.dataDir(slow)).some((line) => line.includes("slow")),
      );

      const before = logged("became leader");
      const syncs = () => metric("etcd_disk_wal_fsync_duration_seconds_count");
      for (const end = await syncs() + SYNCS; await syncs() < end;) {
        await write();
      }
      assertEquals(logged("became leader"), before);
    } finally {
      await Promise.all(clients.map((kv) => kv.close()));
    }
  },
);

clusterTest(
  "slow disk: a leader whose disk hangs says so, its clients go on, and it returns with the disk",
  { program },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await kv.put("a", "0");
    const hung = await cluster.leader();
    const status = () => cluster.status(hung);
    const stall = `${cluster.dataDir(hung)}/stalled`;
    await Deno.writeTextFile(stall, "");
    let last = 0;
    const write = async () => {
      await kv.put("a", `${++last}`);
      assertEquals((await kv.get("a"))?.text(), `${last}`);
    };
    await eventually(`${hung} has left the cluster`, async () => {
      await write();
      const { notReady, leader } = await status();
      return notReady.includes("disk") && leader === "";
    });
    await write();
    assertEquals(await cluster.metric(hung, "dkv_disk_slow"), 1);

    await Deno.remove(stall);
    const { revision } = await kv.put("a", "last");
    await eventually(`${hung} is ready, and has caught up`, async () => {
      const own = await status();
      return own.notReady === "" && own.header.revision >= revision;
    });
    const { diskWarning, clockWarning } = await status();
    assertMatch(diskWarning, /stalled/);
    assertEquals(clockWarning, "");
  },
);
