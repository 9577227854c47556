/**
 * Deletes large files without blocking the node. A file system frees the blocks of a file when the
 * file loses its last name, which can take seconds for gigabytes.
 *
 * @module
 */

import { linkSync } from "node:fs";
import { rm } from "node:fs/promises";
import { dirname } from "node:path";
import { MIB } from "../../base/limits.ts";
import { randomHex } from "../../base/random.ts";
import { fileBytes } from "./free_space.ts";

/** A file up to this size is freed within milliseconds, so its space is available at once. */
export const FREED_AT_ONCE_BYTES = 64 * MIB;

/**
 * Calls `unlink`, which deletes the file at `path`, or renames another file over it. A large file
 * gets a second name first, `obsolete-….db`, which another thread deletes afterwards. If the node
 * crashes before that, its next start deletes the second name.
 */
export function freeInBackground(path: string, unlink: () => void): void {
  const secondPath = fileBytes(path) > FREED_AT_ONCE_BYTES
    ? tryLink(path)
    : null;
  try {
    unlink();
  } finally {
    // If the deletion fails, the next start of the node tries again.
    if (secondPath !== null) rm(secondPath, { force: true }).catch(() => {});
  }
}

/** Gives a file a second name. Null if the disk is full, or its file system has no hard links. */
function tryLink(path: string): string | null {
  const secondPath = `${dirname(path)}/obsolete-${randomHex(8)}.db`;
  try {
    linkSync(path, secondPath);
    return secondPath;
  } catch {
    return null;
  }
}
