/**
 * The drills for the status, the members, and etcd's maintenance. node1 has the full disk.
 *
 * @module
 */

import { ETCD_API, GrpcClient } from "../../../harness/grpc_client.ts";
import type { DrillSite } from "../../../harness/drill_site.ts";
import type { Action, Drill } from "../../../harness/drills.ts";

const STATUS: Drill[] = [
  // The exit code 5 says that no node may be stopped.
  { line: "dkv status --json --wait 5s || test $? = 5", prints: /clusterId/ },
  {
    line: "dkv verify",
    prints: /node1 verifies/,
    after: [["dkv status --json", /"verifiedAtMs":[1-9]/]],
  },
  { line: "dkv member list", prints: /^node1 /m },
  { line: "dkv upgrade", prints: /cluster version/ },
  {
    line: "dkv upgrade finalize",
    after: [["dkv upgrade", /no upgrade is pending/]],
  },
  {
    line:
      "curl -sS --cacert ./data/certs/ca/ca.crt https://10.0.0.1:50051/readyz",
    programs: ["curl"],
    prints: /^ok/,
  },
];

const member = (
  row: string,
): Action => ["dkv member list", new RegExp(`^${row}$`, "m")];
const EVENTS: Action[] = [
  "dkv status --wait 2m",
  "dkv database create events --shards 2",
  "dkv put a old --database events",
  member("node1 .* [12] +ready"),
];
const WORKS_WITHOUT_NODE1: Action[] = [
  ({ cluster }) => cluster.stop("node1"),
  ["dkv member list", /STATE\n(node[234] .* voter +2 +ready\n){3}$/],
  ["dkv get a --database events", /^old/],
];

const MEMBERS: Drill[] = [{
  line: "dkv member add node2 10.0.0.2:50051 --certs ./data/certs/admin",
  before: [({ cluster }) => cluster.relocate("node2")],
  prints: /--id=node2/,
  fills: "operator",
  after: [(site) => site.deploy("node2"), member("node2 .* voter .* ready")],
}, {
  line: "dkv member drain node1",
  nodes: 4,
  before: EVENTS,
  after: [member("node1 .* 0 +drained")],
}, {
  line: "dkv member drain node1 --undo",
  nodes: 2,
  before: ["dkv member drain node1"],
  after: [member("node1 .* ready")],
}, {
  line: "dkv member remove node1",
  nodes: 4,
  before: EVENTS,
  again: /has no node node1/,
  after: WORKS_WITHOUT_NODE1,
}, {
  line: "dkv member replace node1 node4 10.0.0.4:50051",
  nodes: 3,
  before: [
    ...EVENTS,
    ({ cluster }) => cluster.relocate("node4"),
    "dkv member add node4 10.0.0.4:50051 --certs ./data/certs/admin",
    (site) => site.deploy("node4"),
  ],
  again: /has no node node1/,
  after: WORKS_WITHOUT_NODE1,
}, {
  line: "dkv member replace node1 10.0.0.1:50051",
  nodes: 3,
  before: [...EVENTS, async ({ cluster }) => {
    await cluster.stop("node1");
    Deno.removeSync(cluster.dataDir("node1"), { recursive: true });
    await cluster.relocate("node1");
  }, member("node1 .* unreachable")],
  prints: /--id=node1/,
  after: [(site) => site.deploy("node1"), member("node1 .* voter +2 +ready")],
}];

async function raiseAlarm({ cluster }: DrillSite): Promise<void> {
  using etcd = await GrpcClient.open(cluster.address("node1"), {
    ...ETCD_API,
    tls: cluster.tls,
  });
  await etcd.unary("Maintenance.Alarm", {
    action: "ACTIVATE",
    alarm: "NOSPACE",
    memberID: 1,
  });
}

const programs = ["etcdctl"] as const;

const ETCD: Drill[] = [
  { line: "etcdctl endpoint status", programs, prints: /true/ },
  {
    line: "etcdctl alarm list",
    programs,
    before: [raiseAlarm],
    prints: /NOSPACE/,
  },
  {
    line: "etcdctl alarm disarm",
    programs,
    before: [raiseAlarm],
    fills: "node1",
    after: [["dkv put a 1", /^revision/]],
  },
  {
    line: "etcdctl defrag --cluster",
    programs,
    before: ["dkv put a old"],
    after: [["dkv get a", /^old/]],
  },
  {
    line: "etcdctl put a new",
    programs,
    fills: "node1",
    after: [["dkv get a", /^new/]],
  },
];

export const NODE_DRILLS = [...STATUS, ...MEMBERS, ...ETCD];
