/**
 * Builds the key index (`store/key_index/key_index.ts`) of a damaged replica anew, from its rows,
 * so that a backup of stopped nodes (`stopped_node.ts`) can replay the log and save the keys.
 *
 * The rows have all that the key index needs, except for the renewals of TTLs and the entries of
 * secondary indexes. So a rebuild has four phases:
 *
 * 1. It reads the renewals in the timeline, which reaches back as far as the history.
 * 2. It appends all versions to the new index, oldest first. A version's renewal comes from the old
 *    index if its page there is intact, and otherwise from the timeline.
 * 3. It derives the entries of secondary indexes from their records, and commits.
 * 4. It compares the new index with the old index's manifest (`store/lsm/page_file.ts`). If the
 *    manifest is intact, its sum of all keys with their deadlines can prove that nothing is
 *    missing.
 *
 * A version is _uncertain_ if it may have a renewal that neither source shows, so that its key may
 * expire too early.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import { Reader } from "../../base/encoding/protobuf.ts";
import { allSteps } from "../../base/resources/scheduler.ts";
import { counted } from "../../base/encoding/text.ts";
import {
  isDeadline,
  leaseOfDeadline,
  type LeaseOrDeadline,
  renewedPosition,
} from "../../proto/formats/deadline.ts";
import { ALL_DISCARDED, definitionsRange } from "../../store/indexes/layout.ts";
import type { KeyVersion } from "../../store/range.ts";
import {
  KeyIndex,
  savedRenewals,
  savedSummary,
} from "../../store/key_index/key_index.ts";
import type { PageRows } from "../../store/lsm/page_file.ts";
import { metaOf } from "../../store/versions/mvcc.ts";
import { EMPTY_STATE, type StoreState } from "../../store/rows.ts";
import type { SqliteRows } from "../disk/sqlite.ts";
import { decodeEvents } from "../disk/timeline_block.ts";
import { derivationOf } from "./entry_check.ts";

/** How many versions one scan reads. They are few, because a key can have megabytes. */
const SCAN_VERSIONS = 64;

export interface RebuildOutcome {
  /** What the existing keys may lack, as a part of a sentence; null if they lack nothing. */
  readonly loss: string | null;
  /**
   * True if replaced versions may lack renewals. That only matters if the command `undo`, which
   * takes back a write, makes such a version current again.
   */
  readonly isHistoryUncertain: boolean;
  /**
   * True if the old index had entries that no record explains, such as the rest of a dropped index.
   * Their delete takes revisions, so a replay of the log may give later writes other revisions.
   */
  readonly lacksEntries: boolean;
}

/**
 * Fills the empty key index of `rows`, and commits. The memory doesn't grow with the keys.
 *
 * @param damaged The pages of the old index.
 * @throws {DkvError} DATA_CORRUPT if `rows` is damaged; DISK_FULL
 */
export function rebuildKeyIndex(
  rows: SqliteRows,
  damaged: PageRows,
): RebuildOutcome {
  const rebuild = new Rebuild(rows, damaged);
  const { existing, replaced } = rebuild.run();
  const loss = lossOf(rows, { damaged, uncertainKeys: existing });
  const { lacksEntries } = rebuild;
  return { loss, isHistoryUncertain: replaced > 0, lacksEntries };
}

/**
 * Phase 4; returns {@linkcode RebuildOutcome.loss}. If the old and the new index have the same
 * count and sum, nothing is lost, even if some keys are uncertain.
 */
function lossOf(
  rows: SqliteRows,
  { damaged, uncertainKeys }: { damaged: PageRows; uncertainKeys: number },
): string | null {
  const written = unlessDamaged(() => savedSummary(damaged));
  const found = savedSummary(rows.pages);
  if (written !== null) {
    if (written.count !== found.count) {
      return `its rows have ${
        counted(found.count, "key")
      } instead of ${written.count}`;
    }
    if (written.sum === found.sum) return null;
    if (uncertainKeys === 0) {
      return "some keys or TTLs aren't as they were written";
    }
  }
  if (uncertainKeys === 0) return null;
  return `up to ${
    counted(uncertainKeys, "key")
  } may lack renewals of TTLs, and expire too early`;
}

class Rebuild {
  readonly #rows: SqliteRows;
  readonly #state: StoreState;
  readonly #index: KeyIndex;
  /** Null if the manifest or the log of the old renewals is damaged. */
  readonly #oldRenewals: KeyIndex["renewed"] | null;
  /** The timeline has all renewals of the versions after this position. */
  #coveredPosition = 0;
  /** True if the timeline lacks entries after a renewal, which may then not be the last renewal. */
  #hasGap = false;

  constructor(rows: SqliteRows, damaged: PageRows) {
    this.#rows = rows;
    this.#state = rows.saved<StoreState>("store") ?? EMPTY_STATE;
    this.#index = allSteps(KeyIndex.open(rows.pages));
    this.#oldRenewals = unlessDamaged(() => savedRenewals(damaged));
  }

  /**
   * Phases 1 to 3. Returns the numbers of uncertain versions: `existing` counts the current
   * versions of keys, and `replaced` counts the older versions.
   */
  run(): { existing: number; replaced: number } {
    const index = this.#index;
    this.#readTimeline();
    const uncertain = { existing: 0, replaced: 0 };
    for (const meta of this.#versions()) {
      const old = index.get(meta.key);
      if (old !== undefined && this.#isUncertain(old)) {
        uncertain.existing--;
        uncertain.replaced++;
      }
      if (this.#isUncertain(meta)) uncertain.existing++;
      const recent = index.renewed.leaseOf(meta);
      const lease = this.#oldLeaseOf(meta) ?? recent;
      index.append(meta, old);
      // `append` has listed the version under the deadline with which it was written, and the new
      // index has the timeline's renewal, `recent`. `renew` corrects both.
      if (lease !== meta.lease || lease !== recent) {
        index.renew(meta, lease);
      }
      this.#limitMemory();
    }
    // An unfinished restore has all entries only after its last step that derives entries, which
    // sets `entryCursor` to null.
    const { restore } = this.#state;
    if (!restore?.isLoading || restore.entryCursor === null) {
      this.#deriveEntries();
    }
    this.#commit();
    return uncertain;
  }

  /** See {@linkcode RebuildOutcome.lacksEntries}. Call it after {@linkcode run}. */
  get lacksEntries(): boolean {
    const { restore, shard } = this.#state;
    // A loading restore has no entries until it begins to derive them, which sets `entryCursor`.
    if (restore?.isLoading) return restore.entryCursor !== undefined;
    // A "discarded" key marks a dropped or failed index whose entries are still to be deleted. And
    // until its trimming ends, a shard with indexes may still have the entries of foreign records.
    const isTrimming = (shard?.trimCursor ?? null) !== null;
    return this.#index.count(ALL_DISCARDED) > 0 ||
      (isTrimming && this.#index.count(definitionsRange("")) > 0);
  }

  #deriveEntries(): void {
    const derivation = derivationOf({
      rows: this.#rows,
      state: this.#state,
      index: this.#index,
    });
    for (let start: number | null = 1; start !== null; this.#limitMemory()) {
      start = allSteps(derivation.step(start));
    }
  }

  /**
   * All versions, oldest first. An unfinished compaction brings no key back, because it removes a
   * delete only after the older versions of its key.
   */
  *#versions(): Generator<KeyVersion> {
    for (let from = 1;;) {
      const page = this.#rows.scanVersions(from, SCAN_VERSIONS);
      if (page.length === 0) return;
      for (const row of page) yield metaOf(row, row.valueBytes);
      from = page.at(-1)!.position + 1;
    }
  }

  /** Gives the new index the renewals in the timeline, and finds out what the timeline covers. */
  #readTimeline(): void {
    const rows = this.#rows;
    let hasRenewals = false;
    for (let after = 0; after < this.#state.appliedIndex;) {
      const block = rows.timelineAfter(after);
      if (block?.afterIndex !== after) {
        this.#coveredPosition = Infinity;
        this.#hasGap = hasRenewals;
      }
      if (block === null) return;
      const reader = new Reader(block.data, "The timeline", "DATA_CORRUPT");
      for (const event of decodeEvents(reader)) {
        if (event.type === "entry" && this.#coveredPosition === Infinity) {
          this.#coveredPosition = event.point.position;
        }
        // The timeline has a renewal as the row of a lease, whose id encodes the position of the
        // renewed version (`store/deadlines/renewals.ts`).
        if (event.type !== "putLease") continue;
        const position = renewedPosition(event.row.lease);
        if (position === null) continue;
        hasRenewals = true;
        this.#index.loadRenewal(
          position,
          leaseOfDeadline(event.row.deadlineMs),
        );
        this.#limitMemory();
      }
      after = block.lastIndex;
    }
  }

  /** The lease or last deadline of a version; null if the old index can't tell. */
  #oldLeaseOf(meta: KeyVersion): LeaseOrDeadline | null {
    return unlessDamaged(() => this.#oldRenewals?.leaseOf(meta) ?? null);
  }

  /**
   * True for a version with a TTL, unless one of these facts tells its last deadline:
   *
   * - The version is so new that the timeline has all its renewals.
   * - The old index can still be read for this version.
   * - The timeline has a renewal of the version, and has no gap after any renewal.
   */
  #isUncertain(meta: KeyVersion): boolean {
    const { lease, position } = meta;
    if (!isDeadline(lease) || position > this.#coveredPosition) return false;
    if (this.#oldLeaseOf(meta) !== null) return false;
    return this.#hasGap || !this.#index.renewed.has(position);
  }

  /** Keeps the memtables and the open transaction small. */
  #limitMemory(): void {
    do {
      if (this.#rows.commits.isOverdue) this.#commit();
    } while (this.#index.mergeIfBehind());
  }

  #commit(): void {
    this.#rows.commits.commitBlocking();
    if (!this.#rows.commits.isPostponed) return;
    const text = "No space left next to the backup to rebuild a key index";
    throw new DkvError("DISK_FULL", text);
  }
}

function unlessDamaged<T>(read: () => T): T | null {
  try {
    return read();
  } catch (error) {
    if (hasCode(error, "DATA_CORRUPT")) return null;
    throw error;
  }
}
