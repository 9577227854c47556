/**
 * Fills the memory that a real node has for the heads of messages.
 *
 * @module
 */

import { MIB } from "../../base/limits.ts";
import type { Client } from "../../client/client.ts";

/** The smallest node, which has 16 MiB for messages, and as much for its cached keys. */
export const SMALL_NODE = {
  nodes: 1,
  settings: { memoryBytesMax: 256 * MIB, tickMs: 10 },
};

/** The queue of a message takes ten times the memory of the message, so each gets its own. */
const QUEUES_PER_MIB = 350;

/** Adds messages that take about this much memory, in one transaction. Returns their queues. */
export async function addMessages(kv: Client, mib: number) {
  const queues = Array.from(
    { length: mib * QUEUES_PER_MIB },
    (_, at) => kv.queue(`jobs${at}`),
  );
  const write = kv.atomic();
  for (const queue of queues) write.enqueue(queue, "job");
  await write.commit();
  return queues;
}
