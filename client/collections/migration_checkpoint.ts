/**
 * The stored progress of a named migration. Each write of the migration also moves the checkpoint,
 * on the condition that no other call has moved it. So no record is migrated twice, whatever
 * crashes or runs at the same time, and nobody has to hold a lock.
 *
 * The checkpoint is a bookkeeping key (`proto/formats/bookkeeping.ts`), which lists, watches and
 * indexes don't see. Its path begins with the prefix of the collection, so it has the permissions
 * and the shard of the records.
 *
 * @module
 */

import { MIGRATIONS } from "../../proto/formats/bookkeeping.ts";
import type { CallOptions } from "../arguments.ts";
import { type Key, keyOf, nameOf } from "../keys.ts";
import type { Transaction, TransactResult } from "../operation.ts";
import type { Requests } from "../requests.ts";
import type { Deadline } from "../transport/deadline.ts";

/** How far a migration has got. A checkpoint stores it as JSON. @internal */
export interface Progress {
  /** The last finished key, in Base64URL. Undefined at the start, and null at the end. */
  readonly cursor: string | null | undefined;
  /** How many of the finished records have failed. */
  readonly failed: number;
}

const START: Progress = { cursor: undefined, failed: 0 };

/** @internal */
export class Checkpoint {
  readonly #root: Requests;
  readonly #key: Key;
  #progress = START;
  #modRevision = 0;

  /**
   * `requests` has the prefix of the collection.
   *
   * @throws {DkvError} CROSS_SHARD if that prefix doesn't determine the shard.
   */
  constructor({ root, prefix, shards }: Requests, name: string) {
    shards.checkShardKeys([prefix.range({ prefix: "" })]);
    this.#root = root;
    // JSON has no zero byte, so no other prefix and name have the same path.
    const path = prefix.add(`\0${JSON.stringify(name)}`);
    this.#key = keyOf(MIGRATIONS + nameOf(path));
  }

  /** The progress that was last read or committed. */
  get progress(): Progress {
    return this.#progress;
  }

  /** Reads the stored progress. Returns true if another call has changed it. */
  async refresh({ timeoutMs, signal }: CallOptions): Promise<boolean> {
    const entry = await this.#root.get(this.#key, { timeoutMs, signal });
    const before = this.#modRevision;
    this.#modRevision = entry?.modRevision ?? 0;
    this.#progress = entry?.json<Progress>() ?? START;
    return this.#modRevision !== before;
  }

  /**
   * Runs a transaction with full keys, and stores `progress` if it succeeds. Returns null, and
   * changes nothing, if another call has moved the checkpoint.
   */
  async commit(
    write: Required<Transaction>,
    { progress, deadline }: { progress: Progress; deadline: Deadline },
  ): Promise<TransactResult | null> {
    const key = this.#key;
    const result = await this.#root.transact({
      compares: [{ key, modRevision: this.#modRevision }, ...write.compares],
      then: [
        { type: "put", key, value: JSON.stringify(progress) },
        ...write.then,
      ],
      else: write.else,
    }, deadline.left());
    if (!result.succeeded && await this.refresh(deadline.left())) return null;
    if (result.succeeded) {
      this.#progress = progress;
      this.#modRevision = result.revision;
    }
    return result;
  }
}
