/**
 * What the layers below the protocols know about the call of a client.
 *
 * @module
 */

import type { OutputBudgets } from "./resources.ts";

/** The call of a client that a read is for. */
export interface CallHandle {
  /** True if the client doesn't need the result any more. */
  readonly cancelled: boolean;
  /** The budgets for the unread responses on the call's connection; undefined if unknown. */
  readonly output?: OutputBudgets;
  /** The address of the client, with its port. */
  getPeer?(): string;
}

/** How long a call may wait, and whose memory its response uses. */
export interface CallLimits {
  /** Null means the default, `requestTimeoutMs`. */
  readonly timeoutMs: number | null;
  /** The call of the client. Reads for cancelled calls are dropped. */
  readonly reader?: CallHandle | undefined;
}
