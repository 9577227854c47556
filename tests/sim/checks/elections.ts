/**
 * Election safety and leader completeness: each term has at most one leader, and each leader has
 * all committed entries (Raft paper, figure 3).
 *
 * @module
 */

import type { MemberId, Term } from "../../../replicate/message.ts";
import { contains } from "../disk.ts";
import type { SimReplica } from "../replica.ts";
import type { Oracle } from "../oracle.ts";
import { must } from "../violation.ts";

/** The leaders of all terms. */
export class Elections {
  readonly #leaders = new Map<Term, MemberId>();
  readonly #oracle: Oracle;

  constructor(oracle: Oracle) {
    this.#oracle = oracle;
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
}
