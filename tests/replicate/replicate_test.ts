import { assert, assertEquals, assertThrows } from "@std/assert";
import { simpleConfiguration } from "../../replicate/members.ts";
import type { Index, LogEntry, Term } from "../../replicate/message.ts";
import { READS_MAX } from "../../replicate/read_index.ts";
import type { Effect } from "../../replicate/effect.ts";
import { testScripts } from "../harness/golden.ts";
import { scriptHandler } from "./script_commands.ts";
import { startReplica, TestCluster, THREE } from "./cluster.ts";

testScripts([
  "elections.txt",
  "prevote.txt",
  "check_quorum.txt",
  "delays.txt",
  "log_repair.txt",
  "commit_own_term.txt",
  "read_index.txt",
  "transfer.txt",
  "joint_consensus.txt",
  "learners.txt",
  "snapshots.txt",
  "flow_control.txt",
  "persistence.txt",
], {
  folder: new URL("./scripts/", import.meta.url),
  handler: scriptHandler,
});

const APPEND = { type: "append", previousIndex: 0, previousTerm: 0, commit: 0 };
const HEARTBEAT = { type: "heartbeat", commit: 0, readRound: 0 };
const FLUSH = { type: "flush", announceCommit: Infinity } as const;

function batch(index: Index, term: Term): LogEntry {
  return { type: "batch", index, term, data: new Uint8Array([index]) };
}

/** A single replica that leads in term 2 and has committed its empty entry. */
function startLeader() {
  const host = startReplica();
  host.step({ type: "campaign" });
  const grant = { type: "voteReply", granted: true };
  host.receive("2", { ...grant, preVote: true }, 2);
  host.sync();
  host.receive("2", { ...grant, preVote: false }, 2);
  host.sync();
  host.step(FLUSH);
  host.receive("2", { type: "appendReply", index: 1 }, 2);
  host.step({ type: "applied", index: 1 });
  assertEquals([host.replica.role, host.replica.commit], ["leader", 1]);
  return host;
}

function typesOf(effects: Effect[]): string[] {
  return effects.map((effect) => effect.type);
}

Deno.test("a vote survives a crash, so no other candidate gets it in the same term", () => {
  const cluster = new TestCluster({}, () => {});
  for (const id of THREE.voters) cluster.add(id, THREE);
  const ask = { type: "vote", preVote: false, transfer: false } as const;
  const last = { lastIndex: 0, lastTerm: 0, term: 1 };
  cluster.deliver({ ...ask, ...last, from: "2", to: "1" });
  cluster.crash("1");
  cluster.start("1");
  cluster.deliver({ ...ask, ...last, from: "3", to: "1" });
  cluster.deliver({ ...ask, ...last, from: "2", to: "1" });
  const replies = cluster.queue.map((message) =>
    message.type === "voteReply" && [message.to, message.granted]
  );
  assertEquals(replies, [["2", true], ["3", false], ["2", true]]);
});

Deno.test("a pre-vote request changes nothing, in any role", () => {
  for (const host of [startReplica(), startLeader()]) {
    const { role, term, leader } = host.replica;
    const effects = host.receive("3", {
      type: "vote",
      preVote: true,
      transfer: false,
      lastIndex: 9,
      lastTerm: 9,
    }, 10);
    assert(!typesOf(effects).includes("persist"));
    assert(!typesOf(effects).includes("role"));
    const { replica } = host;
    assertEquals(
      [replica.role, replica.term, replica.leader],
      [role, term, leader],
    );
  }
});

Deno.test("a commit index applies only to entries that match the leader's", () => {
  const { replica, receive } = startReplica();
  const entries = [batch(1, 1), batch(2, 1), batch(3, 1)];
  receive("2", { ...APPEND, entries });
  // The leader of term 2 shares entry 1, but may have other entries at 2 and 3.
  const next = { type: "append", previousIndex: 1, previousTerm: 1 };
  receive("3", { ...next, entries: [], commit: 3 }, 2);
  assertEquals(replica.commit, 1);
});

Deno.test("an acknowledgement waits for its own write, not for an earlier one", () => {
  const { replica, receive, step } = startReplica();
  receive("2", { ...APPEND, entries: [batch(1, 1), batch(2, 1)] });
  receive(
    "3",
    { ...APPEND, entries: [batch(1, 2), batch(2, 2)] },
    2,
  );
  step({ type: "persisted", index: 2, term: 1 });
  assertEquals(replica.stableIndex, 0);
  const again = { ...APPEND, entries: [batch(1, 2)] };
  assertEquals(typesOf(receive("3", again, 2)), ["sendAfterPersist"]);
});

Deno.test("the term and the entries are in one persist effect", () => {
  const { receive } = startReplica();
  const [first] = receive("2", { ...APPEND, entries: [batch(1, 4)] }, 4);
  assert(first?.type === "persist");
  assertEquals([first.hardState?.term, first.entries.length], [4, 1]);
});

Deno.test("reads beyond the limit fail at once, and all pending reads fail when the leader steps down", () => {
  const { step, receive } = startLeader();
  for (let id = 1; id <= READS_MAX; id += 1) {
    assertEquals(step({ type: "read", id }), []);
  }
  const id = READS_MAX + 1;
  assertEquals(step({ type: "read", id }), [{ type: "readLost", id }]);
  const lost = receive("2", HEARTBEAT, 3)
    .filter((effect) => effect.type === "readLost");
  assertEquals(lost.length, READS_MAX);
});

Deno.test("appends are ignored while a snapshot is being installed", () => {
  const { receive } = startReplica();
  receive("3", HEARTBEAT, 2);
  const meta = { index: 2, term: 2, configuration: THREE };
  const effects = receive("3", { type: "snapshot", meta }, 2);
  assert(typesOf(effects).includes("installSnapshot"));
  assertEquals(receive("3", { ...APPEND, entries: [] }, 2), []);
});

Deno.test("the snapshot of a former leader is installed, and changes neither term nor leader", () => {
  const { receive, replica } = startReplica();
  receive("2", HEARTBEAT, 3);
  const meta = { index: 2, term: 2, configuration: THREE };
  const effects = receive("3", { type: "snapshot", meta }, 2);
  assertEquals(typesOf(effects), ["installSnapshot"]);
  assertEquals([replica.term, replica.leader], [3, "2"]);
});

Deno.test("a snapshot with an entry of a later term than its leader's is ignored", () => {
  const { receive } = startReplica();
  const meta = { index: 2, term: 5, configuration: THREE };
  const effects = receive("2", { type: "snapshot", meta }, 2);
  assert(!typesOf(effects).includes("installSnapshot"));
});

Deno.test("configuration entries in the log are found at start", () => {
  const { disk, receive } = startReplica();
  const configuration = simpleConfiguration(["1", "2", "3", "4"]);
  const entry = { type: "configuration", index: 2, term: 1, configuration };
  const entries = [batch(1, 1), entry, batch(3, 1)];
  receive("2", { ...APPEND, entries });
  assertEquals(startReplica({}, disk).replica.configuration, configuration);
});

Deno.test("a second leader in the same term breaks an assertion", () => {
  const { receive } = startReplica();
  receive("2", HEARTBEAT);
  assertThrows(() => receive("3", HEARTBEAT), Error, "Two leaders in term 1");
});

Deno.test("the same seed gives the same election timeouts", () => {
  function campaignsAt(seed: number): number[] {
    const { step } = startReplica({ seed });
    const at: number[] = [];
    for (let tick = 0; tick < 200; tick += 1) {
      const effects = step({ type: "tick" });
      if (effects.some((effect) => effect.type === "send")) at.push(tick);
    }
    return at;
  }
  const once = campaignsAt(7);
  assertEquals(once, campaignsAt(7));
  assert(once.join() !== campaignsAt(8).join());
  for (const [i, tick] of once.entries()) {
    const waited = tick - (once[i - 1] ?? -1);
    assert(waited >= 10 && waited < 20, `Waited ${waited} ticks`);
  }
});
