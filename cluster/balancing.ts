/**
 * Runs the balancer (`placement/balancer.ts`), which decides which nodes have the replicas of each
 * group. This module tells it the state of the cluster, and writes its decisions into the
 * catalogue.
 *
 * ```text
 *   every node            reports its load to the leader of `default` (`load_reports.ts`)
 *   leader of `default`   reports and catalogue ──▶ balancer ──▶ changes of the catalogue
 *   leader of a group     catalogue ──▶ changes of the group's members
 *   (`cluster/replicas/moves.ts`)
 * ```
 *
 * Every node adds up how long the other members are down. Only the leader of `default` decides. A
 * node that stops leading forgets the reports about groups, and discards its balancer, advisor and
 * coordinator.
 *
 * @module
 */

import type { Settings } from "../base/config.ts";
import { parseHostPort } from "../base/network/host_port.ts";
import type { Logger } from "../base/monitoring/log.ts";
import { isInvited, nodeOfMember } from "./peer/identity.ts";
import type { CatalogueChange } from "../proto/generated/entry.ts";
import type { Configuration, MemberId } from "../replicate/message.ts";
import {
  type CatalogueReader,
  DEFAULT,
  type GroupPlacement,
  type HostId,
  isMoving,
} from "../store/catalogue/catalogue.ts";
import type { Contents } from "../store/key_index/key_census.ts";
import { Downtimes } from "./membership/downtimes.ts";
import { loadsOf, trafficOf } from "./placement/load.ts";
import { hostsAt } from "./placement/placement.ts";
import {
  type GroupLoad,
  type LoadReport,
  REPORT_TICKS,
} from "./load_reports.ts";
import {
  Balancer,
  BALANCER_DEFAULTS,
  type BalancerOptions,
  type Decision,
} from "./placement/balancer.ts";
import type {
  BalancerGroup,
  ClusterState,
  NodeLocation,
} from "./placement/planned_cluster.ts";
import {
  type SplitAdvice,
  SplitAdvisor,
  type SplitSettings,
} from "./placement/split_advice.ts";
import { futureMembersOf } from "../replicate/members.ts";
import { SplitCoordinator } from "./split/split_coordinator.ts";

/** How often the balancer decides. */
const DECIDE_TICKS = REPORT_TICKS;
/**
 * An older report about a group is ignored. Its sender has stopped reporting, so the group has
 * another leader by now, or none.
 */
const REPORT_TICKS_MAX = 3 * REPORT_TICKS;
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
  /** Null if this node knows no leader. */
  readonly leader: MemberId | null;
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
  /** Null if the node has no zone; undefined if its zone is unknown. */
  zoneOf(nodeId: string): string | null | undefined;
}

export interface BalancingOptions {
  readonly main: BalancingGroup;
  readonly addresses: NodePlaces;
  /** The `host:port` of this node. */
  readonly ownAddress: string;
  readonly settings: SplitSettings & Pick<Settings, "tickMs">;
  readonly logger: Pick<Logger, "info" | "warn">;
  /** Overrides the balancer's times, for tests. */
  readonly balancer?: Partial<BalancerOptions> | undefined;
}

export class Balancing {
  readonly #options: BalancingOptions;
  readonly #main: BalancingGroup;
  #ticks = 0;
  /** Null while this node doesn't lead `default`. */
  #balancer: Balancer | null = null;
  /** Null while this node doesn't lead `default`. */
  #splits: SplitCoordinator | null = null;
  /** Null while this node doesn't lead `default`. */
  #advisor: SplitAdvisor | null = null;
  /**
   * The log time up to which refused splits are in this node's log, or happened under an earlier
   * leader. Null while this node doesn't lead `default`.
   */
  #refusalsLoggedMs: number | null = null;
  /** The last report about each group, by the id of the group. */
  readonly #reports = new Map<string, Report>();
  /** By node: the tick of its last report, which also confirms the loads of its dormant groups. */
  readonly #heardTicks = new Map<HostId, number>();
  /** True if the load of any group has been reported since the last decision. */
  #hasNewLoads = false;
  /**
   * The epoch of the catalogue, which counts its changes, and the log time at the last decision.
   */
  #decided = { epoch: -1, timeMs: 0 };
  readonly #fullDisks = new Set<HostId>();
  /** The nodes without room for another replica, which include the nodes with full disks. */
  readonly #withoutHeadroom = new Set<HostId>();
  readonly #downtimes = new Downtimes();

  constructor(options: BalancingOptions) {
    this.#options = options;
    this.#main = options.main;
  }

  /**
   * Call on every tick.
   *
   * The leader of `default` then runs `split/split_coordinator.ts`. It does the following every
   * `DECIDE_TICKS`:
   *
   * 1. `#isDecisionDue` skips items 2 to 4 while nothing changes, but for at most `unevenMs`.
   * 2. `state` joins the members, the catalogue and the last report about each group.
   * 3. The balancer decides. Each decision is proposed once, as the group's new list of hosts. The
   *    first host should lead, so a transfer of leadership only reorders the list.
   * 4. `placement/split_advice.ts` may name a shard to split, and the leader begins that split.
   * 5. The leadership of `default` itself goes to the place that an operator has chosen, if any.
   */
  tick(): void {
    if (++this.#ticks % DECIDE_TICKS === 0) this.#noteDown();
    if (!this.#main.isLeader) {
      this.#balancer = null;
      this.#splits = null;
      this.#advisor = null;
      this.#refusalsLoggedMs = null;
      this.#reports.clear();
      this.#heardTicks.clear();
      return;
    }
    this.#splits ??= new SplitCoordinator(this.#main, {
      isUp: (host) => this.#options.addresses.isUp(host),
      bytesOf: (group) => this.#reports.get(group)?.bytes ?? 0,
    });
    this.#splits.tick();
    this.#refusalsLoggedMs ??= this.#main.logTimeMs;
    if (this.#ticks % DECIDE_TICKS !== 0) return;
    if (this.#isDecisionDue) {
      this.#logRefusedSplits(this.#refusalsLoggedMs);
      this.#decide();
    }
    this.#placeOwnLeader();
  }

  /**
   * A decision visits all groups. While they are all dormant, and all nodes run, only the passing
   * of time can change the result.
   */
  get #isDecisionDue(): boolean {
    const { catalogue, logTimeMs } = this.#main;
    const { unevenMs } = { ...BALANCER_DEFAULTS, ...this.#options.balancer };
    return this.#hasNewLoads || this.#downtimes.hasAny ||
      catalogue.epoch !== this.#decided.epoch ||
      logTimeMs - this.#decided.timeMs >= unevenMs;
  }

  /**
   * Hands the leadership of `default` to another node, if the operator wants its leader elsewhere.
   * The balancer does that for the other groups. It doesn't manage `default`, which has a replica
   * on every node.
   */
  #placeOwnLeader(): void {
    const { catalogue, member } = this.#main;
    const place = catalogue.database(DEFAULT)!.leaderPlace;
    const hosts = hostsAt(place, this.#locations);
    if (hosts.includes(member)) return;
    for (const target of hosts) this.#main.preferLeader(target);
  }

  /** Takes the report of a node. */
  receive(
    { from, groups, isDiskFull, lacksHeadroom, isComplete }: LoadReport,
  ): void {
    const main = this.#main;
    this.#heardTicks.set(from, main.ticks);
    if (isComplete) this.#forgetDormancy(from);
    if (isDiskFull) this.#fullDisks.add(from);
    else this.#fullDisks.delete(from);
    if (lacksHeadroom) this.#withoutHeadroom.add(from);
    else this.#withoutHeadroom.delete(from);
    for (const load of groups) {
      const { group } = load;
      if (main.catalogue.group(group) === null) continue;
      this.#hasNewLoads = true;
      // A new leader has only a part of the first period. The average of a dormant group would
      // never fall, because no further reports follow.
      const before = load.isDormant ? load : this.#reports.get(group) ?? load;
      // A report names no hot shard key (the shard key with the most requests) once the load has
      // fallen, while the average may still be high. Without the earlier key, a useless split would
      // seem due.
      const { hotShardKey, hotPercent } = load.hotPercent ? load : before;
      this.#reports.set(group, {
        ...load,
        hotShardKey,
        hotPercent,
        host: from,
        tick: main.ticks,
        ...trafficOf((kind) =>
          before[kind] + (load[kind] - before[kind]) / REPORTS_AVERAGED
        ),
      });
    }
  }

  /**
   * Called for a complete report, which includes all dormant groups that the node leads. From now
   * on, the node's earlier loads of dormant groups can expire, so a group that the report lacks
   * doesn't keep this node as its leader for ever.
   */
  #forgetDormancy(host: HostId): void {
    for (const [group, report] of this.#reports) {
      if (report.host === host && report.isDormant) {
        this.#reports.set(group, {
          ...report,
          isDormant: false,
          tick: this.#main.ticks,
        });
      }
    }
  }

  /**
   * A report about a group is _current_ for `REPORT_TICKS_MAX`. Most reports leave out a dormant
   * group (`replicas/dormancy.ts`), so any report of the same node renews that time. Without a
   * current report, the balancer sees a group without a leader and without load. The size and the
   * voters of a group come from its last report, however old.
   */
  #isCurrent({ host, tick, isDormant }: Report): boolean {
    const confirmedTick = isDormant ? this.#heardTicks.get(host)! : tick;
    return this.#main.ticks - confirmedTick <= REPORT_TICKS_MAX;
  }

  /**
   * Adds to the downtimes of the members that are down. Every node does so, or the downtimes would
   * begin anew with each election. Time without a leader doesn't count, because this node may then
   * be cut off, and would take running members for dead.
   */
  #noteDown(): void {
    const { addresses, settings } = this.#options;
    const { appliedConfiguration, leader } = this.#main;
    const down = futureMembersOf(appliedConfiguration)
      .filter((host) => !isInvited(host) && !addresses.isUp(host));
    const witnessedMs = leader === null ? 0 : DECIDE_TICKS * settings.tickMs;
    this.#downtimes.note(down, witnessedMs);
  }

  /**
   * The machine and the zone of every member of `default`, including the members that are down. It
   * leaves out the _invited_ members: nodes that an operator has added, but that haven't joined.
   */
  get #locations(): NodeLocation[] {
    const { addresses, ownAddress } = this.#options;
    const members = futureMembersOf(this.#main.appliedConfiguration);
    return members.filter((host) => !isInvited(host)).map((host) => {
      const nodeId = nodeOfMember(host);
      // A member whose address is unknown must be listed, too, so its id is used as the address.
      // If the member were missing, the balancer would take it for removed, and drop its replicas.
      const address = nodeId === nodeOfMember(this.#main.member)
        ? ownAddress
        : addresses.of(nodeId) ?? nodeId;
      const parsed = parseHostPort(address);
      const machine = typeof parsed === "string" ? address : parsed.host;
      return { host, machine, zone: addresses.zoneOf(nodeId) ?? null };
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
          : timeMs - this.#downtimes.of(host),
        isDraining: catalogue.isDraining(nodeOfMember(host)),
        isDiskFull: this.#withoutHeadroom.has(host),
      })),
      groups: catalogue.groups().map((group) => this.#groupAt(group)),
    };
  }

  /** What a group holds, by its leader's last report. Only the leader of `default` gets reports. */
  contentsOf(group: string): Contents {
    const report = this.#reports.get(group);
    if (report === undefined) return { keys: 0, messages: 0, countedWidth: 0 };
    const { keys, messages, indexes, countedWidth } = report;
    return { keys, messages, indexes, countedWidth };
  }

  /** What a quota of keys counts in a group, by its leader's last report; 0 without a report. */
  quotaKeysOf(group: string): number {
    return this.#reports.get(group)?.quotaKeys ?? 0;
  }

  /** The history of a group, by its leader's last report; undefined without a report. */
  historyOf(group: string): GroupLoad["history"] {
    return this.#reports.get(group)?.history;
  }

  /** Whether a shard should be split. Only the leader of `default` knows that. */
  splitAdviceOn(group: string): SplitAdvice | null {
    return this.#advisor?.adviceOn(group) ?? null;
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
    const { catalogue, logTimeMs } = this.#main;
    this.#hasNewLoads = false;
    this.#decided = { epoch: catalogue.epoch, timeMs: logTimeMs };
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
    this.#adviseSplits(state, new Set(decisions.map(({ group }) => group)));
  }

  /**
   * Updates the advice about splits, and begins an automatic split if one is due. `placed` has the
   * groups that the balancer has just begun to move, which the catalogue doesn't show yet.
   */
  #adviseSplits(
    { timeMs, groups }: ClusterState,
    placed: ReadonlySet<string>,
  ): void {
    const { catalogue } = this.#main;
    const groupsById = new Map(groups.map((group) => [group.id, group]));
    this.#advisor ??= new SplitAdvisor(this.#options.settings);
    const split = this.#advisor.decide(catalogue.databases(), {
      timeMs,
      usageOf: (id) => {
        const { leader, leaderLoad: load, bytes } = groupsById.get(id)!;
        const canSplit = leader !== null && !placed.has(id) &&
          !isMoving(catalogue.group(id)!);
        return { ...this.#reports.get(id), load, bytes, canSplit };
      },
    });
    if (split === null) return;
    const { name, cut, shard, reason } = split;
    this.#options.logger.info(
      `beginning an automatic split, because the shard is too ${reason}`,
      { database: name, shard },
    );
    this.#main.changeCatalogue({ type: "beginSplit", name, cut });
  }

  /**
   * Logs the splits that were refused after this log time. Nobody waits for the result of an
   * automatic split, and `dkv status` shows the reason only for an hour.
   */
  #logRefusedSplits(sinceMs: number): void {
    let newestMs = sinceMs;
    for (const database of this.#main.catalogue.databases()) {
      const { name, splitError, splitErrorTimeMs = 0 } = database;
      if (splitError === undefined || splitErrorTimeMs <= sinceMs) continue;
      newestMs = Math.max(newestMs, splitErrorTimeMs);
      this.#options.logger.warn(`a split was refused: ${splitError.message}`, {
        database: name,
        code: splitError.code,
      });
    }
    this.#refusalsLoggedMs = newestMs;
  }

  /**
   * Returns the group as it will be once its leadership has gone to its first host, as the
   * catalogue demands. It takes seconds until a report shows a transfer. If the balancer saw the
   * old leader meanwhile, it would correct the same imbalance a second time.
   */
  #afterTransfer(group: BalancerGroup): BalancerGroup {
    const { hosts: [first = ""], leader } = group;
    const willLead = leader !== null && this.#options.addresses.isUp(first) &&
      !this.#fullDisks.has(first);
    return willLead ? { ...group, leader: first } : group;
  }

  /** Describes a group to the balancer. Its loads are in CPU seconds per second. */
  #groupAt(placement: GroupPlacement): BalancerGroup {
    const { id, database, replicas, former, incoming, vacated } = placement;
    const { catalogue } = this.#main;
    const report = this.#reports.get(id);
    const isCurrent = report !== undefined &&
      this.#isCurrent(report);
    const hosts = replicas.map(({ host }) => host);
    // Not every replica in the catalogue votes: a new replica first copies the data, and its node
    // may die before that. So the voters come from the last report of a leader, however old it is.
    // Without any report, all replicas count but the incoming replica.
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
      ...loadsOf(isCurrent ? report : trafficOf(() => 0)),
      bytes: report?.bytes ?? 0,
    };
  }
}

/** The hosts that a group should have after a decision. The first host should lead. */
function hostsAfter(
  decision: Decision,
  { replicas }: GroupPlacement,
): readonly MemberId[] {
  const before = replicas.map(({ host }) => host);
  if (decision.type === "transferLeadership") {
    const { target } = decision;
    return [target, ...before.filter((host) => host !== target)];
  }
  // The balancer lists a new host last. But if the new host replaces the leader, the balancer
  // expects it to lead, so it goes first. The same holds with the reason "leader", which moves a
  // replica to the place where an operator wants the leader.
  const { hosts, reason } = decision;
  const replacesLeader = reason === "leader" ||
    (reason === "balance" && hosts[0] !== before[0]);
  return replacesLeader ? [...hosts.slice(-1), ...hosts.slice(0, -1)] : hosts;
}
