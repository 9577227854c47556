/**
 * An entry is committed only once a majority has it on disk, and no replica contradicts a vote or a
 * term that it has sent (Raft paper, figure 2). Uses what each disk would contain after a crash.
 *
 * @module
 */

import { hasQuorum } from "../../../replicate/members.ts";
import type {
  Configuration,
  Index,
  MemberId,
  Message,
  Term,
} from "../../../replicate/message.ts";
import { contains, type DiskContents } from "../disk.ts";
import type { SimReplica } from "../replica.ts";
import type { Oracle } from "../oracle.ts";
import { must } from "../violation.ts";

/** The durable contents of all disks. */
export class Durability {
  readonly #oracle: Oracle;
  /** By member. Includes lost disks, because their acknowledgements were correct when sent. */
  readonly #disks = new Map<MemberId, () => DiskContents>();
  /** The votes that replicas have sent, by member and term. */
  readonly #votes = new Map<string, MemberId>();
  /** The replica's configuration before the current cycle. */
  #configuration: Configuration | null = null;
  #led: { term: Term; commit: Index } | null = null;
  #before: Index = 0;

  constructor(oracle: Oracle) {
    this.#oracle = oracle;
  }

  /** A member starts. */
  watch({ member, disk }: SimReplica): void {
    this.#disks.set(member, () => disk.durable);
  }

  /** Checks a message that a replica sends. */
  sent(replica: SimReplica, message: Message): void {
    checkPromise(message, replica.disk.durable);
    const candidate = votedFor(message);
    if (candidate === null) return;
    const { from, term } = message;
    const name = `${from} ${term}`;
    const earlier = this.#votes.get(name) ?? candidate;
    must(
      earlier === candidate,
      "one vote per term",
      () => `${from} votes for ${earlier} and ${candidate} in term ${term}`,
    );
    this.#votes.set(name, candidate);
  }

  beforeCycle(replica: SimReplica): void {
    const { configuration, role, term, commit } = replica.group!.core;
    this.#configuration = configuration;
    this.#led = role === "leader" ? { term, commit } : null;
    this.#before = this.#oracle.index;
  }

  /** Checks a replica after a cycle, once the oracle contains what it committed. */
  afterCycle(replica: SimReplica): void {
    this.#checkOwnTerm(replica);
    const { index } = this.#oracle;
    if (index === this.#before) return;
    const entry = this.#oracle.entry(index)!;
    const isHeld = (member: MemberId) => {
      const held = this.#disks.get(member)?.();
      return held !== undefined && contains(held, entry);
    };
    const { configuration } = replica.group!.core;
    // The cycle may have committed the entry under the configuration before or after it.
    must(
      hasQuorum(configuration, isHeld) ||
        hasQuorum(this.#configuration!, isHeld),
      "durable on a majority before committed",
      () =>
        `${replica.member} committed ${index} of term ${entry.term}, which is durable only on ` +
        `${
          [...this.#disks.keys()].filter(isHeld).join(" ") || "no member"
        } of ` +
        JSON.stringify(configuration),
    );
  }

  /** A leader commits entries by counting copies only in its own term (Raft paper, 5.4.2). */
  #checkOwnTerm(replica: SimReplica): void {
    const { role, term, commit } = replica.group!.core;
    const led = this.#led;
    if (role !== "leader" || led?.term !== term || led.commit >= commit) return;
    const entryTerm = this.#oracle.entry(commit)?.term;
    must(
      entryTerm === term,
      "commits by counting only in the current term",
      () =>
        `${replica.member} leads in term ${term} and commits ${commit} of term ${entryTerm}`,
    );
  }
}

/** The messages that the sender may only send in a term that is on its disk. */
const NEEDS_DURABLE_TERM: ReadonlySet<Message["type"]> = new Set([
  "append",
  "appendReply",
  "appendReject",
  "heartbeat",
  "heartbeatReply",
  "snapshot",
  "timeoutNow",
]);

/**
 * Checks that the sender of a message will keep its term, its vote and its entries after a crash.
 */
export function checkPromise(message: Message, durable: DiskContents): void {
  const { from, term } = message;
  const { hardState } = durable;
  must(
    hardState.term >= term || !NEEDS_DURABLE_TERM.has(message.type),
    "terms are durable before they are sent",
    () =>
      `${from} sends ${message.type} in term ${term}, but its disk has term ${hardState.term}`,
  );
  const candidate = votedFor(message);
  if (candidate !== null) {
    must(
      hardState.term > term ||
        (hardState.term === term && hardState.vote === candidate),
      "durable before voted",
      () =>
        `${from} votes for ${candidate} in term ${term}, but its disk has ` +
        JSON.stringify(hardState),
    );
  } else if (message.type === "appendReply" && message.index > 0) {
    const end = durable.base.index + durable.entries.length;
    must(
      message.index <= end,
      "durable before acknowledged",
      () =>
        `${from} acknowledges ${message.index}, but its disk ends at ${end}`,
    );
  }
}

/** The candidate that a message votes for; null for other messages and for pre-votes. */
function votedFor(message: Message): MemberId | null {
  if (message.type === "vote" && !message.preVote) return message.from;
  const isVote = message.type === "voteReply" && message.granted &&
    !message.preVote;
  return isVote ? message.to : null;
}
