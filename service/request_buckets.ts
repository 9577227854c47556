/**
 * Keeps one token bucket for each database whose quota limits the requests per second. All shards
 * of the database on this node share that bucket. If each shard had a part of the rate instead, a
 * split would halve the rate that a busy shard key gets.
 *
 * @module
 */

import type { Clock } from "../base/clock.ts";
import { TokenBucket } from "../base/token_bucket.ts";

export class RequestBuckets {
  readonly #clock: Pick<Clock, "nowMs">;
  /** By the name of the database. */
  readonly #entries = new Map<
    string,
    { readonly perSecond: number; readonly bucket: TokenBucket }
  >();

  constructor(clock: Pick<Clock, "nowMs">) {
    this.#clock = clock;
  }

  /**
   * The bucket of a database that has this rate now; null for 0, which is unlimited. Another rate
   * replaces the bucket, so ask again whenever the catalogue has changed.
   */
  of(database: string, perSecond: number): TokenBucket | null {
    const entry = this.#entries.get(database);
    if (entry?.perSecond === perSecond) return entry.bucket;
    this.#entries.delete(database);
    if (perSecond === 0) return null;
    const bucket = new TokenBucket(this.#clock, { perSecond });
    this.#entries.set(database, { perSecond, bucket });
    return bucket;
  }

  /** Frees the bucket of a database that has been deleted. */
  forget(database: string): void {
    this.#entries.delete(database);
  }
}
