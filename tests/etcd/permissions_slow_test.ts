/** Users of dkv may do the same as users of a real etcd. */

import { ONE_NODE } from "../harness/cluster.ts";
import { SEED } from "../harness/seed.ts";
import { assert } from "@std/assert";
import { programTest } from "../harness/programs.ts";
import { comparePermissions } from "./permissions.ts";
import { startEtcd } from "./real_etcd.ts";

const REQUESTS = 800;

programTest(
  ["etcd"],
  "etcd/permissions: users may do the same as in etcd, while their roles change",
  async () => {
    const { TestCluster } = await import("../harness/cluster.ts");
    await using etcd = await startEtcd();
    await using dkv = await TestCluster.start(ONE_NODE);
    const { allowed, refused } = await comparePermissions(
      [etcd.address, dkv.address("node1")],
      { seed: SEED, requests: REQUESTS },
    );
    assert(Math.min(allowed, refused) > REQUESTS / 10);
  },
);
