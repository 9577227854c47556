/**
 * A _route_ says where a listener's session (`listener_session.ts`) gets its messages: from one
 * queue, or from the queues of all tenants in one shard (`client/tenants/shard_route.ts`).
 *
 * @module
 */

import type * as api from "../../proto/generated/kvstore_client.ts";
import { KEY_VALUE_REVOKE } from "../../proto/generated/kvstore_client.ts";
import type { Key } from "../calls/keys.ts";
import type { Owner } from "../databases/shard_owner.ts";
import type { Requests } from "../keys/requests.ts";

/** The queue that has a message. */
export interface MessageSource {
  /** The path of the queue. */
  readonly queue: Key;
  /** The transactions of the message's handler have the prefix of these requests. */
  readonly requests: Requests;
  /** Only for a listener of all tenants, and only if the tenant's name is UTF-8. */
  readonly tenant?: string | undefined;
}

export interface ListenerRoute {
  /** The path of the queue, or of the declaration for every tenant. */
  readonly queue: Key;
  /** True for a listener of all tenants. */
  readonly isShared: boolean;
  /** Opens the streams. */
  readonly streams: Pick<Owner, "retry">;
  /** Renews the lease, wherever splits have taken the lease. */
  readonly leaseOwner: Owner;
  /** The queue of a message. Only a listener of all tenants gets an `origin` with each message. */
  sourceOf(origin: api.MessageOrigin | undefined): MessageSource;
  /**
   * True if the messages of this queue come by this route. When a split divides a session, this
   * tells which half takes over a message. The route to one queue is never divided.
   */
  covers(queue: Key): boolean;
  /**
   * The routes that replace this route, after a stream has failed with `error`.
   *
   * @throws `error`, unless a split has divided the route.
   */
  successors(error: unknown, signal: AbortSignal): Promise<ListenerRoute[]>;
  /**
   * Only if `isShared`: tells the shard how many jobs it may hand out to the listener
   * (`credits.ts`). It doesn't follow splits, because each half gets its own capacity.
   */
  setCapacity?(
    request: api.SetCapacityRequest,
    signal: AbortSignal,
  ): Promise<unknown>;
  stop(request: api.StopListeningRequest): Promise<unknown>;
  revoke(lease: bigint): Promise<unknown>;
}

/** The route to one queue. A split moves a queue as a whole, and the route follows the queue. */
export function routeOfQueue(requests: Requests, queue: Key): ListenerRoute {
  const owner = requests.ownerOf(queue);
  const source = { queue, requests };
  return {
    queue,
    isShared: false,
    streams: owner,
    leaseOwner: owner,
    sourceOf: () => source,
    covers: () => true,
    successors: (error) => Promise.reject(error),
    stop: (request) =>
      requests.changeQueue(queue, {
        change: { type: "stopListening", ...request },
      }),
    revoke: (lease) => owner.write(KEY_VALUE_REVOKE, { lease }, {}),
  };
}
