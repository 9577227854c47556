/**
 * Finds the changes that a shard of the simulator's split database has made since a revision, so
 * that a client can revert them. The revision may be from before the shard's split.
 *
 * @module
 */

import { allSteps } from "../../../base/resources/scheduler.ts";
import type { ReadCaller, ReadGate } from "../../../cluster/group/read_gate.ts";
import type { ShardRange } from "../../../proto/formats/shard_layout.ts";
import type { DiffPage } from "../../../store/reads/history.ts";
import { show } from "../checks/states.ts";
import { must } from "../violation.ts";
import { isIn, owns, RECORDS } from "./keys.ts";
import type { ShardHistory } from "./shard_history.ts";

export interface DiffReply extends DiffPage {
  readonly type: "diff";
  readonly fromRevision: number;
}

/** Finds the records that have changed since a revision, at a gate that has waited. */
export function diffAt(
  gate: ReadGate,
  fromRevision: number,
  reader: ReadCaller,
): DiffReply {
  using views = gate.open({ type: "read", range: RECORDS }, reader);
  const query = { range: RECORDS, fromRevision, toRevision: 0, limit: 100 };
  return {
    type: "diff",
    fromRevision,
    ...allSteps(views.history.diff({ ...query, wallMs: 0 })),
  };
}

/**
 * Checks a reply. `meant` is the range of the shard as the client has named it. The keys that the
 * shard has given away must not seem deleted, or a revert would try to bring them back.
 */
export function checkDiff(
  { differences, fromRevision, toRevision }: DiffReply,
  { history, meant }: { history: ShardHistory; meant: ShardRange },
): void {
  const before = history.at(fromRevision);
  const found = differences.map(({ from, to }) =>
    `${show(from)} to ${show(to)}`
  );
  const expected = [...history.at(toRevision).values()]
    .filter(({ key }) => isIn(RECORDS, key) && owns(meant, key))
    .sort((left, right) => left.key < right.key ? -1 : 1)
    .map(({ key, entry }) => [before.get(key)?.entry ?? null, entry] as const)
    .filter(([from, to]) => `${from?.value}` !== `${to?.value}`)
    .map(([from, to]) => `${show(from)} to ${show(to)}`);
  must(
    found.join() === expected.join(),
    "the history reaches back before a split",
    () =>
      `from ${fromRevision} to ${toRevision}: [${found}], expected [${expected}]`,
  );
}
