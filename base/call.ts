/**
 * What a node's reads and writes know about the client's call that they serve, whichever protocol
 * has brought the call: whether it is cancelled, where it comes from, and how long it may wait.
 *
 * @module
 */

import type { OutputBudgets } from "./resources/resources.ts";

/** The call of a client that a read or a write is for. */
export interface CallHandle {
  /** True if the client doesn't need the result any more. */
  readonly cancelled: boolean;
  /** The budgets for the unread responses on the call's connection; undefined if unknown. */
  readonly output?: OutputBudgets;
  /**
   * True for gRPC-Web and JSON. A browser may send such a request twice without telling its
   * program, which matters when a node refuses a write (`service/refusals.ts`).
   */
  readonly isPlainHttp?: boolean | undefined;
  /** The address at the other end of the connection, with its port. */
  getPeer?(): string;
  /** If the peer is a node that has passed the call on, the address of the client. */
  getProxiedPeer?(): string | undefined;
}

/** The address of the client with its port, also for a call that a node has passed on. */
export function clientAddressOf(
  call: CallHandle | undefined,
): string | undefined {
  return call?.getProxiedPeer?.() ?? call?.getPeer?.();
}

export function withoutPort(address: string): string {
  return address.replace(/:\d+$/, "");
}

/**
 * A handle with only the origin of a call. It is for work that goes on after the client has
 * cancelled the call, and that doesn't use the budgets of the connection.
 */
export function detached(call: CallHandle | undefined): CallHandle | undefined {
  const [peer, proxied] = [call?.getPeer?.(), call?.getProxiedPeer?.()];
  if (peer === undefined) return undefined;
  return {
    cancelled: false,
    isPlainHttp: call?.isPlainHttp,
    getPeer: () => peer,
    getProxiedPeer: () => proxied,
  };
}

/** How long a call may wait, and whose memory its response uses. */
export interface CallLimits {
  /** Null means the default, `requestTimeoutMs`. */
  readonly timeoutMs: number | null;
  /** The call of the client. Reads for cancelled calls are dropped. */
  readonly reader?: CallHandle | undefined;
}
