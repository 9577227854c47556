/**
 * Lets a call that returns a cursor end in time. On a cold disk, a call that is bounded only by its
 * work could outlast the client's timeout.
 *
 * @module
 */

/**
 * True once a call that returns a cursor has had its time, such as `LIMITS.scanMsMax`. The call
 * must still make some progress. The store has no clock, so the node passes this function.
 */
export type IsLate = () => boolean;
export const NEVER_LATE: IsLate = () => false;
