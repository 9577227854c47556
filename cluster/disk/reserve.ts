/**
 * Disk space that a node sets aside, so that its groups can still commit when the disk is full. The
 * reserve is a file of zeros, which shrinks when a group needs space.
 *
 * Another program can take the released space first. So a group must be able to postpone its
 * commit; see `redo_log.ts`.
 *
 * @see docs/decisions.md#groups-share-one-reserve-and-postpone-commits
 * @see docs/decisions.md#disk-space-is-reserved-in-advance
 * @module
 */

import { dirname } from "node:path";
import { unlessFull } from "../../base/files.ts";
import { availableBytes, fileBytes } from "./free_space.ts";

const ZEROS = new Uint8Array(1024 * 1024);
/**
 * The least space that the reserve releases at a time: enough for a usual commit and its
 * checkpoint.
 */
const RELEASE_BYTES = 4 * 1024 * 1024;

export class DiskReserve {
  readonly #path: string;
  readonly #fullBytes: number;
  #bytes: number;

  /** The first {@linkcode refill} creates the file. */
  constructor(path: string, bytes: number) {
    this.#path = path;
    this.#fullBytes = bytes;
    this.#bytes = fileBytes(path);
  }

  /**
   * How many bytes the reserve lacks. Above 0 if a part of it was released, and the disk has had no
   * space to refill it.
   */
  get missingBytes(): number {
    return Math.max(0, this.#fullBytes - this.#bytes);
  }

  /** True if the reserve is whole and, together with the free space, has room for `bytes`. */
  hasRoomFor(bytes: number): boolean {
    return this.missingBytes === 0 &&
      bytes <= this.#bytes + availableBytes(dirname(this.#path));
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

  /** Grows the file to its full size, or until the disk is full. */
  refill(): void {
    if (this.missingBytes > 0) this.#resize(this.#fullBytes);
  }

  /**
   * Truncates the file, or extends it with zeros until it has `bytes` or the disk is full. It opens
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
      while (this.#bytes < bytes) {
        this.#bytes += file.writeSync(ZEROS.subarray(0, bytes - this.#bytes));
      }
    });
  }
}
