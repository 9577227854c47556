import { assert } from "@std/assert";
import { TestCluster } from "../../harness/cluster.ts";
import { ControlPlane } from "../../harness/kubernetes.ts";
import { programTest } from "../../harness/programs.ts";
import {
  exercise,
  migrate,
  PROGRAMS,
  storeOf,
} from "../../torture/kubernetes.ts";
import { startEtcd } from "./real_etcd.ts";

programTest(
  PROGRAMS,
  "kubernetes: a control plane moves from etcd, and works across restarts and killed leaders",
  async () => {
    await using etcd = await startEtcd();
    await using cluster = await TestCluster.start();
    await using plane = await ControlPlane.start(etcd.addresses);
    assert(await migrate(plane, { from: etcd.address, to: cluster }) > 0);
    await exercise(plane, { store: storeOf(cluster), megabytes: 70 });
  },
);
