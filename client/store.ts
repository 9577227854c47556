/**
 * A client's use of one store: a database without shards, or one shard. Each store has its own leader,
 * revisions and leases.
 *
 * @module
 */

import { closedError } from "./connections.ts";
import type { Endpoints } from "./endpoints.ts";
import type { FullTarget } from "./keys.ts";
import { Leases } from "./lease.ts";
import { Pipeline } from "./pipeline.ts";
import { StoreWatch, type StoreWatchOptions } from "./watch.ts";

export class Store {
  readonly endpoints: Endpoints;
  readonly pipeline: Pipeline;
  readonly leases: Leases;
  readonly #watches = new Set<StoreWatch>();
  #isClosed = false;

  constructor(endpoints: Endpoints) {
    this.endpoints = endpoints;
    this.pipeline = new Pipeline(endpoints);
    this.leases = new Leases(endpoints);
  }

  watch(target: FullTarget, options: StoreWatchOptions): StoreWatch {
    if (this.#isClosed) throw closedError();
    const watch = new StoreWatch(target, {
      ...options,
      endpoints: this.endpoints,
      onEnd: () => this.#watches.delete(watch),
    });
    this.#watches.add(watch);
    return watch;
  }

  /** Rejects everything that is pending. */
  close(): void {
    this.#isClosed = true;
    this.pipeline.close();
    for (const watch of [...this.#watches]) watch.end(closedError());
    this.leases.close();
    this.endpoints.close();
  }
}
