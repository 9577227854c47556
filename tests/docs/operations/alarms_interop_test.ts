/** The commands of docs/operations/ for etcd's alarms and defragmentation. */

import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";
import { bytes } from "../../harness/load.ts";
import { operationsTest } from "../../harness/operations.ts";

operationsTest("operations: writes work again after an alarm", {
  inProcess: true,
  programs: ["etcdctl"],
}, async (page) => {
  const { cluster } = page;
  using etcd = await GrpcClient.open(cluster.address("node1"), {
    ...ETCD_API,
    tls: cluster.tls,
  });
  await etcd.unary("Maintenance.Alarm", {
    action: "ACTIVATE",
    alarm: "NOSPACE",
    memberID: 1,
  });
  page.env["ETCDCTL_DIAL_TIMEOUT"] = "30s";
  page.env["ETCDCTL_COMMAND_TIMEOUT"] = "30s";
  await page.section("etcd clients report an alarm").rest();
  await etcd.unary("KV.Put", { key: bytes("k") });
});
