/**
 * Notices a disk that is slow, or that hangs. Syncs run in the background, so such a disk doesn't
 * hold up the node's heartbeats, and the other nodes can't see that anything is wrong.
 *
 * - A disk is _slow_ if its journal takes long for several syncs in a row. The node then hands its
 *   groups to other leaders, if those have better disks.
 * - A disk _stalls_ while any sync takes far longer than expected. The node only reports that:
 *   other disks may stall, too, and the requests can still succeed.
 * - A disk _hangs_ if the stall outlasts the timeout of requests. The node then disconnects from
 *   the other nodes, which go on as if it had died.
 *
 * After one and a half election timeouts, a leader whose log isn't synced hands over, if its
 * followers have synced the same entries and keep up (`cluster/group/leadership.ts`). That step can
 * be quick, because another disk has proved to be better. Disconnecting comes late, because all
 * disks stall together on shared storage, and requests must outlast such a stall: etcd's clients
 * don't repeat a write. A large sync gets more time before it counts as a stall, and so does a sync
 * after a slow sync. The node connects again when the sync has ended.
 *
 * The price: etcd's clients wait on a node whose disk hangs for ever, although other nodes could
 * serve them. dkv's client tries another node after 1.5 s. If all disks stall for longer than
 * `requestTimeoutMs`, an election follows.
 *
 * @module
 */

import type { Settings } from "../../base/config.ts";
import type { DiskWork, PendingSyncs } from "../../base/files/pending_syncs.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import type { Histogram } from "../../base/monitoring/metrics.ts";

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
/** A sync that is late by this many election timeouts is reported as a stall. */
const STALL_TIMEOUTS = 3;
/**
 * A sync is late once it has taken this many times as long as expected. Without this allowance, all
 * nodes would keep disconnecting if all disks were very slow.
 */
const EXPECTED_FACTOR = 2;
/** The disk has recovered after this many ticks without a slow sync. */
const RECOVERY_TICKS = 600;

export interface SlowDiskOptions {
  /** The durations of the journal's syncs, in seconds. */
  readonly syncs: Histogram;
  readonly pending: Pick<PendingSyncs, "all" | "expectedMs">;
  readonly settings: Pick<
    Settings,
    "tickMs" | "electionTicksMin" | "requestTimeoutMs"
  >;
  /** The path of the data directory, for the log. */
  readonly directory: string;
  readonly logger: Pick<Logger, "info" | "warn">;
  /** Called when {@linkcode SlowDisk.isHung} has changed. */
  readonly onHungChanged: () => void;
}

export class SlowDisk {
  readonly #options: SlowDiskOptions;
  #isSlow = false;
  #mustHandOver = false;
  /** The number of syncs and their total duration in seconds, as of the last tick. */
  #before = { count: 0, sum: 0 };
  #slowTicks = 0;
  #ticksSinceSlow = 0;
  #isHung = false;
  /**
   * For how long each pending sync has run. It is counted in ticks, which leave out the time in
   * which the process was frozen or too busy to notice the end of a sync.
   */
  readonly #pendingTicks = new WeakMap<DiskWork, number>();
  /** The duration of the current or last stall; 0 once the disk has recovered. */
  #stallMs = 0;
  #ticksSinceStall = 0;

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

  /** True while the node must stay out of its cluster. */
  get isHung(): boolean {
    return this.#isHung;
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
    this.#checkPendingSyncs();
    this.#checkEndedSyncs();
  }

  get #electionTimeoutMs(): number {
    const { tickMs, electionTicksMin } = this.#options.settings;
    return tickMs * electionTicksMin;
  }

  #checkPendingSyncs(): void {
    const { pending, settings, directory, logger } = this.#options;
    let stallMs = 0;
    let isHung = false;
    for (const work of pending.all) {
      const ticks = (this.#pendingTicks.get(work) ?? 0) + 1;
      this.#pendingTicks.set(work, ticks);
      const waitMs = ticks * settings.tickMs;
      const lateMs = waitMs - EXPECTED_FACTOR * pending.expectedMs(work);
      if (lateMs < STALL_TIMEOUTS * this.#electionTimeoutMs) continue;
      stallMs = Math.max(stallMs, waitMs);
      isHung ||= lateMs >= settings.requestTimeoutMs;
    }
    if (stallMs > 0) {
      this.#stallMs = stallMs;
      this.#ticksSinceStall = 0;
    } else if (++this.#ticksSinceStall >= RECOVERY_TICKS) this.#stallMs = 0;
    if (isHung === this.#isHung) return;
    this.#isHung = isHung;
    const disk = `the disk of ${directory}`;
    if (isHung) logger.warn(`${disk} hangs: this node waits until it responds`);
    else logger.info(`${disk} responds again`, { hangMs: this.#stallMs });
    this.#options.onHungChanged();
  }

  #checkEndedSyncs(): void {
    const { syncs, directory, logger } = this.#options;
    const before = this.#before;
    this.#ticksSinceSlow++;
    if (syncs.sum === before.sum) return;
    const now = { count: syncs.cumulative().at(-1)!, sum: syncs.sum };
    this.#before = now;
    const syncMs = 1000 * (now.sum - before.sum) / (now.count - before.count);
    if (syncMs >= SLOW_SHARE * this.#electionTimeoutMs) {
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
