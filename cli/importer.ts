/**
 * Reads the records of `dkv import`, writes them to the cluster, and saves the progress.
 *
 * ```text
 *   lines ─▶ batch ─▶ transaction ┐
 *                     transaction ├─▶ at most 32 in flight ─▶ done up to line N ─▶ FILE.progress
 *                     transaction ┘
 * ```
 *
 * Each batch is imported in one transaction, completely or not at all. A sharded database is an
 * exception: a transaction can't span shard keys, so each record is written on its own. A batch
 * that an index refuses is the other exception (`base/refused_writes.ts`). The input is validated
 * completely before anything is written.
 *
 * @module
 */

import { readPieces, replaceFile, writeAll } from "../base/files/files.ts";
import { fromLatin1, type Key, toLatin1 } from "../base/encoding/latin1.ts";
import { KIB, LIMITS, MIB } from "../base/limits.ts";
import { allWrites } from "../base/outcome.ts";
import { writeAccepted, writeRefused } from "../base/refused_writes.ts";
import { counted } from "../base/encoding/text.ts";
import type { KeyValueRecord } from "../client/admin/export_format.ts";
import type { Client } from "../client/client.ts";
import { LowLevel } from "../client/low_level.ts";
import {
  leaseOfDeadline,
  type LeaseOrDeadline,
} from "../proto/formats/deadline.ts";
import { parseEntryKey } from "../proto/formats/denokv_keys.ts";
import { CommandError, UsageError } from "./exit.ts";
import { isPipe, openFile, streamOf } from "./input.ts";
import { ExportChecksum, parseRecord, readLines } from "./json_lines.ts";
import type { NodeStatus } from "../proto/formats/node_status.ts";
import type { RefusedKey } from "./refused_keys.ts";
import { ProgressBar } from "./terminal.ts";

/**
 * Total size of the keys and values in one transaction; a larger record gets its own transaction.
 */
const BATCH_BYTES = 256 * KIB;
/** Transactions in flight. */
const IN_FLIGHT_MAX = 32;
/** How often the progress of an import is saved. */
const SAVE_MS = 1000;
/** The total size of the records that indexes have refused, and that wait for the end. */
const POSTPONED_BYTES_MAX = 256 * MIB;
const READ_BYTES = 256 * KIB;

/** The content of FILE.progress. */
interface Progress extends FileVersion {
  /** All lines up to this line are imported. */
  readonly line: number;
  /** The cluster and database into which the lines were imported. */
  readonly target: string | undefined;
}

/** Size and modification time show whether a file has changed. */
interface FileVersion {
  readonly bytes: number;
  readonly modifiedMs: number;
}

/** The file or stream to import, and the progress made. */
export class ImportSource {
  readonly #path: string;
  readonly #isUnverified: boolean;
  /** Null for a pipe. */
  readonly #file: FileVersion | null;
  /**
   * For a pipe: a temporary copy of its contents. The input is read twice, to validate and to
   * import it, and a pipe can be read only once.
   */
  #copy: Deno.FsFile | null = null;
  /** The number of lines at the beginning that are not imported. */
  readonly #skipped: number;
  /** All lines up to this line are imported; 0 if none are. */
  doneLine = 0;
  /** The revision of the exported cluster; 0 if the lines read so far don't contain it. */
  revision = 0;
  #target: string | undefined;
  #readBytes = 0;
  #savedMs = performance.now();
  /** False once saving the progress has failed, or once the import is complete. */
  #savesProgress = true;

  /** @throws {UsageError | CommandError} if the options don't fit the file. */
  constructor(
    path: string,
    { isResumed, skipped, isUnverified }: {
      isResumed: boolean;
      skipped: number | undefined;
      isUnverified: boolean;
    },
  ) {
    if (skipped !== undefined && isResumed) {
      throw new UsageError("import takes --resume or --skip-lines, not both");
    }
    this.#file = isPipe(path) ? null : versionOf(path);
    if (this.#file === null && isResumed) {
      throw new UsageError(`import ${path} takes --skip-lines N, not --resume`);
    }
    this.#path = path;
    this.#isUnverified = isUnverified;
    this.#skipped = skipped ?? 0;
    if (!isResumed) return;
    const { line, target, bytes, modifiedMs } = readProgress(path);
    if (bytes !== this.#file?.bytes || modifiedMs !== this.#file.modifiedMs) {
      throw new CommandError(
        `${path} has changed since its import was interrupted at line ${line}`,
      );
    }
    this.#skipped = this.doneLine = line;
    this.#target = target;
  }

  /**
   * Notes where the records go.
   *
   * @throws {CommandError} if an import is resumed with another target, where the rest of the file
   *   could overwrite unrelated data.
   */
  setTarget(target: string): void {
    if ((this.#target ??= target) === target) return;
    throw new CommandError(
      `The start of ${this.#path} was imported into ${this.#target}, not into ${target}. ` +
        "Resume with the options of the first command",
    );
  }

  /** The fraction of the file that was read, from 0 to 1; null for a pipe. */
  get fraction(): number | null {
    return this.#file === null ? null : this.#readBytes / this.#file.bytes;
  }

  /** Validates all lines. */
  async check(signal: AbortSignal): Promise<void> {
    const progress = new ProgressBar("checking ");
    let records = 0;
    const take = () => progress.update(++records, this.fraction);
    await this.each(signal, take).finally(() => progress.end());
  }

  /**
   * Calls `take` with every record and its line number, until the signal is aborted.
   *
   * @throws {CommandError} with the path and number of an invalid line.
   */
  async each(
    signal: AbortSignal,
    take: (record: KeyValueRecord, line: number) => Promise<void> | void,
  ): Promise<void> {
    const bytes = this.#file === null
      ? this.#copy?.readable ?? this.#readAndCopy()
      : readPieces(this.#path, READ_BYTES);
    this.#readBytes = 0;
    const checksum = this.#isUnverified ? null : new ExportChecksum();
    let line = 0;
    try {
      for await (const { lines, endBytes } of readLines(bytes)) {
        for (const text of lines) {
          if (signal.aborted) return;
          const record = atLine(++line, () => {
            checksum?.add(text);
            return line > this.#skipped ? parseRecord(text) : null;
          });
          if (record === null) continue;
          if ("revision" in record) this.revision = record.revision;
          // `await` only when needed: for most records, `take` doesn't return a promise.
          const taken = "key" in record && take(record, line);
          if (taken) await taken;
        }
        this.#readBytes = endBytes;
        if (signal.aborted) return;
      }
      atLine(line, () => checksum?.end());
    } catch (error) {
      if (!(error instanceof CommandError)) throw error;
      const where = this.#file === null ? "line " : `${this.#path}:`;
      throw new CommandError(`${where}${error.message}`);
    }
  }

  /**
   * Reads a pipe, and copies it to a temporary file. The file is deleted at once and stays open, so
   * it disappears with the process, however that ends.
   */
  async *#readAndCopy(): AsyncGenerator<Uint8Array> {
    const path = Deno.makeTempFileSync({ prefix: "dkv-import-" });
    using sink = Deno.openSync(path, { write: true });
    this.#copy = Deno.openSync(path);
    Deno.removeSync(path);
    for await (const piece of streamOf(this.#path)) {
      await writeAll(sink, piece);
      yield piece;
    }
  }

  /**
   * Records that all lines up to this line are imported, and saves the progress from time to time.
   */
  async done(line: number): Promise<void> {
    this.doneLine = line;
    if (performance.now() - this.#savedMs >= SAVE_MS) await this.save();
  }

  async save(): Promise<void> {
    if (this.#file === null || !this.#savesProgress || this.doneLine === 0) {
      return;
    }
    this.#savedMs = performance.now();
    const saved = { line: this.doneLine, ...this.#file, target: this.#target };
    const bytes = new TextEncoder().encode(JSON.stringify(saved));
    try {
      await replaceFile(
        `${this.#path}.progress`,
        (file) => writeAll(file, bytes),
      );
    } catch {
      // For example, the directory is read-only. The import itself can continue.
      this.#savesProgress = false;
    }
  }

  /** Tells the user how to continue after an interruption. */
  hint(): string {
    const line = Math.max(this.doneLine, this.#skipped);
    const option =
      this.#file !== null && this.#savesProgress && this.doneLine > 0
        ? "--resume"
        : `--skip-lines ${line}`;
    return `imported up to line ${line}, and later lines may be imported, too; to continue, repeat the command with ${option}`;
  }

  /** Deletes FILE.progress after a complete import. */
  async removeProgress(): Promise<void> {
    if (this.#file === null) return;
    this.#savesProgress = false;
    // The file may not exist, because a short import never saves its progress.
    await Deno.remove(`${this.#path}.progress`).catch(() => {});
  }
}

/** Adds the number of a line to its error. */
function atLine<T>(line: number, run: () => T): T {
  try {
    return run();
  } catch (error) {
    if (!(error instanceof CommandError)) throw error;
    throw new CommandError(`${line}: ${error.message}`);
  }
}

function versionOf(path: string): FileVersion {
  using file = openFile(path);
  const { size: bytes, mtime } = file.statSync();
  return { bytes, modifiedMs: mtime?.getTime() ?? 0 };
}

function readProgress(path: string): Progress {
  const name = `${path}.progress`;
  try {
    const progress = JSON.parse(Deno.readTextFileSync(name));
    const { line, bytes, modifiedMs } = progress as Record<string, unknown>;
    const isWhole = [line, bytes, modifiedMs].every(Number.isFinite);
    if (isWhole) return progress as Progress;
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) {
      throw new CommandError(`Nothing to resume: ${name} does not exist`);
    }
    if (!(error instanceof SyntaxError)) throw error;
  }
  throw new CommandError(`Nothing to resume: ${name} is invalid`);
}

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
}

/** Groups records into transactions and keeps a limited number of them in flight. */
export class BatchWriter implements AsyncDisposable {
  /** Records added so far. */
  records = 0;
  readonly #client: Client;
  readonly #source: ImportSource;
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
  #line = 0;

  constructor(
    client: Client,
    { source, status }: BatchWriterOptions,
  ) {
    this.#client = client;
    this.#source = source;
    this.#isSharded = status.shards > 0;
    this.#database = status.database || "default";
    this.#originMs = status.timeMs - performance.now();
  }

  /**
   * Adds a record unless it has expired. Returns a promise only if it has to wait for transactions
   * in flight.
   */
  add(record: KeyValueRecord, line: number): Promise<void> | void {
    const { key, value, expiresAtMs = Infinity } = record;
    if (expiresAtMs <= this.#originMs + performance.now()) {
      this.#expired++;
      return;
    }
    // The key gets the exact deadline, not a TTL that starts whenever the put arrives. Otherwise,
    // keys that expired together before the export would expire at different times.
    const lease = expiresAtMs < Infinity ? leaseOfDeadline(expiresAtMs) : 0n;
    const name = toLatin1(key);
    const bytes = key.length + value.length;
    const isFull = this.#puts.size >= LIMITS.transactionOperationsSettingMin ||
      (this.#bytes + bytes > BATCH_BYTES && this.#puts.size > 0);
    if (isFull || this.#busy.has(name)) {
      return this.#makeRoom(name).then(() => this.add(record, line));
    }
    this.#puts.set(name, { type: "put", key, value, lease, line });
    this.#busy.add(name);
    this.#bytes += bytes;
    this.#line = line;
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
    const [puts, line] = [this.#puts, this.#line];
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
   * Writes records in one transaction. In a sharded database, they must have one shard key. Records
   * that exchange unique values do, because values are unique only within one shard key.
   */
  async #write(puts: readonly Put[]): Promise<void> {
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
