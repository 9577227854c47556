/**
 * Decides which calls of a line (`line.ts`) are refused, unsent, when more calls arrive than the
 * store can serve. Otherwise, each call would leave the line just before its deadline, and the
 * store would work only for callers who have given up. Only calls with a fixed timeout are refused.
 *
 * A waiting call is refused if it has less than two round trips left. Such a call proves that the
 * line is too long for its timeout, so the line is then kept short until the refusals end. In a
 * line that stayed almost as long as the timeout, a transaction would have no time for its second
 * step, and each slow response would leave a write with an unknown outcome. That makes the store
 * refuse the client's other writes in flight (`Session.givenUp`).
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { performance } from "../../base/time/timer.ts";

/** In an overloaded line, a new call waits for at most this share of the missed timeout. */
const WAIT_SHARE_MAX = 0.1;
/** An overloaded line takes no new call while its first call has waited for this share. */
const ADMISSION_SHARE_MAX = 0.02;
/** A line is no longer overloaded when it has refused no call for this long. */
const CALM_MS = 1000;

/** A call with a fixed timeout that has waited in a line. @internal */
export interface WaitingCall {
  /** The timeout of the whole call, with all its steps. */
  readonly timeoutMs: number;
  /** The time until the deadline; negative after it. */
  readonly leftMs: number;
  /** The time in this line. */
  readonly waitedMs: number;
  /** True if the store has answered an earlier step, whose work a refusal would waste. */
  readonly hasBegun: boolean;
}

/** Serves one line. @internal */
export class LoadShedder {
  /** How long the last answered call took after it had left the line. */
  roundTripMs = 0;
  /** The longest timeout that a call has missed in this overload; 0 without an overload. */
  #missedMs = 0;
  #refusedAtMs = 0;
  /**
   * The error that consecutive refused calls share. Capturing a stack for each of them would take
   * the CPU time that the client needs for the other calls.
   */
  #refusal: DkvError | undefined;

  /**
   * Call when a call with this fixed timeout has found the line full. A fast store fills the line
   * before any call is late, and the line would then stay full for as long as the overload lasts.
   */
  noteFull(timeoutMs: number, nowMs: number): void {
    this.#forgetIfCalm(nowMs);
    this.#missedMs = Math.max(this.#missedMs, timeoutMs);
    this.#refusedAtMs = nowMs;
  }

  /**
   * Returns OVERLOADED if a new call with this fixed timeout must not even join the line, whose
   * first call has waited since `firstStartedMs`. Encoding and keeping calls only to refuse them
   * later would take the CPU time that the client needs for the other calls.
   */
  refusalOfNew(
    timeoutMs: number,
    firstStartedMs: number,
  ): DkvError | undefined {
    if (timeoutMs > this.#missedMs) return undefined;
    const nowMs = performance.now();
    this.#forgetIfCalm(nowMs);
    // With a longer wait, the line stands still, and an outage must not prolong the overload.
    const share = (nowMs - firstStartedMs) / this.#missedMs;
    const isExcess = share > ADMISSION_SHARE_MAX && share <= WAIT_SHARE_MAX;
    return this.#refusalIf(isExcess, nowMs);
  }

  /** Returns OVERLOADED if a call in the line must fail. `nowMs` is `performance.now()`. */
  refusalOf(call: WaitingCall, nowMs: number): DkvError | undefined {
    const { timeoutMs, leftMs, waitedMs, hasBegun } = call;
    this.#forgetIfCalm(nowMs);
    // Without `waitedMs`, one slow response would refuse all calls, and none would measure again.
    const isLate = leftMs <= Math.min(2 * this.roundTripMs, waitedMs);
    if (isLate) this.#missedMs = Math.max(this.#missedMs, timeoutMs);
    const isExcess = !hasBegun && timeoutMs <= this.#missedMs &&
      waitedMs > WAIT_SHARE_MAX * this.#missedMs;
    return this.#refusalIf(isLate || isExcess, nowMs);
  }

  #refusalIf(isRefused: boolean, nowMs: number): DkvError | undefined {
    if (isRefused) {
      this.#refusedAtMs = nowMs;
      this.#refusal ??= overloadedError();
    } else this.#refusal = undefined;
    return this.#refusal;
  }

  #forgetIfCalm(nowMs: number): void {
    if (nowMs - this.#refusedAtMs > CALM_MS) this.#missedMs = 0;
  }
}

function overloadedError(): DkvError {
  const text =
    "The call was not sent: more calls wait in this client than the store can serve within their timeouts";
  return new DkvError("OVERLOADED", text);
}
