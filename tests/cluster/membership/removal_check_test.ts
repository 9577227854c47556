import { assertEquals } from "@std/assert";
import { parseConfig } from "../../../base/config.ts";
import { DkvError } from "../../../base/errors.ts";
import { helloOf } from "../../../cluster/membership/hello.ts";
import { RemovalCheck } from "../../../cluster/membership/removal_check.ts";
import { KnownMembers, newIdentity } from "../../../cluster/peer/identity.ts";
import type { Hello, Report } from "../../../proto/generated/peer.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import type { MemberId } from "../../../replicate/message.ts";
import { ManualJsonDisk } from "../../base/files/manual_json_disk.ts";

const ALL = ["node1", "node2"];
const OTHERS = ["node2"];
const nodes = ALL.map((id, i) => ({ id, address: `127.0.0.1:${50051 + i}` }));
const config = parseConfig(JSON.stringify({ cluster: "c", nodes }), "test");

function helloFrom(nodeId: string): Hello {
  const options = { cluster: "c", founders: ALL, nodeId };
  const identity = { ...newIdentity(options, nodeId), memberId: nodeId };
  return helloOf(null, { config, identity });
}

/** What node2 answers if it has applied a configuration with these members. */
function report(members: string[], configurationIndex: number): Report {
  return {
    hello: helloFrom("node2"),
    members,
    configurationIndex,
    founders: [],
    learners: [],
    position: 0,
    hasLeader: false,
    joinRefusal: "",
  };
}

/** node1 without a leader. At first, its removal is in its log, and node2 is unreachable. */
class Fixture {
  readonly main;
  applied = { configuration: simpleConfiguration(ALL), index: 5 };
  response: Report | DkvError = new DkvError("UNREACHABLE", "no response");
  questions = 0;
  readonly #check: RemovalCheck;

  constructor(member = "node1") {
    this.main = {
      member,
      leader: null as MemberId | null,
      latestConfiguration: simpleConfiguration(OTHERS),
    };
    const known = new KnownMembers("data", new ManualJsonDisk());
    known.remember("node2", helloFrom("node2"), () => {});
    this.#check = new RemovalCheck({
      main: this.main,
      applied: () => this.applied,
      known,
      addressOf: (nodeId) => nodes.find(({ id }) => id === nodeId)?.address,
      hello: () => helloFrom("node1"),
      ask: (_to, { respond }) => {
        this.questions++;
        respond(this.response);
      },
    });
  }

  /** Whether the check reports a removal within this many ticks. */
  isRemoved(ticks = 1000): boolean {
    return Array.from({ length: ticks }, () => this.#check.tick())
      .includes(true);
  }
}

Deno.test("removal check: a node stays until it has applied its removal", () => {
  const node = new Fixture();
  assertEquals(node.isRemoved(), false, "it is cut off");
  node.response = report(ALL, 6);
  assertEquals(node.isRemoved(), false, "node2 still needs its vote");
  node.applied = { configuration: simpleConfiguration(OTHERS), index: 7 };
  assertEquals(node.isRemoved(100), true);
});

Deno.test("removal check: a node without a leader learns of its removal from a voter", () => {
  for (const latest of [OTHERS, ALL]) {
    const node = new Fixture();
    node.main.latestConfiguration = simpleConfiguration(latest);
    node.response = report(OTHERS, 7);
    node.main.leader = "node2";
    assertEquals(node.isRemoved(), false);
    node.main.leader = null;
    assertEquals(node.isRemoved(20), false);
    assertEquals(node.questions, 0, "an election may be in progress");
    assertEquals(node.isRemoved(100), true);
  }
});

Deno.test("removal check: old reports and reports of strangers don't count", () => {
  const node = new Fixture();
  node.response = report(OTHERS, 4);
  assertEquals(node.isRemoved(), false, "from before the node was added");
  for (const other of [{ incarnation: "other" }, { memberId: "node2/7f3a" }]) {
    const hello = { ...helloFrom("node2"), ...other };
    node.response = { ...report(OTHERS, 7), hello };
    assertEquals(node.isRemoved(), false, JSON.stringify(other));
  }
});

Deno.test("removal check: a joining node can't be removed before it was a member", () => {
  const node = new Fixture("node1/7f3a");
  node.response = report(OTHERS, 9);
  assertEquals(node.isRemoved(), false);
  const configuration = simpleConfiguration([...OTHERS, "node1/7f3a"]);
  node.applied = { configuration, index: 7 };
  assertEquals(node.isRemoved(), true);
});
