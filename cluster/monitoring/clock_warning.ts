/**
 * Warns if this node's time of day is wrong. One wrong clock does no harm, because the clocks of a
 * majority decide when keys expire. So without a warning, nobody would correct that clock before a
 * second clock goes wrong.
 *
 * @module
 */

import { offsetText } from "../../base/encoding/text.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import { CLOCK_ERROR_MS_MAX } from "../../store/eras.ts";

/**
 * An offset counts only after it has lasted for this many ticks. A node that wakes from a freeze
 * first reads the messages that have waited for it, and the old times in those messages make its
 * own clock seem ahead. `cluster/peer_clocks.ts` drops such a time after 60 ticks at the latest.
 */
const LASTING_TICKS = 70;

/** How this node's clock compares with the time that the cluster uses. */
export interface ClockOffset {
  /** Negative if the clock is behind. */
  readonly aheadMs: number;
  /** True if the node is the only voter, and is still ignoring a jump of its clock. */
  readonly isHeld: boolean;
}

export class ClockWarning {
  readonly #logger: Pick<Logger, "info" | "warn">;
  #text = "";
  #aheadMs = 0;
  /** The number of ticks in a row in which the clock has seemed wrong. */
  #wrongTicks = 0;

  constructor(logger: Pick<Logger, "info" | "warn">) {
    this.#logger = logger;
  }

  /** For `dkv status`; empty if the clock is right. */
  get text(): string {
    return this.#text;
  }

  /** How far the clock is ahead, or behind if negative; 0 if the clock is right. */
  get aheadMs(): number {
    return this.#aheadMs;
  }

  /** True if the clock seemed wrong at the last update. */
  get seemsWrong(): boolean {
    return this.#wrongTicks > 0;
  }

  /**
   * Call now and then, and on every tick while the clock {@linkcode seemsWrong}. Logs a line when
   * the clock goes wrong, and when it is right again.
   */
  update(offset: ClockOffset): void {
    const seemsWrong = Math.abs(offset.aheadMs) > CLOCK_ERROR_MS_MAX;
    this.#wrongTicks = seemsWrong ? this.#wrongTicks + 1 : 0;
    // A node that is alone compares its clock with no messages, so it needn't wait.
    const isWrong = this.#wrongTicks > (offset.isHeld ? 0 : LASTING_TICKS);
    const text = isWrong ? warningOf(offset) : "";
    this.#aheadMs = isWrong ? offset.aheadMs : 0;
    if (text && !this.#text) this.#logger.warn(`check this node: ${text}`);
    if (!text && this.#text) this.#logger.info("the clock is right again");
    this.#text = text;
  }
}

function warningOf({ aheadMs, isHeld }: ClockOffset): string {
  const detail = isHeld
    ? "after a jump, which counts after clockHoldMs or a restart"
    : "compared with the majority";
  return `its clock is ${offsetText(aheadMs)}, ${detail}`;
}
