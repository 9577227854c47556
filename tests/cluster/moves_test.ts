/** How a leader moves its group. The simulator tests the rest. */

import { assertEquals, fail } from "@std/assert";
import { Moves } from "../../cluster/moves.ts";
import type { ReadCallback } from "../../cluster/group/pending_reads.ts";
import { simpleConfiguration } from "../../replicate/members.ts";
import type { GroupPlacement } from "../../store/catalogue.ts";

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
    quiescence: { isQuiescent: false, disturb() {} },
    leadership: { prefer() {} },
    configure: (change: unknown) => changes.push(change),
    read: () => fail("only a group that has arrived is read"),
  };
  const moves = new Moves({
    catalogue,
    read: (done) => reads.push(done),
    changeCatalogue: () => fail("the group has not arrived"),
  });
  const tick = () => {
    for (let at = 0; at < 100; at++) {
      group.ticks++;
      moves.tick(group);
    }
  };
  return { tick, changes, reads, voters, core: group.core };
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
