/**
 * Makes a ready index track more doubts (`doubts.ts`): for the first time if the index is older
 * than cluster version 15, and again whenever a client has more upgrades than the index tracks.
 * Like a build, that takes steps of bounded size, which the leader proposes. The index answers
 * queries meanwhile.
 *
 * @module
 */

import { encode } from "../../base/encoding/protobuf.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK, workToRead } from "../../base/resources/work.ts";
import { hasNewWords } from "../../proto/formats/index_words.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import {
  type CheckMark,
  type StoredIndex,
  writeCheckMark,
} from "../../proto/generated/entry.ts";
import type { StepBudget } from "../budgets/step_budget.ts";
import type { Key } from "../range.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import { readValues } from "../versions/values.ts";
import { nextRecords, STEP } from "./build.ts";
import type { Definitions } from "./definitions.ts";
import { doubtKeyOf, isDoubtful, upgradesTrackedFor } from "./doubts.ts";
import {
  activeIndexOf,
  indexForKey,
  parseRecord,
  withMultikeyFields,
} from "./entries.ts";
import { decodeMark } from "./index_check.ts";
import type { IndexWriter } from "./index_writer.ts";
import type { FoundIndex } from "./inheritance.ts";
import { buildRange, markKeyOf } from "./layout.ts";

/** What {@linkcode DoubtTracking} needs from the store. */
export interface DoubtTrackingNeeds {
  readonly mvcc: Pick<
    Mvcc,
    "revision" | "existing" | "values" | "find" | "valueAt"
  >;
  readonly definitions: Pick<
    Definitions,
    "nextToTrack" | "declared" | "isForeign" | "save"
  >;
  readonly writer: Pick<IndexWriter, "put" | "delete" | "addEntries">;
  readonly stepBudget: Pick<StepBudget, "meter">;
}

/**
 * An index that "tracks" 2 upgrades has a doubt, a key of its own, for each record with a gap or
 * with a `$v` below 2. If a client has 3 upgrades, the steps search all records of the index, and
 * add a doubt for each record of version 2 that has none. The field `doubts` of the index's
 * definition has the state:
 *
 * ```text
 *   state       `doubts`           what ends the state
 *   untracked   absent             `advance` or `note` begins a search
 *   searching   has a `cursor`     the last step removes the cursor
 *   complete    has no `cursor`    `note` begins a search for more upgrades
 * ```
 *
 * A new index is complete, with 0 upgrades. During a search, `upgrades` holds for the records
 * before `cursor` and for the records written after `sinceRevision`. `formerUpgrades` holds for the
 * others.
 */
export class DoubtTracking {
  readonly #store: DoubtTrackingNeeds;

  constructor(store: DoubtTrackingNeeds) {
    this.#store = store;
  }

  /** Makes a step for one of the indexes whose doubts are incomplete, if there is such an index. */
  *advance(revision: number): Steps<void> {
    const stored = this.#store.definitions.nextToTrack();
    if (stored === undefined) return;
    const begun = stored.doubts ? stored : raised(stored, 0, revision);
    yield* this.#step(begun, revision);
  }

  /**
   * Keeps a client's check as the `CheckMark` of a ready index, and tracks the client's upgrades
   * from now on, with the first step of a search unless one is running. A tenant can't do the
   * latter for an inherited index, because all tenants would pay for it.
   */
  *note(found: FoundIndex, mark: CheckMark): Steps<void> {
    const revision = this.#store.mvcc.revision + 1;
    // Revision 0 means that the client has no check to report, only its number of upgrades.
    if (mark.revision > 0 && !isDeclaration(found.index.prefix)) {
      this.#saveMark(found, { mark, revision });
    }
    const { doubts, tenantPrefix } = found;
    if (doubts !== undefined && doubts.upgrades >= mark.upgrades) return;
    // An unfinished search must end first. Its records have their doubts by `upgrades` or by
    // `formerUpgrades`, and the definition has no place for a third number.
    if (tenantPrefix !== undefined || doubts?.cursor !== undefined) return;
    yield* this.#step(raised(found, mark.upgrades, revision), revision);
  }

  /** Deletes a tenant's marks in the indexes that it inherits. `tenantPrefix` ends with its `/`. */
  *forgetTenant(tenantPrefix: Key): Steps<void> {
    const { mvcc, definitions, writer, stepBudget } = this.#store;
    const revision = mvcc.revision + 1;
    const ids = definitions.declared().filter(({ doubts }) => doubts)
      .map(({ id }) => id);
    for (const id of ids.sort((a, b) => a - b)) {
      if (stepBudget.meter(WORK.lookup)) yield;
      writer.delete(markKeyOf({ id, tenantPrefix }), revision);
    }
  }

  /**
   * Two releases of a program may store marks at the same time. A mark with the present rules for
   * words wins, then a mark that holds for every schema (`isProved`), then the mark with more
   * upgrades, and then the mark with the later revision.
   */
  #saveMark(
    found: FoundIndex,
    { mark, revision }: { mark: CheckMark; revision: number },
  ): void {
    const { mvcc, writer } = this.#store;
    const key = markKeyOf(found), record = mvcc.find(key);
    const old = record && decodeMark(mvcc.valueAt(record.position));
    const isNewer = old === undefined ||
      (Number(hasNewWords(mark)) - Number(hasNewWords(old)) ||
        Number(mark.isProved ?? false) - Number(old.isProved ?? false) ||
        mark.upgrades - old.upgrades || mark.revision - old.revision) > 0;
    if (isNewer) writer.put(key, encode(writeCheckMark, mark), revision);
  }

  /**
   * Adds the missing doubts of the next records, and saves the definition. The definition also
   * notes the last indexed field with an array, which tells queries if they can meet a record
   * twice.
   */
  *#step(stored: StoredIndex, revision: number): Steps<void> {
    const { mvcc, definitions, writer, stepBudget: { meter } } = this.#store;
    const doubts = stored.doubts!, index = activeIndexOf(stored);
    const found = yield* nextRecords(
      { index: stored.index, cursor: doubts.cursor! },
      mvcc,
      meter,
    );
    const records = found.records.filter(({ key }) =>
      !definitions.isForeign(key)
    );
    const read = { source: mvcc, at: { revision } };
    const values = yield* readValues(records, read);
    const added: Key[] = [];
    let cursor = found.next, bytes = 0;
    for (const [at, record] of records.entries()) {
      const { key } = record, value = values[at]!;
      if (bytes >= STEP.entryBytes) {
        cursor = key;
        break;
      }
      if (meter(WORK.row + workToRead(value.length))) yield;
      const own = indexForKey(index, key);
      const { doubtKinds: [kind], arrayFields } = yield* parseRecord(
        [own],
        { key, value },
        meter,
      );
      stored = withMultikeyFields(stored, arrayFields[0]!);
      // `kind` is a text with the version and the gaps of a record that needs a doubt. Skip the
      // other records, and also a record that has its doubt already.
      if (!kind || isDoubtful(kind, upgradesTrackedFor(stored, record))) {
        continue;
      }
      added.push(doubtKeyOf(own, kind, record));
      bytes += added.at(-1)!.length;
    }
    yield* writer.addEntries(added, revision);
    const next = cursor === null
      ? { upgrades: doubts.upgrades, sinceRevision: 0 }
      : { ...doubts, cursor };
    definitions.save({ ...stored, doubts: next }, revision);
  }
}

/** The definition before the first step of a search for the doubts of more upgrades. */
function raised(
  stored: StoredIndex,
  upgrades: number,
  sinceRevision: number,
): StoredIndex {
  const cursor = buildRange(stored.index).start;
  const formerUpgrades = stored.doubts?.upgrades;
  return {
    ...stored,
    doubts: { upgrades, cursor, sinceRevision, formerUpgrades },
  };
}
