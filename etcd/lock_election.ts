/**
 * etcd's `Lock` and `Election` services.
 *
 * Each lock or election is a queue of keys under its name. A key is attached to its owner's lease,
 * and the owner of the oldest key holds the lock or leads. Each of the others waits for the key
 * just before its own.
 *
 * ```text
 *   name/7587  created at revision 11   holds the lock
 *   name/7590  created at revision 14   waits until name/7587 is deleted or its lease expires
 * ```
 *
 * A key without a lease isn't part of the queue: it was imported from a backup, and nobody would
 * delete it.
 *
 * @module
 */

import type * as grpc from "@grpc/grpc-js";
import type { Wire } from "../server/call.ts";
import type {
  Compare,
  Key,
  KeyRange,
  Operation,
  StoredEntry,
} from "../store/command.ts";
import { fromKey, toKey } from "../grpc/convert.ts";
import { assert } from "../base/errors.ts";
import { cancellableHandler, type EtcdContext } from "./handler.ts";
import {
  type Handlers,
  type Responses,
  type StreamCall,
  streamHandler,
  unaryHandlers,
} from "../grpc/handler.ts";
import { EtcdError } from "./errors.ts";
import { fromEntry } from "./convert.ts";
import { compareBytes, rangeOf } from "../store/range.ts";
import type { CallOptions } from "../service/admission.ts";
import type {
  KeyValueService,
  WriteOptions,
} from "../service/key_value_service.ts";
import { checkKey } from "../group/validate.ts";
import type { WatchEvent } from "../store.ts";

/** The TTL of the lease for a request that has none. */
const SESSION_TTL_MS = 60_000;
/** How often that lease is renewed while the request waits. */
const RENEW_MS = 20_000;
/** How much is buffered for a slow client. Each event counts with the overhead. */
const EVENT_BYTES_MAX = 256 * 1024;
const EVENT_OVERHEAD_BYTES = 256;
/** The hexadecimal digits of the largest lease id. */
const LEASE_DIGITS = 16;

/** Who is in a queue, and the options of its writes. */
interface Client {
  readonly service: KeyValueService;
  readonly write: WriteOptions;
}

function clientOf({ service }: EtcdContext, { caller }: CallOptions): Client {
  return { service, write: { caller, timeoutMs: null, writeId: null } };
}

/** The handlers of `v3lockpb.Lock`. */
export function lockHandlers(
  context: EtcdContext,
): grpc.UntypedServiceImplementation {
  return {
    Lock: cancellableHandler(context, async (wire, own, call) => {
      const client = clientOf(own, call);
      const place = await enqueue(client, wire, new Uint8Array());
      await waitUntilFirst(client, place, call.signal);
      return { key: fromKey(place.key) };
    }),
    ...unaryHandlers(context, { Unlock: unlock }),
  };
}

/** The handlers of `v3electionpb.Election`. */
export function electionHandlers(
  context: EtcdContext,
): grpc.UntypedServiceImplementation {
  return {
    Campaign: cancellableHandler(context, async (wire, own, call) => {
      const client = clientOf(own, call);
      const place = await enqueue(client, wire, wire.value);
      await waitUntilFirst(client, place, call.signal);
      return {
        leader: {
          name: wire.name,
          key: fromKey(place.key),
          rev: place.createRevision,
          lease: String(place.lease),
        },
      };
    }),
    ...unaryHandlers(context, ELECTION),
    Observe: streamHandler(context, observe),
  };
}

// ------------------------------------------------------------------ handlers

async function unlock(
  wire: Wire,
  { service }: EtcdContext,
  options: CallOptions,
) {
  const start = toKey(wire.key);
  await service.delete(
    { type: "delete", range: rangeOf(start), returnPrevious: false },
    { ...options, writeId: null },
  );
  return {};
}

const ELECTION: Handlers<EtcdContext> = {
  async Proclaim(wire, context, options) {
    const client = clientOf(context, options);
    const { key, rev, lease } = leaderKey(wire);
    const result = await writeIf(
      client,
      createdAt(key, rev),
      putOf(key, { value: wire.value, lease }),
    );
    if (!result.succeeded) throw new EtcdError("electionNotLeader");
    return {};
  },

  async Resign(wire, context, options) {
    const client = clientOf(context, options);
    const { key, rev } = leaderKey(wire);
    await writeIf(client, createdAt(key, rev), {
      type: "delete",
      range: rangeOf(key),
      returnPrevious: false,
    });
    return {};
  },

  async Leader(wire, context, options) {
    const client = clientOf(context, options);
    const { first } = await firstOf(client, { name: toKey(wire.name) });
    if (first === null) throw new EtcdError("electionNoLeader");
    return { kv: fromEntry(first) };
  },
};

/** Streams the key of each new leader, and each new value of that key. */
async function* observe(
  wire: Wire,
  context: EtcdContext,
  call: StreamCall,
): Responses {
  const client = clientOf(context, call);
  const name = toKey(wire.name);
  let { first, revision } = await firstOf(client, { name });
  const response = (kv: StoredEntry) => ({
    header: context.header(),
    kv: fromEntry(kv),
  });
  if (first !== null) yield response(first);
  const changes = changesOf(client, {
    range: queueRange(name),
    fromRevision: revision + 1,
    signal: call.signal,
  });
  for await (const event of changes) {
    if (event.modRevision <= revision) continue;
    const isOfFirst = event.key === first?.key;
    if (event.type === "put" && event.lease !== 0n) {
      if (!isOfFirst && !isBefore(event, first)) continue;
      first = event;
    } else if (isOfFirst) {
      revision = event.modRevision;
      ({ first } = await firstOf(client, { name, revision }));
    } else continue;
    if (first !== null) yield response(first);
  }
}

// ------------------------------------------------------------------ the queue

/** A key in the queue. */
interface Place {
  readonly name: Key;
  readonly key: Key;
  readonly createRevision: number;
  readonly lease: bigint;
  /** True if the lease was granted for this request, which must then renew it. */
  readonly isOwnLease: boolean;
}

/** Adds a key to the queue, or updates the value if the lease already has a key there. */
async function enqueue(
  client: Client,
  wire: Wire,
  value: Uint8Array,
): Promise<Place> {
  const { service, write } = client;
  const name = toKey(wire.name);
  const isOwnLease = BigInt(wire.lease) === 0n;
  // Before a lease is granted for it.
  checkKey(`${name}/${"f".repeat(LEASE_DIGITS)}`);
  const lease = isOwnLease
    ? (await service.grant({ lease: 0n, ttlMs: SESSION_TTL_MS }, write)).lease
    : BigInt(wire.lease);
  const key = `${name}/${lease.toString(16)}`;
  const put = putOf(key, { value, lease });
  const result = await service.transact({
    type: "transact",
    compares: [createdAt(key, 0)],
    then: [put],
    else: [{ type: "get", key }],
  }, write);
  const [found] = result.results;
  if (found?.type !== "get" || found.entry === null) {
    const createRevision = result.revision;
    return { name, key, createRevision, lease, isOwnLease };
  }
  const { createRevision } = found.entry;
  if (compareBytes(found.entry.value, value) !== 0) {
    const proclaimed = await writeIf(
      client,
      createdAt(key, createRevision),
      put,
    );
    if (!proclaimed.succeeded) throw new EtcdError("electionNotLeader");
  }
  return { name, key, createRevision, lease, isOwnLease };
}

/** Resolves when the key is first in the queue; deletes it if the client disconnects first. */
async function waitUntilFirst(
  client: Client,
  place: Place,
  signal: AbortSignal,
): Promise<void> {
  const { service, write } = client;
  const renewal = place.isOwnLease
    ? setInterval(
      () => service.keepAlive(place.lease, write).catch(() => {}),
      RENEW_MS,
    )
    : undefined;
  try {
    while (!signal.aborted) {
      const { ahead, revision } = await aheadOf(client, place);
      if (ahead === null) return;
      const changes = changesOf(client, {
        range: queueRange(place.name),
        fromRevision: revision + 1,
        signal,
      });
      for await (const { type, key } of changes) {
        const matters = key === ahead.key || key === place.key;
        if (type === "delete" && matters) break;
      }
    }
    await service.delete({
      type: "delete",
      range: rangeOf(place.key),
      returnPrevious: false,
    }, write);
    throw new EtcdError("watchCanceled");
  } finally {
    clearInterval(renewal);
  }
}

/** The queue of a name at one revision, in pages: it may be too large to keep for each call. */
function pagesOf(
  { service, write }: Client,
  { name, revision = 0 }: { name: Key; revision?: number },
) {
  return service.list({
    ...write,
    range: queueRange(name),
    revision,
    limit: 0,
    keysOnly: false,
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

/** The key right before this one. Throws if this one has left the queue. */
async function aheadOf(
  client: Client,
  place: Place,
): Promise<{ ahead: Position | null; revision: number }> {
  let ahead: Position | null = null;
  let revision = 0;
  let isQueued = false;
  for await (const page of pagesOf(client, place)) {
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
  return one.lease !== 0n &&
    one.createRevision < (other?.createRevision ?? Infinity);
}

/** The changes in a range, until the signal is aborted or the caller stops iterating. */
async function* changesOf(
  { service, write }: Client,
  options: { range: KeyRange; fromRevision: number; signal: AbortSignal },
): AsyncGenerator<WatchEvent> {
  const { range, fromRevision, signal } = options;
  let queue: WatchEvent[] = [];
  let bytes = 0;
  let failure: Error | null = null;
  let wake = () => {};
  const onAbort = () => wake();
  signal.addEventListener("abort", onAbort);
  const watch = service.watch({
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
  try {
    while (!signal.aborted) {
      if (queue.length > 0) {
        const events = queue;
        queue = [];
        bytes = 0;
        yield* events;
        continue;
      }
      if (failure !== null) throw failure;
      const { promise, resolve } = Promise.withResolvers<void>();
      wake = resolve;
      service.resumeWatches();
      await promise;
    }
  } finally {
    signal.removeEventListener("abort", onAbort);
    watch.stop();
  }
}

// ------------------------------------------------------------------ helpers

/** The keys in the queue of a name: all keys that begin with the name and a slash. */
function queueRange(name: Key): KeyRange {
  return { start: `${name}/`, end: `${name}0` };
}

function writeIf(client: Client, compare: Compare, then: Operation) {
  const branches = { compares: [compare], then: [then], else: [] };
  return client.service.transact(
    { type: "transact", ...branches },
    client.write,
  );
}

function createdAt(key: Key, revision: number) {
  const target = { type: "createRevision", number: revision } as const;
  return { key, relation: "equal", target } as const;
}

function putOf(
  key: Key,
  { value, lease }: { value: Uint8Array; lease: bigint },
) {
  return { type: "put", key, value, lease, returnPrevious: false } as const;
}

function leaderKey(wire: Wire): { key: Key; rev: number; lease: bigint } {
  if (!wire.leader) throw new EtcdError("electionNotLeader");
  const { key, rev, lease } = wire.leader;
  assert(typeof rev === "string", "64-bit integers must be strings");
  return { key: toKey(key), rev: Number(rev), lease: BigInt(lease) };
}
