/**
 * The reports that the nodes send each other regularly. Without them, no node would know how many
 * failures the cluster tolerates, and the balancer wouldn't know which nodes are busy.
 *
 * ```text
 *   which replicas no majority can rely on    ──▶ every node (`placement/redundancy.ts`)
 *   which replicas reach no leader            ──▶ every node (`group/detours.ts`)
 *   which key indexes are wrong               ──▶ every node (`cluster/verification/key_checks.ts`)
 *   whether the node's disk is full           ──▶ every node (`balancing.ts`)
 *   the load of the groups that it leads      ──▶ the leader of `default` (`balancing.ts`)
 * ```
 *
 * @module
 */

import type { Settings } from "../base/config.ts";
import { futureMembersOf } from "../replicate/members.ts";
import type { Load } from "../proto/generated/peer.ts";
import type {
  Configuration,
  MemberId,
  Message,
  Term,
} from "../replicate/message.ts";
import type { GroupId, HostId } from "../store/catalogue/catalogue.ts";
import type { Contents } from "../store/key_index/key_census.ts";
import type { LargestShardKey } from "../store/splits/shard_key_sizes.ts";
import type { Redundancy, ReplicaReport } from "./placement/redundancy.ts";
import { loadsOf, type Traffic, trafficOf } from "./placement/load.ts";
import type { HotShardKey } from "./placement/split_advice.ts";

/** What one node tells another node about the checks of its key indexes. */
export type CheckReport = Pick<Load, "failedChecks" | "passedChecks">;

/** How often a node sends its report. */
export const REPORT_TICKS = 40;
/** How often a node checks whether the state of its replicas has changed, to report that early. */
const NEWS_TICKS = 5;
/** How often a report is complete although nothing has changed, in case a report was lost. */
const COMPLETE_TICKS = 30 * REPORT_TICKS;

/**
 * The report about a shard names its busiest shard key once the shard has this share of the load at
 * which it counts as busy. Looking for that key in every shard would cost too much.
 */
const HOT_KEY_LOAD_PART = 3 / 4;

/** The report of one node. */
export type LoadReport = Message & { type: "load" };
/** What a node reports about a group that it leads. Its traffic is per second. */
export type GroupLoad = LoadReport["groups"][number];

/** The work that a replica has done since it was opened. */
export interface ReplicaWork extends Traffic {
  readonly group: GroupId;
  readonly isLeader: boolean;
  readonly isDormant?: boolean;
  /** Asks SQLite for the size of the replica's data. */
  bytes(): number;
  /** Searches the samples of recent requests. Undefined if unsharded, or with too few samples. */
  hotShardKey?(): HotShardKey | undefined;
  /** Samples the keys and queues. Undefined if unsharded, or if the samples can't tell. */
  largestShardKey?(): LargestShardKey | undefined;
  /** Searches the timeline for the start of the history. */
  history?(): GroupLoad["history"];
  readonly contents: Contents;
  /** What a quota of keys counts. */
  readonly quotaKeys: number;
  /** The newest configuration that the replica has applied. */
  readonly configuration: Configuration;
}

export interface LoadReportsOptions {
  /** The group `default`, whose members get the reports. */
  readonly main: {
    readonly member: MemberId;
    readonly leader: MemberId | null;
    readonly term: Term;
    readonly latestConfiguration: Configuration;
  };
  readonly redundancy: Pick<
    Redundancy,
    "tick" | "ownReport" | "reportOn" | "receive"
  >;
  /** See `verification/key_checks.ts`. */
  readonly keyChecks: {
    reportTo(host: HostId): CheckReport;
    receive(host: HostId, report: CheckReport): void;
  };
  readonly isUp: (host: HostId) => boolean;
  /** Whether this node refuses writes for lack of space. */
  readonly isDiskFull: () => boolean;
  /** Whether this node's disk has room for another replica. */
  readonly hasHeadroom: () => boolean;
  readonly replicas: {
    /** The groups whose replica belongs on this node, and isn't dormant. */
    readonly watchedIds: readonly GroupId[];
    /** The groups whose replica on this node reaches no leader. */
    readonly cutOffIds: readonly GroupId[];
    /** `changes` rises whenever a replica begins or ceases to be dormant. */
    readonly dormancy: { readonly changes: number };
    /**
     * Returns the work of each running replica. The key is an object that identifies the replica: a
     * replica that replaces another replica of its group has a new key.
     */
    work(options: { withDormant: boolean }): ReadonlyMap<object, ReplicaWork>;
  };
  readonly settings: Pick<
    Settings,
    "tickMs" | "largeShardBytes" | "busyShardPercent"
  >;
  /** Sends a report to another node. It may get lost. */
  readonly send: (report: LoadReport) => void;
  /** Called with the reports of all nodes, including this node's own reports. */
  readonly onReport: (report: LoadReport) => void;
}

/**
 * A report has the _state_ of the node's replicas, which says on which of them a majority can rely,
 * and the _load_ of the groups that it leads. To save work, most reports leave out the dormant
 * replicas (`replicas/dormancy.ts`). `tick` sends three kinds of report:
 *
 * | Kind     | When                               | State of         | Load of (leaders only)    |
 * | -------- | ---------------------------------- | ---------------- | ------------------------- |
 * | regular  | every `REPORT_TICKS`               | the non-dormant  | the non-dormant           |
 * | complete | instead of a regular report        | all replicas     | all replicas              |
 * | early    | in between, if there is a change   | all replicas     | shards with a new range   |
 *
 * An early report goes out if the state has changed, which the node checks every `NEWS_TICKS`. It
 * goes out at once if it is _urgent_: another node has just connected, or this node leads `default`
 * and has found a change in which followers are silent or behind.
 *
 * A complete report follows each change that could leave another node without the facts about the
 * dormant replicas: a new term or leader of `default`, a replica that begins or ceases to be
 * dormant, an urgent report, or the arrival of a changed report. Without such a change, a report is
 * complete every `COMPLETE_TICKS`.
 */
export class LoadReports {
  readonly #options: LoadReportsOptions;
  #ticks = 0;
  /** The work of each replica at the time of the last regular report. */
  readonly #reported = new WeakMap<object, ReplicaWork>();
  /** The load of each group in its last regular report. */
  readonly #loads = new Map<GroupId, GroupLoad>();
  /**
   * The term and the leader of `default`, and the count `dormancy.changes`, at the last complete
   * report. Null makes the next regular report complete, for example after a node has connected or
   * has sent a changed report.
   */
  #completeFor: string | null = null;

  constructor(options: LoadReportsOptions) {
    this.#options = options;
  }

  /** Call on every tick. */
  tick(): void {
    const { main, redundancy, replicas } = this.#options;
    this.#ticks++;
    const isUrgent = redundancy.tick();
    if (!isUrgent && this.#ticks % NEWS_TICKS !== 0) return;
    const own = redundancy.reportOn(replicas.watchedIds);
    const isNews = redundancy.receive(main.member, own);
    // A report is due even if nothing has changed, because followers also learn each other's clocks
    // from the reports (`peer_clocks.ts`).
    const isDue = this.#ticks % REPORT_TICKS === 0;
    if (!isDue && !isNews && !isUrgent) return;
    if (isUrgent) this.#completeFor = null;
    if (isDue) return this.#sendRegular(own);
    this.#sendToAll(redundancy.ownReport, {
      groups: this.#recountSplitShards(),
    });
  }

  /** `own` is the report without the dormant replicas. */
  #sendRegular(own: ReplicaReport): void {
    const { main, redundancy, replicas } = this.#options;
    const basis = `${main.term} ${main.leader} ${replicas.dormancy.changes}`;
    const isComplete = basis !== this.#completeFor ||
      this.#ticks % COMPLETE_TICKS === 0;
    this.#completeFor = basis;
    const groups = this.#measure({ withDormant: isComplete });
    this.#sendToAll(isComplete ? redundancy.ownReport : own, {
      groups,
      isComplete,
    });
  }

  /** Takes the report of a node. */
  receive(report: LoadReport): void {
    const { main, redundancy, keyChecks, onReport } = this.#options;
    const { from, epoch, notVoting, verifying, isFull, followers } = report;
    const isNews = redundancy.receive(from, {
      epoch,
      notVoting: new Set(notVoting),
      verifying: new Set(verifying),
      isFull,
      lacksCopyRoom: report.lacksCopyRoom,
      followers,
    });
    // A changed report may mean that the sender's catalogue has caught up. Until then, the sender
    // has ignored the groups that it didn't know, so it needs a complete report again.
    if (isNews) this.#completeFor = null;
    if (from !== main.member) keyChecks.receive(from, report);
    onReport(report);
  }

  #sendToAll(
    own: ReplicaReport,
    { groups, isComplete }: Pick<LoadReport, "groups" | "isComplete">,
  ): void {
    const { main, isUp, isDiskFull, hasHeadroom, send } = this.#options;
    const lacksHeadroom = !hasHeadroom();
    const cutOff = this.#options.replicas.cutOffIds;
    for (const to of futureMembersOf(main.latestConfiguration)) {
      if (!isUp(to)) continue;
      const report: LoadReport = {
        type: "load",
        from: main.member,
        to,
        term: main.term,
        isDiskFull: isDiskFull(),
        lacksHeadroom,
        cutOff,
        isComplete,
        ...own,
        notVoting: [...own.notVoting],
        verifying: [...own.verifying],
        ...this.#options.keyChecks.reportTo(to),
        groups: to === main.leader ? groups : [],
      };
      if (to === main.member) this.receive(report);
      else send(report);
    }
  }

  /** The load of each group that this node leads, since the last regular report. */
  #measure(options: { withDormant: boolean }): GroupLoad[] {
    const { tickMs, largeShardBytes, busyShardPercent } =
      this.#options.settings;
    const seconds = REPORT_TICKS * tickMs / 1000;
    const loads: GroupLoad[] = [];
    for (const [replica, work] of this.#options.replicas.work(options)) {
      const before = this.#reported.get(replica) ?? work;
      this.#reported.set(replica, work);
      if (!work.isLeader) continue;
      const { voters, votersOutgoing } = work.configuration;
      const traffic = trafficOf((kind) =>
        Math.round((work[kind] - before[kind]) / seconds)
      );
      const isNearlyBusy = 100 * loadsOf(traffic).leaderLoad >=
        HOT_KEY_LOAD_PART * busyShardPercent;
      const bytes = work.bytes();
      loads.push({
        group: work.group,
        ...work.isDormant && { isDormant: true },
        ...traffic,
        bytes,
        ...isNearlyBusy && work.hotShardKey?.(),
        ...bytes > largeShardBytes && work.largestShardKey?.(),
        ...work.contents,
        ...work.history && { history: work.history() },
        quotaKeys: work.quotaKeys,
        voters: [...voters, ...votersOutgoing],
      });
    }
    if (options.withDormant) this.#loads.clear();
    for (const load of loads) this.#loads.set(load.group, load);
    return loads;
  }

  /**
   * The new counts of the shards whose range has changed since the last regular report, with their
   * last known load. `countedWidth` is the width of the hash range that the counts cover. Without
   * this early report, the list of the databases would show the counts from before a split until
   * the next regular report.
   */
  #recountSplitShards(): GroupLoad[] {
    return [...this.#options.replicas.work({ withDormant: false }).values()]
      .flatMap((work) => {
        const { group, isLeader, contents, quotaKeys, configuration } = work;
        const last = this.#loads.get(group);
        if (!isLeader || contents.countedWidth === last?.countedWidth) {
          return [];
        }
        const voters = [
          ...configuration.voters,
          ...configuration.votersOutgoing,
        ];
        const load = last ??
          { group, ...trafficOf(() => 0), bytes: work.bytes() };
        return {
          ...load,
          ...contents,
          quotaKeys,
          // `contents` lacks this field if no index is left, and the old counts must not stay.
          indexes: contents.indexes,
          voters,
        };
      });
  }
}
