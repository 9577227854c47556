/**
 * Gives the space of deleted files back to the file system in small steps.
 *
 * A file system frees all blocks of a file at once when the file has lost its last name and is no
 * longer open. For gigabytes, that occupies the disk for seconds, and every sync of the node waits
 * meanwhile. So the node keeps a large file open while it deletes the name, and then shortens the
 * nameless file from its end:
 *
 * ```text
 *   open ─▶ delete ─▶ wait for readers ─▶ sync the directory ─▶ cut, sync, pause, … ─▶ close
 * ```
 *
 * A crash leaves nothing to clean up, because the operating system frees a file without a name.
 *
 * @module
 */

import { rmSync } from "node:fs";
import { dirname } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { LIMITS, MIB } from "../../base/limits.ts";
import { type DiskSteps, endOf, syncOf } from "./disk_steps.ts";
import { translateErrors } from "./errors.ts";
import { availableBytes, fileBytes } from "./free_space.ts";

/**
 * Freeing pauses between its steps only while the free space on the disk is at least this much
 * more than the size of the files that are still to be freed. On a fuller disk, the pauses could
 * make the node refuse writes for lack of space that a deleted file holds.
 */
const AMPLE_BYTES = 1024 * MIB;

/** How to make {@linkcode ObsoleteFiles}. Only tests need these options. */
export interface ObsoleteFilesOptions {
  /** The free space on the disk of a directory. Default: what the file system reports. */
  readonly availableBytes?: (directory: string) => number;
  /** Waits between two steps. Default: a timer. */
  readonly pause?: (ms: number) => Promise<void>;
}

/** Deletes the files of one node, and frees the large files one after the other. */
export class ObsoleteFiles {
  readonly #availableBytes: (directory: string) => number;
  readonly #pause: (ms: number) => Promise<void>;
  /** The work of other threads that is in progress, each with the SQLite file that it reads. */
  readonly #readers = new Map<Promise<unknown>, string>();
  /** Resolves when the last file in the queue is freed. The next file waits for this promise. */
  #queue: Promise<void> = Promise.resolve();
  /** The space that the deleted files still hold. */
  #heldBytes = 0;

  constructor(options: ObsoleteFilesOptions = {}) {
    this.#availableBytes = options.availableBytes ?? availableBytes;
    this.#pause = options.pause ??
      ((ms) => delay(ms, undefined, { ref: false }));
  }

  /**
   * Tells this object that another thread reads the SQLite file at `path` until `reading` resolves.
   * If the file is deleted meanwhile, it keeps its contents for that long, and so does its
   * write-ahead log. The thread would otherwise report a shortened file as damaged.
   */
  keepFor(path: string, reading: Promise<unknown>): void {
    this.#readers.set(reading, path);
    reading.then(() => this.#readers.delete(reading));
  }

  /** Resolves when the threads that now read a SQLite file, or its write-ahead log, have ended. */
  async readersEnded(path: string): Promise<void> {
    await Promise.all(this.#readersOf(path));
  }

  /**
   * Deletes a SQLite file, with the files that SQLite keeps next to it. If the file is open, close
   * it right afterwards: SQLite closes a file without a name without copying and syncing its log.
   */
  removeDatabase(path: string): void {
    for (const suffix of ["", "-wal", "-shm", "-journal"]) {
      this.remove(path + suffix);
    }
  }

  /**
   * Durably puts the file at `source` in the place of the SQLite file at `path`, if there is one.
   * The write-ahead log of that file must be copied completely. The file may be open: it keeps its
   * contents until after the last step.
   */
  *replaceDatabase(path: string, source: string): DiskSteps {
    // SQLite finds the write-ahead log by its name. A worker that has opened the old file could
    // read it with the log of the new file, and would report damage.
    while (this.#readersOf(path).length > 0) {
      yield endOf(this.readersEnded(path));
    }
    const replacing = Promise.withResolvers<void>();
    this.keepFor(path, replacing.promise);
    try {
      translateErrors(path, () => {
        this.remove(`${path}-wal`);
        this.remove(`${path}-shm`);
        this.remove(path, () => Deno.renameSync(source, path));
      });
      yield syncOf(dirname(path));
    } finally {
      replacing.resolve();
    }
  }

  /**
   * Deletes the file at `path`, if there is one. The name is gone when the method returns, and so
   * is the space of a small file. The space of a large file follows in the background.
   *
   * @param unlink Takes the name from the file in another way, such as by renaming another file
   *   over it. If the file still has a name afterwards, it stays as it is.
   */
  remove(path: string, unlink = () => rmSync(path, { force: true })): void {
    const isLarge = fileBytes(path) > LIMITS.freeStepBytes;
    const file = isLarge ? tryOpen(path) : null;
    try {
      unlink();
    } finally {
      if (file !== null) void this.#free(file, path);
    }
  }

  #readersOf(path: string): Promise<unknown>[] {
    return [...this.#readers]
      .filter(([, database]) => path.startsWith(database))
      .map(([reading]) => reading);
  }

  /** Frees an open file that was at `path`, unless the file still has a name, and closes it. */
  async #free(file: Deno.FsFile, path: string): Promise<void> {
    try {
      const { nlink, size } = file.statSync();
      // For example, an operator may have made a hard link to keep the file.
      if (nlink !== 0) return;
      this.#heldBytes += size;
      await this.readersEnded(path);
      const freeing = this.#queue.then(() =>
        this.#shorten(file, { bytes: size, directory: dirname(path) })
      );
      this.#queue = freeing.catch(() => {});
      await freeing;
    } catch {
      // Closing the file frees the rest at once. The node's next write finds a failed disk.
    } finally {
      file.close();
    }
  }

  /** Truncates a deleted file in steps, until the file is empty. */
  async #shorten(
    file: Deno.FsFile,
    { bytes, directory }: { bytes: number; directory: string },
  ): Promise<void> {
    try {
      // Make the deletion durable first, or a power failure could bring back a truncated file.
      using folder = await Deno.open(directory);
      await folder.sync();
      while (bytes > 0) {
        const beganMs = performance.now();
        const stepBytes = Math.min(bytes, LIMITS.freeStepBytes);
        await file.truncate(bytes - stepBytes);
        // Without the sync, a file system may collect many steps, and free their blocks together.
        await file.sync();
        bytes -= stepBytes;
        this.#heldBytes -= stepBytes;
        const isAmple =
          this.#availableBytes(directory) >= this.#heldBytes + AMPLE_BYTES;
        // A pause as long as the step leaves half of the disk's time to others, on any disk.
        if (isAmple) await this.#pause(performance.now() - beganMs);
      }
    } finally {
      this.#heldBytes -= bytes;
    }
  }
}

/** Null if the file can't be opened for writing. Deleting the file then frees it at once. */
function tryOpen(path: string): Deno.FsFile | null {
  try {
    return Deno.openSync(path, { write: true });
  } catch {
    return null;
  }
}
