/**
 * How one `Lock` or `Campaign` call enters the queue of a lock (`service/locks.ts`), and how it
 * leaves after a failure. A key that stayed would block the queue as long as its lease lives.
 *
 * All calls with the same name and lease share one key. A client may cancel a call, repeat it on
 * another node and get the lock, long before the node of the first call wakes up and leaves. So a
 * call that finds the key takes it over by writing it, and the store lets a call delete the key
 * only if nobody has written it since.
 *
 * Unlike in etcd, a repeated call therefore raises the key's version.
 *
 * @module
 */

import { compareBytes } from "../../base/encoding/byte_order.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import { hasCode } from "../../base/errors.ts";
import type { Compare, Operation } from "../../proto/generated/kvstore.ts";
import type { DeleteOperation } from "../../store/command.ts";
import { type Key, rangeOf } from "../../store/range.ts";
import { TRUSTED } from "../../store/users/caller.ts";
import {
  aheadOf,
  createdAt,
  enter,
  type LockClient,
  type Place,
  type Ticket,
} from "../locks.ts";
import { toPutOperation } from "./convert.ts";
import { EtcdError } from "./errors.ts";

/** A key in the queue, with the revision at which the call created the key or found it. */
export interface EnteredPlace extends Place {
  readonly revision: number;
}

/** The version of its key that a call may delete. */
interface Claim {
  readonly createRevision: number;
  readonly modRevision: number;
  /** False if the call has found the key: an earlier call may hold the lock with it. */
  readonly isCreator: boolean;
}

/**
 * For each replica, the `createRevision` of the latest keys with which its calls have got a lock.
 * No failed call can delete such a key anymore, so a holder that asks for its lock again needn't
 * write the key. It then sees the same revisions as with etcd. The value for each revision is the
 * time at which the lock was granted, by `performance.now()`.
 */
const held = new WeakMap<LockClient["service"], Map<number, number>>();
const HELD_MAX = 1000;

/** One call's part in the queue. */
export class Candidate {
  readonly #client: LockClient;
  readonly #ticket: Ticket;
  /** Null until the call has created the key or taken it over. */
  #claim: Claim | null = null;
  /** True if a write with an unknown outcome may have created the key or taken it over. */
  #mayBeQueued = false;

  constructor(client: LockClient, ticket: Ticket) {
    this.#client = client;
    this.#ticket = ticket;
  }

  /**
   * Adds the key to the queue, or takes it over. `value` is null for a lock, which leaves the value
   * of an existing key as it is. May be called again after an error.
   */
  async enter(
    value: Uint8Array | null,
    signal: AbortSignal,
  ): Promise<EnteredPlace> {
    try {
      while (true) {
        const place = await this.#tryToEnter(value, signal);
        if (place !== null) return place;
      }
    } catch (error) {
      this.#mayBeQueued ||= hasCode(error, "OUTCOME_UNKNOWN");
      throw error;
    }
  }

  /** Call just before the client is told that it holds the lock. */
  hold(): void {
    const revisions = held.get(this.#client.service) ??
      new Map<number, number>();
    held.set(this.#client.service, revisions);
    revisions.set(this.#claim!.createRevision, performance.now());
    const [oldest] = revisions.keys();
    if (revisions.size > HELD_MAX) revisions.delete(oldest!);
  }

  /**
   * Deletes the key, unless a later call has taken it over, even if the user has lost the
   * permission. A call that hasn't created the key deletes it only while another key is ahead.
   * May be called again after an error.
   */
  async leave(): Promise<void> {
    const { service } = this.#client;
    const client = { service, write: { caller: TRUSTED, timeoutMs: null } };
    const { key } = this.#ticket;
    if (this.#claim === null && this.#mayBeQueued) {
      const entry = await service.reads.get(key, client.write);
      this.#claim = entry && { ...entry, isCreator: false };
    }
    if (this.#claim === null) return;
    const { createRevision, modRevision, isCreator } = this.#claim;
    const isUnchanged = { key, relation: "equal", modRevision } as const;
    const remove = deletionOf(key);
    if (isCreator) return void await writeIf(client, [isUnchanged], remove);
    while (true) {
      const entry = await service.reads.get(key, client.write);
      if (entry?.modRevision !== modRevision) return;
      const place = { ...this.#ticket, createRevision };
      const { ahead } = await aheadOf(client, place);
      if (ahead === null) return;
      const isAhead = createdAt(ahead.key, ahead.createRevision);
      await writeIf(client, [isUnchanged, isAhead], remove);
    }
  }

  /** Returns null if the key was deleted before this call could take it over. */
  async #tryToEnter(
    value: Uint8Array | null,
    signal: AbortSignal,
  ): Promise<EnteredPlace | null> {
    const client = this.#client;
    const { key, lease } = this.#ticket;
    const { revision, entry, isNew } = await enter(client, this.#ticket, {
      value: value ?? NO_BYTES,
    });
    const { createRevision, modRevision } = entry!;
    const place = { ...this.#ticket, createRevision, revision };
    // A cancelled call must not take the key away from the call that has replaced it.
    if (!isNew && signal.aborted) throw new EtcdError("watchCanceled");
    const keepsValue = value === null ||
      compareBytes(entry!.value, value) === 0;
    if (
      isNew || (keepsValue && held.get(client.service)?.has(createRevision))
    ) {
      this.#claim = { createRevision, modRevision, isCreator: isNew };
      return place;
    }
    const put = toPutOperation({
      key,
      value: value ?? NO_BYTES,
      lease,
      ignoreValue: value === null,
      ignoreLease: false,
      prevKv: false,
    });
    const result = await writeIf(client, [createdAt(key, createRevision)], put);
    if (!result.succeeded) return null;
    this.#claim = {
      createRevision,
      modRevision: result.revision,
      isCreator: false,
    };
    return place;
  }
}

/** When a replica last granted the lock whose key has this `createRevision`, if it remembers. */
export function grantedMsOf(
  service: LockClient["service"],
  createRevision: number,
): number | undefined {
  return held.get(service)?.get(createRevision);
}

/** Runs an operation if all comparisons hold. */
export function writeIf(
  { service, write }: LockClient,
  compares: readonly Compare[],
  then: Operation,
) {
  const branches = { compares, then: [then], else: [] };
  return service.write({ type: "transact", ...branches }, write);
}

export function deletionOf(key: Key): DeleteOperation {
  return { type: "delete", range: rangeOf(key), returnPrevious: false };
}
