/**
 * Refuses an `Unlock` that may have waited in the sockets of this node while the node was frozen:
 * its process didn't run at all (`base/freezes.ts`). The _thaw_ is the end of a freeze.
 *
 * The request names only a key, which is the same each time that a lease takes the lock. During the
 * freeze, the client may have given the request up and taken the lock again through another node.
 * The late request would then release that new lock. The node can't tell, because a proxy may never
 * pass the cancellation on. A client that still wants to unlock gets the error, and can repeat its
 * request.
 *
 * No node can recognize an `Unlock` that was delayed on its way, and whose cancellation was lost.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { lastThawMs } from "../../base/freezes.ts";

export const UNLOCK_PATH = "/v3lockpb.Lock/Unlock";

/** The time that a node gets after a freeze to read the requests that have waited. */
const BACKLOG_MS = 1000;

/** All times are readings of `performance.now()`. */
interface UnlockTimes {
  /** When the node read the request. */
  readonly receivedMs: number;
  /** When this node granted the lock; undefined if it didn't, or doesn't remember. */
  readonly grantedMs?: number | undefined;
}

/** @throws {DkvError} UNREACHABLE, which has the status UNAVAILABLE, if the request may be late */
export function refuseLateUnlock(
  { receivedMs, grantedMs = -Infinity }: UnlockTimes,
): void {
  const thawMs = lastThawMs();
  if (receivedMs > thawMs + BACKLOG_MS) return;
  // The node has served a whole `Lock` call since the freeze, so this request is the newer call.
  if (thawMs < grantedMs && grantedMs < receivedMs) return;
  throw new DkvError(
    "UNREACHABLE",
    "This node was frozen, so the Unlock may be older than the lock. " +
      "Nothing was unlocked: send the request again",
  );
}
