/**
 * Runs `dkv` like `tests/events/jumping_clock_node.ts`. All nodes but one have a small key index,
 * so that faults hit merges, and replicas with different merges compare their state hashes.
 *
 * @module
 */

if (!Deno.args.includes("node1")) await import("../harness/small_key_index.ts");
await import("../events/jumping_clock_node.ts");
