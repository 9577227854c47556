/**
 * Gives the balancer what it needs to know, and carries out what it decides.
 *
 * ```text
 *   every node            which of its replicas don't vote ──▶ every node (`cluster/placement/redundancy.ts`)
 *   every node            load of the groups that it leads ──▶ leader of `default`
 *   leader of `default`   all reports, catalogue ──▶ balancer ──▶ changes of the catalogue
 *   leader of a group     catalogue ──▶ changes of its members (`moves.ts`)
 * ```
 *
 * @module
 */

import { nodeOf } from "../base/config.ts";
import { parseHostPort } from "../base/host_port.ts";
import { isInvited, nodeOfMember } from "./peer/identity.ts";
import type { MemberId, Message } from "../replicate/message.ts";
import {
  DEFAULT,
  type GroupPlacement,
  type HostId,
} from "../store/catalogue.ts";
import { hostsAt } from "./placement/placement.ts";
import type { NodeHost } from "./host.ts";
import { Balancer, type Decision } from "./placement/balancer.ts";
import type { Group } from "./group/group.ts";
import type {
  BalancerGroup,
  ClusterState,
  NodeLocation,
} from "./placement/planned_cluster.ts";
import { futureMembersOf } from "../replicate/members.ts";

const REPORT_TICKS = 40;
/** How often a node looks for news about its replicas, which it reports at once. */
const NEWS_TICKS = 5;
const DECIDE_TICKS = REPORT_TICKS;
/** A report that is older than this doesn't count: the group has another leader, or none. */
const REPORT_TICKS_MAX = 3 * REPORT_TICKS;
/** Measured with small values: what a write costs the nodes of the leader and of each follower. */
const WRITE_COST = { leaderUs: 30, followerUs: 15 } as const;
/** What a read costs the node of the leader. */
const READ_US = 15;
/** The load of a group is averaged over about this many reports. */
const REPORTS_AVERAGED = 5;

/** What a node reports about a group that it leads. */
type GroupLoad = (Message & { type: "load" })["groups"][number];

/**
 * The load of a group, averaged over the last reports, and the sender and time of the newest
 * report.
 */
type Report = GroupLoad & { readonly host: HostId; readonly tick: number };

export class Balancing {
  readonly #host: NodeHost;
  /** The group `default`. */
  readonly #main: Group;
  #ticks = 0;
  /** Null while this node doesn't lead `default`. */
  #balancer: Balancer | null = null;
  /** The last report about each group. */
  readonly #reports = new Map<string, Report>();
  readonly #fullDisks = new Set<HostId>();
  /** Nodes that are down, and since when. */
  #downSinceMs = new Map<HostId, number>();
  /**
   * How much each replica had done at the time of the last report. A new replica of a group counts
   * from 0.
   */
  readonly #done = new WeakMap<Group, { writes: number; reads: number }>();

  constructor(host: NodeHost) {
    this.#host = host;
    this.#main = host.group;
  }

  /** Call on every tick. */
  tick(): void {
    this.#ticks++;
    const hasNewPeer = this.#host.redundancy.tick();
    // Followers also learn each other's clocks from the reports (`peer_clocks.ts`).
    if (hasNewPeer || this.#ticks % NEWS_TICKS === 0) {
      this.#report({ hasNewPeer });
    }
    if (this.#main.core.role !== "leader") {
      this.#balancer = null;
      this.#downSinceMs.clear();
      this.#reports.clear();
      return;
    }
    this.#noteDown();
    if (this.#ticks % DECIDE_TICKS !== 0) return;
    this.#decide();
    this.#placeOwnLeader();
  }

  /** `default` has a replica on every node, and no placement in the catalogue. */
  #placeOwnLeader(): void {
    const { store, member, leadership } = this.#main;
    const place = store.catalogue.database(DEFAULT)!.leaderPlace;
    const hosts = hostsAt(place, this.#locations);
    if (hosts.includes(member)) return;
    for (const target of hosts) leadership.prefer(target);
  }

  #report({ hasNewPeer }: { hasNewPeer: boolean }): void {
    const { redundancy, peers, writeRefusal } = this.#host;
    const { member: host, core } = this.#main;
    const own = redundancy.ownReport;
    const isNews = redundancy.receive(host, own);
    const isDue = this.#ticks % REPORT_TICKS === 0;
    if (!isDue && !isNews && !hasNewPeer) return;
    const { leader, term, configuration } = core;
    const loads = isDue ? this.#measure() : [];
    for (const to of futureMembersOf(configuration)) {
      if (!this.#host.addresses.isUp(to)) continue;
      const report = {
        type: "load",
        from: host,
        to,
        term,
        isDiskFull: writeRefusal !== null,
        epoch: own.epoch,
        notVoting: [...own.notVoting],
        groups: to === leader ? loads : [],
      } as const;
      if (to === host) this.receive(report);
      else peers.send(nodeOfMember(to), DEFAULT, report);
    }
  }

  /** Takes the report of a node. */
  receive(
    { from, groups, isDiskFull, epoch, notVoting }: Message & { type: "load" },
  ): void {
    const { group: main, redundancy } = this.#host;
    redundancy.receive(from, { epoch, notVoting: new Set(notVoting) });
    if (isDiskFull) this.#fullDisks.add(from);
    else this.#fullDisks.delete(from);
    for (const load of groups) {
      const { group, writes, reads } = load;
      if (main.store.catalogue.group(group) === null) continue;
      // A new leader has only a part of the first period.
      const before = this.#reports.get(group) ?? load;
      this.#reports.set(group, {
        ...load,
        host: from,
        tick: main.ticks,
        writes: before.writes + (writes - before.writes) / REPORTS_AVERAGED,
        reads: before.reads + (reads - before.reads) / REPORTS_AVERAGED,
      });
    }
  }

  #measure(): GroupLoad[] {
    const { replicas, settings: { tickMs } } = this.#host;
    const seconds = REPORT_TICKS * tickMs / 1000;
    const loads: GroupLoad[] = [];
    for (const { group, disk } of replicas.all) {
      const { id, commandsApplied: writes } = group;
      const now = { writes, reads: replicas.readsOf(group) };
      const before = this.#done.get(group) ?? now;
      this.#done.set(group, now);
      if (group.core.role !== "leader") continue;
      const { voters, votersOutgoing } = group.configuration;
      loads.push({
        group: id,
        writes: Math.round((now.writes - before.writes) / seconds),
        reads: Math.round((now.reads - before.reads) / seconds),
        bytes: disk.rows.usedBytes,
        voters: [...voters, ...votersOutgoing],
      });
    }
    return loads;
  }

  #noteDown(): void {
    const down = this.#locations.filter(({ host }) =>
      !this.#host.addresses.isUp(host)
    );
    this.#downSinceMs = new Map(
      down.map(({ host }) => [host, this.#downSince(host)]),
    );
  }

  #downSince(host: HostId): number {
    return this.#downSinceMs.get(host) ?? this.#main.logTimeMs;
  }

  /** All members of `default`, even if they are down. */
  get #locations(): NodeLocation[] {
    const { addresses, options: { config, identity } } = this.#host;
    const members = futureMembersOf(this.#main.configuration);
    return members.filter((host) => !isInvited(host)).map((host) => {
      const nodeId = nodeOfMember(host);
      // The list includes members whose address is unknown: the balancer drops the replicas of a
      // missing node.
      const address = nodeId === identity.nodeId
        ? nodeOf(config, nodeId).address
        : addresses.of(nodeId) ?? nodeId;
      const parsed = parseHostPort(address);
      const machine = typeof parsed === "string" ? address : parsed.host;
      return { host, machine, zone: addresses.zoneOf(nodeId) };
    });
  }

  /** The state of the cluster. Only the leader of `default` knows the loads. */
  get state(): ClusterState {
    const { logTimeMs: timeMs, store: { catalogue } } = this.#main;
    return {
      timeMs,
      nodes: this.#locations.map(({ host, ...place }) => ({
        host,
        ...place,
        downSinceMs: this.#host.addresses.isUp(host)
          ? null
          : this.#downSince(host),
        isDraining: catalogue.isDraining(nodeOfMember(host)),
        isDiskFull: this.#fullDisks.has(host),
      })),
      groups: catalogue.groups().map((group) => this.#groupAt(group)),
    };
  }

  /** The ids of the running nodes whose last report said that their disk is full. */
  get nodesWithFullDisk(): string[] {
    return this.#locations.map(({ host }) => host)
      .filter((host) =>
        this.#fullDisks.has(host) && this.#host.addresses.isUp(host)
      )
      .map(nodeOfMember);
  }

  #decide(): void {
    const { catalogue } = this.#main.store;
    for (const group of this.#reports.keys()) {
      if (catalogue.group(group) === null) this.#reports.delete(group);
    }
    const { state } = this;
    if (state.groups.length === 0) return;
    this.#balancer ??= new Balancer(this.#host.options.balancer);
    const groups = state.groups.map((group) => this.#afterTransfer(group));
    const decisions = this.#balancer.decide({ ...state, groups });
    const { epoch } = catalogue;
    for (const decision of decisions) {
      const { group } = decision;
      const hosts = hostsAfter(decision, catalogue.group(group)!);
      this.#host.defaultGroup.changeCatalogue({
        type: "placeGroup",
        group,
        hosts,
        epoch,
      });
    }
  }

  /**
   * The group with the leader that it will soon have. Transfers take seconds to be reported, and
   * the balancer would meanwhile correct the same imbalance again.
   */
  #afterTransfer(group: BalancerGroup): BalancerGroup {
    const { hosts: [first = ""], leader } = group;
    const willLead = leader !== null && this.#host.addresses.isUp(first) &&
      !this.#fullDisks.has(first);
    return willLead ? { ...group, leader: first } : group;
  }

  #groupAt(placement: GroupPlacement): BalancerGroup {
    const { id, database, replicas, former, incoming, vacated } = placement;
    const { catalogue } = this.#main.store;
    const report = this.#reports.get(id);
    const isCurrent = report !== undefined &&
      this.#main.ticks - report.tick <= REPORT_TICKS_MAX;
    const { writes, reads } = isCurrent ? report : { writes: 0, reads: 0 };
    const hosts = replicas.map(({ host }) => host);
    // A new replica gets the data before it votes, and its node may have died since. If the group
    // has no leader now, the report of its last leader is the best source.
    const voters = [...replicas, ...former].filter(({ id }) =>
      report?.voters.includes(id) ?? id !== incoming
    );
    return {
      id,
      hosts,
      voters: voters.map(({ host }) => host),
      hasFormer: former.length > 0,
      vacated,
      replicasWanted: catalogue.database(database)!.replicas,
      leaderPlace: catalogue.database(database)!.leaderPlace,
      leader: isCurrent ? report.host : null,
      leaderLoad: (writes * WRITE_COST.leaderUs + reads * READ_US) / 1e6,
      followerLoad: writes * WRITE_COST.followerUs / 1e6,
      bytes: report?.bytes ?? 0,
    };
  }
}

/** The first host is the one that should lead. */
function hostsAfter(
  decision: Decision,
  { replicas }: GroupPlacement,
): readonly MemberId[] {
  const before = replicas.map(({ host }) => host);
  if (decision.type === "transferLeadership") {
    const { target } = decision;
    return [target, ...before.filter((host) => host !== target)];
  }
  // The new host is the last one. The balancer expects it to lead if it replaces the leader.
  const { hosts, reason } = decision;
  const replacesLeader = reason === "leader" ||
    reason === "balance" && hosts[0] !== before[0];
  return replacesLeader ? [...hosts.slice(-1), ...hosts.slice(0, -1)] : hosts;
}
