/**
 * Counts the replicas that each group can rely on, and answers four questions with the result:
 *
 * - How many more nodes may fail, and be replaced, before some group loses its majority?
 * - Which group would lose its majority with a whole zone (`zone_loss.ts`)?
 * - May a member of `default` be removed or replaced? Its data directory is never accepted again.
 * - Does a node that has just started still wait for replicas?
 *
 * A replica counts if it votes, is verified and needs no copy, and if its node has room and has
 * answered within an election timeout. Each node reports its own votes and its room, and the
 * leaders report the rest (`follower_reports.ts`). Every node reports to every other node, so all
 * nodes can answer, even right after an election. A node's report names the epoch (the version) of
 * the catalogue that it is based on, so it says nothing about replicas that were placed later. It
 * is discarded when the connection ends, because the node may have restarted.
 *
 * No flag forces the removal of a member that a group needs, because an empty directory may only be
 * a wrong `--data`. An operator deletes the lost database instead.
 *
 * The status, the console, `dkv_failures_tolerated` and the refusals of `dkv member` all use this
 * count, and notice a change within about a second.
 *
 * @module
 */

import type { ZoneLoss } from "../../proto/generated/kvstore.ts";
import type { FollowerReport } from "../../proto/generated/peer.ts";
import type { Configuration } from "../../replicate/message.ts";
import { isInvited, isRejoined, nodeOfMember } from "../peer/identity.ts";
import { futureMembersOf, membersOf } from "../../replicate/members.ts";
import {
  type CatalogueReader,
  DEFAULT,
  epochOf,
  type GroupId,
  type GroupPlacement,
  type HostId,
  isMoving,
} from "../../store/catalogue/catalogue.ts";
import type { PlacedReplica } from "../../proto/generated/entry.ts";
import {
  followerReportOf,
  FollowerReports,
  type ReportingCore,
} from "./follower_reports.ts";
import { spareOf } from "./majority.ts";
import { groupsStoppedByZone, type VotingGroup } from "./zone_loss.ts";

/**
 * A group counts as new for one to two periods of this many ticks. Its nodes need some time to
 * create their replicas, and it is normal that these replicas don't vote meanwhile.
 */
const NEW_GROUP_TICKS = 100;

/**
 * Why a replica doesn't count. Each value completes the sentence "node2 is …". A node is
 * "unreachable" if it isn't connected, or runs with another data directory. It is "silent" if it is
 * connected, but hasn't answered the leader of `default` within an election timeout. A replica is
 * "not confirmed yet" while the report of its node or of its leader is missing.
 */
export type Shortfall =
  | "unreachable"
  | "not voting"
  | "catching up"
  | "silent"
  | "full"
  | "verifying files"
  | "not confirmed yet";

/** A replica with these shortfalls may be healthy, so the node raises no alarm for it. */
const UNKNOWN: readonly Shortfall[] = [
  "verifying files",
  "not confirmed yet",
];
/** With these shortfalls, a replica is still connected and has the data, so it needs no repair. */
const INTACT: readonly Shortfall[] = [...UNKNOWN, "silent", "full"];

/** Why members must not be removed. */
interface Refusal {
  readonly reason: string;
  /** True if a later attempt may succeed by itself. */
  readonly isBusy: boolean;
}

/** What a node says about its own replicas. */
export interface ReplicaReport {
  /** The epoch of the node's catalogue. */
  readonly epoch: number;
  /** Groups whose replica is opening, damaged, still copying the data, or has wrong data. */
  readonly notVoting: ReadonlySet<GroupId>;
  /** Groups whose replica runs, but may still turn out to be damaged. */
  readonly verifying: ReadonlySet<GroupId>;
  /** True if the node refuses writes for lack of disk space or memory. */
  readonly isFull: boolean;
  /** True if the node's disk has no room for a copy of its largest replica. */
  readonly lacksCopyRoom?: boolean | undefined;
  /** One report for each group that the node leads. */
  readonly followers: readonly FollowerReport[];
}

/** The database or shard that can lose the fewest nodes. */
export interface WeakestGroup {
  /** Such as `orders` or `events#12`. */
  readonly name: string;
  /** How many nodes it can lose before it refuses writes; negative if it already does. */
  readonly spareReplicas: number;
}

/** The available replicas of one group. */
export interface GroupHealth {
  /** The nodes whose replica is down, lost, damaged, still opening or far behind. */
  readonly unavailable: readonly string[];
  readonly lacksMajority: boolean;
}

export interface RedundancyOptions {
  /** This node's member id in `default`. */
  readonly host: HostId;
  /** Returns the members of `default`: the same object for as long as they don't change. */
  readonly configuration: () => Configuration;
  /** Returns the catalogue, as far as this node has applied it. */
  readonly catalogue: () => CatalogueReader;
  /** True if the node runs with the data directory of this host, and is connected. */
  readonly isUp: (host: HostId) => boolean;
  /** The zone of a node; null if it has none, or if this node doesn't know it. */
  readonly zoneOf: (nodeId: string) => string | null;
  /** Whether this node's replica of a group votes, and has the right data. */
  readonly votesIn: (group: GroupId) => boolean;
  /** Whether this node's replica of a group runs before its file has been verified. */
  readonly isVerifying: (group: GroupId) => boolean;
  /** The Raft core of this node's replica of a group; undefined unless the replica runs. */
  readonly coreOf: (group: GroupId) => ReportingCore | undefined;
  /** Whether this node refuses writes for lack of disk space or memory. */
  readonly isFull: () => boolean;
  /** Whether this node's disk has no room for a copy of its largest replica. */
  readonly lacksCopyRoom: () => boolean;
}

/** The results that need a visit to all groups. Optional fields are computed on demand. */
interface CachedResults {
  readonly epoch: number;
  readonly configuration: Configuration;
  readonly weakest: WeakestGroup | null;
  isReplicated?: boolean;
  /** `zones` lists the hosts and their zones, from which `losses` was computed. */
  zoneLosses?: { readonly zones: string; readonly losses: readonly ZoneLoss[] };
}

/**
 * A replica that doesn't count has a _shortfall_, and `#shortfall` picks the worst. A group's
 * _spare_ replicas are the replicas that count, minus a majority. The answers differ in which
 * shortfalls they overlook (`despite`): permission to stop a node must be cautious, but an alarm
 * must not be false.
 *
 * | Answer                                | Overlooks                                            |
 * | ------------------------------------- | ---------------------------------------------------- |
 * | `mayStop`, `mayLeave`, `isReplicated` | nothing                                              |
 * | `refusalToRemove`                     | nothing, except "not voting" in `default`            |
 * | `failuresTolerated`, `weakest`        | `UNKNOWN`, but only to raise a negative count to 0   |
 * | `zoneLosses`                          | nothing, but marks what rests on missing reports     |
 * | `withoutMajority`, `healthOf`         | `INTACT`                                             |
 *
 * In a new group (`#isNew`), the answers that overlook `UNKNOWN` or `INTACT` overlook every
 * shortfall but "unreachable".
 */
export class Redundancy {
  readonly #options: RedundancyOptions;
  /** The running members of `default`, each with its last report; null until the first one. */
  readonly #running = new Map<HostId, ReplicaReport | null>();
  readonly #followers = new FollowerReports();
  /** True if the first report of a node has arrived since the last tick. */
  #hasFirstReport = false;
  /**
   * The groups in which {@linkcode awaitedGroups} has seen a replica of this node that didn't vote.
   * If such a replica is then dropped, the node keeps waiting for its replacement.
   */
  readonly #awaited = new Set<GroupId>();
  /** Kept until the catalogue, the members, a connection or a report changes. */
  #cached: CachedResults | null = null;
  #ticks = 0;
  /**
   * The epochs of the catalogue at the start of the previous and of the current period of
   * `NEW_GROUP_TICKS`; null before the first tick.
   */
  #epochs: { readonly previous: number; readonly current: number } | null =
    null;

  constructor(options: RedundancyOptions) {
    this.#options = options;
  }

  /**
   * Updates which nodes are connected and answer; call it on every tick. Returns true if the other
   * nodes should get this node's report at once.
   */
  tick(): boolean {
    const { isUp, coreOf } = this.#options;
    const gone = [...this.#running.keys()].filter((host) => !isUp(host));
    const connected = this.#hosts.filter((host) =>
      !this.#running.has(host) && isUp(host)
    );
    for (const host of gone) this.#running.delete(host);
    for (const host of connected) this.#running.set(host, null);
    const answers = followerReportOf(DEFAULT, coreOf(DEFAULT));
    const isNews = answers !== null && this.#followers.receive([answers]);
    if (isNews || gone.length + connected.length > 0) this.#cached = null;
    if (this.#ticks++ % NEW_GROUP_TICKS === 0) this.#beginPeriod();
    // Another node ignores this node's reports until its own connection to this node is open. Its
    // first report shows that the connection is open, so this node then reports again.
    const hasNewPeer = connected.length > 0 || this.#hasFirstReport;
    this.#hasFirstReport = false;
    return hasNewPeer || isNews;
  }

  #beginPeriod(): void {
    const { epoch } = this.#catalogue;
    const previous = this.#epochs?.current ?? epoch;
    if (previous !== this.#epochs?.previous) this.#cached = null;
    this.#epochs = { previous, current: epoch };
    if (previous === epoch) return;
    this.#followers.retain((id) =>
      id === DEFAULT || this.#catalogue.group(id) !== null
    );
  }

  /** True if all replicas of a group were placed so recently that they may not exist yet. */
  #isNew({ replicas, former }: GroupPlacement): boolean {
    const oldEpoch = this.#epochs?.previous ?? Infinity;
    return former.length === 0 &&
      replicas.every((replica) => epochOf(replica) > oldEpoch);
  }

  /**
   * Takes the report of any node, including this node. Returns true if it differs from the previous
   * report.
   */
  receive(from: HostId, report: ReplicaReport): boolean {
    if (!this.#options.isUp(from)) return false;
    const last = this.#running.get(from);
    const hasFollowerNews = this.#followers.receive(report.followers);
    const isSame = last?.epoch === report.epoch &&
      last.isFull === report.isFull &&
      last.lacksCopyRoom === report.lacksCopyRoom &&
      last.notVoting.symmetricDifference(report.notVoting).size === 0 &&
      last.verifying.symmetricDifference(report.verifying).size === 0;
    if (isSame && !hasFollowerNews) return false;
    if (!last) this.#hasFirstReport = true;
    this.#running.set(from, report);
    this.#cached = null;
    return true;
  }

  get ownReport(): ReplicaReport {
    const placed = this.#catalogue.groupsOf(this.#options.host);
    return this.reportOn([DEFAULT, ...placed.map(({ id }) => id)]);
  }

  /**
   * Like {@linkcode ownReport}, but visits only the groups in `ids`. Leave out only replicas that
   * vote and have nothing new to report.
   */
  reportOn(ids: readonly GroupId[]): ReplicaReport {
    const { votesIn, isVerifying, coreOf, isFull } = this.#options;
    return {
      epoch: this.#catalogue.epoch,
      notVoting: new Set(ids.filter((id) => !votesIn(id))),
      verifying: new Set(ids.filter(isVerifying)),
      isFull: isFull(),
      lacksCopyRoom: this.#options.lacksCopyRoom(),
      followers: ids.flatMap((id) => followerReportOf(id, coreOf(id)) ?? []),
    };
  }

  /** The weakest group other than `default`; null if there are no others. */
  get weakest(): WeakestGroup | null {
    return this.#results.weakest;
  }

  get #results(): CachedResults {
    const { epoch } = this.#catalogue;
    const configuration = this.#options.configuration();
    if (
      this.#cached?.epoch !== epoch ||
      this.#cached.configuration !== configuration
    ) {
      this.#cached = { epoch, configuration, weakest: this.#findWeakest() };
    }
    return this.#cached;
  }

  #findWeakest(): WeakestGroup | null {
    let weakest: GroupId | null = null;
    let spareReplicas = Infinity;
    for (const group of this.#catalogue.groups()) {
      // If a group only seems to lack its majority because reports are still missing, count it as
      // having no spare replica. That keeps operators from stopping a node, without raising a false
      // alarm.
      const known = this.#spare(group);
      const spare = known >= 0
        ? known
        : Math.min(0, this.#spareAtBest(group, UNKNOWN));
      if (spare < spareReplicas) [weakest, spareReplicas] = [group.id, spare];
    }
    if (weakest === null) return null;
    return { name: this.nameOf(weakest), spareReplicas };
  }

  /** The name of a database or shard whose majority is down or lacks the data; null if none. */
  get withoutMajority(): string | null {
    if ((this.weakest?.spareReplicas ?? 0) >= 0) return null;
    const lost = this.#catalogue.groups()
      .find((group) => this.#spareAtBest(group, INTACT) < 0);
    return lost === undefined ? null : this.nameOf(lost.id);
  }

  /**
   * True if an operator who wants to stop a node gains nothing by waiting: every group can either
   * lose a node, or already has all the replicas that its settings and the number of nodes allow.
   */
  get isReplicated(): boolean {
    if ((this.weakest?.spareReplicas ?? 1) > 0) return true;
    return this.#results.isReplicated ??= this.#catalogue.groups()
      .every((group) => this.#spare(group) > 0 || this.#isComplete(group));
  }

  /**
   * True if a group can't lose a node only because it has fewer than three replicas, and it won't
   * get more: all its replicas vote, and its settings or the number of nodes allow no others.
   */
  #isComplete(group: GroupPlacement): boolean {
    // An invited node has been added by an operator, but hasn't joined yet.
    const nodes = this.#hosts.filter((host) => !isInvited(host));
    const wanted = this.#catalogue.database(group.database)!.replicas;
    // With one or two replicas, a majority is all of them.
    const count = group.replicas.length;
    return count < 3 && count >= Math.min(wanted, nodes.length) &&
      !isMoving(group) && this.#spare(group) === 0;
  }

  /**
   * Which replicas of a group are unavailable, and whether the rest are a majority. A replica
   * counts as available until a report or a lost connection shows otherwise.
   */
  healthOf(group: GroupPlacement): GroupHealth {
    const isNew = this.#isNew(group);
    const unavailable = [...group.replicas, ...group.former].filter(
      (replica) => {
        const { host } = replica;
        // It is normal that the replicas of a new group don't vote yet. During a move, the same
        // goes for the new replica, and the old replica may no longer vote. So all these replicas
        // only count as unavailable if their node is down.
        const mayNotVote = isNew || isIncoming(replica, group) ||
          group.former.includes(replica);
        return mayNotVote
          ? !this.#options.isUp(host)
          : !counts(this.#shortfallIn(group, replica), INTACT);
      },
    ).map(({ host }) => nodeOfMember(host));
    return {
      unavailable: [...new Set(unavailable)],
      lacksMajority: unavailable.length > 0 &&
        this.#spareAtBest(group, INTACT) < 0,
    };
  }

  /**
   * The running nodes that couldn't copy their largest replica to a new disk. Their replicas still
   * count for readiness and for the removal of a member, since a larger disk may need either.
   */
  get nodesWithoutCopyRoom(): string[] {
    const { host: own, lacksCopyRoom } = this.#options;
    return this.#hosts.filter((host) =>
      host === own ? lacksCopyRoom() : this.#running.get(host)?.lacksCopyRoom
    ).map(nodeOfMember);
  }

  /**
   * How many nodes may fail before any group refuses writes; negative if one already does. It is at
   * most 0 while a failed node couldn't be replaced for lack of room.
   */
  get failuresTolerated(): number {
    const sets = this.#defaultVoterSets;
    const spare = (despite: readonly Shortfall[]) =>
      spareOf(sets, (host) => counts(this.shortfallOf(host), despite));
    return Math.min(
      // As in the other groups, missing reports alone don't make the result negative.
      Math.max(spare([]), Math.min(0, spare(UNKNOWN))),
      this.weakest?.spareReplicas ?? Infinity,
      this.nodesWithoutCopyRoom.length > 0 ? 0 : Infinity,
    );
  }

  /** The zone of each member that has joined, if the zone is known. */
  get zones(): Map<HostId, string> {
    const { configuration, zoneOf } = this.#options;
    const zones = new Map<HostId, string>();
    for (const host of membersOf(configuration())) {
      const zone = isInvited(host) ? null : zoneOf(nodeOfMember(host));
      if (zone !== null) zones.set(host, zone);
    }
    return zones;
  }

  /** What the loss of each zone would stop; empty if no node has a zone. */
  get zoneLosses(): readonly ZoneLoss[] {
    const { zones } = this;
    if (zones.size === 0) return [];
    const results = this.#results;
    const key = [...zones].join();
    if (results.zoneLosses?.zones !== key) {
      const losses = this.#findZoneLosses(zones);
      results.zoneLosses = { zones: key, losses };
    }
    return results.zoneLosses.losses;
  }

  #findZoneLosses(zones: ReadonlyMap<HostId, string>): ZoneLoss[] {
    const stoppedDespite = (...despite: Shortfall[]) =>
      groupsStoppedByZone(this.#votingGroups(despite), zones);
    const atBest = stoppedDespite("not confirmed yet");
    return [...stoppedDespite()].map(([zone, atWorst]) => {
      const confirmed = atBest.get(zone) ?? null;
      const id = confirmed ?? atWorst;
      return {
        zone,
        stoppedShard: id === null ? "" : this.nameOf(id),
        isUnconfirmed: id !== confirmed,
      };
    });
  }

  /** All groups. `default` comes first, because the logins of all databases depend on it. */
  #votingGroups(despite: readonly Shortfall[]): VotingGroup[] {
    const voterSets = this.#defaultVoterSets.map((hosts) =>
      hosts.map((host) => ({
        host,
        counts: counts(this.shortfallOf(host), despite),
      }))
    );
    const others = this.#catalogue.groups().map((group) => ({
      id: group.id,
      voterSets: voterSetsOf(group).map((replicas) =>
        replicas.map((replica) => ({
          host: replica.host,
          counts: counts(this.#shortfallIn(group, replica), despite),
        }))
      ),
    }));
    return [{ id: DEFAULT, voterSets }, ...others];
  }

  /** Why a member's replica of `default` doesn't count; null if it counts. */
  shortfallOf(host: HostId): Shortfall | null {
    return this.#shortfall(DEFAULT, {
      id: host,
      host,
      votes: this.#votes(DEFAULT, { host }),
    });
  }

  /**
   * Says why these hosts must not be removed: in some group, too few of the other replicas count.
   * Returns null if they may be removed.
   */
  refusalToRemove(hosts: readonly HostId[]): Refusal | null {
    return this.#refusalOfDatabases(hosts) ?? this.#refusalOfDefault(hosts);
  }

  /** Unlike the other groups, `default` has fewer voters as soon as the hosts are removed. */
  #refusalOfDefault(hosts: readonly HostId[]): Refusal | null {
    const { voters } = this.#options.configuration();
    const staying = voters.filter((host) => !hosts.includes(host));
    if (staying.length === 0 || staying.length === voters.length) return null;
    const shortfalls = new Map(
      staying.map((host) => [host, this.shortfallOf(host)]),
    );
    // A replacement is the only repair for wrong data in `default`. If voters with wrong data
    // didn't count here, two of them would prevent each other's repair.
    const hasMajority = (...despite: Shortfall[]) =>
      spareOf(
        [staying],
        (host) => counts(shortfalls.get(host)!, ["not voting", ...despite]),
      ) >= 0;
    if (hasMajority()) return null;
    return {
      reason: waitReason(DEFAULT, { hosts, shortfalls }),
      isBusy: hasMajority(...UNKNOWN, "catching up"),
    };
  }

  #refusalOfDatabases(hosts: readonly HostId[]): Refusal | null {
    const endangered = hosts.flatMap((host) => this.#catalogue.groupsOf(host))
      .filter((group) => this.#spare(group, { without: hosts }) < 0);
    const [first] = endangered;
    if (first === undefined) return null;
    const nodes = hosts.map(nodeOfMember).join(", ");
    const names = this.namesOf(endangered.map(({ id }) => id));
    // While the other replicas only lack room or time, advice to delete a database would be wrong.
    const despite = [...INTACT, "catching up"] as const;
    if (
      endangered.every((group) =>
        this.#spare(group, { without: hosts, despite }) >= 0
      )
    ) {
      const shortfalls = new Map([...first.replicas, ...first.former]
        .map((replica) => [replica.host, this.#shortfallIn(first, replica)]));
      return { reason: waitReason(names, { hosts, shortfalls }), isBusy: true };
    }
    const stays = ({ host }: PlacedReplica) =>
      this.#options.isUp(host) && !hosts.includes(host);
    return {
      reason:
        `${names} would have no majority without the data directory that ${nodes} has had so far. ` +
        `Keep that directory. Start the nodes that are down, or run ${nodes} with it until ` +
        "`dkv status --wait` returns or the node is drained, which needs another node to take its " +
        "replicas: add a node if there is none. If that directory is damaged or lost, save " +
        "what is left in it, or on a stopped node, with `dkv backup FILE --data DIR`. Only then run " +
        `\`dkv database del ${first.database}\` and \`dkv restore FILE --database ${first.database}\``,
      // If enough of the wanted replicas are on running nodes, the refusal is only temporary: it
      // ends when their reports arrive or a move completes.
      isBusy: endangered.every(({ replicas }) =>
        spareOf([replicas], stays) >= 0
      ),
    };
  }

  /** True if a majority of a group counts without this node's replica. */
  mayLeave(group: GroupPlacement): boolean {
    return this.#spare(group, { without: [this.#options.host] }) >= 0;
  }

  /** True if a majority of `default`, and of each group on this node, counts without this node. */
  get mayStop(): boolean {
    const { host: own } = this.#options;
    const isOther = (host: HostId) =>
      host !== own && this.shortfallOf(host) === null;
    return spareOf(this.#defaultVoterSets, isOther) >= 0 &&
      this.#catalogue.groupsOf(own).every((group) => this.mayLeave(group));
  }

  /** The other hosts whose replicas of a group may be voters at the moment. */
  otherVotersOf(id: GroupId): HostId[] {
    const { replicas = [], former = [] } = this.#catalogue.group(id) ?? {};
    const hosts = id === DEFAULT
      ? this.#defaultVoterSets.flat()
      : [...replicas, ...former].map(({ host }) => host);
    return hosts.filter((host) => host !== this.#options.host);
  }

  /** Why a node must not start over with an empty data directory; empty if it may. */
  refusalToReplace(nodeId: string): string {
    const hosts = this.#hosts.filter((host) => nodeOfMember(host) === nodeId);
    return this.refusalToRemove(hosts)?.reason ?? "";
  }

  /**
   * The groups that keep this node from reporting that it is ready after its start, because its
   * replica doesn't vote yet, isn't verified or needs a copy. Operators take readiness as the
   * signal to stop the next node, which could otherwise cost these groups their majority. Groups
   * that can't be repaired are left out: they would keep all nodes unready, and so from serving the
   * other databases.
   */
  awaitedGroups(): GroupId[] {
    const members = this.#hosts;
    const hasDisk = ({ host }: PlacedReplica) => members.includes(host);
    const incomplete = this.#catalogue.groups()
      .filter((group) => this.#awaits(group, hasDisk)).map(({ id }) => id);
    if (this.#isMajorityVerifying) return incomplete;
    return [...this.ownReport.verifying, ...incomplete];
  }

  /**
   * True if most voters have restarted together, which never happens in a rolling restart. If they
   * waited for their verifications, a load balancer could have no node for minutes.
   */
  get #isMajorityVerifying(): boolean {
    const isVerifying = (host: HostId) =>
      (this.#running.get(host)?.verifying.size ?? 0) > 0;
    return spareOf(this.#defaultVoterSets, isVerifying) >= 0;
  }

  /**
   * True if a group keeps this node from being ready. The first rule that applies decides:
   *
   * 1. The group still lists this node's previous data directory. Wait as long as the disks of a
   *    majority exist, even if their nodes are down: the next disk that an operator replaces may
   *    have the last copy.
   * 2. The group lacks an intact majority, and so can't be repaired. Don't wait.
   * 3. This node's replica votes. Wait while it is catching up, unless the node is full: a full
   *    node gets no copy, so it would wait for ever.
   * 4. This node's replica is among the group's `replicas`, but doesn't vote yet. Wait, unless it
   *    is the target of a move whose old replicas are up, because they vote until this replica
   *    does.
   * 5. The group's `replicas` lack this node. Wait if the group lacks a replica that the balancer
   *    is about to add, since this node may get it. That applies only if this host has joined after
   *    the bootstrap (`isRejoined`), or has had a replica of the group that didn't vote
   *    (`#awaited`).
   */
  #awaits(
    group: GroupPlacement,
    hasDisk: (replica: PlacedReplica) => boolean,
  ): boolean {
    const { host, isUp, votesIn, isFull } = this.#options;
    const { id, replicas, former, database } = group;
    const node = nodeOfMember(host);
    const isPredecessor = (replica: PlacedReplica) =>
      replica.host !== host && nodeOfMember(replica.host) === node;
    if (replicas.some(isPredecessor) || former.some(isPredecessor)) {
      return spareOf(voterSetsOf(group), hasDisk) >= 0;
    }
    if (this.#spare(group, { despite: INTACT }) < 0) return false;
    const isOwn = (replica: PlacedReplica) => replica.host === host;
    if (votesIn(id)) {
      return !isFull() && replicas.filter(isOwn)
        .some((replica) => this.#shortfallIn(group, replica) === "catching up");
    }
    if (replicas.some(isOwn) || former.some(isOwn)) this.#awaited.add(id);
    if (replicas.some(isOwn)) {
      return former.length === 0 ||
        !former.every((replica) => isUp(replica.host));
    }
    const wanted = this.#catalogue.database(database)!.replicas;
    return replicas.filter(hasDisk).length < wanted &&
      replicas.every((replica) => !hasDisk(replica) || isUp(replica.host)) &&
      (isRejoined(host) || this.#awaited.has(id)) &&
      !this.#catalogue.isDraining(node);
  }

  /** The database or shard of a group: `orders`, `events#12`. */
  nameOf(id: GroupId): string {
    const name = this.#catalogue.group(id)?.database ?? id;
    const database = this.#catalogue.database(name);
    if (!database?.isSharded) return name;
    return `${name}#${database.groups.indexOf(id)}`;
  }

  /** `orders`, `events#0 and 63 more`. */
  namesOf([first = "", ...others]: readonly GroupId[]): string {
    const more = others.length === 0 ? "" : ` and ${others.length} more`;
    return this.nameOf(first) + more;
  }

  get #catalogue(): CatalogueReader {
    return this.#options.catalogue();
  }

  get #defaultVoterSets(): (readonly HostId[])[] {
    const { voters, votersOutgoing } = this.#options.configuration();
    return [voters, votersOutgoing].filter(({ length }) => length > 0);
  }

  /** The members of `default` that aren't leaving. */
  get #hosts(): HostId[] {
    return futureMembersOf(this.#options.configuration());
  }

  /**
   * How many more replicas of a group count than a majority needs; negative if too few count.
   * `without` names hosts whose replicas don't count. `despite` names shortfalls to overlook.
   */
  #spare(
    group: GroupPlacement,
    { without = [], despite = [] }: {
      without?: readonly HostId[];
      despite?: readonly Shortfall[];
    } = {},
  ): number {
    return spareOf(
      voterSetsOf(group),
      (replica) =>
        !without.includes(replica.host) &&
        counts(this.#shortfallIn(group, replica), despite),
    );
  }

  /** Like `#spare`, but in a new group, every replica counts unless its node is down. */
  #spareAtBest(group: GroupPlacement, despite: readonly Shortfall[]): number {
    if (!this.#isNew(group)) return this.#spare(group, { despite });
    return spareOf([group.replicas], ({ host }) => this.#options.isUp(host));
  }

  #shortfallIn(
    group: GroupPlacement,
    replica: PlacedReplica,
  ): Shortfall | null {
    const { id, host } = replica;
    // The new replica of a move only becomes a voter once it has the data. So no majority depends
    // on that replica while it is still copying.
    const votes = isIncoming(replica, group) ||
      this.#votes(group.id, { host, epoch: epochOf(replica) });
    return this.#shortfall(group.id, { id, host, votes });
  }

  /** Defines which replicas count: returns the worst shortfall, or null if there is none. */
  #shortfall(
    group: GroupId,
    { id, host, votes }: { id: string; host: HostId; votes: boolean | null },
  ): Shortfall | null {
    if (!this.#options.isUp(host)) return "unreachable";
    if (votes === false) return "not voting";
    const followers = this.#followers.get(group);
    if (followers?.behind.includes(id)) return "catching up";
    if (this.#followers.get(DEFAULT)?.silent.includes(host)) return "silent";
    if (this.#running.get(host)?.isFull) return "full";
    if (this.#isVerifying(group, host)) return "verifying files";
    return votes && followers ? null : "not confirmed yet";
  }

  #isVerifying(group: GroupId, host: HostId): boolean {
    if (host === this.#options.host) return this.#options.isVerifying(group);
    return this.#running.get(host)?.verifying.has(group) ?? false;
  }

  /** Whether a replica that was placed in `epoch` votes; null if no report covers it yet. */
  #votes(
    group: GroupId,
    { host, epoch = 0 }: { host: HostId; epoch?: number },
  ): boolean | null {
    const { host: own, votesIn } = this.#options;
    if (host === own) return votesIn(group);
    const report = this.#running.get(host);
    return report && report.epoch >= epoch
      ? !report.notVoting.has(group)
      : null;
  }
}

function counts(
  shortfall: Shortfall | null,
  despite: readonly Shortfall[],
): boolean {
  return shortfall === null || despite.includes(shortfall);
}

/** Words the refusal to remove `hosts`, given the shortfalls of the replicas of a group. */
function waitReason(
  names: string,
  { hosts, shortfalls }: {
    hosts: readonly HostId[];
    shortfalls: ReadonlyMap<HostId, Shortfall | null>;
  },
): string {
  const nodes = hosts.map(nodeOfMember).join(", ");
  const causes = [...shortfalls]
    .filter(([host, shortfall]) => shortfall !== null && !hosts.includes(host))
    .map(([host, shortfall]) => `${nodeOfMember(host)} is ${shortfall}`).join(
      ", ",
    );
  return `${names} would have no majority for writes without ${nodes}, because ${causes}. ` +
    `Keep the data directory of ${nodes} until that is corrected`;
}

/** True for the new replica of a move that isn't complete, whether or not it replaces another. */
function isIncoming(replica: PlacedReplica, group: GroupPlacement): boolean {
  return isMoving(group) && epochOf(replica) === group.epoch;
}

/**
 * The sets of voters that a group may have at the moment. During a move, only the group's leader
 * knows whether the old or the new replica is the voter, so each possible set needs a majority. If
 * the move was redirected, there are several former replicas, and any one of them may be the voter.
 * If the new replica replaces none, the group votes either with it or without it.
 */
function voterSetsOf(group: GroupPlacement): (readonly PlacedReplica[])[] {
  const { replicas, former } = group;
  const staying = replicas.filter((replica) => !isIncoming(replica, group));
  if (former.length === 0 && staying.length < replicas.length) {
    return [replicas, staying];
  }
  return [replicas, ...former.map((replica) => [...staying, replica])];
}
