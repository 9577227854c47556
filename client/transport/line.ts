/**
 * The lines in which calls wait inside the client: for room in a pipeline, for the earlier calls on
 * their key, or after a conflict. All lines have the same two rules.
 *
 * - While a call waits, the client's timeout starts again whenever the store answers a call ahead
 *   of it. Otherwise, the last calls of a large `Promise.all` would fail on a healthy cluster. A
 *   call's own `timeoutMs` never starts again.
 * - A call is refused at once if its line is too long, in calls or in bytes.
 *
 * `load_shedder.ts` says which calls with their own `timeoutMs` are refused under overload.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { DkvError } from "../../base/errors.ts";
import type { LoadShedder } from "./load_shedder.ts";

/** What the calls in one line share. @internal */
export interface Line {
  /** When the store last answered a call at the front, by `performance.now()`; 0 if it hasn't. */
  movedMs: number;
  /** Absent after a conflict, where `Deadline.reserveLastPart` keeps late calls from being sent. */
  readonly shedder?: LoadShedder;
}

/**
 * @param bytes The size of the requests that the client has made for the waiting calls. It is 0 in
 *   a line whose calls make their requests only when they reach the front.
 * @throws {DkvError} OVERLOADED if a line of this length has no room for another call.
 */
export function checkRoomInLine(calls: number, bytes = 0): void {
  const callsMax = CLIENT_LIMITS.clientWaitingCallsMax;
  const bytesMax = CLIENT_LIMITS.clientWaitingBytesMax;
  if (calls >= callsMax) {
    const text = `Too many calls wait in this client: ${
      calls + 1
    }, at most ${callsMax} (clientWaitingCallsMax)`;
    throw new DkvError("OVERLOADED", text);
  }
  if (bytes > bytesMax) {
    const text =
      `The calls that wait in this client are too large: ${bytes} bytes, at most ${bytesMax} (clientWaitingBytesMax)`;
    throw new DkvError("OVERLOADED", text);
  }
}
