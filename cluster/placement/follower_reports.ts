/**
 * What the leaders of the groups say about their followers. A follower can't tell that it needs a
 * copy of the data, because only the leader knows where its own log begins. So the leader reports
 * which voters are _behind_, and the leader of `default` also reports which members are _silent_:
 * they haven't answered lately. `redundancy.ts` doesn't count their replicas toward a majority.
 *
 * @module
 */

import type { FollowerReport } from "../../proto/generated/peer.ts";
import { isVoter } from "../../replicate/members.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import { DEFAULT, type GroupId } from "../../store/catalogue/catalogue.ts";

/**
 * A follower that lacks more committed entries is behind, even if the leader has them all. Only a
 * leader keeps a long log for a follower, so the follower may need a copy once this leader stops.
 */
const LAG_ENTRIES_MAX = 1000;

/** What a report needs from the Raft core of a replica. */
export type ReportingCore = Pick<
  ReplicaStatus,
  | "hasCommittedInTerm"
  | "term"
  | "configuration"
  | "firstIndex"
  | "commit"
  | "progress"
>;

/** A replica's report; null unless the replica leads, and a majority has answered it. */
export function followerReportOf(
  group: GroupId,
  core: ReportingCore | undefined,
): FollowerReport | null {
  if (!core?.hasCommittedInTerm) return null;
  const matchMin = Math.max(core.firstIndex - 1, core.commit - LAG_ENTRIES_MAX);
  const behind: string[] = [];
  const silent: string[] = [];
  for (const [member, { match, isActive }] of core.progress()) {
    if (match < matchMin && isVoter(core.configuration, member)) {
      behind.push(member);
    }
    if (group === DEFAULT && !isActive) silent.push(member);
  }
  return { group, term: core.term, behind, silent };
}

/**
 * The newest report about each group. A report outlasts the leader that sent it. Otherwise, a
 * replica that needs a copy would seem healthy during every election.
 */
export class FollowerReports {
  readonly #reports = new Map<GroupId, FollowerReport>();

  get(group: GroupId): FollowerReport | undefined {
    return this.#reports.get(group);
  }

  /** Takes the reports of one node, unless their term is over. Returns true if any is news. */
  receive(reports: readonly FollowerReport[]): boolean {
    const news = reports.filter((report) => this.#isNews(report));
    for (const report of news) this.#reports.set(report.group, report);
    return news.length > 0;
  }

  #isNews({ group, term, behind, silent }: FollowerReport): boolean {
    const last = this.#reports.get(group);
    if (last === undefined) return true;
    if (term !== last.term) return term > last.term;
    return behind.join() !== last.behind.join() ||
      silent.join() !== last.silent.join();
  }

  /** Forgets the reports about deleted groups. */
  retain(exists: (group: GroupId) => boolean): void {
    for (const group of this.#reports.keys()) {
      if (!exists(group)) this.#reports.delete(group);
    }
  }
}
