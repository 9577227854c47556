/**
 * Election safety and leader completeness: each term has at most one leader, and each leader has
 * all committed entries (Raft paper, figure 3). A term starts only with a candidate: a pre-vote
 * doesn't raise any term (Raft thesis, 9.6).
 *
 * @module
 */

import type { Index, MemberId, Term } from "../../../replicate/message.ts";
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
  /** The highest term in which a member has campaigned, and has its own vote on its disk. */
  #campaigned: Term;
  /** For a shard that a split has made, the index of the split entry; otherwise 0. */
  readonly #splitIndex: Index;

  constructor(oracle: Oracle) {
    this.#oracle = oracle;
    // A shard that a split has made begins in the term of that split.
    this.#campaigned = oracle.entry(oracle.index)?.term ?? 0;
    this.#splitIndex = oracle.index;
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
    const { role, term, lastIndex } = replica.group!.core;
    // Otherwise, a majority of empty replicas could elect a leader without the shard's data.
    must(
      role === "follower" || lastIndex >= this.#splitIndex,
      "a replica of a new shard campaigns only with the shard's data",
      () => `${replica.member} is ${role}, and its log ends at ${lastIndex}`,
    );
    if (role !== "leader") return;
    const isKnown = this.#leaders.has(term);
    this.leads(replica.member, term);
    if (isKnown) return;
    const { hardState } = replica.disk.durable;
    must(
      hardState.term === term && hardState.vote === replica.member,
      "a candidate counts its own vote only once it is durable",
      () =>
        `${replica.member} leads in term ${term}, but its disk has ` +
        JSON.stringify(hardState),
    );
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

  /** Call when a replica sends a message: it may die before its cycle ends. */
  sent(replica: SimReplica): void {
    this.#noteCampaign(replica);
  }

  #checkTerm(replica: SimReplica): void {
    const { member, disk: { hardState } } = replica;
    const { role, term } = replica.group!.core;
    this.#noteCampaign(replica);
    // A candidate enters its term before its vote is durable, and with a slow disk, it may even
    // begin its next pre-vote. Such a vote explains the term of the candidate, and of nobody else.
    const isOwnTerm = role === "candidate" ||
      (hardState.term === term && hardState.vote === member);
    must(
      term <= this.#campaigned || isOwnTerm,
      "only candidates raise terms",
      () =>
        `${member} is in term ${term}, but no node campaigned after term ${this.#campaigned}`,
    );
  }

  #noteCampaign({ member, disk }: SimReplica): void {
    const { term, vote } = disk.durable.hardState;
    if (vote === member) this.#campaigned = Math.max(this.#campaigned, term);
  }
}
