/**
 * The snapshot files of one replica in a real process: outgoing files, which a worker copies from
 * the replica's SQLite file, and incoming files, which replace it once they are complete.
 *
 * @module
 */

import { DkvError, hasClass } from "../../base/errors.ts";
import { NEW_FILE, readPieces, writeAll } from "../../base/files/files.ts";
import { watchSync } from "../../base/files/pending_syncs.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Scheduler, Steps } from "../../base/resources/scheduler.ts";
import type { Configuration, SnapshotMeta } from "../../replicate/message.ts";
import { StoreLoader } from "../../store/store_loader.ts";
import type { DiskSteps } from "../disk/disk_steps.ts";
import type { Draft } from "../disk/draft.ts";
import { translateError, translateErrors } from "../disk/errors.ts";
import { fileBytes } from "../disk/free_space.ts";
import type { ObsoleteFiles } from "../disk/obsolete_files.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import {
  incomingPath,
  SMALL_FILE_BYTES,
  type SnapshotWorkers,
} from "../disk/snapshots.ts";
import { metaOf, type SqliteRows } from "../disk/sqlite.ts";
import { nodeOfMember } from "../peer/identity.ts";
import type { Peers } from "../peer/peers.ts";
import { toDkvError } from "../peer/rpc.ts";
import type {
  Done,
  IncomingFile,
  OutgoingFile,
  SnapshotFiles,
} from "./snapshot_files.ts";

export interface SnapshotsOptions {
  readonly disk: Pick<ReplicaStorage, "path" | "installSnapshot">;
  /** The members with which the group began. They count until the file has a configuration. */
  readonly bootstrap: Configuration;
  /** The path of the data directory, and the objects that copy, verify and delete its files. */
  readonly files: {
    readonly path: string;
    readonly workers: SnapshotWorkers;
    readonly obsolete: Pick<ObsoleteFiles, "removeDatabase" | "readersEnded">;
    openDraft(path: string): Draft;
  };
  readonly scheduler: Scheduler;
  readonly sendSnapshot: Peers["sendSnapshot"];
}

export function snapshotFilesOf(options: SnapshotsOptions): SnapshotFiles {
  const { disk, files: { workers } } = options;
  return {
    copy: (done) =>
      void copy(options).then(done, (error) => done(toDkvError(error))),
    verify: (done) => report(workers.verify(disk.path), done),
    create: (meta) => new ReceivedFile(meta, options),
  };
}

async function copy(
  { disk, bootstrap, files, sendSnapshot }: SnapshotsOptions,
): Promise<OutgoingFile> {
  const { path, meta, bytes } = await files.workers.copy(disk.path, bootstrap);
  const read = (start: number) =>
    readPieces(path, LIMITS.snapshotChunkBytes, { start });
  return {
    meta,
    bytes,
    send(snapshot, done) {
      const controller = new AbortController();
      const source = { ...snapshot, read, signal: controller.signal };
      report(sendSnapshot(nodeOfMember(snapshot.message.to), source), done);
      return () => controller.abort();
    },
    remove: () => files.obsolete.removeDatabase(path),
  };
}

class ReceivedFile implements IncomingFile {
  readonly #meta: SnapshotMeta;
  readonly #options: SnapshotsOptions;
  readonly #path: string;
  readonly #file: Deno.FsFile;
  /** Loads the store beforehand, so that the installation is short. */
  readonly #loader = new StoreLoader();
  /** Settles when all operations so far have ended. After a failure, no further operation runs. */
  #work: Promise<void> = Promise.resolve();
  /** The received file, opened with SQLite; null until the file is complete. */
  #draft: Draft | null = null;
  #unsyncedBytes = 0;
  #isRemoved = false;

  constructor(meta: SnapshotMeta, options: SnapshotsOptions) {
    const path = incomingPath(options.files.path);
    this.#meta = meta;
    this.#options = options;
    this.#path = path;
    this.#file = translateErrors(path, () => Deno.openSync(path, NEW_FILE));
  }

  append(bytes: Uint8Array, done: Done): void {
    this.#enqueue(async () => {
      await writeAll(this.#file, bytes);
      this.#unsyncedBytes += bytes.length;
      if (this.#unsyncedBytes < LIMITS.copySyncBytes) return;
      this.#unsyncedBytes = 0;
      await watchSync(this.#file.syncData(), { bytes: LIMITS.copySyncBytes });
    }, done);
  }

  load(done: Done): void {
    this.#enqueue(async () => {
      await watchSync(this.#file.sync(), { bytes: this.#unsyncedBytes });
      // Closing any descriptor of a file releases all locks of the process on that file. So the
      // descriptor must be closed before SQLite opens the file.
      this.#file.close();
      await this.#verifyAndLoad().catch((error) => {
        // A lack of room or a shutdown is a problem of this node, not of the snapshot.
        if (hasClass(error, "full", "unavailable")) throw error;
        const text = `The snapshot is unusable: ${error.message}`;
        throw new DkvError("MALFORMED", text);
      });
      // The installation must wait for the workers that read the replica's old file. It is better
      // to wait now, while the replica still works.
      const { disk, files } = this.#options;
      await files.obsolete.readersEnded(disk.path);
    }, done);
  }

  *install(): DiskSteps<StoreLoader> {
    yield* this.#options.disk.installSnapshot(this.#draft!, this.#meta);
    return this.#loader;
  }

  remove(): void {
    this.#isRemoved = true;
    report(this.#work, () => {
      this.#file[Symbol.dispose](); // It may be closed already.
      if (this.#draft !== null) this.#draft.discard();
      else this.#options.files.obsolete.removeDatabase(this.#path);
    });
  }

  #enqueue(operation: () => Promise<void>, done: Done): void {
    this.#work = this.#work.then(operation).catch((error) => {
      throw translateError(this.#path, error);
    });
    report(this.#work, done);
  }

  /**
   * Checks the file, and loads its store. A bad file must be refused now: during its installation,
   * an error would stop this replica, or the whole node.
   */
  async #verifyAndLoad(): Promise<void> {
    if (this.#isRemoved) return;
    const { bootstrap, files, scheduler } = this.#options;
    const { rows } = this.#draft = files.openDraft(this.#path);
    const found = nameOf(metaOf(rows, bootstrap));
    if (found !== nameOf(this.#meta)) {
      throw new Error(`it contains ${found}, not ${nameOf(this.#meta)}`);
    }
    const complete = (steps: Steps<void>) =>
      scheduler.complete(this.#untilRemoved(steps), { priority: "bulk" });
    if (fileBytes(this.#path) <= SMALL_FILE_BYTES) {
      await complete(rows.verifyInSteps());
      return await complete(this.#loadStore(rows));
    }
    const loading = complete(this.#loadStore(rows));
    const verifying = files.workers.verify(this.#path);
    // Both must end before a failure is reported, because `remove` then deletes their file.
    await Promise.allSettled([loading, verifying]);
    await verifying;
    await loading;
  }

  *#loadStore(rows: SqliteRows): Steps<void> {
    while (this.#loader.step(rows)) yield;
  }

  *#untilRemoved(steps: Steps<void>): Steps<void> {
    while (!this.#isRemoved && !steps.next().done) yield;
  }
}

function report(work: Promise<void>, done: Done): void {
  work.then(() => done(null), (error) => done(toDkvError(error)));
}

function nameOf({ index, term }: SnapshotMeta): string {
  return `${term}/${index}`;
}
