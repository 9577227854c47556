/**
 * A model of a cluster for the balancer: it carries out the decisions and takes the time that real
 * nodes would need to copy the data. There are no logs and no messages, so it runs with thousands
 * of groups.
 *
 * @module
 */

import process from "node:process";
import { assert } from "@std/assert";
import {
  Balancer,
  type BalancerOptions,
  type Decision,
} from "../../cluster/placement/balancer.ts";
import type {
  BalancerGroup,
  BalancerNode,
  ClusterState,
} from "../../cluster/placement/planned_cluster.ts";
import { placeNewGroups } from "../../cluster/placement/placement.ts";
import { nodeOfMember } from "../../cluster/peer/identity.ts";
import { Random } from "../sim/random.ts";

type Mutable<T> = { -readonly [K in keyof T]: T[K] };
export type ModelNode = Mutable<BalancerNode>;
export type ModelGroup = Mutable<BalancerGroup>;

/** How long it takes until the members of a group change, without the copy. */
const CHANGE_MS = 1000;
const COPY_BYTES_PER_MS = 50_000;

export interface ModelOptions {
  readonly seed: number;
  readonly stepMs?: number;
  readonly balancer?: Partial<BalancerOptions>;
}

export class ModelCluster {
  readonly random: Random;
  readonly nodes = new Map<string, ModelNode>();
  readonly groups = new Map<string, ModelGroup>();
  readonly totals = { places: 0, transfers: 0, copiedBytes: 0 };
  /** CPU time of each call of the balancer. */
  readonly callMs: number[] = [];
  timeMs = 0;
  /** Replicas that are being copied, with the time that the copy still takes. */
  readonly #copies = new Map<string, { host: string; restMs: number }>();
  readonly #stepMs: number;
  readonly #balancer: Balancer;

  constructor({ seed, stepMs = 1000, balancer = {} }: ModelOptions) {
    this.random = new Random(seed, "balance");
    this.#stepMs = stepMs;
    this.#balancer = new Balancer(balancer);
  }

  addNode(node: Pick<BalancerNode, "host"> & Partial<BalancerNode>): ModelNode {
    const added = {
      machine: node.host,
      zone: null,
      downSinceMs: null,
      isDraining: false,
      isDiskFull: false,
      ...node,
    };
    this.nodes.set(node.host, added);
    return added;
  }

  /** Adds a group, which is idle and empty unless `group` says otherwise. */
  addGroup(
    group: Pick<BalancerGroup, "id" | "hosts"> & Partial<BalancerGroup>,
  ): ModelGroup {
    const added = {
      voters: group.hosts,
      hasFormer: false,
      replicasWanted: 3,
      leader: group.hosts[0] ?? null,
      leaderLoad: 0,
      followerLoad: 0,
      bytes: 0,
      ...group,
    };
    this.groups.set(group.id, added);
    return added;
  }

  /** Adds groups with three replicas, placed like the shards of a new database. */
  addGroups(groups: number, propertiesOf: () => Partial<BalancerGroup>): void {
    for (const hosts of placeNewGroups(this.state, { groups, replicas: 3 })) {
      this.addGroup({
        id: `g${this.groups.size + 1}`,
        hosts,
        ...propertiesOf(),
      });
    }
  }

  /** Gives a node an empty disk, and so the host `HOST/7f3a`. */
  replaceDisk(host: string): ModelNode {
    const node = this.nodes.get(host);
    this.nodes.delete(host);
    return this.addNode({ ...node, host: `${host}/7f3a` });
  }

  get state(): ClusterState {
    const { timeMs, nodes, groups } = this;
    return { timeMs, nodes: [...nodes.values()], groups: [...groups.values()] };
  }

  stopNode(host: string): void {
    this.nodes.get(host)!.downSinceMs ??= this.timeMs;
  }

  startNode(host: string): void {
    this.nodes.get(host)!.downSinceMs = null;
  }

  /** Lets time pass, with one call of the balancer in each step. Returns the decisions. */
  run(ms: number): Decision[] {
    const all: Decision[] = [];
    for (const untilMs = this.timeMs + ms; this.timeMs < untilMs;) {
      all.push(...this.step());
    }
    return all;
  }

  /** Runs until there was no decision and no copy for `quietMs`; fails after `withinMs`. */
  settle(
    { quietMs = 120_000, withinMs = 7_200_000, onStep = () => {} } = {},
  ): number {
    const startMs = this.timeMs;
    let busyMs = startMs;
    while (this.timeMs - busyMs < quietMs) {
      assert(this.timeMs - startMs < withinMs, "the balancer never settles");
      if (this.step().length > 0 || this.copies > 0) busyMs = this.timeMs;
      onStep();
    }
    return busyMs - startMs;
  }

  /** The number of replicas that are being copied. */
  get copies(): number {
    return this.#copies.size;
  }

  step(): Decision[] {
    this.timeMs += this.#stepMs;
    this.#elect();
    this.#copy();
    const before = process.cpuUsage();
    const decisions = this.#balancer.decide(this.state);
    const { user, system } = process.cpuUsage(before);
    this.callMs.push((user + system) / 1000);
    const changed = new Set(decisions.map(({ group }) => group));
    assert(changed.size === decisions.length, "two changes of one group");
    for (const decision of decisions) this.#carryOut(decision);
    return decisions;
  }

  isUp(host: string): boolean {
    return this.nodes.get(host)?.downSinceMs === null;
  }

  #elect(): void {
    for (const group of this.groups.values()) {
      const { leader, voters } = group;
      if (leader !== null && this.isUp(leader)) continue;
      const up = voters.filter((host) => this.isUp(host));
      group.leader = up.length * 2 > voters.length
        ? this.random.pick(up)
        : null;
    }
  }

  #copy(): void {
    for (const [id, copy] of this.#copies) {
      const group = this.groups.get(id)!;
      if (!this.isUp(copy.host) || group.leader === null) continue;
      copy.restMs -= this.#stepMs;
      if (copy.restMs > 0) continue;
      this.#copies.delete(id);
      group.voters = group.hosts;
      group.hasFormer = false;
      if (!group.hosts.includes(group.leader)) group.leader = copy.host;
    }
  }

  #carryOut(decision: Decision): void {
    const group = this.groups.get(decision.group)!;
    if (decision.type === "transferLeadership") {
      const { target } = decision;
      assert(group.voters.includes(target) && this.isUp(target), "bad target");
      assert(group.voters === group.hosts, "transfer during a move");
      assert(group.leader !== target, "transfer to the leader");
      group.leader = target;
      this.totals.transfers++;
      return;
    }
    const { hosts } = decision;
    const added = hosts.filter((host) => !group.voters.includes(host));
    const removed = group.voters.filter((host) => !hosts.includes(host));
    assert(added.length <= 1 && removed.length <= 1, "two replicas at once");
    assert(new Set(hosts.map(nodeOfMember)).size === hosts.length, "same node");
    if (group.voters !== group.hosts) {
      const joining = this.#copies.get(group.id)!.host;
      assert(!hosts.includes(joining), "a move is changed without a reason");
      assert(
        group.hasFormer || added.length === 0,
        "an addition is redirected",
      );
    }
    this.totals.places++;
    this.#copies.delete(group.id);
    const [host] = added;
    group.hosts = hosts;
    group.hasFormer = host !== undefined && removed.length > 0;
    if (host === undefined) {
      group.voters = hosts;
      if (!hosts.includes(group.leader ?? "")) group.leader = hosts[0] ?? null;
      return;
    }
    const node = this.nodes.get(host);
    const isBack = removed.map(nodeOfMember).includes(nodeOfMember(host));
    assert(node?.downSinceMs === null, "a replica on a node that is down");
    assert(!node.isDraining || isBack, "a new replica on a draining node");
    const restMs = CHANGE_MS + group.bytes / COPY_BYTES_PER_MS;
    this.#copies.set(group.id, { host, restMs });
    this.totals.copiedBytes += group.bytes;
  }

  /** The load of each node, which a measurement would show. */
  loads(): Map<string, number> {
    return this.#sums(({ leader, leaderLoad, followerLoad }, host) =>
      host === leader ? leaderLoad : followerLoad
    );
  }

  replicas(): Map<string, number> {
    return this.#sums(() => 1);
  }

  leaders(): Map<string, number> {
    return this.#sums(({ leader }, host) => host === leader ? 1 : 0);
  }

  #sums(amount: (group: ModelGroup, host: string) => number) {
    const sums = new Map([...this.nodes.keys()].map((host) => [host, 0]));
    for (const group of this.groups.values()) {
      for (const host of group.hosts) {
        sums.set(host, (sums.get(host) ?? 0) + amount(group, host));
      }
    }
    return sums;
  }
}

/** How far the node with the most is above the mean: 0.15 is 15 %. */
export function spread(sums: Iterable<number>): number {
  const all = [...sums];
  const mean = all.reduce((sum, one) => sum + one, 0) / all.length;
  return mean === 0 ? 0 : Math.max(...all) / mean - 1;
}
