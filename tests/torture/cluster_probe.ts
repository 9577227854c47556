/**
 * Asks the nodes of a cluster under faults for their status. The nemesis uses the responses to aim
 * a fault at the leader, and to wait until the cluster can bear the loss of a disk.
 *
 * @module
 */

import {
  eventually,
  type Status,
  type TestCluster,
} from "../harness/cluster.ts";
import type { Random } from "../sim/random.ts";
import { BEHIND_MAX, type Databases, DEFAULT } from "./databases.ts";

/** The time limit for a node to catch up. */
export const CATCH_UP_MS_MAX = 90_000;

export interface ClusterProbeOptions {
  readonly cluster: TestCluster;
  readonly databases: Databases;
  readonly random: Random;
  /** The zones of the first nodes; empty in a round without zones. */
  readonly zones: readonly string[];
}

export class ClusterProbe {
  readonly #options: ClusterProbeOptions;

  constructor(options: ClusterProbeOptions) {
    this.#options = options;
  }

  /** Returns the current leader, or a random node if there is none. */
  async leader(): Promise<string> {
    const { cluster, random } = this.#options;
    return leaderOf(await this.states())?.header.nodeId ??
      random.pick(cluster.ids);
  }

  /** Picks the nodes that a word describes: leader, follower, minority, majority or all. */
  async choose(which: string): Promise<string[]> {
    const { cluster, random } = this.#options;
    const leader = await this.leader();
    const followers = cluster.ids.filter((id) => id !== leader);
    const majority = Math.floor(cluster.ids.length / 2) + 1;
    switch (which) {
      case "leader":
        return [leader];
      case "follower":
        return [random.pick(followers)];
      case "minority":
        return random.sample(cluster.ids, cluster.ids.length - majority);
      case "majority":
        return random.sample(cluster.ids, majority);
      default:
        return [...cluster.ids];
    }
  }

  /** Returns the status of all nodes that respond quickly. */
  async states(): Promise<Map<string, Status>> {
    const { cluster, databases } = this.#options;
    const states = await databases.states(DEFAULT, cluster.running());
    return new Map(states.map((state) => [state.header.nodeId, state]));
  }

  /** True if every node is a member whose replicas have caught up, and no voter is missing. */
  async isUpToDate(): Promise<boolean> {
    const { cluster, databases } = this.#options;
    const states = await this.states();
    const leader = leaderOf(states);
    if (leader === undefined || states.size < cluster.ids.length) return false;
    if (await databases.problem() !== null) return false;
    const { members, lastIndex } = leader;
    const voters = members.filter(({ suffrage }) => suffrage === "voter");
    return members.length === cluster.ids.length &&
      this.#isComplete(voters.map(({ nodeId }) => nodeId)) &&
      members.every(({ nodeId, matchIndex }) =>
        nodeId === leader.header.nodeId || matchIndex > lastIndex - BEHIND_MAX
      );
  }

  /** True if these voters are all that the cluster is going to have. */
  #isComplete(voters: readonly string[]): boolean {
    const { cluster: { ids }, zones } = this.#options;
    // Of an even number of nodes, one may be a learner. A new node has no zone.
    if (zones.length < ids.length) {
      return voters.length >= ids.length - 1 + ids.length % 2;
    }
    const byZone = Map.groupBy(voters, (id) => zones[ids.indexOf(id)]);
    return byZone.values().every(({ length }) => 2 * length < voters.length);
  }

  /** Returns the member id of each node, according to the leader. */
  async memberships(): Promise<ReadonlyMap<string, string>> {
    return await eventually("a leader that lists the members", async () => {
      const states = await this.states();
      const leader = leaderOf(states);
      return leader &&
        new Map(
          leader.members.map(({ nodeId, memberId }) => [nodeId, memberId]),
        );
    }, CATCH_UP_MS_MAX);
  }
}

/** Describes the state of a node, to explain why it isn't up to date. */
export function stateText(state: Status): string {
  const { header, role, term, firstIndex, lastIndex, appliedIndex } = state;
  const members = state.members.map((member) =>
    `${member.nodeId} ${member.suffrage} ${member.progress} ${member.matchIndex}`
  );
  return `${header.nodeId} ${role} in term ${term}, log ${firstIndex} to ${lastIndex}, ` +
    `applied ${appliedIndex}: ${members.join(", ")}`;
}

/** Returns the state of the leader with the highest term. */
export function leaderOf(
  states: ReadonlyMap<string, Status>,
): Status | undefined {
  return [...states.values()].filter(({ role }) => role === "leader").sort((
    a,
    b,
  ) => b.term - a.term)[0];
}
