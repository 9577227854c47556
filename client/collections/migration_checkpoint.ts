/**
 * The stored progress of a named migration. Each write of the migration also moves the checkpoint,
 * on the condition that no other call has moved it. So no record is migrated twice, whatever
 * crashes or runs at the same time, and nobody has to hold a lock.
 *
 * The checkpoint is a bookkeeping key (`proto/formats/bookkeeping.ts`), which lists, watches and
 * indexes don't see. Its path begins with the prefix of the collection, so it has the permissions
 * and the shard of the records. A migration of all tenants has a checkpoint in each shard.
 *
 * @module
 */

import { MIGRATIONS } from "../../proto/formats/bookkeeping.ts";
import type { CallOptions } from "../arguments.ts";
import { type Key, keyOf, nameOf } from "../keys.ts";
import type { Transaction, TransactResult } from "../operation.ts";
import type { Deadline } from "../transport/deadline.ts";

/** The progress of a migration. A checkpoint stores it as JSON. */
interface Progress {
  /** The last finished key, in Base64URL. Undefined at the start, and null at the end. */
  readonly cursor?: string | null;
  /**
   * How many records failed, by the number of the shard that counted them.
   * Both halves of a split inherit the counts, so a single number would be added up twice.
   */
  readonly failed?: Readonly<Record<number, number>>;
}

/** Where a checkpoint is kept. @internal */
export interface CheckpointPlace {
  /** Runs a transaction with whole keys. */
  transact(
    transaction: Transaction,
    limits: CallOptions,
  ): Promise<TransactResult>;
  /** The number of the shard, if each shard has a checkpoint. Default: 0. */
  readonly shard?: number;
}

/** The path of the checkpoint for a collection's whole prefix, as latin1. @internal */
export function checkpointPath(prefix: Key, name: string): string {
  // JSON has no zero byte, so no other prefix and name have the same path.
  return `${nameOf(prefix)}\0${nameOf(JSON.stringify(name))}`;
}

/** @internal */
export class Checkpoint {
  readonly #place: CheckpointPlace;
  readonly #key: Key;
  #progress: Progress = {};
  #modRevision = 0;

  constructor(place: CheckpointPlace, path: string) {
    this.#place = place;
    this.#key = keyOf(MIGRATIONS + path);
  }

  /** The cursor that was last read or committed. */
  get cursor(): Progress["cursor"] {
    return this.#progress.cursor;
  }

  /** The counts of failed records that were last read or committed. */
  get failedByShard(): Readonly<Record<number, number>> {
    return this.#progress.failed ?? {};
  }

  /** Reads the stored progress. Returns true if another call has changed it. */
  async refresh({ timeoutMs, signal }: CallOptions): Promise<boolean> {
    const then = [{ type: "get", key: this.#key }] as const;
    const { results: [read] } = await this.#place.transact({ then }, {
      timeoutMs,
      signal,
    });
    const entry = read?.type === "get" ? read.entry : null;
    const before = this.#modRevision;
    this.#modRevision = entry?.modRevision ?? 0;
    this.#progress = entry?.json<Progress>() ?? {};
    return this.#modRevision !== before;
  }

  /**
   * Runs a transaction with whole keys. If it succeeds, stores `cursor`, and counts `failed` more
   * records. Returns null, and changes nothing, if another call has moved the checkpoint.
   */
  async commit(
    write: Required<Transaction>,
    { cursor, failed, deadline }: {
      cursor: string | null;
      failed: number;
      deadline: Deadline;
    },
  ): Promise<TransactResult | null> {
    const key = this.#key;
    const { shard = 0 } = this.#place;
    const counts = this.failedByShard;
    const progress = {
      cursor,
      failed: { ...counts, [shard]: (counts[shard] ?? 0) + failed },
    };
    const result = await this.#place.transact({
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
      this.#modRevision = result.storeRevision;
    }
    return result;
  }
}
