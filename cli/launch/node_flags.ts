/**
 * The flags and environment variables with which a _wrapper_ starts a node. A wrapper is a process
 * that runs dkv as its child, such as the launcher or the command of the npm package. That command
 * runs on Node, so this module imports nothing.
 *
 * @module
 */

/**
 * Settings of glibc's allocator for a node: see mallopt(3). With more than two arenas, the
 * allocator would keep memory that the threads of V8 and SQLite have freed: 50 of 350 MB with a
 * million keys. The two thresholds make it reuse the buffers of large messages, instead of mapping
 * new pages for each message.
 */
export const NODE_VARIABLES: Readonly<Record<string, string>> = {
  MALLOC_ARENA_MAX: "2",
  MALLOC_TRIM_THRESHOLD_: "16777216",
  MALLOC_MMAP_THRESHOLD_: "4194304",
};

/**
 * The flags of V8 for a node. The task `compile` and the npm package set the same flags, and
 * docs/decisions.md has the measurements.
 *
 * - `heap-growing-percent` and `max-semi-space-size` limit how far the heap grows before V8
 *   collects garbage. That saves 100 MB with a million keys, at the same speed.
 * - `no-parallel-scavenge` collects the young generation on the main thread alone. So little
 *   survives there that waking other threads would cost more than it saves.
 * - `no-allocation-site-pretenuring` keeps V8 from creating objects directly in the old generation.
 * - `initial-old-space-size` keeps V8 from marking a small heap several times a second while large
 *   buffers come and go.
 */
export const NODE_V8_FLAGS = [
  "--heap-growing-percent=80",
  "--max-semi-space-size=8",
  "--no-parallel-scavenge",
  "--no-allocation-site-pretenuring",
  "--initial-old-space-size=80",
].join();

/**
 * A wrapper sets this variable to its process id, or to 0 if it doesn't know it. See `parent.ts`.
 */
export const PARENT_VARIABLE = "DKV_PARENT_PID";
/** How often a process checks that its wrapper still runs. */
export const PARENT_POLL_MS = 1000;
