/**
 * Combines what the shards report about a queue that is declared for all tenants.
 *
 * @module
 */

import type { QueueStatus } from "../../proto/generated/kvstore_client.ts";

/** The status of a declaration in two shards together. */
export function sumOfStatuses(
  a: QueueStatus,
  b: QueueStatus,
): QueueStatus {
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
export function byUrgency(a: QueueStatus, b: QueueStatus): number {
  return b.dead - a.dead || b.ageMs - a.ageMs;
}
