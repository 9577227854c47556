/**
 * Runs the checks of a node's key indexes (`store/key_index/key_sum.ts`), and finds out whether a
 * replica that has failed its check could be copied from a good replica. A check reads all keys
 * from the key index, and compares the sum of their hashes with the sum that the writes have kept.
 *
 * Failures and answers travel in the regular reports of the nodes (`cluster/load_reports.ts`):
 *
 * ```text
 *   node1   "g1 has failed" ──▶ node2, node3
 *   node2                       checks g1 now ── "g1 has passed" ──▶ node1
 *   node3                       checks g1 now ── "g1 has failed" ──▶ node1, which may be repaired
 * ```
 *
 * The checks take 4% of the time of a busy node, and about half the time of a quiet node. They
 * don't cover past revisions. A check never ends while programs add keys in descending order faster
 * than it reads; the alert `DkvVerificationOverdue` then fires.
 *
 * @module
 */

import type { DkvError } from "../../base/errors.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import type { JobOptions, Scheduler } from "../../base/resources/scheduler.ts";
import type { Cancel } from "../../base/time/clock.ts";
import type { Store } from "../../store.ts";
import type { GroupId, HostId } from "../../store/catalogue/catalogue.ts";
import { corruptError } from "../disk/errors.ts";
import { nodeOfMember } from "../peer/identity.ts";
import type { HostedReplica } from "../replicas/hosted_replica.ts";
import type { CheckReport } from "../load_reports.ts";

/** Up to this many reads and writes a second, the checks take about half of the node's time. */
const QUIET_REQUESTS_PER_SECOND = 200;
/** The load is measured over this time. In a single tick, a busy node may only wait for a sync. */
const SAMPLE_MS = 1000;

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

type Verdict = "passed" | "failed" | "unknown";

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

/**
 * Three things begin a check:
 *
 * - `tick` begins the _first check_ of each new store.
 * - The regular verification of the node's files (`verified_files.ts`) calls `check`.
 * - `receive` begins an _answer_: a faster check of a group whose replica on another node has
 *   failed. A defect in dkv can strike all replicas alike, and their last checks may be a day old,
 *   so an earlier pass isn't enough.
 *
 * This node has a _verdict_ on each other running replica: passed, failed, or still unknown. Other
 * modules decide by these verdicts what becomes of this node's failed replica:
 *
 * ```text
 *   verdicts                       method          the failed replica
 *   one has passed                 hasPassedPeer   stops serving clients
 *   one has passed, none unknown   hasGoodSource   may be repaired, if its group can spare it
 *   all but a receiver's failed    isBestSource    may send that receiver a snapshot
 * ```
 *
 * Whatever the verdicts, a failed replica tries to hand its leadership over. It sends no snapshot
 * unless it `isBestSource`. So the copy for a repair comes from a replica that has passed.
 */
export class KeyChecks {
  readonly #options: KeyChecksOptions;
  /** The stores whose first check has begun. A start, a snapshot and a split make new stores. */
  readonly #known = new WeakSet<Store>();
  #firstChecks = 0;
  /** The number of requests when the current sample began, and the result of the last sample. */
  #sample = { requestCount: 0, elapsedMs: 0, isQuiet: true };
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
    return [...this.#failed].filter((replica) => replica.hasFailedCheck);
  }

  /**
   * Call on every tick, before the replicas tick. Otherwise, a new replica could become dormant
   * (`../replicas/dormancy.ts`) before its first check has begun.
   */
  tick(): void {
    const { replicas, isUp } = this.#options;
    for (const replica of replicas.dormancy.awake) {
      const { id, store } = replica.group;
      this.#noteFailure(replica); // The file may have a fault from before the start.
      // A store's first check begins only when the first verification of its file has ended.
      if (this.#known.has(store) || replicas.isVerifying(id)) continue;
      this.#known.add(store);
      this.#firstChecks++;
      // The scheduler runs the jobs of one owner one after the other.
      const options = { priority: "keyCheck", owner: this } as const;
      this.#run(replica, options, () => this.#firstChecks--);
    }
    for (const replica of this.#failed) {
      if (!replica.hasFailedCheck) this.#failed.delete(replica);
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

  /** True if another replica of a group has passed its check since this node's replica failed. */
  hasPassedPeer(id: GroupId): boolean {
    return this.#verdictsOn(id).includes("passed");
  }

  /** Like {@linkcode hasPassedPeer}, but every other running replica must have answered. */
  hasGoodSource(id: GroupId): boolean {
    return this.hasPassedPeer(id) && !this.#verdictsOn(id).includes("unknown");
  }

  /**
   * True if all replicas that could send a snapshot to a node have failed, as this node's replica
   * has. Without that snapshot, the node would never catch up, and the group would lose a voter.
   */
  isBestSource(id: GroupId, receiverNode: string): boolean {
    return this.#verdictsOn(id, { exceptNode: receiverNode })
      .every((verdict) => verdict === "failed");
  }

  /** What the other running replicas of a group have reported. */
  #verdictsOn(id: GroupId, { exceptNode = "" } = {}): Verdict[] {
    const { otherHostsOf, isUp } = this.#options;
    return otherHostsOf(id)
      .filter((host) => isUp(host) && nodeOfMember(host) !== exceptNode)
      .map((host) => {
        const report = this.#peers.get(host)?.report;
        if (report?.failedChecks.includes(id)) return "failed";
        return report?.passedChecks.includes(id) ? "passed" : "unknown";
      });
  }

  /** This node's failures, and the groups that have passed the checks that `host` has asked for. */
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
      if (replica === undefined || replica.hasFailedCheck) continue;
      answers.getOrInsertComputed(id, () => this.#beginAnswer(replica));
    }
  }

  /**
   * Gives the checks more than their usual share of the time while the node has few requests. With
   * the usual share, they would take three minutes for a million keys.
   */
  #hurryIfQuiet(): void {
    const { replicas, scheduler, tickMs } = this.#options;
    const sample = this.#sample;
    // Refunded time doesn't count for the share of the checks.
    if (sample.isQuiet) scheduler.refund("keyCheck", tickMs);
    sample.elapsedMs += tickMs;
    if (sample.elapsedMs < SAMPLE_MS) return;
    // The count falls when a replica becomes dormant, which says nothing about the others.
    const { requestCount } = replicas;
    const added = Math.abs(requestCount - sample.requestCount);
    const isQuiet =
      1000 * added / sample.elapsedMs <= QUIET_REQUESTS_PER_SECOND;
    this.#sample = { requestCount, elapsedMs: 0, isQuiet };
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
        // With `probe`, the file doesn't remember damage that this step finds. Remembered damage
        // would stop the replica, even if a majority needs it.
        replica.guard(() =>
          hasMore = !disk.rows.file.probe(() => steps.next()).done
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
    if (!replica.hasFailedCheck || this.#failed.has(replica)) return;
    const { group, disk } = replica;
    this.#failed.add(replica);
    // An idle (quiescent) replica would neither hand its leadership over, nor commit the fault.
    group.quiescence.disturb();
    disk.requestCommit();
    this.#options.logger.error(
      `${
        faultError(replica).message
      }. Its reads may be wrong. It serves clients until ` +
        "another replica has passed the same check. See docs/operations/damage.md",
    );
  }
}

/** The error that says what a failed check has found. */
export function faultError({ group, disk }: HostedReplica): DkvError {
  return corruptError(disk.path, `its key index ${group.store.keyCheck.fault}`);
}
