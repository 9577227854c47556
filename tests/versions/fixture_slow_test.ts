import { assertEquals } from "@std/assert";
import { CLUSTER_VERSION_MAX, RELEASE } from "../../base/version.ts";
import { TestCluster } from "../harness/cluster.ts";
import { tempDir } from "../harness/needs.ts";
import { programTest } from "../harness/programs.ts";
import { checkFixture, FIXTURE_CLUSTER, unpack } from "./fixture.ts";
import { PREVIOUS } from "./releases.ts";

for (
  const [release, version] of [[PREVIOUS.release, 1], [RELEASE, 2]] as const
) {
  programTest(
    [],
    `fixture: a node serves and migrates the data of ${release}`,
    async () => {
      await using dir = await tempDir();
      const directory = `${dir.path}/node1`;
      const token = unpack(release, directory);
      await using cluster = await TestCluster.start({
        ...FIXTURE_CLUSTER,
        dataDir: () => directory,
      });
      await checkFixture(cluster, token);
      assertEquals((await cluster.status("node1")).clusterVersion, version);
      await cluster.call("node1", "Cluster.FinalizeUpgrade", {}, {
        timeoutMs: 20_000,
      });
      await cluster.stop("node1");
      const header = new DataView(
        Deno.readFileSync(`${directory}/default.db`).buffer,
      );
      assertEquals(header.getUint32(60), 5, "SQLite's user_version");
      await cluster.restart("node1");
      await checkFixture(cluster, token);
      assertEquals(
        (await cluster.status("node1")).clusterVersion,
        CLUSTER_VERSION_MAX,
      );
    },
  );
}
