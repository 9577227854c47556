/**
 * Runs the work of a group that may take longer than a time slice. The node's scheduler
 * (`base/resources/scheduler.ts`) runs such a job step by step, and lets Raft go on in between.
 * Without that, a large delete would hold up heartbeats until the followers elect another leader.
 *
 * @module
 */

import type { Step } from "../../base/resources/scheduler.ts";
import type { GroupOutputs } from "./group_options.ts";

export type Job =
  /** Applies committed entries. */
  | "apply"
  /** Continues an entry that is too large for one step. */
  | "resume"
  /** Commits the rows, which the next entry waits for. */
  | "commitOverdue"
  /** Commits the rows, now that the disk has done what an earlier attempt has waited for. */
  | "commitAgain"
  /** Sends earlier changes to the watchers that are behind. */
  | "deliverHistory"
  /** Deletes the rows of compacted versions. */
  | "removeRows"
  /** Merges the key index. */
  | "merge";

/**
 * The scheduler's priority for each job. `apply` has the longest time slices, because writes wait
 * for it. `bulk` has short slices, and `background` also pauses between its slices.
 */
const PRIORITIES = {
  apply: "apply",
  resume: "bulk",
  commitOverdue: "apply",
  commitAgain: "background",
  deliverHistory: "bulk",
  removeRows: "bulk",
  merge: "background",
} as const;

/** The jobs of one group. At most one job of each kind runs at a time. */
export class Jobs {
  readonly #outputs: Pick<GroupOutputs, "runJob">;
  /** The jobs that didn't finish at once, and that the scheduler continues in later time slices. */
  readonly #scheduled = new Set<Job>();
  #isClosed = false;

  constructor(outputs: Pick<GroupOutputs, "runJob">) {
    this.#outputs = outputs;
  }

  /** True if the scheduler is continuing this job, outside the Ready cycle that began it. */
  isScheduled(job: Job): boolean {
    return this.#scheduled.has(job);
  }

  /** Calls `step` until it returns false. Does nothing if a job of this kind is running already. */
  run(job: Job, step: Step): void {
    if (this.#scheduled.has(job)) return;
    const next = () => {
      const hasMore = !this.#isClosed && step();
      if (!hasMore) this.#scheduled.delete(job);
      return hasMore;
    };
    if (!this.#outputs.runJob(next, PRIORITIES[job])) this.#scheduled.add(job);
  }

  /** Ends every job before its next step. */
  close(): void {
    this.#isClosed = true;
  }
}
