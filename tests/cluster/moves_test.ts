/** How a leader moves its group. The simulator tests the rest. */

import { assertEquals } from "@std/assert";
import type { Group } from "../../cluster/group/group.ts";
import { Moves } from "../../cluster/moves.ts";
import type { ReadCallback } from "../../cluster/group/pending_reads.ts";

const HOST = "node1";

/** A node that leads a group which node2 should lead. */
function leadingNode() {
  const replicas = ["node2", HOST].map((host) => ({ id: `${host}/1`, host }));
  const wanted = { replicas, former: [], incoming: "" };
  const catalogue = { epoch: 1, group: () => wanted };
  const changes: unknown[] = [];
  const reads: ReadCallback[] = [];
  const voters = replicas.map(({ id }) => id);
  const group = {
    ...{ id: "g1", member: `${HOST}/1`, ticks: 0, quiescence: {} },
    core: {
      ...{ role: "leader", lastIndex: 9, term: 1 },
      configuration: { voters, votersOutgoing: [], learners: [] },
      progress: () => new Map([["node2/1", { isActive: true, match: 9 }]]),
    },
    tick() {
      this.ticks++;
    },
    configure: (change: unknown) => changes.push(change),
    leadership: { prefer() {} },
  };
  const moves = new Moves(
    {
      read: (done: ReadCallback) => reads.push(done),
      store: { catalogue },
    } as unknown as Group,
  );
  const tick = () => {
    for (let at = 0; at < 100; at++) {
      group.tick();
      moves.tick(group as unknown as Group);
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
