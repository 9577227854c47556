/**
 * Gives an index of words from cluster version 16 the present rules (`proto/formats/words.ts`). The
 * leader proposes the steps, as for a build, after an upgrade or after the restore of an old
 * backup.
 *
 * The index stays ready. A step takes the next records in key order, and changes only the entries
 * in which the rules differ. The key of a record tells its rules, also to writes and to a restore:
 * the records before `wordsCursor` have the new words. The last step sets `wordsVersion` instead.
 *
 * Until then, searches have the old rules, which both kinds of entries can serve
 * (`proto/formats/search_of_16.ts`). So no answer mixes the two rules.
 *
 * @module
 */

import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK, workToRead } from "../../base/resources/work.ts";
import { isUnindexable } from "../../proto/formats/index_entry.ts";
import { WORDS_VERSION } from "../../proto/formats/index_words.ts";
import type { StepBudget } from "../budgets/step_budget.ts";
import type { Key } from "../range.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import { readValues } from "../versions/values.ts";
import { nextRecords, STEP } from "./build.ts";
import type { Definitions } from "./definitions.ts";
import {
  activeIndexOf,
  entriesBytes,
  entryKeyOf,
  indexForKey,
  parseRecord,
  tuplesWithout,
} from "./entries.ts";
import type { IndexWriter } from "./index_writer.ts";
import { buildRange } from "./layout.ts";

/** A step reads this many times the entries that it may change, because most entries stay. */
const READ_SHARE = 4;

interface ConversionNeeds {
  readonly mvcc: Pick<Mvcc, "existing" | "values">;
  readonly definitions: Pick<
    Definitions,
    "nextToConvert" | "isForeign" | "save"
  >;
  readonly writer: Pick<IndexWriter, "addEntries" | "deleteEntry">;
  readonly stepBudget: Pick<StepBudget, "meter">;
}

/** Makes a step in `revision` for one of the indexes with old words, if there is such an index. */
export function* convertWords(
  revision: number,
  { mvcc, definitions, writer, stepBudget: { meter } }: ConversionNeeds,
): Steps<void> {
  const stored = definitions.nextToConvert();
  if (stored === undefined) return;
  const { index, wordsCursor = buildRange(index).start } = stored;
  const found = yield* nextRecords({ index, cursor: wordsCursor }, mvcc, meter);
  const records = found.records.filter(({ key }) =>
    !definitions.isForeign(key)
  );
  const values = yield* readValues(records, { source: mvcc, at: { revision } });
  const active = activeIndexOf(stored), added: Key[] = [];
  let cursor = found.next, bytes = 0;
  for (const [at, { key }] of records.entries()) {
    if (bytes >= STEP.entryBytes) {
      cursor = key;
      break;
    }
    const value = values[at]!, own = indexForKey(active, key);
    if (meter(WORK.row + workToRead(value.length))) yield;
    const both = [own, { ...own, wordsVersion: WORDS_VERSION }];
    const { tuples: [before = [], after = []] } = yield* parseRecord(both, {
      key,
      value,
    }, meter);
    // A record with a flaw has no entries, whatever the rules for words are.
    if (isUnindexable(before) || isUnindexable(after)) continue;
    const lost = tuplesWithout(before, after),
      gained = tuplesWithout(after, before);
    for (const tuple of lost) {
      if (meter(0)) yield;
      writer.deleteEntry(entryKeyOf(own, tuple, key), revision);
    }
    for (const tuple of gained) added.push(entryKeyOf(own, tuple, key));
    bytes += entriesBytes(key, lost) + entriesBytes(key, gained) +
      entriesBytes(key, after) / READ_SHARE;
  }
  yield* writer.addEntries(added, revision);
  definitions.save({
    ...stored,
    wordsCursor: cursor ?? undefined,
    wordsVersion: cursor === null ? WORDS_VERSION : undefined,
  }, revision);
}
