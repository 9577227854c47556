/**
 * Gives the balancer what it needs to know, and carries out what it decides.
 *
 * ```text
 *   every node            load of its groups ──▶ leader of `default` (`load_reports.ts`)
 *   leader of `default`   all reports, catalogue ──▶ balancer ──▶ changes of the catalogue
 *   leader of a group     catalogue ──▶ changes of its members (`moves.ts`)
 * ```
 *
 * @module
 */

import { parseHostPort } from "../base/host_port.ts";
import { isInvited, nodeOfMember } from "./peer/identity.ts";
import type { CatalogueChange } from "../proto/generated/entry.ts";
import type { Configuration, MemberId } from "../replicate/message.ts";
import {
  type CatalogueReader,
  DEFAULT,
  type GroupPlacement,
  type HostId,
} from "../store/catalogue.ts";
import { hostsAt } from "./placement/placement.ts";
import {
  type GroupLoad,
  type LoadReport,
  REPORT_TICKS,
} from "./load_reports.ts";
import {
  Balancer,
  type BalancerOptions,
  type Decision,
} from "./placement/balancer.ts";
import type {
  BalancerGroup,
  ClusterState,
  NodeLocation,
} from "./placement/planned_cluster.ts";
import { futureMembersOf } from "../replicate/members.ts";

/** How often the balancer decides. */
const DECIDE_TICKS = REPORT_TICKS;
/** A report that is older than this doesn't count: the group has another leader, or none. */
const REPORT_TICKS_MAX = 3 * REPORT_TICKS;
/** Measured with small values: what a write costs the nodes of the leader and of each follower. */
const WRITE_COST = { leaderUs: 30, followerUs: 15 } as const;
/** What a read costs the node of the leader. */
const READ_US = 15;
/** The load of a group is averaged over about this many reports. */
const REPORTS_AVERAGED = 5;

/**
 * The load of a group, averaged over the last reports, and the sender and time of the newest
 * report.
 */
type Report = GroupLoad & { readonly host: HostId; readonly tick: number };

/** The group `default`, whose leader runs the balancer. */
export interface BalancingGroup {
  /** This node's member id. */
  readonly member: MemberId;
  readonly isLeader: boolean;
  readonly ticks: number;
  readonly logTimeMs: number;
  readonly appliedConfiguration: Configuration;
  readonly catalogue: CatalogueReader;
  /** Proposes a change once. It may fail. */
  changeCatalogue(change: CatalogueChange): void;
  /** Hands the leadership of `default` to another member, if that member can take it now. */
  preferLeader(target: MemberId): void;
}

/** Where the nodes are, and which of them are running. */
export interface NodePlaces {
  isUp(host: HostId): boolean;
  /** The `host:port` of another node; undefined if it is unknown. */
  of(nodeId: string): string | undefined;
  zoneOf(nodeId: string): string | null;
}

export interface BalancingOptions {
  readonly main: BalancingGroup;
  readonly addresses: NodePlaces;
  /** The `host:port` of this node. */
  readonly ownAddress: string;
  /** Overrides the balancer's times, for tests. */
  readonly balancer?: Partial<BalancerOptions> | undefined;
}

export class Balancing {
  readonly #options: BalancingOptions;
  readonly #main: BalancingGroup;
  #ticks = 0;
  /** Null while this node doesn't lead `default`. */
  #balancer: Balancer | null = null;
  /** The last report about each group. */
  readonly #reports = new Map<string, Report>();
  readonly #fullDisks = new Set<HostId>();
  /** Nodes that are down, and since when. */
  #downSinceMs = new Map<HostId, number>();

  constructor(options: BalancingOptions) {
    this.#options = options;
    this.#main = options.main;
  }

  /** Call on every tick. */
  tick(): void {
    this.#ticks++;
    if (!this.#main.isLeader) {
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
    const { catalogue, member } = this.#main;
    const place = catalogue.database(DEFAULT)!.leaderPlace;
    const hosts = hostsAt(place, this.#locations);
    if (hosts.includes(member)) return;
    for (const target of hosts) this.#main.preferLeader(target);
  }

  /** Takes the report of a node. */
  receive({ from, groups, isDiskFull }: LoadReport): void {
    const main = this.#main;
    if (isDiskFull) this.#fullDisks.add(from);
    else this.#fullDisks.delete(from);
    for (const load of groups) {
      const { group, writes, reads } = load;
      if (main.catalogue.group(group) === null) continue;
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

  #noteDown(): void {
    const down = this.#locations.filter(({ host }) =>
      !this.#options.addresses.isUp(host)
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
    const { addresses, ownAddress } = this.#options;
    const members = futureMembersOf(this.#main.appliedConfiguration);
    return members.filter((host) => !isInvited(host)).map((host) => {
      const nodeId = nodeOfMember(host);
      // The list includes members whose address is unknown: the balancer drops the replicas of a
      // missing node.
      const address = nodeId === nodeOfMember(this.#main.member)
        ? ownAddress
        : addresses.of(nodeId) ?? nodeId;
      const parsed = parseHostPort(address);
      const machine = typeof parsed === "string" ? address : parsed.host;
      return { host, machine, zone: addresses.zoneOf(nodeId) };
    });
  }

  /** The state of the cluster. Only the leader of `default` knows the loads. */
  get state(): ClusterState {
    const { logTimeMs: timeMs, catalogue } = this.#main;
    return {
      timeMs,
      nodes: this.#locations.map(({ host, ...place }) => ({
        host,
        ...place,
        downSinceMs: this.#options.addresses.isUp(host)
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
        this.#fullDisks.has(host) && this.#options.addresses.isUp(host)
      )
      .map(nodeOfMember);
  }

  #decide(): void {
    const { catalogue } = this.#main;
    for (const group of this.#reports.keys()) {
      if (catalogue.group(group) === null) this.#reports.delete(group);
    }
    const { state } = this;
    if (state.groups.length === 0) return;
    this.#balancer ??= new Balancer(this.#options.balancer);
    const groups = state.groups.map((group) => this.#afterTransfer(group));
    const decisions = this.#balancer.decide({ ...state, groups });
    const { epoch } = catalogue;
    for (const decision of decisions) {
      const { group } = decision;
      const hosts = hostsAfter(decision, catalogue.group(group)!);
      this.#main.changeCatalogue({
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
    const willLead = leader !== null && this.#options.addresses.isUp(first) &&
      !this.#fullDisks.has(first);
    return willLead ? { ...group, leader: first } : group;
  }

  #groupAt(placement: GroupPlacement): BalancerGroup {
    const { id, database, replicas, former, incoming, vacated } = placement;
    const { catalogue } = this.#main;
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
