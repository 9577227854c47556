/**
 * The lines in which calls wait inside the client: for room in a pipeline, for the earlier calls on
 * their key, or after a conflict. All lines have the same two rules.
 *
 * - While a call waits, the client's timeout starts again whenever the store answers a call ahead
 *   of it. Otherwise, the last calls of a large `Promise.all` would fail on a healthy cluster. A
 *   call's own `timeoutMs` never starts again.
 * - A call is refused at once if its line is too long.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { DkvError } from "../../base/errors.ts";

/** What the calls in one line share. @internal */
export interface Line {
  /** When the store last answered a call at the front, by `performance.now()`; 0 if it hasn't. */
  movedMs: number;
}

/** @throws {DkvError} OVERLOADED if a line with this many calls has no room for another. */
export function checkRoomInLine(calls: number): void {
  const callsMax = CLIENT_LIMITS.clientWaitingCallsMax;
  if (calls < callsMax) return;
  const text = `Too many calls wait in this client: ${
    calls + 1
  }, at most ${callsMax} (clientWaitingCallsMax)`;
  throw new DkvError("OVERLOADED", text);
}
