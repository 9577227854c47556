/** A copy for a node that is far behind makes progress or waits, while clients keep writing. */

import {
  assert,
  assertEquals,
  assertGreater,
  assertLessOrEqual,
  assertStringIncludes,
} from "@std/assert";
import { MIB } from "../../base/limits.ts";
import { smallerLimits } from "../harness/limits.ts";
import { Cluster } from "./cluster.ts";
import type { SimGroup } from "./group.ts";
import type { Machine } from "./machine.ts";
import { planOf } from "./plan.ts";
import { PIECES } from "./snapshots.ts";

const POLL_MS = 50;

/** A cluster in which `receiver` is just starting, and needs a snapshot of every group. */
class Scene {
  readonly cluster: Cluster;
  readonly receiver: Machine;

  constructor({ groups = 1, pieceMs = 500 } = {}) {
    const plan = planOf(2, { only: [], groups, clients: 1, watches: 0 });
    const cluster = this.cluster = new Cluster({
      ...plan,
      ...{ nodes: 3, initialMembers: 3, hostNames: 3, noticeMs: 0 },
      ...{ denoKvClients: 0, hasAdministrator: false, idle: null },
      clockRates: [1000, 1000, 1000],
      client: { ...plan.client, thinkMsMax: 200, timeoutMs: 2000, moves: 0 },
      databases: plan.databases.map((one) => ({ ...one, replicas: 3 })),
      balancer: { unevenMs: Infinity },
      settings: { catchUpEntries: 10 },
    });
    cluster.network.heal();
    cluster.network.snapshotPieceMs = pieceMs;
    for (const machine of cluster.machines) machine.start();
    cluster.operator.start();
    this.runFor(4000);
    this.receiver = cluster.machines.find((one) => one !== this.leader)!;
    const ends = cluster.liveGroups.map(({ oracle }) => oracle.index + 10);
    this.receiver.crash("down", 3_600_000);
    this.runUntil(() =>
      cluster.liveGroups.every(({ leader }, at) =>
        (leader?.group?.core.firstIndex ?? 0) > ends[at]!
      )
    );
    this.receiver.start();
  }

  get leader(): Machine {
    return this.cluster.main.leader!.machine;
  }

  /** The copies in the status of all nodes. */
  get copies() {
    return this.cluster.machines.flatMap(({ host }) =>
      host?.statusFacts.copies ?? []
    );
  }

  count(what: string): number {
    return this.cluster.counts.get(what) ?? 0;
  }

  runFor(ms: number): void {
    const endMs = this.cluster.clock.nowMs + ms;
    while (this.cluster.clock.step(endMs));
  }

  runUntil(holds: () => boolean): void {
    for (let ms = 0; !holds(); ms += POLL_MS) {
      assert(ms < 60_000, `Never true: ${holds}`);
      this.runFor(POLL_MS);
    }
  }

  awaitPieces(count: number): void {
    this.runUntil(() => this.count("snapshot pieces") >= count);
  }

  /** Hands a group to the other replica that has the data. */
  changeLeader(group: SimGroup): void {
    const old = group.leader!;
    const next = group.members.find((one) =>
      one !== old && one.machine !== this.receiver
    )!;
    old.whenAvailable((own) => own.leadership.request(next.member));
    this.runUntil(() => group.leader === next);
  }

  /** Waits until the receiver has caught up, and returns what that has cost. */
  finish() {
    const isCurrent = (group: SimGroup) =>
      group.on(this.receiver).group?.core.commit === group.oracle.index;
    this.runUntil(() =>
      this.cluster.liveGroups.every(isCurrent) && this.copies.length === 0
    );
    const files = this.count("snapshots made");
    return { files, pieces: this.count("snapshot pieces") };
  }

  [Symbol.dispose](): void {
    for (const machine of this.cluster.machines) machine.crash("the end");
  }
}

Deno.test("snapshots: each byte is sent once, despite resets and changes of the leader", () => {
  using scene = new Scene({ groups: 2, pieceMs: 1500 });
  for (const pieces of [2, 6, 10, 13]) {
    scene.awaitPieces(pieces);
    scene.receiver.host!.peers.reset();
    for (const group of scene.cluster.liveGroups) scene.changeLeader(group);
  }
  assertEquals(scene.finish(), { files: 2, pieces: 2 * PIECES });
  assertEquals(scene.count("snapshots removed"), 2);
});

Deno.test("snapshots: a former leader resumes after a long outage of the link, and the status shows it", () => {
  using scene = new Scene();
  const { cluster, receiver } = scene;
  scene.awaitPieces(PIECES / 2);
  scene.runUntil(() => scene.copies[0]!.receivedBytes > 0);
  const routes = cluster.machines.map(({ name }) =>
    [name, receiver.name] as const
  );
  cluster.network.cut(routes, 20_000);
  // The new leader reaches the receiver first.
  cluster.network.cut([[scene.leader.name, receiver.name]], 23_000);
  scene.changeLeader(cluster.main);
  scene.runFor(22_000);
  assertEquals(
    scene.copies.map((
      { database, nodeId, state, lastError },
    ) => [database, nodeId, state, lastError]),
    [["default", receiver.name, "sending", "the connection was reset"]],
  );
  assertEquals(scene.finish(), { files: 1, pieces: PIECES });
});

Deno.test("snapshots: the next leader starts again if the sender freezes", () => {
  using scene = new Scene();
  scene.awaitPieces(2);
  const process = scene.leader.process!;
  process.pausedUntilMs = scene.cluster.clock.nowMs + 25_000;
  scene.runFor(24_000);
  assertEquals(scene.count("snapshots"), 1);
  assertEquals(scene.finish().files, scene.count("snapshots removed"));
});

Deno.test("snapshots: a receiver that restarts gets the same file", () => {
  using scene = new Scene();
  scene.awaitPieces(2);
  scene.receiver.crash("killed", 1000);
  assertEquals(scene.finish(), { files: 1, pieces: 2 + PIECES });
});

Deno.test("snapshots: no file is made for a node without room", () => {
  using scene = new Scene();
  scene.receiver.space = "full";
  scene.runFor(5000);
  assertEquals(scene.count("snapshots made"), 0);
  assertStringIncludes(scene.copies[0]!.lastError, "no room");
  assertEquals(scene.copies[0]!.state, "waiting for room");
  scene.receiver.space = "enough";
  assertEquals(scene.finish(), { files: 1, pieces: PIECES });
});

Deno.test("snapshots: a sender that refuses writes for lack of space removes its file for a dead receiver", () => {
  using scene = new Scene();
  scene.awaitPieces(2);
  scene.receiver.crash("killed", 3_600_000);
  scene.runFor(11_000);
  assertEquals(scene.count("snapshots removed"), 0);
  scene.leader.spareBytes = 1_000_000;
  scene.runFor(1000);
  assertEquals(scene.count("snapshots removed"), 1);
});

Deno.test("snapshots: the file of a running copy counts as room for a copy", () => {
  using scene = new Scene();
  const { leader } = scene;
  const lacksBytes = () => leader.host!.statusFacts.space.copyLacksBytes;
  scene.awaitPieces(1);
  leader.spareBytes = 64 * MIB + scene.copies[0]!.bytes / 2;
  assertEquals(lacksBytes(), 0);
  scene.finish();
  assertGreater(lacksBytes(), 0);
});

Deno.test("snapshots: the pauses after failures grow", () => {
  using scene = new Scene({ pieceMs: 1 });
  scene.cluster.network.spoilsSnapshots = true;
  scene.runFor(13_000);
  assertGreater(scene.count("snapshots made"), 1);
  assertLessOrEqual(scene.count("snapshots made"), 3);
  scene.cluster.network.spoilsSnapshots = false;
  assertEquals(scene.finish().files, scene.count("snapshots removed"));
});

Deno.test("snapshots: a leader that has dropped the log after a copy says so, and pauses", () => {
  using scene = new Scene({ pieceMs: 1500 });
  scene.awaitPieces(1);
  {
    using _limits = smallerLimits({ logBytesMax: 1024 });
    scene.leader.spareBytes = 40 * MIB;
    scene.runUntil(() => scene.count("snapshots removed") === 1);
    scene.runFor(1500);
  }
  assertEquals(scene.count("snapshots made"), 1);
  assertStringIncludes(scene.copies[0]!.lastError, "free space");
  assertEquals(scene.finish().files, 2);
});
