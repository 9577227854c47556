/**
 * etcd's `Lock` and `Election` services.
 *
 * Each lock or election is a queue of keys under its name. A key is attached to its owner's lease,
 * and the owner of the oldest key holds the lock or leads. Each of the others waits for the key
 * just before its own key.
 *
 * ```text
 *   name/7587  created at revision 11   holds the lock
 *   name/7590  created at revision 14   waits until name/7587 is deleted or its lease expires
 * ```
 *
 * A key without a lease isn't part of the queue: it was imported from a backup, and nobody would
 * delete it.
 *
 * A waiting call outlasts elections and compactions, and follows its database to another node. If it ends
 * without the lock, it deletes its key, which would otherwise block the queue as long as the lease lives.
 *
 * @module
 */

import { isLease } from "../../proto/formats/deadline.ts";
import type * as etcd from "../../proto/generated/etcd.ts";
import type {
  Compare,
  Key,
  KeyRange,
  Operation,
  StoredEntry,
} from "../../store/command.ts";
import { once } from "node:events";
import { setTimeout as delay } from "node:timers/promises";
import { DkvError, type ErrorCode, hasCode } from "../../base/errors.ts";
import { TRUSTED } from "../../store/caller.ts";
import type { EtcdContext, EtcdHandlers } from "./handler.ts";
import {
  type HandlerOptions,
  requiresLeader,
  signalOf,
  type StreamCall,
} from "../server/handler.ts";
import { EtcdError } from "./errors.ts";
import { toPutOperation } from "./convert.ts";
import { compareBytes, rangeOf } from "../../store/range.ts";
import type { CallOptions } from "../admission.ts";
import type { KeyValueService, WriteOptions } from "../key_value_service.ts";
import type { Watch } from "../../store/watch.ts";
import type { WatchEvent } from "../../store.ts";

/** The TTL of the lease for a request that has none. */
const SESSION_TTL_MS = 60_000;
/** How often that lease is renewed while the request waits. */
const RENEW_MS = 20_000;
/** How much is buffered for a slow client. Each event counts with the overhead. */
const EVENT_BYTES_MAX = 256 * 1024;
const EVENT_OVERHEAD_BYTES = 256;
/** The errors that a waiting call outlasts, and its pause after each. */
const TRANSIENT: readonly ErrorCode[] = [
  "NO_LEADER",
  "NOT_LEADER",
  "OUTCOME_UNKNOWN",
  "DEADLINE_EXCEEDED",
  "OVERLOADED",
  "REVISION_COMPACTED",
];
const RETRY_MS = 100;

/** Who is in a queue, and the options of its writes. */
interface Client {
  readonly service: KeyValueService;
  readonly write: WriteOptions;
  /** Ends the waits for changes with its reason. */
  readonly stopping?: AbortSignal;
}

function clientOf(
  { service, stopping }: EtcdContext,
  { caller }: CallOptions,
): Client {
  return {
    service,
    stopping,
    write: { caller, timeoutMs: null, writeId: null },
  };
}

export const LOCK: EtcdHandlers<typeof etcd.LOCK_METHODS> = {
  async Lock(request, context, options) {
    const { key } = await acquire(
      { ...request, value: null },
      context,
      options,
    );
    return { key };
  },

  async Unlock({ key }, { service }, options) {
    await service.write(deletionOf(key), options);
    return {};
  },
};

export const ELECTION: EtcdHandlers<typeof etcd.ELECTION_METHODS> = {
  async Campaign(request, context, options) {
    const place = await acquire(request, context, options);
    const { name, key, createRevision: rev, lease } = place;
    // As in etcd, the header doesn't have the revision at which the candidate has won.
    return {
      header: context.header(place.revision),
      leader: { name, key, rev, lease },
    };
  },

  async Proclaim({ leader, value }, context, options) {
    if (leader === null) throw new EtcdError("missingLeaderKey");
    const { key, rev, lease } = leader;
    await proclaim(clientOf(context, options), {
      key,
      createRevision: rev,
      lease,
    }, value);
    return {};
  },

  async Resign({ leader }, context, options) {
    if (leader === null) throw new EtcdError("missingLeaderKey");
    const { key, rev } = leader;
    await writeIf(
      clientOf(context, options),
      createdAt(key, rev),
      deletionOf(key),
    );
    return {};
  },

  async Leader({ name }, context, options) {
    const { first } = await firstOf(clientOf(context, options), { name });
    if (first === null) throw new EtcdError("electionNoLeader");
    return { kv: first };
  },

  /** Streams the key of each new leader, and each new value of that key. */
  async *Observe({ name }, context, call) {
    const client = clientOf(context, call);
    const { signal, reader } = call;
    let sentRevision = 0;
    while (!signal.aborted) {
      try {
        for await (const kv of leadersOf(client, { name, signal })) {
          if (kv.modRevision === sentRevision) continue;
          sentRevision = kv.modRevision;
          yield { header: context.header(), kv };
        }
      } catch (error) {
        if (await followReplica(error, context, call)) return;
        const givesUp = hasCode(error, "NO_LEADER") && requiresLeader(reader);
        if (givesUp || !isTransient(error)) throw error;
        await delay(RETRY_MS);
      }
    }
  },
};

/** The entry of the current leader, and then each change of it. */
async function* leadersOf(
  client: Client,
  { name, signal }: { name: Key; signal: AbortSignal },
): AsyncGenerator<StoredEntry> {
  let { first, revision } = await firstOf(client, { name });
  if (first !== null) yield first;
  const changes = changesOf(client, {
    ranges: [queueRange(name)],
    fromRevision: revision + 1,
    signal,
  });
  for await (const event of changes) {
    if (event.modRevision <= revision) continue;
    const isOfFirst = event.key === first?.key;
    if (event.type === "put" && isLease(event.lease)) {
      if (!isOfFirst && !isBefore(event, first)) continue;
      first = event;
    } else if (isOfFirst) {
      revision = event.modRevision;
      ({ first } = await firstOf(client, { name, revision }));
    } else continue;
    if (first !== null) yield first;
  }
}

/**
 * If the error means that the replica has left this node, passes the call on to another node, and resolves
 * with true when the call is over.
 */
async function followReplica(
  error: unknown,
  { admin, proxy, stopping }: EtcdContext,
  { caller, reader, signal }: StreamCall,
): Promise<boolean> {
  if (!hasCode(error, "SHUTTING_DOWN") || signal.aborted) return false;
  if (stopping.aborted) return false;
  const login = admin.authentication.credentialsOf(caller);
  if (!proxy.takeOver(reader, login)) return false;
  if (!signal.aborted) await once(signal, "abort");
  return true;
}

// ------------------------------------------------------------------ the queue

/** A key for a queue. */
interface Ticket {
  readonly name: Key;
  readonly key: Key;
  readonly lease: bigint;
}

/** A key in the queue. */
interface Place extends Ticket {
  readonly createRevision: number;
}

/** A place, with the revision at which a call created or found its key. */
interface EnteredPlace extends Place {
  readonly revision: number;
}

/** Enters the queue, and resolves when the key is first in it. A lock has null as its value. */
async function acquire(
  request: etcd.LockRequest & { value: Uint8Array | null },
  context: EtcdContext,
  options: HandlerOptions,
): Promise<EnteredPlace> {
  const signal = signalOf(options.reader);
  const call = { ...options, signal };
  const client = clientOf(context, call);
  const { service, write } = client;
  const { name, value } = request;
  await service.admission.authorize(
    { type: "read", range: queueRange(name) },
    write,
  );
  const isOwnLease = request.lease === 0n;
  const lease = isOwnLease
    ? (await service.write(
      { type: "grant", lease: 0n, ttlMs: SESSION_TTL_MS },
      write,
    )).lease
    : request.lease;
  // If a renewal fails, the lease lasts for two more attempts.
  const renew = () =>
    service.write({ type: "keepAlive", lease }, write).catch(() => {});
  const renewal = isOwnLease ? setInterval(renew, RENEW_MS) : undefined;
  const ticket = { name, lease, key: `${name}/${lease.toString(16)}` };
  let mayBeQueued = false;
  let abortedMs = Infinity;
  signal.addEventListener("abort", () => abortedMs = performance.now());
  try {
    const enter = () => enqueue(client, ticket, value);
    const place = await enter().catch((error) => {
      if (!hasCode(error, "OUTCOME_UNKNOWN")) throw error;
      mayBeQueued = true;
      return persist(enter, signal);
    });
    mayBeQueued = true;
    await persist(() => waitUntilFirst(client, place, signal), signal);
    return place;
  } catch (error) {
    const hasMoved = await followReplica(error, context, call);
    if (mayBeQueued && !hasMoved) {
      const { electionTicksMin, tickMs } = context.config.settings;
      const isLate = performance.now() - abortedMs > electionTicksMin * tickMs;
      await leave(service, ticket, { isLate });
    }
    throw error;
  } finally {
    clearInterval(renewal);
  }
}

/**
 * Deletes the key of a call that has failed, even if its user has lost the permission.
 *
 * After an outage, the client may have repeated its call on another node, and hold the lock with this
 * very key. So a late attempt deletes the key only while another key is ahead of it.
 */
async function leave(
  service: KeyValueService,
  ticket: Ticket,
  { isLate }: { isLate: boolean },
): Promise<void> {
  const write = { caller: TRUSTED, timeoutMs: null, writeId: null };
  const client = { service, write };
  const remove = deletionOf(ticket.key);
  await persist(async () => {
    const isPrompt = !isLate && service.leader !== "";
    isLate = true;
    if (isPrompt) return void await service.write(remove, write);
    while (true) {
      const own = await service.get(ticket.key, {
        ...write,
        revision: 0,
        serializable: false,
      });
      if (own === null) return;
      const { ahead } = await aheadOf(client, { ...ticket, ...own });
      if (ahead === null) return;
      const isAhead = createdAt(ahead.key, ahead.createRevision);
      if ((await writeIf(client, isAhead, remove)).succeeded) return;
    }
  });
}

/** Repeats an attempt after transient errors, until the signal is aborted. */
async function persist<T>(
  attempt: () => Promise<T>,
  signal?: AbortSignal,
): Promise<T> {
  while (!signal?.aborted) {
    try {
      return await attempt();
    } catch (error) {
      if (!isTransient(error)) throw error;
      await delay(RETRY_MS);
    }
  }
  throw new EtcdError("watchCanceled");
}

function isTransient(error: unknown): boolean {
  return error instanceof DkvError && TRANSIENT.includes(error.code);
}

/** Adds a key to the queue, or updates the value if the lease already has a key there. */
async function enqueue(
  client: Client,
  ticket: Ticket,
  /** Null for a lock, which leaves the value of an existing key as it is. */
  value: Uint8Array | null,
): Promise<EnteredPlace> {
  const { service, write } = client;
  const { key, lease } = ticket;
  const { revision, results: [found] } = await service.write({
    type: "transact",
    compares: [createdAt(key, 0)],
    then: [putOf({ key, lease }, value ?? new Uint8Array())],
    else: [{ type: "get", key, revision: 0, serializable: false }],
  }, write);
  if (found?.type !== "get" || found.entry === null) {
    return { ...ticket, createRevision: revision, revision };
  }
  const { createRevision } = found.entry;
  if (value !== null && compareBytes(found.entry.value, value) !== 0) {
    await proclaim(client, { key, createRevision, lease }, value);
  }
  return { ...ticket, createRevision, revision };
}

/** Changes the value of a key. Throws if the key has left the queue. */
async function proclaim(
  client: Client,
  position: Position,
  value: Uint8Array,
): Promise<void> {
  const isQueued = createdAt(position.key, position.createRevision);
  const { succeeded } = await writeIf(client, isQueued, putOf(position, value));
  if (!succeeded) throw new EtcdError("electionNotLeader");
}

/** Resolves when the key is first in the queue. */
async function waitUntilFirst(
  client: Client,
  place: Place,
  signal: AbortSignal,
): Promise<void> {
  while (!signal.aborted) {
    const { ahead, revision } = await aheadOf(client, place);
    if (signal.aborted) break;
    if (ahead === null) return;
    const changes = changesOf(client, {
      ranges: [rangeOf(ahead.key), rangeOf(place.key)],
      fromRevision: revision + 1,
      signal,
    });
    for await (const { type } of changes) if (type === "delete") break;
  }
  throw new EtcdError("watchCanceled");
}

/** The queue of a name at one revision, in pages: it may be too large to keep for each call. */
function pagesOf(
  { service, write }: Client,
  { name, revision = 0, keysOnly = false }: {
    name: Key;
    revision?: number;
    keysOnly?: boolean;
  },
) {
  return service.list({
    ...write,
    range: queueRange(name),
    revision,
    limit: 0,
    keysOnly,
    reverse: false,
    serializable: false,
  });
}

async function firstOf(
  client: Client,
  queue: { name: Key; revision?: number },
): Promise<{ first: StoredEntry | null; revision: number }> {
  let first: StoredEntry | null = null;
  let revision = 0;
  for await (const page of pagesOf(client, queue)) {
    ({ revision } = page);
    for (const entry of page.entries) if (isBefore(entry, first)) first = entry;
  }
  return { first, revision };
}

/** The key right before a place. Throws if the key of the place has left the queue. */
async function aheadOf(
  client: Client,
  place: Place,
): Promise<{ ahead: Position | null; revision: number }> {
  let ahead: Position | null = null;
  let revision = 0;
  let isQueued = false;
  for await (
    const page of pagesOf(client, { name: place.name, keysOnly: true })
  ) {
    ({ revision } = page);
    for (const { key, createRevision, lease } of page.entries) {
      const other = { key, createRevision, lease };
      if (key === place.key) isQueued = createRevision === place.createRevision;
      const isCloser = ahead === null || isBefore(ahead, other);
      if (isCloser && isBefore(other, place)) ahead = other;
    }
  }
  if (!isQueued) throw new EtcdError("sessionExpired");
  return { ahead, revision };
}

type Position = Pick<Place, "key" | "createRevision" | "lease">;

/** Keys without a lease are not in the queue. Null is its end. */
function isBefore(one: Position, other: Position | null): boolean {
  return isLease(one.lease) &&
    one.createRevision < (other?.createRevision ?? Infinity);
}

/** The changes in some ranges, until the signal is aborted or the caller stops iterating. */
async function* changesOf(
  { service, write, stopping }: Client,
  options: {
    ranges: readonly KeyRange[];
    fromRevision: number;
    signal: AbortSignal;
  },
): AsyncGenerator<WatchEvent> {
  const { ranges, fromRevision, signal } = options;
  let queue: WatchEvent[] = [];
  let bytes = 0;
  let failure: Error | null = null;
  let wake = () => {};
  const onAbort = () => wake();
  signal.addEventListener("abort", onAbort);
  stopping?.addEventListener("abort", onAbort);
  const open = (range: KeyRange) =>
    service.watch({
      caller: write.caller,
      range,
      fromRevision,
      withPrevious: false,
      noPuts: false,
      noDeletes: false,
      hasRoom: () => bytes < EVENT_BYTES_MAX,
      deliver: (events) => {
        if (bytes >= EVENT_BYTES_MAX) return false;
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
  const watches: Watch[] = [];
  try {
    for (const range of ranges) watches.push(open(range));
    while (!signal.aborted) {
      if (queue.length > 0) {
        const events = queue;
        queue = [];
        bytes = 0;
        yield* events;
        continue;
      }
      if (failure !== null) throw failure;
      stopping?.throwIfAborted();
      const { promise, resolve } = Promise.withResolvers<void>();
      wake = resolve;
      service.resumeWatches();
      await promise;
    }
  } finally {
    signal.removeEventListener("abort", onAbort);
    stopping?.removeEventListener("abort", onAbort);
    for (const watch of watches) watch.stop();
  }
}

// ------------------------------------------------------------------ helpers

/** The keys in the queue of a name: all keys that begin with the name and a slash. */
function queueRange(name: Key): KeyRange {
  return { start: `${name}/`, end: `${name}0` };
}

function writeIf(client: Client, compare: Compare, then: Operation) {
  const branches = { compares: [compare], then: [then], else: [] };
  return client.service.write(
    { type: "transact", ...branches },
    client.write,
  );
}

function createdAt(key: Key, revision: number) {
  return { key, relation: "equal", createRevision: revision } as const;
}

/** With the lease 0, the key keeps its lease: otherwise it would leave the queue, and a second leader would be elected. */
function putOf(
  { key, lease }: Pick<Ticket, "key" | "lease">,
  value: Uint8Array,
) {
  const flags = {
    ignoreLease: lease === 0n,
    ignoreValue: false,
    prevKv: false,
  };
  return toPutOperation({ key, value, lease, ...flags });
}

function deletionOf(key: Key) {
  return {
    type: "delete",
    range: rangeOf(key),
    returnPrevious: false,
  } as const;
}
