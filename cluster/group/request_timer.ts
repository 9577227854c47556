/**
 * Finds out where a slow request has spent its time, for the line "slow request" in the node's log.
 * Requests that wait in a queue together also share their log entry or read round, so only the
 * first of them is timed: it takes the longest.
 *
 * @module
 */

/** The parts of a request's time on this node, which add up to `totalMs`. */
export interface RequestTimes {
  readonly totalMs: number;
  /** The time until the request was appended to the log or sent to the leader, without `diskMs`. */
  readonly queueMs: number;
  /** The time in which the node was waiting for its own disk, for any group. */
  readonly diskMs: number;
  /** The rest: the network, the disks of other nodes, and applying the log. */
  readonly replicationMs: number;
}

/** Two clocks of a node, in milliseconds. `diskMs` runs only while the node waits for its disk. */
export interface ClockReading {
  readonly nowMs: number;
  readonly diskMs: number;
}

/** Times the requests of one queue. */
export class RequestTimer {
  readonly #now: () => ClockReading;
  /** The request that is being timed, while it is in the queue; null if there is none. */
  #queued: { submitted?: ClockReading } | null = null;

  constructor(now: () => ClockReading) {
    this.#now = now;
  }

  /** Call for each new request. If it is timed, returns the function to call at its end. */
  start(): (() => RequestTimes) | null {
    if (this.#queued !== null) return null;
    const request: { submitted?: ClockReading } = this.#queued = {};
    const start = this.#now();
    return () => {
      if (this.#queued === request) this.#queued = null;
      const end = this.#now();
      const { submitted = end } = request;
      const diskMs = diskMsBetween(start, submitted) +
        diskMsBetween(submitted, end);
      const queueMs = withoutDiskMs(start, submitted);
      const replicationMs = withoutDiskMs(submitted, end);
      return {
        totalMs: queueMs + diskMs + replicationMs,
        queueMs,
        diskMs,
        replicationMs,
      };
    };
  }

  /** Call when requests have left the queue. */
  submitted(): void {
    if (this.#queued !== null) this.#queued.submitted = this.#now();
    this.#queued = null;
  }
}

/**
 * The time spent waiting for the disk between two moments. A commit may run during a sync, and both
 * add to `diskMs`. So the result is limited to the time that has passed.
 */
function diskMsBetween(from: ClockReading, to: ClockReading): number {
  return Math.round(Math.min(to.diskMs - from.diskMs, to.nowMs - from.nowMs));
}

function withoutDiskMs(from: ClockReading, to: ClockReading): number {
  return Math.round(to.nowMs - from.nowMs) - diskMsBetween(from, to);
}
