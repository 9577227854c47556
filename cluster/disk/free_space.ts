/**
 * How much space the file system has left, and how much a file takes.
 *
 * @module
 */

import { rmSync, statfsSync, statSync } from "node:fs";
import { DkvError } from "../../base/errors.ts";
import { isNoSpace } from "../../base/files/files.ts";

/**
 * Part of the error with which the sender or the receiver of a snapshot refuses it for lack of disk
 * space. The sender looks for these words to show that it is waiting for room.
 */
export const NO_ROOM = "has no room for the copy";

/**
 * The size of the test file of {@linkcode lacksSpace}. It is more than SQLite writes at a time, so
 * the test fails whenever a write of SQLite would fail for lack of space.
 */
const PROBE_BYTES = 128 * 1024;

/**
 * The free space of the file system that contains `path`, in bytes. Returns Infinity if the process
 * lacks Deno's permission for `statfs`, rather than prompt for the permission.
 *
 * @throws {DkvError} DISK_FAILED, for example if the directory is gone
 */
export function availableBytes(path: string): number {
  const { state } = Deno.permissions.querySync({ name: "sys", kind: "statfs" });
  if (state !== "granted") return Infinity;
  try {
    const { bavail, bsize } = statfsSync(path);
    return bavail * bsize;
  } catch (cause) {
    const { message } = cause as Error;
    const text =
      `The disk of ${path} has failed, or the directory is gone: ${message}`;
    throw new DkvError("DISK_FAILED", text, { cause });
  }
}

/** The size of a file; 0 if the file doesn't exist. */
export function fileBytes(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.size ?? 0;
}

/**
 * Tries to write a small test file next to `path`. Returns true if that fails because the disk is
 * full or a disk quota is used up.
 */
export function lacksSpace(path: string): boolean {
  try {
    try {
      Deno.writeFileSync(`${path}-probe`, new Uint8Array(PROBE_BYTES));
    } finally {
      rmSync(`${path}-probe`, { force: true });
    }
    return false;
  } catch (error) {
    return isNoSpace(error);
  }
}
