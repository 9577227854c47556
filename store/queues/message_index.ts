/**
 * Stores the messages of all queues. Every change of a message goes through here, so that the
 * memory, the disk, the digest and the log for backups always agree. The rules of queues are
 * elsewhere (`messages.ts`, `hand_out.ts`).
 *
 * A message has up to three parts. Its head (`head.ts`) is small, changes often, and is also in
 * memory. Its body has the value and the options, and its note has errors, progress and result;
 * these two are only on disk. Messages aren't keys, so their changes take no revision and leave no
 * history.
 *
 * @see docs/decisions.md#the-messages-of-queues-arent-keys
 * @module
 */

import { assert } from "../../base/errors.ts";
import {
  encode,
  type Mutable,
  NO_BYTES,
} from "../../base/encoding/protobuf.ts";
import { WORK, workToRead, workToWrite } from "../../base/resources/work.ts";
import {
  type MessageBody,
  type MessageNote,
  readMessageBody,
  readMessageNote,
  writeQueueState,
} from "../../proto/generated/entry.ts";
import { decodeRow } from "../decode_row.ts";
import type { Digest } from "../verification/digest.ts";
import type { StepBudget } from "../budgets/step_budget.ts";
import type { Key } from "../range.ts";
import type { MessageRows, StoreState } from "../rows.ts";
import type { Head, MessageState } from "./head.ts";
import type { HeadReader, MessageHeads } from "./message_heads.ts";
import { QueueIndex } from "./queue_index.ts";
import type { TenantLines } from "./tenant_lines.ts";

export { type Head, QueueIndex };

/** Stands for each state in the digest. */
const STATE_CODE: Record<MessageState, number> = {
  ready: 0,
  blocked: 1,
  delayed: 2,
  running: 3,
  dead: 4,
  completed: 5,
};

/** What changes together with the head of a message. */
export interface UpdateOptions {
  /** The encoded `MessageBody`. If absent, the body stays; if empty, it is removed. */
  readonly body?: Uint8Array | undefined;
  /** The encoded `MessageNote`. If absent, the note stays; if empty, it is removed. */
  readonly note?: Uint8Array | undefined;
  /** True if a restore would undo the change anyway, as with a hand-out. Backups then skip it. */
  readonly isTransient?: boolean | undefined;
}
const ONLY_HEAD: UpdateOptions = {};

/** The work of a change that reads or removes all parts of a message. */
export function workOn({ bodyBytes, noteBytes }: Head): number {
  return WORK.message + (bodyBytes + noteBytes) * WORK.readByte;
}

/** What {@linkcode MessageIndex} needs from the store. */
export interface MessageIndexParts {
  readonly rows: { readonly messages: MessageRows };
  readonly digest: Digest;
  readonly stepBudget: Pick<StepBudget, "spend">;
  readonly state:
    & Pick<
      StoreState,
      "appliedIndex" | "revision" | "restore" | "clusterVersion"
    >
    & Mutable<Pick<StoreState, "sequence">>;
}

export class MessageIndex {
  /** Finds queues and timers in memory. */
  readonly heads: HeadReader;
  /**
   * For each declaration, its _line_: the queues of the tenants that wait for its listeners.
   * Whoever moves a queue in its line must call {@linkcode saveState} in the same log entry.
   */
  readonly lines: TenantLines;
  /**
   * True while a transaction has made only a part of its changes of queues. Unlike the changes of
   * keys, these are visible at once, so a reader that must not see a part of a transaction waits.
   */
  isInTransaction = false;
  readonly #stepBudget: MessageIndexParts["stepBudget"];
  readonly #rows: MessageRows;
  readonly #digest: Digest;
  readonly #state: MessageIndexParts["state"];
  readonly #heads: MessageHeads;

  /** `heads` is what a `StoreLoader` has loaded from the same rows. */
  constructor(
    { rows, digest, state, stepBudget }: MessageIndexParts,
    heads: MessageHeads,
  ) {
    this.#stepBudget = stepBudget;
    this.#rows = rows.messages;
    this.#digest = digest;
    this.#state = state;
    this.heads = this.#heads = heads;
    this.lines = heads.lines;
  }

  /** The store's cluster version, which decides which messages are suspects (`head.ts`). */
  get clusterVersion(): number {
    return this.#state.clusterVersion;
  }

  /** The last number that {@linkcode nextSequence} has returned. */
  get sequence(): number {
    return this.#state.sequence;
  }

  /**
   * Returns a number above all earlier ones: for a new message, a delivery, or a _turn_, which
   * sorts a message in its queue, or a queue in its line.
   */
  nextSequence(): number {
    return ++this.#state.sequence;
  }

  /**
   * Returns the index of a queue, and creates the index and the queue's row if they are missing.
   */
  open(name: Key): QueueIndex {
    const existing = this.#heads.queue(name);
    if (existing !== undefined) return existing;
    const queue = this.#heads.addQueue(name);
    this.saveState(queue);
    return queue;
  }

  /** Writes `queue.state`, and sets the queue's timer to its `wakeAtMs`. Call it after a change. */
  saveState(queue: QueueIndex): void {
    const { state } = queue;
    assert(
      this.#heads.queue(queue.queue) === queue,
      "A closed queue has changed",
    );
    this.#heads.fileState(queue);
    this.#stepBudget.spend(workToWrite(queue.queue.length));
    this.#rows.putQueue(queue.queue, () => encode(writeQueueState, state));
    const digest = this.#digest;
    digest.tag("queueState");
    digest.text(queue.queue);
    digest.number(state.enqueued);
    digest.number(state.completed);
    digest.number(state.failed);
    digest.number(state.term);
    digest.number(state.closedUntilMs);
    digest.number(state.drainingSinceMs);
    digest.number(state.quickUntilMs);
    digest.number(state.wakeAtMs);
    digest.number(state.windowAtMs.length);
    digest.number(state.windowAtMs.at(-1) ?? 0);
    for (const count of state.windowCounts) digest.number(count);
    // Every release must compute the same digest for the same log entries. So a field that is added
    // to the state may count only while it is set, as these fields do.
    if (state.lineTurn !== 0) digest.number(state.lineTurn);
    if (state.lineRunning !== 0) digest.number(state.lineRunning);
    if (state.sweepStart !== "") digest.text(state.sweepStart);
    if (state.sweepsAgain) digest.number(1);
    for (const { capacity, isExhausted } of state.capacities) {
      digest.number(capacity.version);
      digest.number(Number(isExhausted));
    }
  }

  /**
   * Forgets a queue and its counters, unless it still has messages. Call it when a queue has no
   * listeners and no settings, or each name that was ever used would take memory.
   */
  close(queue: QueueIndex): void {
    if (!queue.isEmpty || this.#heads.queue(queue.queue) !== queue) return;
    this.#heads.removeQueue(queue);
    this.#rows.removeQueue(queue.queue);
    this.#digest.tag("queueRemoval");
    this.#digest.text(queue.queue);
  }

  /**
   * Adds a message, and opens its queue. The index keeps `head`, and sets its `bodyBytes` and
   * `noteBytes`. The id must be free. `body` and `note` are encoded; empty means none.
   */
  add(head: Head, body: Uint8Array, note: Uint8Array = NO_BYTES): void {
    this.open(head.queue);
    head.bodyBytes = body.length;
    head.noteBytes = note.length;
    this.#heads.add(head);
    // The digest of later changes leaves these fields out. `keepIdMs` can only become 0.
    this.#digest.text(head.queue);
    this.#digest.text(head.id);
    this.#digest.text(head.orderingKey);
    this.#digest.number(head.priority);
    this.#digest.number(head.timeoutMs);
    this.#digest.number(head.keepIdMs);
    this.#write(head, {
      body: body.length > 0 ? body : undefined,
      note: note.length > 0 ? note : undefined,
    });
  }

  /**
   * Changes a message in place. `change` must not contain the number, the queue or the id, nor the
   * sizes of the parts, which follow from `options`.
   */
  update(
    head: Head,
    change: Partial<Head>,
    options: UpdateOptions = ONLY_HEAD,
  ): void {
    if (options.body !== undefined) this.#rows.countFreed(head);
    this.#heads.change(head, change, options);
    this.#write(head, options);
  }

  #write(head: Head, { body, note, isTransient }: UpdateOptions): void {
    const { number } = head;
    if (body !== undefined) this.#writePart(number, "body", body);
    if (note !== undefined) this.#writePart(number, "note", note);
    this.#rows.putHead(head);
    this.#stepBudget.spend(WORK.message + head.queue.length * WORK.writtenByte);
    this.#digestHead(head);
    if (isTransient !== true) this.#log(number, head, body, note);
  }

  #writePart(number: number, part: "body" | "note", data: Uint8Array): void {
    this.#rows.putPart(number, part, data);
    this.#stepBudget.spend(data.length * WORK.writtenByte);
    this.#digest.tag(part === "body" ? "messageBody" : "messageNote");
    this.#digest.bytes(data);
  }

  #digestHead(head: Head): void {
    const digest = this.#digest;
    digest.tag("messageHead");
    digest.number(head.number);
    digest.number(
      Number(head.hasCancel) << 10 | Number(head.isResultOnly) << 9 |
        Number(head.hasStarted) << 8 |
        Number(head.hasSharedHolder) << 7 |
        Number(head.hasSucceeded) << 6 | STATE_CODE[head.state] << 3 |
        Number(head.idFollowsKeep) << 2 |
        Number(head.isAlone) << 1 |
        Number(head.isRerun),
    );
    digest.number(head.turn);
    digest.number(head.arrival);
    digest.number(head.dueAtMs);
    digest.number(head.delivery);
    digest.number(head.deliveredAtMs);
    digest.text(head.holder);
    digest.number(head.attempts);
    digest.number(head.failures);
    digest.number(head.losses);
    digest.number(head.crashes);
    digest.number(head.keptUntilMs);
    if (head.enqueuedAtMs !== undefined) digest.number(head.enqueuedAtMs);
  }

  /** Removes a message with all its parts. Its queue stays open. */
  remove(head: Head): void {
    this.#heads.remove(head);
    this.#rows.remove(head);
    this.#stepBudget.spend(workOn(head));
    this.#digest.tag("messageRemoval");
    this.#digest.number(head.number);
    this.#log(head.number, null, undefined, undefined);
  }

  /** Removes all messages and queues, for a restore. */
  clear(): void {
    this.#heads.clear();
    this.#rows.clear();
    this.#digest.tag("queuesCleared");
  }

  /**
   * Records a change for `backup --follow`. What a restore loads isn't recorded: after a restore, a
   * backup copies all messages anyway.
   */
  #log(
    number: number,
    head: Head | null,
    body: Uint8Array | undefined,
    note: Uint8Array | undefined,
  ): void {
    const { appliedIndex, revision, restore } = this.#state;
    if (restore?.isLoading) return;
    const index = appliedIndex + 1;
    this.#rows.log({ index, revision, number, head, body, note });
  }

  /** Reads the body of a message; null if it has none. Throws `DkvError` DATA_CORRUPT. */
  body(head: Head): MessageBody | null {
    if (head.bodyBytes === 0) return null;
    this.#stepBudget.spend(workToRead(head.bodyBytes));
    return decodeRow(readMessageBody, this.#rows.readPart(head.number, "body"));
  }

  /** Reads the note of a message; null if it has none. Throws `DkvError` DATA_CORRUPT. */
  note(head: Head): MessageNote | null {
    if (head.noteBytes === 0) return null;
    this.#stepBudget.spend(workToRead(head.noteBytes));
    return decodeRow(readMessageNote, this.#rows.readPart(head.number, "note"));
  }
}
