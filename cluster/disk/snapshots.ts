/**
 * Copies and verifies the SQLite files of a node in workers, and removes the files of snapshots.
 *
 * The workers (`snapshot_worker.ts`) copy with SQLite's backup API. `VACUUM INTO` would make
 * smaller files, but it attaches a database, which Deno forbids without `--allow-all`. A small file
 * needs no worker: see {@linkcode SMALL_FILE_BYTES}.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { dirname } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { writePieces } from "../../base/files/files.ts";
import { LIMITS, MIB } from "../../base/limits.ts";
import { VERIFY_PERCENT } from "../../base/resources/scheduler.ts";
import { translateError, translateErrors } from "./errors.ts";
import { availableBytes, fileBytes, NO_ROOM } from "./free_space.ts";
import type { ObsoleteFiles } from "./obsolete_files.ts";
import { randomHex } from "../../base/random.ts";
import type { Configuration, SnapshotMeta } from "../../replicate/message.ts";
import { RedoLog } from "./redo_log.ts";
import { readSaved } from "./saved_values.ts";
import { imageOf, PAGE_BYTES, prepareStatements } from "./schema.ts";
import { metaOf } from "./sqlite.ts";
import type { WorkerRequest, WorkerResult } from "./snapshot_worker.ts";
import type { CancelFlag } from "./worker_throttle.ts";

/**
 * The main thread copies a file up to this size itself, and verifies such a snapshot. That takes
 * less time than the start of a worker, which is a tenth of a second of CPU time, and on a busy
 * machine would leave the group without its spare replica for seconds.
 */
export const SMALL_FILE_BYTES = 16 * MIB;
const FILE_REGEXP = /^(outgoing|incoming)-[0-9a-f]+\.db/;
/**
 * A worker is considered hung after this time for each gibibyte of its file. It copies or verifies
 * a gibibyte in seconds.
 */
const WORKER_MINUTES_PER_GIB = 10;
/** Three weeks. A timer can't wait much longer. */
const WORKER_MINUTES_MAX = 21 * 24 * 60;
/**
 * Starting a worker takes longer than copying a small shard, so an idle worker waits this long for
 * more work.
 */
const WORKER_IDLE_MS = 3000;
const STOPPING = {
  code: "SHUTTING_DOWN",
  message: "The node is stopping",
} as const;

/**
 * A new name for a snapshot that arrives, or for the _draft_ of an empty replica: a file that gets
 * the replica's name only once it is complete and synced (`draft.ts`).
 */
export function incomingPath(directory: string): string {
  return `${directory}/incoming-${randomHex(8)}.db`;
}

/** Deletes the snapshots and drafts of an earlier process, which must have exited. */
export function removeOldSnapshots(
  directory: string,
  obsolete: Pick<ObsoleteFiles, "remove">,
): void {
  for (const { name } of [...Deno.readDirSync(directory)]) {
    if (FILE_REGEXP.test(name)) obsolete.remove(`${directory}/${name}`);
  }
}

/** The threads that copy and verify the files of a node: one for each request in progress. */
export class SnapshotWorkers {
  readonly #obsolete: ObsoleteFiles;
  /** Idle workers, each with the timer that ends it. */
  readonly #idle = new Map<Worker, ReturnType<typeof setTimeout>>();
  /** For each request in progress, the callback that ends it. */
  readonly #pending = new Set<(result: WorkerResult) => void>();
  #isClosed = false;

  constructor(obsolete: ObsoleteFiles) {
    this.#obsolete = obsolete;
  }

  /**
   * Copies the committed state of the SQLite file `source` into a new file, to be sent as a
   * snapshot. The node that receives the copy verifies its rows. Remove the copy afterwards, with
   * {@linkcode ObsoleteFiles.removeDatabase}. `bootstrap` has the first members of the group, which
   * the snapshot names if the file has no saved configuration.
   *
   * @throws {DkvError} DATA_CORRUPT if its saved values are damaged; DISK_FULL, DISK_FAILED,
   *   INTERNAL, SHUTTING_DOWN
   */
  async copy(source: string, bootstrap: Configuration) {
    // A copy that fills the disk would make the node refuse writes.
    const wantedBytes = fileBytes(source) + LIMITS.diskHeadroomBytes;
    const freeBytes = availableBytes(dirname(source));
    if (freeBytes < wantedBytes) {
      throw new DkvError(
        "DISK_FULL",
        `The disk of ${source} ${NO_ROOM}: it needs ${wantedBytes} free bytes, and has ${freeBytes}`,
      );
    }
    const path = `${dirname(source)}/outgoing-${randomHex(8)}.db`;
    try {
      this.#checkOpen();
      const small = translateErrors(source, () => readSmall(source, bootstrap));
      if (small !== null) await writePieces(path, [small.image]);
      const meta = small?.meta ??
        await this.#run({ source, target: path, bootstrap });
      this.#checkOpen();
      return { path, bytes: fileBytes(path), meta: meta! };
    } catch (error) {
      this.#obsolete.removeDatabase(path);
      throw translateError(path, error);
    }
  }

  /**
   * Verifies a file, which may be in use. It fails like {@linkcode copy}. With `slowUntil`, the
   * worker pauses between its steps, and gives up when that flag is set.
   */
  async verify(source: string, slowUntil?: CancelFlag): Promise<void> {
    await this.#run({ source, slowUntil }, slowUntil ? VERIFY_PERCENT : 100);
  }

  close(): void {
    this.#isClosed = true;
    for (const end of this.#pending) end(STOPPING);
    for (const worker of this.#idle.keys()) this.#take(worker).terminate();
  }

  /** `percent` is the share of the time in which the worker works. */
  async #run(
    request: WorkerRequest,
    percent = 100,
  ): Promise<SnapshotMeta | null> {
    this.#checkOpen();
    const [idle] = this.#idle.keys();
    const worker = idle === undefined
      ? new Worker(new URL("./snapshot_worker.ts", import.meta.url), {
        type: "module",
      })
      : this.#take(idle);
    const { promise, resolve } = Promise.withResolvers<WorkerResult>();
    const fail = (reason: string) => {
      const message = `The snapshot worker failed: ${reason}`;
      resolve({ code: "INTERNAL", message });
    };
    const { source } = request;
    this.#obsolete.keepFor(source, promise);
    const gibibytes = 1 + Math.floor(fileBytes(source) / (1024 * MIB));
    const minutes = Math.min(
      WORKER_MINUTES_PER_GIB * gibibytes * 100 / percent,
      WORKER_MINUTES_MAX,
    );
    const timer = setTimeout(
      fail,
      minutes * 60_000,
      `it did not finish within ${minutes} minutes`,
    );
    worker.onmessage = ({ data }: MessageEvent<WorkerResult>) => resolve(data);
    worker.onerror = (event) => {
      event.preventDefault();
      fail(event.message);
    };
    worker.postMessage(request);
    this.#pending.add(resolve);
    const result = await promise;
    this.#pending.delete(resolve);
    clearTimeout(timer);
    if ("code" in result || this.#isClosed) worker.terminate();
    else {
      const end = () => this.#take(worker).terminate();
      this.#idle.set(worker, setTimeout(end, WORKER_IDLE_MS));
    }
    if ("code" in result) throw new DkvError(result.code, result.message);
    return result.meta;
  }

  #checkOpen(): void {
    if (this.#isClosed) throw new DkvError(STOPPING.code, STOPPING.message);
  }

  #take(worker: Worker): Worker {
    clearTimeout(this.#idle.get(worker));
    this.#idle.delete(worker);
    return worker;
  }
}

/**
 * The committed state of a SQLite file, as the bytes of a file; null unless it is small. SQLite
 * gives zeros for a page that it can't read, which the verification of the copy finds.
 */
function readSmall(path: string, bootstrap: Configuration) {
  using db = new DatabaseSync(path, { readOnly: true });
  const sql = prepareStatements(db, new RedoLog());
  if (sql.pageCount.get()![0] * PAGE_BYTES > SMALL_FILE_BYTES) return null;
  // No commit can come in between, because all commits run in this thread.
  const meta = metaOf(
    { saved: (name) => readSaved(sql, { name, path }) },
    bootstrap,
  );
  return { meta, image: imageOf(db) };
}
