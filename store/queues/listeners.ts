/**
 * The listeners of queues, and the choice of their messages. At the end of each log entry, the
 * store hands the first ready messages to the listeners with room. So the commit that enqueues a
 * message, or completes the previous one, also claims it, and listeners neither poll nor compete.
 *
 * A listener is lost when its lease ends. Its messages are then "suspects": one of them may have
 * crashed its program. A suspect runs on a listener that holds no other message, so if that
 * listener is lost too, the store knows which message to blame.
 *
 * @see docs/decisions.md#the-store-hands-out-the-messages-of-queues
 * @module
 */

import { encode } from "../../base/protobuf.ts";
import {
  type Listen,
  type PauseListener,
  readStoredListener,
  type StoredListener,
  writeStoredListener,
} from "../../proto/generated/entry.ts";
import type {
  FinishRequest,
  StopListeningRequest,
} from "../../proto/generated/kvstore.ts";
import type { KeyRecord } from "../index/key_index.ts";
import type { Mvcc } from "../mvcc.ts";
import {
  baseOf,
  firstKeys,
  idOf,
  KIND,
  listenerOf,
  queueOf,
  type QueueWriter,
  rangeWith,
  readStored,
  SUSPECTS,
} from "./keys.ts";
import { type Messages, readMessage, type Release } from "./messages.ts";
import { TOPIC, type Topics } from "./topics.ts";
import type { Key } from "../range.ts";

/**
 * The messages that one log entry hands out are divided among this many listeners, and among more
 * only if these lack room. Spreading them over all listeners would be slower: each listener's batch
 * costs a response, a request and another response, which take as long as several messages.
 */
const BATCHES_PER_ENTRY = 2;

/** How busy a listener is. All of it can be computed from the keys of the listener's queue. */
interface Occupancy {
  /** The listener's name in the keys of its queue: see {@linkcode listenerOf}. */
  readonly name: string;
  readonly concurrency: number;
  running: number;
  hasSuspect: boolean;
}

/**
 * What is kept in memory for a queue with listeners, to save searches in its keys. A replica that
 * has restarted rebuilds it from the keys, and must then make the same decisions as the others.
 */
interface Cached {
  readonly listeners: Map<string, Occupancy>;
  /**
   * The search for ready messages starts at this key; only suspects are ready before it. Otherwise
   * each search would have to skip the deleted keys of all messages that were handed out.
   */
  readyFrom: Key;
}

/** Reads the record of a listener of a queue. Null if the listener doesn't exist. */
export function readListener(
  mvcc: Pick<Mvcc, "find" | "read">,
  base: Key,
  name: string,
): StoredListener | null {
  return readStored(mvcc, base + KIND.listener + name, readStoredListener);
}

/** The names of a queue's listeners, at most `limit` of them. */
export function listenersOf(
  mvcc: Pick<Mvcc, "visit">,
  base: Key,
  limit = Infinity,
): string[] {
  return firstKeys(mvcc, rangeWith(base + KIND.listener), limit)
    .map(({ key }) => key.slice(base.length + 1));
}

/**
 * The state key of the running message that a request wants to finish. Undefined if the listener no
 * longer holds the message, or has received it again since: a delivery is identified by the
 * revision that wrote this key.
 */
export function heldKey(
  mvcc: Pick<Mvcc, "find">,
  { queue, lease, id, delivery }: Omit<FinishRequest, "errors">,
): KeyRecord | undefined {
  const key = baseOf(queue) + KIND.running + listenerOf(lease) + id;
  const record = mvcc.find(key);
  return record?.modRevision === delivery ? record : undefined;
}

export class Listeners {
  readonly #writer: QueueWriter;
  readonly #messages: Messages;
  readonly #topics: Topics;
  /**
   * The cached state of each queue with listeners, by the queue's base (the prefix of its keys).
   */
  readonly #cache = new Map<Key, Cached>();
  /**
   * The queues, by their bases, in which the current log entry has made a message ready or changed
   * a listener. {@linkcode handOut} looks only at these queues.
   */
  readonly #changed = new Set<Key>();

  constructor(writer: QueueWriter, messages: Messages, topics: Topics) {
    this.#topics = topics;
    this.#writer = writer;
    this.#messages = messages;
  }

  /**
   * Call with the key of each message that becomes ready, or {@linkcode handOut} would miss the
   * message.
   */
  onReady(base: Key, key: Key): void {
    this.#changed.add(base);
    this.#topics.add(TOPIC.ready(queueOf(base)));
    const cached = this.#cache.get(base);
    if (cached !== undefined && key < cached.readyFrom) cached.readyFrom = key;
  }

  /** True if a listener exists already, or if its queue has more messages than listeners. */
  isNeeded({ request: { queue, lease } }: Listen): boolean {
    const { mvcc } = this.#writer;
    const base = baseOf(queue);
    const count = (kind: string) => mvcc.count(rangeWith(base + kind), 0);
    return mvcc.find(base + KIND.listener + listenerOf(lease)) !== undefined ||
      count(KIND.message) > count(KIND.listener);
  }

  /** Adds or replaces a listener. Its lease must exist. */
  listen({ request, stream }: Listen): void {
    const { queue, lease, concurrency, holder } = request;
    this.#put(baseOf(queue), lease, {
      concurrency,
      holder,
      stream,
      prefetch: 0,
      since: 0,
    });
  }

  /**
   * Handles the end of a listener's stream: the messages that the stream hasn't sent become ready
   * again, and the listener gets no new messages. Does nothing if the listener already has a newer
   * stream.
   */
  pause({ queue, lease, stream, sentThrough }: PauseListener): void {
    const { mvcc } = this.#writer;
    const [base, name] = [baseOf(queue), listenerOf(lease)];
    const stored = readListener(mvcc, base, name);
    if (stored?.stream !== stream) return;
    // Messages that were handed out before this stream began stay with the listener, because an
    // earlier stream may have sent them.
    const { modRevision: begun } = mvcc.find(base + KIND.listener + name)!;
    const sent = Math.max(begun, sentThrough);
    this.#release(
      base,
      name,
      (record) => record.modRevision > sent && "unstarted",
    );
    if (stored.concurrency === 0) return;
    this.#put(base, lease, { ...stored, concurrency: 0 });
  }

  /**
   * Hands no more messages to a listener, and takes back the messages that it hasn't started. With
   * `leave`, also takes back the started messages and removes the listener. Returns how many
   * messages have become ready again.
   */
  stop({ queue, lease, started, leave }: StopListeningRequest): number {
    const [base, name] = [baseOf(queue), listenerOf(lease)];
    const stored = readListener(this.#writer.mvcc, base, name);
    if (stored === null) return 0;
    const ids = new Set(started);
    const count = this.#release(
      base,
      name,
      ({ key }) => ids.has(idOf(base, key)) ? leave && "stopped" : "unstarted",
    );
    if (leave) this.#remove(base, name);
    // A repeated request must write nothing, because even a full disk accepts it.
    else if (stored.concurrency > 0) {
      this.#put(base, lease, { ...stored, concurrency: 0 });
    }
    return count;
  }

  /**
   * Removes a listener whose lease has ended. Its messages become ready again as suspects of a
   * crash. If it held only one message, the crash counts against that message.
   */
  lose(base: Key, name: string): void {
    const running = this.#writer.mvcc.count(runningRange(base, name), 0);
    this.#release(base, name, () => running === 1 ? "guilty" : "suspect");
    this.#remove(base, name);
  }

  /**
   * Removes all listeners of a queue. Their messages become ready again, and aren't suspected of a
   * crash.
   */
  removeAll(base: Key): void {
    for (const name of listenersOf(this.#writer.mvcc, base)) {
      this.#release(base, name, () => "stopped");
      this.#remove(base, name);
    }
  }

  /** Completes or fails a message. False if the listener doesn't hold it. */
  finish(request: FinishRequest): boolean {
    const running = heldKey(this.#writer.mvcc, request);
    if (running === undefined) return false;
    const base = baseOf(request.queue);
    if (request.errors.length === 0) this.#messages.complete(base, running);
    else this.#messages.fail(base, running, request.errors);
    this.#changed.add(base);
    const listener = this.#cache.get(base)?.listeners.get(
      listenerOf(request.lease),
    );
    if (listener !== undefined) {
      listener.running--;
      listener.hasSuspect = false;
    }
    return true;
  }

  /**
   * Takes back each running message of a listener for which `reasonOf` returns a reason, and
   * returns how many it took back.
   */
  #release(
    base: Key,
    name: string,
    reasonOf: (running: KeyRecord) => Release | false,
  ): number {
    let count = 0;
    for (
      const record of firstKeys(this.#writer.mvcc, runningRange(base, name))
    ) {
      const reason = reasonOf(record);
      if (!reason) continue;
      this.#messages.release(base, record, reason);
      count++;
    }
    return count;
  }

  #put(base: Key, lease: bigint, stored: StoredListener): void {
    const name = listenerOf(lease);
    const value = encode(writeStoredListener, stored);
    this.#writer.put(base + KIND.listener + name, value, lease);
    this.#changed.add(base);
    this.#cache.get(base)?.listeners.set(name, this.#readOccupancy(base, name));
  }

  #remove(base: Key, name: string): void {
    this.#writer.delete(base + KIND.listener + name);
    this.#changed.add(base);
    const listeners = this.#cache.get(base)?.listeners;
    listeners?.delete(name);
    if (listeners?.size === 0) this.#cache.delete(base);
  }

  #readOccupancy(base: Key, name: string): Occupancy {
    const { mvcc } = this.#writer;
    const { concurrency } = readListener(mvcc, base, name)!;
    const held = firstKeys(mvcc, runningRange(base, name));
    const hasSuspect = held.length === 1 &&
      readMessage(mvcc, base, idOf(base, held[0]!.key))!.place
        .startsWith(SUSPECTS);
    return { name, concurrency, running: held.length, hasSuspect };
  }

  /**
   * Hands ready messages to listeners with room. The store calls it at the end of each log entry.
   * During a restore it hands out nothing, because some keys of a queue may not be loaded yet.
   */
  handOut({ isRestoring }: { isRestoring: boolean }): void {
    if (this.#changed.size === 0) return;
    this.#writer.begin();
    for (const base of isRestoring ? [] : this.#changed) {
      const cached = this.#cache.get(base) ?? this.#fillCache(base);
      if (cached !== undefined) this.#handOutIn(base, cached);
    }
    this.#changed.clear();
  }

  #fillCache(base: Key): Cached | undefined {
    const listeners = new Map(
      listenersOf(this.#writer.mvcc, base)
        .map((name) => [name, this.#readOccupancy(base, name)]),
    );
    if (listeners.size > 0) this.#cache.set(base, { listeners, readyFrom: "" });
    return this.#cache.get(base);
  }

  #handOutIn(base: Key, cached: Cached): void {
    const { mvcc } = this.#writer;
    const listeners = [...cached.listeners.values()];
    const free = inTurn(listeners.filter(hasRoom), mvcc.revision);
    if (free.length === 0) return;
    const suspects = rangeWith(base + SUSPECTS);
    for (const suspect of firstKeys(mvcc, suspects, free.length)) {
      if (free[0]!.running > 0) {
        // A suspect needs an empty listener, and there is none. So the least busy listener gets no
        // more messages until it is empty, unless another suspect is running, whose listener will
        // be empty afterwards. The other listeners still get messages.
        if (!listeners.some((listener) => listener.hasSuspect)) free.shift();
        break;
      }
      free[0]!.hasSuspect = true;
      this.#assign(base, suspect, free.shift()!);
    }
    const { end } = rangeWith(base + KIND.ready);
    if (cached.readyFrom < suspects.end) cached.readyFrom = suspects.end;
    const room = free.reduce((sum, listener) => sum + roomOf(listener), 0);
    const ready = firstKeys(mvcc, { start: cached.readyFrom, end }, room);
    const share = Math.ceil(ready.length / BATCHES_PER_ENTRY);
    for (let at = 0, turn = 0; at < ready.length; turn++) {
      const listener = free[turn % free.length]!;
      const stop = Math.min(at + share, at + roomOf(listener), ready.length);
      while (at < stop) this.#assign(base, ready[at++]!, listener);
    }
    cached.readyFrom = ready.at(-1)?.key ?? cached.readyFrom;
  }

  #assign(base: Key, ready: KeyRecord, listener: Occupancy): void {
    this.#writer.deleteRecord(ready);
    this.#writer.put(
      base + KIND.running + listener.name + idOf(base, ready.key),
    );
    listener.running++;
    this.#topics.add(TOPIC.delivered(queueOf(base), listener.name));
  }
}

/** The keys of the messages that a listener holds. */
export function runningRange(
  base: Key,
  name: string,
): { start: Key; end: Key } {
  return rangeWith(base + KIND.running + name);
}

/** How many more messages a listener may get. A listener that runs a suspect gets none. */
function roomOf({ concurrency, running, hasSuspect }: Occupancy): number {
  return hasSuspect ? 0 : concurrency - running;
}

function hasRoom(listener: Occupancy): boolean {
  return roomOf(listener) > 0;
}

/**
 * Sorts listeners by their number of running messages, the least busy first. Ties are broken by a
 * rotation that depends on the revision, so that the same listener doesn't always win.
 */
function inTurn(listeners: Occupancy[], revision: number): Occupancy[] {
  listeners.sort((a, b) => a.name < b.name ? -1 : 1);
  const first = (Math.imul(revision, 0x9e3779b1) >>> 16) % listeners.length;
  return [...listeners.slice(first), ...listeners.slice(0, first)]
    .sort((a, b) => a.running - b.running);
}
