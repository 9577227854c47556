/**
 * The heads (`head.ts`) of all messages of a store. Their bodies and notes stay on disk
 * (`whole_message.ts`).
 *
 * This module _files_ each head: it adds the head to the sorted sets and the counts that the head's
 * fields call for, in the index of its queue (`queue_index.ts`) and in the timers of all queues. A
 * head is _unfiled_ before its fields change, because the sorted sets couldn't find it afterwards.
 *
 * A head with `isResultOnly` is a completed message that is kept only for its handler's result, and
 * has no body. A head with `hasSharedHolder` is held by a listener of the declaration for all
 * tenants, and not by a listener of the message's own queue.
 *
 * A replica builds the heads from its disk when it starts (`store_loader.ts`). Afterwards only
 * `MessageIndex` changes them, which also writes each change to the disk.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import type { Key } from "../range.ts";
import {
  compareTexts,
  hasTimer,
  type Head,
  headBytes,
  newSortedSet,
  ORDER,
  timerMsOf,
} from "./head.ts";
import { QueueGroups } from "./queue_groups.ts";
import { QueueIndex } from "./queue_index.ts";
import {
  ExemptResults,
  type ResultPool,
  SharedResultPools,
} from "./result_pools.ts";
import { TenantLines } from "./tenant_lines.ts";
import { SegmentedMap } from "../../base/collections/segmented_map.ts";

/** About how much memory the index of a queue takes, besides its messages and its name. */
const QUEUE_OVERHEAD_BYTES = 2700;

/** Counts the messages of all queues. */
export interface MessageTotals {
  /** The messages that haven't completed, including dead letters. */
  unfinished: number;
  /** The completed messages, also if only their id is kept. */
  completed: number;
  /** About how much memory all messages and the indexes of their queues take. */
  bytes: number;
}

/**
 * The Unix time at which a queue has work even without a command. For example, its rate limit
 * allows the next delivery then, or the queue must discard completed messages.
 */
interface Wake {
  readonly atMs: number;
  readonly queue: QueueIndex;
}

/** The members of {@linkcode MessageHeads} that change no replicated state. */
export type HeadReader =
  & { readonly totals: Readonly<MessageTotals> }
  & Pick<
    MessageHeads,
    | "queue"
    | "groups"
    | "declarationOf"
    | "holdingQueue"
    | "resultsOf"
    | "exemptResults"
    | "names"
    | "waitingQueues"
    | "nextDueMs"
    | "firstDue"
  >;

export class MessageHeads {
  readonly totals: MessageTotals = { unfinished: 0, completed: 0, bytes: 0 };
  /** For each declaration, the queues of the tenants that wait for its listeners. */
  readonly lines = new TenantLines();
  /** For each declaration, the sums over its tenants' queues. These aren't Raft groups. */
  readonly groups = new QueueGroups();
  /** Counts the results of completed jobs that quotas ignore (`kept_messages.ts`). */
  readonly exemptResults = new ExemptResults();
  readonly #queues = new SegmentedMap<string, QueueIndex>();
  /** For each declaration, the results of all its tenants, which share one limit. */
  readonly #sharedResults = new SharedResultPools();
  readonly #names = newSortedSet<Key>(compareTexts);
  /** The delayed and the completed messages, by the Unix time of their next change. */
  readonly #timers = newSortedSet<Head>(ORDER.timer);
  readonly #wakes = newSortedSet<Wake>((a, b) =>
    a.atMs - b.atMs || compareTexts(a.queue.queue, b.queue.queue)
  );
  /** The items of `#wakes`, by the name of their queue. */
  readonly #wakeOf = new SegmentedMap<Key, Wake>();

  /** The index of a queue; undefined if the store has no such queue. */
  queue(name: Key): QueueIndex | undefined {
    return this.#queues.get(name);
  }

  /** The declaration for every tenant that covers a queue; undefined if there is none. */
  declarationOf({ declaration }: QueueIndex): QueueIndex | undefined {
    return declaration === null ? undefined : this.#queues.get(declaration);
  }

  /** Where the listener of a running message is: in the message's queue, or in its declaration. */
  holdingQueue(queue: QueueIndex, head: Head): QueueIndex {
    const holding = head.hasSharedHolder ? this.declarationOf(queue) : queue;
    assert(holding !== undefined, "An unknown declaration holds a message");
    return holding;
  }

  /** The results of a queue, or for a declaration, the results of all its tenants. */
  resultsOf(queue: QueueIndex): ResultPool {
    return this.#sharedResults.of(queue.queue) ?? queue.results;
  }

  /** The names of the queues from `start` on, ascending. Queues may come and go meanwhile. */
  *names(start: Key): Generator<Key> {
    let name = this.#queues.get(start) !== undefined
      ? start
      : this.#names.nextHigherKey(start);
    for (; name !== undefined; name = this.#names.nextHigherKey(name)) {
      yield name;
    }
  }

  /** Adds a queue without messages. `state` is its encoded `QueueState`, if it has a row. */
  addQueue(name: Key, state?: Uint8Array): QueueIndex {
    const queue = new QueueIndex(name, state);
    this.#queues.set(name, queue);
    this.#names.set(name, undefined);
    this.totals.bytes += QUEUE_OVERHEAD_BYTES + name.length;
    this.fileState(queue);
    return queue;
  }

  /** Removes a queue that has no messages. */
  removeQueue(queue: QueueIndex): void {
    this.#unfileWake(queue);
    this.lines.unfile(queue);
    this.groups.remove(queue);
    this.#queues.delete(queue.queue);
    this.#names.delete(queue.queue);
    this.totals.bytes -= QUEUE_OVERHEAD_BYTES + queue.queue.length;
  }

  /** Call after the `state` of a queue may have changed. */
  fileState(queue: QueueIndex): void {
    this.lines.file(queue);
    this.groups.markChanged(queue);
    const atMs = queue.state.wakeAtMs;
    if (atMs === (this.#wakeOf.get(queue.queue)?.atMs ?? 0)) return;
    this.#unfileWake(queue);
    if (atMs === 0) return;
    const wake = { atMs, queue };
    this.#wakes.set(wake, undefined);
    this.#wakeOf.set(queue.queue, wake);
  }

  #unfileWake(queue: QueueIndex): void {
    const wake = this.#wakeOf.get(queue.queue);
    if (wake !== undefined) this.#wakes.delete(wake);
    this.#wakeOf.delete(queue.queue);
  }

  /** The queues that wait for a time, in the order of these times. */
  waitingQueues(): QueueIndex[] {
    return this.#wakes.keysArray().map(({ queue }) => queue);
  }

  /** Adds a message to its queue, which must exist. */
  add(head: Head): void {
    const queue = this.#queueOf(head);
    // All heads of a queue share one string. A name can be ten times as large as a head.
    head.queue = queue.queue;
    queue.addId(head);
    this.#file(queue, head);
  }

  /** Changes fields of a message, other than its number, queue and id, and sorts it in again. */
  change(head: Head, change: Partial<Head>, sizes: PartSizes): void {
    const queue = this.#queueOf(head);
    // A "rerun" is blocked behind the running message with the same id. So the queue has a second
    // map of ids for reruns, and a change of `isRerun` moves the message to the other map.
    const { isRerun = head.isRerun } = change;
    const changesRole = isRerun !== head.isRerun;
    if (changesRole) queue.removeId(head);
    this.#unfile(queue, head);
    Object.assign(head, change);
    head.bodyBytes = sizes.body?.length ?? head.bodyBytes;
    head.noteBytes = sizes.note?.length ?? head.noteBytes;
    this.#file(queue, head);
    if (changesRole) queue.addId(head);
  }

  remove(head: Head): void {
    const queue = this.#queueOf(head);
    this.#unfile(queue, head);
    queue.removeId(head);
  }

  /** Removes all messages and queues. */
  clear(): void {
    Object.assign(this.totals, { unfinished: 0, completed: 0, bytes: 0 });
    this.#queues.clear();
    this.lines.clear();
    this.groups.clear();
    this.exemptResults.clear();
    this.#sharedResults.clear();
    this.#names.clear();
    this.#timers.clear();
    this.#wakes.clear();
    this.#wakeOf.clear();
  }

  #queueOf(head: Head): QueueIndex {
    const queue = this.#queues.get(head.queue);
    assert(queue !== undefined, "A message belongs to an unknown queue");
    return queue;
  }

  #file(queue: QueueIndex, head: Head): void {
    queue.file(head);
    if (head.isResultOnly && queue.declaration !== null) {
      this.#sharedResults.file(queue.declaration, head);
    }
    if (head.state === "running") {
      this.holdingQueue(queue, head).listeners.file(head);
    }
    if (hasTimer(head)) this.#timers.set(head, undefined);
    this.#count(head, 1);
  }

  #unfile(queue: QueueIndex, head: Head): void {
    queue.unfile(head);
    if (head.isResultOnly && queue.declaration !== null) {
      this.#sharedResults.unfile(queue.declaration, head);
    }
    if (head.state === "running") {
      this.holdingQueue(queue, head).listeners.unfile(head);
    }
    if (hasTimer(head)) this.#timers.delete(head);
    this.#count(head, -1);
  }

  #count(head: Head, change: 1 | -1): void {
    if (head.state === "completed") this.totals.completed += change;
    else this.totals.unfinished += change;
    this.totals.bytes += change * headBytes(head);
    if (head.isResultOnly) this.exemptResults.change(head, change);
  }

  /** The Unix time of the first timer of a message or a queue; Infinity if there is none. */
  get nextDueMs(): number {
    const head = this.#timers.minKey();
    const wakeMs = this.#wakes.minKey()?.atMs ?? Infinity;
    return head === undefined ? wakeMs : Math.min(timerMsOf(head), wakeMs);
  }

  /**
   * Returns the message or queue with the earliest timer that has ended by the Unix time `wallMs`:
   * a delayed message, a completed message that has expired, or a queue whose `wakeAtMs` has come.
   * The caller must change or remove that message or queue, or the next call returns it again.
   */
  firstDue(wallMs: number): Head | QueueIndex | undefined {
    const { nextDueMs } = this;
    if (nextDueMs > wallMs) return undefined;
    const head = this.#timers.minKey();
    if (head !== undefined && timerMsOf(head) === nextDueMs) return head;
    return this.#wakes.minKey()?.queue;
  }
}

/** The new parts of a message, of which only the sizes matter here. An absent part stays. */
interface PartSizes {
  readonly body?: { readonly length: number } | undefined;
  readonly note?: { readonly length: number } | undefined;
}
