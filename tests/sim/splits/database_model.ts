/**
 * What the database that splits must contain, as if it were one store. The model gets the commands
 * of all shards in the order in which they are committed. It is never told of a split, so a write
 * that a split loses, repeats or applies on the wrong side makes a shard differ from it.
 *
 * @module
 */

import { deadlineOf, isDeadline } from "../../../proto/formats/deadline.ts";
import type { ShardRange } from "../../../proto/formats/shard_layout.ts";
import type { Command } from "../../../proto/generated/entry.ts";
import type { Operation, WriteId } from "../../../proto/generated/kvstore.ts";
import type { Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { isOneKey, type Key } from "../../../store/range.ts";
import type { OperationResult, Result } from "../../../store/result.ts";
import type { LeaseTimes } from "../checks/leases.ts";
import { textOf } from "../checks/states.ts";
import { must } from "../violation.ts";
import { DATA, isExpiring, isIn, owns } from "./keys.ts";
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
  /** The session in which the write took effect, and its result; null until then. */
  effect: { readonly client: string; readonly result: Result } | null;
}

export class DatabaseModel {
  /** The revision of the last change of each key, in whichever shard. */
  readonly revisions = new Map<Key, number>();
  /** The prefixes that have an index. */
  readonly indexed = new Set<Key>();
  /** The queues that have a schedule. */
  readonly scheduled = new Set<Key>();
  /** The queue of each message that was enqueued and isn't finished, by id. */
  readonly unfinished = new Map<string, Key>();
  readonly #values = new Map<Key, { text: string; version: number }>();
  /** The key that each lease was granted for, until the lease ends. */
  readonly #leases = new Map<bigint, Key>();
  /** By the sequence number, which is unique among all clients of the database. */
  readonly #writes = new Map<number, Write>();
  readonly #leaseTimes: () => LeaseTimes;
  readonly #count: (what: string) => void;

  constructor(leaseTimes: () => LeaseTimes, count: (what: string) => void) {
    this.#leaseTimes = leaseTimes;
    this.#count = count;
  }

  /** A client begins a write. Returns its sequence number, and the record of its effect. */
  begin(anchor: Key): { sequence: number; write: Write } {
    const write = { anchor, effect: null };
    const sequence = this.#writes.size + 1;
    this.#writes.set(sequence, write);
    return { sequence, write };
  }

  /** A client sends a write in a session for the first time. */
  sent({ client, sequence }: WriteId): void {
    this.#leaseTimes().called(client, sequence);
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
      request.type === "delete" && !isOneKey(request.range!);
    must(
      isForAnyShard || owns(shard.range, write.anchor),
      "each position has one owner",
      () => `${where} is applied by a shard that doesn't own ${write.anchor}`,
    );
    const { index } = shard;
    const flags = { isChange: true, isRevision: false };
    this.#leaseTimes().applied({ index, command, result, ...flags });
    this.#run(shard, request, result);
  }

  #run(
    shard: ModelledShard,
    request: Request | Operation,
    result: Result | OperationResult,
  ): void {
    switch (request.type) {
      case "transact":
        if (result.type !== "transact") return;
        for (const [at, operation] of request.then.entries()) {
          this.#run(shard, operation, result.results[at]!);
        }
        return;
      case "put":
        if (isExpiring(request.key)) return;
        return this.#set(request.key, textOf(request.value));
      case "modify": {
        const count = Number(this.#values.get(request.key)?.text ?? 0) + 1;
        return this.#set(request.key, String(count));
      }
      case "delete": {
        const keys = [...this.#values.keys()].filter((key) =>
          isIn(request.range!, key) && owns(shard.range, key)
        );
        for (const key of keys) this.#values.delete(key);
        return must(
          result.type === "delete" && result.deleted === keys.length,
          "a shard deletes only its own keys",
          () => `${JSON.stringify(result)} at ${shard.index}, not [${keys}]`,
        );
      }
      case "grant":
        return void this.#leases.set(request.lease, request.key!);
      case "revoke":
        return void this.#leases.delete(request.lease);
      case "createIndexes":
        return void this.indexed.add(request.indexes[0]!.prefix);
      case "schedule":
        return void this.scheduled.add(request.message.queue);
      case "enqueue":
        return void this.unfinished.set(request.id, request.queue);
      case "finish":
        this.#count("messages finished");
        return must(
          this.unfinished.delete(request.id),
          "each message is finished once",
          () => `${request.id} is finished again at index ${shard.index}`,
        );
    }
  }

  #set(key: Key, text: string): void {
    const version = (this.#values.get(key)?.version ?? 0) + 1;
    this.#values.set(key, { text, version });
  }

  /** Checks a shard after an entry. `changes` are the entry's changes of the shard's own keys. */
  endEntry(shard: ModelledShard, changes: readonly Change[]): void {
    for (const [lease, key] of this.#leases) {
      if (!owns(shard.range, key) || shard.store.leaseInfo(lease)) continue;
      this.#leases.delete(lease);
      this.#leaseTimes().expired({ lease, revisionBefore: 0 });
      this.#count("leases expired");
    }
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
        ? deadlineOf(lease) <= store.wallTimeMs
        : !this.#leases.has(lease),
      "keys don't expire early",
      () => `${key} with the lease ${lease} is deleted at ${store.wallTimeMs}`,
    );
  }

  #compare({ store, history, index }: ModelledShard, key: Key): void {
    const entry = store.get(key, 0);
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
      !value || isDeadline(value.lease) || this.#leases.has(value.lease),
      "keys end with their lease",
      () => `${key} outlives the lease ${value?.lease} at index ${index}`,
    );
  }
}
