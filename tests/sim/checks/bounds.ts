/**
 * Memory stays bounded. The limits on appends in flight and on uncommitted entries are invariants
 * of the Raft core, which are checked after each cycle too.
 *
 * @module
 */

import { LIMITS } from "../../../base/limits.ts";
import { DEFAULT } from "../../../store/catalogue/catalogue.ts";
import { activeSessionsMax } from "../../../store/sessions/sessions.ts";
import type { SimReplica } from "../replica.ts";
import { must } from "../violation.ts";

/** The most requests that one client can have pending, including retries. */
const CALLS_PER_CLIENT = 60;

/** Checks a replica after a cycle. */
export function checkBounds(replica: SimReplica, clients: number): void {
  const { cluster: { clock, config, plan }, process } = replica.machine;
  const { id, pending, quiescence, store, watchers } = replica.group!;
  const { sessions, leases } = store.usage.metrics;
  const sessionsMax = activeSessionsMax(LIMITS.sessionsMax, store.state.shard);
  const calls = pending.proposals + pending.reads;
  const bytes = pending.proposalBytes;
  // After a pause, a process gets all requests at once and needs some time to finish them. The
  // operator's changes of the catalogue have the node's own timeout.
  const timeoutMs = Math.max(
    plan.client.timeoutMs,
    id === DEFAULT ? config.settings.requestTimeoutMs : 0,
  );
  const wasPaused = clock.nowMs < process!.pausedUntilMs + 2 * timeoutMs;
  const bounds: readonly [name: string, count: number, max: number][] = [
    ["proposals", pending.proposals, LIMITS.pendingProposalsMax],
    ["bytes of proposals", bytes, LIMITS.pendingProposalBytesMax],
    ["reads", pending.reads, LIMITS.pendingReadsMax],
    // Far below the product's limits, to detect requests that are never removed.
    ["calls", wasPaused ? 0 : calls, CALLS_PER_CLIENT * Math.max(1, clients)],
    // Without ticks, the calls would never time out.
    ["calls while quiescent", quiescence.isQuiescent ? calls : 0, 0],
    ["sessions", sessions, sessionsMax],
    ["leases", leases, LIMITS.leasesMax],
    ["watches", watchers.metrics.watchers, LIMITS.watchersMax],
  ];
  for (const [name, count, max] of bounds) {
    must(
      count <= max,
      "memory is bounded",
      () => `${replica.member} has ${count} ${name}, at most ${max}`,
    );
  }
}
