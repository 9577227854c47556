/**
 * The builder that `atomic()` returns in the handler of a queue (`handler_run.ts`). A commit whose
 * check fails doesn't throw, and a handler completes its message by returning. So a handler that
 * ignores `ok` would complete its message without its writes, and nobody would notice. To prevent
 * that, the builder counts the failed commits with `complete` whose `ok` the handler hasn't read
 * ({@linkcode UnreadOutcomes}), and the run fails if there are any.
 *
 * @module
 */

import type { CallOptions } from "../calls/arguments.ts";
import type {
  CheckedTransaction,
  TransactResult,
} from "../operations/transact.ts";
import { Atomic, type AtomicResult } from "../operations/atomic.ts";

/** Counts the completing commits of one run whose `ok` the handler hasn't read. */
export interface UnreadOutcomes {
  count: number;
}

/** What the builder needs from the run. A `Completion` is the operation that ends the message. */
interface Run<Completion> {
  readonly unread: UnreadOutcomes;
  completionOf(result: unknown): Completion;
  commit(
    transaction: CheckedTransaction,
    step: { completion: Completion | null; options: CallOptions | undefined },
  ): Promise<TransactResult>;
}

export class CompletingAtomic<Completion> extends Atomic {
  readonly #run: Run<Completion>;
  #completion: Completion | null = null;

  constructor(run: Run<Completion>) {
    super((transaction, options) =>
      run.commit(transaction, { completion: this.#completion, options })
    );
    this.#run = run;
  }

  complete(result?: unknown): this {
    this.#completion = this.#run.completionOf(result);
    return this;
  }

  override async commit(options?: CallOptions): Promise<AtomicResult> {
    if (this.#completion === null) return await super.commit(options);
    const { unread } = this.#run;
    // The commit counts from its call on, because the handler may return without awaiting it.
    unread.count++;
    const result = await super.commit(options).catch((error) => {
      unread.count--;
      throw error;
    });
    if (result.ok) return result; // The message is completed, so the count has no effect.
    let isRead = false;
    return {
      ...result,
      get ok(): boolean {
        if (!isRead) unread.count--;
        isRead = true;
        return false;
      },
    };
  }
}
