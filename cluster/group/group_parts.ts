/**
 * Creates the parts of a group and connects them. The options of each part declare what the part
 * needs, so the types show who may use what, although most parts are handed the same object.
 *
 * | Part                    | Job                                                               |
 * | ----------------------- | ----------------------------------------------------------------- |
 * | `requests.ts`           | forwards, repeats and times out the writes and reads of clients   |
 * | `detours.ts`            | finds other nodes for requests while the leader is unreachable    |
 * | `batcher.ts`            | on the leader, puts proposals into log entries                    |
 * | `thrifty_sends.ts`      | on the leader, delays the messages that no client waits for       |
 * | `syncs.ts`              | writes entries, and holds back messages until they are durable    |
 * | `applier.ts`            | applies committed entries and snapshots to the store              |
 * | `jobs.ts`               | runs the group's long work in steps, on the node's scheduler      |
 * | `lookahead.ts`          | tells whether a read of `default` must wait for a long command    |
 * | `leader_duties.ts`      | proposes what no client asks for, such as expiry and compaction   |
 * | `schedule_planner.ts`   | computes when cron schedules run next, on the leader              |
 * | `index_steps.ts`        | proposes the steps that build and drop indexes, on the leader     |
 * | `trim_steps.ts`         | proposes the deletes after a split, on the leader                 |
 * | `timer_steps.ts`        | proposes more entries while timers or TTLs are due, on the leader |
 * | `membership_changes.ts` | brings changes of the members to the leader                       |
 * | `leadership.ts`         | hands leadership to another replica                               |
 * | `apply_progress.ts`     | on the leader, knows who is behind in applying the log            |
 * | `early_campaign.ts`     | lets a new group or a single voter skip the election timeout      |
 * | `leader_changes.ts`     | logs each change of the leader, with its cause                    |
 * | `housekeeping.ts`       | drops old log entries and compacted rows                          |
 * | `history_holds.ts`      | delays the compaction for reverts and long lists                  |
 * | `snapshot_requests.ts`  | on the leader, starts snapshots for members that are far behind   |
 * | `state_check.ts`        | compares the data of the replicas                                 |
 * | `background_lag.ts`     | measures how far the background work is behind                    |
 * | `quiescence.ts`         | stops the ticks of an idle group                                  |
 * | `group_clock.ts`        | knows the ticks, the log time and the time of day                 |
 *
 * @module
 */

import { commandBytesMaxOf } from "../../base/config.ts";
import type { DkvError } from "../../base/errors.ts";
import { GroupBudgets } from "../../base/resources/resources.ts";
import type { Effect, Input } from "../../replicate/effect.ts";
import type { Message } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { Store } from "../../store.ts";
import { LargeEntries } from "../disk/large_entries.ts";
import { Applier } from "./applier.ts";
import { BackgroundLag } from "./background_lag.ts";
import { Batcher, type BatcherOptions } from "./batcher.ts";
import { Detours } from "./detours.ts";
import { EarlyCampaign } from "./early_campaign.ts";
import { GroupClock } from "./group_clock.ts";
import type { GroupOptions } from "./group_options.ts";
import { HistoryHolds } from "./history_holds.ts";
import { Housekeeping } from "./housekeeping.ts";
import { Jobs } from "./jobs.ts";
import { LeaderChanges } from "./leader_changes.ts";
import { IndexSteps, type IndexStepsOptions } from "./index_steps.ts";
import { LeaderDuties, type LeaderDutiesOptions } from "./leader_duties.ts";
import { Leadership } from "./leadership.ts";
import { LogClock, newestTimeMs } from "./log_clock.ts";
import { Lookahead } from "./lookahead.ts";
import { type ChangeInput, MembershipChanges } from "./membership_changes.ts";
import { ThriftySends } from "./thrifty_sends.ts";
import { PendingReads } from "./pending_reads.ts";
import { Proposals } from "./proposals.ts";
import { Quiescence } from "./quiescence.ts";
import { Requests } from "./requests.ts";
import {
  SchedulePlanner,
  type SchedulePlannerOptions,
} from "./schedule_planner.ts";
import { SnapshotRequests } from "./snapshot_requests.ts";
import { StateCheck } from "./state_check.ts";
import { Syncs } from "./syncs.ts";
import { timerSteps, type TimerStepsOptions } from "./timer_steps.ts";
import { trimSteps, type TrimStepsOptions } from "./trim_steps.ts";

/** What waits in the inbox: an input of the core, a membership change, or forwarded proposals. */
export type GroupInput =
  | Exclude<Input, { type: "configure" }>
  | ChangeInput
  | {
    readonly type: "forward";
    readonly message: Message & { type: "forward" };
  };

/** What the parts get from the Ready cycle in `group.ts`. */
export interface CycleHooks {
  readonly core: ReplicaStatus;
  /** Gives an input to the Raft core, performs its effects, and returns them. */
  readonly step: (input: Input) => readonly Effect[];
  /** Puts an input into the inbox of the next cycle. */
  readonly enqueue: (input: GroupInput) => void;
  /** Sends a message that has waited for the disk. */
  readonly send: (message: Message) => void;
  /** Throws a `DkvError` if the replica takes no requests. */
  readonly admit: () => void;
  /** Ends all pending writes and reads, and the watches that don't wait for a leader. */
  readonly endRequests: (error: DkvError) => void;
  /** Called when the state check has a new result. */
  readonly onVerdict: () => void;
  readonly clusterVersion: () => number;
  readonly isQuotaUsedUp: () => boolean;
  readonly hasBytesQuota: () => boolean;
  readonly isQuotaTight: () => boolean;
  /** True while this replica leads, and must review its cron schedules or may have overdue ones. */
  readonly isReviewingSchedules: () => boolean;
}

/** The parts that exist for one term of leadership. */
export interface LeaderParts {
  readonly batcher: Batcher;
  readonly duties: LeaderDuties;
  readonly planner: Pick<SchedulePlanner, "isReviewing">;
}

/** The parts that exist as long as their group. */
export type GroupParts = Readonly<ReturnType<typeof createParts>>;

/** Creates the parts of a replica that continues from the state on its disk. */
export function createParts(
  { loader, ...options }: GroupOptions,
  hooks: CycleHooks,
) {
  const { disk, settings, origin, outputs, budgets = new GroupBudgets() } =
    options;
  // Each process numbers its read rounds and membership changes from another start. Otherwise, a
  // late response to the process before a restart could confirm a read or refuse a change. `origin`
  // is a random number that is new after each restart.
  const firstId = (origin % 2 ** 20) * 2 ** 32;
  const commandBytesMax = commandBytesMaxOf(settings);
  const basics = {
    budgets,
    largeEntries: options.largeEntries ?? new LargeEntries(),
    jobs: new Jobs(outputs),
    proposals: new Proposals({
      origin,
      budgets,
      commandBytesMax,
      msUntil: (tick): number => clock.msUntil(tick),
      wake: () => outputs.wake(),
      store: (): Store => applier.store,
    }),
    reads: new PendingReads({ budget: budgets.reads, firstId }),
    stateCheck: new StateCheck(hooks.onVerdict, disk),
    logClock: new LogClock({
      tickMs: settings.tickMs,
      sinceTickMs: () => outputs.sinceTickMs(),
      timeMs: newestTimeMs(disk, disk.storeState),
    }),
  };
  // A function, because a snapshot replaces the store.
  const store = (): Store => applier.store;
  const given = { ...options, ...hooks, ...basics, store };
  const clock = new GroupClock(given);
  const holds = new HistoryHolds(given);
  const early = { clock, holds, thriftySends: new ThriftySends(given) };
  const startRevision = disk.storeState.revision;
  const shared = { ...given, ...early, startRevision };
  const applier = new Applier(shared, loader);
  const requests = new Requests(shared);
  const syncs = new Syncs(shared);
  const leadership = new Leadership({ ...shared, syncs });
  const housekeeping = new Housekeeping(shared);
  return {
    ...basics,
    ...early,
    applier,
    requests,
    syncs,
    leadership,
    detours: new Detours(shared),
    earlyCampaign: new EarlyCampaign(shared),
    leaderChanges: new LeaderChanges(shared),
    changes: new MembershipChanges({ ...shared, applier, firstId }),
    housekeeping,
    snapshots: new SnapshotRequests({ ...shared, housekeeping }),
    lag: new BackgroundLag({ ...shared, rowRemoval: housekeeping.rowRemoval }),
    lookahead: new Lookahead(shared),
    quiescence: new Quiescence({ ...shared, leadership }),
    /** Call when the replica has become the leader. */
    createLeaderParts: () =>
      createLeaderParts({
        ...shared,
        requests,
        syncs,
        leadership,
      }),
  };
}

/** What the parts of a leader need from the other parts. */
type LeaderNeeds =
  & BatcherOptions
  & Omit<
    & SchedulePlannerOptions
    & IndexStepsOptions
    & TrimStepsOptions
    & TimerStepsOptions,
    "propose" | "isFull"
  >
  & Omit<
    LeaderDutiesOptions,
    "batcher" | "timeline" | "planner" | "series" | "propose"
  >
  & Pick<GroupOptions, "disk">
  & { readonly requests: Requests; readonly store: () => Store };

function createLeaderParts(parts: LeaderNeeds): LeaderParts {
  const { disk, requests } = parts;
  const batcher = new Batcher(parts);
  const options = {
    ...parts,
    propose: requests.proposeOwn.bind(requests),
    isFull: () => batcher.isFull,
  };
  const planner = new SchedulePlanner(options);
  const duties = new LeaderDuties({
    ...options,
    batcher,
    timeline: (isReached) => disk.rows.searchTimeline(isReached),
    planner,
    // Each series does long work through the log, one step at a time (`step_series.ts`).
    series: [new IndexSteps(options), trimSteps(options), timerSteps(options)],
  });
  return { batcher, duties, planner };
}
