/**
 * Writes the records of an import in the batches of `putMany` (`client/keys/put_batches.ts`), and
 * notes the progress in the lines of the file.
 *
 * A record that an index refuses is _postponed_: it is tried again after the last line, which may
 * have freed its unique value (`base/refused_writes.ts`).
 *
 * @module
 */

import { fromLatin1, type Key, toLatin1 } from "../../base/encoding/latin1.ts";
import { counted } from "../../base/encoding/text.ts";
import { MIB } from "../../base/limits.ts";
import { writeRefused } from "../../base/refused_writes.ts";
import type { Client } from "../../client/client.ts";
import { batchesOf, writeBatch } from "../../client/admin/import_batches.ts";
import type { BatchedPut, PutBatches } from "../../client/keys/put_batches.ts";
import { leaseOfDeadline } from "../../proto/formats/deadline.ts";
import { parseEntryKey } from "../../proto/formats/denokv_keys.ts";
import type { NodeStatus } from "../../proto/formats/node_status.ts";
import { CommandError } from "../exit.ts";
import type { RefusedKey } from "../refused_keys.ts";
import type { ImportedRecord } from "./format.ts";
import { pacer, type TotalQuota } from "./quota.ts";
import type { ImportSource } from "./source.ts";

/** The total size of the records that indexes have refused, and that wait for the end. */
const POSTPONED_BYTES_MAX = 256 * MIB;

/** The put of a record, with the number of the record's line. */
interface Put extends BatchedPut {
  readonly line: number;
  /** The last line whose records are all among this put and the earlier puts. */
  doneLine: number;
}

interface RecordWriterOptions {
  readonly source: ImportSource;
  readonly status: NodeStatus;
  readonly quota: TotalQuota;
}

export class RecordWriter implements AsyncDisposable {
  /** Records added so far. */
  records = 0;
  readonly #client: Client;
  readonly #source: ImportSource;
  /** Resolves when the database's quota of requests allows the next transaction. */
  readonly #nextTurn: () => Promise<void>;
  readonly #batches: PutBatches<Put>;
  readonly #database: string;
  /** The records that were skipped because their expiry time has passed. */
  #expired = 0;
  /** The imported entries of Deno KV whose keys name another database than `#database`. */
  #foreignEntries = 0;
  /**
   * The cluster's Unix time minus this process's monotonic time. Adding `performance.now()` gives
   * the time of the cluster, by which keys expire. The clock of this machine may be wrong.
   */
  readonly #originMs: number;
  /** The records that indexes have refused so far, by key, in the order of their lines. */
  readonly #postponed = new Map<Key, Put>();
  #postponedBytes = 0;
  #last: Put | undefined;

  constructor(
    client: Client,
    { source, status, quota }: RecordWriterOptions,
  ) {
    this.#client = client;
    this.#source = source;
    this.#nextTurn = pacer(quota);
    this.#batches = batchesOf<Put>(client, {
      write: (puts) => this.#write(puts),
      settle: (puts) => this.#settle(puts),
    });
    this.#database = status.database || "default";
    this.#originMs = status.timeMs - performance.now();
  }

  /**
   * Adds a record unless it has expired. Returns a promise only if it has to wait for transactions
   * in flight.
   */
  add(record: ImportedRecord): Promise<void> | void {
    const { key, value, expiresAtMs = Infinity, line } = record;
    if (expiresAtMs <= this.#originMs + performance.now()) {
      this.#expired++;
      return;
    }
    // The key gets the exact deadline, not a TTL that starts whenever the put arrives. Otherwise,
    // keys that expired together before the export would expire at different times.
    const lease = expiresAtMs < Infinity ? leaseOfDeadline(expiresAtMs) : 0n;
    const name = toLatin1(key);
    this.#closeLast();
    this.#last = { name, value, expiry: { lease }, line, doneLine: line - 1 };
    this.records++;
    const owner = parseEntryKey(name)?.database ?? this.#database;
    if (owner !== this.#database) this.#foreignEntries++;
    return this.#batches.add(this.#last);
  }

  /** Describes the records that programs won't find after the import, for people. */
  warnings(): string[] {
    const warnings: string[] = [];
    if (this.#expired > 0) {
      warnings.push(`skipped ${counted(this.#expired, "expired record")}`);
    }
    if (this.#foreignEntries > 0) {
      const keys = counted(this.#foreignEntries, "key");
      warnings.push(
        `Deno KV won't find ${keys} of other databases in ${this.#database}. ` +
          "To rename a database of Deno KV, use dkv restore --as",
      );
    }
    return warnings;
  }

  /** Sends the last transaction and waits for all of them. */
  async finish(): Promise<void> {
    this.#closeLast();
    await this.#batches.finish();
    await this.#source.save();
  }

  /**
   * Writes the records that indexes have refused, because later lines may have freed their unique
   * values. Call it after the last line and {@linkcode finish}. Returns the records that stay out.
   */
  async writePostponed(): Promise<RefusedKey[]> {
    const putOf = (key: Key) => this.#postponed.get(key)!;
    const left = await writeRefused(
      this.#postponed.keys(),
      (keys) => this.#write(keys.map(putOf)),
    );
    this.records -= left.size;
    return Array.from(left, ([key, error]) => ({
      key: fromLatin1(key),
      line: putOf(key).line,
      error,
    })).sort((a, b) => a.line - b.line);
  }

  /** After a failure: waits for the transactions in flight and saves the progress. */
  async [Symbol.asyncDispose](): Promise<void> {
    // When resumed, the import repeats everything from the first failed transaction on.
    await this.#batches.drain();
    await this.#source.save();
  }

  /** Only the next record, or the end of the file, shows that a line has no further records. */
  #closeLast(): void {
    if (this.#last) this.#last.doneLine = this.#source.takenLine;
  }

  async #settle(puts: readonly Put[]): Promise<void> {
    for (const put of puts) {
      // The last line of a key wins, also against an earlier line that was postponed.
      this.#forgetPostponed(put.name);
      if (!put.isStored) this.#postpone(put.name, put);
    }
    // A resumed import must read the postponed records again.
    const [first] = this.#postponed.values();
    await this.#source.done(first ? first.line - 1 : puts.at(-1)!.doneLine);
  }

  /**
   * Writes records in one transaction. In a sharded database, they must have one shard key.
   * Postponed records that swap their unique values are written together, and always have the same
   * shard key, because values are unique only within one shard key.
   */
  async #write(puts: readonly Put[]): Promise<void> {
    await this.#nextTurn();
    await writeBatch(this.#client, puts);
  }

  /** @throws {CommandError} if the postponed records would take too much memory. */
  #postpone(key: Key, put: Put): void {
    this.#postponed.set(key, put);
    this.#postponedBytes += key.length + put.value.length;
    if (this.#postponedBytes <= POSTPONED_BYTES_MAX) return;
    throw new CommandError(
      `Indexes have refused more than ${POSTPONED_BYTES_MAX} bytes of records. ` +
        "Drop the indexes with dkv index drop, and create them again after the import",
    );
  }

  #forgetPostponed(key: Key): void {
    const put = this.#postponed.get(key);
    if (put === undefined) return;
    this.#postponed.delete(key);
    this.#postponedBytes -= key.length + put.value.length;
  }
}
