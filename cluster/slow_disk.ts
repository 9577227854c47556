/**
 * Notices a disk that is too slow for a leader. A node does nothing else while SQLite commits, so
 * its heartbeats are late, and its followers start elections. A node with a slow disk therefore
 * hands its groups to other leaders.
 *
 * @module
 */

import type { Logger } from "../base/log.ts";
import type { Histogram } from "../base/metrics.ts";

/** A sync is slow if it takes this share of the shortest election timeout. */
const SLOW_SHARE = 0.25;
/**
 * The disk is slow after this many ticks in a row with slow syncs. Ticks without syncs don't count.
 */
const SLOW_TICKS = 4;
/**
 * A leader hands over only after this many such ticks. Large writes slow down the disks of all
 * replicas together, and by then, the followers have reported that they are no better.
 */
const HAND_OVER_TICKS = 3 * SLOW_TICKS;
/**
 * If the syncs between two ticks took this many election timeouts, the disk has stalled: the other
 * nodes will have taken this node for dead.
 */
const STALL_ELECTIONS = 4;
/** The disk has recovered after this many ticks without a slow sync. */
const RECOVERY_TICKS = 600;

export interface SlowDiskOptions {
  /** The durations of the journal's syncs, in seconds. */
  readonly syncs: Histogram;
  /** The shortest time after which a follower without heartbeats starts an election. */
  readonly electionTimeoutMs: number;
  /** The path of the data directory, for the log. */
  readonly directory: string;
  readonly logger: Pick<Logger, "info" | "warn">;
}

export class SlowDisk {
  readonly #options: SlowDiskOptions;
  #isSlow = false;
  #mustHandOver = false;
  /** The number of syncs and their total duration in seconds, as of the last tick. */
  #before = { count: 0, sum: 0 };
  #slowTicks = 0;
  #ticksSinceSlow = 0;
  /** The duration of the last stall; 0 once the disk has recovered. */
  #stallMs = 0;

  constructor(options: SlowDiskOptions) {
    this.#options = options;
  }

  /** True if the node shouldn't become a leader. */
  get isSlow(): boolean {
    return this.#isSlow;
  }

  /**
   * True if the node shouldn't stay a leader. It begins later than {@linkcode isSlow} and ends
   * earlier, so that no leader changes when all disks become slow together, or recover together.
   */
  get mustHandOver(): boolean {
    return this.#mustHandOver;
  }

  /** For `dkv status`; empty if the disk is fine. */
  get warning(): string {
    if (this.#stallMs > 0) {
      return `its disk has stalled for ${this.#stallMs} ms`;
    }
    return this.#isSlow ? "its disk is slow" : "";
  }

  /** Call on each tick of the node. */
  tick(): void {
    const { syncs, electionTimeoutMs, directory, logger } = this.#options;
    const before = this.#before;
    if (++this.#ticksSinceSlow >= RECOVERY_TICKS) this.#stallMs = 0;
    if (syncs.sum === before.sum) return;
    const now = { count: syncs.cumulative().at(-1)!, sum: syncs.sum };
    this.#before = now;
    const syncMs = 1000 * (now.sum - before.sum) / (now.count - before.count);
    const blockedMs = Math.round(1000 * (now.sum - before.sum));
    if (blockedMs >= STALL_ELECTIONS * electionTimeoutMs) {
      this.#stallMs = blockedMs;
      this.#ticksSinceSlow = 0;
      logger.warn(
        `the disk of ${directory} has stalled, so this node could not respond`,
        { blockedMs },
      );
    }
    if (syncMs >= SLOW_SHARE * electionTimeoutMs) {
      this.#ticksSinceSlow = 0;
      if (++this.#slowTicks >= HAND_OVER_TICKS) this.#mustHandOver = true;
      if (this.#slowTicks < SLOW_TICKS || this.#isSlow) return;
      this.#isSlow = true;
      logger.warn(
        `the disk of ${directory} is slow: other nodes lead if they can`,
        { syncMs: Math.round(syncMs) },
      );
      return;
    }
    this.#slowTicks = 0;
    if (this.#ticksSinceSlow >= RECOVERY_TICKS / 2) this.#mustHandOver = false;
    if (!this.#isSlow || this.#ticksSinceSlow < RECOVERY_TICKS) return;
    this.#isSlow = false;
    logger.info(`the disk of ${directory} is fast again`);
  }
}
