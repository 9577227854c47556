/**
 * Decides which calls of a line (`line.ts`) are refused, unsent, when more calls arrive than the
 * store can serve. Only calls with a fixed timeout, which is their own `timeoutMs` (`timeout.ts`),
 * are refused. The other calls are _patient_: they have the client's timeout, which starts again
 * whenever the store answers a call ahead of them.
 *
 * A waiting call is refused if it has less than two round trips left. Such a call proves that the
 * line is too long for its timeout, so the line then counts as overloaded, and is kept short until
 * the refusals end. In a line that stayed almost as long as the timeout, a transaction would have
 * no time for its second request, and each slow response would leave a write with an unknown
 * outcome. Each such write makes the store refuse the client's other writes in flight
 * (`Session.givenUp`).
 *
 * The longest timeout of a call that was late, or found the line full, is the "missed timeout", by
 * which the waits in an overloaded line are measured.
 *
 * @module
 */

import { performance } from "../../base/time/timer.ts";
import type { Timeout } from "./timeout.ts";

/** In an overloaded line, a new call waits for at most this share of the missed timeout. */
const WAIT_SHARE_MAX = 0.1;
/** An overloaded line takes no new call while its first call has waited for this share. */
const ADMISSION_SHARE_MAX = 0.02;
/** A line is no longer overloaded when it has refused no call for this long. */
const CALM_MS = 1000;

/** Serves one line. @internal */
export class LoadShedder {
  /** How long the last answered call took after it had left the line. */
  roundTripMs = 0;
  /** The longest timeout that a call has missed in this overload; 0 without an overload. */
  #missedMs = 0;
  #refusedAtMs = 0;

  /**
   * Call when a call has found the line full. A fast store fills the line before any call is late,
   * and the line would then stay full for as long as the overload lasts.
   */
  noteFull({ isPatient, fixedMs }: Timeout, nowMs: number): void {
    if (isPatient) return;
    this.#forgetIfCalm(nowMs);
    this.#missedMs = Math.max(this.#missedMs, fixedMs);
    this.#refusedAtMs = nowMs;
  }

  /**
   * True if a new call must not even join the line, whose first call has waited since
   * `firstJoinedMs`. Encoding and keeping calls only to refuse them later would take the CPU time
   * that the client needs for the other calls.
   */
  refusesNew(timeout: Timeout, firstJoinedMs: number): boolean {
    if (!this.#mayBeExcess(timeout)) return false;
    const nowMs = performance.now();
    this.#forgetIfCalm(nowMs);
    // With a longer wait, the line stands still, and an outage must not prolong the overload.
    const share = (nowMs - firstJoinedMs) / this.#missedMs;
    const isExcess = share > ADMISSION_SHARE_MAX && share <= WAIT_SHARE_MAX;
    if (isExcess) this.#refusedAtMs = nowMs;
    return isExcess;
  }

  /** True if a call in the line must fail. The times are by `performance.now()`. */
  refuses(
    timeout: Timeout,
    { joinedMs, nowMs }: { joinedMs: number; nowMs: number },
  ): boolean {
    this.#forgetIfCalm(nowMs);
    const waitedMs = nowMs - joinedMs;
    // The call needs two round trips, but at most as long as it has waited. Without that bound, one
    // slow response would get all calls refused, and no call would measure a new round trip.
    const neededMs = Math.min(2 * this.roundTripMs, waitedMs);
    const isLate = timeout.leftAt(nowMs) <= neededMs;
    if (isLate) this.#missedMs = Math.max(this.#missedMs, timeout.fixedMs);
    const isExcess = this.#mayBeExcess(timeout) &&
      waitedMs > WAIT_SHARE_MAX * this.#missedMs;
    if (isLate || isExcess) this.#refusedAtMs = nowMs;
    return isLate || isExcess;
  }

  /**
   * True if a call may be refused to keep the line short. A call with a longer timeout than the
   * missed timeout is spared. So is a call that has begun, because refusing it would waste the work
   * of its earlier requests.
   */
  #mayBeExcess(timeout: Timeout): boolean {
    return timeout.fixedMs <= this.#missedMs && !timeout.hasBegun;
  }

  #forgetIfCalm(nowMs: number): void {
    if (nowMs - this.#refusedAtMs > CALM_MS) this.#missedMs = 0;
  }
}
