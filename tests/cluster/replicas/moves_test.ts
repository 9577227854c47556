/** How a leader moves its group. The simulator tests the rest. */

import { assertEquals, fail } from "@std/assert";
import { Moves } from "../../../cluster/replicas/moves.ts";
import { placementChange } from "../../../cluster/placement/placement.ts";
import type { ReadCallback } from "../../../cluster/group/pending_reads.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import type { GroupPlacement } from "../../../store/catalogue/catalogue.ts";

const HOST = "node1";

/** A node that leads a group which node2 should lead. */
function leadingNode() {
  const replicas = ["node2", HOST].map((host) => ({ id: `${host}/1`, host }));
  const wanted: GroupPlacement = {
    id: "g1",
    database: "orders",
    epoch: 1,
    replicas,
    founders: replicas,
    former: [],
    incoming: "",
  };
  const catalogue = { epoch: 1, group: () => wanted };
  const changes: unknown[] = [];
  const reads: ReadCallback[] = [];
  const idle = { ticks: 0 };
  const voters = replicas.map(({ id }) => id);
  const configuration = { ...simpleConfiguration(voters), voters };
  const follower = {
    isActive: true,
    match: 9,
    next: 10,
    state: "replicate",
  } as const;
  const group = {
    id: "g1",
    ticks: 0,
    core: {
      role: "leader" as const,
      lastIndex: 9,
      term: 1,
      configuration,
      progress: () => new Map([["node2/1", follower]]),
    },
    configuration,
    quiescence: { isQuiescent: false, disturb: () => idle.ticks = 0 },
    leadership: { prefer() {}, keepsUp: () => true },
    membership: { request: (change: unknown) => changes.push(change) },
    requests: { read: () => fail("only a group that has arrived is read") },
  };
  const moves = new Moves({
    catalogue,
    read: (done) => reads.push(done),
    changeCatalogue: () => fail("the group has not arrived"),
  });
  const tick = () => {
    for (let at = 0; at < 100; at++) {
      group.ticks++;
      idle.ticks++;
      moves.tick(group);
    }
  };
  return { tick, changes, reads, voters, idle, core: group.core };
}

Deno.test("moves: a leader changes no members until its catalogue is current", () => {
  const { tick, changes, reads, voters, core } = leadingNode();
  voters.push("node3/2");
  for (core.term of [1, 2]) {
    tick();
    assertEquals(changes, []);
    reads.pop()!(null);
    tick();
    assertEquals(changes.splice(0)[0], { promote: [], remove: ["node3/2"] });
  }
});

Deno.test("moves: a group stays awake while its next change waits for the catalogue", () => {
  const { tick, voters, idle } = leadingNode();
  tick();
  assertEquals(idle.ticks, 100);
  voters.push("node3/2");
  tick();
  assertEquals(idle.ticks, 0);
});

Deno.test("moves: a replica that can serve stays until its replacement has applied the log", () => {
  const progress = { match: 9, next: 10, state: "replicate" } as const;
  /** The change for the voters a, b and c, and the learner d. All have stored the log. */
  const change = (wanted: string, { behind = "", dead = "" }) => {
    const learners = wanted.includes("d") ? ["d"] : [];
    const members = [..."abc", ...learners]
      .map((id) => [id, { ...progress, isActive: id !== dead }] as const);
    const leader = {
      configuration: { ...simpleConfiguration([..."abc"]), learners },
      lastIndex: 9,
      progress: () => new Map(members),
    };
    return placementChange(leader, [...wanted], (id) => !behind.includes(id));
  };
  const swap = { promote: ["d"], remove: ["c"] };
  assertEquals(change("abd", { behind: "d" }), null);
  assertEquals(change("abd", { behind: "b" }), swap);
  assertEquals(change("abd", { behind: "cd" }), swap);
  assertEquals(change("abd", { behind: "d", dead: "c" }), swap);
  assertEquals(change("abcd", { behind: "d" }), { ...swap, remove: [] });
  assertEquals(change("ab", { behind: "ab" }), null);
  assertEquals(change("ab", { behind: "a" }), { ...swap, promote: [] });
});
