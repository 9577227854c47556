/**
 * The commits with which one run of a queue's handler may complete its message.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { CALL_OPTIONS, type CallOptions, checkOptions } from "../arguments.ts";
import type { CheckedTransaction, TransactResult } from "../operation.ts";
import type { Requests } from "../requests.ts";

type Completion = Extract<api.Operation, { type: "finish" }>;

type HandlerCommit = (
  transaction: CheckedTransaction,
  options?: CallOptions,
) => Promise<TransactResult>;

/** Sends the commits of a handler, and remembers what has become of them. */
export class HandlerCommits {
  /** True once a commit has completed the message. */
  hasCompleted = false;
  /** True if a commit has thrown, but may have completed the message. */
  mayHaveCompleted = false;
  /**
   * The commit in flight. The listener waits for it, even if the handler doesn't: completing the
   * message first would make that commit fail.
   */
  pending: Promise<unknown> | null = null;
  readonly #completion: Completion;

  /** `completion` is added to each commit. */
  constructor(completion: Completion) {
    this.#completion = completion;
  }

  /** A function that commits a transaction with the key prefix of `requests`. */
  through(requests: Requests): HandlerCommit {
    const change = this.#completion;
    return async (
      transaction: CheckedTransaction,
      options: CallOptions = {},
    ) => {
      checkOptions(options, CALL_OPTIONS);
      try {
        const commit = { ...options, change, transaction };
        const result =
          await (this.pending = requests.changeQueue(change.queue, commit));
        this.hasCompleted ||= result.succeeded;
        return result;
      } catch (error) {
        this.mayHaveCompleted ||= error instanceof DkvError && !error.noEffect;
        throw error;
      } finally {
        this.pending = null;
      }
    };
  }
}
