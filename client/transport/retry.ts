/**
 * The client's one rule for retries. After an error that time or another node can fix, the client
 * tries again until the timeout, with random pauses that double. If it gives up on a write that a
 * node may have applied, the caller gets an {@linkcode OutcomeUnknownError}.
 *
 * Everything here is a pure function: the caller passes the time that is left and a random number,
 * and carries out the decision.
 *
 * @module
 */

import { ERROR_TABLE, type ErrorClass } from "../../base/error_table.ts";
import {
  DkvError,
  hasClass,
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
 * The time that another attempt needs, for a write or after a timeout. With less time, the response
 * would probably come too late. A write that is known to have failed would then end with an unknown
 * outcome, and a node that is only busy would seem unreachable.
 */
const ATTEMPT_MS_MIN = 300;

/**
 * What a refusal of each class depends on. That tells whether another copy of the same write can
 * have been accepted: never (`request`), only by a node with other settings (`node`), or by any
 * node, a moment earlier or later (`state`).
 */
const DEPENDS_ON: Record<ErrorClass, "request" | "node" | "state"> = {
  invalid: "request",
  tooLarge: "node",
  unsupported: "node",
  precondition: "state",
  denied: "state",
  full: "state",
  busy: "state",
  unavailable: "state",
  timeout: "state",
  damaged: "state",
  unknown: "state",
};

/**
 * The AUTH_FAILED of a client with a password function. The function may return the right password
 * next time, so whatever outlasts an outage, such as a lease or a listener, outlasts this error.
 */
export class PendingLoginError extends DkvError {
  constructor(message: string, options: { cause?: unknown } = {}) {
    super("AUTH_FAILED", message, options);
  }
}

/** A node is ready, but shows only a part of its status, because the login hasn't ended in time. */
export class LateLoginError extends DkvError {
  constructor(address: string, cause: Error) {
    const text =
      `${address} responds, but the login hasn't ended in time: ${cause.message}`;
    super("DEADLINE_EXCEEDED", text, { cause });
  }
}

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
  /** The time that is allowed for the upload of a large request. Default: 0. */
  readonly uploadMs?: number;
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
  const isFinal = stream === undefined && refusesEveryCopy(error);
  const maybeApplied = isWrite && !isFinal &&
    (isLost || call.maybeApplied === true);
  const avoidsNode = stream !== undefined || shouldAvoidNode(error);
  const facts = { isLost, maybeApplied, avoidsNode };
  // A stream usually ends because its node has died, and a pause would prolong every failover.
  if (stream !== undefined) return { ...facts, type: "retry", pauseMs: 0 };
  // A busy node refuses a large request only after receiving it, so quick retries would keep it
  // busy.
  const extraMs = hasClass(error, "busy")
    ? Math.min(call.uploadMs ?? 0, call.leftMs / 2)
    : 0;
  const { random } = call;
  const pauseMs = backoffMs(call.attempts, { random }) + random * extraMs;
  const needsTime = (isWrite && !maybeApplied) || hasClass(error, "timeout");
  const attemptMs = needsTime ? ATTEMPT_MS_MIN : 0;
  // A write states a log index from before its first attempt. SESSION_EXPIRED means that the store
  // has forgotten writes after that index. The next attempt states a newer index, so the store
  // takes it for a new write. That is safe only if no earlier attempt can have been applied.
  const mayApplyTwice = error.code === "SESSION_EXPIRED" && maybeApplied;
  // Timeouts are retried too: a node reports the end of the attempt's time, not of the call's time.
  const mayRetry = isOutage(error) && !isFinal && !mayApplyTwice;
  if (mayRetry && pauseMs + attemptMs < call.leftMs) {
    // A node that lets a read time out may be far behind the other nodes.
    facts.avoidsNode ||= !isWrite && error.code === "DEADLINE_EXCEEDED";
    return { ...facts, type: "retry", pauseMs };
  }
  return { ...facts, type: "fail", error: finalError(error, { maybeApplied }) };
}

/**
 * True if the error proves that no copy of the write has had an effect, or ever will. With
 * `isStored`, the store keeps the error as the result of the write, and so applies no later copy.
 */
function refusesEveryCopy(error: DkvError): boolean {
  return error.noEffect && (error.isStored || dependsOn(error) === "request");
}

function dependsOn({ code }: DkvError) {
  return DEPENDS_ON[ERROR_TABLE[code].class];
}

function isAttemptLost(error: DkvError, call: FailedCall): boolean {
  if (call.stream !== undefined) return call.stream === "broken";
  // An unreachable node may have received the attempt before the connection broke.
  return !error.noEffect || error.code === "UNREACHABLE" ||
    (call.usesFetch === true && !error.isStored &&
      dependsOn(error) === "state");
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
  // The search for another node is also what logs a client in again.
  return hasClass(error, "unavailable") ||
    hasCode(error, "OUTCOME_UNKNOWN", "AUTH_TOKEN_INVALID");
}

/** True if a retry, perhaps on another node, may succeed after this error. */
export function isTransient(error: DkvError): boolean {
  return shouldAvoidNode(error) || hasClass(error, "busy") ||
    error instanceof PendingLoginError;
}

/** Like {@linkcode isTransient}, but also true for a timeout. Accepts any thrown value. */
export function isOutage(error: unknown): boolean {
  return error instanceof DkvError &&
    (isTransient(error) || hasClass(error, "timeout"));
}

/** True if the error is the store's answer to a call, such as the refusal of a duplicate. */
export function isAnswer(error: unknown): boolean {
  return error instanceof DkvError && !isOutage(error);
}
