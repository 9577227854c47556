/**
 * Reads ranges for clients. A large range is read in steps, between which the node sends heartbeats and
 * serves other requests:
 *
 * ```text
 *   first step ─▶ done ─────────────────────────────────────▶ use the result
 *       └───────▶ more ─▶ wait for other large reads ─▶ steps ─▶ use the result ─▶ next large read
 * ```
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import { nextTurn } from "../base/next_turn.ts";
import type { RangeOperation, RangeResult } from "../store/range.ts";
import { RangeRead } from "../store/range_read.ts";
import { sumBytes } from "../store/result.ts";
import type { Store } from "../store.ts";
import { cancelled, type ReadQueue } from "./read_queue.ts";
import type { CallOptions } from "./admission.ts";

export interface RangeCall<T> extends CallOptions {
  /** Turns the result into a response. The next large read begins afterwards. */
  readonly use: (result: RangeResult) => T | Promise<T>;
}

interface CheckedCall<T> extends RangeCall<T> {
  readonly queue: ReadQueue;
  /** Throws if the caller may not read the range. Called before each step. */
  readonly check: () => void;
}

export class RangeReads {
  readonly #store: () => Store;
  /** Large reads run one at a time, because each may have `rangeBytesMax` in memory. */
  #isReadingLarge = false;

  /** `store` returns the current store: a snapshot may replace it between two steps. */
  constructor(store: () => Store) {
    this.#store = store;
  }

  /** @throws {DkvError} REQUEST_TOO_LARGE, REVISION_COMPACTED, OVERLOADED, CANCELLED and others */
  async run<T>(
    operation: RangeOperation,
    call: CheckedCall<T>,
  ): Promise<T> {
    const startMs = performance.now();
    const begin = () => {
      call.check();
      return this.#begin(operation);
    };
    const first = await call.queue.run(begin, {
      ...call,
      bytesOf: ({ result }) => sumBytes(result?.entries ?? []),
    });
    if (first.isDone) return await call.use(resultOf(first));
    const { timeoutMs } = call;
    const waitedMs = performance.now() - startMs;
    const leftMs = timeoutMs === null ? null : timeoutMs - waitedMs;
    return await this.#readLarge(operation, { ...call, timeoutMs: leftMs });
  }

  #begin(operation: RangeOperation) {
    const read = new RangeRead(operation, { bytesMax: LIMITS.rangeBytesMax });
    const isDone = this.#store().continueRange(read);
    return { isDone, result: read.result };
  }

  async #readLarge<T>(
    operation: RangeOperation,
    call: CheckedCall<T>,
  ): Promise<T> {
    await call.queue.run(() => void (this.#isReadingLarge = true), {
      ...call,
      bytesOf: () => 0,
      mayRun: () => !this.#isReadingLarge,
    });
    try {
      // From the start, so that reads that wait keep nothing in memory.
      const read = new RangeRead(operation, { bytesMax: LIMITS.rangeBytesMax });
      call.check();
      while (!this.#store().continueRange(read)) {
        await nextTurn();
        if (call.reader?.cancelled) throw cancelled();
        call.check();
      }
      return await call.use(resultOf(read));
    } finally {
      // The next one begins after the response to this one counts as unread.
      void nextTurn().then(() => this.#isReadingLarge = false);
    }
  }
}

function resultOf({ result }: Pick<RangeRead, "result">): RangeResult {
  if (result !== null) return result;
  throw new DkvError(
    "REQUEST_TOO_LARGE",
    `The range is too large for one response: its entries have more than ${LIMITS.rangeBytesMax} ` +
      "bytes. Read it in parts",
  );
}
