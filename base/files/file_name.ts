/**
 * Notices that an open file has lost its name, as after `rm`, or to a cleaner of `/tmp`. Writes to
 * such a file still succeed, but they vanish when the process ends.
 *
 * @module
 */

import { statSync } from "node:fs";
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

function inodeOf(path: string): string | null {
  const stats = statSync(path, { throwIfNoEntry: false });
  return stats === undefined ? null : `${stats.dev}/${stats.ino}`;
}
