/** When a node is ready, and what it says otherwise. */

import { assertEquals, assertStringIncludes } from "@std/assert";
import type { ReadCallback } from "../../../cluster/group/pending_reads.ts";
import type { StateVerdict } from "../../../cluster/group/state_check.ts";
import {
  NodeHealth,
  type ProbedGroup,
} from "../../../cluster/monitoring/health.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";

/** The condition of node1, in a cluster of three. */
const READY = {
  obstacle: null as string | null,
  isStopping: false,
  isMember: true,
  awaitsVote: false,
  hasLeader: true,
  unreachableVoters: [] as string[],
  refusal: null as string | null,
  silentVoters: [] as string[],
  hasRead: true,
  conflict: null as string | null,
  isStalled: false,
  opening: [] as string[],
  stateVerdict: "same" as StateVerdict,
  appliedIndex: 100,
  commitIndex: 100,
  /** The configurations during a change of the members. */
  change: {} as Partial<
    Pick<ProbedGroup, "appliedConfiguration" | "latestConfiguration">
  >,
};
type NodeCondition = typeof READY;

function groupIn(condition: NodeCondition): Omit<ProbedGroup, "probe"> {
  const { isMember, awaitsVote, appliedIndex, commitIndex } = condition;
  const isVoting = isMember && !awaitsVote;
  const appliedConfiguration = {
    ...simpleConfiguration(["node2", "node3"]),
    voters: [...isVoting ? ["node1"] : [], "node2", "node3"],
    votersOutgoing: awaitsVote ? ["node2", "node3"] : [],
    learners: awaitsVote ? ["node1"] : [],
  };
  return {
    member: "node1",
    isVoting,
    appliedConfiguration,
    latestConfiguration: appliedConfiguration,
    ...condition.change,
    leader: condition.hasLeader ? "node2" : null,
    isLeader: false,
    commitIndex,
    appliedIndex,
    restoring: [],
    stateCheck: { verdict: condition.stateVerdict, isDiverged: false },
    pendingWrites: Number(condition.isStalled),
  };
}

/** A node that has been in a condition for a minute, and then stalls for `stallMs`. */
function healthIn(condition: NodeCondition, stallMs = 0): NodeHealth {
  const { unreachableVoters, silentVoters, refusal } = condition;
  const reads: ReadCallback[] = [];
  let nowMs = 0;
  const health = new NodeHealth({
    main: { ...groupIn(condition), probe: (done) => reads.push(done) },
    replicas: {
      stateChecks: new Map(),
      unavailable: { opening: condition.opening },
    },
    redundancy: {
      withoutMajority: null,
      awaitedGroups: () => [],
      namesOf: String,
    },
    peers: {
      connected: (id) => !unreachableVoters.includes(id),
      isResponsive: (id) => !unreachableVoters.includes(id),
      isReachedBy: (id) => !silentVoters.includes(id),
      refusalOf: () => refusal,
    },
    addressOf: (id) => id === "node2" ? "b:1" : "c:1",
    zoneOf: () => null,
    ownAddress: "a:1",
    clock: { nowMs: () => nowMs },
    electionTimeoutMs: 500,
    onReady() {},
    logger: { info() {} },
  });
  for (nowMs of [0, 60_000]) {
    health.tick();
    if (condition.hasRead) reads.pop()!(null);
  }
  health.obstacle = condition.obstacle;
  health.conflict = condition.conflict;
  if (condition.isStopping) health.stop();
  nowMs += stallMs;
  return health;
}

function readinessOf(condition: NodeCondition) {
  return healthIn(condition).readiness;
}

const CASES: readonly [string, Partial<NodeCondition>][] = [
  ["", {}],
  // Requests outlast an election.
  ["", { hasLeader: false }],
  ["", { unreachableVoters: ["node2", "node3"] }],
  ["the node is stopping", { isStopping: true }],
  [
    "the node is still opening, verifying or copying default. Stop no other node yet",
    { opening: ["default"] },
  ],
  ["waiting for node2", { obstacle: "waiting for node2" }],
  [
    "writes are not committed: too few nodes acknowledge them",
    { isStalled: true },
  ],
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
    { hasRead: false, hasLeader: false, unreachableVoters: ["node2"] },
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
      unreachableVoters: ["node2", "node3"],
    },
  ],
  [
    'no majority: node2 refuses "node1": its cluster is "a", not "b"',
    {
      hasRead: false,
      hasLeader: false,
      unreachableVoters: ["node2", "node3"],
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

Deno.test("readiness: during a change of the voters, a node names all that an election lacks", () => {
  const [one, three] = [["node1"], ["node1", "node2", "node3"]];
  const joint = (votersOutgoing: string[], voters: string[]) => (
    { ...simpleConfiguration(voters), votersOutgoing }
  );
  for (
    const [applied, latestConfiguration] of [
      [one, joint(one, three)],
      [one, simpleConfiguration(three)],
      [three, joint(three, one)],
    ] as const
  ) {
    const appliedConfiguration = simpleConfiguration(applied);
    const { reason } = readinessOf({
      ...READY,
      hasRead: false,
      hasLeader: false,
      unreachableVoters: ["node2", "node3"],
      change: { appliedConfiguration, latestConfiguration },
    });
    assertEquals(
      reason,
      "no majority: cannot reach node2 at b:1 and node3 at c:1",
    );
  }
});

Deno.test("readiness: a slow node keeps its clients longer than a node without a leader", () => {
  assertEquals(healthIn(READY, 3000).readiness.isReady, false);
  assertEquals(healthIn(READY, 3000).isCutOff, false);
  assertEquals(healthIn({ ...READY, hasLeader: false }, 3000).isCutOff, true);
  assertEquals(healthIn(READY, 11_000).isCutOff, true);
});

Deno.test("readiness: a node is ready if it can read, write and vote", () => {
  for (const [reason, condition] of CASES) {
    assertEquals(
      readinessOf({ ...READY, ...condition }),
      { isReady: reason === "", reason },
    );
  }
});
