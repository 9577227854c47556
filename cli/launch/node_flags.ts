/**
 * The flags and environment variables with which a _wrapper_ starts a node. A wrapper is a process
 * that runs dkv as its child, such as the launcher or the command of the npm package. That command
 * runs on Node.js, so this module imports no code.
 *
 * Launchers run with a node's flags for V8, too. Deno caches one compiled form of each module, and
 * V8 refuses that form under other flags, so both would compile their common modules again at every
 * start. The tasks of `deno.json` read the flags from `v8_flags.txt`, because with `--env-file`, an
 * operator's own `DENO_V8_FLAGS` would replace them.
 *
 * @module
 */

import V8_FLAGS from "./v8_flags.txt" with { type: "text" };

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
 * The flags of V8 for a node. They have a file of their own, which the tasks read, too. A node
 * that is embedded in a program runs with the flags of that program.
 *
 * - `heap-growing-percent` and `max-semi-space-size` limit how far the heap grows before V8
 *   collects garbage. That saves 100 MB with a million keys, at the same speed.
 * - `no-parallel-scavenge` collects the young generation on the main thread alone. So little
 *   survives there that waking other threads costs more than it saves: small calls became a tenth
 *   faster.
 * - `no-allocation-site-pretenuring` keeps V8 from creating objects directly in the old generation.
 *   V8 does that once the objects from one place in the code have lived long, as they do with a
 *   thousand writes in flight, and all later garbage then ends up there. Puts became 12% faster.
 * - `initial-old-space-size` delays full collections of a small heap. V8 counts the memory of
 *   buffers toward the next collection, so with a heap of 30 MB, marking took a third of a leader's
 *   CPU time during large responses. Together with the thresholds above, the flag made lists of
 *   1 MB twice as fast. A busy node with few keys has up to 80 MB more resident memory for it.
 * - `invocation-count-for-*` and `minimum-invocations-after-ic-update` make V8 use its quick
 *   optimizer, Maglev, ten times sooner, and its best optimizer, TurboFan, three times sooner. A
 *   single call runs about a thousand small functions once each, and V8 counts for each function by
 *   itself. So a node with few requests would otherwise stay slow for minutes. The price is more
 *   CPU time in a node's first seconds, of which the compilers take half.
 * - `concurrent-*-max-threads` gives each optimizer one thread. With more, the compilers of new
 *   nodes take all cores of a small machine, and calls wait for tens of milliseconds. Less inlining
 *   would shorten the compilations, too, but makes warm nodes no faster, and some bulk work slower.
 * - `no-maglev-destroy-on-background` frees the memory of each of Maglev's jobs when it ends. In V8
 *   15.8, Maglev's thread would free it only once no other job waits. On a busy machine, a new node
 *   would then grow by 150 MB, which the allocator keeps.
 */
export const NODE_V8_FLAGS: string = V8_FLAGS.trim();

/**
 * A wrapper sets this variable to its process id, or to 0 if it doesn't know it. See `parent.ts`.
 */
export const PARENT_VARIABLE = "DKV_PARENT_PID";
/** How often a process checks that its wrapper still runs. */
export const PARENT_POLL_MS = 1000;
