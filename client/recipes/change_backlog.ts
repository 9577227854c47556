/**
 * The changes that a feed (`feed.ts`) has received, but can't apply yet, because an asynchronous
 * schema is still checking a value. Later changes wait behind them, or a mirror (a local copy of
 * all keys with a prefix) would show its writes out of order.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";

/** The backlog of one watch. @internal */
export class ChangeBacklog {
  /** Resolves when all changes that were added so far are applied. Rejects if one has failed. */
  applied: Promise<void> = Promise.resolve();
  readonly #bytesMax: number;
  #bytes = 0;
  #batches = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /**
   * True if all changes are applied. It stays false after a failed or dropped batch, so that no
   * other feed resumes from the watch's position with a copy that lacks this batch.
   */
  get isEmpty(): boolean {
    return this.#batches === 0;
  }

  /**
   * Calls `apply` once the `checks` and all earlier batches are done. `apply` returns false if it
   * has dropped the changes, because their watch has ended.
   *
   * @throws {DkvError} REVISION_COMPACTED if the backlog is full, so that the mirror loads its keys
   *   again, as it does after a compaction.
   */
  add(
    apply: () => boolean,
    { checks, bytes }: { checks: readonly Promise<void>[]; bytes: number },
  ): void {
    if (this.#bytes > this.#bytesMax) {
      const text =
        `More than ${this.#bytesMax} bytes of changes wait for the schema`;
      throw new DkvError("REVISION_COMPACTED", text);
    }
    this.#batches++;
    this.#bytes += bytes;
    this.applied = Promise.all([this.applied, ...checks]).then(() => {
      if (!apply()) return;
      this.#batches--;
      this.#bytes -= bytes;
    });
    // The feed awaits `applied`, and gets the error, when it next confirms that it is up to date.
    this.applied.catch(() => {});
  }
}
