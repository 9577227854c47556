/**
 * The snapshot files in a data directory: outgoing ones, which a worker copies from the replica's
 * SQLite file, and incoming ones, which replace it once they are complete.
 *
 * @module
 */

import type { ReplicaStorage } from "./replica_storage.ts";
import { assert, DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import { availableBytes, fileBytes } from "./free_space.ts";
import { randomHex } from "../base/random.ts";
import type {
  Configuration,
  Index,
  SnapshotMeta,
} from "../replicate/message.ts";
import { KeyLoader } from "../store/key_loader.ts";
import { SqliteRows } from "./sqlite.ts";
import type { CopyRequest, CopyResult } from "./snapshot_worker.ts";

/** A snapshot to send. Remove its file afterwards, with {@linkcode removeSnapshot}. */
export interface Snapshot {
  readonly path: string;
  readonly bytes: number;
  readonly meta: SnapshotMeta;
}

/** The file of a snapshot that another node is sending. */
export interface IncomingSnapshot {
  write(bytes: Uint8Array): Promise<void>;
  /**
   * Verifies the complete file and makes it durable.
   *
   * @throws {DkvError} MALFORMED if the file differs from the sender's description
   */
  finish(): Promise<void>;
  abort(): Promise<void>;
}

const FILE_REGEXP = /^(outgoing|incoming)-[0-9a-f]+\.db/;
/** After this time, the worker is considered hung: it copies a gigabyte in a few seconds. */
const COPY_TIMEOUT_MS = 10 * 60_000;
/** The sender waits for a minute. The keys that are left after this time are loaded in one step. */
const LOAD_MS_MAX = 30_000;
const LOAD_PAUSE_MS = 3;

/** The snapshot files of one replica. */
export class Snapshots {
  readonly #directory: string;
  readonly #bootstrap: Configuration;
  /** Complete incoming files that haven't been installed yet, by term and index. */
  readonly #arrived = new Map<string, { path: string; index: Index }>();
  /** The keys of the file that arrived last. */
  #loaded: { path: string; loader: KeyLoader } | null = null;

  constructor(directory: string, bootstrap: Configuration) {
    this.#directory = directory;
    this.#bootstrap = bootstrap;
  }

  /** Deletes the files of an earlier process, which must have exited. */
  static removeOld(directory: string): void {
    for (const { name } of Deno.readDirSync(directory)) {
      if (FILE_REGEXP.test(name)) Deno.removeSync(`${directory}/${name}`);
    }
  }

  /**
   * Copies the committed state of the SQLite file `source`, and verifies the copy.
   *
   * @throws {DkvError} DATA_CORRUPT if the file is damaged; DISK_FULL or INTERNAL if it cannot be copied
   */
  async make(source: string): Promise<Snapshot> {
    // A copy that fills the disk would make the node refuse writes.
    const wantedBytes = fileBytes(source) + LIMITS.walReserveBytes;
    const freeBytes = availableBytes(this.#directory);
    if (freeBytes < wantedBytes) {
      throw new DkvError(
        "DISK_FULL",
        `A snapshot of ${source} needs ${wantedBytes} free bytes, but its disk has ${freeBytes}`,
      );
    }
    const path = `${this.#directory}/outgoing-${randomHex(8)}.db`;
    const bootstrap = this.#bootstrap;
    try {
      const result = await copyInWorker({ source, target: path, bootstrap });
      if ("problem" in result) {
        throw new DkvError(
          result.isCorrupt ? "DATA_CORRUPT" : "INTERNAL",
          `Cannot copy ${source} for a snapshot: ${result.problem}`,
        );
      }
      const { size } = await Deno.stat(path);
      return { path, bytes: size, meta: result.meta };
    } catch (error) {
      await remove(path);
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
      write: async (bytes) => {
        for (let at = 0; at < bytes.length;) {
          at += await file.write(bytes.subarray(at));
        }
      },
      finish: async () => {
        await file.sync();
        file.close();
        await this.#verify(path, meta);
        this.#loaded = { path, loader: await loadKeys(path) };
        const before = this.#arrived.get(nameOf(meta));
        this.#arrived.set(nameOf(meta), { path, index: meta.index });
        if (before !== undefined) await remove(before.path);
      },
      abort: async () => {
        try {
          file.close();
        } catch (error) {
          if (!(error instanceof Deno.errors.BadResource)) throw error;
        }
        await remove(path);
      },
    };
  }

  /** A file from another node must not make this one stop when it is installed. */
  async #verify(path: string, meta: SnapshotMeta): Promise<void> {
    const request = { source: null, target: path, bootstrap: this.#bootstrap };
    const result = await copyInWorker(request);
    const isSame = "meta" in result && nameOf(result.meta) === nameOf(meta);
    if (isSame) return;
    await remove(path);
    const reason = "problem" in result
      ? result.problem
      : `it contains ${nameOf(result.meta)}, not ${nameOf(meta)}`;
    throw new DkvError("MALFORMED", `The snapshot is unusable: ${reason}`);
  }

  /** Replaces the state of the disk with the snapshot that was received for `meta`, and returns its keys. */
  install(disk: ReplicaStorage, meta: SnapshotMeta): KeyLoader {
    const arrived = this.#arrived.get(nameOf(meta));
    assert(
      arrived !== undefined,
      `No snapshot arrived for index ${meta.index}`,
    );
    this.#arrived.delete(nameOf(meta));
    disk.installSnapshot(arrived.path, meta);
    // Older files are obsolete. A newer one may be installed later in the same turn.
    for (const [name, { path, index }] of this.#arrived) {
      if (index > meta.index) continue;
      this.#arrived.delete(name);
      void remove(path);
    }
    const loaded = this.#loaded;
    this.#loaded = null;
    return loaded?.path === arrived.path ? loaded.loader : new KeyLoader();
  }
}

async function loadKeys(path: string): Promise<KeyLoader> {
  const loader = new KeyLoader();
  const rows = new SqliteRows({ path });
  try {
    const endMs = performance.now() + LOAD_MS_MAX;
    while (loader.step(rows) && performance.now() < endMs) {
      // Not `setImmediate`: Deno runs dozens of those in a row before it reads its sockets.
      await new Promise((resolve) => setTimeout(resolve, LOAD_PAUSE_MS));
    }
    return loader;
  } finally {
    rows.abandon();
  }
}

function nameOf({ index, term }: SnapshotMeta): string {
  return `${term}/${index}`;
}

async function copyInWorker(request: CopyRequest): Promise<CopyResult> {
  const worker = new Worker(new URL("./snapshot_worker.ts", import.meta.url), {
    type: "module",
  });
  const { promise, resolve, reject } = Promise.withResolvers<CopyResult>();
  const timer = setTimeout(
    () =>
      resolve({
        problem: "the worker did not finish within 10 minutes",
        isCorrupt: false,
      }),
    COPY_TIMEOUT_MS,
  );
  worker.onmessage = ({ data }: MessageEvent<CopyResult>) => resolve(data);
  worker.onerror = (event) => {
    event.preventDefault();
    reject(
      new DkvError("INTERNAL", `The snapshot worker failed: ${event.message}`),
    );
  };
  worker.postMessage(request);
  try {
    return await promise;
  } finally {
    clearTimeout(timer);
    worker.terminate();
  }
}

async function remove(path: string): Promise<void> {
  for (const suffix of ["", "-wal", "-shm", "-journal"]) {
    try {
      await Deno.remove(path + suffix);
    } catch (error) {
      if (!(error instanceof Deno.errors.NotFound)) throw error;
    }
  }
}

/** Reads a file in pieces of at most `pieceBytes`. */
export async function* readPieces(
  path: string,
  pieceBytes: number,
): AsyncGenerator<Uint8Array> {
  using file = await Deno.open(path);
  while (true) {
    const piece = new Uint8Array(pieceBytes);
    const length = await file.read(piece);
    if (length === null) return;
    yield piece.subarray(0, length);
  }
}

/** Removes the file of a snapshot. */
export async function removeSnapshot({ path }: Snapshot): Promise<void> {
  await remove(path);
}
