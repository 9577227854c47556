/** The first line of `dkv status`. */

import { assertEquals } from "@std/assert";
import {
  type NodeRow,
  summaryOf,
} from "../../../client/admin/cluster_summary.ts";
import { NO_BYTES, Reader } from "../../../base/encoding/protobuf.ts";
import {
  type DatabaseFaults,
  databaseWarning,
} from "../../../cluster/monitoring/readiness.ts";
import { readStatusResponse } from "../../../proto/generated/kvstore_client.ts";
import {
  type MemberStatus,
  type NodeStatus,
  nodeStatusOf,
} from "../../../proto/formats/node_status.ts";

interface Node {
  /** Why the node isn't ready. Undefined: it doesn't respond, or it waits. */
  readonly notReady?: string;
  /** True if the node has no data and waits for others. */
  readonly isWaiting?: boolean;
  readonly appliedIndex?: number;
  readonly suffrage?: string;
  readonly writeRefusal?: string;
  readonly nodesWithoutCopyRoom?: readonly string[];
  readonly warning?: string;
  readonly damagedFiles?: readonly string[];
  /** True if the other nodes reach it, even if the command doesn't. */
  readonly connected?: boolean;
  /** The id of a node that this node can't reach, although others can. */
  readonly cutFrom?: string;
  readonly shortfall?: string;
  readonly weakestShard?: string;
  readonly spareReplicas?: number;
}

const EMPTY = nodeStatusOf(readStatusResponse(new Reader(NO_BYTES)));
const UP: Node = { notReady: "" };
const LEARNER: Node = { notReady: "", suffrage: "learner" };
const NO_MAJORITY: Node = { notReady: "no majority" };
const LAST_INDEX = 10_000;

/** A ready node with the warning that a real node gives for these faults. */
function warned(faults: Partial<DatabaseFaults>): Node {
  const none = {
    outvoted: [],
    undecided: [],
    damaged: [],
    withoutMajority: null,
  };
  return { ...UP, warning: databaseWarning({ ...none, ...faults }, String) };
}

const DAMAGED = warned({ damaged: ["g1"] });
const SHARD_DOWN = warned({ withoutMajority: "a" });
const RESTORING: Node = {
  ...UP,
  warning: "a is unavailable until dkv restore has finished",
};

/** The status of a cluster whose first node leads, unless it isn't ready. */
function rowsOf(nodes: readonly Node[]): NodeRow[] {
  const members = nodes.map((node, at): MemberStatus => ({
    memberId: `node${at + 1}`,
    nodeId: `node${at + 1}`,
    address: `a:${at}`,
    suffrage: node.suffrage ?? "voter",
    matchIndex: node.appliedIndex ?? LAST_INDEX,
    progress: "replicate",
    shortfall: node.shortfall,
    connected: node.connected ?? node.notReady !== undefined,
  }));
  return nodes.map((node, at): NodeRow => {
    const address = `a:${at}`;
    if (node.notReady === undefined) {
      const error = node.isWaiting ? `node${at + 1} is waiting` : "unreachable";
      return { address, error, hasResponded: node.isWaiting === true };
    }
    const status: NodeStatus = {
      ...EMPTY,
      nodeId: `node${at + 1}`,
      role: at === 0 && node.notReady === "" ? "leader" : "follower",
      leader: "node1",
      commitIndex: LAST_INDEX,
      appliedIndex: node.appliedIndex ?? LAST_INDEX,
      lastIndex: LAST_INDEX,
      writeRefusal: node.writeRefusal ?? "",
      notReady: node.notReady,
      nodesWithoutCopyRoom: node.nodesWithoutCopyRoom ?? [],
      warning: node.warning ?? "",
      damagedFiles: node.damagedFiles ?? [],
      weakestShard: node.weakestShard ?? "",
      spareReplicas: node.spareReplicas ?? 0,
      members: members.map((member) => ({
        ...member,
        connected: member.connected && member.nodeId !== node.cutFrom,
      })),
    };
    return { address, status };
  });
}

const CASES: readonly [readonly Node[], boolean, string][] = [
  [[UP, UP, UP], true, "survives the loss of 1 node"],
  [
    [UP, { ...UP, damagedFiles: ["g1.db"] }, UP],
    true,
    "cannot lose another node: node2 has a damaged file",
  ],
  [[UP, UP, UP, UP, UP], true, "survives the loss of 2 nodes"],
  [
    [{ ...UP, weakestShard: "a", spareReplicas: 1 }, UP, UP, UP, UP],
    true,
    "survives the loss of 1 node",
  ],
  [
    [{ ...UP, weakestShard: "a#3", spareReplicas: 0 }, UP, UP],
    true,
    "cannot lose another node: a#3 has too few replicas",
  ],
  [
    [{ ...UP, weakestShard: "a", spareReplicas: 0 }, UP, UP, UP, {}],
    true,
    "cannot lose another node: a has too few replicas; node5 is unreachable",
  ],
  [
    [{ ...UP, weakestShard: "a", spareReplicas: -1 }, UP, UP, {}, {}],
    false,
    "no majority for a: node4 and node5 are unreachable",
  ],
  [
    [UP, UP, UP, UP, {}],
    true,
    "survives the loss of 1 node; node5 is unreachable",
  ],
  [[UP, UP, {}], true, "cannot lose another node: node3 is unreachable"],
  [
    [UP, UP, { connected: true }],
    true,
    "survives the loss of 1 node",
  ],
  [
    [UP, UP, { notReady: "behind", appliedIndex: 8000 }],
    true,
    "cannot lose another node: node3 is catching up, 80 %",
  ],
  [
    [UP, UP, { notReady: "a learner", suffrage: "learner" }],
    true,
    "cannot lose another node: node3 is not a voter yet",
  ],
  [[UP, UP, UP, LEARNER, LEARNER], true, "survives the loss of 1 node"],
  [
    [UP, UP, { notReady: "the disk is full" }],
    true,
    "cannot lose another node: node3 is not ready (the disk is full)",
  ],
  [
    [UP, UP, { notReady: "", cutFrom: "node2" }],
    true,
    "cannot lose another node: node3 is not connected to node2",
  ],
  [
    [UP, UP, UP, { notReady: "", cutFrom: "node5" }, UP],
    true,
    "survives the loss of 1 node; node5 is not connected to node4",
  ],
  [
    [UP, UP, { ...UP, shortfall: "catching up" }],
    true,
    "cannot lose another node: node3 is catching up",
  ],
  [
    [UP, UP, { connected: true, shortfall: "full" }],
    true,
    "cannot lose another node: node3 is full",
  ],
  [
    [UP, UP, UP, { ...LEARNER, shortfall: "not voting" }],
    true,
    "survives the loss of 1 node",
  ],
  [
    [UP, { ...UP, nodesWithoutCopyRoom: ["node3"] }, UP],
    true,
    "cannot lose another node: no room for a copy on node3",
  ],
  [[UP], true, "cannot lose another node: only 1 node can vote"],
  [
    [NO_MAJORITY, {}, {}],
    false,
    "no majority: node2 and node3 are unreachable",
  ],
  [
    [NO_MAJORITY, { isWaiting: true }, { isWaiting: true }],
    false,
    "no majority: node2 and node3 are not serving",
  ],
  [
    [
      { notReady: "full", writeRefusal: "full" },
      { notReady: "full", writeRefusal: "full" },
    ],
    false,
    "cannot accept writes: node1 and node2 are not ready (full)",
  ],
  // Full nodes are ready. The leader has room, but needs a majority with room.
  [
    [
      UP,
      { notReady: "", writeRefusal: "no space" },
      { notReady: "", writeRefusal: "no space" },
    ],
    false,
    "cannot accept writes: node2 and node3 are full (no space)",
  ],
  [
    [UP, UP, { notReady: "", writeRefusal: "no space" }],
    true,
    "cannot lose another node: node3 is full (no space)",
  ],
  [[UP, DAMAGED, UP], true, `node2: ${DAMAGED.warning}`],
  [[UP, DAMAGED, RESTORING], false, `node3: ${RESTORING.warning}`],
  [[UP, DAMAGED, SHARD_DOWN], false, `node3: ${SHARD_DOWN.warning}`],
  [
    [{ ...DAMAGED, writeRefusal: "no space" }, UP, UP],
    false,
    "cannot accept writes: node1 is full (no space)",
  ],
];

Deno.test("cluster summary: says how many nodes can be lost", () => {
  for (const [nodes, acceptsWrites, text] of CASES) {
    assertEquals(summaryOf(rowsOf(nodes)), {
      acceptsWrites,
      text,
      ...text.startsWith("survives") &&
        { mayStopNode: true, survivesLoss: true },
      .../^node\d: /.test(text) && { isWarning: true },
    });
  }
  assertEquals(summaryOf([{ address: "a", error: "gone" }]), null);
});

Deno.test("cluster summary: a stalled node doesn't count, even before the leader notices", () => {
  const rows = rowsOf([UP, UP, { connected: true }]);
  const stalled = rows.with(2, { ...rows[2]!, isStalled: true });
  assertEquals(
    [rows, stalled].map((all) => summaryOf(all)!.mayStopNode ?? false),
    [true, false],
  );
});

Deno.test("cluster summary: different data is named first, and refuses no writes by itself", () => {
  for (
    const node of [warned({ outvoted: ["g1"] }), warned({ undecided: ["g1"] })]
  ) {
    assertEquals(summaryOf(rowsOf([UP, DAMAGED, node])), {
      acceptsWrites: true,
      isWarning: true,
      dataDiffers: true,
      text: `node3: ${node.warning}`,
    });
  }
});
