/**
 * Disk space that a node sets aside, so that its groups can still commit when the disk is full. The
 * reserve is a file of zeros, which shrinks when a group needs space.
 *
 * A delete writes each key once more before a compaction frees anything. So the reserve also grows
 * with the keys of the node, and a full disk always has room to delete all of them.
 *
 * Another program can take the released space first. So a group must be able to postpone its
 * commit; see `redo_log.ts`.
 *
 * All groups share the reserve. With 4 MiB for each group, 64 empty shards would take 256 MiB, and
 * a larger commit would still not fit.
 *
 * @module
 */

import { dirname } from "node:path";
import { hasCode } from "../../base/errors.ts";
import { unlessFull } from "../../base/files.ts";
import { availableBytes, fileBytes } from "./free_space.ts";

const ZEROS = new Uint8Array(1024 * 1024);
/**
 * The least space that the reserve releases at a time: enough for a usual commit and its
 * checkpoint.
 */
const RELEASE_BYTES = 4 * 1024 * 1024;
/**
 * The most disk space that a byte of a delete takes. A delete drives merges only in proportion to
 * its own size, so it copies just a part of an index that consists mostly of history.
 */
const DELETION_FACTOR_MAX = 4;
/**
 * While the disk has this much more free space than the deletes need, the file holds no space for
 * them. Otherwise, every node would write zeros for each new key, however empty its disk is.
 */
const AMPLE_BYTES = 1024 * 1024 * 1024;
/**
 * The reserve grows by at most this much at a time, so that writing zeros doesn't block the node.
 */
const GROWTH_BYTES_MAX = 8 * 1024 * 1024;
/** The node refills a used reserve in larger steps, because it refuses writes meanwhile. */
const REFILL_BYTES_MAX = 64 * 1024 * 1024;
/**
 * A reserve that is larger than needed shrinks by at most this much at a time, because the node is
 * blocked while the file system frees the space.
 */
const SHRINK_BYTES_MAX = 32 * 1024 * 1024;

/**
 * How much a replica's file may grow while all its keys are deleted. The deletes count twice,
 * because SQLite's pages can be half empty. The undo log keeps each old page of the key index that
 * a merge frees meanwhile. Partial commits keep the write-ahead log within the fixed part of the
 * reserve.
 *
 * A closer estimate would do harm: the delete of a few keys would take more space than the reserve
 * gives up for them, and leave a full disk full.
 */
export function deletionSpaceOf(
  { deletionBytes }: { readonly deletionBytes: number },
  index: { readonly bytes: number },
): number {
  return Math.min(
    2 * deletionBytes + index.bytes,
    DELETION_FACTOR_MAX * deletionBytes,
  );
}

/** Calls `write`, and tries again while the disk is full and `release` frees some space. */
export function usingReserve<T>(write: () => T, release: () => boolean): T {
  for (;;) {
    try {
      return write();
    } catch (error) {
      if (!hasCode(error, "DISK_FULL") || !release()) throw error;
    }
  }
}

export class DiskReserve {
  readonly #path: string;
  /** The size of the reserve without the space for deletes. */
  readonly #baseBytes: number;
  /** The size that the file should have now. */
  #fullBytes: number;
  #bytes: number;
  /** The space that deletes need. */
  #neededBytes = 0;

  /** The first {@linkcode refill} creates the file. */
  constructor(path: string, bytes: number) {
    this.#path = path;
    this.#baseBytes = bytes;
    this.#bytes = fileBytes(path);
    this.#fullBytes = Math.max(bytes, this.#bytes);
  }

  /**
   * How many bytes the reserve lacks. Above 0 if a part of it was released, and the disk has had no
   * space to refill it.
   */
  get missingBytes(): number {
    return Math.max(0, this.#fullBytes - this.#bytes);
  }

  /** The free space that the reserve will take before the disk is full. */
  get unclaimedBytes(): number {
    return Math.max(0, this.#baseBytes + this.#neededBytes - this.#bytes);
  }

  /** True if the reserve and the free space together have room for `bytes`. */
  hasRoomFor(bytes: number): boolean {
    return bytes <= this.#bytes + availableBytes(dirname(this.#path));
  }

  /**
   * Moves the size of the reserve towards the `deletionBytes` that deletes need. Call it regularly,
   * because it changes in steps. With `mayShrink` false, the reserve keeps the space that it has.
   */
  provideFor(
    deletionBytes: number,
    { mayShrink }: { mayShrink: () => boolean },
  ): void {
    const steps = Math.floor(deletionBytes / ZEROS.length);
    const neededBytes = this.#neededBytes = steps * ZEROS.length;
    const isAmple = neededBytes === 0 ||
      this.hasRoomFor(2 * neededBytes + AMPLE_BYTES);
    const wantedBytes = this.#baseBytes + (isAmple ? 0 : neededBytes);
    const fullBytes = Math.min(
      Math.max(wantedBytes, this.#bytes - SHRINK_BYTES_MAX),
      this.#fullBytes + GROWTH_BYTES_MAX,
    );
    if (fullBytes === this.#fullBytes) return;
    if (fullBytes < this.#fullBytes && !mayShrink()) return;
    this.#fullBytes = fullBytes;
    this.#resize(fullBytes);
  }

  /**
   * Shrinks the file to free at least `bytes` on the disk, or all that is left of the reserve.
   * Returns false if the reserve was already empty.
   */
  release(bytes = 0): boolean {
    if (this.#bytes === 0) return false;
    this.#resize(Math.max(0, this.#bytes - Math.max(bytes, RELEASE_BYTES)));
    return true;
  }

  /** Grows the file by one step towards its full size, as far as the disk has room. */
  refill(): void {
    if (this.missingBytes > 0) this.#resize(this.#fullBytes);
  }

  /**
   * Truncates the file, or extends it with zeros by one step towards `bytes`. It opens
   * the file each time, because an operator may have deleted the file to free space.
   */
  #resize(bytes: number): void {
    this.#bytes = 0;
    unlessFull(() => {
      const options = { write: true, create: true, mode: 0o600 };
      using file = Deno.openSync(this.#path, options);
      this.#bytes = Math.min(bytes, file.statSync().size);
      file.truncateSync(this.#bytes);
      file.seekSync(0, Deno.SeekMode.End);
      const end = Math.min(bytes, this.#bytes + REFILL_BYTES_MAX);
      while (this.#bytes < end) {
        this.#bytes += file.writeSync(ZEROS.subarray(0, end - this.#bytes));
      }
    });
  }
}
