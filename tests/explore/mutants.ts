/**
 * Defects of the Raft core that the exhaustive search must detect, in addition to the defects in
 * `tests/sim/mutants.ts`. Most need a rare order of events.
 *
 * @module
 */

import type { Mutant } from "../sim/mutants.ts";

export const CORE_MUTANTS: readonly Mutant[] = [
  {
    name: "append-commits-unverified",
    what: "a follower commits entries beyond the ones an append has verified",
    file: "replicate/follower.ts",
    find: "writer.commitTo(Math.min(message.commit, verified));",
    replace: "writer.commitTo(Math.min(message.commit, log.lastIndex));",
  },
  {
    name: "late-append-truncates",
    what: "an append also replaces entries that are equal",
    file: "replicate/follower.ts",
    find: "writer.append(entries.slice(log.findConflict(entries)));",
    replace: "writer.append(entries);",
  },
  {
    name: "vote-forgotten",
    what: "a restart forgets the vote",
    file: "replicate/term_and_vote.ts",
    find: "this.#vote = hardState.vote;",
    replace: "this.#vote = null;",
  },
  {
    name: "longest-log-wins",
    what: "a candidate needs the longest log, not the last term",
    file: "replicate/log.ts",
    find: "(last.term === this.lastTerm && last.index >= this.lastIndex)",
    replace: "last.index >= this.lastIndex",
  },
  {
    name: "heartbeat-commit-unlimited",
    what: "heartbeats contain the commit index whatever the follower has",
    file: "replicate/leader.ts",
    find: "commit: Math.min(follower.match, this.#host.log.commit),",
    replace: "commit: this.#host.log.commit,",
  },
  {
    name: "early-read",
    what: "a new leader answers reads before it has committed an entry",
    file: "replicate/leader.ts",
    find: "const index = this.hasCommittedInTerm ? log.commit : null;",
    replace: "const index = log.commit;",
  },
  {
    name: "joint-commit-by-new-half",
    what: "during a membership change, the new voters commit alone",
    file: "replicate/members.ts",
    find:
      "return Math.min(index, majorityIndex(configuration.votersOutgoing, matchOf));",
    replace: "return index;",
  },
  {
    name: "joint-vote-by-new-half",
    what: "during a membership change, the new voters elect a leader alone",
    file: "replicate/members.ts",
    find: "hasQuorum(configuration, (id) => votes.get(id) === true)",
    replace:
      "hasQuorum({ ...configuration, votersOutgoing: [] }, (id) => votes.get(id) === true)",
  },
  {
    name: "joint-left-early",
    what: "a leader ends a membership change before all old voters know of it",
    file: "replicate/leader.ts",
    find: "if (index > log.commit) return;\n    if (isJoint(configuration)) {",
    replace: "if (isJoint(configuration)) {",
  },
];
