/**
 * The state of a job that a listener holds, and the counts that follow from these states.
 *
 * ```text
 *                 stalled
 *                   ▲ │
 *                   │ ▼
 *   unstarted ─▶  running ─▶ ended
 *                   ▲ │
 *                   │ ▼
 *                 refused
 * ```
 *
 * A job can also end in each other state, for example when its listener stops.
 *
 * @module
 */

/**
 * Only a `running` job counts for the listener's `concurrency`. In two states, a job _waits for the
 * store_:
 *
 * - `stalled`: a call of its handler has had no answer for a second. Only a listener for all
 *   tenants has this state (`shared_pool.ts`).
 * - `refused`: its handler has failed through no fault of its own, as when the store has refused
 *   one of its calls, and will run again after a pause (`job_fate.ts`).
 */
export type JobState =
  | "unstarted"
  | "running"
  | "stalled"
  | "refused"
  | "ended";

export function waitsForStore(state: JobState): boolean {
  return state === "stalled" || state === "refused";
}

/** Counts the jobs of a session, or of all sessions of a listener. */
export class JobCounts {
  running = 0;
  /** The stalled and the refused jobs. */
  waitingForStore = 0;
  readonly #waitingByTenant = new Map<string | undefined, number>();
  readonly #totals: JobCounts | undefined;

  /** `totals` gets each change, too. */
  constructor(totals?: JobCounts) {
    this.#totals = totals;
  }

  /** One tenant's part of {@linkcode waitingForStore}. */
  waitingForStoreOf(tenant: string | undefined): number {
    return this.#waitingByTenant.get(tenant) ?? 0;
  }

  /** Counts a job in its present state, or with -1 stops counting it. */
  add(
    job: { readonly state: JobState; readonly tenant: string | undefined },
    change: 1 | -1,
  ): void {
    this.#totals?.add(job, change);
    if (job.state === "running") this.running += change;
    if (!waitsForStore(job.state)) return;
    this.waitingForStore += change;
    const count = this.waitingForStoreOf(job.tenant) + change;
    if (count === 0) this.#waitingByTenant.delete(job.tenant);
    else this.#waitingByTenant.set(job.tenant, count);
  }
}
