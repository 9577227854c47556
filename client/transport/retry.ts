/**
 * The client's one rule for retries. After an error that time or another node can fix, the client
 * tries again until the timeout, with random pauses that double. If it gives up on a write that a
 * node may have applied, the caller gets an {@linkcode OutcomeUnknownError}.
 *
 * Everything here is a pure function: the caller passes the time that is left and a random number,
 * and carries out the decision.
 *
 * @see docs/decisions.md#the-client-has-one-rule-for-retries
 * @module
 */

import {
  DkvError,
  type ErrorCode,
  hasCode,
  OutcomeUnknownError,
} from "../../base/errors.ts";

/**
 * The longest pause after the first failure, and after any failure. A conflict between transactions
 * is over after one commit, whereas an outage may last as long as an election or a restart. A
 * queue's job that the store has refused may have to wait until an operator makes room.
 */
const BACKOFF = {
  outage: { firstMs: 40, maxMs: 1000 },
  conflict: { firstMs: 2, maxMs: 100 },
  refusal: { firstMs: 200, maxMs: 10_000 },
} as const;

/**
 * The time that another attempt of a write needs. With less time, the response would probably come
 * too late, and a write that is known to have failed would end with an unknown outcome.
 */
const WRITE_ATTEMPT_MS_MIN = 300;

/** The node can't serve this client now, but another node, or a new login, may help. */
const NODE_FAILURES: readonly ErrorCode[] = [
  "NO_LEADER",
  "NOT_LEADER",
  "SHUTTING_DOWN",
  "UNREACHABLE",
  "OUTCOME_UNKNOWN",
  "AUTH_TOKEN_INVALID",
  "WRONG_CLUSTER",
];

/** The node works, and may accept the same request a little later. */
const TEMPORARY_REFUSALS: readonly ErrorCode[] = [
  "OVERLOADED",
  "OUT_OF_ORDER",
  "DATABASE_RESTORING",
];

/**
 * A node sends these errors without knowing whether it has applied the write already. So if the
 * write was sent twice, they say nothing about the first copy.
 */
const EARLY_REFUSALS: readonly ErrorCode[] = [
  "NO_LEADER",
  "NOT_LEADER",
  "SHUTTING_DOWN",
  "OVERLOADED",
  "SESSION_EXPIRED",
];

/**
 * If one attempt of a write gets such an error, all its attempts do: either the write itself is
 * invalid, or the store remembers the error as the result of the write. So no attempt has had an
 * effect. Errors about limits and permissions don't belong here, because a node checks them before
 * the store recognizes a retry.
 */
const FINAL_ERRORS: readonly ErrorCode[] = [
  "KEY_EMPTY",
  "KEY_NOT_FOUND",
  "VALUE_INVALID",
  "RANGE_INVERTED",
  "REVISION_INVALID",
  "REVISION_FUTURE",
  "REVISION_COMPACTED",
  "LEASE_NOT_FOUND",
  "LEASE_EXISTS",
  "LEASE_INVALID",
  "DUPLICATE_KEY",
  "WRONG_SHARD",
  "DATABASE_EXISTS",
  "USER_EXISTS",
  "USER_NOT_FOUND",
  "ROLE_EXISTS",
  "ROLE_NOT_FOUND",
  "ROLE_NOT_GRANTED",
  "PERMISSION_NOT_GRANTED",
];

/** What is known about a call when one of its attempts has failed. */
export interface FailedCall {
  /** True if the call changes something. Default: false. */
  readonly isWrite?: boolean;
  /** The number of attempts so far, including the failed attempt. */
  readonly attempts: number;
  /** True if an earlier attempt of this write may have taken effect. Default: false. */
  readonly maybeApplied?: boolean;
  /** The time until the call's deadline; Infinity if it has none. */
  readonly leftMs: number;
  /** A random number from 0 to 1, such as `Math.random()`. */
  readonly random: number;
  /**
   * True if the attempt was sent with `fetch`. A browser silently sends a POST again when its
   * connection breaks, so the error may be the response to a second copy. Default: false.
   */
  readonly usesFetch?: boolean;
  /**
   * Set if the error has ended a stream that many calls share, and so isn't about this call:
   * `broken` if the node may have read the attempt, and `refused` if it certainly hasn't.
   */
  readonly stream?: "broken" | "refused" | undefined;
}

/** What to do about a failed attempt. */
export type RetryDecision =
  & {
    /** True if no error has told what became of this attempt, so a node may still carry it out. */
    readonly isLost: boolean;
    /** True if the call is a write, and this or an earlier attempt may have taken effect. */
    readonly maybeApplied: boolean;
    /** True if the next calls should go to another node. */
    readonly avoidsNode: boolean;
  }
  & (
    | { readonly type: "retry"; readonly pauseMs: number }
    | { readonly type: "fail"; readonly error: DkvError }
  );

/** Decides whether a call is sent again after this error and when, or with which error it fails. */
export function afterFailure(error: DkvError, call: FailedCall): RetryDecision {
  const { isWrite = false, stream } = call;
  const isLost = isAttemptLost(error, call);
  const isFinal = stream === undefined && FINAL_ERRORS.includes(error.code);
  const maybeApplied = isWrite && !isFinal &&
    (isLost || call.maybeApplied === true);
  const avoidsNode = stream !== undefined || shouldAvoidNode(error);
  const facts = { isLost, maybeApplied, avoidsNode };
  // A stream usually ends because its node has died, and a pause would prolong every failover.
  if (stream !== undefined) return { ...facts, type: "retry", pauseMs: 0 };
  const pauseMs = backoffMs(call.attempts, { random: call.random });
  const attemptMs = isWrite && !maybeApplied ? WRITE_ATTEMPT_MS_MIN : 0;
  // The next attempt states a newer log index, so the store takes it for a new write. That is safe
  // only if no earlier attempt can have been applied.
  const mayRenew = error.code === "SESSION_EXPIRED" && !maybeApplied;
  if ((isTransient(error) || mayRenew) && pauseMs + attemptMs < call.leftMs) {
    return { ...facts, type: "retry", pauseMs };
  }
  return { ...facts, type: "fail", error: finalError(error, { maybeApplied }) };
}

function isAttemptLost(error: DkvError, call: FailedCall): boolean {
  if (call.stream !== undefined) return call.stream === "broken";
  // An unreachable node may have received the attempt before the connection broke.
  return !error.noEffect || error.code === "UNREACHABLE" ||
    call.usesFetch === true && EARLY_REFUSALS.includes(error.code);
}

/**
 * The pause after a number of failures in a row, counted from 1: a random share of a limit that
 * doubles with each failure (exponential backoff with full jitter). Without the random share,
 * callers that have failed together would all come back together.
 */
export function backoffMs(
  failures: number,
  { random, cause = "outage" }: {
    /** A random number from 0 to 1. */
    readonly random: number;
    readonly cause?: keyof typeof BACKOFF;
  },
): number {
  const { firstMs, maxMs } = BACKOFF[cause];
  return random * Math.min(firstMs * 2 ** (failures - 1), maxMs);
}

/**
 * What the caller gets when a call ends without a result, because of an error, a timeout or an
 * abort. The bare reason would make the caller believe that a write has had no effect.
 */
export function finalError<Reason>(
  reason: Reason,
  { maybeApplied }: { readonly maybeApplied: boolean },
): Reason | DkvError {
  const error = hasCode(reason, "OUT_OF_ORDER") ? lateError(reason) : reason;
  if (!maybeApplied || error instanceof OutcomeUnknownError) return error;
  return new OutcomeUnknownError(error);
}

/**
 * The error for a call whose last attempt got OUT_OF_ORDER. The client retries that error until
 * the time is up, and its message is about sequence numbers, which programs never see.
 */
function lateError(cause: DkvError): DkvError {
  const text =
    "The time ran out while the call waited for an earlier write of this client";
  return new DkvError("DEADLINE_EXCEEDED", text, { cause });
}

/** True if the next calls should go to another node after this error. */
export function shouldAvoidNode(error: DkvError): boolean {
  return NODE_FAILURES.includes(error.code);
}

/** True if a retry, perhaps on another node, may succeed after this error. */
export function isTransient(error: DkvError): boolean {
  return shouldAvoidNode(error) || TEMPORARY_REFUSALS.includes(error.code);
}

/** True if a call that has used up its retries with this error may succeed if it is made again. */
export function isOutage(error: unknown): boolean {
  return error instanceof DkvError &&
    (isTransient(error) || error.code === "DEADLINE_EXCEEDED" ||
      error.code === "SESSION_EXPIRED");
}
