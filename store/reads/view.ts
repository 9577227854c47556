/**
 * The keys at one revision, as a client may see them. `cluster/group/read_gate.ts` hands out views,
 * and keeps the rows of their revisions on disk.
 *
 * A view stays the same while the store goes on: it shows no later write, no part of a command that
 * has paused between two steps, and none of the expired keys that it was told to hide.
 *
 * @module
 */

import type { Steps } from "../../base/scheduler.ts";
import type { KeyHistory } from "../key_history.ts";
import {
  futureError,
  type ListOptions,
  type ListPage,
  type ScanOptions,
  type ScanPart,
} from "../mvcc.ts";
import {
  type EntryMeta,
  entryWith,
  isWithin,
  type Key,
  type KeyRange,
  rangeAfter,
  rangeOf,
  type ReadPoint,
  type StoredEntry,
} from "../range.ts";
import type { IndexReader } from "../secondary/index_reader.ts";
import type { IndexSource } from "./index_query.ts";
import { KEYS_PER_STEP, RangeReader, type RangeSource } from "./range_read.ts";
import type { VisibleKeys } from "./visible_keys.ts";
import { assert, DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { deadlineOf, isDeadline } from "../../proto/formats/deadline.ts";
import type { StoredIndex } from "../../proto/generated/entry.ts";
import type { Index, IndexInfo } from "../../proto/generated/kvstore.ts";

/** What a view reads from the store. */
export interface ViewSource {
  readonly ranges:
    & RangeSource
    & Pick<
      VisibleKeys,
      "list" | "countAt" | "visitLeased"
    >;
  readonly keyHistory: Pick<KeyHistory, "visitChanged">;
  readonly indexes: Pick<IndexReader, "findReady" | "infoOf">;
}

export interface ViewOptions {
  /** Default: 0, the revision of the last complete command. */
  readonly revision?: number | undefined;
  /** Default: the view hides no key. */
  readonly expired?: Expired | null;
}

/** What a view hides: the keys whose TTL had ended by a time, but that its revision still has. */
export interface Expired {
  /** A Unix time. */
  readonly untilMs: number;
  /**
   * These keys, listed in advance. A large response visits its keys twice, and must find the same
   * keys both times, even if a TTL is renewed in between. Null for a past revision, whose expired
   * keys the store can't list. The view then looks at the deadline of each key that it meets, and
   * can't count. Only a call that continues a list gets such a view.
   */
  readonly keys: ReadonlySet<Key> | null;
}

export type PageOptions = Pick<
  ListOptions,
  "limit" | "keysOnly" | "reverse" | "bytesMax"
>;

/**
 * All methods throw `DkvError` DATA_CORRUPT, and UNREACHABLE if the rows of the revision are gone.
 */
export class View implements RangeSource, IndexSource {
  /** The state that the view shows. */
  readonly point: ReadPoint;
  readonly #source: () => ViewSource;
  readonly #expired: Expired | null;

  /**
   * `source` returns the current store: a snapshot may replace the store between two steps.
   *
   * @throws {DkvError} REVISION_INVALID, REVISION_FUTURE, REVISION_COMPACTED
   */
  constructor(
    source: () => ViewSource,
    { revision = 0, expired = null }: ViewOptions = {},
  ) {
    this.point = source().ranges.pointOf(revision);
    this.#source = source;
    this.#expired = expired;
  }

  get revision(): number {
    return this.point.revision;
  }

  /** The time by which the hidden keys had expired; undefined if the view hides none. */
  get hiddenUntilMs(): number | undefined {
    return this.#expired?.untilMs;
  }

  /** Everything about a key but its value, which is on disk. Null if the key doesn't exist. */
  find(key: Key): EntryMeta | null {
    const options = { at: this.point, keysMax: 1 };
    return this.scan(rangeOf(key), options).metas[0] ?? null;
  }

  get(key: Key): StoredEntry | null {
    const meta = this.find(key);
    return meta && entryWith(meta, this.values([meta], this.point)[0]);
  }

  /**
   * The first entries of a range. A page may be shorter than its limits allow, but it is empty only
   * if the range is. The next page begins after the last entry: see {@linkcode rangeAfter}.
   */
  page(range: KeyRange, options: PageOptions): ListPage {
    const { limit, keysOnly, reverse, bytesMax } = options;
    const { revision } = this;
    const shown = this.#fromFirstShown(range, reverse);
    if (shown === null) return { entries: [], more: false, revision };
    const page = this.#source().ranges.list(shown, {
      revision,
      limit,
      keysOnly,
      reverse,
      bytesMax,
      isPinned: true,
    });
    if (this.#expired === null) return page;
    const entries = page.entries.filter((entry) => !this.#isHidden(entry));
    const rest = rangeAfter(shown, { entries: page.entries, reverse });
    const more = page.more && this.#fromFirstShown(rest, reverse) !== null;
    return { entries, more, revision };
  }

  /** Cuts the hidden keys off the beginning of a range. Null if no other key is left. */
  #fromFirstShown(range: KeyRange, reverse: boolean): KeyRange | null {
    if (this.#expired === null) return range;
    const { ranges } = this.#source();
    let keysMax = 1;
    let skipped = 0;
    for (let rest: KeyRange | null = range; rest !== null;) {
      const part = ranges.scan(rest, { at: this.point, keysMax, reverse });
      const first = part.metas.find((meta) => !this.#isHidden(meta));
      if (first !== undefined) {
        const { start, end } = rangeOf(first.key);
        return reverse ? { start: rest.start, end } : { start, end: rest.end };
      }
      // This loop is one step. Only a client that makes up `untilMs` can exceed the limit.
      skipped += part.count;
      if (skipped > LIMITS.expiredKeysSkippedMax) throw tooManyHidden();
      rest = part.rest;
      keysMax = Math.min(4 * keysMax, KEYS_PER_STEP);
    }
    return null;
  }

  /**
   * Counts the keys of a range. The key index knows the current number, so the work depends only on
   * how many keys have changed since the revision of the view.
   */
  *count(range: KeyRange): Steps<number> {
    const known = this.countIfCurrent(range, this.point);
    if (known !== null) return known;
    const changed = { after: this.revision, keysMax: KEYS_PER_STEP };
    let count = -this.#countListed(range);
    for (let rest = range;; yield) {
      const { ranges, keyHistory } = this.#source();
      const next = keyHistory.visitChanged(rest, changed, () => {});
      const part = next === null ? rest : { ...rest, end: next.start };
      count += ranges.countAt(part, this.point);
      if (next === null) return count;
      rest = next;
    }
  }

  /** How many of the listed expired keys are in a range. */
  #countListed(range: KeyRange): number {
    if (this.#expired === null) return 0;
    const { keys } = this.#expired;
    assert(keys !== null, "A view can't count without a list of expired keys");
    const { ranges } = this.#source();
    let count = 0;
    for (const key of keys) {
      if (!isWithin(range, key)) continue;
      count += ranges.countAt(rangeOf(key), this.point);
    }
    return count;
  }

  /**
   * Visits the keys that are attached to leases, in no order. Only the newest versions are indexed
   * by lease, so it misses a key that has lost its lease since the revision of the view.
   */
  visitLeased(
    isWanted: (key: Key) => boolean,
    visit: (meta: EntryMeta) => void,
  ): Steps<void> {
    return this.#source().ranges.visitLeased((key, lease) => {
      const meta = isWanted(key) ? this.find(key) : null;
      if (meta?.lease === lease) visit(meta);
    });
  }

  /** The definition of an index that can be queried: see `IndexReader.findReady`. */
  readyIndex(index: Index): StoredIndex {
    return this.#source().indexes.findReady(index, this.revision);
  }

  indexInfo(stored: StoredIndex): IndexInfo {
    return this.#source().indexes.infoOf(stored, this.revision);
  }

  /** A reader for ranges of any size, with etcd's filters and sort orders. */
  newReader(): RangeReader {
    return new RangeReader(() => this);
  }

  // ---------------------------------------------------------------- for a RangeReader

  /**
   * The state that an operation reads: {@linkcode point} for revision 0. An operation that names a
   * revision sees that revision as it was, with the keys that have expired since.
   *
   * @throws {DkvError} REVISION_INVALID, REVISION_FUTURE, REVISION_COMPACTED
   */
  pointOf(revision: number): ReadPoint {
    if (revision === 0) return this.point;
    if (revision > this.revision) throw futureError(revision, this.revision);
    return this.#source().ranges.pointOf(revision);
  }

  scan(
    range: KeyRange,
    options: ScanOptions,
  ): ScanPart {
    const { ranges } = this.#source();
    if (!this.#hidesKeysAt(options.at)) return ranges.scan(range, options);
    const part = ranges.scan(range, { ...options, countOnly: false });
    const metas = part.metas.filter((meta) => !this.#isHidden(meta));
    return { ...part, metas, count: metas.length };
  }

  countIfCurrent(range: KeyRange, at: ReadPoint): number | null {
    const count = this.#source().ranges.countIfCurrent(range, at);
    if (count === null || !this.#hidesKeysAt(at)) return count;
    return count - this.#countListed(range);
  }

  metaAt(key: Key, at: ReadPoint): EntryMeta {
    return this.#source().ranges.metaAt(key, at);
  }

  values(metas: readonly EntryMeta[], at: ReadPoint): Uint8Array[] {
    return this.#source().ranges.values(metas, at);
  }

  /** Compares the objects, because a named revision may have the same number as the view's. */
  #hidesKeysAt(at: ReadPoint): boolean {
    return at === this.point && this.#expired !== null;
  }

  /** Call only for an entry of the view's revision. */
  #isHidden({ key, lease }: Pick<StoredEntry, "key" | "lease">): boolean {
    const { keys, untilMs } = this.#expired!;
    if (keys !== null) return keys.has(key);
    if (!isDeadline(lease)) return false;
    const { ranges } = this.#source();
    return deadlineOf(ranges.metaAt(key, this.point).lease) <= untilMs;
  }
}

function tooManyHidden(): DkvError {
  const text =
    `hidden_until_ms hides more than ${LIMITS.expiredKeysSkippedMax} keys in a row`;
  return new DkvError("MALFORMED", text);
}
