/**
 * What remains of a completed message, and for how long. It goes through up to three stages:
 *
 * ```text
 *   kept       with value and result, within the bounds of the queue's setting `keep`
 *              or, without `keep`, only with its result, within the bounds in `LIMITS`
 *   id only    its head, which no reader sees: an enqueue with this id is still a duplicate
 *   removed
 * ```
 *
 * A result stays even without `keep`, because a quick job ends before its program asks for the
 * result. A later `keep` doesn't affect such a result. Quotas ignore results up to an allowance, so
 * that this default doesn't fill a small database. The price: a shard can exceed its quota by
 * 50,000 results and 50 MB, which its reported size omits, and the size of results on disk is an
 * estimate. The allowance doesn't grow with the number of tenants, so a busy tenant displaces the
 * results of other tenants, unless these have `keep`.
 *
 * @module
 */

import { encode, NO_BYTES } from "../../base/encoding/protobuf.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import { writeMessageNote } from "../../proto/generated/entry.ts";
import type { StepBudget } from "../budgets/step_budget.ts";
import { keptBytesOf } from "./head.ts";
import type { QueueWriter } from "./keys.ts";
import {
  type Head,
  type MessageIndex,
  type QueueIndex,
  workOn,
} from "./message_index.ts";
import type { StoredQueueSettings } from "./settings.ts";

/** The fields of a head that must be reset whenever a delivery ends. */
export const NOT_RUNNING = {
  holder: "",
  isAlone: false,
  hasSucceeded: false,
  hasCancel: false,
  hasSharedHolder: false,
  hasStarted: false,
} as const;

/**
 * How many kept messages of a queue one log entry discards at most. After `keep` is lowered, all
 * later commands would otherwise wait for the removal of up to a million messages.
 */
const TRIMS_PER_ENTRY_MAX = 2000;

/** Removes the body and the note of a message. */
const NO_PARTS = { body: NO_BYTES, note: NO_BYTES } as const;

/** What {@linkcode KeptMessages} needs from the other parts of the queues. */
export interface KeptMessagesNeeds {
  readonly index: MessageIndex;
  readonly writer: Pick<QueueWriter, "nowMs">;
  readonly settings: Pick<StoredQueueSettings, "of">;
  readonly stepBudget: StepBudget;
}

/** True if an enqueue with the id of this message is a duplicate at the Unix time `nowMs`. */
export function isIdTaken(head: Head, nowMs: number): boolean {
  if (head.hasCancel) return false;
  if (head.state !== "completed" || isWithinKeepId(head, nowMs)) return true;
  return head.idFollowsKeep && head.keptUntilMs > 0 && !head.isResultOnly;
}

/** True if the `keepIdMs` of a completed message hasn't passed at the Unix time `nowMs`. */
function isWithinKeepId(head: Head, nowMs: number): boolean {
  return head.keepIdMs > 0 && head.dueAtMs + head.keepIdMs > nowMs;
}

export class KeptMessages {
  readonly #index: MessageIndex;
  readonly #writer: KeptMessagesNeeds["writer"];
  readonly #settings: KeptMessagesNeeds["settings"];
  readonly #stepBudget: StepBudget;

  constructor(parts: KeptMessagesNeeds) {
    this.#index = parts.index;
    this.#writer = parts.writer;
    this.#settings = parts.settings;
    this.#stepBudget = parts.stepBudget;
  }

  /**
   * Keeps a running message as completed, keeps only its result or its id, or removes it.
   *
   * A message skips the first stage of the opening comment if it has no result and its queue has no
   * `keep`. It skips the second stage if the store has chosen its id, or if its `keepIdMs` has
   * passed. With `keep`, there is a second stage only if somebody has chosen a `keepIdMs`. So most
   * messages are removed at once.
   */
  complete(
    queue: QueueIndex,
    head: Head,
    { result, deliveredAtMs }: {
      result: Uint8Array | undefined;
      deliveredAtMs: number;
    },
  ): void {
    const index = this.#index;
    const { keep } = this.#settings.of(queue);
    const isKept = keep !== null || result !== undefined;
    if (!isKept && head.keepIdMs === 0) return index.remove(head);
    const { nowMs } = this.#writer;
    const completed = {
      ...NOT_RUNNING,
      state: "completed",
      turn: index.nextSequence(),
      dueAtMs: nowMs,
      deliveredAtMs,
      keptUntilMs: isKept ? nowMs + (keep?.ageMs ?? LIMITS.keptResultAgeMs) : 0,
      keepIdMs: keep !== null && head.idFollowsKeep ? 0 : head.keepIdMs,
    } as const;
    this.#stepBudget.spend(workOn(head));
    if (!isKept) return index.update(head, completed, NO_PARTS);
    // With `hasSucceeded`, the job has reported its success while its handler was still running.
    // The note has had the result since then (`succeed` in `messages.ts`).
    const note = head.hasSucceeded ? undefined : encode(writeMessageNote, {
      errors: [],
      progress: index.note(head)?.progress,
      result,
    });
    if (keep === null) {
      const { enqueuedAtMs } = index.body(head)!;
      const change = { ...completed, isResultOnly: true, enqueuedAtMs };
      return index.update(head, change, { body: NO_BYTES, note });
    }
    index.update(head, completed, { note });
    // This message can never fit. `trim` would discard all older messages before reaching it.
    if (keptBytesOf(head) > keep.bytes) this.#discard(head);
  }

  /** Ends the keeping of a completed message. Its id stays until its `keepIdMs` has passed. */
  #discard(head: Head): void {
    if (!isWithinKeepId(head, this.#writer.nowMs)) {
      return this.#index.remove(head);
    }
    this.#stepBudget.spend(workOn(head));
    this.#index.update(head, { keptUntilMs: 0, isResultOnly: false }, NO_PARTS);
  }

  /**
   * Handles the timer of a completed message. The timer was set by the `ageMs` of that time, so it
   * is set again if the queue has raised its `ageMs` since.
   */
  expire(queue: QueueIndex, head: Head): void {
    if (head.isResultOnly) return this.#discard(head);
    const { keep } = this.#settings.of(queue);
    const keptUntilMs = head.dueAtMs + (keep?.ageMs ?? -Infinity);
    if (head.keptUntilMs > 0 && keptUntilMs > this.#writer.nowMs) {
      this.#index.update(head, { keptUntilMs });
    } else this.#discard(head);
  }

  /**
   * The Unix time from which {@linkcode trim} has work in a queue; Infinity if the timers of its
   * kept messages are enough. They aren't if the messages exceed the queue's limit of bytes, or if
   * the queue has lowered its `ageMs`.
   */
  trimAtMs(queue: QueueIndex): number {
    if (queue.keptBytes === 0) return Infinity;
    const { keep } = this.#settings.of(queue);
    if (keep === null || queue.keptBytes > keep.bytes) {
      return this.#writer.nowMs;
    }
    const oldest = queue.oldestKept!;
    const endMs = oldest.dueAtMs + keep.ageMs;
    return endMs < oldest.keptUntilMs ? endMs : Infinity;
  }

  /** Discards the oldest kept messages of a queue, as far as they are beyond its setting `keep`. */
  *trim(queue: QueueIndex): Steps<void> {
    for (let count = 0; count < TRIMS_PER_ENTRY_MAX; count++) {
      if (this.trimAtMs(queue) > this.#writer.nowMs) return;
      if (this.#stepBudget.meter(WORK.row)) yield;
      this.#discard(queue.oldestKept!);
    }
  }

  /** True if {@linkcode trimResults} has work in a queue or a declaration. */
  hasExcessResults(queue: QueueIndex): boolean {
    const { heads, bytes } = this.#index.heads.resultsOf(queue);
    return heads.size > LIMITS.keptResultsMax ||
      bytes > LIMITS.keptResultBytesMax;
  }

  /**
   * Discards the oldest results of a queue or a declaration, as far as they are beyond the limits,
   * and returns the queues that had them. The results that share these limits are a _pool_
   * (`result_pools.ts`). One call discards at most a full pool, because a new declaration may find
   * a full pool for each tenant.
   */
  *trimResults(queue: QueueIndex): Steps<Set<QueueIndex>> {
    const { heads } = this.#index;
    const changed = new Set<QueueIndex>();
    for (let count = 0; count < LIMITS.keptResultsMax; count++) {
      if (!this.hasExcessResults(queue)) break;
      if (this.#stepBudget.meter(WORK.row)) yield;
      const oldest = heads.resultsOf(queue).heads.minKey()!;
      changed.add(heads.queue(oldest.queue)!);
      this.#discard(oldest);
    }
    return changed;
  }
}
