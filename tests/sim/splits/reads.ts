/**
 * The reads of the database that splits, and their check. A read must show exactly the keys that
 * its client means by the shard's name, whatever the shard holds or owns by now.
 *
 * @module
 */

import { allSteps } from "../../../base/resources/scheduler.ts";
import type { ShardRange } from "../../../proto/formats/shard_layout.ts";
import type { Entry, Index, Range } from "../../../proto/generated/kvstore.ts";
import type { ReadCaller, ReadGate } from "../../../cluster/group/read_gate.ts";
import { isOneKey, type Key, rangeAfter } from "../../../store/range.ts";
import { deadlineOf, isDeadline } from "../../../proto/formats/deadline.ts";
import { indexQuery } from "../../store/requests.ts";
import { answerOf } from "../../store/indexes/index_model.ts";
import { isSameEntry, show, textOf } from "../checks/states.ts";
import { must } from "../violation.ts";
import { isIn, owns } from "./keys.ts";
import type { ShardHistory } from "./shard_history.ts";

export interface Read {
  readonly range: Range;
  /** 0 for the newest. */
  readonly revision: number;
  readonly allowStale: boolean;
  /** Set for a query, whose `range` has the records of this index. */
  readonly index?: Index;
}

export interface ReadReply {
  readonly type: "read";
  readonly revision: number;
  /** The Unix time in the replica's log, by which a read of the present must hide keys. */
  readonly expiredUntilMs: number;
  /** The code of the error if the index can't be queried. */
  readonly entries: readonly Entry[] | string;
}

/** What a client knew to be committed when it began a read. */
export interface Known {
  /** The revision of the last change of each key. */
  readonly revisions: ReadonlyMap<Key, number>;
  /** The prefixes that had an index. */
  readonly indexed: ReadonlySet<Key>;
}

/** Most lists need several such pages. */
const SMALL_PAGE = {
  limit: 3,
  keysOnly: false,
  reverse: false,
  bytesMax: Infinity,
};

/** Reads at a gate that has waited. */
export function readAt(
  gate: ReadGate,
  read: Read,
  reader: ReadCaller,
): ReadReply {
  const { range, index } = read;
  const access = { type: "read", range } as const;
  using views = gate.open(access, reader);
  const { expiredUntilMs } = views.timeline.state;
  const reply = {
    type: "read",
    revision: views.keys.revision,
    expiredUntilMs,
  } as const;
  if (isOneKey(range)) {
    const entry = gate.get(access, reader);
    return { ...reply, entries: entry === null ? [] : [entry] };
  }
  if (index !== undefined) {
    const answer = answerOf(indexQuery(index), views.keys);
    const entries = typeof answer === "string" ? answer : answer.entries;
    return { ...reply, entries };
  }
  const entries: Entry[] = [];
  for (let rest = range;;) {
    const page = allSteps(views.keys.page(rest, SMALL_PAGE));
    entries.push(...page.entries);
    if (!page.more) return { ...reply, entries };
    rest = rangeAfter(rest, { entries: page.entries, reverse: false });
  }
}

/** Checks a reply. `meant` is the range of the shard as the client has named it. */
export function checkRead(
  { read, reply, known }: { read: Read; reply: ReadReply; known: Known },
  { history, meant }: { history: ShardHistory; meant: ShardRange },
): void {
  const isLinearizable = !read.allowStale && read.revision === 0;
  const { entries, revision } = reply;
  if (typeof entries === "string") {
    return must(
      entries === "INDEX_NOT_READY" || !isLinearizable ||
        !known.indexed.has(read.range.start),
      "indexes go on after a split",
      () => `the query of ${read.range.start} fails with ${entries}`,
    );
  }
  const isWanted = (key: Key) => isIn(read.range, key) && owns(meant, key);
  // A stale read hides the keys whose TTL has ended by the clock of its node.
  const mayBeHidden = ({ key, lease }: Entry) =>
    read.allowStale && isDeadline(lease) &&
    !entries.some((entry) => entry.key === key);
  const expected = history.entriesAt(revision, isWanted)
    .filter(({ lease }) =>
      read.revision !== 0 || deadlineOf(lease) > reply.expiredUntilMs
    )
    .filter((entry) => !mayBeHidden(entry));
  if (read.index) {
    expected.sort((left, right) => fieldOf(left) - fieldOf(right));
  }
  must(
    entries.length === expected.length &&
      entries.every((entry, at) => isSameEntry(entry, expected[at]!)),
    "reads show the shard that they name",
    () =>
      `${JSON.stringify(read)} gets [${entries.map(show)}] at ${revision}, ` +
      `expected [${expected.map(show)}]`,
  );
  if (!isLinearizable) return;
  const seen = history.at(revision);
  for (const [key, changed] of known.revisions) {
    must(
      !isWanted(key) || (seen.get(key)?.revision ?? 0) >= changed,
      "linearizable",
      () => `a read at ${revision} misses the change of ${key} at ${changed}`,
    );
  }
}

function fieldOf({ value }: Entry): number {
  return JSON.parse(textOf(value)).a;
}
