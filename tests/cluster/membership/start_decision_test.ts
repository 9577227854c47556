import { assertEquals, assertStringIncludes } from "@std/assert";
import {
  type Answer,
  decideStart,
  type NodeReport,
  type StartDecision,
  type StartingNode,
} from "../../../cluster/membership/start_decision.ts";

const EMPTY: StartingNode = {
  nodeId: "node1",
  incarnation: "aa",
  fingerprint: "f",
  founders: ["node1", "node2", "node3"],
  absent: [],
  member: null,
  hasSeenData: false,
  seen: new Map(),
};
const INITIAL_MEMBERS = new Map([
  ["node1", "aa"],
  ["node2", "bb"],
  ["node3", "cc"],
]);
const MEMBER: StartingNode = {
  ...EMPTY,
  member: {
    memberId: "node1",
    position: 7,
    members: ["node1", "node2", "node3"],
    configurationIndex: 2,
  },
};

/** The report of a node without data. */
function report(
  nodeId: string,
  incarnation: string,
  changes: Partial<NodeReport> = {},
): NodeReport {
  return {
    nodeId,
    incarnation,
    fingerprint: "f",
    memberId: "",
    founders: new Map(),
    members: [],
    learners: [],
    configurationIndex: 0,
    hasLeader: false,
    joinRefusal: "",
    position: 0,
    ...changes,
  };
}

function withData(nodeId: string, incarnation: string) {
  const members = ["node1", "node2", "node3"];
  const changes = { memberId: nodeId, members, hasLeader: true };
  return report(nodeId, incarnation, changes);
}

function decide(self: StartingNode, ...answers: Answer[]): StartDecision {
  return decideStart(self, {
    asked: new Map([["node2", "b:1"], ["node3", "c:1"]]),
    answers: new Map(
      answers.map((answer, i) => [`node${i + 2}`, answer]),
    ),
  });
}

function reasonOf(decision: StartDecision): string {
  return decision.type === "wait"
    ? decision.reason
    : decision.type === "stop"
    ? decision.error.message
    : decision.type;
}

Deno.test("start decision: a cluster is bootstrapped only by all initial members together", () => {
  const others = [report("node2", "bb"), report("node3", "cc")];
  assertEquals(decide(EMPTY, ...others), {
    type: "bootstrap",
    founders: INITIAL_MEMBERS,
  });
  // Only the first initial member decides who belongs to the cluster.
  const second = { ...EMPTY, nodeId: "node2", incarnation: "bb" };
  const waits = decide(second, report("node1", "aa"), report("node3", "cc"));
  assertStringIncludes(reasonOf(waits), "node1 to bootstrap");
  const missing = decide(EMPTY, others[0]!, "connection refused");
  assertStringIncludes(
    reasonOf(missing),
    "waiting for node3 at c:1: a new cluster",
  );
  const wrong = decide(EMPTY, others[0]!, "its host name does not exist");
  assertStringIncludes(
    reasonOf(wrong),
    "(node3: its host name does not exist)",
  );
  const unreached = "it cannot reach node1 at a:1: connection refused";
  assertStringIncludes(
    reasonOf(decide(EMPTY, others[0]!, unreached)),
    unreached,
  );
  assertStringIncludes(reasonOf(decide(EMPTY)), "node2 at b:1 and node3");
  const other = report("node3", "cc", { fingerprint: "g" });
  assertStringIncludes(reasonOf(decide(EMPTY, others[0]!, other)), "node3");
});

Deno.test("start decision: nodes after the initial members wait for them, and they for all nodes", () => {
  const last = { ...EMPTY, nodeId: "node4", incarnation: "dd" };
  const asked = new Map([["node1", "a:1"], ["node2", "b:1"], ["node3", "c:1"]]);
  const empty = [
    report("node1", "aa"),
    report("node2", "bb"),
    report("node3", "cc"),
    report("node4", "dd"),
  ];
  const answersOf = (reports: readonly NodeReport[]) =>
    new Map(reports.map((one) => [one.nodeId, one]));
  const waits = decideStart(last, { asked, answers: answersOf(empty) });
  assertStringIncludes(reasonOf(waits), "waiting for node1 to bootstrap");
  const bootstraps = (reports: readonly NodeReport[]) =>
    decideStart(EMPTY, {
      asked: new Map([["node2", "b:1"], ["node3", "c:1"], ["node4", "d:1"]]),
      answers: answersOf(reports),
    });
  assertEquals(bootstraps(empty.slice(1)), {
    type: "bootstrap",
    founders: INITIAL_MEMBERS,
  });
  // It may have data: the file may list new nodes before the old ones.
  const silent = bootstraps(empty.slice(1, 3));
  assertStringIncludes(reasonOf(silent), "waiting for node4 at d:1");
});

Deno.test("start decision: an operator can bootstrap a cluster without a node that is down", () => {
  const self = { ...EMPTY, absent: ["node3"] };
  assertEquals(decide(self, report("node2", "bb"), "connection refused"), {
    type: "bootstrap",
    founders: new Map([["node1", "aa"], ["node2", "bb"]]),
  });
  // It has data after all.
  assertEquals(
    decide(self, report("node2", "bb"), withData("node3", "cc")).type,
    "join",
  );
});

Deno.test("start decision: an empty node never bootstraps a cluster if another one has data", () => {
  assertEquals(decide(EMPTY, withData("node2", "bb")).type, "join");
  assertEquals(
    decide(EMPTY, report("node2", "bb"), withData("node3", "cc")).type,
    "join",
  );
  // Its own data directory is one of the initial members'.
  const ally = { ...withData("node2", "bb"), founders: INITIAL_MEMBERS };
  assertEquals(decide(EMPTY, ally), {
    type: "bootstrap",
    founders: INITIAL_MEMBERS,
  });
  // But it has been replaced since.
  const members = ["node1/dd", "node2", "node3"];
  assertEquals(decide(EMPTY, { ...ally, members }).type, "join");
});

Deno.test("start decision: an empty node waits while the others have no leader", () => {
  const alone = { ...withData("node2", "bb"), hasLeader: false };
  assertStringIncludes(reasonOf(decide(EMPTY, alone)), "waiting for a leader");
  const lost = reasonOf(decide(EMPTY, alone, report("node3", "dd")));
  assertStringIncludes(lost, "node1 and node3 lost the data");
});

Deno.test("start decision: a node that has seen data never bootstraps a cluster without it", () => {
  const self = { ...EMPTY, hasSeenData: true, absent: ["node3"] };
  const waits = decide(self, report("node2", "bb"), report("node3", "cc"));
  assertStringIncludes(reasonOf(waits), "waiting for a node with data");
  assertEquals(decide(self, withData("node2", "bb")).type, "join");
});

Deno.test("start decision: the answer of a data directory that was replaced doesn't count", () => {
  const self = { ...EMPTY, seen: new Map([["node2", "b2"]]) };
  const late = { ...withData("node2", "bb"), founders: INITIAL_MEMBERS };
  assertStringIncludes(reasonOf(decide(self, late)), "waiting for node2");
});

Deno.test("start decision: a data directory that was replaced still exposes an older copy", () => {
  const self = { ...MEMBER, seen: new Map([["node2", "b2"]]) };
  const late = { ...withData("node2", "bb"), position: 8 };
  const decision = decide(self, late, "connection refused");
  assertStringIncludes(reasonOf(decision), "older copy");
});

Deno.test("start decision: a node with data continues unless another one knows better", () => {
  const fine = withData("node2", "bb");
  assertEquals(decide(MEMBER, fine, "connection refused").type, "continue");
  assertEquals(decide(MEMBER, fine).type, "wait");
  assertEquals(decide(MEMBER, { ...fine, position: 7 }, fine).type, "continue");
  const older = decide(MEMBER, { ...fine, position: 8 });
  assertStringIncludes(reasonOf(older), "older copy");
  const copied = decide(EMPTY, { ...fine, position: 1 });
  assertStringIncludes(reasonOf(copied), "older copy");

  const without = { ...fine, members: ["node2", "node3"] };
  assertEquals(decide(MEMBER, without, without).type, "continue");
  const later = { ...without, configurationIndex: 3 };
  assertStringIncludes(reasonOf(decide(MEMBER, later)), "was removed");
  const members = ["node1/dd", "node2", "node3"];
  const replaced = decide(MEMBER, { ...later, members });
  assertStringIncludes(reasonOf(replaced), "was replaced");
  // It was removed, and then added again.
  const invited = { ...later, members: ["node1/invited", "node2", "node3"] };
  assertStringIncludes(reasonOf(decide(MEMBER, invited)), "was removed");
});
