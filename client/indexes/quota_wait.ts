/**
 * Lets a scan wait for its database's quota of requests per second. Otherwise, a scan of more
 * records than the quota allows in a second could never end.
 *
 * @module
 */

import { hasCode } from "../../base/errors.ts";
import { delay } from "../../base/time/timer.ts";

const PAUSE_MS = 100;

/** @internal */
export interface QuotaWait {
  readonly signal: AbortSignal | undefined;
  /** The time left. Without time for a pause and a read, the refusal is thrown. Default: no end. */
  readonly leftMs?: () => number;
  /** Called before each pause. */
  readonly onPause?: (() => void) | undefined;
}

/** Repeats a read after a pause for as long as the quota refuses it. @internal */
export async function withinQuota<Result>(
  read: () => Promise<Result>,
  { signal, leftMs = () => Infinity, onPause }: QuotaWait,
): Promise<Result> {
  while (true) {
    signal?.throwIfAborted();
    try {
      return await read();
    } catch (error) {
      if (!hasCode(error, "QUOTA_EXCEEDED") || leftMs() <= 2 * PAUSE_MS) {
        throw error;
      }
    }
    onPause?.();
    await delay(PAUSE_MS, signal);
  }
}
