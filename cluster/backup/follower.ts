/**
 * `dkv backup --follow`: keeps a directory of backups (`archive.ts`) up to date. Several times a
 * second, it appends an incremental backup, called a round. Now and then, it writes a new full
 * backup, called a base, and deletes the files that the retention period no longer needs.
 *
 * @see docs/decisions.md#point-in-time-recovery-follows-the-history-not-the-log
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { DkvError } from "../../base/errors.ts";
import { NEW_FILE, syncDirectory } from "../../base/files.ts";
import { formatTime } from "../../base/text.ts";
import type { GroupId } from "../../store/catalogue.ts";
import {
  Archive,
  archiveFiles,
  archivePath,
  childrenSince,
} from "./archive.ts";
import { type BackupRequest, FULL_BACKUP } from "./request.ts";
import { copyBackup, saveBackup, type Saved } from "./save.ts";
import type { Cursor } from "./section.ts";

/**
 * The bounds of the pause between two incremental backups. Within them, the pause is as long as the
 * last backup took, so a cluster with many groups gets longer pauses.
 */
const PAUSE_MS = { min: 250, max: 2000 };
/** A new base is written this many times per retention period. */
const BASES_PER_RETENTION = 4;
const BASE_RETRY_MS = 60_000;

export interface FollowOptions {
  /** Every moment of this period before now stays restorable. */
  readonly retainMs: number;
  /** Requests a backup from the cluster. */
  fetch(
    request: BackupRequest,
    signal?: AbortSignal,
  ): AsyncIterable<Uint8Array>;
  /** True if a later request may succeed after this error. */
  isTransient(error: DkvError): boolean;
  log(text: string): void;
  /** Stops following, after a last round. */
  readonly signal: AbortSignal;
}

/**
 * Writes backups into a directory until `options.signal` aborts. It creates the directory, or
 * continues the backups in it. While the cluster is unavailable, it waits and retries.
 *
 * @throws {DkvError} CONFIG_INVALID if another process writes to the directory; BACKUP_INVALID if
 *   it is damaged; IDENTITY_MISMATCH if it belongs to another cluster; a lasting error of the first
 *   base
 */
export async function follow(
  directory: string,
  options: FollowOptions,
): Promise<void> {
  Deno.mkdirSync(directory, { recursive: true, mode: 0o700 });
  using lock = openForAppend(`${directory}/lock`);
  if (!lock.tryLockSync(true)) {
    const text = `Another dkv backup --follow is writing to ${directory}`;
    throw new DkvError("CONFIG_INVALID", text);
  }
  for (const { name } of Deno.readDirSync(directory)) {
    if (/^\d+\.base\.\w+\.partial$/.test(name)) {
      Deno.removeSync(`${directory}/${name}`);
    }
  }
  const files = archiveFiles(directory);
  if (!files.some(({ kind }) => kind === "base")) {
    const number = (files.at(-1)?.number ?? 0) + 1;
    const path = archivePath(directory, { number, kind: "base" });
    const { header } = await saveFirstBase(path, options);
    markCompleted(path, header.wallTimeMs);
    options.log(`saved the base ${path}`);
  }
  await using follower = new Follower(await Archive.read(directory), options);
  await follower.run();
}

async function saveFirstBase(path: string, options: FollowOptions) {
  const { fetch, signal, isTransient, log } = options;
  for (let isFirst = true;; isFirst = false) {
    try {
      return await saveBackup(fetch(FULL_BACKUP, signal), { path });
    } catch (error) {
      if (!(error instanceof DkvError && isTransient(error))) throw error;
      if (isFirst) log(`waiting for the cluster: ${error.message}`);
    }
    await delay(PAUSE_MS.min);
  }
}

class Follower implements AsyncDisposable {
  readonly #directory: string;
  readonly #options: FollowOptions;
  readonly #clusterId: string;
  /**
   * Where the saved data of each group ends. A cursor also keeps the name of its group for the log,
   * because the cluster no longer knows the name once the group is deleted.
   */
  readonly #cursors = new Map<GroupId, Cursor & { name: string }>();
  readonly #disposed = new AbortController();
  #round: number;
  /** The `.changes` file to which incremental backups are appended. */
  #file: Deno.FsFile;
  /** The number in the name of `#file`. */
  #number: number;
  /** The size of the complete backups in `#file`. A failed backup is cut off at this size. */
  #bytes: number;
  /** When the next base is due, as `performance.now()`; Infinity while a base is being written. */
  #nextBaseMs: number;
  /** The Unix time of the last round by the clocks of the cluster. */
  #clusterMs = 0;
  /**
   * The later of this machine's and the cluster's clock at the first pruning, minus the monotonic
   * time. Together with the monotonic clock, it caps all later readings, so a clock that jumps
   * forward can't get backups deleted early.
   */
  #originMs: number | undefined;
  #base: Promise<void> = Promise.resolve();
  #status = "";

  constructor(archive: Archive, options: FollowOptions) {
    this.#directory = archive.path;
    this.#options = options;
    ({ clusterId: this.#clusterId, round: this.#round } = archive.header!);
    for (const [group, { name, end }] of archive.heads) {
      this.#cursors.set(group, { ...end, name });
    }
    const files = archiveFiles(archive.path);
    const last = files.at(-1)!;
    this.#number = last.number;
    this.#bytes = last.kind === "changes" ? archive.completeBytes : 0;
    this.#file = this.#openChanges();
    this.#file.truncateSync(this.#bytes);
    const base = files.findLast(({ kind }) => kind === "base")!;
    const ageMs = Math.max(0, Date.now() - completedMs(base.path));
    this.#nextBaseMs = performance.now() - ageMs + this.#baseIntervalMs;
  }

  async run(): Promise<void> {
    const { signal } = this.#options;
    while (!signal.aborted) {
      const startMs = performance.now();
      if (await this.#appendRound()) {
        if (performance.now() >= this.#nextBaseMs) this.#beginBase();
        this.#prune();
      }
      const tookMs = performance.now() - startMs;
      const pauseMs = Math.min(Math.max(PAUSE_MS.min, tookMs), PAUSE_MS.max);
      await delay(pauseMs, null, { signal }).catch(() => {});
    }
    await this.#appendRound();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#disposed.abort();
    await this.#base;
    this.#file.close();
  }

  /**
   * Fetches one incremental backup and appends it durably. Returns true if it covers all groups,
   * and false if the cluster or a group was unavailable.
   */
  async #appendRound(): Promise<boolean> {
    const { fetch, isTransient } = this.#options;
    let saved: Saved;
    try {
      const request = { ...this.#request, cursors: this.#cursors };
      const chunks = fetch({ ...request, round: this.#round + 1 });
      saved = await copyBackup(chunks, { sink: this.#file });
    } catch (error) {
      await this.#file.truncate(this.#bytes);
      if (!(error instanceof DkvError && isTransient(error))) throw error;
      this.#report("waiting for the cluster", error.message);
      return false;
    }
    await this.#file.syncData();
    this.#advance(saved);
    const waiting = saved.missing.filter(({ isDeleted }) => !isDeleted);
    const names = waiting.map(({ name }) => name).join(", ");
    if (names === "") this.#report("following");
    else this.#report(`waiting for ${names}`, waiting[0]!.reason);
    return names === "";
  }

  #advance({ header, bytes, sections, missing }: Saved): void {
    this.#clusterMs = header.wallTimeMs;
    this.#round++;
    this.#bytes += bytes;
    for (const section of sections) {
      const { group, name, sinceIndex, end } = section;
      const cursor = this.#cursors.get(group);
      if (sinceIndex === null && cursor !== undefined) {
        this.#options.log(
          `gap: the cluster no longer has the changes of ${name} after revision ${cursor.revision}. ` +
            `It was copied again at revision ${end.revision}, ${
              formatTime(end.wallTimeMs)
            }`,
        );
      }
      this.#cursors.set(group, { ...end, name });
      if (cursor === undefined) continue;
      for (const child of childrenSince(cursor.appliedIndex, section)) {
        this.#cursors.getOrInsert(child.group, { ...cursor, name: child.name });
      }
    }
    for (const { group, isDeleted } of missing) {
      const cursor = this.#cursors.get(group);
      if (!isDeleted || cursor === undefined) continue;
      this.#options.log(
        `${cursor.name} was deleted. It is saved up to revision ${cursor.revision}`,
      );
      this.#cursors.delete(group);
    }
  }

  /**
   * Starts to write a new base in the background. The incremental backups continue meanwhile, in a
   * new file with the same number as the base.
   */
  #beginBase(): void {
    const { fetch, log } = this.#options;
    this.#file.close();
    const number = ++this.#number;
    this.#file = this.#openChanges();
    this.#bytes = 0;
    this.#nextBaseMs = Infinity;
    const path = archivePath(this.#directory, { number, kind: "base" });
    const { signal } = this.#disposed;
    this.#base = saveBackup(fetch(this.#request, signal), { path }).then(() => {
      markCompleted(path, this.#clusterMs);
      log(`saved the base ${path}`);
      this.#nextBaseMs = performance.now() + this.#baseIntervalMs;
    }, ({ message }: Error) => {
      if (!signal.aborted) log(`could not save a new base: ${message}`);
      const retryMs = Math.min(BASE_RETRY_MS, this.#baseIntervalMs);
      this.#nextBaseMs = performance.now() + retryMs;
    });
  }

  /**
   * Deletes the files before the newest base that is older than the retention period. The base must
   * be that old by this machine's clock, by the cluster's clock and by the monotonic clock, because
   * either of the first two may jump ahead.
   */
  #prune(): void {
    const clocks = [Date.now(), this.#clusterMs];
    this.#originMs ??= Math.max(...clocks) - performance.now();
    const nowMs = Math.min(...clocks, this.#originMs + performance.now());
    const horizonMs = nowMs - this.#options.retainMs;
    const files = archiveFiles(this.#directory);
    const first = files.findLastIndex(({ kind, path }) =>
      kind === "base" && completedMs(path) <= horizonMs
    );
    // Delete the oldest files first, so that a crash leaves no gap between the remaining files.
    for (const { path } of files.slice(0, Math.max(0, first))) {
      Deno.removeSync(path);
      syncDirectory(this.#directory);
    }
  }

  #report(status: string, reason?: string): void {
    if (status === this.#status) return;
    this.#status = status;
    this.#options.log(reason === undefined ? status : `${status}: ${reason}`);
  }

  #openChanges(): Deno.FsFile {
    const name = { number: this.#number, kind: "changes" } as const;
    const file = openForAppend(archivePath(this.#directory, name));
    syncDirectory(this.#directory);
    return file;
  }

  get #request(): BackupRequest {
    return { ...FULL_BACKUP, clusterId: this.#clusterId, round: this.#round };
  }

  get #baseIntervalMs(): number {
    return this.#options.retainMs / BASES_PER_RETENTION;
  }
}

function openForAppend(path: string): Deno.FsFile {
  return Deno.openSync(path, {
    create: true,
    append: true,
    mode: NEW_FILE.mode,
  });
}

/**
 * Raises the modification time of a new base to the cluster's time, if that is later. Otherwise, a
 * base that was written while this machine's clock was behind would seem old, and the files before
 * it would be deleted too early.
 */
function markCompleted(basePath: string, clusterMs: number): void {
  const time = new Date(Math.max(completedMs(basePath), clusterMs));
  Deno.utimeSync(basePath, time, time);
}

/**
 * The Unix time at which a base was completed: the modification time of its file. Copying the
 * directory may reset that time, which is safe, because bases that seem newer only keep files
 * longer.
 */
function completedMs(basePath: string): number {
  return Deno.statSync(basePath).mtime?.getTime() ?? Date.now();
}
