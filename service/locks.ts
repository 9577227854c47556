/**
 * The wait for a lock, in dkv's API and in etcd's. The handlers in `grpc/lock.ts` and `etcd/` call
 * it. A _candidate_ is a client that holds a lock or waits for it. An election is a lock whose
 * candidates have values.
 *
 * Each candidate has a key, which is attached to its lease, and the candidate with the oldest key
 * holds the lock. Each of the others waits for the key just before its own key, so a release wakes
 * one candidate. This is the design of etcd's `client/v3/concurrency`.
 *
 * ```text
 *   name/7587  created at revision 11   holds the lock
 *   name/7590  created at revision 14   waits until name/7587 is deleted or its lease expires
 * ```
 *
 * The revision that created a key is the fencing token: it increases from holder to holder. A key
 * without a lease isn't part of the queue: it was imported from a backup, and nobody would delete
 * it.
 *
 * @module
 */

import { addAbortListener } from "node:events";
import { hasCode } from "../base/errors.ts";
import { isLease } from "../proto/formats/deadline.ts";
import type { WatchEvent } from "../store.ts";
import type { Compare, Entry, Range } from "../proto/generated/kvstore.ts";
import type { TransactRequest } from "../store/command.ts";
import { rangeWith } from "../store/queues/keys.ts";
import { type Key, rangeOf } from "../store/range.ts";
import type { KeyValueService, WriteOptions } from "./key_value_service.ts";

/** The most bytes of events that wait for a slow client. Each event counts with an overhead. */
const EVENT_BYTES_MAX = 256 * 1024;
const EVENT_OVERHEAD_BYTES = 256;

/** A call that waits for a lock: its service, and the options for its reads and writes. */
export interface LockClient {
  readonly service: KeyValueService;
  readonly write: WriteOptions;
  /** Aborted when the node stops. A wait for changes then throws the reason of the signal. */
  readonly stopping?: AbortSignal;
}

/** The key with which a candidate enters the queue of a lock. */
export interface Ticket {
  /** What all keys of the queue begin with. */
  readonly prefix: Key;
  readonly key: Key;
  readonly lease: bigint;
}

/** A key that is in the queue. The key with the lowest `createRevision` holds the lock. */
export interface Place extends Ticket {
  readonly createRevision: number;
  /**
   * The key that was last seen right before this key. {@linkcode waitUntilFirst} keeps it up to
   * date, and reads the whole queue only if that key has gone. A client of dkv's API passes the key
   * from one call to the next, so it is only a hint, and may be any key.
   */
  ahead?: Key | undefined;
}

export type PlaceInQueue = Omit<Place, "prefix" | "ahead">;

/** What a candidate knows of its queue at one revision. */
interface QueueState {
  /** The key right before the candidate's key; null if the candidate is first. */
  readonly ahead: PlaceInQueue | null;
  /** False if the candidate's key has been deleted. */
  readonly isQueued: boolean;
  readonly revision: number;
}

interface EnterOptions {
  readonly value: Uint8Array;
  readonly ifFree?: boolean;
}

/** A condition that a key was created at this revision; with 0, that it doesn't exist. */
export function createdAt(key: Key, revision: number): Compare {
  return { key, relation: "equal", createRevision: revision };
}

/**
 * Adds a key to the queue, unless the key is there already. With `ifFree`, it also adds no key to a
 * queue that has other keys. Returns the revision of the attempt, and the key's entry if the key is
 * in the queue. `isNew` is true if this attempt has added the key.
 */
export async function enter(
  { service, write }: LockClient,
  ticket: Ticket,
  options: EnterOptions,
): Promise<{ revision: number; entry: Entry | null; isNew: boolean }> {
  const request = enterRequest(ticket, options);
  const { revision, results, succeeded } = await service.write(request, write);
  const found = results.at(-1);
  const entry = found?.type === "get" ? found.entry : null;
  return { revision, entry, isNew: succeeded };
}

/** The transaction of {@linkcode enter}. Its last result has the entry of the ticket's key. */
export function enterRequest(
  { prefix, key, lease }: Ticket,
  { value, ifFree = false }: EnterOptions,
): TransactRequest {
  const { start, end } = rangeWith(prefix);
  const get = { type: "get", key, revision: 0, allowStale: false } as const;
  return {
    type: "transact",
    compares: [ifFree ? { ...createdAt(start, 0), end } : createdAt(key, 0)],
    then: [{ type: "put", key, value, lease, returnPrevious: false }, get],
    else: [get],
  };
}

/** Resolves when the key is first in the queue, has left the queue, or the signal is aborted. */
export async function waitUntilFirst(
  client: LockClient,
  place: Place,
  signal: AbortSignal,
): Promise<"first" | "lost" | "aborted"> {
  do {
    const { isQueued, ahead, revision } = await confirmAhead(client, place) ??
      await aheadOf(client, place);
    place.ahead = ahead?.key;
    if (!isQueued) return "lost";
    if (ahead === null) return "first";
    const changes = changesOf(client, {
      ranges: [rangeOf(ahead.key), rangeOf(place.key)],
      fromRevision: revision + 1,
      signal,
    });
    try {
      for await (const { type } of changes) if (type === "delete") break;
      if (!signal.aborted) place.ahead = undefined;
    } catch (error) {
      // The watch has missed changes. That does no harm: the next round reads the queue anew.
      if (!hasCode(error, "REVISION_COMPACTED")) throw error;
    }
  } while (!signal.aborted);
  return "aborted";
}

/** Reads only the key of a place and `place.ahead`. Null if that key isn't ahead of the place. */
async function confirmAhead(
  { service, write }: LockClient,
  place: Place,
): Promise<QueueState | null> {
  if (!place.ahead?.startsWith(place.prefix)) return null;
  const read = (key: Key) =>
    service.reads.getAs(
      key,
      write,
      (entry) => ({ entry, revision: service.replica.store.revision }),
    );
  const [own, ahead] = await Promise.all([read(place.key), read(place.ahead)]);
  if (ahead.entry === null || !isBefore(ahead.entry, place)) return null;
  const { key, lease, createRevision } = ahead.entry;
  return {
    ahead: { key, lease, createRevision },
    isQueued: own.entry?.createRevision === place.createRevision,
    revision: Math.min(own.revision, ahead.revision),
  };
}

/** Reads the whole queue. */
export async function aheadOf(
  { service, write }: LockClient,
  place: Place,
): Promise<QueueState> {
  let ahead: PlaceInQueue | null = null;
  let revision = 0;
  let isQueued = false;
  const range = rangeWith(place.prefix);
  // Read in pages: with many candidates, each waiting call would otherwise hold the whole queue.
  for await (
    const page of service.reads.list({ ...write, range, keysOnly: true })
  ) {
    ({ revision } = page);
    for (const { key, createRevision, lease } of page.entries) {
      const other = { key, createRevision, lease };
      if (key === place.key) isQueued = createRevision === place.createRevision;
      const isCloser = ahead === null || isBefore(ahead, other);
      if (isCloser && isBefore(other, place)) ahead = other;
    }
  }
  return { ahead, isQueued, revision };
}

/**
 * True if `position` is in the queue, and before `other`; null means the end of the queue. A
 * key without a lease is not in the queue.
 */
export function isBefore(
  position: PlaceInQueue,
  other: PlaceInQueue | null,
): boolean {
  return isLease(position.lease) &&
    position.createRevision < (other?.createRevision ?? Infinity);
}

/** The changes in some ranges, until the signal is aborted or the caller stops iterating. */
export async function* changesOf(
  { service, write, stopping }: LockClient,
  options: {
    ranges: readonly Range[];
    fromRevision: number;
    signal: AbortSignal;
  },
): AsyncGenerator<WatchEvent> {
  const { ranges, fromRevision, signal } = options;
  const queue: WatchEvent[] = [];
  let bytes = 0;
  let failure: Error | null = null;
  let wake = () => {};
  using cleanup = new DisposableStack();
  cleanup.use(addAbortListener(signal, () => wake()));
  cleanup.use(stopping && addAbortListener(stopping, () => wake()));
  const open = (range: Range) =>
    service.watch({
      caller: write.caller,
      range,
      fromRevision,
      hasRoom: () => bytes < EVENT_BYTES_MAX,
      deliver: (events) => {
        if (bytes >= EVENT_BYTES_MAX) return false;
        service.reads.countEvents(events, { type: "read", range }, write);
        for (const event of events) {
          queue.push(event);
          bytes += EVENT_OVERHEAD_BYTES + event.key.length + event.value.length;
        }
        wake();
        return true;
      },
      cancel: (error) => {
        failure = error;
        wake();
      },
    });
  for (const range of ranges) cleanup.defer(open(range).stop);
  while (!signal.aborted) {
    if (queue.length > 0) {
      bytes = 0;
      yield* queue.splice(0);
      continue;
    }
    if (failure !== null) throw failure;
    stopping?.throwIfAborted();
    await new Promise<void>((resolve) => {
      wake = resolve;
      service.replica.resumeWatches();
    });
  }
}
