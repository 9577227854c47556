/** The replicas that a node opens and deletes. `tests/sim/groups/` tests the rest. */

import { assertEquals } from "@std/assert";
import {
  HostedGroups,
  type HostedGroupsOptions,
  type OpenReplica,
} from "../../node/replicas.ts";
import type { ReadCallback } from "../../group/pending_reads.ts";
import type { GroupPlacement } from "../../store/catalogue.ts";

const HOST = "node1";

function placement(id: string): GroupPlacement {
  const replicas = [{ id: "node1/1", host: HOST }];
  return {
    ...{ id, database: "d", founders: replicas, replicas },
    ...{ former: [], epoch: 1 },
  };
}

Deno.test("hosted_groups: a node opens and deletes many replicas only while it has time", () => {
  let groups = ["g1", "g2", "g3"].map(placement);
  let epoch = 1;
  let steps = 0;
  let hasSpace = false;
  const catalogue = {
    get epoch() {
      return epoch;
    },
    group: (id: string) => groups.find((one) => one.id === id) ?? null,
    groupsOf: () => groups,
  };
  const main = {
    group: { store: { catalogue, state: { clusterId: "c" } } },
    disk: { commit() {}, journal: { unopened: [], remove() {} } },
  } as unknown as HostedGroupsOptions<OpenReplica>["main"];
  const replica = (id: string) =>
    ({
      group: {
        ...{ id, ticks: 1, core: {}, sleep: { disturb() {} } },
        ...{ tick() {}, close() {} },
      },
      disk: { abandon() {} },
      halt() {},
    }) as unknown as OpenReplica;
  const hosted = new HostedGroups({
    host: HOST,
    main,
    replicas: {
      load: () => new Map(),
      save: () => hasSpace,
      exists: () => true,
      remove() {},
      open: ({ id }) => {
        steps--;
        return replica(id);
      },
    },
    hasTime: () => steps > 0,
  });
  const open = () => [...hosted.all].length;
  hosted.tick();
  assertEquals(open(), 0, "without time");
  steps = 2;
  hosted.tick();
  assertEquals([open(), hosted.lacksSpace], [0, true], "without a saved list");
  hasSpace = true;
  steps = 2;
  hosted.tick();
  assertEquals(open(), 2, "with time for two");
  steps = 2;
  hosted.tick();
  assertEquals(open(), 3);
  groups = [];
  epoch = 0;
  steps = 1;
  hosted.tick();
  assertEquals(open(), 3, "deletes none that are newer than the catalogue");
  epoch = 2;
  steps = 0;
  hosted.tick();
  assertEquals(open(), 3, "deletes none without time");
  steps = 1;
  hosted.tick();
  assertEquals(open(), 0);
});

/** A node that leads a group which node2 should lead. */
function leadingNode() {
  const replicas = ["node2", HOST].map((host) => ({ id: `${host}/1`, host }));
  const wanted = { ...placement("g1"), replicas };
  const catalogue = { epoch: 1, group: () => wanted, groupsOf: () => [wanted] };
  const disk = { isFull: true };
  const changes: unknown[] = [];
  const reads: ReadCallback[] = [];
  const transfers: (string | null)[] = [];
  const voters = replicas.map(({ id }) => id);
  const group = {
    ...{ id: "g1", member: `${HOST}/1`, ticks: 0, sleep: {} },
    core: {
      ...{ role: "leader", lastIndex: 9, term: 1 },
      configuration: { voters, votersOutgoing: [], learners: [] },
      progress: () => new Map([["node2/1", { isActive: true, match: 9 }]]),
    },
    tick() {
      this.ticks++;
    },
    configure: (change: unknown) => changes.push(change),
    fullDisks: { has: () => disk.isFull },
    transferLeadership: (to: string | null) => transfers.push(to),
  };
  const hosted = new HostedGroups({
    host: HOST,
    main: {
      group: {
        read: (done: ReadCallback) => reads.push(done),
        store: { catalogue, state: { clusterId: "c" } },
      },
      disk: { commit() {}, journal: { unopened: [], remove() {} } },
    } as unknown as HostedGroupsOptions<OpenReplica>["main"],
    replicas: {
      load: () => new Map(),
      save: () => true,
      exists: () => true,
      remove() {},
      open: () => ({ group, disk: {}, halt() {} }) as unknown as OpenReplica,
    },
  });
  const tick = () => {
    for (let at = 0; at < 100; at++) hosted.tick();
  };
  return { tick, disk, transfers, changes, reads, voters, core: group.core };
}

Deno.test("hosted_groups: a leader doesn't hand over to a node with a full disk", () => {
  const { tick, disk, transfers } = leadingNode();
  tick();
  assertEquals(transfers, []);
  disk.isFull = false;
  tick();
  assertEquals(transfers[0], "node2/1");
});

Deno.test("hosted_groups: a leader changes no members until its catalogue is current", () => {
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
