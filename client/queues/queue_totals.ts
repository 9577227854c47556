/**
 * Combines what the shards report about a queue that is declared for all tenants, for the client
 * library and the console.
 *
 * @module
 */

import type { QueueStatus } from "../../proto/generated/kvstore_client.ts";

/** The client and the console have different types for the path of a queue. */
type Counts = Omit<QueueStatus, "queue">;

/** The status of a declaration in two shards together. */
export function sumOfStatuses<Status extends Counts>(
  a: Status,
  b: Status,
): Status {
  return {
    ...a,
    ready: a.ready + b.ready,
    blocked: a.blocked + b.blocked,
    delayed: a.delayed + b.delayed,
    running: a.running + b.running,
    dead: a.dead + b.dead,
    completed: a.completed + b.completed,
    tenants: (a.tenants ?? 0) + (b.tenants ?? 0),
    enqueuedTotal: a.enqueuedTotal + b.enqueuedTotal,
    completedTotal: a.completedTotal + b.completedTotal,
    failedTotal: a.failedTotal + b.failedTotal,
    ageMs: Math.max(a.ageMs, b.ageMs),
    // After an interrupted resume, the shards that are still paused must not go unnoticed.
    isPaused: a.isPaused || b.isPaused,
    // Each listener is in all shards.
    listeners: Math.max(a.listeners, b.listeners),
  };
}

/** Sorts the queues of tenants: the most dead letters first, and then the longest wait. */
export function byUrgency(a: Counts, b: Counts): number {
  return b.dead - a.dead || b.ageMs - a.ageMs;
}
