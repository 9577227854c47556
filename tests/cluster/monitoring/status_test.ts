/** What the status of a node says while the voters change. */

import { assertEquals } from "@std/assert";
import { checkConfig } from "../../../base/config.ts";
import { NO_BYTES, Reader } from "../../../base/encoding/protobuf.ts";
import { summaryOf } from "../../../client/admin/cluster_summary.ts";
import {
  type StatusFacts,
  statusOf,
} from "../../../cluster/monitoring/status.ts";
import type { ReplicaSummary } from "../../../cluster/replicas/replica_summary.ts";
import { nodeStatusOf } from "../../../proto/formats/node_status.ts";
import { readStatusResponse } from "../../../proto/generated/kvstore_client.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import type { Configuration } from "../../../replicate/message.ts";

const EMPTY = nodeStatusOf(readStatusResponse(new Reader(NO_BYTES)));
const IDS = ["a", "b", "c"];
const CONFIG = checkConfig({
  cluster: "test",
  nodes: IDS.map((id, at) => ({ id, address: `127.0.0.1:${at + 1}` })),
}, "nodes.json");

/** The summary from the status of a leader whose members are all healthy. */
function summaryWith(latest: Configuration, applied: Configuration) {
  const main: Partial<ReplicaSummary> = {
    member: "a",
    leader: "a",
    role: "leader",
    latestConfiguration: latest,
    appliedConfiguration: applied,
    progress: new Map(),
    stateHash: 0,
    counts: { keys: 0, messages: 0, sessions: 0, leases: 0, watchers: 0 },
  };
  const facts: Partial<StatusFacts> = {
    main: main as ReplicaSummary,
    readiness: { isReady: true, reason: "" },
    verification: { verifiedAtMs: 1, isOverdue: false, damaged: [] },
    isReplicated: true,
    zones: new Map(),
    zoneLosses: [],
    shortfallOf: () => null,
    isConnected: () => true,
    addressOf: (_, member) => member,
  };
  const own = statusOf(facts as StatusFacts, CONFIG);
  return summaryOf([{
    address: "a",
    status: { ...EMPTY, ...own, nodeId: "a" },
  }])!;
}

Deno.test("status: no node may be stopped until a joint configuration has ended", () => {
  const before = simpleConfiguration(["a", "b"], ["c"]);
  const after = simpleConfiguration(IDS);
  const joint = { ...after, votersOutgoing: before.voters };
  const changing = {
    acceptsWrites: true,
    text: "cannot lose another node: a, b and c are in a change of voters",
  };
  assertEquals(summaryWith(joint, before), changing);
  assertEquals(summaryWith(after, joint), changing);
  assertEquals(summaryWith(after, after).mayStopNode, true);
});
