/**
 * Compares the entries of a stopped replica's secondary indexes with its records. No backup has
 * entries. But a backup of stopped nodes replays the replica's log (`stopped_node.ts`), and a
 * unique index refuses writes by its entries.
 *
 * If an entry is wrong, the log doesn't tell whether a client got its result from this replica or
 * from a replica with the right entries. So a replay accepts each write that either replica would
 * accept. Extra entries are deleted before the replay, and missing entries stay missing. The price
 * is that the backup may have a write that was refused, and duplicates in a unique index.
 *
 * @module
 */

import { allSteps } from "../../base/resources/scheduler.ts";
import { StepBudget } from "../../store/budgets/step_budget.ts";
import { Derivation, type Derived } from "../../store/indexes/derivation.ts";
import { parseDoubt } from "../../store/indexes/doubts.ts";
import { activeIndexOf, indexForKey } from "../../store/indexes/entries.ts";
import {
  ALL_DOUBTS,
  ALL_ENTRIES,
  discardedKey,
  entryKey,
  idIn,
  recordKeyOfEntry,
} from "../../store/indexes/layout.ts";
import type { KeyIndex } from "../../store/key_index/key_index.ts";
import { onlyKey } from "../../store/key_index/key_sum.ts";
import { hashOfVersion, hasRow } from "../../store/lsm/version.ts";
import { filterOf } from "../../store/ownership.ts";
import type { Key } from "../../store/range.ts";
import type { StoreState } from "../../store/rows.ts";
import { Digest } from "../../store/verification/digest.ts";
import { Mvcc } from "../../store/versions/mvcc.ts";
import type { SqliteRows } from "../disk/sqlite.ts";

/** The rows of a replica, with the state and the key index that were committed with them. */
export interface SavedReplica {
  readonly rows: SqliteRows;
  readonly state: StoreState;
  readonly index: KeyIndex;
}

/** An entry, with the key of its record; null if no index has the id of the entry. */
interface StoredEntry {
  readonly key: Key;
  readonly recordKey: Key | null;
}

/** Computes the entries that the records call for, in a replica whose store isn't loaded. */
export function derivationOf({ rows, state, index }: SavedReplica): Derivation {
  const { timer } = rows.pages;
  return new Derivation({
    mvcc: new Mvcc({ rows, state: { ...state }, index, timer }),
    rows,
    digest: new Digest(0),
    stepBudget: new StepBudget(),
    ownership: { historyFilter: filterOf(state.shard?.range) },
  });
}

/**
 * True if an entry is missing or extra. It parses each indexed record once, and compares sums of
 * hashes, so its memory doesn't grow with the records.
 */
export function hasWrongEntries(replica: SavedReplica): boolean {
  // An unfinished restore has only a part of its entries.
  if (replica.state.restore?.isLoading) return false;
  const derivation = derivationOf(replica);
  let difference = 0;
  for (const { key } of storedEntries(replica.index, derivation)) {
    difference = difference + hashOfVersion(onlyKey(key)) | 0;
  }
  for (let start: number | null = 1; start !== null;) {
    const derived: Derived = allSteps(derivation.entriesFrom(start));
    for (const key of derived.entries) {
      difference = difference - hashOfVersion(onlyKey(key)) | 0;
    }
    start = derived.next;
  }
  return difference !== 0;
}

/** Deletes the entries that no record has. It reads a record for each entry. */
export function deleteExtraEntries(replica: SavedReplica): void {
  const { rows, state: { revision }, index } = replica;
  const derivation = derivationOf(replica);
  for (const { key, recordKey } of storedEntries(index, derivation)) {
    const isRight = recordKey !== null &&
      allSteps(derivation.entriesOf(recordKey)).includes(key);
    if (isRight) continue;
    index.changeEntry(key, { exists: false, revision });
    while (index.mergeIfBehind());
    if (rows.commits.isOverdue) rows.commits.commitBlocking();
  }
}

/**
 * The entries and doubts that must match the records. That leaves out _flaws_, which mark the
 * records that an index for all tenants would have refused (`store/indexes/flaws.ts`). It also
 * leaves out the keys that await their delete, because their index was dropped, or a split has
 * given their record away.
 */
function* storedEntries(
  index: KeyIndex,
  { definitions }: Derivation,
): Generator<StoredEntry> {
  const versions = [ALL_ENTRIES, ALL_DOUBTS].values()
    .flatMap((range) => index.existing(range));
  for (const version of versions) {
    // Entries and doubts exist only in the key index. A flaw is an ordinary key, with a row.
    if (hasRow(version)) continue;
    const { key } = version;
    const id = idIn(key);
    const stored = definitions.withId(id);
    if (stored === undefined) {
      const isDiscarded = (index.get(discardedKey(id))?.version ?? 0) > 0;
      if (!isDiscarded) yield { key, recordKey: null };
      continue;
    }
    const afterId = key.slice(entryKey(id, "").length);
    // For a declaration, this is the index of the tenant with which `afterId` begins.
    const own = indexForKey(activeIndexOf(stored), afterId);
    const recordKey = key >= ALL_DOUBTS.start
      ? parseDoubt(key, own).key
      : recordKeyOfEntry(key, { ...own, index: own });
    if (!definitions.isForeign(recordKey)) yield { key, recordKey };
  }
}
