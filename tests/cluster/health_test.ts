/** When a node is ready, and what it says otherwise. */

import { assertEquals, assertStringIncludes } from "@std/assert";
import { type NodeCondition, readinessOf } from "../../cluster/health.ts";

const READY: NodeCondition = {
  obstacle: null,
  isStopping: false,
  writeRefusal: null,
  isMember: true,
  awaitsVote: false,
  hasLeader: true,
  voters: 3,
  unreachableVoters: [],
  refusal: null,
  silentVoters: [],
  address: "a:1",
  hasRead: true,
  conflict: null,
  isStalled: false,
  stateVerdict: "same",
  isDiverged: false,
  awaited: null,
  warning: "",
  appliedIndex: 100,
  commitIndex: 100,
};

const CASES: readonly [string, Partial<NodeCondition>][] = [
  ["", {}],
  // Requests outlast an election.
  ["", { hasLeader: false }],
  ["", { unreachableVoters: ["node2 at b:1", "node3 at c:1"] }],
  ["the node is stopping", { isStopping: true }],
  ["waiting for node2", { obstacle: "waiting for node2" }],
  [
    "writes are not committed: too few nodes acknowledge them",
    { isStalled: true },
  ],
  ["the disk is full", { writeRefusal: "the disk is full" }],
  [
    "the node has the data, and becomes a voter within seconds",
    { awaitsVote: true },
  ],
  [
    "no leader: an election is in progress",
    { hasRead: false, hasLeader: false },
  ],
  [
    "no leader: cannot reach node2 at b:1. If the leader is there, the network between the two is broken",
    { hasRead: false, hasLeader: false, unreachableVoters: ["node2 at b:1"] },
  ],
  [
    "no leader: node2 has not connected to this node at a:1. Compare this address with the " +
    "configuration files of the other nodes",
    { hasRead: false, hasLeader: false, silentVoters: ["node2"] },
  ],
  [
    "no majority: cannot reach node2 at b:1 and node3 at c:1",
    {
      hasRead: false,
      hasLeader: false,
      unreachableVoters: ["node2 at b:1", "node3 at c:1"],
    },
  ],
  [
    'no majority: node2 refuses "node1": its cluster is "a", not "b"',
    {
      hasRead: false,
      hasLeader: false,
      unreachableVoters: ["node2 at b:1", "node3 at c:1"],
      refusal: 'node2 refuses "node1": its cluster is "a", not "b"',
    },
  ],
  [
    "the cluster has not accepted this node yet. If it was removed or is new, add it with: dkv member add",
    { hasRead: false, hasLeader: false, isMember: false },
  ],
  [
    "the node is catching up: 99 % of the log is applied",
    { hasRead: false, appliedIndex: 999, commitIndex: 1000 },
  ],
  ["the leader doesn't respond to reads in time", { hasRead: false }],
  ["the node is catching up: it waits for the leader's data", {
    hasRead: false,
    appliedIndex: 0,
    commitIndex: 0,
  }],
  ["writes are lost", { hasRead: false, conflict: "writes are lost" }],
  ["", { conflict: "writes are lost" }],
];

Deno.test("readiness: only a node with other data than the majority isn't ready", () => {
  const minority = readinessOf({ ...READY, stateVerdict: "minority" });
  assertEquals(minority.isReady, false);
  const undecided = readinessOf({ ...READY, stateVerdict: "undecided" });
  assertEquals(undecided.isReady, true);
  assertStringIncludes(undecided.reason, "different data");
  const lost = { hasRead: false, stateVerdict: "undecided" } as const;
  assertEquals(readinessOf({ ...READY, ...lost }).isReady, false);
});

Deno.test("readiness: a node is ready if it can read, write and vote", () => {
  for (const [reason, condition] of CASES) {
    assertEquals(
      readinessOf({ ...READY, ...condition }),
      { isReady: reason === "", reason },
    );
  }
});
