import { assertEquals } from "@std/assert";
import { TestCluster } from "../harness/cluster.ts";
import { programTest } from "../harness/programs.ts";
import { LOADED, rollingRestart, underLoad } from "./restart.ts";

programTest(
  ["etcdctl"],
  "restart: a rolling restart fails no request of any API",
  async () => {
    await using cluster = await TestCluster.start({ ...LOADED, nodes: 4 });
    const { failures } = await underLoad(
      cluster,
      () => rollingRestart(cluster),
    );
    assertEquals(failures, [], `${failures.join("\n")}\n${cluster.output()}`);
  },
);
