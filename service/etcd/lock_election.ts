/**
 * etcd's `Lock` and `Election` services.
 *
 * Each lock or election is a queue (`service/locks.ts`) of the keys `NAME/LEASE`, as in etcd.
 *
 * A call keeps waiting through changes of the Raft leader and through compactions. If its database
 * moves to other nodes, the call is passed on to one of them. If it ends without the lock, it
 * deletes its key, which would otherwise block the queue as long as the lease lives.
 *
 * @module
 */

import { compareBytes } from "../../base/byte_order.ts";
import { isLease } from "../../proto/formats/deadline.ts";
import type * as etcd from "../../proto/generated/etcd.ts";
import type { DeleteOperation } from "../../store/command.ts";
import type { Compare, Operation } from "../../proto/generated/kvstore.ts";
import { once } from "node:events";
import { setTimeout as delay } from "node:timers/promises";
import { DkvError, type ErrorCode, hasCode } from "../../base/errors.ts";
import { NO_BYTES } from "../../base/protobuf.ts";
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
import { rangeWith } from "../../store/queues/keys.ts";
import { type Key, rangeOf, type StoredEntry } from "../../store/range.ts";
import type { CallOptions } from "../admission.ts";
import type { KeyValueService } from "../key_value_service.ts";
import {
  aheadOf,
  changesOf,
  createdAt,
  enter,
  isBefore,
  type LockClient,
  type Place,
  type Position,
  type Ticket,
  waitUntilFirst,
} from "../locks.ts";

/** If a request names no lease, the node grants a lease with this TTL for it. */
const SESSION_TTL_MS = 60_000;
/** How often that lease is renewed while the request waits. */
const RENEW_MS = 20_000;
/** After one of these errors, a waiting call doesn't fail, but pauses and tries again. */
const TRANSIENT: readonly ErrorCode[] = [
  "NO_LEADER",
  "NOT_LEADER",
  "OUTCOME_UNKNOWN",
  "DEADLINE_EXCEEDED",
  "OVERLOADED",
  "REVISION_COMPACTED",
];
const RETRY_MS = 100;

function clientOf(
  { service, stopping }: EtcdContext,
  { caller }: CallOptions,
): LockClient {
  return { service, stopping, write: { caller, timeoutMs: null } };
}

export const LOCK: EtcdHandlers<typeof etcd.LOCK_METHODS> = {
  async Lock(request, context, options) {
    const place = await acquire({ ...request, value: null }, context, options);
    return { key: place.key };
  },

  async Unlock({ key }, { service }, options) {
    await service.write(deletionOf(key), options);
  },
};

export const ELECTION: EtcdHandlers<typeof etcd.ELECTION_METHODS> = {
  async Campaign(request, context, options) {
    const place = await acquire(request, context, options);
    const { key, createRevision: rev, lease } = place;
    // As in etcd, the header has the revision at which the candidate entered the queue, not the
    // revision at which it won.
    return {
      header: context.header(place.revision),
      leader: { name: request.name, key, rev, lease },
    };
  },

  async Proclaim({ leader, value }, context, options) {
    if (leader === null) throw new EtcdError("missingLeaderKey");
    const position = { ...leader, createRevision: leader.rev };
    await proclaim(clientOf(context, options), position, value);
  },

  async Resign({ leader }, context, options) {
    if (leader === null) throw new EtcdError("missingLeaderKey");
    const { key, rev } = leader;
    const client = clientOf(context, options);
    await writeIf(client, createdAt(key, rev), deletionOf(key));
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
  client: LockClient,
  { name, signal }: { name: Key; signal: AbortSignal },
): AsyncGenerator<StoredEntry> {
  let { first, revision } = await firstOf(client, { name });
  if (first !== null) yield first;
  const changes = changesOf(client, {
    ranges: [rangeWith(prefixOf(name))],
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
 * If the error means that the replica has left this node, passes the call on to another node, and
 * resolves with true when the call is over.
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

/**
 * A key in the queue, with the revision at which the call created the key or found that it existed.
 */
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
  const prefix = prefixOf(request.name);
  const access = { type: "read", range: rangeWith(prefix) } as const;
  await service.admit(access, { ...write, serializable: true });
  const isOwnLease = request.lease === 0n;
  const grant = { type: "grant", lease: 0n, ttlMs: SESSION_TTL_MS } as const;
  const { lease } = isOwnLease ? await service.write(grant, write) : request;
  // Ignore a renewal that fails: the lease lives long enough for two more attempts.
  const renew = () =>
    service.write({ type: "keepAlive", lease }, write).catch(() => {});
  const renewal = isOwnLease ? setInterval(renew, RENEW_MS) : undefined;
  const ticket = { prefix, lease, key: prefix + lease.toString(16) };
  let mayBeQueued = false;
  let lateAtMs = Infinity;
  signal.addEventListener("abort", () => {
    const { electionTicksMin, tickMs } = context.config.settings;
    const promptMs = service.leader === "" ? 0 : electionTicksMin * tickMs;
    lateAtMs = performance.now() + promptMs;
  });
  try {
    const attempt = () => enqueue(client, ticket, request.value);
    const place = await attempt().catch((error) => {
      if (!hasCode(error, "OUTCOME_UNKNOWN")) throw error;
      mayBeQueued = true;
      return persist(attempt, signal);
    });
    mayBeQueued = true;
    const wait = () => waitUntilFirst(client, place, signal);
    const end = await persist(wait, signal);
    if (signal.aborted) throw new EtcdError("watchCanceled");
    if (end === "lost") throw new EtcdError("sessionExpired");
    return place;
  } catch (error) {
    const hasMoved = await followReplica(error, context, call);
    if (mayBeQueued && !hasMoved) await leave(service, ticket, lateAtMs);
    throw error;
  } finally {
    clearInterval(renewal);
  }
}

/**
 * Deletes the key of a call that has failed, even if its user has lost the permission.
 *
 * A late deletion is dangerous: after an outage, the client may have repeated its call on another
 * node, and hold the lock with this very key. So only the first attempt deletes the key
 * unconditionally, and only if there is a leader and `performance.now()` is before `lateAtMs`.
 * Other attempts delete the key only while another key is ahead, so that it can't hold the lock.
 */
async function leave(
  service: KeyValueService,
  ticket: Ticket,
  lateAtMs: number,
): Promise<void> {
  const write = { caller: TRUSTED, timeoutMs: null };
  const client = { service, write };
  const remove = deletionOf(ticket.key);
  await persist(async () => {
    const isPrompt = performance.now() < lateAtMs && service.leader !== "";
    lateAtMs = 0;
    if (isPrompt) return void await service.write(remove, write);
    while (true) {
      const own = await service.reads.get(ticket.key, write);
      if (own === null) return;
      const { ahead, isQueued } = await aheadOf(client, { ...ticket, ...own });
      if (ahead === null || !isQueued) return;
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
  client: LockClient,
  ticket: Ticket,
  /** Null for a lock, which leaves the value of an existing key as it is. */
  value: Uint8Array | null,
): Promise<EnteredPlace> {
  const { revision, entry } = await enter(client, ticket, {
    value: value ?? NO_BYTES,
  });
  const place = { ...ticket, createRevision: entry!.createRevision, revision };
  if (value !== null && compareBytes(entry!.value, value) !== 0) {
    await proclaim(client, place, value);
  }
  return place;
}

/**
 * Changes the value of a key, and throws if the key has left the queue. If `lease` is 0, the key
 * keeps its current lease. A key without a lease doesn't count as queued, so removing the lease
 * would let a second leader be elected.
 */
async function proclaim(
  client: LockClient,
  { key, lease, createRevision }: Position,
  value: Uint8Array,
): Promise<void> {
  const flags = { ignoreLease: !lease, ignoreValue: false, prevKv: false };
  const put = toPutOperation({ key, value, lease, ...flags });
  const result = await writeIf(client, createdAt(key, createRevision), put);
  if (!result.succeeded) throw new EtcdError("electionNotLeader");
}

async function firstOf(
  { service, write }: LockClient,
  { name, ...at }: { name: Key; revision?: number },
): Promise<{ first: StoredEntry | null; revision: number }> {
  let first: StoredEntry | null = null;
  let revision = 0;
  const range = rangeWith(prefixOf(name));
  for await (const page of service.reads.list({ ...write, range, ...at })) {
    ({ revision } = page);
    for (const entry of page.entries) if (isBefore(entry, first)) first = entry;
  }
  return { first, revision };
}

// ------------------------------------------------------------------ helpers

function prefixOf(name: Key): Key {
  return `${name}/`;
}

function writeIf(client: LockClient, compare: Compare, then: Operation) {
  const branches = { compares: [compare], then: [then], else: [] };
  return client.service.write({ type: "transact", ...branches }, client.write);
}

function deletionOf(key: Key): DeleteOperation {
  return { type: "delete", range: rangeOf(key), returnPrevious: false };
}
