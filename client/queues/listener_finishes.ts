/**
 * Tells the store how the jobs of a listener have ended, and repeats that until the store has heard
 * it, however long an outage lasts. Jobs that succeed in the same turn of the event loop share one
 * transaction, which costs each node much less than a transaction for each job.
 *
 * @module
 */

import { hasClass, hasCode, lastFailureOf } from "../../base/errors.ts";
import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { delay } from "../../base/time/timer.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import type { Requests } from "../keys/requests.ts";
import { backoffMs, isOutage } from "../transport/retry.ts";

export type Finish = Extract<api.Operation, { type: "finish" }>;

export interface FinishesOptions {
  /** Aborted when the listener has lost its messages, so that no finish can succeed any more. */
  readonly lost: AbortSignal;
  /** Aborted when the program stops the listener. */
  readonly stopping: AbortSignal;
  /** Called for each attempt that has failed. */
  readonly onError: (error: unknown) => void;
  /** Called once for each finish, when the store has it or the listener has given up on it. */
  readonly onDone: (finish: Finish) => void;
}

/**
 * Makes a failure use up no retry: the store counts none for a finish with `retryAfterMs`. If the
 * listener has lost the permission to report the failure, the job has probably failed for lack of
 * that permission, too.
 */
function keepingRetry(finish: Finish): Finish {
  const usesRetry = finish.errors.length > 0 && !finish.giveUp;
  return usesRetry ? { retryAfterMs: 0, ...finish } : finish;
}

export class Finishes {
  readonly #requests: Requests;
  readonly #options: FinishesOptions;
  /**
   * The completions that wait for the end of this turn of the event loop, by the hash of their
   * shard key: in a sharded database, two tenants can't share a transaction.
   */
  readonly #batches = new Map<number, Finish[]>();
  /** The finishes that aren't done, by their `delivery`, with the oldest first. */
  readonly #pending = new Map<number, Finish>();

  constructor(requests: Requests, options: FinishesOptions) {
    this.#requests = requests;
    this.#options = options;
  }

  /** The finish that has waited longest for the store; undefined if no finish waits. */
  get oldest(): Finish | undefined {
    return this.#pending.values().next().value;
  }

  /** Sends a finish. A failure goes alone, because a full disk may refuse its whole transaction. */
  add(finish: Finish): void {
    this.#pending.set(finish.delivery, finish);
    if (finish.errors.length > 0) return void this.#send([finish]);
    const hash = this.#requests.shardHashOf(finish.queue);
    const waiting = this.#batches.get(hash);
    if (waiting !== undefined) return void waiting.push(finish);
    if (this.#batches.set(hash, [finish]).size > 1) return;
    this.#requests.connections.atEndOfIteration(() => {
      const batches = [...this.#batches.values()];
      this.#batches.clear();
      for (const batch of batches) {
        while (batch.length > 0) {
          // Every cluster accepts a transaction of this size, whatever its settings are.
          void this.#send(
            batch.splice(0, CLIENT_LIMITS.transactionOperationsSettingMin),
          );
        }
      }
    });
  }

  async #send(finishes: readonly Finish[]): Promise<void> {
    const { lost, stopping, onError, onDone } = this.#options;
    for (let attempts = 1; !lost.aborted; attempts++) {
      try {
        await this.#requests.finishMessages(finishes);
        break;
      } catch (error) {
        // A single message that is no longer held fails the whole transaction. So do messages that
        // together exceed the budget of a transaction, and the messages of two tenants. These share
        // a batch if the client is connected to one shard by its name, and so computes no hashes.
        // In all these cases, each finish is sent again alone.
        if (
          hasCode(
            error,
            "MESSAGE_NOT_HELD",
            "CROSS_SHARD",
            "REQUEST_TOO_LARGE",
          ) &&
          finishes.length > 1
        ) {
          for (const finish of finishes) void this.#send([finish]);
          return;
        }
        if (hasCode(error, "MESSAGE_NOT_HELD", "CANCELLED")) break;
        onError(error);
        const failure = lastFailureOf(error);
        // A login that waits for a new password says nothing about the user's permissions.
        const isDenied = hasClass(failure, "denied") && !isOutage(failure);
        if (isDenied) finishes = finishes.map(keepingRetry);
        const random = Math.random();
        if (hasCode(failure, "DISK_FULL") || isDenied) {
          // These refusals last until an operator acts. A listener that is being stopped doesn't
          // wait for that: the message goes back when the listener leaves, or its lease ends.
          const pauseMs = backoffMs(attempts, { cause: "refusal", random });
          await delay(pauseMs, stopping);
          if (stopping.aborted) break;
        } else await delay(backoffMs(attempts, { random }), lost);
      }
    }
    for (const finish of finishes) {
      this.#pending.delete(finish.delivery);
      onDone(finish);
    }
  }
}
