/**
 * Removes files from the page cache of Linux, with GNU's `dd`, and checks the result with `fincore`
 * from util-linux. Neither needs root, and other programs keep their cached files.
 *
 * @module
 */

import { outcomeOf, outputOf } from "./outcome.ts";

/** A running server may read or write a few pages between the eviction and its check. */
const CACHED_PART_MAX = 0.01;

/** False if `fincore` isn't installed. */
export async function canEvict(): Promise<boolean> {
  const args = ["fincore", "--version"];
  return (await outcomeOf(args, { command: "env" })).success;
}

/**
 * Asks the kernel to drop the files below a directory. Pages that a program has mapped stay in the
 * cache. A file that a running server renames meanwhile may stay, too.
 */
export async function dropFromCache(dir: string): Promise<void> {
  await outcomeOf([
    ...["find", dir, "-type", "f", "-exec", "dd", "of={}", "oflag=nocache"],
    // Without `fdatasync`, the kernel would keep the pages that it hasn't written yet.
    ...["conv=nocreat,notrunc,fdatasync", "count=0", ";"],
  ], { command: "env" });
}

/** Like {@linkcode dropFromCache}, but throws if the files stay in the cache, as on tmpfs. */
export async function evict(dir: string): Promise<void> {
  await dropFromCache(dir);
  const files = await filesBelow(dir);
  const cachedBytes = files.reduce((sum, file) => sum + file.cachedBytes, 0);
  const bytes = files.reduce((sum, file) => sum + file.bytes, 0);
  if (bytes > 0 && cachedBytes <= CACHED_PART_MAX * bytes) return;
  throw new Error(
    `The eviction has failed: ${cachedBytes} of ${bytes} bytes in ${dir} are still cached`,
  );
}

/** Leaves out SQLite's `-shm` files: they have no records, and mapped pages can't be evicted. */
async function filesBelow(dir: string) {
  const lines = await outputOf([
    ...["find", dir, "-type", "f", "!", "-name", "*-shm", "-exec"],
    ...["fincore", "-b", "-n", "-o", "RES,SIZE", "{}", "+"],
  ], { command: "env" });
  return Array.from(
    lines.matchAll(/^ *(\d+) +(\d+)$/gm),
    ([, cached, size]) => ({
      cachedBytes: Number(cached),
      bytes: Number(size),
    }),
  );
}
