/**
 * Keeps the starts of one listener's handlers within the queue's rate limit, whatever delays the
 * deliveries. `listener_session.ts` asks before each start, and gives the message back if it is too
 * early.
 *
 * The store spaces out its deliveries, and `delivery_ages.ts` refuses a delivery that is much later
 * than the others. But that check accepts a delay that all deliveries share, as on a slow network.
 * When such a delay ends, the last slow deliveries and the first quick deliveries arrive together,
 * and would all start.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import type { RateLimit } from "../../proto/generated/kvstore_client.ts";
import { TOLERANCE_MS } from "./delivery_ages.ts";

interface Start {
  /** By `performance.now()`. */
  readonly startMs: number;
  /** By the store's clock. */
  readonly deliveredAtMs: number;
}

export class RecentStarts {
  /** The latest starts, oldest first; at most twice the `count` of the limit. */
  #starts: Start[] = [];

  /** Records a start and returns true, unless the start would exceed the limit. */
  admit(start: Start, { count, perMs }: RateLimit): boolean {
    const earlier = this.#starts.at(-count);
    if (earlier !== undefined) {
      // The deliveries are less than a period apart if the limit was set anew between them.
      const gapMs = Math.min(
        perMs,
        start.deliveredAtMs - earlier.deliveredAtMs,
      );
      if (start.startMs - earlier.startMs < gapMs - TOLERANCE_MS) return false;
    }
    this.#starts.push(start);
    if (this.#starts.length >= 2 * count) {
      this.#starts = this.#starts.slice(-count);
    }
    return true;
  }
}

/** The recent starts of each tenant, because each tenant has its own rate limit. */
export class StartsByTenant {
  /** When `#current` is full, it replaces `#previous`. So tenants without jobs are forgotten. */
  #current = new Map<string, RecentStarts>();
  #previous = new Map<string, RecentStarts>();

  of(tenant: string): RecentStarts {
    let starts = this.#current.get(tenant);
    if (starts !== undefined) return starts;
    starts = this.#previous.get(tenant) ?? new RecentStarts();
    if (this.#current.size === CLIENT_LIMITS.listenerConcurrencyMax) {
      this.#previous = this.#current;
      this.#current = new Map();
    }
    this.#current.set(tenant, starts);
    return starts;
  }
}
