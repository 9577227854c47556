/**
 * Reads past changes from the rows, in pages and in the order in which they were made. A watcher
 * (`watch.ts`) that starts in the past or has fallen behind gets its events from here.
 *
 * 1. If the watcher's next revision is compacted, the watcher calls `searchCompacted`, in several
 *    steps for a large range, to learn whether the compaction has removed a change that the watcher
 *    needs.
 * 2. The watcher calls `page`. Each row is one put or delete, and has a _position_ in the order of
 *    the changes. If few keys of the range have changed, their positions come from the key index.
 *    Otherwise, all rows are read in their order. `changed_rows.ts` chooses between the two.
 * 3. The next call of `page` continues at the revision `throughRevision + 1`, with the page's
 *    `nextPosition` and `skip`, until the watcher has caught up.
 *
 * @module
 */

import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import type { StepTimer } from "../../base/resources/step_timer.ts";
import { changedRows } from "./changed_rows.ts";
import type { KeyIndex } from "../key_index/key_index.ts";
import type { KeyHistory } from "../versions/key_history.ts";
import {
  compactedError,
  type Mvcc,
  type WatchEvent,
} from "../versions/mvcc.ts";
import type { KeyFilter } from "../ownership.ts";
import { entryWith, isOneKey, isWithin } from "../range.ts";
import type { Range } from "../../proto/generated/kvstore.ts";
import { mayHaveDelete } from "../versions/removed_deletes.ts";
import { entryBytes } from "../result.ts";
import {
  EXPIRED,
  type Rows,
  type StoreState,
  type VersionMeta,
} from "../rows.ts";

/** A page ends after it has passed this many rows of other keys. */
const OTHER_ROWS_MAX = 10_000;
/** A page reads this many rows however slow the disk is, so that small revisions stay whole. */
const ROWS_MIN = 8;
/**
 * How many keys one search for compacted changes examines at most, so that the search can't stall
 * the node.
 */
const QUIET_KEYS_SEARCHED_MAX = 10_000;

export interface HistoryOptions {
  /** The first revision to read, from 1. */
  readonly fromRevision: number;
  /**
   * The row position at which to continue: `nextPosition` of the previous page. It saves a search.
   * 0 if unknown.
   */
  readonly fromPosition: number;
  /**
   * Leave out this many matching changes of `fromRevision`, which the watcher has received already.
   * Default: 0.
   */
  readonly skip?: number;
  /** End the page before the changes of later revisions. Default: false. */
  readonly isOneRevision?: boolean;
  /** The last revision to read, at least `fromRevision`. Default: the newest. */
  readonly lastRevision?: number;
  readonly range: Range;
  /** Only the changes of the keys that pass count as matching, also for `skip`. */
  readonly filter?: KeyFilter | null;
  /**
   * The last part of `range`, if calls of `searchCompacted` at the current compact revision have
   * found no change in the keys before that part. Default: all of `range`.
   */
  readonly unsearched?: Range | undefined;
  readonly withPrevious: boolean;
  readonly noPuts: boolean;
  readonly noDeletes: boolean;
  /** Leave out all values. Default: false. */
  readonly keysOnly?: boolean | undefined;
  /** The page ends when it reaches one of these limits. */
  readonly eventsMax: number;
  readonly bytesMax: number;
  /** The maximum number of rows of the range to read, including rows that are filtered out. */
  readonly rowsMax: number;
}

/** A page of history: whole revisions, or a part of a revision that is too large for a page. */
export interface HistoryPage {
  readonly events: readonly WatchEvent[];
  /**
   * This page and the previous ones contain all matching changes up to this revision. It is
   * `fromRevision - 1` if more changes of `fromRevision` are on the next page.
   */
  readonly throughRevision: number;
  readonly nextPosition: number;
  /** The number of rows that were read, matching or not. */
  readonly rows: number;
  /** What is left of `skip` for the next page. */
  readonly skip: number;
}

/** What {@linkcode EventHistory} needs from the store. */
export interface EventHistoryNeeds {
  readonly index: Pick<
    KeyIndex,
    "get" | "visit" | "positionsSince"
  >;
  readonly rows: Pick<Rows, "readVersion" | "scanVersions">;
  readonly state: Pick<
    StoreState,
    "compactRevision" | "watchableRevision" | "removedDeletes"
  >;
  readonly mvcc: Pick<Mvcc, "revision" | "nextPosition" | "read" | "metaAt">;
  readonly keyHistory: Pick<KeyHistory, "lastChange">;
  readonly timer: StepTimer;
}

export class EventHistory {
  readonly #index: EventHistoryNeeds["index"];
  readonly #rows: EventHistoryNeeds["rows"];
  readonly #state: EventHistoryNeeds["state"];
  readonly #mvcc: EventHistoryNeeds["mvcc"];
  readonly #keyHistory: EventHistoryNeeds["keyHistory"];
  readonly #timer: StepTimer;

  constructor(store: EventHistoryNeeds) {
    this.#index = store.index;
    this.#rows = store.rows;
    this.#state = store.state;
    this.#mvcc = store.mvcc;
    this.#keyHistory = store.keyHistory;
    this.#timer = store.timer;
  }

  /**
   * Returns true if a watch of this range can start at `fromRevision` without missing a change, and
   * false if it can't. If the range has too many keys for one call, it returns the keys that it
   * hasn't examined, for `unsearched` of the next call.
   *
   * A watch can always start from the compact revision on. After automatic compactions, it can
   * start at an older revision if the range didn't change between that revision and the compact
   * revision. A put at `fromRevision` itself is allowed, because the compaction has then kept it.
   * That matters because etcd's client for Go 3.5.30 resumes a watch that has had no events from
   * there. Only the changes of keys that pass `filter` count. With a `timer`, a call also ends when
   * its time is up.
   */
  searchCompacted(
    { range, fromRevision, filter = null, unsearched = range }: Pick<
      HistoryOptions,
      "range" | "fromRevision" | "filter" | "unsearched"
    >,
    timer?: StepTimer,
  ): boolean | Range {
    if (fromRevision >= this.#state.compactRevision) return true;
    // `watchableRevision` is the revision of the last compaction that wasn't automatic.
    if (fromRevision < this.#state.watchableRevision) return false;
    const { revision, rest } = this.#keyHistory.lastChange(unsearched, {
      after: fromRevision,
      through: this.#state.compactRevision,
      keysMax: QUIET_KEYS_SEARCHED_MAX,
      timer,
      filter,
    });
    if (revision > fromRevision) return false;
    if (rest !== null) return rest;
    // A compaction removes deleted keys from the index, and keeps only a summary of their deletes:
    // `removedDeletes`. That summary is approximate, and may blame a key for the delete of its
    // neighbor. For a single key, the index is exact: if the key existed at the compact revision
    // and hadn't changed since `fromRevision`, it wasn't deleted in between.
    const only = isOneKey(range)
      ? this.#index.get(range.start, this.#state.compactRevision)
      : undefined;
    if (only !== undefined && only.version > 0) return true;
    return !mayHaveDelete(this.#state.removedDeletes, { range, fromRevision });
  }

  /**
   * Reads one page of past changes, for a watcher that is behind. The page goes up to
   * `lastRevision` or the newest revision, unless it first reaches one of these bounds:
   *
   * - `eventsMax` events, or `bytesMax` bytes of events
   * - `rowsMax` rows of the range, or `OTHER_ROWS_MAX` rows of other keys
   * - the end of the step's time, after at least `ROWS_MIN` rows
   * - with `isOneRevision`, a row of a revision after `fromRevision`
   *
   * At a bound in the middle of a revision, the page leaves that whole revision to the next page.
   * Only `fromRevision` itself is divided: the page has a part of it, and `nextPosition` says where
   * the rest begins. A page may be empty although later pages have events.
   *
   * @throws {DkvError} REVISION_COMPACTED, unless one call of `searchCompacted` returns true
   */
  page(options: HistoryOptions): HistoryPage {
    const { fromRevision, eventsMax, bytesMax, rowsMax } = options;
    const { filter, lastRevision = Infinity } = options;
    const isCutOff = lastRevision < this.#mvcc.revision;
    const atEnd = {
      throughRevision: isCutOff ? lastRevision : this.#mvcc.revision,
      nextPosition: isCutOff ? 0 : this.#mvcc.nextPosition,
      skip: 0,
    };
    if (fromRevision > this.#mvcc.revision) {
      return { events: [], rows: 0, ...atEnd };
    }
    if (this.searchCompacted(options) !== true) {
      throw compactedError(fromRevision, this.#state.compactRevision);
    }
    const events: WatchEvent[] = [];
    let { skip = 0 } = options;
    let bytes = 0;
    let rows = 0;
    let rowsInRange = 0;
    /**
     * The revision that is being read. `start` has its first row and the number of events before
     * it.
     */
    let revision = 0;
    let start = { position: 0, events: 0 };
    for (const row of this.#rowsFrom(options)) {
      if (row.revision > atEnd.throughRevision) break;
      const isNext = row.revision > revision;
      if (isNext) {
        revision = row.revision;
        start = { position: row.position, events: events.length };
      }
      if (
        events.length >= eventsMax || bytes >= bytesMax ||
        rowsInRange >= rowsMax || rows - rowsInRange >= OTHER_ROWS_MAX ||
        (rows >= ROWS_MIN && this.#timer.isUp) ||
        (options.isOneRevision && revision > fromRevision)
      ) {
        if (!isNext && revision === fromRevision) {
          const nextPosition = row.position;
          const throughRevision = revision - 1;
          return { events, rows, throughRevision, nextPosition, skip };
        }
        return {
          events: events.slice(0, start.events),
          rows,
          throughRevision: revision - 1,
          nextPosition: start.position,
          skip: 0,
        };
      }
      rows++;
      if (!isWithin(options.range, row.key)) continue;
      rowsInRange++;
      if (row.type === "put" ? options.noPuts : options.noDeletes) continue;
      if (filter && !filter(row.key)) continue;
      if (skip > 0 && revision === fromRevision) {
        skip--;
        continue;
      }
      const event = this.#eventOf(row, options);
      events.push(event);
      bytes += eventBytes(event);
    }
    return { events, rows, ...atEnd };
  }

  #rowsFrom(options: HistoryOptions): Iterable<VersionMeta> {
    const { range, fromRevision: revision, fromPosition: position } = options;
    // A page counts only the values that it returns, so it must not read the others.
    const withValues =
      !(options.keysOnly || options.noPuts || options.skip || options.filter);
    // `page` must see one more row to know whether the last revision is complete.
    const count = options.eventsMax + 1;
    const store = {
      index: this.#index,
      rows: this.#rows,
      mvcc: this.#mvcc,
      timer: this.#timer,
    };
    return changedRows({ range, revision, position, count, withValues }, store);
  }

  #eventOf(
    row: VersionMeta,
    { withPrevious, keysOnly }: HistoryOptions,
  ): WatchEvent {
    const put = row.type === "put";
    const { key, createRevision, revision: modRevision, version, lease } = row;
    const value = put && !keysOnly
      ? this.#rows.readVersion(row.position).value
      : NO_BYTES;
    // The previous entry counts as gone if its revision is compacted, even if its row is still
    // there. Otherwise the event would depend on how far this replica has got with removing rows.
    const hasPrevious = withPrevious && version !== 1 &&
      modRevision > this.#state.compactRevision;
    const previousPosition = hasPrevious
      ? this.#index.get(key, modRevision - 1)?.position ?? 0
      : 0;
    const previous = previousPosition === 0
      ? null
      : keysOnly
      ? entryWith(this.#mvcc.metaAt(key, { revision: modRevision - 1 }))
      : this.#mvcc.read(previousPosition);
    const event = {
      type: row.type,
      key,
      value,
      createRevision: put ? createRevision : 0,
      modRevision,
      version,
      lease,
      previousPosition,
      previous,
    };
    // The row of a delete uses `createRevision` to say that a TTL or a lease has run out.
    const isExpired = !put && createRevision === EXPIRED;
    return isExpired ? { ...event, isExpired } : event;
  }
}

/** Copies an event, with empty values in the event and in its previous entry. */
export function withoutValues(event: WatchEvent): WatchEvent {
  const previous = event.previous && { ...event.previous, value: NO_BYTES };
  return { ...event, value: NO_BYTES, previous };
}

/** The size of an event and its previous entry, in bytes, as size limits count it. */
export function eventBytes(event: WatchEvent): number {
  const { previous } = event;
  return entryBytes(event) + (previous === null ? 0 : entryBytes(previous));
}
