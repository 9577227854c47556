/**
 * Calls outside of the pipeline that belong to one shard key, such as the calls for a lease, a lock
 * or a queue. They follow the shard key when its shard splits.
 *
 * @module
 */

import type { ClientMethod } from "../base/protobuf.ts";
import type { CallLimits } from "./transport/channel.ts";
import { Deadline } from "./transport/deadline.ts";
import type {
  Endpoint,
  Endpoints,
  RetryOptions,
} from "./transport/endpoints.ts";

interface Reachable {
  readonly endpoints: Endpoints;
}

/** Finds the shard that owns one shard key. */
export interface OwnerSearch<Shard> {
  /** The owner, as far as the client knows. */
  find(): Shard;
  /** True for the error of a shard that has split. */
  isSplit(error: unknown): boolean;
  /** Resolves when the client knows the split that a shard has reported. */
  followSplit(shard: Shard, deadline: Deadline): Promise<void>;
}

/**
 * Makes calls like {@linkcode Endpoints}, at whichever shard owns a shard key at that time.
 *
 * @internal
 */
export class Owner<Shard extends Reachable = Reachable> {
  readonly #search: OwnerSearch<Shard>;

  constructor(search: OwnerSearch<Shard>) {
    this.#search = search;
  }

  /** The endpoints of the present owner. Don't keep them: a split replaces them. */
  get endpoints(): Endpoints {
    return this.#search.find().endpoints;
  }

  /** See {@linkcode Endpoints.retry}. */
  retry<Result>(
    attempt: (endpoint: Endpoint, limits: CallLimits) => Promise<Result>,
    options: RetryOptions,
  ): Promise<Result> {
    return this.#follow(options, (owner, left) => owner.retry(attempt, left));
  }

  /** See {@linkcode Endpoints.call}. The caller must not change the request until the call ends. */
  call<Request, Response>(
    method: ClientMethod<Request, Response>,
    request: NoInfer<Request>,
    options: RetryOptions,
  ): Promise<Response> {
    return this.#follow(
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

  async #follow<Result>(
    options: RetryOptions,
    call: (owner: Endpoints, options: RetryOptions) => Promise<Result>,
  ): Promise<Result> {
    const { timeoutMs } = this.endpoints.connections;
    const deadline = new Deadline(options, timeoutMs);
    for (let left = options;;) {
      const shard = this.#search.find();
      try {
        return await call(shard.endpoints, left);
      } catch (error) {
        if (!this.#search.isSplit(error)) throw error;
        await this.#search.followSplit(shard, deadline);
        left = { ...options, ...deadline.left(), hasTurn: true };
      }
    }
  }
}
