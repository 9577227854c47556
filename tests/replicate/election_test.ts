/**
 * Elections on disks whose syncs outlast the election timeout.
 *
 * @module
 */

import {
  assert,
  assertEquals,
  assertGreater,
  assertLess,
  assertLessOrEqual,
} from "@std/assert";
import type { Replica } from "../../replicate.ts";
import { simpleConfiguration } from "../../replicate/members.ts";
import type { MemberId } from "../../replicate/message.ts";
import { startReplica, TEST_LIMITS, TestCluster } from "./cluster.ts";

const TIMEOUT_TICKS = TEST_LIMITS.electionTicksMin;
const SEEDS = Array.from({ length: 20 }, (_, seed) => seed);

/** A cluster with an instant network, in which each disk takes its time for a sync. */
class TimedCluster extends TestCluster {
  /** How long a sync takes on each disk. Default: no time. */
  readonly #syncTicks = new Map<MemberId, number>();
  /** For how long each disk has had unsynced writes. */
  readonly #dirtyTicks = new Map<MemberId, number>();

  constructor(voters: number, seed: number) {
    super({ seed }, () => {});
    const ids = Array.from({ length: voters }, (_, at) => `${at + 1}`);
    for (const id of ids) {
      this.add(id, simpleConfiguration(ids)).syncsItself = false;
    }
  }

  get replicas(): Replica[] {
    return [...this.nodes.values()].flatMap(({ replica }) => replica ?? []);
  }

  slowDown(replicas: readonly Replica[], syncTicks: number): void {
    for (const { id } of replicas) this.#syncTicks.set(id, syncTicks);
  }

  /** Runs until a leader has committed an entry in a term after `term`. */
  elect(term = 0): { leader: Replica; ticks: number } {
    for (let ticks = 1; ticks <= 200 * TIMEOUT_TICKS; ticks++) {
      this.#tick();
      const leader = this.replicas.find((replica) =>
        replica.hasCommittedInTerm && replica.term > term
      );
      if (leader !== undefined) return { leader, ticks };
    }
    assert(false, `No leader after term ${term}`);
  }

  #tick(): void {
    for (const { id } of this.replicas) {
      this.turn(id, { type: "tick" });
      const ticks = this.node(id).isDirty ? this.#dirtyTicks.get(id) ?? 0 : -1;
      const isSynced = ticks >= (this.#syncTicks.get(id) ?? 0);
      this.#dirtyTicks.set(id, isSynced ? 0 : ticks + 1);
      if (isSynced) this.persist(id);
      while (this.queue.length > 0) this.deliver(this.queue.shift()!);
    }
  }
}

/** The ways in which a leader's term ends. */
const ENDS: Record<string, (cluster: TimedCluster, leader: MemberId) => void> =
  {
    "a silent leader": (cluster, leader) => cluster.crash(leader),
    "a killed leader"(cluster, leader) {
      cluster.crash(leader);
      for (const { id } of cluster.replicas) {
        cluster.turn(id, { type: "disconnected", member: leader });
      }
    },
    "a transfer": (cluster, leader) =>
      cluster.turn(leader, { type: "transfer", target: null }),
  };

for (const [name, end] of Object.entries(ENDS)) {
  Deno.test(`on slow disks, the first election after ${name} succeeds`, () => {
    for (const voters of [3, 5]) {
      for (const timeouts of [1, 2, 4]) {
        for (const seed of SEEDS) {
          const cluster = new TimedCluster(voters, seed);
          const { id, term } = cluster.elect().leader;
          cluster.slowDown(cluster.replicas, timeouts * TIMEOUT_TICKS);
          end(cluster, id);
          assertEquals(
            cluster.elect(term).leader.term,
            term + 1,
            `${voters} voters, syncs of ${timeouts} timeouts, seed ${seed}`,
          );
        }
      }
    }
  });
}

Deno.test("a candidate waits for voters whose syncs take twice as long as its own", () => {
  for (const seed of SEEDS) {
    const cluster = new TimedCluster(3, seed);
    const { id, term, lastIndex } = cluster.elect().leader;
    const target = cluster.replicas.find((replica) =>
      replica.id !== id && replica.stableIndex === lastIndex
    )!;
    cluster.slowDown(cluster.replicas, 8 * TIMEOUT_TICKS);
    cluster.slowDown([target], 4 * TIMEOUT_TICKS);
    cluster.turn(id, { type: "transfer", target: target.id });
    assertEquals(cluster.elect(term).leader.term, term + 1);
  }
});

Deno.test("a candidate on a fast disk is elected by voters on slow disks", () => {
  for (const seed of SEEDS) {
    const cluster = new TimedCluster(3, seed);
    // Only the replica on the fast disk has the entry, so no other can win.
    const { leader } = cluster.elect();
    const { id, term } = leader;
    const voters = cluster.replicas.filter((replica) => replica !== leader);
    cluster.slowDown(voters, 4 * TIMEOUT_TICKS);
    cluster.turn(id, { type: "propose", data: new Uint8Array(1) });
    cluster.persist(id);
    cluster.queue = [];
    cluster.crash(voters[0]!.id);
    cluster.crash(id);
    cluster.start(id);
    assertEquals(cluster.elect(term).leader.id, id);
  }
});

Deno.test("an election on slow disks doesn't delay the next failover", () => {
  for (const seed of SEEDS) {
    const cluster = new TimedCluster(3, seed);
    cluster.slowDown(cluster.replicas, 4 * TIMEOUT_TICKS);
    const { id, term } = cluster.elect().leader;
    cluster.slowDown(cluster.replicas, 0);
    cluster.crash(id);
    // The longest timeout, and a tick for each of the syncs of the vote and of the first entry.
    assertLessOrEqual(cluster.elect(term).ticks, 2 * TIMEOUT_TICKS + 4);
  }
});

const HEARTBEAT = { type: "heartbeat", commit: 0, readRound: 0 };
const VOTE = {
  type: "vote",
  preVote: false,
  transfer: true,
  lastIndex: 0,
  lastTerm: 0,
};

Deno.test("a stalled disk lengthens neither the wait for a leader nor that for a pre-vote", () => {
  const { replica, step, receive } = startReplica();
  receive("2", HEARTBEAT, 2);
  for (let tick = 0; tick < 10 * TIMEOUT_TICKS; tick++) {
    step({ type: "tick" });
    assertLess(replica.ticksUntilDue, 2 * TIMEOUT_TICKS);
  }
  assertEquals(replica.role, "preCandidate");
});

Deno.test("an election ends after 32 timeouts, even if the disk stalls", () => {
  const { replica, step, receive } = startReplica();
  receive("2", VOTE, 2);
  for (let tick = 1; tick < 32 * TIMEOUT_TICKS; tick++) step({ type: "tick" });
  assertEquals(replica.role, "follower");
  step({ type: "tick" });
  assertEquals(replica.role, "preCandidate");
});

Deno.test("failed elections count only until there is a leader", () => {
  const { replica, receive } = startReplica();
  for (const term of [2, 3, 4]) receive("2", VOTE, term);
  assertGreater(replica.ticksUntilDue, 2 * TIMEOUT_TICKS);
  receive("2", HEARTBEAT, 4);
  receive("3", VOTE, 5);
  assertLess(replica.ticksUntilDue, 2 * TIMEOUT_TICKS);
});
