/**
 * What the database that splits must contain, as if it were one store. The model gets the commands
 * of all shards in the order in which they are committed. It is never told of a split, so a write
 * that a split loses, repeats or applies on the wrong side makes a shard differ from it.
 *
 * @module
 */

import { deadlineOf, isDeadline } from "../../../proto/formats/deadline.ts";
import { isLockKey } from "../../../proto/formats/lock_key.ts";
import type { ShardRange } from "../../../proto/formats/shard_layout.ts";
import { isDeclaration } from "../../../proto/formats/tenant.ts";
import type { Command } from "../../../proto/generated/entry.ts";
import type {
  Compare,
  Operation,
  WriteId,
} from "../../../proto/generated/kvstore.ts";
import type { Store } from "../../../store.ts";
import {
  AWAITS_EXPIRY,
  POSTPONED,
} from "../../../store/budgets/command_budget.ts";
import type {
  DeleteOperation,
  Request,
  TransactRequest,
} from "../../../store/command.ts";
import { isOneKey, type Key } from "../../../store/range.ts";
import type { OperationResult, Result } from "../../../store/result.ts";
import type { LeaseTimes } from "../checks/leases.ts";
import { textOf } from "../checks/states.ts";
import { must } from "../violation.ts";
import {
  DATA,
  DECLARED_QUEUE,
  inheritsIndex,
  isExpiring,
  isGuarded,
  isIn,
  owns,
  recordsOf,
  SHARD_KEYS,
} from "./keys.ts";
import { LockModel } from "./lock_model.ts";
import { QueueModel } from "./queue_model.ts";
import type { Change, ShardHistory } from "./shard_history.ts";

/** The shard that has committed an entry, with its range before that entry. */
export interface ModelledShard {
  readonly range: ShardRange;
  readonly index: number;
  readonly store: Store;
  readonly history: ShardHistory;
}

/** A write of a client. It keeps its sequence number when the client sends it to another shard. */
export interface Write {
  /** A key with the shard key of the write. */
  readonly anchor: Key;
  /** The name of the client that makes the write. */
  readonly author: string;
  /** True if the client has sent the write to a random shard, as a foreign client may. */
  isMisdirected: boolean;
  /** The session in which the write took effect, and its result; null until then. */
  effect: { readonly client: string; readonly result: Result } | null;
}

/** A change of a key that doesn't expire, or of a message. */
export interface StampedChange {
  /** The key, or the queue and the id of the message. */
  readonly name: string;
  /** The value of the key; empty for a message. Null if the key or the message is gone. */
  readonly text: string | null;
  /** The Unix time of the log entry. */
  readonly wallTimeMs: number;
}

export class DatabaseModel {
  /** The revision of the last change of each key, in whichever shard. */
  readonly revisions = new Map<Key, number>();
  /** The prefixes that have an index. */
  readonly indexed = new Set<Key>();
  readonly queues: QueueModel;
  /** In the order of their commits. A restore must bring back the state after any of them. */
  readonly changes: StampedChange[] = [];
  readonly #locks = new LockModel();
  /** The deletes of locks in the current entry. */
  #lockDeletes: readonly Change[] = [];
  /** The keys that don't expire. */
  readonly #values = new Map<
    Key,
    { text: string; version: number; revision: number; createRevision: number }
  >();
  /** The revision of each key's last delete. */
  readonly #deleteRevisions = new Map<Key, number>();
  /** While a revert is applied: it must spare the keys that were deleted after this revision. */
  #revertedRevision = Infinity;
  /** For each client and shard key, the sequence number of the last write that took effect. */
  readonly #lastWrites = new Map<string, number>();
  /** The key that each lease was granted for, until the lease ends. */
  readonly #leases = new Map<bigint, Key>();
  /** By the sequence number, which is unique among all clients of the database. */
  readonly #writes = new Map<number, Write>();
  readonly #leaseTimes: () => LeaseTimes;
  readonly #count: (what: string) => void;

  constructor(leaseTimes: () => LeaseTimes, count: (what: string) => void) {
    this.#leaseTimes = leaseTimes;
    this.#count = count;
    this.queues = new QueueModel(count);
  }

  /** A client begins a write. Returns its sequence number, and the record of its effect. */
  begin(author: string, anchor: Key): { sequence: number; write: Write } {
    const write = { anchor, author, isMisdirected: false, effect: null };
    const sequence = this.#writes.size + 1;
    this.#writes.set(sequence, write);
    return { sequence, write };
  }

  /** A client sends a write in a session for the first time. */
  sent({ client, sequence }: WriteId): void {
    this.#leaseTimes().called(client, sequence);
  }

  /**
   * Ends the leases that a log entry has let expire, which happens before its commands. The shard
   * has applied the whole entry, and `revoked` are the leases that its commands have ended.
   */
  beginEntry(
    shard: ModelledShard,
    { revoked, changes }: {
      revoked: readonly bigint[];
      changes: readonly Change[];
    },
  ): void {
    this.#lockDeletes = changes.filter(({ type, key }) =>
      type === "delete" && isLockKey(key)
    );
    for (const [lease, key] of this.#leases) {
      if (
        !owns(shard.range, key) ||
        shard.store.timers.leaseInfo(lease)?.remainingMs
      ) continue;
      if (revoked.includes(lease)) continue;
      this.#leases.delete(lease);
      this.#leaseTimes().expired({ lease, revisionBefore: 0 });
      this.#count("leases expired");
    }
  }

  /** Checks the result that a shard has for a committed command, and applies the command. */
  apply(shard: ModelledShard, command: Command, result: Result): void {
    const { writeId, request } = command;
    if (writeId === null) return; // The node's own command.
    const write = this.#writes.get(writeId.sequence)!;
    const where = `${request.type} ${writeId.sequence} at index ${shard.index}`;
    if (result.type === "error") {
      must(
        result.code !== "WRONG_SHARD" ||
          write.effect?.client !== writeId.client,
        "a refused write has had no effect",
        () => `${where} is refused, but was applied before`,
      );
      if (result.code === "WRONG_SHARD") this.#count("writes refused");
      if (result === POSTPONED) this.#count("writes postponed");
      if (result === AWAITS_EXPIRY) this.#count("writes held");
      return;
    }
    if (write.effect !== null) {
      // A retry. If the shard has applied it again, `endEntry` finds the difference.
      return must(
        write.effect.client === writeId.client,
        "writes are applied once",
        () => `${where} was applied in the session ${write.effect?.client}`,
      );
    }
    write.effect = { client: writeId.client, result };
    const isForAnyShard = request.type === "compact" ||
      request.type === "revert" ||
      (request.type === "listen" && request.request.queue === DECLARED_QUEUE) ||
      (request.type === "createIndexes" &&
        isDeclaration(request.indexes[0]!.prefix)) ||
      (request.type === "delete" && !isOneKey(request.range!));
    must(
      isForAnyShard || owns(shard.range, write.anchor),
      "each position has one owner",
      () => `${where} is applied by a shard that doesn't own ${write.anchor}`,
    );
    this.#checkOrder(write, writeId.sequence);
    const { index } = shard;
    const flags = { isChange: true, isRevision: false };
    this.#leaseTimes().applied({ index, command, result, ...flags });
    this.#run(shard, request, result);
  }

  /**
   * A write that its client has given up must take effect before the client's later writes with the
   * same shard key, or never, although a split gives the later writes another session.
   */
  #checkOrder(
    { author, anchor, isMisdirected }: Write,
    sequence: number,
  ): void {
    if (isMisdirected) return;
    const name = `${author} ${anchor}`;
    const last = this.#lastWrites.get(name) ?? 0;
    must(
      sequence > last,
      "writes take effect in the order of their calls",
      () => `the write ${sequence} of ${name} is applied after ${last}`,
    );
    this.#lastWrites.set(name, sequence);
  }

  #run(
    shard: ModelledShard,
    request: Request | Operation,
    result: Result | OperationResult,
  ): void {
    const revision = "revision" in result ? result.revision : 0;
    this.#releaseLocks(revision);
    switch (request.type) {
      case "range":
        return must(
          result.type === "range" &&
            result.entries.every(({ lease }) =>
              deadlineOf(lease) > shard.store.wallTimeMs
            ),
          "no command sees an expired key",
          () => `at index ${shard.index}`,
        );
      case "keepAlive":
        return this.#checkAlive(request.lease);
      case "revert":
        this.#count("reverts");
        this.#revertedRevision = request.toRevision!;
        this.#transact(shard, request.transaction, result);
        this.#revertedRevision = Infinity;
        return;
      case "transact":
        return this.#transact(shard, request, result);
      case "put": {
        const { key, lease } = request;
        const text = textOf(request.value);
        if (lease !== 0n) this.#checkAlive(lease);
        if (isExpiring(key)) return;
        if (isLockKey(key)) {
          return this.#locks.enter(key, { lease, token: revision });
        }
        if (isGuarded(key)) {
          this.#count("writes under locks");
          this.#locks.written(key, Number(text));
        }
        return this.#set(shard, { key, text, revision });
      }
      case "modify": {
        const { key } = request;
        const count = Number(this.#values.get(key)?.text ?? 0) + 1;
        return this.#set(shard, { key, text: String(count), revision });
      }
      case "delete":
        return this.#delete(shard, request, result);
      case "grant":
        return void this.#leases.set(request.lease, request.key!);
      case "revoke":
        return void this.#leases.delete(request.lease);
      case "createIndexes":
        return this.#createIndex(shard, request.indexes[0]!.prefix);
      case "schedule":
        return this.queues.schedule(request.message.queue);
      case "listen":
        return this.queues.listen(request.request, shard);
      case "enqueue":
        this.#stamp(shard, request.queue + request.id, "");
        return this.queues.enqueue(request.queue, request.id);
      case "finish":
        this.#stamp(shard, request.queue + request.id, null);
        return this.queues.finish(request.id);
    }
  }

  #checkAlive(lease: bigint): void {
    must(
      this.#leases.has(lease),
      "an ended lease takes no renewal and no key",
      () => `${lease}`,
    );
  }

  /** A declaration serves the tenants that its shard owns, wherever later splits take them. */
  #createIndex({ range }: ModelledShard, prefix: Key): void {
    if (!isDeclaration(prefix)) return void this.indexed.add(prefix);
    this.#count("indexes declared");
    for (const shardKey of SHARD_KEYS.filter(inheritsIndex)) {
      if (owns(range, shardKey)) this.indexed.add(recordsOf(shardKey));
    }
  }

  #transact(
    shard: ModelledShard,
    { compares, then }: Pick<TransactRequest, "compares" | "then">,
    result: Result | OperationResult,
  ): void {
    if (result.type !== "transact") return;
    const holds = (compare: Compare) =>
      isLockKey(compare.key)
        ? this.#locks.holds(compare)
        : compare.modRevision ===
            (this.#values.get(compare.key)?.revision ?? 0) &&
          (this.#deleteRevisions.get(compare.key) ?? 0) <=
            this.#revertedRevision;
    must(
      result.succeeded === compares.every(holds),
      "conditions mean the same after a split",
      () => `${JSON.stringify(compares)} gives ${result.succeeded}`,
    );
    if (!result.succeeded) return; // No client writes in the other branch.
    for (const [at, operation] of then.entries()) {
      this.#run(shard, operation, result.results[at]!);
    }
  }

  #set(
    shard: ModelledShard,
    { key, text, revision }: { key: Key; text: string; revision: number },
  ): void {
    must(
      owns(shard.range, key),
      "each position has one owner",
      () => `${key} is written at index ${shard.index} of another shard`,
    );
    const { version = 0, createRevision = revision } = this.#values.get(key) ??
      {};
    this.#values.set(key, {
      text,
      version: version + 1,
      revision,
      createRevision,
    });
    this.#stamp(shard, key, text);
  }

  #delete(
    shard: ModelledShard,
    request: DeleteOperation,
    result: Result | OperationResult,
  ): void {
    const batch = result.type === "delete" ? result.batch : undefined;
    const range = { ...request.range!, ...batch?.more && { end: batch.next } };
    const since = request.batch?.sinceRevision || Infinity;
    if (since < Infinity) this.#count("later batches of deletes");
    if (isLockKey(range.start)) return this.#locks.release(range.start);
    const keys = [...this.#values.keys()].filter((key) =>
      isIn(range, key) && owns(shard.range, key) &&
      this.#values.get(key)!.createRevision <= since
    );
    for (const key of keys) {
      this.#values.delete(key);
      if (result.type === "delete") {
        this.#deleteRevisions.set(key, result.revision);
      }
      this.#stamp(shard, key, null);
    }
    must(
      result.type === "delete" && result.deleted === keys.length,
      "a shard deletes only its own keys",
      () => `${JSON.stringify(result)} at ${shard.index}, not [${keys}]`,
    );
  }

  /**
   * An ended lease keeps its lock until its batch comes. Follows these batches up to a revision.
   */
  #releaseLocks(throughRevision: number): void {
    for (const { revision, previous } of this.#lockDeletes) {
      if (revision > throughRevision || this.#leases.has(previous!.lease)) {
        continue;
      }
      this.#locks.endLease(previous!.lease);
    }
  }

  #stamp({ store }: ModelledShard, name: string, text: string | null): void {
    this.changes.push({ name, text, wallTimeMs: store.wallTimeMs });
  }

  /** Checks a shard after an entry. `changes` are the entry's changes of the shard's own keys. */
  endEntry(shard: ModelledShard, changes: readonly Change[]): void {
    if (shard.store.leases.ending) this.#count("leases ending");
    this.#releaseLocks(Infinity);
    this.#locks.compare(shard);
    this.queues.compare(shard);
    for (const change of changes) {
      const { key, revision } = change;
      // Fencing tokens and conditions on revisions rely on this.
      must(
        revision > (this.revisions.get(key) ?? 0),
        "the revisions of a key rise",
        () => `${key} changes at ${revision}, after ${this.revisions.get(key)}`,
      );
      this.revisions.set(key, revision);
      if (isExpiring(key)) this.#checkExpiry(shard, change);
    }
    for (
      const key of new Set([...this.revisions.keys(), ...this.#values.keys()])
    ) {
      if (isIn(DATA, key) && owns(shard.range, key)) this.#compare(shard, key);
    }
  }

  /** No client deletes a key that expires, so only its TTL or the end of its lease may. */
  #checkExpiry(
    { store }: ModelledShard,
    { type, key, previous }: Change,
  ): void {
    if (type === "put") return;
    const { lease } = previous!;
    must(
      isDeadline(lease)
        ? deadlineOf(lease) <= store.expiry.untilMs
        : !this.#leases.has(lease),
      "keys don't expire early",
      () => `${key} with the lease ${lease} is deleted at ${store.wallTimeMs}`,
    );
  }

  #compare({ store, history, index }: ModelledShard, key: Key): void {
    const entry = store.keys.get(key, 0);
    const found = entry && `${textOf(entry.value)} (version ${entry.version})`;
    const value = isExpiring(key) ? history.newest.get(key)?.entry : null;
    const { text, version } = value
      ? { text: textOf(value.value), version: value.version }
      : this.#values.get(key) ?? {};
    const expected = text === undefined ? null : `${text} (version ${version})`;
    must(
      found === expected,
      "splits lose and repeat no write",
      () => `${key} is ${found} at index ${index}, expected ${expected}`,
    );
    must(
      !value || isDeadline(value.lease) || this.#leases.has(value.lease) ||
        (store.expiry.isBehind && store.timers.leaseInfo(value.lease) !== null),
      "keys end with their lease",
      () => `${key} outlives the lease ${value?.lease} at index ${index}`,
    );
  }
}
