/**
 * Keeps one token bucket for each database whose quota (`quota.ts`) limits the requests per second.
 * All shards of the database on this node share that bucket. If each shard had a part of the rate
 * instead, a split would halve the rate that a busy shard key gets.
 *
 * @module
 */

import { TokenBucket } from "../base/resources/token_bucket.ts";
import type { Clock } from "../base/time/clock.ts";

/** The use of a quota is the average over a period of this length. */
const PERIOD_SECONDS = 5;

/** Limits the requests of one database, and measures their rate. */
export class RequestBucket {
  readonly perSecond: number;
  readonly #clock: Pick<Clock, "nowMs">;
  readonly #tokens: TokenBucket;
  #period = 0;
  /** The admitted requests in `#period`, and in the period before. */
  #count = 0;
  #previousCount = 0;

  constructor(clock: Pick<Clock, "nowMs">, perSecond: number) {
    this.perSecond = perSecond;
    this.#clock = clock;
    this.#tokens = new TokenBucket(clock, { perSecond });
  }

  /** The admitted requests per second in the last complete period. */
  get usedPerSecond(): number {
    this.#advance();
    return this.#previousCount / PERIOD_SECONDS;
  }

  /** Admits a request if the quota allows it. */
  tryTake(): boolean {
    if (!this.#tokens.tryTake()) return false;
    this.#advance();
    this.#count++;
    return true;
  }

  /** Counts work that is already done as this many requests, also beyond the quota. */
  take(requests: number): void {
    this.#tokens.take(requests);
    this.#advance();
    this.#count += requests;
  }

  #advance(): void {
    const period = Math.floor(this.#clock.nowMs() / 1000 / PERIOD_SECONDS);
    if (period === this.#period) return;
    this.#previousCount = period === this.#period + 1 ? this.#count : 0;
    this.#count = 0;
    this.#period = period;
  }
}

export class RequestBuckets {
  readonly #clock: Pick<Clock, "nowMs">;
  /** By the name of the database. */
  readonly #entries = new Map<string, RequestBucket>();

  constructor(clock: Pick<Clock, "nowMs">) {
    this.#clock = clock;
  }

  /**
   * The bucket of a database that has this rate now; null for 0, which is unlimited. Another rate
   * replaces the bucket, so ask again whenever the catalogue has changed.
   */
  of(database: string, perSecond: number): RequestBucket | null {
    const entry = this.#entries.get(database);
    if (entry?.perSecond === perSecond) return entry;
    this.#entries.delete(database);
    if (perSecond === 0) return null;
    const bucket = new RequestBucket(this.#clock, perSecond);
    this.#entries.set(database, bucket);
    return bucket;
  }

  /** The requests per second that have lately counted towards the quota of a database. */
  rateOf(database: string): number {
    return this.#entries.get(database)?.usedPerSecond ?? 0;
  }

  /** Frees the bucket of a database that has been deleted. */
  forget(database: string): void {
    this.#entries.delete(database);
  }
}
