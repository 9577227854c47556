/**
 * Importing this module keeps the balancers of this isolate from evening out the nodes, which would
 * move leaders and replicas in the middle of a test. Repairs and drains still happen. As a program,
 * the module runs such a node.
 *
 * @module
 */

import { BALANCER_DEFAULTS } from "../../cluster/placement/balancer.ts";

Object.assign(BALANCER_DEFAULTS, { unevenMs: Infinity });
if (import.meta.main) await import("../../cli/node_main.ts");
