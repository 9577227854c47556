/**
 * Changes keys, together with all that depends on a change: the leases and deadlines of the keys,
 * their entries in secondary indexes, the digest, and the events for watchers. Operations and
 * expiry change keys only through this module.
 *
 * @module
 */

import { assert } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import { NO_BYTES } from "../base/encoding/protobuf.ts";
import type { Steps } from "../base/resources/scheduler.ts";
import { WORK } from "../base/resources/work.ts";
import { QUEUE_KEYS } from "../proto/formats/bookkeeping.ts";
import {
  isDeadline,
  isLease,
  leaseOfDeadline,
  type LeaseOrDeadline,
} from "../proto/formats/deadline.ts";
import { mayBeRecord } from "../proto/formats/record_fields.ts";
import { AWAITS_EXPIRY } from "./budgets/command_budget.ts";
import type { ExpiredKeys } from "./deadlines/expired_keys.ts";
import type { Leases } from "./deadlines/leases.ts";
import type { Mvcc, WatchEvent } from "./versions/mvcc.ts";
import type { Ownership } from "./ownership.ts";
import type { StepBudget } from "./budgets/step_budget.ts";
import type { Key, KeyVersion } from "./range.ts";
import type { Range } from "../proto/generated/kvstore.ts";
import type { Renewals } from "./deadlines/renewals.ts";
import { type ErrorResult, errorResult } from "./result.ts";
import type { Digest } from "./verification/digest.ts";
import type { StoreState } from "./rows.ts";
import type { IndexUpkeep, RecordEntries } from "./indexes/upkeep.ts";

/** A new version of a key. */
export interface KeyWrite {
  readonly key: Key;
  readonly value: Uint8Array;
  /** The lease or the deadline of the key; 0n for none. */
  readonly lease: LeaseOrDeadline;
  /** If set, the key expires this many milliseconds after the write, and `lease` is ignored. */
  readonly ttlMs?: number | undefined;
}

export interface DeleteOptions extends Pick<RecordEntries, "oldParsed"> {
  /** True if the key is deleted because its TTL or its lease ran out. */
  readonly isExpired?: boolean;
}

/** What {@linkcode Keys} needs from the store. */
export interface KeysNeeds {
  readonly mvcc: Pick<Mvcc, "newest" | "find" | "existing" | "change">;
  readonly expired: Pick<ExpiredKeys, "wouldEndEarly">;
  readonly leases: Pick<Leases, "checkPut" | "bind">;
  readonly renewals: Pick<Renewals, "add">;
  readonly indexUpkeep: IndexUpkeep;
  readonly ownership: Pick<Ownership, "currentFilter">;
  readonly stepBudget: StepBudget;
  readonly digest: Digest;
  readonly state: Pick<StoreState, "timeMs" | "wallTimeMs">;
}

export class Keys {
  /** Limits how many keys the current step of a log entry may delete or compare. */
  readonly stepBudget: StepBudget;
  /** Counts the puts with a TTL, so that the store can tell whether a command has made any. */
  ttlPuts = 0;
  #events: WatchEvent[] = [];
  readonly #endedBookkeeping: KeyVersion[] = [];
  readonly #mvcc: KeysNeeds["mvcc"];
  readonly #expired: KeysNeeds["expired"];
  readonly #leases: KeysNeeds["leases"];
  readonly #renewals: KeysNeeds["renewals"];
  readonly #indexes: IndexUpkeep;
  readonly #ownership: KeysNeeds["ownership"];
  readonly #digest: Digest;
  readonly #state: KeysNeeds["state"];

  constructor(parts: KeysNeeds) {
    this.#mvcc = parts.mvcc;
    this.#expired = parts.expired;
    this.#leases = parts.leases;
    this.#renewals = parts.renewals;
    this.#indexes = parts.indexUpkeep;
    this.#ownership = parts.ownership;
    this.stepBudget = parts.stepBudget;
    this.#digest = parts.digest;
    this.#state = parts.state;
  }

  /** The Unix time of the log entry that is being applied. */
  get wallTimeMs(): number {
    return this.#state.wallTimeMs;
  }

  /** True if records have changed, and their entries in indexes haven't followed yet. */
  get hasUpkeep(): boolean {
    return this.#indexes.isPending;
  }

  /**
   * Changes the entries of the records that have changed. It must end before the next revision
   * begins, and before anything reads an index. The store calls it after each command.
   */
  finishUpkeep(): Steps<void> {
    return this.#indexes.finish();
  }

  /** Returns the changes since the last call, in order. */
  takeEvents(): WatchEvent[] {
    const events = this.#events;
    this.#events = [];
    return events;
  }

  /** True if {@linkcode Keys.takeEndedBookkeeping} has keys to return. */
  get hasEndedBookkeeping(): boolean {
    return this.#endedBookkeeping.length > 0;
  }

  /**
   * Returns the bookkeeping keys of queues (`queues/keys.ts`) that have expired or lost their lease
   * since the last call. A listener is such a key, and its queue must take its messages back when
   * the key is deleted.
   */
  takeEndedBookkeeping(): KeyVersion[] {
    return this.#endedBookkeeping.splice(0);
  }

  /** The error if {@linkcode Keys.put} must not be called with this write, otherwise null. */
  checkPut(write: KeyWrite): ErrorResult | null {
    if (write.key === "") return errorResult("KEY_EMPTY", "Key is empty");
    const bytes = write.key.length + write.value.length;
    if (bytes > LIMITS.entryBytesMax) {
      return errorResult(
        "VALUE_TOO_LARGE",
        `The key and its value are too large: ${bytes} bytes, at most ${LIMITS.entryBytesMax} (entryBytesMax)`,
      );
    }
    const error = isDeadline(write.lease)
      ? null
      : this.#leases.checkPut(write, this.#state.timeMs);
    if (error !== null) return error;
    // After the clocks were set back, the store may take a future deadline for expired. The node
    // then holds the write, and proposes it again later.
    return this.#expired.wouldEndEarly(this.#leaseAfter(write))
      ? AWAITS_EXPIRY
      : null;
  }

  /**
   * Writes a new version of a key at `revision`, and moves the key to its new lease. Returns the
   * key's new version number. `entries` are the index entries of the new version, which the caller
   * has checked for duplicates (`Execution.put`). Without them, the value must not be a JSON
   * object.
   */
  put(
    write: KeyWrite,
    revision: number,
    entries: RecordEntries | null = this.#withoutEntries(write),
  ): number {
    const { key, value } = write;
    const newest = this.#mvcc.newest(key);
    if (entries !== null) {
      const old = newest?.version === 0 ? undefined : newest;
      this.#indexes.replace(entries, old, revision);
    }
    const lease = this.#leaseAfter(write);
    if (isLease(lease)) this.#leases.bind(lease, key);
    else if (lease !== 0n) this.ttlPuts++;
    const event = this.#mvcc.change({
      type: "put",
      key,
      newest,
      value,
      lease,
      revision,
    });
    this.#recordEvent(event);
    return event.version;
  }

  /**
   * Gives a key with a TTL the deadline of `write`, without writing a new version. Returns the
   * key's unchanged version number.
   */
  renew(write: KeyWrite): number {
    const newest = this.#mvcc.newest(write.key)!;
    this.#renewals.add(newest, this.#leaseAfter(write));
    return newest.version;
  }

  /** Deletes a key at `revision`. Returns false if the key doesn't exist. */
  delete(key: Key, revision: number, options?: DeleteOptions): boolean {
    const newest = this.#mvcc.find(key);
    if (newest !== undefined) this.deleteFound(newest, revision, options);
    return newest !== undefined;
  }

  /**
   * Deletes all keys of a range at `revision`, in steps, except for the keys that belong to another
   * shard. Returns the number of deleted keys.
   */
  *deleteRange(range: Range, revision: number): Steps<number> {
    if (this.hasUpkeep) yield* this.finishUpkeep();
    const isOwned = this.#ownership.currentFilter;
    let deleted = 0;
    for (const newest of this.#mvcc.existing(range)) {
      if (this.stepBudget.meter(WORK.row)) yield;
      if (isOwned !== null && !isOwned(newest.key)) continue;
      deleted++;
      this.deleteFound(newest, revision);
      if (this.hasUpkeep) yield* this.finishUpkeep();
    }
    return deleted;
  }

  /**
   * Deletes a key that exists. The caller has its newest version already, which saves a search in
   * the key index.
   */
  deleteFound(
    newest: KeyVersion,
    revision: number,
    options: DeleteOptions = {},
  ): void {
    this.#indexes.remove(newest, revision, options);
    this.#recordEvent(this.#mvcc.change({
      type: "delete",
      key: newest.key,
      newest,
      value: NO_BYTES,
      lease: 0n,
      revision,
      isExpired: options.isExpired ?? false,
    }));
  }

  /** Like {@linkcode deleteFound}, for a key whose TTL or lease has ended. */
  deleteEnded(
    newest: KeyVersion,
    revision: number,
    options: DeleteOptions,
  ): void {
    this.deleteFound(newest, revision, options);
    if (newest.key.startsWith(QUEUE_KEYS)) this.#endedBookkeeping.push(newest);
  }

  /**
   * The index entries for a write of Deno KV or of a queue: none, because these values are never
   * JSON objects. The write may still replace a record that has entries.
   */
  #withoutEntries({ key, value }: KeyWrite): RecordEntries | null {
    const indexes = this.#indexes.covering(key);
    if (indexes === null) return null;
    assert(
      !mayBeRecord(value),
      "An indexed record was written without a check of its indexes",
    );
    return { key, indexes, tuples: [] };
  }

  /** The lease or the deadline that a key has after a write. */
  #leaseAfter({ lease, ttlMs }: KeyWrite): LeaseOrDeadline {
    return ttlMs === undefined
      ? lease
      : leaseOfDeadline(this.wallTimeMs + ttlMs);
  }

  /**
   * Adds a change to the digest and to the events of the log entry. Every change must go through
   * this method, or watchers would miss it, and replicas couldn't detect that they differ.
   */
  #recordEvent(event: WatchEvent): void {
    const digest = this.#digest;
    digest.number(event.modRevision);
    digest.text(event.key);
    digest.number(event.version);
    if (event.lease !== 0n) digest.bigint(event.lease);
    digest.bytes(event.value);
    this.#events.push(event);
    this.stepBudget.spend(
      (event.key.length + event.value.length) * WORK.writtenByte,
    );
  }
}
