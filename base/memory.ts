/**
 * The memory that a node may use, above which the kernel kills its container.
 *
 * @module
 */

import process from "node:process";
import type { Settings } from "./config.ts";

/** Where a container sees its own limit with cgroup v1. */
const V1_LIMIT_PATH = "/sys/fs/cgroup/memory/memory.limit_in_bytes";

let containerBytes: number | undefined;

/**
 * The lower of the setting `memoryBytesMax` and the limit of the container. The first call must
 * come before the process gives up its permission to run programs.
 */
export function memoryLimitOf({ memoryBytesMax }: Settings): number {
  containerBytes ??= readLimit() || readV1Limit() || Infinity;
  return Math.min(memoryBytesMax, containerBytes);
}

/**
 * Deno 2.9.6 needs `--allow-sys=systemMemoryInfo` for this (`findings/deno-memory-permission.sh`).
 * 0 if unknown.
 */
function readLimit(): number {
  try {
    return process.constrainedMemory();
  } catch (error) {
    if (error instanceof Deno.errors.NotCapable) return 0;
    throw error;
  }
}

/**
 * Deno 2.9.3 misses the limit of Docker with cgroup v1 (`findings/deno-constrained-memory.sh`), and
 * lets only a process with all permissions read `/sys`. 0 or NaN if the limit is unknown.
 */
function readV1Limit(): number {
  const { state } = Deno.permissions.querySync({ name: "run" });
  if (state !== "granted" || Deno.build.os !== "linux") return 0;
  try {
    const cat = new Deno.Command("/bin/cat", { args: [V1_LIMIT_PATH] });
    return Number(new TextDecoder().decode(cat.outputSync().stdout));
  } catch {
    return 0; // An image may have no programs at all.
  }
}
