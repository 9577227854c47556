/**
 * Reads the records of `dkv import`, writes them to the cluster, and saves the progress.
 *
 * ```text
 *   lines ─▶ batch ─▶ transaction ┐
 *                     transaction ├─▶ at most 32 in flight ─▶ done up to line N ─▶ FILE.progress
 *                     transaction ┘
 * ```
 *
 * Each batch is imported in one transaction, completely or not at all. A sharded database is the
 * exception: a transaction can't span shards, so each record is written on its own. The input is
 * validated completely before anything is written.
 *
 * @module
 */

import { readPieces, writeAll } from "../base/files.ts";
import { toLatin1 } from "../base/latin1.ts";
import { KIB, LIMITS } from "../base/limits.ts";
import { allWrites } from "../base/outcome.ts";
import { counted } from "../base/text.ts";
import type { Client, PutOperation } from "../client/client.ts";
import { leaseOfDeadline } from "../proto/formats/deadline.ts";
import { parseEntryKey } from "../proto/formats/denokv_keys.ts";
import { CommandError, UsageError } from "./exit.ts";
import { isPipe, openFile, streamOf } from "./input.ts";
import {
  ExportChecksum,
  type KeyValueRecord,
  parseRecord,
  readLines,
} from "./json_lines.ts";
import type { NodeStatus } from "../proto/formats/node_status.ts";
import { ProgressBar } from "./terminal.ts";
import { defined } from "./flags.ts";

/**
 * Total size of the keys and values in one transaction; a larger record gets its own transaction.
 */
const BATCH_BYTES = 256 * KIB;
/** Transactions in flight. */
const IN_FLIGHT_MAX = 32;
/** How often the progress of an import is saved. */
const SAVE_MS = 1000;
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
export class Source {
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
    const path = `${this.#path}.progress`;
    try {
      await Deno.writeTextFile(`${path}.partial`, JSON.stringify(saved));
      await Deno.rename(`${path}.partial`, path);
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

/** Groups records into transactions and keeps a limited number of them in flight. */
export class BatchWriter implements AsyncDisposable {
  /** Records added so far. */
  records = 0;
  readonly #client: Client;
  readonly #source: Source;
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
  readonly #puts: (PutOperation & { key: Uint8Array })[] = [];
  #bytes = 0;
  #line = 0;

  constructor(
    client: Client,
    { source, status }: { source: Source; status: NodeStatus },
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
    // The key gets the exact deadline, not a TTL that starts whenever the put arrives. Otherwise, a
    // record and the entries of its indexes would expire at different times.
    const lease = expiresAtMs < Infinity ? leaseOfDeadline(expiresAtMs) : 0n;
    const name = toLatin1(key);
    const bytes = key.length + value.length;
    const isFull = this.#puts.length >= LIMITS.transactionOperationsMax ||
      this.#bytes + bytes > BATCH_BYTES && this.#puts.length > 0;
    if (isFull || this.#busy.has(name)) {
      return this.#makeRoom(name).then(() => this.add(record, line));
    }
    this.#puts.push({ type: "put", key, value, lease });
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
    const [puts, line] = [this.#puts.splice(0), this.#line];
    if (puts.length === 0) return;
    this.#bytes = 0;
    const put = ({ key, value, lease }: PutOperation) =>
      this.#client.put(key, value, defined({ lease }));
    const writes = this.#isSharded
      ? allWrites(puts.map(put))
      : this.#client.transact({ then: puts });
    this.#last = this.#last.then(async () => {
      await writes;
      for (const { key } of puts) this.#busy.delete(toLatin1(key));
      await this.#source.done(line);
    });
    this.#inFlight.push(this.#last);
    // Mark both promises as handled. A failure is reported later, when its promise is awaited in
    // the order of the lines.
    void Promise.allSettled([writes, this.#last]);
  }
}
