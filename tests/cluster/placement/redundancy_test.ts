/** How many nodes the groups can lose, with a real catalogue. */

import { emptyBase } from "../../store/fake_rows.ts";
import { assertEquals } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import {
  Redundancy,
  type ReplicaReport,
} from "../../../cluster/placement/redundancy.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import { Catalogue, UNLIMITED } from "../../../store/catalogue/catalogue.ts";

/** A node without troubles, which leads no group. */
const HEALTHY = {
  zoneOf: () => null,
  isVerifying: () => false,
  coreOf: () => undefined,
  isFull: () => false,
  lacksCopyRoom: () => false,
};

/** A catalogue with the group g1 on `hosts`. */
function catalogueOf(hosts: string): Catalogue {
  const catalogue = new Catalogue(emptyBase(LIMITS));
  const placed = hosts.split(" ");
  catalogue.apply({
    type: "createDatabase",
    name: "orders",
    isSharded: false,
    replicas: placed.length,
    shards: [{ hosts: placed }],
    quota: UNLIMITED,
  });
  return catalogue;
}

/** A cluster with the group g1 on `hosts`, as the last of its `members` sees it. */
function clusterOf(hosts: string, members = "a b c d e f") {
  const catalogue = catalogueOf(hosts);
  const all = members.split(" ");
  const up = new Set(all);
  const own = new Set(["default"]);
  const configuration = simpleConfiguration(all);
  const redundancy = new Redundancy({
    host: all.at(-1)!,
    configuration: () => configuration,
    catalogue: () => catalogue,
    isUp: (host) => up.has(host),
    votesIn: (id) => own.has(id),
    ...HEALTHY,
  });
  const send = (host: string, fields: Partial<ReplicaReport>) =>
    redundancy.receive(host, {
      epoch: catalogue.epoch,
      notVoting: new Set(),
      verifying: new Set(),
      isFull: false,
      followers: [],
      ...fields,
    });
  const report = (host: string, ...notVoting: string[]) =>
    send(host, { notVoting: new Set(notVoting) });
  /** Sends the report of a group's leader. */
  const lead = (
    group: string,
    fields: Partial<ReplicaReport["followers"][0]> = {},
  ) =>
    send(all[0]!, {
      followers: [{ group, term: 1, behind: [], silent: [], ...fields }],
    });
  for (const host of all) report(host);
  lead("default");
  lead("g1");
  return {
    redundancy,
    catalogue,
    up,
    own,
    report,
    send,
    lead,
    place: (hosts: string) =>
      catalogue.apply({
        type: "placeGroup",
        group: "g1",
        hosts: hosts.split(" "),
        epoch: catalogue.epoch,
      }),
    settle: () =>
      catalogue.apply({
        type: "settleGroup",
        group: "g1",
        members: catalogue.group("g1")!.replicas.map(({ id }) => id),
        epoch: catalogue.epoch,
      }),
    /** The tolerated failures, and the members that must stay. */
    state(): [number, string] {
      redundancy.tick();
      const needed = all.filter((host) =>
        redundancy.refusalToRemove([host]) !== null
      );
      return [redundancy.weakest!.spareReplicas, needed.join(" ")];
    },
  };
}

Deno.test("redundancy: a member must stay if a group has no majority without it", () => {
  for (
    const [hosts, moves, down, spare, needed] of [
      ["a", [], "", 0, "a"],
      ["a", [], "a", -1, "a"],
      ["a b", [], "", 0, "a b"],
      ["a b c", [], "", 1, ""],
      ["a b c", [], "a", 0, "b c"],
      ["a b c", [], "a b", -1, "a b c"],
      ["a b c d e", [], "a", 1, ""],
      ["a b c d e", [], "a b", 0, "c d e"],
      ["a", ["b"], "", 0, "a b"],
      ["a b c", ["b c d"], "", 1, ""],
      ["a b c", ["b c d"], "a", 0, "b c"],
      ["a b c", ["b c d"], "d", 0, "b c"],
      ["a b c", ["b c d", "b c e"], "a d e", 0, "b c f"],
      ["a/1 b/1 c", [], "", -1, "c"],
    ] as const
  ) {
    const cluster = clusterOf(hosts);
    moves.forEach(cluster.place);
    for (const host of down.split(" ")) cluster.up.delete(host);
    assertEquals(
      cluster.state(),
      [spare, needed],
      `${hosts} to ${moves}, without ${down}`,
    );
  }
});

Deno.test("redundancy: an added replica costs a group nothing while it copies the data", () => {
  for (
    const [hosts, down, spare, needed] of [
      ["a", "", 0, "a e"],
      ["a b", "", 0, "a b"],
      ["a b", "a", -1, "a b e"],
      ["a b c", "", 1, ""],
      ["a b c", "a", 0, "b c e"],
      // The new replica may have become a voter before its node went down.
      ["a b c", "e", 0, "a b c"],
      ["a b c d", "", 1, ""],
    ] as const
  ) {
    const { catalogue, place, redundancy, report, state, up } = clusterOf(
      hosts,
    );
    place(`${hosts} e`);
    report("e", "g1");
    up.delete(down);
    const message = `${hosts}, without ${down}`;
    assertEquals(state(), [spare, needed], message);
    assertEquals(redundancy.healthOf(catalogue.group("g1")!), {
      unavailable: down === "" ? [] : [down],
      lacksMajority: spare < 0,
    }, message);
  }
});

Deno.test("redundancy: a group isn't replicated until its second replica has the data", () => {
  const { place, redundancy, report, settle } = clusterOf("a");
  place("a b");
  report("b", "g1");
  assertEquals(redundancy.isReplicated, false);
  report("b");
  settle();
  assertEquals(redundancy.isReplicated, true);
});

Deno.test("redundancy: a replica doesn't count if it is full, silent or behind", () => {
  const { catalogue, lead, redundancy, send, state } = clusterOf("a b c");
  send("c", { isFull: true });
  assertEquals(state(), [0, "a b"]);
  send("b", { isFull: true });
  assertEquals(redundancy.failuresTolerated, -1);
  assertEquals(redundancy.withoutMajority, null, "deletes still work");
  for (const host of ["b", "c"]) send(host, {});
  lead("default", { silent: ["b"] });
  assertEquals(state(), [0, "a c"]);
  lead("default");
  lead("g1", { term: 2, behind: [catalogue.group("g1")!.replicas[2]!.id] });
  assertEquals(state(), [0, "a b"]);
  send("a", {});
  assertEquals(state(), [0, "a b"], "the group is electing a leader");
  lead("g1", { term: 1 });
  assertEquals(state(), [0, "a b"], "a former leader has reported");
  lead("g1", { term: 3 });
  assertEquals(state(), [1, ""]);
});

Deno.test("redundancy: the same replicas count in default", () => {
  const { catalogue, lead, redundancy, send } = clusterOf("a", "a b c");
  catalogue.apply({ type: "deleteDatabase", name: "orders" });
  const state = () => [
    redundancy.failuresTolerated,
    ["a", "b", "c"].filter((host) => redundancy.refusalToRemove([host])),
  ];
  for (
    const harm of [
      () => send("b", { isFull: true }),
      () => lead("default", { silent: ["b"] }),
      () => lead("default", { behind: ["b"] }),
    ]
  ) {
    assertEquals(state(), [1, []]);
    harm();
    assertEquals(state(), [0, ["a", "c"]]);
    send("b", {});
    lead("default");
  }
});

Deno.test("redundancy: a restarted node waits for the copy that its replica needs", () => {
  const { catalogue, lead, own, redundancy } = clusterOf("a b c", "a b c");
  own.add("g1");
  lead("g1", { behind: [catalogue.group("g1")!.replicas[2]!.id] });
  assertEquals(redundancy.awaitedGroups(), ["g1"]);
  lead("g1");
  assertEquals(redundancy.awaitedGroups(), []);
});

Deno.test("redundancy: only a current report vouches for a replica", () => {
  const { place, settle, report, state, up } = clusterOf("a b c");
  place("b c d");
  settle();
  assertEquals(state(), [0, "b c"], "the report is older than the replica");
  report("d", "g1");
  assertEquals(state(), [0, "b c"]);
  report("d");
  assertEquals(state(), [1, ""]);
  up.delete("d");
  state();
  up.add("d");
  assertEquals(state(), [0, "b c"], "the report is from before the restart");
});

Deno.test("redundancy: a replacement waits until its predecessor has left every group", () => {
  const { redundancy, place, settle, own, up } = clusterOf("a b c", "b c a/2");
  for (
    const step of [
      () => {},
      () => place("b c a/2"),
      () => up.delete("b"),
      () => own.add("g1"),
    ]
  ) {
    step();
    assertEquals(redundancy.awaitedGroups(), ["g1"]);
  }
  settle();
  assertEquals(redundancy.awaitedGroups(), []);
  // Under another name, too.
  assertEquals(clusterOf("a b c", "b c d/2").redundancy.awaitedGroups(), [
    "g1",
  ]);
});

Deno.test("redundancy: no node waits for a lost group, or for an ordinary move", () => {
  assertEquals(clusterOf("a b c", "c b/2 a/2").redundancy.awaitedGroups(), []);
  const { redundancy, place } = clusterOf("a b c");
  place("b c f");
  assertEquals(redundancy.awaitedGroups(), []);
});

Deno.test("redundancy: a new database has time to open its replicas before they count as missing", () => {
  const { redundancy, catalogue, report, up } = clusterOf("a b c");
  redundancy.tick();
  catalogue.apply({
    type: "createDatabase",
    name: "new",
    isSharded: false,
    replicas: 3,
    shards: [{ hosts: ["a", "b", "c"] }],
    quota: UNLIMITED,
  });
  const [id = ""] = catalogue.database("new")!.groups;
  for (const host of ["a", "b", "c"]) report(host, id);
  const stateAfter = (ticks: number) => {
    for (let tick = 0; tick < ticks; tick++) redundancy.tick();
    const health = redundancy.healthOf(catalogue.group(id)!);
    const { spareReplicas } = redundancy.weakest!;
    return [spareReplicas, health.lacksMajority, health.unavailable];
  };
  assertEquals(stateAfter(99), [0, false, []]);
  up.delete("c");
  assertEquals(stateAfter(1), [0, false, ["c"]]);
  assertEquals(stateAfter(100), [-2, true, ["a", "b", "c"]]);
});
