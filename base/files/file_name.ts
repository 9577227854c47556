/**
 * Notices that an open file has lost its name, as after `rm`, or to a cleaner of `/tmp`. Writes to
 * such a file still succeed, but they vanish when the process ends.
 *
 * @module
 */

import { DkvError, type ErrorCode } from "../errors.ts";

/** The name of an open file. No other file can get its inode for as long as it is open. */
export class FileName {
  readonly #path: string;
  readonly #inode: string | null;

  constructor(path: string) {
    this.#path = path;
    this.#inode = inodeOf(path);
  }

  /** @throws {DkvError} with `code` if the name is gone, or belongs to another file now */
  check(code: ErrorCode = "DISK_FAILED"): void {
    const inode = inodeOf(this.#path);
    if (inode !== null && inode === this.#inode) return;
    throw new DkvError(
      code,
      `${this.#path} was deleted, moved or replaced while it was in use, so further writes would ` +
        "be lost. Find out what has done that, put the file back if it was moved, and start again",
    );
  }
}

/** A node calls this for thousands of files, and `node:fs` takes more than twice as long. */
function inodeOf(path: string): string | null {
  try {
    const { dev, ino } = Deno.statSync(path);
    return `${dev}/${ino}`;
  } catch (error) {
    const { NotADirectory, NotFound } = Deno.errors;
    if (error instanceof NotFound || error instanceof NotADirectory) {
      return null;
    }
    throw error;
  }
}
