/**
 * etcd's `Lock` and `Election` services.
 *
 * Each lock or election is a queue (`service/locks.ts`) of the keys `NAME/LEASE`, as in etcd. The
 * oldest key holds the lock, or is the election's `leader`. `Lock` and `Campaign` both wait in
 * `acquire`, and `Unlock` and `Resign` delete the key.
 *
 * A call keeps waiting through changes of the Raft leader and through compactions. If its database
 * moves to other nodes, the call is passed on to one of them. If it ends without the lock, it
 * leaves the queue (`candidate.ts`).
 *
 * A `Lock` or `Unlock` request can wait in the socket of a frozen node, while its client cancels it
 * and takes the lock through another node, with the same key. So both calls begin with a
 * linearizable read. By the end of that round trip, the node has also read the cancellation.
 * `late_unlock.ts` covers an `Unlock` whose cancellation never arrives.
 *
 * A `Lock`, `Unlock` or `Campaign` that notices its cancellation ends with etcd's error
 * `watchCanceled`, whose gRPC status is CANCELLED.
 *
 * @module
 */

import { detached } from "../../base/call.ts";
import { isLease } from "../../proto/formats/deadline.ts";
import type * as etcd from "../../proto/generated/etcd.ts";
import { once } from "node:events";
import { setTimeout as delay } from "node:timers/promises";
import { hasClass, hasCode } from "../../base/errors.ts";
import { checkRequest } from "../../store/operations/table.ts";
import { TRUSTED } from "../../store/users/caller.ts";
import type { EtcdContext, EtcdHandlers } from "./handler.ts";
import {
  requiresLeader,
  signalOf,
  type StreamCall,
} from "../server/handler.ts";
import type { HandlerOptions } from "../server/callers.ts";
import { EtcdError } from "./errors.ts";
import { toPutOperation } from "./convert.ts";
import { rangeWith } from "../../store/queues/keys.ts";
import type { Key } from "../../store/range.ts";
import type { Entry } from "../../proto/generated/kvstore.ts";
import type { CallOptions } from "../admission.ts";
import {
  Candidate,
  deletionOf,
  type EnteredPlace,
  grantedMsOf,
  writeIf,
} from "./candidate.ts";
import { refuseLateUnlock } from "./late_unlock.ts";
import {
  changesOf,
  createdAt,
  isBefore,
  type LockClient,
  type PlaceInQueue,
  waitUntilFirst,
} from "../locks.ts";

/** If a request names no lease, the node grants a lease with this TTL for it. */
const SESSION_TTL_MS = 60_000;
/** How often that lease is renewed while the request waits. */
const RENEW_MS = 20_000;
const RETRY_MS = 100;

/** The requests of this client are detached from the call, and go on if the call is cancelled. */
function clientOf(
  { service, stopping }: EtcdContext,
  { caller, reader }: CallOptions,
): LockClient {
  return {
    service,
    stopping,
    write: { caller, timeoutMs: null, reader: detached(reader) },
  };
}

export const LOCK: EtcdHandlers<typeof etcd.LOCK_METHODS> = {
  async Lock(request, context, options) {
    const place = await acquire({ ...request, value: null }, context, options);
    return { key: place.key };
  },

  async Unlock({ key }, { service }, options) {
    const { receivedMs } = options.reader;
    const remove = deletionOf(key);
    await service.admit(checkRequest(remove, service.settings), options);
    // The caller may delete the key, and needs no permission to read or compare it.
    const write = { caller: TRUSTED, timeoutMs: options.timeoutMs };
    const held = await service.reads.get(key, { ...write, allowStale: true });
    if (options.reader.cancelled) throw new EtcdError("watchCanceled");
    if (held !== null) {
      const grantedMs = grantedMsOf(service, held.createRevision);
      refuseLateUnlock({ receivedMs, grantedMs });
    }
    // If the node freezes now, the comparison protects a key that the client creates meanwhile.
    const isSame = createdAt(key, held?.createRevision ?? 0);
    await writeIf({ service, write }, [isSame], remove);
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
    await writeIf(client, [createdAt(key, rev)], deletionOf(key));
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
): AsyncGenerator<Entry> {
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
 * If the error means that the replica has left this node or has a detour, passes the call on to
 * another node, and resolves with true when the call is over. A _detour_ is another node that
 * reaches the leader while this replica doesn't (`cluster/group/detours.ts`).
 */
async function followReplica(
  error: unknown,
  { admin, proxy, service, stopping }: EtcdContext,
  { caller, reader, signal }: StreamCall,
): Promise<boolean> {
  const mustMove = hasCode(error, "SHUTTING_DOWN") ||
    (isTransient(error) && service.detours.length > 0);
  if (!mustMove || signal.aborted || stopping.aborted) return false;
  const login = admin.authentication.credentialsOf(caller);
  if (!proxy.takeOver(reader, login)) return false;
  if (!signal.aborted) await once(signal, "abort");
  return true;
}

// ------------------------------------------------------------------ the queue

/**
 * Enters the queue, and resolves when the key is first in it. A lock has null as its value.
 *
 * 1. Checks the permission to read the queue. If the request names no lease, grants a lease, and
 *    renews that lease until the call ends.
 * 2. `candidate.enter` creates the key, or takes it over from an earlier call with the same lease.
 * 3. `waitUntilFirst` waits for the keys ahead. If the call's own key disappears, as when its lease
 *    expires, the call fails with `sessionExpired`.
 * 4. `candidate.hold` notes on this replica that the lock was granted, and when.
 *
 * After an error in step 2 or 3, the first rule that applies decides:
 *
 * 1. The step is repeated if the error is transient, unless the replica has a detour (see
 *    `followReplica`). But the first attempt of step 2 is repeated after OUTCOME_UNKNOWN and after
 *    no other error: the key may then be in the queue, so the call persists like a call that waits.
 * 2. If `followReplica` passes the call on, the key keeps its place for the call on the other node.
 * 3. `candidate.leave` deletes the key, unless another call may rely on it, and the call fails.
 */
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
  await service.admit(access, write);
  if (signal.aborted) throw new EtcdError("watchCanceled");
  const isOwnLease = request.lease === 0n;
  const grant = { type: "grant", lease: 0n, ttlMs: SESSION_TTL_MS } as const;
  const { lease } = isOwnLease ? await service.write(grant, write) : request;
  // Ignore a renewal that fails: the lease lives long enough for two more attempts.
  const renew = () =>
    service.write({ type: "keepAlive", lease }, write).catch(() => {});
  const renewal = isOwnLease ? setInterval(renew, RENEW_MS) : undefined;
  const ticket = { prefix, lease, key: prefix + lease.toString(16) };
  const candidate = new Candidate(client, ticket);
  const limits = { signal, givesUp: () => context.service.detours.length > 0 };
  try {
    const attempt = () => candidate.enter(request.value, signal);
    const place = await attempt().catch((error) => {
      if (!hasCode(error, "OUTCOME_UNKNOWN")) throw error;
      return persist(attempt, limits);
    });
    const wait = () => waitUntilFirst(client, place, signal);
    const end = await persist(wait, limits);
    if (signal.aborted) throw new EtcdError("watchCanceled");
    if (end === "lost") throw new EtcdError("sessionExpired");
    candidate.hold();
    return place;
  } catch (error) {
    const hasMoved = await followReplica(error, context, call);
    if (!hasMoved) await persist(() => candidate.leave());
    throw error;
  } finally {
    clearInterval(renewal);
  }
}

/**
 * Repeats an attempt after transient errors, until the signal is aborted or the caller gives up.
 */
async function persist<T>(
  attempt: () => Promise<T>,
  { signal, givesUp }: { signal?: AbortSignal; givesUp?: () => boolean } = {},
): Promise<T> {
  while (!signal?.aborted) {
    try {
      return await attempt();
    } catch (error) {
      if (!isTransient(error) || givesUp?.()) throw error;
      await delay(RETRY_MS);
    }
  }
  throw new EtcdError("watchCanceled");
}

/** True if a waiting call doesn't fail after this error, but pauses and tries again. */
function isTransient(error: unknown): boolean {
  // No further attempt on this node can succeed. If the call can't move to another node, its client
  // must learn that this node stops.
  if (hasCode(error, "SHUTTING_DOWN")) return false;
  return hasClass(error, "unavailable", "busy", "timeout") ||
    hasCode(error, "OUTCOME_UNKNOWN", "REVISION_COMPACTED");
}

/**
 * Changes the value of a key, and throws if the key has left the queue. If `lease` is 0, the key
 * keeps its current lease. A key without a lease doesn't count as queued, so removing the lease
 * would let a second leader be elected.
 */
async function proclaim(
  client: LockClient,
  { key, lease, createRevision }: PlaceInQueue,
  value: Uint8Array,
): Promise<void> {
  const flags = { ignoreLease: !lease, ignoreValue: false, prevKv: false };
  const put = toPutOperation({ key, value, lease, ...flags });
  const result = await writeIf(client, [createdAt(key, createRevision)], put);
  if (!result.succeeded) throw new EtcdError("electionNotLeader");
}

async function firstOf(
  { service, write }: LockClient,
  { name, ...at }: { name: Key; revision?: number },
): Promise<{ first: Entry | null; revision: number }> {
  let first: Entry | null = null;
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
