/**
 * When the leases that have run out end, for the models of keys and of queues. The models have so
 * few leases that one batch of the expiry ends all of them.
 *
 * @module
 */

type Leases = ReadonlyMap<bigint, { readonly deadlineMs: number }>;

/** The leases that have run out by a log time, in the order in which they end. */
export function dueLeases(leases: Leases, timeMs: number): bigint[] {
  return [...leases]
    .filter(([, { deadlineMs }]) => deadlineMs <= timeMs)
    .sort(([a, x], [b, y]) => x.deadlineMs - y.deadlineMs || (a < b ? -1 : 1))
    .map(([lease]) => lease);
}

/**
 * The leases that end before the commands of a log entry. `lastTimeMs` is the previous entry's log
 * time. Once a pause of the expiry has left a lease behind, all leases wait for the command
 * `expire`.
 */
export function leasesEndedByEntry(
  leases: Leases,
  entry: { lastTimeMs: number; timeMs: number; isExpiryPaused: boolean },
): bigint[] {
  const isBehind = dueLeases(leases, entry.lastTimeMs).length > 0;
  return entry.isExpiryPaused || isBehind
    ? []
    : dueLeases(leases, entry.timeMs);
}
