/**
 * Disk space that a node sets aside, so that its groups can still commit when the disk is full. The
 * reserve is a file that shrinks when a group needs space. Its bytes are random, because a file
 * system that compresses or deduplicates would store any other bytes in almost no space.
 *
 * A delete writes each key once more before a compaction frees anything, and a compaction may
 * rewrite the whole file. So the reserve grows with the data, and a few rounds of deleting and
 * compacting free a disk of any size.
 *
 * Another program can take the released space first. So a group must be able to postpone its
 * commit; see `redo_log.ts`.
 *
 * All groups share the reserve. With 4 MiB for each group, 64 empty shards would take 256 MiB, and
 * a larger commit would still not fit.
 *
 * On a nearly full disk, a large atomic delete fails with DISK_FULL, and a large lease ends in
 * several revisions. The largest deletes and leases need about 150 MiB of free space, or 1.2 GiB on
 * a node with 16 busy shards.
 *
 * If another program fills the disk at once, the writes of the last moments go into the reserve.
 * With more than about 35 MiB of them, deletes can fail until the journal is shorter. When space
 * comes free, the node refills its reserve first.
 *
 * @module
 */

import { randomFillSync } from "node:crypto";
import { dirname } from "node:path";
import { hasCode } from "../../base/errors.ts";
import { unlessFull } from "../../base/files/files.ts";
import { availableBytes, fileBytes } from "./free_space.ts";

/** The size of the reserve as a fraction of the data, unless `bytesMin` is more. */
const DATA_PART = 1 / 10;
const PIECE = new Uint8Array(1024 * 1024);
/**
 * The least space that the reserve releases at a time: enough for a usual commit and its
 * checkpoint.
 */
const RELEASE_BYTES = 4 * 1024 * 1024;
/** With this much free space, a new reserve begins small, so that it doesn't delay the start. */
const AMPLE_BYTES = 1024 * 1024 * 1024;
/** The reserve grows by at most this much at a time, so that writing it doesn't block the node. */
const GROWTH_BYTES_MAX = 8 * 1024 * 1024;
/** The node refills a used reserve in larger steps, because it refuses writes meanwhile. */
const REFILL_BYTES_MAX = 64 * 1024 * 1024;
/**
 * A reserve that is larger than needed shrinks by at most this much at a time, because the node is
 * blocked while the file system frees the space.
 */
const SHRINK_BYTES_MAX = 32 * 1024 * 1024;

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
  readonly #bytesMin: number;
  /** The size that the data calls for. */
  #wantedBytes: number;
  /** The size that the file should have now, on its way to `#wantedBytes`. */
  #fullBytes: number;
  #bytes: number;
  /** True if the disk had no space for the last change of the file's size. */
  #isDiskFull = false;

  /** The first {@linkcode refill} creates the file. With `bytesMin` 0, there is no reserve. */
  constructor(path: string, bytesMin: number) {
    this.#path = path;
    this.#bytesMin = this.#wantedBytes = bytesMin;
    this.#bytes = fileBytes(path);
    const freeBytes = availableBytes(dirname(path));
    // Infinity means that the free space is unknown, because the process may not ask for it.
    const isAmple = freeBytes >= AMPLE_BYTES && freeBytes < Infinity;
    const firstBytes = Math.min(
      bytesMin,
      isAmple ? GROWTH_BYTES_MAX : Infinity,
    );
    this.#fullBytes = Math.max(firstBytes, this.#bytes);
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
    return Math.max(0, this.#wantedBytes - this.#bytes);
  }

  /**
   * The reserve and the free space together. A failed write counts for more than the report of the
   * file system, which knows no disk quotas, and which the process may not be allowed to ask.
   */
  get roomBytes(): number {
    if (this.#isDiskFull) return this.#bytes;
    return this.#bytes + availableBytes(dirname(this.#path));
  }

  /** True if the reserve and the free space together have room for `bytes`. */
  hasRoomFor(bytes: number): boolean {
    return bytes <= this.#bytes + availableBytes(dirname(this.#path));
  }

  /**
   * Moves the size of the reserve towards its part of `dataBytes`. Call it regularly,
   * because it changes in steps. With `mayShrink` false, the reserve keeps the space that it has.
   */
  provideFor(
    dataBytes: number,
    { mayShrink }: { mayShrink: () => boolean },
  ): void {
    if (this.#bytesMin === 0) return;
    const pieces = Math.floor(DATA_PART * dataBytes / PIECE.length);
    this.#wantedBytes = Math.max(this.#bytesMin, pieces * PIECE.length);
    const fullBytes = Math.min(
      Math.max(this.#wantedBytes, this.#bytes - SHRINK_BYTES_MAX),
      this.#fullBytes + GROWTH_BYTES_MAX,
    );
    if (fullBytes === this.#fullBytes) return;
    if (fullBytes < this.#fullBytes && !mayShrink()) return;
    try {
      this.#resize(fullBytes);
      this.#fullBytes = fullBytes;
    } catch (error) {
      // Clients can take all file descriptors, which must not stop the node. The next call tries
      // again.
      if ((error as { code?: string }).code !== "EMFILE") throw error;
      this.#bytes = fileBytes(this.#path);
    }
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
   * Truncates the file, or extends it by one step towards `bytes`. It opens
   * the file each time, because an operator may have deleted the file to free space.
   */
  #resize(bytes: number): void {
    this.#bytes = 0;
    this.#isDiskFull = !unlessFull(() => {
      const options = { write: true, create: true, mode: 0o600 };
      using file = Deno.openSync(this.#path, options);
      this.#bytes = Math.min(bytes, file.statSync().size);
      file.truncateSync(this.#bytes);
      file.seekSync(0, Deno.SeekMode.End);
      const end = Math.min(bytes, this.#bytes + REFILL_BYTES_MAX);
      while (this.#bytes < end) {
        const piece = randomFillSync(PIECE.subarray(0, end - this.#bytes));
        this.#bytes += file.writeSync(piece);
      }
    });
  }
}
