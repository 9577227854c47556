/**
 * The listeners of queues, and the messages that they hold. At the end of each log entry, the store
 * hands ready messages to the listeners that `hand_out.ts` chooses. So the commit that enqueues a
 * message, or completes the previous one, also claims it, and listeners neither poll nor compete.
 *
 * A listener is a key that is attached to a lease. It is _lost_ when that lease ends. Its _stream_
 * is the call of `Listen` that sends it its messages, and is named by a random number.
 *
 * @see docs/decisions.md#the-store-hands-out-the-messages-of-queues
 * @module
 */

import { encode } from "../../base/encoding/protobuf.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import {
  type Listen,
  type PauseListener,
  readStoredListener,
  type StoredListener,
  writeStoredListener,
} from "../../proto/generated/entry.ts";
import type {
  FinishRequest,
  ReportRequest,
  SetCapacityRequest,
  StopListeningRequest,
} from "../../proto/generated/kvstore.ts";
import type { Keys } from "../keys.ts";
import type { Key } from "../range.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import type { Capacities } from "./capacities.ts";
import type { QueueChanges } from "./changes.ts";
import type { Declarations } from "./declarations.ts";
import { compareTexts, isSuspect } from "./head.ts";
import {
  baseOf,
  firstKeys,
  KIND,
  listenerOf,
  type QueueWriter,
  rangeWith,
  readStored,
} from "./keys.ts";
import type { ListenerLimits } from "./listener_loads.ts";
import type { Head, MessageIndex, QueueIndex } from "./message_index.ts";
import type { Messages, Release } from "./messages.ts";
import type { Versioned } from "../rules_of_13.ts";

/** Names a message that the store has handed to a listener. */
type Delivery = Pick<FinishRequest, "queue" | "lease" | "id" | "delivery">;

/** What {@linkcode Listeners} needs from the other parts of the queues. */
export interface ListenersNeeds {
  readonly index: MessageIndex;
  readonly writer: QueueWriter;
  readonly keys: Pick<Keys, "stepBudget" | "hasUpkeep" | "finishUpkeep">;
  readonly changes: Pick<QueueChanges, "open">;
  readonly capacities: Pick<Capacities, "set" | "remove">;
  readonly declarations: Pick<Declarations, "declare" | "isForeign">;
  readonly messages: Pick<
    Messages,
    | "complete"
    | "fail"
    | "report"
    | "release"
    | "start"
    | "succeed"
    | "takeBack"
  >;
}

/** Reads what the key of a queue's listener stores. Null if the listener doesn't exist. */
function readListener(
  mvcc: Pick<Mvcc, "find" | "read">,
  base: Key,
  name: string,
): StoredListener | null {
  return readStored(mvcc, base + KIND.listener + name, readStoredListener);
}

/** The names of a queue's listeners, in ascending order. */
function listenersOf(
  mvcc: Pick<Mvcc, "visit">,
  base: Key,
): string[] {
  return firstKeys(mvcc, rangeWith(base + KIND.listener))
    .map(({ key }) => key.slice(base.length + 1));
}

/**
 * The running message that a request names. Undefined if the listener no longer holds the message,
 * or has received it again since.
 */
function heldMessage(
  queue: QueueIndex | undefined,
  { lease, id, delivery }: Delivery,
): Head | undefined {
  const head = queue?.find(id);
  if (head?.state !== "running" || head.delivery !== delivery) return undefined;
  return head.holder === listenerOf(lease) ? head : undefined;
}

/**
 * Of the messages of a lost listener, the message that has presumably crashed it: its only message,
 * or an isolated suspect (`hand_out.ts`) if none of the other messages is a suspect, too.
 *
 * The listener of a declaration shares its handlers among all shards, so its only message here may
 * have waited while a message of another shard crashed it. So such a listener must have reported
 * that it has started the suspect.
 */
function culpritAmong(
  held: ReadonlySet<Head>,
  store: Versioned,
): Head | undefined {
  const heads = [...held];
  if (heads.length === 1 && !heads[0]!.hasSharedHolder) return heads[0];
  const [suspect, ...others] = heads.filter((head) => isSuspect(head, store));
  if (!suspect?.isAlone || others.length > 0) return undefined;
  return suspect.hasStarted || !suspect.hasSharedHolder ? suspect : undefined;
}

/**
 * A listener is "active" or "stopped". A stopped listener has the concurrency 0, and gets no new
 * messages, but can still `report` on and `finish` the messages that it holds. These methods change
 * a listener's state:
 *
 * | Method              | Cause                    | Afterwards | Takes back the messages that |
 * | ------------------- | ------------------------ | ---------- | ---------------------------- |
 * | `listen`            | a stream begins          | active     | a split has made foreign     |
 * | `pause`             | the stream has ended     | stopped    | the stream hasn't sent       |
 * | `stop`              | the program asks for it  | stopped    | the program hasn't started   |
 * | `stop` with `leave` | the program asks for it  | removed    | the listener holds           |
 * | `lose`              | the lease has ended      | removed    | the listener holds           |
 *
 * Each message goes back with a reason (`Release` in `messages.ts`), and usually becomes ready
 * again. Only the last two rows can count the delivery as an attempt: `leave` for the started
 * messages, and `lose` for all.
 */
export class Listeners {
  readonly #index: MessageIndex;
  readonly #writer: QueueWriter;
  readonly #keys: ListenersNeeds["keys"];
  readonly #changes: ListenersNeeds["changes"];
  readonly #capacities: ListenersNeeds["capacities"];
  readonly #declarations: ListenersNeeds["declarations"];
  readonly #messages: ListenersNeeds["messages"];

  constructor(parts: ListenersNeeds) {
    this.#index = parts.index;
    this.#writer = parts.writer;
    this.#keys = parts.keys;
    this.#changes = parts.changes;
    this.#capacities = parts.capacities;
    this.#declarations = parts.declarations;
    this.#messages = parts.messages;
  }

  /** The listeners of a queue, sorted by name. It is the same array until a listener changes. */
  limits(queue: QueueIndex): readonly ListenerLimits[] {
    if (queue.cachedListeners !== undefined) return queue.cachedListeners;
    const { mvcc } = this.#writer;
    const base = baseOf(queue.queue);
    return queue.cachedListeners = listenersOf(mvcc, base)
      .map((name) => limitsOf(name, readListener(mvcc, base, name)!));
  }

  /**
   * Adds or replaces a listener. Its lease must exist. It takes messages back only from a listener
   * for all tenants.
   */
  *listen({ request, stream }: Listen): Steps<void> {
    const { lease, concurrency, prefetch = 0, holder } = request;
    const since = this.#index.nextSequence();
    const stored = { concurrency, prefetch, holder, stream, since };
    const queue = this.#changes.open(request.queue);
    this.#put(queue, lease, stored);
    if (!isDeclaration(request.queue)) return;
    this.#declarations.declare(queue);
    const { capacity } = request;
    if (capacity) this.setCapacity({ ...request, capacity });
    else this.#capacities.remove(queue, listenerOf(lease));
    // A split ends all streams, and leaves the listener's messages in both halves. The copies of
    // the other half's messages must neither be sent again, nor take the listener's room.
    yield* this.#release(
      queue,
      listenerOf(lease),
      (head) => this.#declarations.isForeign(head) && "unstarted",
    );
  }

  /** Returns false if the listener doesn't exist, or has a newer capacity. */
  setCapacity({ queue, lease, capacity }: SetCapacityRequest): boolean {
    const holder = listenerOf(lease);
    const key = baseOf(queue) + KIND.listener + holder;
    return this.#writer.mvcc.find(key) !== undefined &&
      this.#capacities.set(this.#changes.open(queue), { holder, capacity });
  }

  /** The most work that {@linkcode setCapacity} does. */
  workToSetCapacity({ queue }: SetCapacityRequest): number {
    const count = this.#index.heads.queue(queue)?.state.capacities.length ?? 0;
    return WORK.lookup + count * WORK.visit;
  }

  /**
   * Handles the end of a listener's stream: the messages that the stream hasn't sent become ready
   * again, and the listener gets no new messages. Does nothing if the listener already has a newer
   * stream.
   */
  *pause(
    { queue: queueName, lease, stream, sentThrough }: PauseListener,
  ): Steps<void> {
    const name = listenerOf(lease);
    const stored = readListener(this.#writer.mvcc, baseOf(queueName), name);
    if (stored?.stream !== stream) return;
    const queue = this.#changes.open(queueName);
    // Messages that were handed out before this stream began stay with the listener, because an
    // earlier stream may have sent them.
    const sent = Math.max(stored.since, sentThrough);
    yield* this.#release(
      queue,
      name,
      (head) => head.delivery > sent && "unstarted",
    );
    this.#putStopped(queue, lease, stored);
  }

  /**
   * Hands no more messages to a listener, and takes back the messages that it hasn't started. With
   * `leave`, also takes back the started messages and removes the listener. Returns how many
   * messages it has taken back.
   */
  *stop(request: StopListeningRequest): Steps<number> {
    const { lease, leave } = request;
    const name = listenerOf(lease);
    const stored = readListener(this.#writer.mvcc, baseOf(request.queue), name);
    if (stored === null) return 0;
    const queue = this.#changes.open(request.queue);
    const deliveries = new Set(request.startedDeliveries);
    const count = yield* this.#release(
      queue,
      name,
      ({ delivery }) =>
        deliveries.has(delivery) ? leave && "stopped" : "unstarted",
    );
    if (leave) this.#remove(queue, name);
    else this.#putStopped(queue, lease, stored);
    return count;
  }

  /**
   * Removes a listener whose lease has ended, and makes its messages ready again. The loss counts
   * as a crash of at most one message.
   */
  *lose(queueName: Key, name: string): Steps<void> {
    const queue = this.#changes.open(queueName);
    const culprit = culpritAmong(queue.listeners.heldBy(name), this.#index);
    const reasonOf = (head: Head) => head === culprit ? "crashed" : "lost";
    yield* this.#release(queue, name, reasonOf);
    this.#remove(queue, name);
  }

  /** Removes all listeners of a queue. They must hold no messages. */
  removeAll(queue: QueueIndex): void {
    for (const name of listenersOf(this.#writer.mvcc, baseOf(queue.queue))) {
      this.#remove(queue, name);
    }
    // A backup reads the keys and the state of a queue at different moments. So after a restore,
    // the state may have the capacity of a listener that has no key.
    for (const { holder } of queue.state.capacities) {
      this.#capacities.remove(queue, holder);
    }
  }

  /** The most work that {@linkcode stop} does. */
  workToStop({ queue: name, lease }: StopListeningRequest): number {
    const queue = this.#index.heads.queue(name);
    if (queue === undefined) return 0;
    return queue.listeners.heldBy(listenerOf(lease)).size * WORK.message +
      this.limits(queue).length * WORK.visit;
  }

  /** The running message that a request names; undefined if the listener doesn't hold it. */
  held(request: Delivery): Head | undefined {
    return heldMessage(this.#index.heads.queue(request.queue), request);
  }

  /** Completes, fails or takes back a message. False if the listener doesn't hold it. */
  finish(request: FinishRequest): boolean {
    const queue = this.#index.heads.queue(request.queue);
    const head = heldMessage(queue, request);
    if (queue === undefined || head === undefined) return false;
    const { errors, goesOn, result } = request;
    // `goesOn` says that the job has succeeded, but that its handler still runs. The message then
    // counts as running, with `hasSucceeded`, and any later finish completes it.
    if (head.hasSucceeded) this.#messages.complete(queue, head, request);
    else if (goesOn) this.#messages.succeed(queue, head, result);
    else if (errors.length > 0) this.#messages.fail(queue, head, request);
    else if (request.isUnstarted) this.#messages.takeBack(queue, head);
    else this.#messages.complete(queue, head, request);
    return true;
  }

  /** Stores the progress of a message, if any. False if the listener doesn't hold the message. */
  report(request: ReportRequest): boolean {
    const queue = this.#index.heads.queue(request.queue);
    const head = heldMessage(queue, request);
    if (queue === undefined || head === undefined) return false;
    if (head.hasSucceeded) return false;
    // A report proves that the isolated suspect has started, which `culpritAmong` needs to know.
    if (head.isAlone && head.hasSharedHolder) this.#messages.start(head);
    const { progress } = request;
    if (progress !== undefined) this.#messages.report(queue, head, progress);
    return true;
  }

  /**
   * Takes back each message of a listener for which `reasonOf` returns a reason, and returns how
   * many it took back.
   */
  *#release(
    queue: QueueIndex,
    name: string,
    reasonOf: (head: Head) => Release | false,
  ): Steps<number> {
    // The order of the set differs on a replica that has restarted.
    const held = [...queue.listeners.heldBy(name)]
      .sort((a, b) => a.delivery - b.delivery);
    let count = 0;
    for (const head of held) {
      if (this.#keys.stepBudget.meter(WORK.visit)) yield;
      const reason = reasonOf(head);
      if (!reason) continue;
      // If `queue` is a declaration, the message itself is in the queue of its tenant.
      const home = this.#changes.open(head.queue);
      if (reason === "unstarted") this.#messages.takeBack(home, head);
      else this.#messages.release(home, head, reason);
      // After too many crashes, a message of Deno KV dies, and is written to `keysIfUndelivered`.
      // If that replaces indexed records, their index entries must follow, which is the "upkeep".
      if (this.#keys.hasUpkeep) yield* this.#keys.finishUpkeep();
      count++;
    }
    return count;
  }

  /** Makes a listener take no more messages, while it keeps the messages that it holds. */
  #putStopped(queue: QueueIndex, lease: bigint, stored: StoredListener): void {
    // A repeated request must write nothing, because even a full disk accepts it.
    if (stored.concurrency === 0) return;
    const since = this.#index.nextSequence();
    this.#put(queue, lease, { ...stored, concurrency: 0, prefetch: 0, since });
  }

  #put(queue: QueueIndex, lease: bigint, stored: StoredListener): void {
    const name = listenerOf(lease);
    const value = encode(writeStoredListener, stored);
    this.#writer.put(baseOf(queue.queue) + KIND.listener + name, value, lease);
    const cached = queue.cachedListeners;
    if (cached === undefined) return;
    this.#keys.stepBudget.spend(cached.length * WORK.visit);
    const listeners = cached.filter((listener) => listener.name !== name);
    listeners.push(limitsOf(name, stored));
    listeners.sort((a, b) => compareTexts(a.name, b.name));
    queue.cachedListeners = listeners;
  }

  #remove(queue: QueueIndex, name: string): void {
    this.#writer.delete(baseOf(queue.queue) + KIND.listener + name);
    this.#capacities.remove(queue, name);
    this.#keys.stepBudget.spend(
      (queue.cachedListeners?.length ?? 0) * WORK.visit,
    );
    queue.cachedListeners = queue.cachedListeners
      ?.filter((listener) => listener.name !== name);
  }
}

function limitsOf(name: string, stored: StoredListener): ListenerLimits {
  return { name, concurrency: stored.concurrency, prefetch: stored.prefetch };
}
