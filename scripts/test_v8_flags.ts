/**
 * The flags of V8 for the processes that run tests and mutants. Nodes and commands in processes of
 * their own keep the product's flags.
 *
 * @module
 */

/**
 * Tests keep all cores busy, and run most functions only for seconds. So these flags save CPU time:
 * V8 optimizes fully only the hottest functions, and collects garbage less often, on one thread.
 */
export const TEST_V8_FLAGS = [
  // V8's defaults, instead of the nodes' lower thresholds.
  "--invocation-count-for-maglev=400",
  "--minimum-invocations-after-ic-update=500",
  "--invocation-count-for-turbofan=60000",
  "--min-semi-space-size=32",
  "--max-semi-space-size=32",
  "--initial-old-space-size=300",
  "--single-threaded-gc",
].join();
