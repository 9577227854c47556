/**
 * Decides what becomes of a job whose handler has failed. Normally, a failure uses up one of the
 * message's retries. But a failure is "excused" if it says nothing about the job, as when the store
 * has refused a call of the handler. The job then runs again, and keeps its retries. Otherwise, a
 * long outage would turn healthy jobs into dead letters.
 *
 * @module
 */

import { GiveUpError, RetryAfterError } from "./handler_errors.ts";
import type { HandlerRun } from "./handler_run.ts";
import { type FailureKind, failureKindOf } from "./refused_messages.ts";

/**
 * How many timeouts of one delivery are treated like refusals. A timeout may come from an outage,
 * but also from a handler that is always too slow, and whose message would otherwise wait forever.
 */
export const TIMEOUTS_MAX = 3;
/** The pause before a message runs again that has gone back to the store after a refusal. */
export const REFUSAL_PAUSE_MS = 2000;

/** What the listener does with a failed job. */
export type Fate =
  /** Report the failure. That uses up a retry, or makes a dead letter if no retry is left. */
  | { readonly type: "fail" }
  /** Report the failure, and make the message a dead letter at once. */
  | { readonly type: "giveUp" }
  /** Ask the store to deliver the message again after a pause. That uses up no retry. */
  | { readonly type: "retryAfter"; readonly delayMs: number }
  /** Keep the message, and run its handler again later (`refused_messages.ts`). */
  | { readonly type: "wait"; readonly kind: FailureKind }
  /** Like `wait`, unless the store says that a commit of the handler has completed the message. */
  | { readonly type: "askThenWait"; readonly kind: FailureKind }
  /** Report nothing. The store takes the message back when the listener leaves the queue. */
  | { readonly type: "drop" };

/** All that decides the fate of a job. */
export interface FailedJob {
  /** What the handler has thrown, or why the listener has aborted it. */
  readonly error: unknown;
  readonly run: Pick<
    HandlerRun,
    "timeout" | "isInterrupted" | "mayHaveCompleted" | "keepsKey"
  >;
  /** The store's count of the message's attempts; 1 in the first delivery. */
  readonly attempt: number;
  /** How many timeouts of the store's calls the listener has excused in this delivery. */
  readonly timeouts: number;
  readonly hasRateLimit: boolean;
  /**
   * True in a listener for all tenants for a suspect: a message that runs alone, because it may
   * crash the program (`suspect_gate.ts`).
   */
  readonly isTenantsSuspect: boolean;
  /** False if the job's session starts no more handlers. */
  readonly isSessionOpen: boolean;
}

export function fateOf(job: FailedJob): Fate {
  const kind = kindOfFailure(job);
  if (!isExcused(job, kind)) return fateOfFault(job.error);
  if (!job.isSessionOpen) return { type: "drop" };
  if (mustWaitInStore(job)) {
    return { type: "retryAfter", delayMs: REFUSAL_PAUSE_MS };
  }
  return { type: job.run.mayHaveCompleted ? "askThenWait" : "wait", kind };
}

/**
 * Returns the value that a handler has thrown, unless {@linkcode fateOf} can't inspect it, as with
 * a revoked proxy. An ordinary error then takes its place, so that the job still gets a fate.
 */
export function inspectable(thrown: unknown): unknown {
  try {
    failureKindOf(thrown);
    fateOfFault(thrown);
    return thrown;
  } catch {
    return new Error("The handler threw a value that can't be inspected");
  }
}

function kindOfFailure({ run, error }: FailedJob): FailureKind {
  // The job has exceeded its own time limit. The kind "timeout" is for calls of the store.
  if (run.timeout !== null) return "fault";
  // What a handler does after the listener has aborted its signal says nothing about the job.
  if (run.isInterrupted) return "refusal";
  // The handler has chosen a fate, even if a refusal is the cause of its error.
  if (error instanceof GiveUpError || error instanceof RetryAfterError) {
    return "fault";
  }
  return failureKindOf(error);
}

function isExcused(job: FailedJob, kind: FailureKind): boolean {
  if (kind !== "timeout") return kind === "refusal";
  // The listener forgets a message that goes back to the store, and so can't count its timeouts.
  // It takes each earlier attempt for a timeout instead.
  const timeouts = mustWaitInStore(job) ? job.attempt - 1 : job.timeouts;
  return timeouts < TIMEOUTS_MAX;
}

/** True if the listener must not keep the message until its next run. */
function mustWaitInStore(job: FailedJob): boolean {
  // Under a rate limit, each delivery allows only one start, so the next run needs a new delivery.
  if (job.hasRateLimit) return true;
  // No other job starts beside a suspect, so all other tenants of its shard would have to wait.
  if (job.isTenantsSuspect) return true;
  // A message that keeps its ordering key counts as running even after its completion. So asking
  // for its state wouldn't tell the listener whether the handler must run again.
  return job.run.keepsKey && job.run.mayHaveCompleted;
}

function fateOfFault(error: unknown): Fate {
  if (error instanceof RetryAfterError) {
    return { type: "retryAfter", delayMs: error.delayMs };
  }
  return { type: error instanceof GiveUpError ? "giveUp" : "fail" };
}
