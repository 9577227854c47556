/**
 * Calls outside of the pipeline that belong to one shard key, such as the calls for a lease, a lock
 * or a queue. They follow the shard key when its shard splits.
 *
 * @module
 */

import type { ClientMethod } from "../../base/encoding/protobuf.ts";
import type { CallLimits } from "../transport/channel.ts";
import type { Endpoints, RetryOptions } from "../transport/endpoints.ts";
import type { Endpoint } from "../transport/endpoint.ts";

/** The way to the shard that owns one shard key. `Shards.ownerOf` provides it. */
export interface OwnerRoute {
  /** The endpoints of the owner, as far as the client knows. */
  find(): Endpoints;
  /** Makes a call at the owner, and after a split, again at the new owner with the time left. */
  follow<Result>(
    options: RetryOptions,
    call: (owner: Endpoints, left: RetryOptions) => Promise<Result>,
  ): Promise<Result>;
}

/**
 * Makes calls like {@linkcode Endpoints}, at whichever shard owns a shard key at that time.
 *
 * @internal
 */
export class Owner {
  readonly #route: OwnerRoute;

  constructor(route: OwnerRoute) {
    this.#route = route;
  }

  /** The endpoints of the present owner. Don't keep them: a split replaces them. */
  get endpoints(): Endpoints {
    return this.#route.find();
  }

  /** See {@linkcode OwnerRoute.follow}. */
  follow<Result>(
    options: RetryOptions,
    call: (owner: Endpoints, left: RetryOptions) => Promise<Result>,
  ): Promise<Result> {
    return this.#route.follow(options, call);
  }

  /** See {@linkcode Endpoints.retry}. */
  retry<Result>(
    attempt: (endpoint: Endpoint, limits: CallLimits) => Promise<Result>,
    options: RetryOptions,
  ): Promise<Result> {
    return this.#route.follow(
      options,
      (owner, left) => owner.retry(attempt, left),
    );
  }

  /** See {@linkcode Endpoints.call}. The caller must not change the request until the call ends. */
  call<Request, Response>(
    method: ClientMethod<Request, Response>,
    request: NoInfer<Request>,
    options: RetryOptions,
  ): Promise<Response> {
    return this.#route.follow(
      options,
      (owner, left) => owner.call(method, request, left),
    );
  }

  /** Like {@linkcode call}, for a request that must be applied once. */
  async write<Request, Response>(
    method: ClientMethod<Request, Response>,
    request: NoInfer<Request>,
    options: RetryOptions,
  ): Promise<Response> {
    // A closing client also waits while the write is between two shards.
    const { connections } = this.endpoints;
    connections.beginWrite();
    try {
      return await this.call(method, request, { ...options, write: true });
    } finally {
      connections.endWrite();
    }
  }
}
