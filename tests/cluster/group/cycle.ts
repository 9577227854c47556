/**
 * Runs a group without a node.
 *
 * @module
 */

import type { Group } from "../../../cluster/group/group.ts";

/** Runs both halves of a cycle. A node sends urgent messages between them. */
export function runCycle(group: Group): void {
  group.beginCycle();
  group.endCycle();
}
