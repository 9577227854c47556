/**
 * Keeps a list of the syncs that run in the background. A disk that hangs reports no error, and
 * doesn't stop the thread: its syncs just never end. So each sync that a node's work waits for must
 * be listed here, where `cluster/monitoring/slow_disk.ts` sees how long it has been running.
 *
 * @module
 */

import { runningMs } from "../freezes.ts";
import { MIB } from "../limits.ts";

/** Even a throttled volume in a cloud writes this fast. */
const BYTES_PER_MS_MIN = 20 * MIB / 1000;
/**
 * The longest time that counts as usual. A sync that took longer was a hang, and says nothing about
 * the next sync.
 */
const USUAL_MS_MAX = 5000;

/** What the disk has to do for one entry of the list. */
export interface DiskWork {
  /** About how much it must write. Default: next to nothing. */
  readonly bytes?: number;
  /** How many syncs it makes, one after the other. Default: 1. */
  readonly syncs?: number;
}

export class PendingSyncs {
  readonly #nowMs: () => number;
  readonly #pending = new Set<DiskWork>();
  /** The duration of the last single sync. */
  #usualMs = 0;

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** The work that hasn't ended. Each object stays the same until then. */
  get all(): ReadonlySet<DiskWork> {
    return this.#pending;
  }

  /** Lists some work. Call the result when the work has ended, with or without success. */
  begin({ bytes = 0, syncs = 1 }: DiskWork = {}): () => void {
    const work = { bytes, syncs };
    const beganMs = this.#nowMs();
    this.#pending.add(work);
    return () => {
      this.#pending.delete(work);
      if (syncs > 1) return;
      this.#usualMs = Math.min(this.#nowMs() - beganMs, USUAL_MS_MAX);
    };
  }

  /** How long some work should take, if the disk is as slow as it was at its last sync. */
  expectedMs({ bytes = 0, syncs = 1 }: DiskWork): number {
    return syncs * this.#usualMs + bytes / BYTES_PER_MS_MIN;
  }
}

/** The syncs of this process. Only tests run several nodes in a process, and on the same disk. */
export const PROCESS_SYNCS = new PendingSyncs(runningMs);

/** Keeps a sync that has just begun in {@linkcode PROCESS_SYNCS} until it ends. */
export function watchSync(sync: Promise<void>, work?: DiskWork): Promise<void> {
  return sync.finally(PROCESS_SYNCS.begin(work));
}
