/**
 * The snapshot files in a data directory: outgoing ones, which a worker copies from the replica's
 * SQLite file, and incoming ones, which replace it once they are complete.
 *
 * @module
 */

import type { ReplicaStorage } from "./replica_storage.ts";
import { assert, DkvError, type ErrorCode } from "../../base/errors.ts";
import type { Scheduler } from "../../base/scheduler.ts";
import { writeAll } from "../../base/files.ts";
import { LIMITS } from "../../base/limits.ts";
import { availableBytes, fileBytes } from "./free_space.ts";
import { randomHex } from "../../base/random.ts";
import type {
  Configuration,
  Index,
  SnapshotMeta,
} from "../../replicate/message.ts";
import type { IncomingSnapshot } from "../../base/files.ts";
import { KeyLoader } from "../../store/index/key_loader.ts";
import { metaOf, SqliteRows } from "./sqlite.ts";
import type {
  CopyRequest,
  WorkerRequest,
  WorkerResult,
} from "./snapshot_worker.ts";

/** A snapshot to send. Remove its file afterwards, with {@linkcode removeSnapshot}. */
export interface Snapshot {
  readonly path: string;
  readonly bytes: number;
  readonly meta: SnapshotMeta;
}

const FILE_REGEXP = /^(outgoing|incoming)-[0-9a-f]+\.db/;
/** After this time, the worker is considered hung: it copies a gigabyte in a few seconds. */
const COPY_TIMEOUT_MS = 10 * 60_000;
/** The sender waits for a minute. The keys that are left after this time are loaded in one step. */
const LOAD_MS_MAX = 30_000;
/**
 * Starting a worker takes longer than copying a small shard, so an idle worker waits this long for more
 * work.
 */
const WORKER_IDLE_MS = 3000;
/** These errors of a receiver say nothing about the snapshot. */
const OWN_FAILURES: readonly ErrorCode[] = ["DISK_FULL", "SHUTTING_DOWN"];
const STOPPING = {
  code: "SHUTTING_DOWN",
  message: "The node is stopping",
} as const;

export interface SnapshotsOptions {
  /** As in {@linkcode ReplicaStorageOptions}. */
  readonly bootstrap: Configuration;
  readonly workers: SnapshotWorkers;
  readonly scheduler: Scheduler;
}

/** The snapshot files of one replica. */
export class Snapshots {
  readonly #directory: string;
  readonly #options: SnapshotsOptions;
  /** Complete incoming files that haven't been installed yet, by term and index. */
  readonly #arrived = new Map<string, { path: string; index: Index }>();
  /** The keys of the file that arrived last. */
  #loaded: { path: string; loader: KeyLoader } | null = null;

  constructor(directory: string, options: SnapshotsOptions) {
    this.#directory = directory;
    this.#options = options;
  }

  /** Deletes the files of an earlier process, which must have exited. */
  static removeOld(directory: string): void {
    for (const { name } of Deno.readDirSync(directory)) {
      if (FILE_REGEXP.test(name)) Deno.removeSync(`${directory}/${name}`);
    }
  }

  /**
   * Copies the committed state of the SQLite file `source`. The receiver verifies the copy.
   *
   * @throws {DkvError} DATA_CORRUPT if its saved values are damaged; DISK_FULL or INTERNAL if it cannot be copied
   */
  async make(source: string): Promise<Snapshot> {
    // A copy that fills the disk would make the node refuse writes.
    const wantedBytes = fileBytes(source) + LIMITS.commitReserveBytes;
    const freeBytes = availableBytes(this.#directory);
    if (freeBytes < wantedBytes) {
      throw new DkvError(
        "DISK_FULL",
        `A snapshot of ${source} needs ${wantedBytes} free bytes, but its disk has ${freeBytes}`,
      );
    }
    const path = `${this.#directory}/outgoing-${randomHex(8)}.db`;
    const { bootstrap, workers } = this.#options;
    try {
      const meta = await workers.copy({ source, target: path, bootstrap });
      const { size } = await Deno.stat(path);
      return { path, bytes: size, meta };
    } catch (error) {
      await removeSnapshot(path);
      throw error;
    }
  }

  /** Creates the file for an incoming snapshot. */
  receive(meta: SnapshotMeta): IncomingSnapshot {
    const path = `${this.#directory}/incoming-${randomHex(8)}.db`;
    const file = Deno.openSync(path, {
      createNew: true,
      write: true,
      mode: 0o600,
    });
    return {
      write: (bytes) => writeAll(file, bytes),
      finish: async () => {
        // Closing the file earlier would release SQLite's locks on it.
        const [synced, loaded] = await Promise.allSettled([
          file.sync(),
          this.#verifyAndLoad(path, meta),
        ]);
        file.close();
        if (synced.status === "rejected") throw synced.reason;
        if (loaded.status === "rejected") {
          await removeSnapshot(path);
          const { reason } = loaded;
          if (OWN_FAILURES.includes(reason.code)) throw reason;
          const text = `The snapshot is unusable: ${reason.message}`;
          throw new DkvError("MALFORMED", text);
        }
        const loader = loaded.value;
        this.#loaded = { path, loader };
        const before = this.#arrived.get(nameOf(meta));
        this.#arrived.set(nameOf(meta), { path, index: meta.index });
        if (before !== undefined) await removeSnapshot(before.path);
      },
      abort: async () => {
        try {
          file.close();
        } catch (error) {
          if (!(error instanceof Deno.errors.BadResource)) throw error;
        }
        await removeSnapshot(path);
      },
    };
  }

  /** A file from another node must not make this node stop when it is installed. */
  async #verifyAndLoad(path: string, meta: SnapshotMeta): Promise<KeyLoader> {
    const { bootstrap, workers, scheduler } = this.#options;
    const rows = new SqliteRows({ path });
    try {
      const found = nameOf(metaOf(rows, bootstrap));
      if (found !== nameOf(meta)) {
        throw new Error(`it contains ${found}, not ${nameOf(meta)}`);
      }
      const loading = scheduler.complete(loadKeys(rows), { priority: "bulk" });
      const verifying = workers.verify(path);
      await Promise.allSettled([loading, verifying]);
      await verifying;
      return await loading;
    } finally {
      rows.abandon();
    }
  }

  /** Replaces the state of the disk with the snapshot that was received for `meta`, and returns its keys. */
  install(disk: ReplicaStorage, meta: SnapshotMeta): KeyLoader {
    const arrived = this.#arrived.get(nameOf(meta));
    assert(
      arrived !== undefined,
      `No snapshot arrived for index ${meta.index}`,
    );
    this.#arrived.delete(nameOf(meta));
    disk.installSnapshot({ path: arrived.path }, meta);
    // Older files are obsolete. A newer one may be installed later in the same cycle.
    for (const [name, { path, index }] of this.#arrived) {
      if (index > meta.index) continue;
      this.#arrived.delete(name);
      void removeSnapshot(path);
    }
    const loaded = this.#loaded;
    this.#loaded = null;
    return loaded?.path === arrived.path ? loaded.loader : new KeyLoader();
  }
}

function* loadKeys(rows: SqliteRows): Generator<void, KeyLoader> {
  const loader = new KeyLoader();
  const endMs = performance.now() + LOAD_MS_MAX;
  while (loader.step(rows) && performance.now() < endMs) yield;
  return loader;
}

function nameOf({ index, term }: SnapshotMeta): string {
  return `${term}/${index}`;
}

/** The threads that copy and verify the files of a node: one for each request in progress. */
export class SnapshotWorkers {
  /** Idle workers, each with the timer that ends it. */
  readonly #idle = new Map<Worker, ReturnType<typeof setTimeout>>();
  /** For each request in progress, the callback that ends it. */
  readonly #pending = new Set<(result: WorkerResult) => void>();
  #isClosed = false;

  /** @throws {DkvError} DATA_CORRUPT, DISK_FULL, DISK_FAILED, INTERNAL, SHUTTING_DOWN */
  async copy(request: CopyRequest): Promise<SnapshotMeta> {
    return (await this.#run(request))!;
  }

  /** Verifies a file, which may be in use. It fails like {@linkcode copy}. */
  async verify(path: string): Promise<void> {
    await this.#run(path);
  }

  close(): void {
    this.#isClosed = true;
    for (const end of this.#pending) end(STOPPING);
    for (const worker of this.#idle.keys()) this.#take(worker).terminate();
  }

  async #run(request: WorkerRequest): Promise<SnapshotMeta | null> {
    if (this.#isClosed) throw new DkvError(STOPPING.code, STOPPING.message);
    const [idle] = this.#idle.keys();
    const worker = idle === undefined
      ? new Worker(new URL("./snapshot_worker.ts", import.meta.url), {
        type: "module",
      })
      : this.#take(idle);
    const { promise, resolve } = Promise.withResolvers<WorkerResult>();
    const fail = (reason: string) =>
      resolve({
        code: "INTERNAL",
        message: `The snapshot worker failed: ${reason}`,
      });
    const timer = setTimeout(
      () => fail("it did not finish within 10 minutes"),
      COPY_TIMEOUT_MS,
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

  #take(worker: Worker): Worker {
    clearTimeout(this.#idle.get(worker));
    this.#idle.delete(worker);
    return worker;
  }
}

/** Removes the file of a snapshot, with the files that SQLite keeps next to it. */
export async function removeSnapshot(path: string): Promise<void> {
  for (const suffix of ["", "-wal", "-shm", "-journal"]) {
    try {
      await Deno.remove(path + suffix);
    } catch (error) {
      if (!(error instanceof Deno.errors.NotFound)) throw error;
    }
  }
}
