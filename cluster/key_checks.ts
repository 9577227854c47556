/**
 * Runs the checks of a node's key indexes (`store/key_index/key_sum.ts`), and finds out whether a
 * replica that has failed its check could be copied from a good replica.
 *
 * A defect in dkv can strike all replicas alike, and their last checks may be a day old. So a
 * failed replica asks the others, by the regular reports of the nodes (`load_reports.ts`):
 *
 * ```text
 *   node1   "g1 has failed" ──▶ node2, node3
 *   node2                       checks g1 now ── "g1 has passed" ──▶ node1
 *   node3                       checks g1 now ── "g1 has failed" ──▶ node1, which may be repaired
 * ```
 *
 * A failed replica hands its leadership over and sends no snapshot. So once every running replica
 * has answered, the copy can only come from a replica that has passed.
 *
 * @module
 */

import type { Cancel } from "../base/clock.ts";
import type { DkvError } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import type { JobOptions, Scheduler } from "../base/scheduler.ts";
import type { Load } from "../proto/generated/peer.ts";
import type { Store } from "../store.ts";
import type { GroupId, HostId } from "../store/catalogue.ts";
import { corruptError } from "./disk/errors.ts";
import type { HostedReplica } from "./hosted_replica.ts";

/** Up to this many reads and writes a second, the checks take about half of the node's time. */
const QUIET_REQUESTS_PER_SECOND = 200;

/** What one node tells another node about its checks. */
export type CheckReport = Pick<Load, "failedChecks" | "passedChecks">;

export interface KeyChecksOptions {
  readonly replicas: {
    readonly dormancy: { readonly awake: readonly HostedReplica[] };
    /** How many reads and writes the awake replicas have served. */
    readonly requestCount: number;
    get(id: GroupId): HostedReplica | undefined;
    votesIn(id: GroupId): boolean;
    isVerifying(id: GroupId): boolean;
  };
  /** The other hosts whose replicas of a group may vote, and so may send a snapshot. */
  readonly otherHostsOf: (id: GroupId) => readonly HostId[];
  readonly isUp: (host: HostId) => boolean;
  readonly scheduler: Pick<Scheduler, "schedule" | "refund">;
  readonly tickMs: number;
  readonly logger: Pick<Logger, "error">;
}

/** A check that began because another node has reported a failure. */
interface Answer {
  readonly store: Store;
  readonly cancel: Cancel;
  hasEnded: boolean;
}

/** The last report of another node, and this node's answers to the failures in that report. */
interface Peer {
  readonly report: CheckReport;
  readonly answers: Map<GroupId, Answer>;
}

export class KeyChecks {
  readonly #options: KeyChecksOptions;
  /** The stores whose first check has begun. A start, a snapshot and a split make new stores. */
  readonly #known = new WeakSet<Store>();
  #firstChecks = 0;
  /** The number of requests at the last tick. */
  #requestCount = 0;
  readonly #failed = new Set<HostedReplica>();
  readonly #peers = new Map<HostId, Peer>();

  constructor(options: KeyChecksOptions) {
    this.#options = options;
  }

  /** True while the first check of a store is running. */
  get isBusy(): boolean {
    return this.#firstChecks > 0;
  }

  /** The running replicas that have failed their last check. */
  get failed(): HostedReplica[] {
    return [...this.#failed].filter(hasFailed);
  }

  /** Call on every tick, before a new replica can become dormant. */
  tick(): void {
    const { replicas, isUp } = this.#options;
    for (const replica of replicas.dormancy.awake) {
      const { id, store } = replica.group;
      this.#noteFailure(replica); // The file may have a fault from before the start.
      if (this.#known.has(store) || replicas.isVerifying(id)) continue;
      this.#known.add(store);
      this.#firstChecks++;
      const options = { priority: "keyCheck", owner: this } as const;
      this.#run(replica, options, () => this.#firstChecks--);
    }
    for (const replica of this.#failed) {
      if (!hasFailed(replica)) this.#failed.delete(replica);
    }
    for (const [host, { answers }] of this.#peers) {
      if (isUp(host)) continue;
      for (const { cancel } of answers.values()) cancel();
      this.#peers.delete(host);
    }
    this.#hurryIfQuiet();
  }

  /** Checks a replica at a bounded rate. Calls `done` later; a failure shows in `failed`. */
  check(replica: HostedReplica, done: () => void): Cancel {
    return this.#run(replica, { priority: "keyCheck" }, done);
  }

  /** True if every other running replica of a group has answered, and one of them has passed. */
  hasGoodSource(id: GroupId): boolean {
    const { otherHostsOf, isUp } = this.#options;
    const reports = otherHostsOf(id).filter(isUp)
      .map((host) => this.#peers.get(host)?.report);
    const hasPassed = (report?: CheckReport) =>
      report?.passedChecks.includes(id);
    return reports.some(hasPassed) &&
      reports.every((report) =>
        hasPassed(report) || report?.failedChecks.includes(id)
      );
  }

  reportTo(host: HostId): CheckReport {
    const answers = [...this.#peers.get(host)?.answers ?? []];
    const passed = answers.filter(([id, { store, hasEnded }]) =>
      hasEnded && store === this.#sourceOf(id)?.group.store &&
      store.keyCheck.fault === null
    );
    return {
      failedChecks: this.failed.map(({ group }) => group.id),
      passedChecks: passed.map(([id]) => id),
    };
  }

  /** Takes the report of another node, and begins the checks that its failures ask for. */
  receive(host: HostId, report: CheckReport): void {
    const answers = this.#peers.get(host)?.answers ??
      new Map<GroupId, Answer>();
    this.#peers.set(host, { report, answers });
    const asked = new Set(report.failedChecks);
    for (const [id, { store, cancel }] of answers) {
      if (asked.has(id) && store === this.#sourceOf(id)?.group.store) continue;
      cancel();
      answers.delete(id);
    }
    for (const id of asked) {
      const replica = this.#sourceOf(id);
      if (replica === undefined || hasFailed(replica)) continue;
      answers.getOrInsertComputed(id, () => this.#beginAnswer(replica));
    }
  }

  /** In their share of the time, the checks would take three minutes for a million keys. */
  #hurryIfQuiet(): void {
    const { replicas: { requestCount }, scheduler, tickMs } = this.#options;
    const perSecond = 1000 * (requestCount - this.#requestCount) / tickMs;
    this.#requestCount = requestCount;
    if (perSecond <= QUIET_REQUESTS_PER_SECOND) {
      scheduler.refund("keyCheck", tickMs);
    }
  }

  /** This node's replica of a group, if it could be copied. An empty replica passes any check. */
  #sourceOf(id: GroupId): HostedReplica | undefined {
    const { replicas } = this.#options;
    const replica = replicas.get(id);
    const hasData = replicas.votesIn(id) && replica!.group.isFilled;
    return hasData && !replica!.isDamaged ? replica : undefined;
  }

  /** The failed replica may serve wrong data until the answer comes, so this check runs faster. */
  #beginAnswer(replica: HostedReplica): Answer {
    const options = { priority: "background", owner: this } as const;
    const answer = {
      store: replica.group.store,
      hasEnded: false,
      cancel: this.#run(replica, options, (): void => {
        answer.hasEnded = true;
      }),
    };
    return answer;
  }

  /** Checks the current store of a replica. The check ends early if that store is out of use. */
  #run(
    replica: HostedReplica,
    options: Pick<JobOptions, "priority" | "owner">,
    done: () => void,
  ): Cancel {
    const { group, group: { store }, disk } = replica;
    const steps = store.keyCheck.check();
    const step = () => {
      let hasMore = false;
      if (group.store === store) {
        replica.guard(() =>
          hasMore = !disk.rows.probe(() => steps.next()).done
        );
      }
      if (hasMore) return true;
      steps.return();
      this.#noteFailure(replica);
      done();
      return false;
    };
    const cancel = this.#options.scheduler.schedule(step, options);
    return () => {
      cancel();
      steps.return();
    };
  }

  #noteFailure(replica: HostedReplica): void {
    if (!hasFailed(replica) || this.#failed.has(replica)) return;
    const { group, disk } = replica;
    this.#failed.add(replica);
    // A quiescent replica would neither hand its leadership over, nor commit the fault.
    group.quiescence.disturb();
    disk.requestCommit();
    this.#options.logger.error(
      `${
        faultError(replica).message
      }. Its reads may be wrong. It stays in use until another ` +
        "replica has passed the same check, and there is a majority without it",
    );
  }
}

/** The error that says what a failed check has found. */
export function faultError({ group, disk }: HostedReplica): DkvError {
  return corruptError(disk.path, `its key index ${group.store.keyCheck.fault}`);
}

function hasFailed({ isHalted, group }: HostedReplica): boolean {
  return !isHalted && group.store.keyCheck.fault !== null;
}
