/**
 * Notices a disk that is too slow for a leader. A node does nothing else while it syncs, so its heartbeats
 * are late, and its followers start elections.
 *
 * @module
 */

import type { Settings } from "../base/config.ts";
import type { Logger } from "../base/log.ts";
import type { Histogram } from "../base/metrics.ts";

/** A sync is slow if it takes this share of the shortest election timeout. */
const SLOW_SHARE = 0.25;
/** The disk is slow after so many ticks in a row with slow syncs. Ticks without syncs don't count. */
const SLOW_TICKS = 4;
/** It has recovered if syncs have been fast for so long. */
const RECOVERY_TICKS = 600;

export interface SlowDiskOptions {
  /** The durations of the journal's syncs, in seconds. */
  readonly syncs: Histogram;
  readonly settings: Pick<Settings, "electionTicksMin" | "tickMs">;
  readonly directory: string;
  readonly logger: Pick<Logger, "info" | "warn">;
}

export class SlowDisk {
  readonly #options: SlowDiskOptions;
  #isSlow = false;
  /** The totals of the histogram at the last tick. */
  #before = { count: 0, sum: 0 };
  #slowTicks = 0;
  #ticksSinceSlow = 0;

  constructor(options: SlowDiskOptions) {
    this.#options = options;
  }

  get isSlow(): boolean {
    return this.#isSlow;
  }

  /** Call on each tick of the node. */
  tick(): void {
    const { syncs, settings, directory, logger } = this.#options;
    const before = this.#before;
    this.#ticksSinceSlow++;
    if (syncs.sum === before.sum) return;
    const now = { count: syncs.cumulative().at(-1)!, sum: syncs.sum };
    this.#before = now;
    const syncMs = 1000 * (now.sum - before.sum) / (now.count - before.count);
    if (syncMs >= SLOW_SHARE * settings.electionTicksMin * settings.tickMs) {
      this.#ticksSinceSlow = 0;
      if (++this.#slowTicks < SLOW_TICKS || this.#isSlow) return;
      this.#isSlow = true;
      logger.warn(
        `the disk of ${directory} is slow: other nodes lead if they can`,
        { syncMs: Math.round(syncMs) },
      );
      return;
    }
    this.#slowTicks = 0;
    if (!this.#isSlow || this.#ticksSinceSlow < RECOVERY_TICKS) return;
    this.#isSlow = false;
    logger.info(`the disk of ${directory} is fast again`);
  }
}
