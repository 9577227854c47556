/**
 * The messages of one queue in memory: by id, by state, by listener and by ordering key. Each
 * operation takes at most logarithmic time. Everything here follows from the heads of the messages,
 * so a replica that loads the heads from its disk gets the same answers as the others.
 *
 * - A message's _turn_ is a number from the store's sequence. It sorts the ready messages of one
 *   priority, and the messages that have ended.
 * - A _suspect_ is a message whose listeners were lost so often that it may be what crashes them.
 * - A _rerun_ is a message that waits for the running message with the same id, and then replaces
 *   it. `messages.ts` explains reruns and the states.
 * - `keep` is the setting by which a queue keeps its completed messages for a while. Without it, at
 *   most the result and the id of such a message remain (`kept_messages.ts`).
 *
 * @module
 */

import { SegmentedMap } from "../../base/collections/segmented_map.ts";
import { type Mutable, NO_BYTES } from "../../base/encoding/protobuf.ts";
import { assert } from "../../base/errors.ts";
import { declarationOf } from "../../proto/formats/tenant.ts";
import {
  type QueueState,
  readQueueState,
} from "../../proto/generated/entry.ts";
import type { QueueSettings } from "../../proto/generated/kvstore.ts";
import { decodeRow } from "../decode_row.ts";
import type { Key } from "../range.ts";
import {
  cursorOf,
  EMPTY_HEAD,
  type Head,
  headAtCursor,
  keptBytesOf,
  type MessageState,
  newSortedSet,
  ORDER,
  type SortedSet,
  suspicionOf,
} from "./head.ts";
import { type ListenerLimits, ListenerLoads } from "./listener_loads.ts";
import type { ResultPool } from "./result_pools.ts";
import { hasEarlySuspects, type Versioned } from "../rules_of_13.ts";

/**
 * A queue's age is the longest wait among the first ready messages of its priorities. Only this
 * many of the highest priorities are searched, so that the status of any queue is cheap.
 */
const AGED_PRIORITIES_MAX = 16;

/**
 * The sorted sets of a queue: one for each state, and five more. All queues share these empty
 * sets, and copy a set before they add to it, because a tenant's queue rarely needs more than two.
 */
const EMPTY_SETS = {
  /** Without the suspects and the early suspects. */
  ready: newSortedSet<Head>(ORDER.ready),
  delayed: newSortedSet<Head>(ORDER.delayed),
  blocked: newSortedSet<Head>(ORDER.blocked),
  running: newSortedSet<Head>(ORDER.running),
  dead: newSortedSet<Head>(ORDER.turn),
  /** Without the results and the bare ids. */
  completed: newSortedSet<Head>(ORDER.turn),
  /** The ready suspects. They are apart, so that a hand-out can skip any number of them at once. */
  suspects: newSortedSet<Head>(ORDER.ready),
  /**
   * The ready messages that are suspects only before cluster version 14. They are apart, so that no
   * message has to move when the version rises, and loading a message needs no version.
   */
  earlySuspects: newSortedSet<Head>(ORDER.ready),
  /**
   * The messages that have completed without `keep`, and stay only for their results. They are
   * apart, because a later `keep` ignores them.
   */
  results: newSortedSet<Head>(ORDER.turn),
  /** The "bare ids": completed messages of which only the id is kept. */
  bareIds: newSortedSet<Head>(ORDER.turn),
  /** The ready, delayed and running messages that have an ordering key. */
  orderingKeyOwners: newSortedSet<Head>(ORDER.orderingKey),
};
type SetName = keyof typeof EMPTY_SETS;

/** The set of a ready message, by its suspicion. */
const READY_SET = {
  none: "ready",
  early: "earlySuspects",
  full: "suspects",
} as const;

/** The sets that together hold the messages in a state. */
const SETS_OF: Record<MessageState, readonly SetName[]> = {
  ready: Object.values(READY_SET),
  delayed: ["delayed"],
  blocked: ["blocked"],
  running: ["running"],
  dead: ["dead"],
  completed: ["completed", "results"],
};

export class QueueIndex {
  /** The name of the queue. */
  readonly queue: Key;
  /** The path of the declaration that covers this queue if it exists; null outside of tenants. */
  readonly declaration: Key | null;
  /** Counters and timers of the queue. Call `MessageIndex.saveState` after a change. */
  readonly state: Mutable<QueueState>;
  /** The queue's own settings. `settings.ts` would otherwise read their key for each message. */
  cachedSettings: QueueSettings | undefined;
  /** `listeners.ts` would otherwise read the key of every listener in each log entry. */
  cachedListeners: readonly ListenerLimits[] | undefined;
  /** Created at its first use, because the queues of most tenants have no listeners. */
  #listeners: ListenerLoads | undefined;
  readonly #byId = new SegmentedMap<string, Head>();
  /** Created at its first use, like `#occurrences`: each of 100,000 tenants may have a queue. */
  #reruns: SegmentedMap<string, Head> | undefined;
  readonly #sets = { ...EMPTY_SETS };
  /** For each NAME, the number of unfinished messages with an id of the form NAME@…. */
  #occurrences: SegmentedMap<string, number> | undefined;
  #keptBytes = 0;
  #resultBytes = 0;
  #unfinishedBytes = 0;

  /** `state` is the queue's encoded `QueueState`, if it has a row. */
  constructor(queue: Key, state: Uint8Array = NO_BYTES) {
    this.queue = queue;
    this.declaration = declarationOf(queue);
    this.state = decodeRow(readQueueState, state);
  }

  /** The queue's listeners, and the messages that they hold. */
  get listeners(): ListenerLoads {
    return this.#listeners ??= new ListenerLoads(this.state.capacities);
  }

  /** True if the queue has no message, and keeps no id of a completed message. */
  get isEmpty(): boolean {
    return this.#byId.size === 0 && !this.#reruns?.size;
  }

  /** The numbers of messages. `completed` includes the messages of which only the id is kept. */
  get totals(): { unfinished: number; completed: number } {
    const completed = this.count("completed") + this.#sets.bareIds.size;
    const unfinished = this.#byId.size + (this.#reruns?.size ?? 0) -
      completed;
    return { unfinished, completed };
  }

  /** The size of the completed messages that `keep` keeps, as `keptBytesOf` counts it. */
  get keptBytes(): number {
    return this.#keptBytes;
  }

  /** The oldest of the completed messages that `keep` keeps. */
  get oldestKept(): Head | undefined {
    return this.#sets.completed.minKey();
  }

  get results(): ResultPool {
    return { heads: this.#sets.results, bytes: this.#resultBytes };
  }

  /** About how many bytes all messages take, with their payloads. */
  get messageBytes(): number {
    return this.#keptBytes + this.#resultBytes + this.#unfinishedBytes;
  }

  /** The message with an id, in any state, even if only its id is kept. Never a rerun. */
  find(id: string): Head | undefined {
    return this.#byId.get(id);
  }

  /** The message that was enqueued with `rerun`, and waits for the running message with its id. */
  rerunOf(id: string): Head | undefined {
    return this.#reruns?.get(id);
  }

  /**
   * The number of messages in a state. A completed message doesn't count if only its id is kept.
   */
  count(state: MessageState): number {
    let count = 0;
    for (const name of SETS_OF[state]) count += this.#sets[name].size;
    return count;
  }

  /** The first message that {@linkcode inOrder} would yield. */
  first(state: MessageState): Head | undefined {
    return this.#firstAmong(state, (set) => set.minKey());
  }

  /** Picks a message from each set of a state, and returns the message that comes first. */
  #firstAmong(
    state: MessageState,
    pick: (set: SortedSet<Head>) => Head | undefined,
  ): Head | undefined {
    // Only `ready` and `completed` have several sets. For the other states, nothing is compared.
    const firstOf = state === "ready" ? firstReady : firstEnded;
    let first: Head | undefined;
    for (const name of SETS_OF[state]) {
      first = firstOf(first, pick(this.#sets[name]));
    }
    return first;
  }

  /**
   * Yields the messages in a state, in the order of that state (`ORDER` in `head.ts`). It begins at
   * `cursor`, which includes the message from which {@linkcode cursorOf} made it; a malformed
   * cursor means the beginning. The caller may change or remove messages meanwhile.
   */
  *inOrder(state: MessageState, cursor = ""): Generator<Head> {
    // Each order compares `number` last, so `number - 1` is just before the cursor's message.
    const start = headAtCursor(cursor);
    let head = start === null
      ? this.first(state)
      : this.#after(state, { ...start, number: start.number - 1 });
    while (head !== undefined) {
      // The search continues from a copy, because the caller may move the message.
      const position = { ...head };
      yield head;
      head = this.#after(state, position);
    }
  }

  /**
   * Like {@linkcode inOrder}, but backwards: from the message that ended last to the oldest. The
   * queue must not change meanwhile.
   */
  *newestFirst(state: "dead" | "completed", cursor = ""): Generator<Head> {
    const start = headAtCursor(cursor) ?? { ...EMPTY_HEAD, turn: Infinity };
    let head = this.#before(state, { ...start, number: start.number + 1 });
    for (; head !== undefined; head = this.#before(state, head)) yield head;
  }

  #before(state: "dead" | "completed", position: Head): Head | undefined {
    const a = this.#sets[state].nextLowerKey(position);
    const b = state === "completed"
      ? this.#sets.results.nextLowerKey(position)
      : undefined;
    if (a === undefined || b === undefined) return a ?? b;
    return ORDER.turn(a, b) > 0 ? a : b;
  }

  /**
   * Yields the completed messages of which only the id is kept, oldest first, beginning at `cursor`
   * as in {@linkcode inOrder}. The queue must not change meanwhile.
   */
  bareIds(cursor: string): IterableIterator<Head> {
    return this.#sets.bareIds.keys(headAtCursor(cursor) ?? undefined);
  }

  /** The Unix time since which the oldest ready message is due; Infinity if none is ready. */
  get readySinceMs(): number {
    let oldestMs = Infinity;
    let head = this.first("ready");
    for (let left = AGED_PRIORITIES_MAX; head && left > 0; left--) {
      oldestMs = Math.min(oldestMs, head.dueAtMs);
      head = this.firstReadyBelow(head.priority);
    }
    return oldestMs;
  }

  /** The first ready message whose priority is below the given one. */
  firstReadyBelow(priority: number): Head | undefined {
    return this.#after("ready", { ...EMPTY_HEAD, priority, turn: Infinity });
  }

  #after(state: MessageState, position: Head): Head | undefined {
    return this.#firstAmong(state, (set) => set.nextHigherKey(position));
  }

  /** The position of a message within its state, for {@linkcode inOrder}. */
  cursorOf(head: Head): string {
    return cursorOf(head);
  }

  /** The ready messages that are suspects, in order. The queue must not change meanwhile. */
  suspects(store: Versioned): IterableIterator<Head> {
    const { suspects, earlySuspects } = this.#sets;
    return hasEarlySuspects(store)
      ? merged(suspects, earlySuspects)
      : suspects.keys();
  }

  /** The ready messages that aren't suspects, in order. The queue must not change meanwhile. */
  unsuspected(store: Versioned): IterableIterator<Head> {
    const { ready, earlySuspects } = this.#sets;
    return hasEarlySuspects(store)
      ? ready.keys()
      : merged(ready, earlySuspects);
  }

  /** True if a ready message is a suspect only before cluster version 14. */
  get hasEarlySuspects(): boolean {
    return this.#sets.earlySuspects.size > 0;
  }

  /** True if a message with this ordering key is ready, delayed or running. */
  isOrderingKeyTaken(orderingKey: string): boolean {
    const position = { ...EMPTY_HEAD, orderingKey, number: -1 };
    return this.#sets.orderingKeyOwners.nextHigherKey(position)?.orderingKey ===
      orderingKey;
  }

  /** The message that has waited longest for an ordering key. Never a rerun. */
  firstBlocked(orderingKey: string): Head | undefined {
    const position = { ...EMPTY_HEAD, orderingKey, arrival: -1 };
    const head = this.#sets.blocked.nextHigherKey(position);
    return head?.orderingKey === orderingKey && !head.isRerun
      ? head
      : undefined;
  }

  /** The earliest of the reruns that have an ordering key. */
  firstRerunWith(orderingKey: string): Head | undefined {
    if (!this.#reruns?.size) return undefined;
    const position = {
      ...EMPTY_HEAD,
      isRerun: true,
      orderingKey,
      arrival: -1,
    };
    const head = this.#sets.blocked.nextHigherKey(position);
    return head?.orderingKey === orderingKey ? head : undefined;
  }

  /** How many messages of a schedule haven't completed. Their ids are `SCHEDULE@TIME`. */
  occurrences(schedule: string): number {
    return this.#occurrences?.get(schedule) ?? 0;
  }

  /** Makes a message findable by its id, which must be free. Only for `message_heads.ts`. */
  addId(head: Head): void {
    const heads = head.isRerun
      ? this.#reruns ??= new SegmentedMap()
      : this.#byId;
    const isNew = heads.set(head.id, head);
    assert(isNew, "Two messages of a queue have the same id");
  }

  /** Reverses {@linkcode addId}. */
  removeId(head: Head): void {
    (head.isRerun ? this.#reruns : this.#byId)?.delete(head.id);
  }

  /**
   * Sorts a message into its state. The head must not change until {@linkcode unfile}, or it would
   * no longer be found. Only for `message_heads.ts`.
   */
  file(head: Head): void {
    const { state } = head;
    if (state === "completed") {
      if (head.keptUntilMs === 0) return this.#addTo("bareIds", head);
      if (head.isResultOnly) this.#resultBytes += keptBytesOf(head);
      else this.#keptBytes += keptBytesOf(head);
    } else this.#countUnfinished(head, 1);
    this.#addTo(setNameOf(head), head);
    if (ownsOrderingKey(head)) this.#addTo("orderingKeyOwners", head);
  }

  /** Reverses {@linkcode file}. */
  unfile(head: Head): void {
    const { state } = head;
    if (state === "completed") {
      if (head.keptUntilMs === 0) return void this.#sets.bareIds.delete(head);
      if (head.isResultOnly) this.#resultBytes -= keptBytesOf(head);
      else this.#keptBytes -= keptBytesOf(head);
    } else this.#countUnfinished(head, -1);
    const wasFiled = this.#sets[setNameOf(head)].delete(head);
    assert(wasFiled, "A message has changed without its index");
    if (ownsOrderingKey(head)) this.#sets.orderingKeyOwners.delete(head);
  }

  #addTo(name: SetName, head: Head): void {
    let set = this.#sets[name];
    if (set === EMPTY_SETS[name]) set = this.#sets[name] = set.clone();
    set.set(head, undefined);
  }

  #countUnfinished(head: Head, change: 1 | -1): void {
    this.#unfinishedBytes += change * keptBytesOf(head);
    this.#countOccurrence(head.id, change);
  }

  #countOccurrence(id: string, change: 1 | -1): void {
    if (!id.includes("@")) return;
    const schedule = id.slice(0, id.lastIndexOf("@"));
    const count = this.occurrences(schedule) + change;
    this.#occurrences ??= new SegmentedMap();
    if (count > 0) this.#occurrences.set(schedule, count);
    else this.#occurrences.delete(schedule);
  }
}

/** Of two ready messages, each of which may be missing, the message whose turn comes first. */
export function firstReady(
  a: Head | undefined,
  b: Head | undefined,
): Head | undefined {
  if (a === undefined || b === undefined) return a ?? b;
  return ORDER.ready(a, b) < 0 ? a : b;
}

/** Yields the ready messages of two sets in the order of their turns. */
function* merged(a: SortedSet<Head>, b: SortedSet<Head>): Generator<Head> {
  let other = b.minKey();
  for (const head of a.keys()) {
    while (other !== undefined && ORDER.ready(other, head) < 0) {
      yield other;
      other = b.nextHigherKey(other);
    }
    yield head;
  }
  if (other !== undefined) yield* b.keys(other);
}

/** Like {@linkcode firstReady}, for messages that have ended. */
function firstEnded(
  a: Head | undefined,
  b: Head | undefined,
): Head | undefined {
  if (a === undefined || b === undefined) return a ?? b;
  return ORDER.turn(a, b) < 0 ? a : b;
}

function setNameOf(head: Head): SetName {
  if (head.isResultOnly) return "results";
  return head.state === "ready" ? READY_SET[suspicionOf(head)] : head.state;
}

/** True if later messages with the ordering key of this message must wait for it. */
function ownsOrderingKey({ orderingKey, state }: Head): boolean {
  return orderingKey !== "" &&
    (state === "ready" || state === "running" || state === "delayed");
}
