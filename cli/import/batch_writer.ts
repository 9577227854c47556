/**
 * Writes the records of an import to the cluster.
 *
 * ```text
 *   lines ─▶ batch ─▶ transaction ┐
 *                     transaction ├─▶ at most 32 in flight ─▶ done up to line N ─▶ FILE.progress
 *                     transaction ┘
 * ```
 *
 * Each batch is imported in one transaction, completely or not at all. A sharded database is an
 * exception: a transaction can't span shard keys, so each record is written on its own. A batch
 * that an index refuses is the other exception (`base/refused_writes.ts`). Its refused records are
 * _postponed_: they are tried again after the last line, which may have freed their unique values.
 *
 * @module
 */

import { fromLatin1, type Key, toLatin1 } from "../../base/encoding/latin1.ts";
import { counted } from "../../base/encoding/text.ts";
import { KIB, LIMITS, MIB } from "../../base/limits.ts";
import { allWrites } from "../../base/outcome.ts";
import { writeAccepted, writeRefused } from "../../base/refused_writes.ts";
import type { Client } from "../../client/client.ts";
import { LowLevel } from "../../client/low_level.ts";
import {
  leaseOfDeadline,
  type LeaseOrDeadline,
} from "../../proto/formats/deadline.ts";
import { parseEntryKey } from "../../proto/formats/denokv_keys.ts";
import type { NodeStatus } from "../../proto/formats/node_status.ts";
import { CommandError } from "../exit.ts";
import type { RefusedKey } from "../refused_keys.ts";
import type { ImportedRecord } from "./format.ts";
import { pacer, type TotalQuota } from "./quota.ts";
import type { ImportSource } from "./source.ts";

/**
 * Total size of the keys and values in one transaction; a larger record gets its own transaction.
 */
const BATCH_BYTES = 256 * KIB;
/** Transactions in flight. */
const IN_FLIGHT_MAX = 32;
/** The total size of the records that indexes have refused, and that wait for the end. */
const POSTPONED_BYTES_MAX = 256 * MIB;

/** The put of a record, with the number of the record's line. */
interface Put {
  readonly type: "put";
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly lease: LeaseOrDeadline;
  readonly line: number;
}

interface BatchWriterOptions {
  readonly source: ImportSource;
  readonly status: NodeStatus;
  readonly quota: TotalQuota;
}

/** Groups records into transactions and keeps a limited number of them in flight. */
export class BatchWriter implements AsyncDisposable {
  /** Records added so far. */
  records = 0;
  readonly #client: Client;
  readonly #source: ImportSource;
  /** Resolves when the database's quota of requests allows the next transaction. */
  readonly #nextTurn: () => Promise<void>;
  readonly #isSharded: boolean;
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
  /**
   * A promise for each transaction in flight, in the order of the lines. It resolves when its
   * transaction and all earlier transactions have succeeded.
   */
  readonly #inFlight: Promise<void>[] = [];
  #last = Promise.resolve();
  /**
   * The keys of the current batch and of the transactions in flight. A key that occurs again waits
   * until it has left this set: transactions can be applied in any order, and the last line must
   * win.
   */
  readonly #busy = new Set<string>();
  /** The records that indexes have refused so far, by key, in the order of their lines. */
  readonly #postponed = new Map<Key, Put>();
  #postponedBytes = 0;
  /** The current batch, by key. */
  #puts = new Map<Key, Put>();
  #bytes = 0;

  constructor(
    client: Client,
    { source, status, quota }: BatchWriterOptions,
  ) {
    this.#client = client;
    this.#source = source;
    this.#nextTurn = pacer(quota);
    this.#isSharded = status.shards > 0;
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
    const bytes = key.length + value.length;
    // Every cluster accepts this many operations in a transaction, whatever its settings.
    const isFull = this.#puts.size >= LIMITS.transactionOperationsSettingMin ||
      (this.#bytes + bytes > BATCH_BYTES && this.#puts.size > 0);
    if (isFull || this.#busy.has(name)) {
      return this.#makeRoom(name).then(() => this.add(record));
    }
    this.#puts.set(name, { type: "put", key, value, lease, line });
    this.#busy.add(name);
    this.#bytes += bytes;
    this.records++;
    const owner = parseEntryKey(name)?.database ?? this.#database;
    if (owner !== this.#database) this.#foreignEntries++;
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
    this.#send();
    await this.#last;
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
    await this.#last.catch(() => {});
    await this.#source.save();
  }

  async #makeRoom(name: string): Promise<void> {
    this.#send();
    while (this.#inFlight.length >= IN_FLIGHT_MAX || this.#busy.has(name)) {
      await this.#inFlight.shift();
    }
  }

  #send(): void {
    const [puts, line] = [this.#puts, this.#source.takenLine];
    if (puts.size === 0) return;
    this.#puts = new Map();
    this.#bytes = 0;
    const keys = [...puts.keys()];
    const write = (keys: readonly Key[]) =>
      this.#write(keys.map((key) => puts.get(key)!));
    const batches = this.#isSharded ? keys.map((key) => [key]) : [keys];
    const writes = allWrites(
      batches.map((batch) => writeAccepted(batch, write)),
    );
    this.#last = this.#last.then(async () => {
      const refused = (await writes).flat();
      for (const key of keys) {
        this.#busy.delete(key);
        // The last line of a key wins, also against an earlier line that was postponed.
        this.#forgetPostponed(key);
      }
      for (const key of refused) this.#postpone(key, puts.get(key)!);
      // A resumed import must read the postponed records again.
      const [first] = this.#postponed.values();
      await this.#source.done(first === undefined ? line : first.line - 1);
    });
    this.#inFlight.push(this.#last);
    // Mark both promises as handled. A failure is reported later, when its promise is awaited in
    // the order of the lines.
    void Promise.allSettled([writes, this.#last]);
  }

  /**
   * Writes records in one transaction. In a sharded database, they must have one shard key.
   * Postponed records that swap their unique values are written together, and always have the same
   * shard key, because values are unique only within one shard key.
   */
  async #write(puts: readonly Put[]): Promise<void> {
    await this.#nextTurn();
    const { key, value, lease } = puts[0]!;
    if (puts.length === 1) await this.#client.put(key, value, { lease });
    else {
      await new LowLevel(this.#client).transact({
        then: puts.map(({ line: _, ...put }) => put),
      });
    }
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
