import { assert, assertEquals } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { eventually, TestCluster } from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { ControlPlane } from "../../harness/kubernetes.ts";
import { programTest } from "../../harness/programs.ts";
import {
  exercise,
  migrate,
  PROGRAMS,
  storeOf,
  WITHOUT_COMPACTION,
} from "../../torture/kubernetes.ts";
import { startEtcd } from "./real_etcd.ts";

const WAIT_MS_MAX = 120_000;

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

programTest(
  PROGRAMS,
  "kubernetes: a control plane leaves compaction to dkv, which can revert its deletes",
  async () => {
    // The history is short, so that dkv compacts while the control plane runs.
    const settings = { historyMs: 20_000 };
    await using cluster = await TestCluster.start({ settings });
    const { addresses } = cluster;
    await using plane = await ControlPlane.start(addresses, WITHOUT_COMPACTION);
    const path = "/api/v1/namespaces/kube-system/configmaps";
    const object = { metadata: { name: "settings" }, data: { value: "kept" } };
    const { metadata } = await plane.request("POST", path, object);
    await plane.request("DELETE", `${path}/settings`);
    const { code, err } = await runOn(
      cluster,
      "revert",
      "/registry/configmaps/kube-system/settings",
      "--deleted",
      `--revision=${metadata.resourceVersion}`,
    );
    assertEquals(code, 0, err);
    const reverted = await plane.request("GET", `${path}/settings`);
    assertEquals(reverted.data, object.data);

    await using kv = await connect(addresses, { timeoutMs: WAIT_MS_MAX });
    await eventually(
      "dkv has compacted",
      async () =>
        (await kv.status()).compactRevision > Number(metadata.resourceVersion),
      WAIT_MS_MAX,
    );
    const store = storeOf(cluster);
    await exercise(plane, { store, megabytes: 5, compacts: false });
    // The apiserver writes this key before each of its compactions.
    assertEquals(await kv.get("compact_rev_key"), null);
  },
);
