/**
 * One step of the _build_ of a secondary index: adds the entries of the next few records that are
 * older than the index. Newer records get their entries when they are written (`upkeep.ts`).
 *
 * The size of a step depends only on the state, so all replicas end it at the same record.
 * `lifecycle.ts` runs the steps. A step counts its work twice: `stepBudget` says when to pause,
 * which differs between replicas, and `budget` has the work of the command, on which all agree.
 *
 * @module
 */

import { KIB, LIMITS, MIB } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { type Meter, WORK, workToRead } from "../../base/resources/work.ts";
import {
  isUnindexable,
  type Tuple,
  type Tuples,
} from "../../proto/formats/index_entry.ts";
import type { StoredIndex } from "../../proto/generated/entry.ts";
import type { CommandBudget } from "../budgets/command_budget.ts";
import type { ExpiredKeys } from "../deadlines/expired_keys.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import type { StepBudget } from "../budgets/step_budget.ts";
import type { Key, KeyVersion } from "../range.ts";
import type { Range } from "../../proto/generated/kvstore.ts";
import { type ErrorResult, isErrorResult } from "../result.ts";
import { endOfGap } from "../tenant_gap.ts";
import { readValues } from "../versions/values.ts";
import { type Definitions, hasEntries } from "./definitions.ts";
import { doubtKeyOf } from "./doubts.ts";
import {
  type ActiveIndex,
  activeIndexOf,
  describeDefinition,
  describeIndex,
  doubtBytes,
  duplicateError,
  entriesBytes,
  entryKeyOf,
  indexForKey,
  mustBeUnique,
  ownerOf,
  parseRecord,
  quoteKey,
  unindexableError,
  withMultikeyFields,
} from "./entries.ts";
import { duplicateFlawKey, noteUnindexable } from "./flaws.ts";
import type { IndexWriter } from "./index_writer.ts";
import { buildRange } from "./layout.ts";

/**
 * A step ends at the first of these limits or at `LIMITS.indexBuildStepRecords`, after a few
 * milliseconds. The writes of clients wait for the step that is before them in the log.
 */
export const STEP = {
  valueBytes: 1 * MIB,
  entryBytes: 256 * KIB,
  /** The first steps of all indexes that one command creates share this much work. */
  work: 100_000,
};
/** How many refused records the error of a build names. */
const REFUSALS_MAX = 10;

/**
 * The first record of a step with each unique tuple, by the start of its entry's key. The step adds
 * its entries only at its end, so the key index can't tell yet.
 */
type Claims = Map<Key, Key>;

/** What a step of a build needs from the store. */
export interface BuildNeeds {
  readonly mvcc: Pick<Mvcc, "visit" | "existing" | "values">;
  readonly expired: ExpiredKeys;
  readonly definitions: Pick<Definitions, "isForeign">;
  readonly writer: Pick<IndexWriter, "add" | "put" | "addEntries">;
  readonly stepBudget: Pick<StepBudget, "meter" | "spend">;
  readonly budget: Pick<
    CommandBudget,
    "meter" | "reserve" | "work" | "refusal"
  >;
}

/**
 * Makes a step in `revision`. Returns the definition after the step, which the caller must save.
 */
export function* buildStep(
  stored: StoredIndex,
  revision: number,
  store: BuildNeeds,
): Steps<StoredIndex> {
  const { mvcc, stepBudget, budget, expired, definitions, writer } = store;
  if (budget.work >= STEP.work) return stored;
  const index = activeIndexOf(stored);
  const { records: found, next } = yield* nextRecords(
    stored,
    mvcc,
    stepBudget.meter,
  );
  const records = found.filter(({ key }) => !definitions.isForeign(key));
  // An expired record must not make the build fail. `isInTheWay` makes the store delete the record
  // after this command, and the next step begins at the same cursor.
  const obstacles = records.filter((record) =>
    expired.has(record) && expired.isInTheWay(record.key)
  );
  if (obstacles.length > 0) return stored;
  const values = yield* readValues(records, { source: mvcc, at: { revision } });
  const refusals: ErrorResult[] = [];
  const entries: Key[] = [];
  const claims: Claims = new Map();
  let cursor = next;
  let entryBytes = 0;
  for (const [at, record] of records.entries()) {
    const { key } = record;
    if (entryBytes >= STEP.entryBytes || refusals.length === REFUSALS_MAX) {
      cursor = key;
      break;
    }
    if (stepBudget.meter(WORK.row)) yield;
    const own = indexForKey(index, key);
    const value = values[at]!;
    if (budget.meter(workToRead(value.length))) yield;
    const parsed = yield* parseRecord([own], { key, value }, budget.meter);
    const check = { key, tuples: parsed.tuples[0]!, revision, claims };
    const accepted = yield* checkRecord(own, check, store);
    if (accepted === null) {
      cursor = key;
      break;
    }
    if (isErrorResult(accepted)) {
      refusals.push(accepted);
      continue;
    }
    const [kind] = parsed.doubtKinds;
    entryBytes += entriesBytes(key, accepted) + doubtBytes(key, kind);
    budget.reserve(accepted.length * WORK.row);
    stored = withMultikeyFields(stored, parsed.arrayFields[0]!);
    // A record that was written after the creation of the index got its entries from that write.
    if (hasEntries(stored, record)) continue;
    for (const tuple of accepted) entries.push(entryKeyOf(own, tuple, key));
    if (kind) entries.push(doubtKeyOf(own, kind, record));
  }
  if (refusals.length === 0) yield* writer.addEntries(entries, revision);
  if (refusals.length === 0 && cursor !== null) return { ...stored, cursor };
  const ended = { ...stored, cursor: "", builtRevision: revision };
  return refusals.length === 0 ? { ...ended, state: "ready" } : {
    ...ended,
    state: "failed",
    ...failureOf(index, refusals, { hasUnread: cursor !== null }),
  };
}

/** The records for a step, and the key at which the next step begins; null if no key is left. */
export function* nextRecords(
  { index, cursor }: Pick<StoredIndex, "index" | "cursor">,
  mvcc: Pick<Mvcc, "existing">,
  meter: Meter,
): Steps<{ records: KeyVersion[]; next: Key | null }> {
  const records: KeyVersion[] = [];
  let bytes = 0;
  let visited = 0;
  for (let start: Key | null = cursor; start !== null;) {
    const range: Range = { ...buildRange(index), start };
    start = null;
    for (const record of mvcc.existing(range)) {
      if (meter(0)) yield;
      const isFull = visited++ === LIMITS.indexBuildStepRecords ||
        bytes >= STEP.valueBytes;
      if (isFull) return { records, next: record.key };
      // The build of a declaration walks through all tenants. At a key that the declaration doesn't
      // cover, the walk begins again at the next key that may be covered.
      start = endOfGap(index.prefix, record.key);
      if (start !== null) break;
      records.push(record);
      bytes += record.key.length + record.valueBytes;
    }
  }
  return { records, next: null };
}

/**
 * Returns the tuples of a record's entries, or the error with which the index refuses the record.
 * An index for all tenants notes a flaw (`flaws.ts`) instead of an error. Null if an expired record
 * is in the way.
 */
function* checkRecord(
  index: ActiveIndex,
  { key, tuples, revision, claims }: {
    key: Key;
    tuples: Tuples;
    revision: number;
    claims: Claims;
  },
  { mvcc, stepBudget, writer, expired }: BuildNeeds,
): Steps<readonly Tuple[] | ErrorResult | null> {
  if (isUnindexable(tuples)) {
    if (!index.tenantPrefix) return unindexableError(index, key, tuples);
    noteUnindexable(writer, { index, key, revision, ...tuples });
    return [];
  }
  const unique = tuples.filter((tuple) => mustBeUnique(index, tuple));
  const duplicates: Tuple[] = [];
  for (const tuple of unique) {
    if (stepBudget.meter(WORK.lookup)) yield;
    const otherKey = claims.get(index.entryPrefix + tuple) ??
      ownerOf(mvcc, index, { tuple, isIgnored: (owner) => owner === key });
    if (otherKey === null) continue;
    if (expired.isInTheWay(otherKey)) return null;
    if (!index.tenantPrefix) return duplicateError(index, { key, otherKey });
    duplicates.push(tuple);
  }
  for (const tuple of unique) {
    claims.getOrInsert(index.entryPrefix + tuple, key);
  }
  for (const tuple of duplicates) {
    if (stepBudget.meter(0)) yield;
    writer.add(duplicateFlawKey(index, tuple), revision);
  }
  return tuples;
}

/**
 * Sums up why a build has failed. The error may name any record, because only callers who may read
 * the whole prefix get to see it. `hasUnread` is true if the build has stopped before the last
 * record.
 */
function failureOf(
  index: ActiveIndex,
  refusals: readonly ErrorResult[],
  { hasUnread }: { hasUnread: boolean },
): Pick<StoredIndex, "error" | "culprits"> {
  const { code, message, violation } = refusals[0]!;
  const groups = refusals.filter((refusal) => refusal.code === code).map(
    ({ violation }) => {
      const { key, otherKey } = violation!;
      return otherKey === undefined ? [key] : [otherKey, key];
    },
  );
  const names = groups.map((keys) => keys.map(quoteKey).join(" and "));
  const text = code === "UNIQUE_VIOLATION"
    ? `The unique ${describeIndex(index)} can't be built, because records ` +
      `have the same ${describeDefinition(index)}: ${names.join("; ")}`
    : [message, ...names.slice(1)].join(". It also refuses ");
  const isComplete = !hasUnread && groups.length === refusals.length;
  const rest = isComplete ? "" : ". More records may need a repair";
  return {
    error: { code, message: text + rest, violation },
    culprits: [...new Set(groups.flat())],
  };
}
