/**
 * How much space the file system has left, and how much a file takes.
 *
 * @module
 */

import { statfsSync } from "node:fs";

/** In bytes; Infinity without the permission to find out, which isn't requested. */
export function availableBytes(path: string): number {
  const { state } = Deno.permissions.querySync({ name: "sys", kind: "statfs" });
  if (state !== "granted") return Infinity;
  const { bavail, bsize } = statfsSync(path);
  return bavail * bsize;
}

/** 0 if the file doesn't exist. */
export function fileBytes(path: string): number {
  try {
    return Deno.statSync(path).size;
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) return 0;
    throw error;
  }
}
