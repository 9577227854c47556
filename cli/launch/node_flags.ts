/**
 * The flags and environment variables with which wrappers start a node. The wrapper of the npm
 * package runs on Node, so this module imports nothing.
 *
 * @module
 */

/**
 * Settings of glibc's allocator for a node: see mallopt(3). With more arenas, it keeps memory that
 * the threads of V8 and SQLite have freed: 50 of 350 MB with a million keys. With the two
 * thresholds, it reuses the buffers of large messages instead of mapping new pages for each.
 */
export const NODE_VARIABLES: Readonly<Record<string, string>> = {
  MALLOC_ARENA_MAX: "2",
  MALLOC_TRIM_THRESHOLD_: "16777216",
  MALLOC_MMAP_THRESHOLD_: "4194304",
};

/**
 * The first two flags limit how far V8 lets the heap grow before it collects garbage: 100 MB less
 * with a million keys, at the same speed. The third keeps V8 from creating objects in the old
 * generation, and the fourth from marking a small heap several times a second while large buffers
 * come and go; docs/decisions.md explains both. The task `compile` and the npm package set the same
 * flags.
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
