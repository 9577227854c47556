/**
 * Estimates the _load_ of a group from its traffic: the CPU seconds per second that the group costs
 * a node. The balancer and the advice about splits both go by this estimate. A node can't measure
 * the load instead, because it does much of its work for several groups at once.
 *
 * @module
 */

/** The work of a group's leader, either in total or per second. */
export interface Traffic {
  /** The commands that the leader has applied. */
  readonly writes: number;
  /** The reads of clients that the leader has served. */
  readonly reads: number;
  /** The size of the entries that the leader has added to its log. */
  readonly writtenBytes: number;
  /** The size of the values that the leader has read. */
  readonly readBytes: number;
}

/** The measured CPU time, in microseconds, of one unit of each kind of traffic on the leader. */
const LEADER_US: Traffic = {
  writes: 30,
  reads: 15,
  writtenBytes: 0.02,
  readBytes: 0.01,
};
/** The same for each follower. */
const FOLLOWER_US: Traffic = {
  writes: 15,
  reads: 0,
  writtenBytes: 0.015,
  readBytes: 0,
};

/** Makes a {@linkcode Traffic} from the amount of each kind. */
export function trafficOf(amountOf: (kind: keyof Traffic) => number): Traffic {
  return {
    writes: amountOf("writes"),
    reads: amountOf("reads"),
    writtenBytes: amountOf("writtenBytes"),
    readBytes: amountOf("readBytes"),
  };
}

/** The loads on the leader's node and on each follower's node, with this traffic per second. */
export function loadsOf(
  traffic: Traffic,
): { leaderLoad: number; followerLoad: number } {
  const loadAt = (costUs: Traffic) =>
    Object.values(trafficOf((kind) => traffic[kind] * costUs[kind]))
      .reduce((sum, us) => sum + us) / 1e6;
  return { leaderLoad: loadAt(LEADER_US), followerLoad: loadAt(FOLLOWER_US) };
}
