/**
 * Removes files from the page cache of Linux, with GNU's `dd`, and checks the result with `fincore`
 * from util-linux. Neither needs root, and other programs keep their cached files.
 *
 * @module
 */

import { outcomeOf, outputOf } from "../../tests/harness/outcome.ts";
import { sum } from "./report.ts";

/** A running server may read or write a few pages between the eviction and its check. */
const CACHED_PART_MAX = 0.01;

/** False if `fincore` isn't installed. */
export async function canEvict(): Promise<boolean> {
  const args = ["fincore", "--version"];
  return (await outcomeOf(args, { command: "env" })).success;
}

/** Evicts the files below a directory. Throws if they stay in the cache, as on tmpfs. */
export async function evict(dir: string): Promise<void> {
  for (const { path, cachedBytes } of await filesBelow(dir)) {
    if (cachedBytes === 0) continue;
    // Without `fdatasync`, the kernel would keep the pages that it hasn't written yet.
    const flags = [
      "oflag=nocache",
      "conv=nocreat,notrunc,fdatasync",
      "count=0",
    ];
    await outputOf(["dd", `of=${path}`, ...flags], { command: "env" });
  }
  const files = await filesBelow(dir);
  const cachedBytes = sum(files.map((file) => file.cachedBytes));
  const bytes = sum(files.map((file) => file.bytes));
  if (bytes > 0 && cachedBytes <= CACHED_PART_MAX * bytes) return;
  throw new Error(
    `The eviction has failed: ${cachedBytes} of ${bytes} bytes in ${dir} are still cached`,
  );
}

/** Leaves out SQLite's `-shm` files: they have no records, and mapped pages can't be evicted. */
async function filesBelow(dir: string) {
  const lines = await outputOf([
    ...["find", dir, "-type", "f", "!", "-name", "*-shm", "-exec"],
    ...["fincore", "-b", "-n", "-o", "RES,SIZE,FILE", "{}", "+"],
  ], { command: "env" });
  return Array.from(
    lines.matchAll(/^ *(\d+) +(\d+) (.+)$/gm),
    ([, cached, size, path]) => ({
      path: path!,
      cachedBytes: Number(cached),
      bytes: Number(size),
    }),
  );
}
