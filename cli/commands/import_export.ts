/**
 * The commands `export` and `import`. `json_lines.ts` defines the format.
 *
 * ```text
 *   lines ─▶ batch ─▶ transaction ┐
 *                     transaction ├─▶ at most 32 in flight ─▶ done up to line N ─▶ FILE.progress
 *                     transaction ┘
 * ```
 *
 * Each batch is imported in one transaction, completely or not at all. Only a sharded database has no
 * transactions for all keys, so each record is written on its own. A file is validated completely
 * before anything is written.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import {
  type Arguments,
  CommandError,
  EXIT,
  UsageError,
} from "../arguments.ts";
import type {
  Client,
  Entry,
  ListOptions,
  PutOperation,
} from "../../client/client.ts";
import { hasCode } from "../../base/errors.ts";
import { allWrites } from "../../base/outcome.ts";
import { DEFAULT } from "../../store/catalogue.ts";
import { LIMITS } from "../../base/limits.ts";
import {
  connectClient,
  exitCodeOf,
  type Invocation,
  mapShards,
} from "../invocation.ts";
import { openFile } from "./keys.ts";
import { listedKeys, readOptions } from "../selection.ts";
import {
  formatRecord,
  formatRevision,
  type KeyValueRecord,
  type Lines,
  parseRecord,
  readLines,
} from "../json_lines.ts";
import { note, Output, ProgressBar, StopSignals } from "../terminal.ts";
import { formatCount } from "../../base/text.ts";

const KIB = 1024;
/**
 * Total size of the keys and values in one transaction; a larger record gets its own transaction.
 */
const BATCH_BYTES = 256 * KIB;
/** Calls in flight. */
const IN_FLIGHT_MAX = 32;
/** Long enough to outlast an election. */
const TIMEOUT_MS = 30_000;
/** For calls that an export can do without. */
const BRIEFLY = { timeoutMs: 3000 };
/** How many revisions the exported cluster may have made after the export. */
const LATER_REVISIONS = 1_000_000_000;
/** How often the progress of an import is saved. */
const SAVE_MS = 1000;
const READ_BYTES = 256 * KIB;

// ------------------------------------------------------------------ export

/** `dkv export [PREFIX]`: writes all keys, or some, as they were at one revision. */
export async function exportRecords(invocation: Invocation): Promise<number> {
  const { args, out } = invocation;
  const path = args.text("file");
  const keys = listedKeys(args);
  const isAll = "prefix" in keys && keys.prefix === "";
  await using client = await connectClient(args, { timeoutMs: TIMEOUT_MS });
  const stores = await mapShards(
    { client, args, timeoutMs: TIMEOUT_MS },
    async (one) => {
      const status = await one.status();
      if (args.flag("serializable")) return status;
      // The node may be behind, or have no replica.
      return { ...status, revision: (await one.transact({})).revision };
    },
  );
  const current = Math.max(...stores.map(({ revision }) => revision));
  const count = stores.reduce((sum, { keys }) => sum + keys, 0);
  const total = isAll ? count : null;
  const progress = new ProgressBar("exporting", {
    isShown: path !== undefined || !out.isTerminal,
  });
  let records = 0;
  await writeTo(path, out, async (target) => {
    const options = { ...keys, ...readOptions(args) };
    for await (const record of recordsOf(client, options)) {
      if (records === 0) await target.write(formatRevision(current));
      await target.write(formatRecord(record));
      records++;
      progress.update(records, total === null ? null : records / total);
    }
  });
  note(summary("exported", { records, seconds: progress.end() }));
  if (isAll) await noteOtherDatabases(client);
  return records > 0 ? EXIT.done : EXIT.notFound;
}

/** Lists keys with their expiry times. Only a majority can tell those of leases. */
async function* recordsOf(
  client: Client,
  options: ListOptions,
): AsyncGenerator<KeyValueRecord> {
  let hasMajority = true;
  const recordOf = async (
    { keyBytes: key, value, lease, expiresAtMs }: Entry,
  ) => {
    if (expiresAtMs !== null) return { key, value, expiresAtMs };
    if (lease === 0n || !hasMajority) return { key, value };
    try {
      const leftMs =
        await client.ttl(key, options.serializable ? BRIEFLY : {}) ?? 0;
      return {
        key,
        value,
        ...leftMs < Infinity && { expiresAtMs: Date.now() + leftMs },
      };
    } catch (error) {
      if (!options.serializable) throw error;
      if (hasMajority) {
        note(
          "dkv: without a majority, the expiry times of leases are not exported. dkv backup --data keeps them",
        );
      }
      hasMajority = false;
      return { key, value };
    }
  };
  const entries: Entry[] = [];
  const take = () => Promise.all(entries.splice(0).map(recordOf));
  for await (const entry of client.list(options)) {
    if (!isCandidate(entry) && entries.push(entry) === IN_FLIGHT_MAX) {
      yield* await take();
    }
  }
  yield* await take();
}

async function noteOtherDatabases(client: Client): Promise<void> {
  const own = (await client.status()).database || "default";
  // Listing them needs a majority and the role root.
  const others = await client.databases.list(BRIEFLY).then(
    ({ databases }) =>
      databases.map(({ name }) => name).filter((name) => name !== own).join(
        ", ",
      ),
    () => "any other databases",
  );
  if (others !== "") {
    note(
      `dkv: this export of ${own} leaves out ${others}. dkv backup saves everything`,
    );
  }
}

/**
 * True for the key of a program that holds a lock, leads, or waits for its turn: such a key ends in the
 * id of its own lease. After an import, nobody would delete it, and `etcdctl lock` would wait for that.
 */
function isCandidate({ key, lease }: Entry): boolean {
  if (lease === 0n) return false;
  const id = lease.toString(16);
  return key.endsWith(`/${id}`) || key.endsWith(`/${id.padStart(16, "0")}`);
}

/** Writes to a temporary file and renames it, so that `path` is never a partial export. */
async function writeTo(
  path: string | undefined,
  out: Output,
  write: (target: Output) => Promise<void>,
): Promise<void> {
  if (path === undefined || path === "-") return await write(out);
  const partial = `${path}.partial`;
  using file = await Deno.create(partial);
  const target = new Output({
    write: (bytes) => file.write(bytes),
    isTerminal: () => false,
  });
  try {
    await write(target);
    await target.flush();
    await file.sync();
    await Deno.rename(partial, path);
  } catch (error) {
    await Deno.remove(partial);
    throw error;
  }
}

function summary(
  verb: string,
  { records, seconds }: { records: number; seconds: number },
): string {
  const perSecond = formatCount(records / Math.max(seconds, 0.001));
  const noun = records === 1 ? "record" : "records";
  return `${formatCount(records)} ${noun} ${verb} in ${
    seconds.toFixed(1)
  } s, ${perSecond}/s`;
}

// ------------------------------------------------------------------ import

/** `dkv import FILE`, or `-` for standard input. */
export async function importRecords(invocation: Invocation): Promise<number> {
  const { args, out } = invocation;
  const [path] = args.expect("FILE");
  const source = await Source.open(path, args);
  using stop = new StopSignals();
  let signals = 0;
  stop.onSignal((signal) => {
    // After the first signal, wait for the transactions in flight; exit immediately on the second.
    if (++signals > 1) Deno.exit(exitCodeOf(signal));
  });
  let isFirst = true;
  try {
    await source.check(stop.abortSignal);
    await using client = await connectClient(args, {
      timeoutMs: TIMEOUT_MS,
      stop,
    });
    const { shards, database, cluster } = await client.status();
    source.setTarget(`database ${database || DEFAULT} of cluster ${cluster}`);
    await using writer = new Writer(client, {
      source,
      isSharded: shards > 0,
    });
    const progress = new ProgressBar("importing");
    await source.each(stop.abortSignal, async (record, line) => {
      if (isFirst) await continueAfter(source.revision, { client, args });
      isFirst = false;
      await writer.add(record, line);
      progress.update(writer.records, source.fraction);
    });
    await writer.finish();
    const seconds = progress.end();
    if (stop.received !== null) {
      note(`dkv: interrupted; ${source.hint()}`);
      return exitCodeOf(stop.received);
    }
    await source.removeProgress();
    const { records } = writer;
    const text = summary("imported", { records, seconds });
    await out.line(
      args.flag("json") ? JSON.stringify({ records, seconds }) : text,
    );
    return EXIT.done;
  } catch (error) {
    if (!isFirst) note(`dkv: ${source.hint()}`);
    throw error;
  }
}

/**
 * Makes an empty cluster continue after the revisions of the exported one. Otherwise they would recur,
 * and with them the fencing tokens of its locks: writes of a former holder could then be accepted.
 */
async function continueAfter(
  revision: number,
  database: { client: Client; args: Arguments },
): Promise<void> {
  if (revision === 0) return;
  const obstacles = await mapShards(
    { ...database, timeoutMs: TIMEOUT_MS },
    (shard) => raiseRevision(shard, revision),
  );
  const obstacle = obstacles.find((one) => one !== null);
  if (obstacle === undefined) return;
  note(
    `dkv: ${obstacle}, so its revisions don't continue after those of the export: tokens of locks can recur`,
  );
}

/** Returns the reason if the revision stays below that of the export. */
async function raiseRevision(
  client: Client,
  revision: number,
): Promise<string | null> {
  let obstacle = "the cluster already has keys";
  try {
    if (await client.count() === 0) {
      await client.compact(revision + LATER_REVISIONS, { raise: true });
      return null;
    }
  } catch (error) {
    // An earlier attempt has raised it.
    if (hasCode(error, "REVISION_COMPACTED")) return null;
    if (!hasCode(error, "PERMISSION_DENIED")) throw error;
    obstacle = "this user doesn't administer the cluster";
  }
  return (await client.transact({})).revision < revision ? obstacle : null;
}

/** The content of FILE.progress. */
interface Progress {
  /** All lines up to this one are imported. */
  readonly line: number;
  /** Size and modification time show whether FILE has changed since. */
  readonly bytes: number;
  readonly modifiedMs: number;
  /** Where the lines went. */
  readonly target: string | undefined;
}

/** The file or stream to import, and the progress made. */
class Source {
  readonly #path: string;
  /** Null for standard input. */
  readonly #file: { bytes: number; modifiedMs: number } | null;
  /** The number of lines at the beginning that are not imported. */
  readonly #skipped: number;
  /** All lines up to this one are imported; 0 if none are. */
  doneLine = 0;
  /** The revision of the exported cluster; 0 if the lines read so far don't contain it. */
  revision = 0;
  #target: string | undefined;
  #readBytes = 0;
  #savedMs = performance.now();
  /** False once saving the progress has failed, or once the import is complete. */
  #savesProgress = true;

  private constructor(
    path: string,
    file: { bytes: number; modifiedMs: number } | null,
    skipped: number,
  ) {
    this.#path = path;
    this.#file = file;
    this.#skipped = skipped;
  }

  static async open(path: string, args: Arguments): Promise<Source> {
    const skipped = args.number("skip-lines");
    const isResumed = args.flag("resume");
    if (skipped !== undefined && isResumed) {
      throw new UsageError("import takes --resume or --skip-lines, not both");
    }
    if (path === "-") {
      if (!isResumed) return new Source(path, null, skipped ?? 0);
      throw new UsageError("import - takes --skip-lines N, not --resume");
    }
    using file = await openFile(path);
    const { size: bytes, mtime } = await file.stat();
    const current = { bytes, modifiedMs: mtime?.getTime() ?? 0 };
    if (!isResumed) return new Source(path, current, skipped ?? 0);
    const { line, ...saved } = await readProgress(path);
    if (saved.bytes !== bytes || saved.modifiedMs !== current.modifiedMs) {
      throw new CommandError(
        `${path} has changed since its import was interrupted at line ${line}`,
      );
    }
    const source = new Source(path, current, line);
    source.doneLine = line;
    source.#target = saved.target;
    return source;
  }

  /** @throws {CommandError} if the interrupted import went elsewhere: the rest could overwrite other data. */
  setTarget(target: string): void {
    if ((this.#target ??= target) === target) return;
    throw new CommandError(
      `The start of ${this.#path} was imported into ${this.#target}, not into ${target}. ` +
        "Resume with the options of the first command",
    );
  }

  /** The fraction of the file that was read, from 0 to 1; null for standard input. */
  get fraction(): number | null {
    return this.#file === null ? null : this.#readBytes / this.#file.bytes;
  }

  /** Validates all lines of a file. Standard input can't be read twice, so it isn't validated. */
  async check(signal: AbortSignal): Promise<void> {
    if (this.#file === null) return;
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
    using file = this.#file === null ? null : await openFile(this.#path);
    const bytes = file === null ? Deno.stdin.readable : chunksOf(file);
    this.#readBytes = 0;
    try {
      for await (const lines of readLines(bytes)) {
        await this.#records(lines, { signal, take });
        this.#readBytes = lines.endBytes;
        if (signal.aborted) return;
      }
    } catch (error) {
      if (!(error instanceof CommandError)) throw error;
      const where = this.#file === null ? "line " : `${this.#path}:`;
      throw new CommandError(`${where}${error.message}`);
    }
  }

  async #records(
    { first, lines }: Lines,
    { signal, take }: {
      signal: AbortSignal;
      take: (record: KeyValueRecord, line: number) => Promise<void> | void;
    },
  ): Promise<void> {
    for (let at = 0; at < lines.length && !signal.aborted; at++) {
      const line = first + at;
      if (line <= this.#skipped) continue;
      let record: ReturnType<typeof parseRecord>;
      try {
        record = parseRecord(lines[at] ?? "");
      } catch (error) {
        if (!(error instanceof CommandError)) throw error;
        throw new CommandError(`${line}: ${error.message}`);
      }
      if (record === null) continue;
      if ("revision" in record) {
        this.revision = record.revision;
        continue;
      }
      // `await` only when needed: for most records, `take` doesn't return a promise.
      const taken = take(record, line);
      if (taken !== undefined) await taken;
    }
  }

  /**
   * Records that all lines up to this one are imported, and saves the progress from time to time.
   */
  async done(line: number): Promise<void> {
    this.doneLine = line;
    if (performance.now() - this.#savedMs < SAVE_MS) return;
    await this.save();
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
    const path = progressPath(this.#path);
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
    try {
      await Deno.remove(progressPath(this.#path));
    } catch {
      // A short import doesn't save its progress.
    }
  }
}

function progressPath(path: string): string {
  return `${path}.progress`;
}

async function readProgress(path: string): Promise<Progress> {
  const name = progressPath(path);
  try {
    const progress = JSON.parse(await Deno.readTextFile(name));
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

async function* chunksOf(
  file: Deno.FsFile,
): AsyncGenerator<Uint8Array, void, undefined> {
  const buffer = new Uint8Array(READ_BYTES);
  while (true) {
    const count = await file.read(buffer);
    if (count === null) return;
    yield buffer.subarray(0, count);
  }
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
class Writer implements AsyncDisposable {
  /** Records added so far. */
  records = 0;
  readonly #client: Client;
  readonly #source: Source;
  readonly #isSharded: boolean;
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
    { source, isSharded }: { source: Source; isSharded: boolean },
  ) {
    this.#client = client;
    this.#source = source;
    this.#isSharded = isSharded;
  }

  /** Adds a record unless it has expired. Returns a promise only if it has to wait for transactions in flight. */
  add(record: KeyValueRecord, line: number): Promise<void> | void {
    const { key, value, expiresAtMs = Infinity } = record;
    const ttlMs = expiresAtMs - Date.now();
    if (ttlMs <= 0) return;
    const name = Buffer.from(key).toString("latin1");
    const bytes = key.length + value.length;
    const isFull = this.#puts.length >= LIMITS.transactionOperationsMax ||
      this.#bytes + bytes > BATCH_BYTES && this.#puts.length > 0 ||
      this.#keys.has(name);
    if (isFull || this.#busy.has(name)) {
      return this.#makeRoom(name).then(() => this.add(record, line));
    }
    this.#puts.push({
      type: "put",
      key,
      value,
      ...ttlMs < Infinity && { ttlMs },
    });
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
    while (this.#inFlight.length > 0) {
      const batch = this.#inFlight.shift();
      // When resumed, the import repeats everything from the first failed transaction on.
      if (await batch?.settled !== null) this.#inFlight.length = 0;
      else if (batch !== undefined) this.#source.doneLine = batch.line;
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
    const settled = writes.then(
      () => null,
      (error: unknown) => ({ error }),
    );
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
