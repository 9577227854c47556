/**
 * Recognizes messages that no correct replica sends. The Raft core asserts its invariants, and
 * would stop this node; a message from a defective or hostile node must not do that. So
 * `cluster/group/group.ts` checks each message here, before the core gets it.
 *
 * The checks find only messages that contradict this replica's state. An attacker who poses as a
 * member can still disturb the cluster, for example by winning an election.
 *
 * @module
 */

import type { CoreMessage, Role } from "./effect.ts";
import { configurationProblem } from "./members.ts";
import type { Index, LogEntry, MemberId, Term } from "./message.ts";

/** The state of a replica when it receives a message. */
export interface ReplicaView {
  readonly role: Role;
  readonly term: Term;
  readonly leader: MemberId | null;
  readonly lastIndex: Index;
  /** On a leader, the number of its newest read round. */
  readonly readRound: number;
  /** The term of an entry that is committed and still in the log; otherwise null. */
  committedTerm(index: Index): Term | null;
}

/**
 * How far the term of a message may be ahead of this replica's term. Without a limit, one message
 * with the largest number would leave no term for the next election. A real term rises by one per
 * election, so reaching the limit would take an election every second for half a year.
 */
const TERM_LEAD_MAX = 2 ** 24;

/**
 * Why no correct replica sends this message to a replica in this state; null if a correct replica
 * may send it.
 */
export function impossibleReason(
  message: CoreMessage,
  replica: ReplicaView,
): string | null {
  const { from, term, type } = message;
  if (term > replica.term + TERM_LEAD_MAX) {
    return `term ${term} is far ahead of term ${replica.term}`;
  }
  if (type === "snapshot") {
    return configurationProblem(message.meta.configuration);
  }
  if (term < replica.term) return null; // Any other message of an older term changes nothing.
  const isSameTerm = term === replica.term;
  switch (type) {
    case "append":
    case "heartbeat":
    case "timeoutNow": {
      const { leader } = replica;
      if (isSameTerm && leader !== null && leader !== from) {
        return `${from} acts as the leader, but ${leader} leads in term ${term}`;
      }
      if (type === "append") {
        return entriesProblem(message) ?? conflict(message, replica);
      }
      return type === "heartbeat" && message.commit > replica.lastIndex
        ? `entry ${message.commit} is committed, but the log here ends at ${replica.lastIndex}`
        : null;
    }
    case "appendReply":
      return isSameTerm && replica.role === "leader" &&
          message.index > replica.lastIndex
        ? `entry ${message.index} is acknowledged, but the last one is ${replica.lastIndex}`
        : null;
    case "heartbeatReply":
      return isSameTerm && replica.role === "leader" &&
          message.readRound > replica.readRound
        ? `round ${message.readRound} is confirmed, but the newest is ${replica.readRound}`
        : null;
    default:
      return null;
  }
}

/**
 * Finds an entry in an append that contradicts an entry that is committed here. In Raft, a leader
 * has every committed entry. So the cluster has lost acknowledged writes, for example because a
 * node started with an older copy of its data while the others were down. This replica must then
 * not follow that leader as if nothing had happened.
 */
function conflict(
  { previousIndex, previousTerm, entries }: CoreMessage & { type: "append" },
  replica: ReplicaView,
): string | null {
  const positions = [{ index: previousIndex, term: previousTerm }, ...entries];
  for (const { index, term } of positions) {
    const committed = replica.committedTerm(index);
    if (committed === null || committed === term) continue;
    return `entry ${index} of term ${committed} is committed here, but the leader has one of term ` +
      `${term}: the cluster has lost acknowledged writes`;
  }
  return null;
}

/**
 * Why the entries of an append are malformed, or null. Their indexes must be consecutive, their
 * terms must neither fall nor exceed the leader's term, and their configurations must be valid.
 */
function entriesProblem(
  { term, previousIndex, previousTerm, entries }: CoreMessage & {
    type: "append";
  },
): string | null {
  let last: Pick<LogEntry, "index" | "term"> = {
    index: previousIndex,
    term: previousTerm,
  };
  for (const entry of entries) {
    const isNext = entry.index === last.index + 1 && entry.term >= last.term &&
      entry.term <= term;
    if (!isNext) {
      return `entry ${entry.index} of term ${entry.term} follows entry ${last.index} of term ` +
        `${last.term}`;
    }
    if (entry.type === "configuration") {
      const problem = configurationProblem(entry.configuration);
      if (problem !== null) return problem;
    }
    last = entry;
  }
  return null;
}
