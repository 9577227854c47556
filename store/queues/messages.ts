/**
 * Moves the messages of queues from state to state. `message_index.ts` stores and sorts them,
 * `hand_out.ts` chooses who gets a ready message, and `kept_messages.ts` decides what remains of a
 * completed message.
 *
 * ```text
 *   enqueue ──▶ blocked ──▶ delayed ──▶ ready ──▶ running ──▶ completed
 *      ▲                       ▲          ▲          │
 *      │                       │          └──────────┤ its listener stops, or is lost
 *      │                       └─────────────────────┤ it fails
 *      └──────────retry────────── dead ◀─────────────┘ it fails or crashes once too often
 * ```
 *
 * Messages with the same ordering key run one after the other: all but the first are blocked. A
 * message skips `blocked` and `delayed` if it has nothing to wait for.
 *
 * A message has three parts, whose fields `proto/entry.proto` explains. Its _body_ is what the
 * enqueue wrote, such as the payload. Its _note_ has the errors, the progress and the result that
 * handlers have reported. Its head (`head.ts`) is the rest.
 *
 * @module
 */

import { encode } from "../../base/encoding/protobuf.ts";
import { entryKey } from "../../proto/formats/denokv_keys.ts";
import { encodeStoredValue } from "../../proto/formats/denokv_value.ts";
import { denoKvDatabaseOf } from "../../proto/formats/queue_path.ts";
import {
  writeMessageBody,
  writeMessageNote,
} from "../../proto/generated/entry.ts";
import type {
  EnqueueRequest,
  EnqueueResponse,
  Failure,
  FinishRequest,
} from "../../proto/generated/kvstore.ts";
import type { QueueChanges } from "./changes.ts";
import { GeneratedIds } from "./generated_ids.ts";
import { type Assignment, noteCompletion } from "./hand_out.ts";
import { isCancelled } from "./head.ts";
import { isIdTaken, type KeptMessages, NOT_RUNNING } from "./kept_messages.ts";
import type { QueueWriter } from "./keys.ts";
import type { Head, MessageIndex, QueueIndex } from "./message_index.ts";
import { forgetDelivery } from "./rate_window.ts";
import type { StoredQueueSettings } from "./settings.ts";
import { returnTurn } from "./tenant_lines.ts";
import { TOPIC, type Topics } from "./topics.ts";

/** The default pauses before the retries of a failed message, as in Deno KV. */
const BACKOFF_MS: readonly number[] = [100, 1000, 5000, 30_000, 60_000];
/**
 * The default of `keepIdMs` in a queue without `keep`: for this long after a message with an id
 * from its sender has completed, another message with that id counts as a duplicate.
 */
const KEEP_ID_MS = 3_600_000;
/**
 * A message is dead after it has crashed this many listeners. Otherwise it could crash them
 * forever.
 */
const CRASHES_MAX = 10;
/**
 * How many characters of an error are stored while the disk or the quota is full. Failures are
 * accepted even then, and whole errors would use up the space that deletes need.
 */
const BRIEF_ERROR = { name: 40, message: 160 } as const;
const NO_ERRORS: readonly Failure[] = [];
const LOST: Failure = {
  name: "Error",
  message: "Its listener crashed or was cut off",
  stack: "",
};
/** Leaves a change out of the log that backups read: a restore would undo the change anyway. */
const TRANSIENT = { isTransient: true } as const;
/** The fields of a head whose id is free once its message is completed. */
const FREE_ID = { keepIdMs: 0, idFollowsKeep: false } as const;

/**
 * Why a running message becomes ready again: the listener never started it (`unstarted`), the
 * listener stopped in good order (`stopped`), or the listener's lease ended (`lost`). If such a
 * listener held no other message, or isolated this message, the message presumably `crashed` it.
 */
export type Release = "unstarted" | "stopped" | "lost" | "crashed";

/** What {@linkcode Messages} needs from the other parts of the queues. */
export interface MessagesNeeds {
  readonly index: MessageIndex;
  readonly writer: QueueWriter;
  readonly changes: QueueChanges;
  readonly kept: KeptMessages;
  readonly settings: Pick<StoredQueueSettings, "of">;
  readonly topics: Pick<Topics, "add">;
}

/**
 * When a delivery ends, these rules apply in order:
 *
 * 1. If `succeed` has made the success final while the handler still ran, the delivery counts as
 *    completed, even if it then fails or its listener is lost. But `clear` just removes it.
 * 2. If the message has a rerun, the rerun replaces the message, however the delivery has ended.
 * 3. A cancelled message is removed, however the delivery has ended.
 * 4. Otherwise, a completed message goes to `kept_messages.ts`. A failed message waits for its
 *    retry, or dies if it has no retry left or its listener gives up. A released message is ready
 *    again at its former place, or dies after `CRASHES_MAX` crashes.
 *
 * In a head, `attempts` counts the deliveries that have ended without a completion, unless the
 * message was taken back as unstarted. `losses` counts only since the message's last failure.
 */
export class Messages {
  readonly #index: MessageIndex;
  readonly #writer: QueueWriter;
  readonly #changes: QueueChanges;
  readonly #kept: KeptMessages;
  readonly #settings: MessagesNeeds["settings"];
  readonly #topics: MessagesNeeds["topics"];
  readonly #ids = new GeneratedIds();

  constructor(parts: MessagesNeeds) {
    this.#index = parts.index;
    this.#writer = parts.writer;
    this.#changes = parts.changes;
    this.#kept = parts.kept;
    this.#settings = parts.settings;
    this.#topics = parts.topics;
  }

  /** A declaration has its own totals, because the totals of a tenant end with its idle queue. */
  #count(queue: QueueIndex, total: "enqueued" | "completed" | "failed"): void {
    queue.state[total]++;
    const declaration = this.#index.heads.declarationOf(queue);
    if (declaration !== undefined) declaration.state[total]++;
  }

  // ---------------------------------------------------------------- waiting messages

  /**
   * Adds a message, unless its id is taken and the request lacks `rerun`.
   *
   * An enqueue with `rerun` may name the id of a running message. The new message is then blocked
   * as that message's _rerun_. So is any enqueue with the id of a cancelled message that still
   * runs.
   */
  enqueue(request: EnqueueRequest): EnqueueResponse {
    const { id, rerun = false } = request;
    const queue = this.#index.open(request.queue);
    const old = id === "" ? undefined : queue.rerunOf(id) ?? queue.find(id);
    if (old !== undefined && !rerun && isIdTaken(old, this.#writer.nowMs)) {
      return { id, isNew: false };
    }
    this.#count(queue, "enqueued");
    const head = this.#newHead(queue, request);
    head.isRerun = old !== undefined &&
      (old.state === "running" || old.isRerun);
    if (
      old !== undefined && isWaiting(old) &&
      old.orderingKey === head.orderingKey
    ) {
      this.#takePlace(head, old);
      this.#index.remove(old);
    } else {
      if (old !== undefined && old.state !== "running") this.remove(queue, old);
      const isBlocked = head.isRerun || isKeyTaken(queue, head.orderingKey);
      head.state = isBlocked ? "blocked" : this.#stateUntil(head.dueAtMs);
    }
    this.#index.add(head, this.#bodyOf(queue, request));
    this.#changes.messageChanged(queue, head);
    return { id: head.id, isNew: true };
  }

  /**
   * Gives a new message the place in line of the waiting message that it replaces, or frequent
   * reruns would keep it from running. It never inherits a delay, or the pause before a retry.
   */
  #takePlace(head: Head, old: Head): void {
    const isBlocked = old.state === "blocked";
    head.state = isBlocked ? "blocked" : this.#stateUntil(head.dueAtMs);
    head.arrival = old.arrival;
    if (head.state !== old.state) return;
    head.turn = old.turn;
    if (head.state === "ready") head.dueAtMs = old.dueAtMs;
  }

  #bodyOf(queue: QueueIndex, request: EnqueueRequest): Uint8Array {
    const { defaults } = this.#settings.of(queue);
    return encode(writeMessageBody, {
      value: request.value,
      backoff: request.backoff ?? defaults?.backoff ?? null,
      keysIfUndelivered: request.keysIfUndelivered,
      enqueuedAtMs: this.#writer.nowMs,
      traceParent: request.traceParent,
    });
  }

  /** The head of a new message, with the queue's defaults for the options that a request lacks. */
  #newHead(queue: QueueIndex, request: EnqueueRequest): Head {
    const { defaults } = this.#settings.of(queue);
    const number = this.#index.nextSequence();
    const isChosen = request.id !== "";
    const keepIdMs = request.keepIdMs ?? defaults?.keepIdMs;
    return {
      number,
      queue: queue.queue,
      id: isChosen ? request.id : this.#generateId(queue, number),
      state: "ready",
      turn: number,
      arrival: number,
      priority: request.priority ?? defaults?.priority ?? 0,
      orderingKey: request.orderingKey,
      dueAtMs: this.#writer.nowMs + request.delayMs,
      bodyBytes: 0,
      noteBytes: 0,
      attempts: 0,
      failures: 0,
      losses: 0,
      crashes: 0,
      holder: "",
      delivery: 0,
      deliveredAtMs: 0,
      isAlone: false,
      timeoutMs: request.timeoutMs ?? defaults?.timeoutMs ?? 0,
      keepIdMs: isChosen ? keepIdMs ?? KEEP_ID_MS : 0,
      keptUntilMs: 0,
      isRerun: false,
      hasSucceeded: false,
      hasCancel: false,
      hasSharedHolder: false,
      hasStarted: false,
      isResultOnly: false,
      enqueuedAtMs: undefined,
      idFollowsKeep: isChosen && keepIdMs === undefined,
    };
  }

  /**
   * An id for a message whose sender has chosen none. The number alone is only unique within this
   * group. With the time, the ids also differ between shards and clusters.
   */
  #generateId(queue: QueueIndex, number: number): string {
    let id = this.#ids.of(this.#writer.nowMs, number);
    while (queue.find(id) !== undefined) id += "0";
    return id;
  }

  /** The state of a message that waits for nothing but the time `dueAtMs`. */
  #stateUntil(dueAtMs: number): "delayed" | "ready" {
    return dueAtMs > this.#writer.nowMs ? "delayed" : "ready";
  }

  /** Makes a delayed message ready, behind the messages of its priority that are ready already. */
  becomeDue(queue: QueueIndex, head: Head): void {
    const turn = this.#index.nextSequence();
    this.#index.update(head, { state: "ready", turn });
    this.#changes.messageChanged(queue, head);
  }

  /** Ends the delay of a message. A blocked message still waits for the messages before it. */
  promote(queue: QueueIndex, head: Head): void {
    const dueAtMs = Math.min(head.dueAtMs, this.#writer.nowMs);
    this.#index.update(head, { dueAtMs });
    if (head.state === "delayed") this.becomeDue(queue, head);
    else this.#changes.messageChanged(queue, head);
  }

  /** True if a message waits for a time, or would do so once it is no longer blocked. */
  hasDelay({ state, dueAtMs }: Head): boolean {
    return state === "delayed" ||
      (state === "blocked" && dueAtMs > this.#writer.nowMs);
  }

  /** Removes a message, and lets the next message with its ordering key go on. */
  remove(queue: QueueIndex, head: Head): void {
    this.#index.remove(head);
    this.#changes.messageChanged(queue, head);
    this.#unblock(queue, head.orderingKey);
  }

  /**
   * Removes a message in any state. If the message is running and has a rerun, the rerun
   * takes its place: it would otherwise wait for ever.
   */
  clear(queue: QueueIndex, head: Head): void {
    if (head.state === "running" && this.#giveWayToRerun(queue, head)) {
      return;
    }
    this.remove(queue, head);
  }

  /**
   * Makes sure that no further delivery of a message begins, and frees its id. Returns false if the
   * message was completed or cancelled already. A completed message keeps its result.
   *
   * A running message is only marked. Without it, the next message with its ordering key or its id
   * would start beside its handler.
   */
  cancel(queue: QueueIndex, head: Head): boolean {
    const { state, hasCancel, keptUntilMs } = head;
    if (hasCancel) return false;
    if (state === "running") {
      this.#index.update(head, { ...FREE_ID, hasCancel: true });
      this.#changes.messageChanged(queue, head);
      const holding = this.#index.heads.holdingQueue(queue, head);
      this.#topics.add(TOPIC.delivered(holding.queue, head.holder));
      return !head.hasSucceeded;
    }
    if (state !== "completed" || keptUntilMs === 0) this.remove(queue, head);
    else if (head.keepIdMs > 0 || head.idFollowsKeep) {
      this.#index.update(head, FREE_ID);
    }
    return state !== "completed";
  }

  /** Enqueues a dead message again, with all its retries. */
  retry(queue: QueueIndex, head: Head): void {
    const turn = this.#index.nextSequence();
    this.#index.update(head, {
      state: isKeyTaken(queue, head.orderingKey) ? "blocked" : "ready",
      turn,
      arrival: turn,
      dueAtMs: this.#writer.nowMs,
      attempts: 0,
      failures: 0,
      losses: 0,
      crashes: 0,
    });
    this.#changes.messageChanged(queue, head);
  }

  /** Unblocks the first message that waits for an ordering key, unless the key is still taken. */
  #unblock(queue: QueueIndex, orderingKey: string): void {
    if (orderingKey === "" || queue.isOrderingKeyTaken(orderingKey)) return;
    const next = queue.firstBlocked(orderingKey);
    if (next === undefined) return;
    // No later message may overtake a rerun with this ordering key, even if the rerun waits for a
    // running message with another ordering key.
    const rerun = queue.firstRerunWith(orderingKey);
    if (rerun !== undefined && rerun.arrival < next.arrival) return;
    this.#index.update(next, { state: this.#stateUntil(next.dueAtMs) });
    this.#changes.messageChanged(queue, next);
  }

  // ---------------------------------------------------------------- running messages

  /** Hands a ready message to a listener of `holding`: the message's queue, or its declaration. */
  deliver(holding: QueueIndex, { head, holder, isAlone }: Assignment): void {
    const hasSharedHolder = holding.queue !== head.queue;
    const queue = hasSharedHolder ? this.#index.open(head.queue) : holding;
    this.#index.update(head, {
      state: "running",
      holder,
      hasSharedHolder,
      isAlone,
      delivery: this.#index.nextSequence(),
      deliveredAtMs: this.#writer.nowMs,
    }, TRANSIENT);
    this.#changes.messageChanged(queue, head);
  }

  /** Notes that the handler of a running message has started. */
  start(head: Head): void {
    this.#index.update(head, { hasStarted: true }, TRANSIENT);
  }

  /** Stores the progress of a running message. */
  report(queue: QueueIndex, head: Head, progress: Uint8Array): void {
    const errors = this.#index.note(head)?.errors ?? [];
    const note = encode(writeMessageNote, { errors, progress });
    this.#index.update(head, {}, { note, isTransient: true });
    this.#changes.messageChanged(queue, head);
  }

  /**
   * Makes the success of a message final while its handler still runs. The message stays running,
   * and keeps its ordering key, until its delivery ends. The message then completes, even if its
   * listener was lost.
   */
  succeed(queue: QueueIndex, head: Head, result: Uint8Array | undefined): void {
    const progress = this.#index.note(head)?.progress;
    const note = encode(writeMessageNote, { errors: [], progress, result });
    this.#index.update(head, { hasSucceeded: true }, { note });
    this.#changes.messageChanged(queue, head);
  }

  /** Ends a running message that its listener has completed. */
  complete(
    queue: QueueIndex,
    head: Head,
    finish: Pick<FinishRequest, "result" | "waitedMs">,
  ): void {
    if (isCancelled(head)) return this.clear(queue, head);
    const result = (head.hasSucceeded ? this.#index.note(head) : finish)
      ?.result;
    // The time for which the job has waited in its listener doesn't count as time of its run.
    const deliveredAtMs = head.deliveredAtMs + (finish.waitedMs ?? 0);
    this.#count(queue, "completed");
    this.#changes.messageEnds(head, {
      state: "completed",
      dueAtMs: this.#writer.nowMs,
      deliveredAtMs,
      errors: NO_ERRORS,
      result,
    });
    const holding = this.#index.heads.holdingQueue(queue, head);
    // Tells `hand_out.ts` whether the jobs of this queue or declaration are quick.
    noteCompletion(holding, head, this.#writer.nowMs);
    if (this.#giveWayToRerun(queue, head)) return;
    this.#kept.complete(queue, head, { result, deliveredAtMs });
    this.#changes.messageChanged(queue, head);
    this.#unblock(queue, head.orderingKey);
  }

  /**
   * Schedules the retry of a running message that has failed. If it has no retry left, or its
   * listener gives up, it is dead. With `retryAfterMs`, the listener chooses the pause itself, and
   * the failure uses up no retry.
   */
  fail(
    queue: QueueIndex,
    head: Head,
    failure: Pick<FinishRequest, "errors" | "giveUp" | "retryAfterMs">,
  ): void {
    if (isCancelled(head)) return this.clear(queue, head);
    const { errors, giveUp = false, retryAfterMs } = failure;
    this.#count(queue, "failed");
    // Programs that wait for this message's result get this failure. If they went on to wait for
    // the rerun, reruns that all fail would keep them waiting for ever.
    if (queue.rerunOf(head.id) && retryAfterMs === undefined) {
      this.#announceFailure(head, errors);
    }
    if (this.#giveWayToRerun(queue, head)) return;
    const ended = {
      ...NOT_RUNNING,
      attempts: head.attempts + 1,
      failures: head.failures + (retryAfterMs === undefined ? 1 : 0),
      // The listener has survived this delivery, so the message needn't run alone anymore.
      losses: 0,
    };
    const pauseMs = giveUp ? undefined : retryAfterMs ?? this.#backoffMs(head);
    if (pauseMs === undefined) return this.#die(queue, head, { ended, errors });
    const dueAtMs = this.#writer.nowMs + pauseMs;
    const state = this.#stateUntil(dueAtMs);
    const turn = this.#index.nextSequence();
    const note = this.#noteWith(head, errors);
    this.#index.update(head, { ...ended, state, turn, dueAtMs }, { note });
    this.#changes.messageChanged(queue, head);
  }

  /** The pause before the next retry of a message; undefined if it has no retry left. */
  #backoffMs(head: Head): number | undefined {
    const backoff = this.#index.body(head)?.backoff;
    return (backoff?.pausesMs ?? BACKOFF_MS)[head.failures];
  }

  /** Takes back a message that its listener won't start, and frees its place in the rate limit. */
  takeBack(queue: QueueIndex, head: Head): void {
    if (head.hasSucceeded) return this.complete(queue, head, {});
    const { rateLimit } = this.#settings.of(queue);
    if (rateLimit) forgetDelivery(queue.state, rateLimit, head.deliveredAtMs);
    // Tenants take turns at a shared listener, and this tenant has used its turn in vain.
    if (head.hasSharedHolder) returnTurn(queue, head);
    this.release(queue, head, "unstarted");
  }

  /** Makes a running message ready again at its former place, unless it has already ended. */
  release(queue: QueueIndex, head: Head, reason: Release): void {
    if (head.hasSucceeded) return this.complete(queue, head, {});
    if (isCancelled(head)) return this.clear(queue, head);
    if (this.#giveWayToRerun(queue, head)) return;
    const ready = { ...NOT_RUNNING, state: "ready" } as const;
    const attempts = head.attempts + 1;
    if (reason === "unstarted") {
      this.#index.update(head, ready, TRANSIENT);
    } else if (reason === "stopped") {
      this.#index.update(head, { ...ready, attempts });
    } else {
      const crashes = head.crashes + (reason === "crashed" ? 1 : 0);
      const ended = { ...ready, attempts, crashes, losses: head.losses + 1 };
      if (crashes >= CRASHES_MAX) {
        return this.#die(queue, head, { ended, errors: [LOST] });
      }
      this.#index.update(head, ended, { note: this.#noteWith(head, [LOST]) });
    }
    this.#changes.messageChanged(queue, head);
  }

  /** The encoded note of a message, with other errors than it has now. */
  #noteWith(head: Head, errors: readonly Failure[]): Uint8Array {
    return encode(writeMessageNote, {
      errors: this.#writer.isFull ? [briefly(errors[0]!)] : errors,
      progress: this.#index.note(head)?.progress,
    });
  }

  /**
   * Call when the delivery of a message ends. If the message has a rerun, that rerun
   * replaces the message, and the result is true.
   */
  #giveWayToRerun(queue: QueueIndex, head: Head): boolean {
    const rerun = queue.rerunOf(head.id);
    if (rerun === undefined) return false;
    this.#takeOver(queue, rerun);
    return true;
  }

  /** Replaces a message with its rerun, which then waits like a new message. */
  #takeOver(queue: QueueIndex, rerun: Head): void {
    const { orderingKey, dueAtMs } = rerun;
    const replaced = queue.find(rerun.id);
    if (replaced !== undefined) this.#index.remove(replaced);
    // With an ordering key, the rerun stays blocked: earlier messages may be waiting for that
    // key.
    const state = orderingKey === "" ? this.#stateUntil(dueAtMs) : "blocked";
    this.#index.update(rerun, { isRerun: false, state });
    this.#changes.messageChanged(queue, rerun);
    this.#unblock(queue, replaced?.orderingKey ?? "");
    this.#unblock(queue, orderingKey);
  }

  /**
   * Ends all deliveries of a restored queue, whose listeners belong to the old cluster. A backup
   * doesn't record deliveries, so a message with a rerun was running even if it looks ready.
   */
  endRestoredDeliveries(queue: QueueIndex): void {
    for (const head of queue.inOrder("running")) {
      this.release(queue, head, "unstarted");
    }
    for (const head of queue.inOrder("blocked")) {
      if (head.isRerun) this.#takeOver(queue, head);
    }
  }

  /**
   * Gives up on a running message. It stays in the queue as dead, with the changes `ended` and the
   * `errors`, unless its value goes to keys of Deno KV instead.
   */
  #die(
    queue: QueueIndex,
    head: Head,
    { ended, errors }: { ended: Partial<Head>; errors: readonly Failure[] },
  ): void {
    this.#announceFailure(head, errors);
    // The keys come first, so that the removal is logged with their revision. A restore to the
    // revision before would otherwise have neither the message nor the keys.
    if (this.#putUndelivered(head)) return this.remove(queue, head);
    const turn = this.#index.nextSequence();
    const dueAtMs = this.#writer.nowMs;
    const dead = { ...ended, state: "dead", turn, dueAtMs } as const;
    this.#index.update(head, dead, { note: this.#noteWith(head, errors) });
    this.#changes.messageChanged(queue, head);
    this.#unblock(queue, head.orderingKey);
  }

  /** Tells the waiters of a running message that it has failed, and won't be retried. */
  #announceFailure(head: Head, errors: readonly Failure[]): void {
    const dueAtMs = this.#writer.nowMs;
    this.#changes.messageEnds(head, { state: "dead", dueAtMs, errors });
  }

  /** What a message writes to its `keysIfUndelivered` if it dies. It may read the disk. */
  undeliveredSize(head: Head): { keys: number; bytes: number } {
    const body = denoKvDatabaseOf(head.queue) === null
      ? null
      : this.#index.body(head);
    if (body === null) return { keys: 0, bytes: 0 };
    const keys = body.keysIfUndelivered.length;
    return { keys, bytes: keys && head.bodyBytes + keys * body.value.length };
  }

  /**
   * Writes the value of a message of Deno KV to its `keysIfUndelivered`. Returns false if it has no
   * such keys, or if it has several and there is no room to multiply the value.
   */
  #putUndelivered(head: Head): boolean {
    const writer = this.#writer;
    const database = denoKvDatabaseOf(head.queue);
    const body = database === null ? null : this.#index.body(head);
    if (database === null || body === null) return false;
    const keys = new Set(body.keysIfUndelivered);
    if (keys.size === 0 || (writer.isFull && keys.size > 1)) return false;
    const value = encodeStoredValue({ encoding: "v8", data: body.value });
    // Begins a new revision, so that all these keys get the same, new versionstamp, as in Deno KV.
    writer.begin();
    for (const key of keys) writer.put(entryKey(database, key), value);
    return true;
  }
}

/** True if a message hasn't ended, and no listener holds it. */
export function isWaiting({ state }: Head): boolean {
  return state === "ready" || state === "blocked" || state === "delayed";
}

/** True if a new message with this ordering key must wait for another message. */
function isKeyTaken(queue: QueueIndex, orderingKey: string): boolean {
  if (orderingKey === "") return false;
  return queue.isOrderingKeyTaken(orderingKey) ||
    queue.firstRerunWith(orderingKey) !== undefined;
}

/** The beginning of an error's name and message, without its stack. */
function briefly({ name, message }: Failure): Failure {
  return {
    name: name.slice(0, BRIEF_ERROR.name).toWellFormed(),
    message: message.slice(0, BRIEF_ERROR.message).toWellFormed(),
    stack: "",
  };
}
