/**
 * Runs `dkv` like `jumping_clock_node.ts`, with a balancer that doesn't even out the nodes. In a
 * long run, the balancer would move a replica, and so end calls that the event itself doesn't end.
 *
 * @module
 */

import "../harness/resting_balancer.ts";

await import("./jumping_clock_node.ts");
