/**
 * The layout of the memory that the watchdog thread of `freezes.ts` shares with the main thread.
 * The watchdog counts the time in which the process runs, from which the main thread learns that
 * the process was frozen. Each slot is an index in an `Int32Array`.
 *
 * @module
 */

/** The slot with the milliseconds for which the watchdog has run. */
export const AWAKE_MS = 0;
/** The slot that is 1 once the watchdog counts. */
export const HAS_STARTED = 1;
/** The slot that is 1 once the watchdog must end. */
export const MUST_STOP = 2;
/**
 * The slot that counts the `PulseTarget` messages (`pulse.ts`) that the watchdog hasn't read yet.
 * While there are any, the watchdog must run its event loop to receive them.
 */
export const UNREAD_TARGETS = 3;
export const SLOTS = 4;
/** The watchdog updates its count at least this often. */
export const ROUND_MS = 200;
