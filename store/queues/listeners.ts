/**
 * The listeners of queues, and the choice of their messages. At the end of each log entry, the
 * store hands the first ready messages to the listeners with room. So the commit that enqueues a
 * message, or completes the previous one, also claims it, and listeners neither poll nor compete.
 *
 * The messages of a lost listener are suspects: one of them may have crashed its program. A suspect
 * runs on a listener that holds nothing else, so the next loss has only one possible cause.
 *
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
  type QueueWriter,
  rangeWith,
  readStored,
  SUSPECTS,
} from "./keys.ts";
import { type Messages, readMessage, type Release } from "./messages.ts";
import type { Key } from "../range.ts";

/**
 * The messages of a log entry go to this many listeners, if these have room. A listener's batch
 * costs a response, a request and another response, which together take as long as several
 * messages.
 */
const BATCHES_PER_ENTRY = 2;

/** What the keys of a listener say. */
interface Occupancy {
  /** See {@linkcode listenerOf}. */
  readonly name: string;
  readonly concurrency: number;
  running: number;
  hasSuspect: boolean;
}

/** A cache for a queue with listeners. No decision depends on whether a replica has it. */
interface Cached {
  readonly listeners: Map<string, Occupancy>;
  /** Before this key, no message but suspects is ready. Searches skip the deleted keys there. */
  readyFrom: Key;
}

/** Null if the listener doesn't exist. */
export function readListener(
  mvcc: Pick<Mvcc, "find" | "read">,
  base: Key,
  name: string,
): StoredListener | null {
  return readStored(mvcc, base + KIND.listener + name, readStoredListener);
}

/** The names of the first listeners of a queue. */
export function listenersOf(
  mvcc: Pick<Mvcc, "visit">,
  base: Key,
  limit = Infinity,
): string[] {
  return firstKeys(mvcc, rangeWith(base + KIND.listener), limit)
    .map(({ key }) => key.slice(base.length + 1));
}

export class Listeners {
  readonly #writer: QueueWriter;
  readonly #messages: Messages;
  /** By base. */
  readonly #cache = new Map<Key, Cached>();
  /** The bases of the queues in which the current log entry may have made a delivery possible. */
  readonly #changed = new Set<Key>();

  constructor(writer: QueueWriter, messages: Messages) {
    this.#writer = writer;
    this.#messages = messages;
  }

  /** Call with the key of each message that becomes ready. */
  onReady(base: Key, key: Key): void {
    this.#changed.add(base);
    const cached = this.#cache.get(base);
    if (cached !== undefined && key < cached.readyFrom) cached.readyFrom = key;
  }

  /** Adds or replaces a listener. Its lease must exist. */
  listen({ request, stream }: Listen): void {
    const { queue, lease, concurrency, holder } = request;
    this.#put(baseOf(queue), lease, { concurrency, holder, stream });
  }

  /** Takes back what a closed stream hasn't sent, unless the listener has a newer stream. */
  pause({ queue, lease, stream, sentThrough }: PauseListener): void {
    const { mvcc } = this.#writer;
    const [base, name] = [baseOf(queue), listenerOf(lease)];
    const stored = readListener(mvcc, base, name);
    if (stored?.stream !== stream) return;
    // An earlier stream may have sent the messages from before this stream.
    const { modRevision: begun } = mvcc.find(base + KIND.listener + name)!;
    const sent = Math.max(begun, sentThrough);
    this.#release(
      base,
      name,
      (record) => record.modRevision > sent && "unstarted",
    );
    this.#put(base, lease, { ...stored, concurrency: 0 });
  }

  /** Returns the number of messages that have become ready again. */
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
    else this.#put(base, lease, { ...stored, concurrency: 0 });
    return count;
  }

  /** Call when the lease of a listener has ended. */
  lose(base: Key, name: string): void {
    const running = this.#writer.mvcc.count(runningRange(base, name), 0);
    this.#release(base, name, () => running === 1 ? "guilty" : "suspect");
    this.#remove(base, name);
  }

  /** Removes all listeners of a queue, without blame for their messages. */
  removeAll(base: Key): void {
    for (const name of listenersOf(this.#writer.mvcc, base)) {
      this.#release(base, name, () => "stopped");
      this.#remove(base, name);
    }
  }

  /** The key of a delivery; undefined if the listener doesn't hold it. */
  held({ queue, lease, id, delivery }: FinishRequest): KeyRecord | undefined {
    const key = baseOf(queue) + KIND.running + listenerOf(lease) + id;
    const record = this.#writer.mvcc.find(key);
    return record?.modRevision === delivery ? record : undefined;
  }

  /** Completes or fails a message. False if the listener doesn't hold it. */
  finish(request: FinishRequest): boolean {
    const running = this.held(request);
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

  /** Gives back the messages for which `reasonOf` has a reason. Returns their number. */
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
   * Hands out messages, at the end of a log entry. A restore's keys are incomplete until its end.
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
        // The least busy listener gets nothing more until it is empty. The others go on.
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
  }
}

/** The keys of the messages that a listener holds. */
export function runningRange(
  base: Key,
  name: string,
): { start: Key; end: Key } {
  return rangeWith(base + KIND.running + name);
}

function roomOf({ concurrency, running, hasSuspect }: Occupancy): number {
  return hasSuspect ? 0 : concurrency - running;
}

function hasRoom(listener: Occupancy): boolean {
  return roomOf(listener) > 0;
}

/**
 * The least busy listener first. Among equals, the revision decides, so that all get their share.
 */
function inTurn(listeners: Occupancy[], revision: number): Occupancy[] {
  listeners.sort((a, b) => a.name < b.name ? -1 : 1);
  const first = (Math.imul(revision, 0x9e3779b1) >>> 16) % listeners.length;
  return [...listeners.slice(first), ...listeners.slice(0, first)]
    .sort((a, b) => a.running - b.running);
}
