/**
 * What remains of a completed message, and for how long. It goes through up to three stages:
 *
 * ```text
 *   kept       with value and result, within the bounds of the queue's setting `keep`
 *   id only    its head, which no reader sees: an enqueue with this id is still a duplicate
 *   removed
 * ```
 *
 * A message skips the first stage in a queue without `keep`, and the second stage if the store has
 * chosen its id, or if its `keepIdMs` has passed. So most messages are removed at once.
 *
 * @module
 */

import { encode, NO_BYTES } from "../../base/protobuf.ts";
import type { Steps } from "../../base/scheduler.ts";
import { writeMessageNote } from "../../proto/generated/entry.ts";
import type { Pace } from "../pace.ts";
import type { QueueWriter } from "./keys.ts";
import type { Head, MessageIndex, QueueIndex } from "./message_index.ts";
import type { Settings } from "./settings.ts";

/** The fields of a head that must be reset whenever a delivery ends. */
export const NOT_RUNNING = {
  holder: "",
  isAlone: false,
  timeoutAtMs: 0,
} as const;

/** Removes the body and the note of a message. */
const NO_PARTS = { body: NO_BYTES, note: NO_BYTES } as const;

/** What {@linkcode KeptMessages} needs from the other parts of the queues. */
export interface KeptMessagesNeeds {
  readonly index: MessageIndex;
  readonly writer: Pick<QueueWriter, "nowMs" | "isFull">;
  readonly settings: Pick<Settings, "of">;
  readonly pace: Pace;
}

/** True if an enqueue with the id of this message is a duplicate at the Unix time `nowMs`. */
export function isIdTaken(head: Head, nowMs: number): boolean {
  return head.state !== "completed" ||
    head.keepIdMs > 0 && head.dueAtMs + head.keepIdMs > nowMs;
}

export class KeptMessages {
  readonly #index: MessageIndex;
  readonly #writer: KeptMessagesNeeds["writer"];
  readonly #settings: KeptMessagesNeeds["settings"];
  readonly #pace: Pace;

  constructor(parts: KeptMessagesNeeds) {
    this.#index = parts.index;
    this.#writer = parts.writer;
    this.#settings = parts.settings;
    this.#pace = parts.pace;
  }

  /** Keeps a running message as completed, keeps only its id, or removes it. */
  complete(
    queue: QueueIndex,
    head: Head,
    result: Uint8Array | undefined,
  ): void {
    const index = this.#index;
    const { keep } = this.#settings.of(queue.queue);
    if (keep === null && head.keepIdMs === 0) return index.remove(head);
    const { nowMs, isFull } = this.#writer;
    const completed = {
      ...NOT_RUNNING,
      state: "completed",
      turn: index.nextSequence(),
      dueAtMs: nowMs,
      keptUntilMs: keep === null ? 0 : nowMs + keep.ageMs,
    } as const;
    if (keep === null) return index.update(head, completed, NO_PARTS);
    const progress = index.note(head)?.progress;
    const note = encode(writeMessageNote, { errors: [], progress, result });
    // A full disk or quota has accepted the job's writes in exchange for the message's value.
    index.update(head, completed, isFull ? { note, body: NO_BYTES } : { note });
  }

  /** Ends the keeping of a completed message. Its id stays for as long as it is taken. */
  discard(head: Head): void {
    if (!isIdTaken(head, this.#writer.nowMs)) this.#index.remove(head);
    else this.#index.update(head, { keptUntilMs: 0 }, NO_PARTS);
  }

  /** True if the kept messages of a queue are larger than its settings allow. */
  isOverLimit(queue: QueueIndex): boolean {
    if (queue.keptBytes === 0) return false;
    return queue.keptBytes > (this.#settings.of(queue.queue).keep?.bytes ?? 0);
  }

  /** Discards the oldest kept messages of a queue until the others fit into its limit of bytes. */
  *trim(queue: QueueIndex): Steps<void> {
    while (this.isOverLimit(queue)) {
      while (!this.#pace.take()) yield;
      this.discard(queue.first("completed")!);
    }
  }

  /**
   * Applies the current `ageMs` of a queue to the messages that it has kept already. Call it after
   * that setting has changed, or these messages would stay for as long as the old setting said.
   */
  *reschedule(queue: QueueIndex): Steps<void> {
    const { keep } = this.#settings.of(queue.queue);
    if (keep === null) return;
    for (const head of queue.inOrder("completed")) {
      while (!this.#pace.take()) yield;
      const keptUntilMs = head.dueAtMs + keep.ageMs;
      if (keptUntilMs <= this.#writer.nowMs) this.discard(head);
      else this.#index.update(head, { keptUntilMs });
    }
  }
}
