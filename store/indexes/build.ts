/**
 * One step of the build of a secondary index: adds the entries of the next few records that are
 * older than the index. Newer records get their entries when they are written (`upkeep.ts`).
 *
 * The size of a step depends only on the state, so all replicas end it at the same record.
 *
 * @module
 */

import { KIB, LIMITS, MIB } from "../../base/limits.ts";
import type { Steps } from "../../base/scheduler.ts";
import {
  isUnindexable,
  parseRecord,
  type Tuple,
} from "../../proto/formats/index_entry.ts";
import type { StoredIndex } from "../../proto/generated/entry.ts";
import type { KeyRecord } from "../key_index/key_index.ts";
import type { Mvcc } from "../mvcc.ts";
import type { Pace } from "../pace.ts";
import type { Key } from "../range.ts";
import type { ErrorResult } from "../result.ts";
import { type ActiveIndex, activeIndexOf } from "./definitions.ts";
import {
  duplicateError,
  entriesBytes,
  entryKeyOf,
  mustBeUnique,
  ownerOf,
  quoteKey,
  tuplesIn,
  unindexableError,
  VALUE_BYTES_PER_KEY,
} from "./entries.ts";
import { describeIndex } from "./index_reader.ts";
import type { IndexWriter } from "./index_writer.ts";
import { prefixRange } from "./layout.ts";

/**
 * A step ends at the first of these limits or at `LIMITS.indexBuildStepRecords`, after a few
 * milliseconds. The writes of clients wait for the step that is before them in the log.
 */
export const STEP = {
  valueBytes: 1 * MIB,
  entryBytes: 256 * KIB,
};
/** How many refused records the error of a build names. */
const REFUSALS_MAX = 10;

/** What a step of a build needs from the store. */
export interface BuildNeeds {
  readonly mvcc: Pick<Mvcc, "visit" | "values">;
  readonly writer: Pick<IndexWriter, "add">;
  readonly pace: Pick<Pace, "take" | "spend">;
}

/**
 * Makes a step in `revision`. Returns the definition after the step, which the caller must save.
 */
export function* buildStep(
  stored: StoredIndex,
  revision: number,
  store: BuildNeeds,
): Steps<StoredIndex> {
  const { mvcc, pace } = store;
  const index = activeIndexOf(stored);
  const { records, next } = nextRecords(stored, mvcc);
  const values = mvcc.values(records, { revision });
  const refusals: ErrorResult[] = [];
  let cursor = next;
  let entryBytes = 0;
  for (const [at, { key }] of records.entries()) {
    if (entryBytes >= STEP.entryBytes || refusals.length === REFUSALS_MAX) {
      cursor = key;
      break;
    }
    while (!pace.take()) yield;
    const added = addEntries(
      index,
      { key, value: values[at]!, revision },
      store,
    );
    if ("code" in added) refusals.push(added);
    else {
      entryBytes += entriesBytes(key, added);
      if (added.length > 1) stored = { ...stored, isMultikey: true };
    }
  }
  if (refusals.length === 0 && cursor !== null) return { ...stored, cursor };
  const ended = { ...stored, cursor: "", builtRevision: revision };
  return refusals.length === 0 ? { ...ended, state: "ready" } : {
    ...ended,
    state: "failed",
    ...failureOf(index, refusals, { hasUnread: cursor !== null }),
  };
}

/** The records for a step, and the key of the record after them; null if there is none. */
export function nextRecords(
  { index, cursor }: Pick<StoredIndex, "index" | "cursor">,
  mvcc: Pick<Mvcc, "visit">,
): { records: KeyRecord[]; next: Key | null } {
  const records: KeyRecord[] = [];
  let next: Key | null = null;
  let bytes = 0;
  const { end } = prefixRange(index.prefix);
  mvcc.visit({ start: cursor, end }, (record) => {
    if (
      records.length === LIMITS.indexBuildStepRecords ||
      bytes >= STEP.valueBytes
    ) {
      next = record.key;
      return false;
    }
    records.push(record);
    bytes += record.key.length + record.valueBytes;
    return true;
  });
  return { records, next };
}

/**
 * Adds the entries of a record. Returns their tuples, or the error with which the index refuses it.
 */
function addEntries(
  index: ActiveIndex,
  { key, value, revision }: { key: Key; value: Uint8Array; revision: number },
  { mvcc, writer, pace }: BuildNeeds,
): readonly Tuple[] | ErrorResult {
  pace.spend(value.length / VALUE_BYTES_PER_KEY);
  const tuples = tuplesIn(index, key, parseRecord(value));
  if (isUnindexable(tuples)) return unindexableError(index, key, tuples);
  for (const tuple of tuples) {
    const owner = mustBeUnique(index, tuple)
      ? ownerOf(mvcc, index, tuple)
      : null;
    if (owner !== null && owner !== key) {
      return duplicateError(index, { key, otherKey: owner });
    }
    writer.add(entryKeyOf(index, tuple, key), revision);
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
      `have the same ${index.fields.join(", ")}: ${names.join("; ")}`
    : [message, ...names.slice(1)].join(". It also refuses ");
  const isComplete = !hasUnread && groups.length === refusals.length;
  const rest = isComplete ? "" : ". More records may need a repair";
  return {
    error: { code, message: text + rest, violation },
    culprits: [...new Set(groups.flat())],
  };
}
