/**
 * How much space the file system has left, and how much a file takes.
 *
 * @module
 */

import { rmSync, statfsSync, statSync } from "node:fs";
import { isNoSpace } from "../../base/files.ts";

/** More than SQLite writes at a time. */
const PROBE_BYTES = 128 * 1024;

/** In bytes; Infinity without the permission to find out, which isn't requested. */
export function availableBytes(path: string): number {
  const { state } = Deno.permissions.querySync({ name: "sys", kind: "statfs" });
  if (state !== "granted") return Infinity;
  const { bavail, bsize } = statfsSync(path);
  return bavail * bsize;
}

/** 0 if the file doesn't exist. */
export function fileBytes(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.size ?? 0;
}

/** True if a small file next to `path` finds no space: the disk is full, or a quota is used up. */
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
