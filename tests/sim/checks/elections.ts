/**
 * Election safety and leader completeness: each term has at most one leader, and each leader has
 * all committed entries (Raft paper, figure 3). A term starts only with a candidate: a pre-vote
 * doesn't raise any term (Raft thesis, 9.6).
 *
 * @module
 */

import type { MemberId, Message, Term } from "../../../replicate/message.ts";
import { contains } from "../disk.ts";
import type { SimReplica } from "../replica.ts";
import type { Oracle } from "../oracle.ts";
import { must } from "../violation.ts";

/** What a new leader may give as the cause of its election. */
const CAUSES = [
  /^the first election$/,
  /^no leader was heard since this replica started$/,
  /^no heartbeat from \S+ for [1-9]\d* ms$/,
  /^the connection from \S+ ended$/,
  /^\S+ stopped responding$/,
  /^\S+ handed over, because (it|its|an operator|the balancer) /,
  /^\S+ (lost its majority|was removed|began a transfer|was in a later term)/,
];

/** Checks a line of a node's log: a line about a new leader must explain the change. */
export function checkCause(line: string): void {
  if (!line.startsWith("became leader")) return;
  const [, cause = ""] = line.match(/ cause="(.*)"$/) ?? [];
  must(
    CAUSES.some((regexp) => regexp.test(cause)),
    "every change of the leader has a cause",
    () => line,
  );
}

/** The leaders of all terms. */
export class Elections {
  readonly #leaders = new Map<Term, MemberId>();
  readonly #oracle: Oracle;
  /** The highest term in which a member has campaigned. */
  #campaigned: Term;

  constructor(oracle: Oracle) {
    this.#oracle = oracle;
    // A shard that a split has made begins in the term of that split.
    this.#campaigned = oracle.entry(oracle.index)?.term ?? 0;
  }

  /** The number of leaders so far. */
  get count(): number {
    return this.#leaders.size;
  }

  /** A member acts as the leader of a term. */
  leads(member: MemberId, term: Term): void {
    const known = this.#leaders.get(term) ?? member;
    must(
      known === member,
      "one leader per term",
      () => `${known} and ${member} lead in term ${term}`,
    );
    this.#leaders.set(term, member);
  }

  /** Checks a replica after a cycle, before the oracle contains what it committed. */
  afterCycle(replica: SimReplica): void {
    this.#checkTerm(replica);
    const { role, term } = replica.group!.core;
    if (role !== "leader") return;
    const isKnown = this.#leaders.has(term);
    this.leads(replica.member, term);
    if (isKnown) return;
    const last = this.#oracle.entry(this.#oracle.index);
    // Because of log matching, checking the last entry is enough. A leader elected by late votes
    // may lack entries of later terms; it will step down soon.
    must(
      last === undefined || last.term > term ||
        contains(replica.disk.written, last),
      "leader completeness",
      () =>
        `${replica.member} leads in term ${term} without the committed entry ` +
        `${last?.index} of term ${last?.term}`,
    );
  }

  /** Checks a message that a replica sends. */
  sent(message: Message): void {
    if (message.type === "vote" && !message.preVote) this.#rose(message.term);
    // A single voter sends no vote requests, and may die before its first cycle as leader ends.
    const leads = message.type === "heartbeat" || message.type === "append";
    if (leads) this.#rose(message.term);
  }

  #checkTerm(replica: SimReplica): void {
    const { role, term } = replica.group!.core;
    // A candidate that died before it sent a request has at least voted for itself.
    if (role === "candidate" || role === "leader") this.#rose(term);
    // So has a candidate that has begun its next pre-vote within the same cycle.
    for (const { hardState } of [replica.disk.durable, replica.disk]) {
      if (hardState.vote === replica.member) this.#rose(hardState.term);
    }
    must(
      term <= this.#campaigned,
      "only candidates raise terms",
      () =>
        `${replica.member} is in term ${term}, but no node campaigned after term ${this.#campaigned}`,
    );
  }

  #rose(term: Term): void {
    this.#campaigned = Math.max(this.#campaigned, term);
  }
}
