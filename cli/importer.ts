/**
 * Reads the records of `dkv import`, writes them to the cluster, and saves the progress.
 *
 * ```text
 *   lines ─▶ batch ─▶ transaction ┐
 *                     transaction ├─▶ at most 32 in flight ─▶ done up to line N ─▶ FILE.progress
 *                     transaction ┘
 * ```
 *
 * Each batch is imported in one transaction, completely or not at all. Only a sharded database has no
 * transactions for all keys, so each record is written on its own. The input is validated completely
 * before anything is written.
 *
 * @module
 */

import { readPieces, writeAll } from "../base/files.ts";
import { toLatin1 } from "../base/latin1.ts";
import { KIB, LIMITS } from "../base/limits.ts";
import { allWrites } from "../base/outcome.ts";
import type { Client, PutOperation } from "../client/client.ts";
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

/** Total size of the keys and values in one transaction; a larger record gets its own transaction. */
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
  /** Where the lines went. */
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
  /** What the first reading of a pipe has delivered. */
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

  /** @throws {CommandError} if the interrupted import went elsewhere: the rest could overwrite other data. */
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
    try {
      await this.each(signal, () => {
        progress.update(++records, this.fraction);
      });
    } finally {
      progress.end();
    }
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
            return line > this.#skipped ? this.#parse(text) : null;
          });
          // `await` only when needed: for most records, `take` doesn't return a promise.
          const taken = record && take(record, line);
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

  /** Reads a pipe. The copy has no name, so it disappears with the process, however that ends. */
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

  /** Null for a line that is empty, or has the revision. */
  #parse(text: string): KeyValueRecord | null {
    const record = parseRecord(text);
    if (record === null || !("revision" in record)) return record;
    this.revision = record.revision;
    return null;
  }

  /** Records that all lines up to this line are imported, and saves the progress from time to time. */
  async done(line: number): Promise<void> {
    this.doneLine = line;
    if (performance.now() - this.#savedMs >= SAVE_MS) await this.save();
  }

  async save(): Promise<void> {
    if (this.#file === null || !this.#savesProgress || this.doneLine === 0) {
      return;
    }
    this.#savedMs = performance.now();
    const progress: Progress = {
      line: this.doneLine,
      ...this.#file,
      target: this.#target,
    };
    const path = `${this.#path}.progress`;
    try {
      await Deno.writeTextFile(`${path}.partial`, JSON.stringify(progress));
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
    // A short import doesn't save its progress.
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

/** A transaction in flight. */
interface Batch {
  /** Number of its last line. */
  readonly line: number;
  readonly keys: readonly string[];
  /** Resolves with the error; null if the transaction succeeded. */
  readonly settled: Promise<{ error: unknown } | null>;
}

/** Groups records into transactions and keeps a limited number of them in flight. */
export class BatchWriter implements AsyncDisposable {
  /** Records added so far. */
  records = 0;
  readonly #client: Client;
  readonly #source: Source;
  readonly #isSharded: boolean;
  /** The cluster's Unix time when the monotonic clock was 0. The clock of this machine may be wrong. */
  readonly #originMs: number;
  /** In line order. */
  readonly #inFlight: Batch[] = [];
  /**
   * Keys in flight. Transactions can be applied in any order, so no two of them may contain the
   * same key: the last line has to win.
   */
  readonly #busy = new Set<string>();
  #puts: PutOperation[] = [];
  #keys = new Set<string>();
  #bytes = 0;
  #line = 0;

  constructor(
    client: Client,
    { source, status }: { source: Source; status: NodeStatus },
  ) {
    this.#client = client;
    this.#source = source;
    this.#isSharded = status.shards > 0;
    this.#originMs = status.timeMs - performance.now();
  }

  /** Adds a record unless it has expired. Returns a promise only if it has to wait for transactions in flight. */
  add(record: KeyValueRecord, line: number): Promise<void> | void {
    const { key, value, expiresAtMs = Infinity } = record;
    const ttlMs = Math.ceil(expiresAtMs - this.#originMs - performance.now());
    if (ttlMs <= 0) return;
    const expiry = ttlMs < Infinity && { ttlMs };
    const name = toLatin1(key);
    const bytes = key.length + value.length;
    const isFull = this.#puts.length >= LIMITS.transactionOperationsMax ||
      this.#bytes + bytes > BATCH_BYTES && this.#puts.length > 0 ||
      this.#keys.has(name);
    if (isFull || this.#busy.has(name)) {
      return this.#makeRoom(name).then(() => this.add(record, line));
    }
    this.#puts.push({ type: "put", key, value, ...expiry });
    this.#keys.add(name);
    this.#bytes += bytes;
    this.#line = line;
    this.records++;
  }

  /** Sends the last transaction and waits for all of them. */
  async finish(): Promise<void> {
    this.#send();
    while (this.#inFlight.length > 0) await this.#settleFirst();
    await this.#source.save();
  }

  /** After a failure: waits for the transactions in flight and saves the progress. */
  async [Symbol.asyncDispose](): Promise<void> {
    for (const { line, settled } of this.#inFlight) {
      // When resumed, the import repeats everything from the first failed transaction on.
      if (await settled !== null) break;
      this.#source.doneLine = line;
    }
    await this.#source.save();
  }

  async #makeRoom(name: string): Promise<void> {
    this.#send();
    while (this.#inFlight.length >= IN_FLIGHT_MAX || this.#busy.has(name)) {
      await this.#settleFirst();
    }
  }

  #send(): void {
    if (this.#puts.length === 0) return;
    const keys = [...this.#keys];
    for (const key of keys) this.#busy.add(key);
    const writes = this.#isSharded
      ? allWrites(
        this.#puts.map(({ key, value, ttlMs }) =>
          this.#client.put(key, value, ttlMs ? { ttlMs } : {})
        ),
      )
      : this.#client.transact({ then: this.#puts });
    const settled = writes.then(() => null, (error: unknown) => ({ error }));
    this.#inFlight.push({ line: this.#line, keys, settled });
    this.#puts = [];
    this.#keys = new Set();
    this.#bytes = 0;
  }

  /** Waits for the oldest transaction. */
  async #settleFirst(): Promise<void> {
    const [batch] = this.#inFlight;
    if (batch === undefined) return;
    const failure = await batch.settled;
    if (failure !== null) throw failure.error;
    this.#inFlight.shift();
    for (const key of batch.keys) this.#busy.delete(key);
    await this.#source.done(batch.line);
  }
}
