import { assert, assertEquals, assertThrows } from "@std/assert";
import { parseConfig } from "../../../base/config.ts";
import { DkvError } from "../../../base/errors.ts";
import { canonicalAddress } from "../../../base/network/address.ts";
import type { JoinRequest } from "../../../cluster/group/join.ts";
import { PeerAddresses } from "../../../cluster/membership/peer_addresses.ts";
import { StaleAddresses } from "../../../cluster/membership/stale_addresses.ts";
import type { Hello } from "../../../proto/generated/peer.ts";
import {
  changeConfiguration,
  MEMBERS_MAX,
  simpleConfiguration,
} from "../../../replicate/members.ts";
import type { Configuration } from "../../../replicate/message.ts";
import { helloOf } from "../peer/test_peer.ts";

const FILE = ["node1", "node2", "node3", "node9"].map((id) => ({
  id,
  address: `127.0.0.1:${id.slice(4)}`,
  ...id === "node2" && { zone: "in-the-file" },
}));
const CONFIG = parseConfig(
  JSON.stringify({ cluster: "dkv", nodes: FILE }),
  "nodes.json",
);
const THREE = simpleConfiguration(["node1", "node2", "node3"]);
/** What the file gives for {@linkcode THREE}. */
const FROM_FILE = { node2: ":2", node3: ":3", node9: ":9" };
const UNNAMED = "127.0.0.1:4/invited";
/** A node at port 4 has been invited by address. */
const INVITING = changeConfiguration(THREE, {
  addLearners: [UNNAMED],
  places: [{ member: UNNAMED, address: "127.0.0.1:4" }],
});

function hello(nodeId: string, changes: Partial<Hello> = {}): Hello {
  const joined = { clusterId: "c", memberId: `${nodeId}/7f3a` };
  return helloOf(nodeId, { ...joined, address: "127.0.0.1:4", ...changes });
}

/** The addresses as node1 knows them. */
class Fixture {
  readonly addresses: PeerAddresses;
  readonly forbidden = new Set<string>();
  readonly draining = new Set<string>();
  readonly joining: JoinRequest[] = [];
  readonly logged: string[] = [];
  isConnected = false;
  onAddresses = () => {};
  readonly main = {
    latestConfiguration: THREE,
    appliedConfiguration: THREE,
    leader: "node2" as string | null,
    isLeader: true,
    hasJoined: false,
    clusterId: "c",
    catalogue: { isDraining: (nodeId: string) => this.draining.has(nodeId) },
    join: (request: JoinRequest) => void this.joining.push(request),
    changeCatalogue: ({ node }: { node: string }) => this.draining.delete(node),
  };

  /** `disk.saved` is the contents of `address.json`. */
  constructor(
    latest: Configuration = THREE,
    memberId = "node1",
    disk: { saved?: unknown } = {},
  ) {
    this.change(latest);
    const log = (text: string) => void this.logged.push(text);
    this.addresses = new PeerAddresses({
      config: CONFIG,
      identity: { cluster: "dkv", nodeId: "node1", memberId },
      directory: "data/node1",
      main: this.main,
      known: { refusalOf: () => null, remember: () => {} },
      stale: new StaleAddresses("data/node1", {
        readJson: () => disk.saved,
        writeJson: (_path, json) => void (disk.saved = json),
        writeJsonLater(_path, json, done) {
          disk.saved = json;
          done(null);
          return () => {};
        },
      }),
      onSaved: () => {},
      isConnected: () => this.isConnected,
      mayReach: (address) => !this.forbidden.has(address),
      onAddresses: () => this.onAddresses(),
      logger: { info: () => {}, warn: log, error: log },
    });
    this.addresses.recordStart();
  }

  change(latest: Configuration, applied: Configuration = latest): void {
    this.main.latestConfiguration = latest;
    this.main.appliedConfiguration = applied;
  }

  /** The last digit of each node's port. */
  ports(): Record<string, string> {
    const current = [...this.addresses.current()];
    return Object.fromEntries(
      current.map(([id, address]) => [id, address.slice(-2)]).sort(),
    );
  }

  /** Connects a node; true if this node does not have its address yet. */
  connect(node: Hello): boolean {
    this.ports();
    assertEquals(this.addresses.admit(node), null);
    let isNew = false;
    this.onAddresses = () => isNew = true;
    this.addresses.update();
    return isNew;
  }
}

Deno.test("peer addresses: an address in the replicated configuration overrides the file", () => {
  const fixture = new Fixture();
  assertEquals(fixture.ports(), FROM_FILE);
  const moved = changeConfiguration(THREE, {
    addLearners: ["node4/aa"],
    places: [
      { member: "node1", address: "127.0.0.1:6" },
      { member: "node2", address: "127.0.0.1:7" },
      { member: "node4/aa", address: "127.0.0.1:4" },
    ],
  });
  fixture.change(moved, THREE);
  assertEquals(fixture.ports(), {
    node2: ":7",
    node3: ":3",
    node4: ":4",
    node9: ":9",
  });
});

Deno.test("peer addresses: a removed member is reachable until its removal is committed", () => {
  const grown = changeConfiguration(THREE, {
    addLearners: ["node4/aa"],
    places: [{ member: "node4/aa", address: "127.0.0.1:4" }],
  });
  const without = changeConfiguration(grown, { remove: ["node4/aa"] });
  const fixture = new Fixture();
  fixture.change(without, grown);
  assertEquals(fixture.ports()["node4"], ":4");
  fixture.change(without);
  assertEquals(fixture.ports()["node4"], undefined);
});

Deno.test("peer addresses: a member takes over the address of a node that is only in the file", () => {
  const moved = changeConfiguration(THREE, {
    places: [{ member: "node2", address: "localhost:9" }],
  });
  assertEquals(new Fixture(moved).ports(), { node2: ":9", node3: ":3" });
});

Deno.test("peer addresses: a node without permission to connect keeps the previous address", () => {
  const fixture = new Fixture();
  const moved = changeConfiguration(THREE, {
    addLearners: ["node4/aa"],
    places: [
      { member: "node2", address: "127.0.0.1:7" },
      { member: "node4/aa", address: "127.0.0.1:8" },
    ],
  });
  fixture.change(moved);
  fixture.forbidden.add("127.0.0.1:7").add("127.0.0.1:8");
  assertEquals(fixture.ports(), FROM_FILE);
  assertEquals(
    fixture.logged.map((line) => line.slice(0, 49)),
    [
      "no permission to connect to node2 at 127.0.0.1:7:",
      "no permission to connect to node4 at 127.0.0.1:8:",
    ],
  );
});

Deno.test("peer addresses: a node warns if its file lacks a majority of the voters", () => {
  const warningsWith = (voters: string[]) => {
    const fixture = new Fixture();
    fixture.change(simpleConfiguration(voters));
    fixture.addresses.update();
    return fixture.logged.length;
  };
  assertEquals(warningsWith(["node1", "node2", "node5"]), 0);
  assertEquals(warningsWith(["node1", "node4", "node5"]), 1);
});

Deno.test("peer addresses: a node that was invited by address is found under its own name", () => {
  const fixture = new Fixture(INVITING);
  assertEquals(fixture.ports(), FROM_FILE, "it has not connected yet");
  const node4 = hello("node4", { address: "localhost:4" });
  assert(fixture.addresses.mayJoin(node4));
  assert(fixture.connect(node4));
  assert(!fixture.connect(node4), "the address is known by now");
  assertEquals(fixture.ports(), { ...FROM_FILE, node4: ":4" });
  // One invitation is for one node: the last that came from there.
  assert(fixture.connect(hello("node5")));
  assertEquals(fixture.ports(), { ...FROM_FILE, node5: ":4" });
  fixture.change(THREE);
  assertEquals(fixture.ports(), FROM_FILE, "the invitation is withdrawn");
  fixture.change(INVITING);
  assertEquals(fixture.ports(), FROM_FILE, "a new one is for a new node");
});

Deno.test("peer addresses: only a node that joins from the invited address may connect", () => {
  const fixture = new Fixture(INVITING);
  const { addresses } = fixture;
  for (
    const changes of [
      { address: "127.0.0.1:5" },
      { address: "" },
      { memberId: "node4" },
    ]
  ) assert(!addresses.mayJoin(hello("node4", changes)));
  fixture.change(THREE);
  assert(!addresses.mayJoin(hello("node4")));
  // An invitation by name is for no other name.
  fixture.change(changeConfiguration(THREE, {
    addLearners: ["node9/invited"],
    places: [{ member: "node9/invited", address: "127.0.0.1:4" }],
  }));
  assert(!addresses.mayJoin(hello("node4")));
});

Deno.test("peer addresses: without a leader, an unknown member of the cluster may connect", () => {
  const fixture = new Fixture();
  const { addresses } = fixture;
  fixture.main.leader = null;
  assert(addresses.mayJoin(hello("node4")));
  assert(!addresses.mayJoin(hello("node4", { memberId: "node4" })));
  assert(!addresses.mayJoin(hello("node4", { clusterId: "" })));
});

Deno.test("peer addresses: a node that is still joining accepts a node that joins with it", () => {
  const { addresses, main } = new Fixture(THREE, "node1/7f3a");
  const joining = hello("node4", { clusterId: "" });
  assert(addresses.mayJoin(joining));
  main.hasJoined = true;
  assert(!addresses.mayJoin(joining));
});

Deno.test("peer addresses: an unknown node keeps the address in its hello while it is connected", () => {
  const fixture = new Fixture();
  const node4 = hello("node4");
  assert(fixture.connect(node4));
  assert(!fixture.connect(node4), "the address is known by now");
  assertEquals(fixture.ports(), { ...FROM_FILE, node4: ":4" });
  fixture.addresses.disconnected("node4");
  assertEquals(fixture.ports(), FROM_FILE);
  assert(fixture.connect(node4));
  fixture.change(changeConfiguration(THREE, {
    addLearners: ["node4/7f3a"],
    places: [{ member: "node4/7f3a", address: "127.0.0.1:5" }],
  }));
  assertEquals(fixture.ports()["node4"], ":5");
});

Deno.test("peer addresses: remembers at most as many unknown nodes as a cluster has members", () => {
  const fixture = new Fixture();
  for (let i = 0; i < MEMBERS_MAX; i++) {
    assert(fixture.connect(hello(`far${i}`)));
  }
  assert(!fixture.connect(hello("far")));
  fixture.addresses.disconnected("far0");
  assert(fixture.connect(hello("far")));
});

Deno.test("peer addresses: an initial member refuses members whose address is unknown", () => {
  new Fixture().addresses.checkMembers();
  const { addresses } = new Fixture(simpleConfiguration(["node1", "node8"]));
  const error = assertThrows(() => addresses.checkMembers(), DkvError);
  assertEquals(error.code, "IDENTITY_MISMATCH");
  assert(error.message.includes("the member node8"), error.message);
});

/** Whether node1, as the leader, lets a connected node join as one that the file lists. */
function isListed(fixture: Fixture, nodeId: string): boolean | undefined {
  fixture.joining.length = 0;
  fixture.isConnected = true;
  fixture.addresses.joinConnected();
  const { length } = fixture.joining;
  assert(length <= 1, `${length} nodes join`);
  const [request] = fixture.joining;
  assertEquals(request?.member ?? `${nodeId}/7f3a`, `${nodeId}/7f3a`);
  return request?.isListed;
}

Deno.test("peer addresses: a listed node joins by itself, but not after its removal", () => {
  const fixture = new Fixture();
  const address = "127.0.0.1:9";
  fixture.connect(hello("node9", { address }));
  assertEquals(isListed(fixture, "node9"), true);
  fixture.draining.add("node9");
  assertEquals(isListed(fixture, "node9"), false);
  const member = "node9/invited";
  const places = [{ member, address }];
  fixture.change(changeConfiguration(THREE, { addLearners: [member], places }));
  assertEquals(isListed(fixture, "node9"), false, "invited");
  assertEquals([...fixture.draining], [], "an operator has added it again");
  const unlisted = new Fixture();
  unlisted.connect(hello("node4"));
  assertEquals(isListed(unlisted, "node4"), false);
});

Deno.test("peer addresses: a node's own zone overrides the file, also while it is down", () => {
  const node = new Fixture();
  assertEquals(node.addresses.zoneOf("node2"), "in-the-file");
  node.connect(hello("node2", { memberId: "node2", zone: "rack-2" }));
  node.addresses.disconnected("node2");
  assertEquals(node.addresses.zoneOf("node2"), "rack-2");
  node.connect(hello("node2", { memberId: "node2" }));
  assertEquals(node.addresses.zoneOf("node2"), null);
  assertEquals(node.addresses.zoneOf("node1"), null, "this node has none");
  assertEquals(node.addresses.zoneOf("node3"), undefined, "it never connected");
});

/** node2 was moved, and node4 was added. The file doesn't list node4. */
const GROWN = changeConfiguration(THREE, {
  addLearners: ["node4/aa"],
  places: [
    { member: "node2", address: "127.0.0.1:7" },
    { member: "node4/aa", address: "127.0.0.1:4" },
  ],
});
const STORED = { ...FROM_FILE, node2: ":7", node4: ":4" };

/** The disk of a node1 that was last started at this address. */
function usedAt(address: string): { saved?: unknown } {
  return { saved: { address, stale: [] } };
}

Deno.test("peer addresses: only a directory at an unexpected address gives up the stored addresses", () => {
  assertEquals(new Fixture(GROWN, "node1", {}).ports(), STORED);
  const respelled = usedAt("localhost:1");
  assertEquals(new Fixture(GROWN, "node1", respelled).ports(), STORED);
  const expected = changeConfiguration(GROWN, {
    places: [{ member: "node1", address: "127.0.0.1:1" }],
  });
  assertEquals(new Fixture(expected, "node1", usedAt("a:1")).ports(), STORED);
  assertEquals(new Fixture(GROWN, "node1", usedAt("a:1")).ports(), FROM_FILE);
});

Deno.test("peer addresses: a moved directory uses the addresses that are stored later, and no others", () => {
  const disk = usedAt("a:1");
  new Fixture(GROWN, "node1", disk);
  const later = changeConfiguration(GROWN, {
    places: [
      { member: "node1", address: "127.0.0.1:1" },
      { member: "node3", address: "127.0.0.1:8" },
    ],
  });
  assertEquals(new Fixture(later, "node1", disk).ports(), {
    ...FROM_FILE,
    node3: ":8",
  });
});

Deno.test("peer addresses: a stale address counts again when its node or an operator names it", () => {
  const disk = usedAt("a:1");
  const node = new Fixture(GROWN, "node1", disk);
  assertEquals(node.logged.length, 1);
  assert(node.logged[0]!.includes("add node4 to nodes.json"));
  const node4 = hello("node4", { memberId: "node4/aa" });
  assert(node.addresses.mayJoin(node4));
  node.connect(node4);
  node.connect(hello("node2", { memberId: "node2", address: "127.0.0.1:2" }));
  const restarted = new Fixture(GROWN, "node1", disk);
  assertEquals(restarted.ports(), { ...FROM_FILE, node4: ":4" });
  restarted.addresses.confirm({ nodeId: "node2", address: "127.0.0.1:7" });
  assertEquals(restarted.ports(), STORED);
});

Deno.test("peer addresses: only a moved or joining node takes over the stale addresses of another", () => {
  const node3 = hello("node3", {
    memberId: "node3",
    address: "127.0.0.1:3",
    staleAddresses: ["node2=127.0.0.1:7", "node4=127.0.0.1:4"]
      .map((entry) => entry.replace(/(?<==).*/, canonicalAddress)).join(),
  });
  const portsAfterCatchingUp = (node: Fixture) => {
    node.connect(node3);
    node.change(GROWN);
    return node.ports();
  };
  const moved = new Fixture(THREE, "node1", usedAt("a:1"));
  assertEquals(portsAfterCatchingUp(moved), FROM_FILE);
  assertEquals(portsAfterCatchingUp(new Fixture(THREE, "node1/bb")), FROM_FILE);
  assertEquals(portsAfterCatchingUp(new Fixture()), STORED);
});

Deno.test("peer addresses: a removed node of the file has no address until it may return", () => {
  const fixture = new Fixture();
  const two = simpleConfiguration(["node1", "node2"]);
  fixture.draining.add("node3");
  fixture.change(two, THREE);
  assertEquals(fixture.ports(), FROM_FILE, "the removal isn't committed");
  fixture.change(two);
  assertEquals(fixture.ports(), { node2: ":2", node9: ":9" });
  fixture.change(changeConfiguration(two, { addLearners: ["node3/invited"] }));
  assertEquals(fixture.ports(), FROM_FILE, "it was added again");

  fixture.change(two);
  fixture.addresses.update();
  fixture.draining.clear();
  fixture.addresses.update();
  assertEquals(fixture.addresses.of("node3"), "127.0.0.1:3");
});
