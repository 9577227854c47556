/**
 * Warns if this node's time of day is wrong. One wrong clock does no harm, because the clocks of a
 * majority decide when keys expire. So without a warning, nobody would correct that clock before a
 * second clock goes wrong.
 *
 * @module
 */

import type { Logger } from "../base/log.ts";
import { offsetText } from "../base/text.ts";
import { CLOCK_ERROR_MS_MAX } from "../store/eras.ts";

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

  constructor(logger: Pick<Logger, "info" | "warn">) {
    this.#logger = logger;
  }

  /** For `dkv status`; empty if the clock is right. */
  get text(): string {
    return this.#text;
  }

  /** Call on every tick. Logs a line when the clock goes wrong, and when it is right again. */
  update(offset: ClockOffset): void {
    const text = warningOf(offset);
    if (text && !this.#text) this.#logger.warn(`check this node: ${text}`);
    if (!text && this.#text) this.#logger.info("the clock is right again");
    this.#text = text;
  }
}

function warningOf({ aheadMs, isHeld }: ClockOffset): string {
  if (Math.abs(aheadMs) <= CLOCK_ERROR_MS_MAX) return "";
  const detail = isHeld
    ? "after a jump, which counts after clockHoldMs or a restart"
    : "compared with the majority";
  return `its clock is ${offsetText(aheadMs)}, ${detail}`;
}
