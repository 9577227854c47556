/**
 * Answers when keys have changed, and which keys differ between two revisions. The key index knows
 * the revisions of all versions, so these searches read no values from the disk.
 *
 * @module
 */

import { deadlineOf } from "../proto/formats/deadline.ts";
import type { KeyIndex } from "./key_index/key_index.ts";
import type { Mvcc } from "./mvcc.ts";
import type { KeyFilter } from "./ownership.ts";
import { type Key, type KeyRange, rangeOf, type StoredEntry } from "./range.ts";
import type { Renewals } from "./renewals.ts";
import type { Rows } from "./rows.ts";

/**
 * How many later versions `lastDeadlineMs` follows at most. Each of them takes a read from the
 * disk.
 */
const LATER_VERSIONS_MAX = 16;

/** What {@linkcode KeyHistory} needs from the store. */
export interface KeyHistoryNeeds {
  readonly index: Pick<
    KeyIndex,
    "get" | "order" | "records" | "positionAt" | "positionsFrom"
  >;
  readonly rows: Pick<Rows, "scanVersions">;
  readonly renewals: Pick<Renewals, "deadlineMsOf">;
  readonly mvcc: Pick<Mvcc, "pointOf">;
}

/** The bounds of one search for changed keys. */
interface Search {
  /** How many keys the search examines at most. */
  readonly keysMax: number;
  /** A key that doesn't pass is examined, but counts as unchanged. */
  readonly filter?: KeyFilter | null;
}

export class KeyHistory {
  readonly #index: KeyHistoryNeeds["index"];
  readonly #rows: KeyHistoryNeeds["rows"];
  readonly #renewals: KeyHistoryNeeds["renewals"];
  readonly #mvcc: KeyHistoryNeeds["mvcc"];

  constructor(store: KeyHistoryNeeds) {
    this.#index = store.index;
    this.#rows = store.rows;
    this.#renewals = store.renewals;
    this.#mvcc = store.mvcc;
  }

  /**
   * The revision of a key's last put or delete up to `revision`; 0 if the index has no such
   * version.
   */
  revisionAt(key: Key, revision: number): number {
    const record = this.#index.get(key);
    return record ? this.#index.records.revisionAt(record.id, revision) : 0;
  }

  /**
   * Visits at most `keysMax` keys of a range that may have changed after the revision `after`. The
   * index skips unchanged keys only in groups, so some visited keys haven't changed. `visit` gets a
   * {@linkcode revisionAt} function for the key, and its id. Returns the part of the range that is
   * still to be visited, or null.
   */
  visitChanged(
    range: KeyRange,
    { after, keysMax, filter }: Search & { after: number },
    visit: (revisionAt: (revision: number) => number, id: number) => void,
  ): KeyRange | null {
    const { order, records } = this.#index;
    let rest: KeyRange | null = null;
    let visited = 0;
    order.visit(range, (id) => {
      if (visited++ === keysMax) {
        rest = { ...range, start: records.keys.key(id) };
      } else if (!filter || filter(records.keys.key(id))) {
        visit((revision) => records.revisionAt(id, revision), id);
      }
      return rest === null;
    }, { changedFrom: after + 1 });
    return rest;
  }

  /**
   * Finds the revision of a range's last change after `after` and up to `through`; it is `after` if
   * there was none. One call examines at most `keysMax` keys, and `rest` is the part of the range
   * that it hasn't examined, or null.
   */
  lastChange(
    range: KeyRange,
    options: Search & { after: number; through: number },
  ): { revision: number; rest: KeyRange | null } {
    let revision = options.after;
    const rest = this.visitChanged(range, options, (revisionAt) => {
      revision = Math.max(revision, revisionAt(options.through));
    });
    return { revision, rest };
  }

  /**
   * Finds the keys of a range that have different versions at two revisions. One call examines at
   * most `keysMax` keys, and `rest` is the part of the range that it hasn't examined, or null.
   */
  changedKeys(
    range: KeyRange,
    { revisions, ...search }: Search & { revisions: [number, number] },
  ): { keys: Key[]; rest: KeyRange | null } {
    const index = this.#index;
    const [a, b] = revisions;
    const after = this.#mvcc.pointOf(Math.min(a, b)).revision;
    const keys: Key[] = [];
    const rest = this.visitChanged(range, { ...search, after }, (_, id) => {
      if (index.positionAt(id, a) === index.positionAt(id, b)) return;
      keys.push(index.records.keys.key(id));
    });
    return { keys, rest };
  }

  /**
   * The Unix time at which an old entry with a TTL would have expired if it hadn't been replaced. A
   * revert needs it, so that it doesn't bring back a key whose time is over. The result includes
   * the renewals of the entry, and the renewals of later versions that kept its deadline, as after
   * a rename.
   */
  lastDeadlineMs({ key, modRevision }: StoredEntry): number {
    const position = this.#index.positionAt(
      this.#index.get(key)!.id,
      modRevision,
    );
    let [row] = this.#rows.scanVersions(position, 1);
    let lastMs = 0;
    for (
      let later = 0;
      row !== undefined && later <= LATER_VERSIONS_MAX;
      later++
    ) {
      const ownMs = this.#renewals.deadlineMsOf(row.position) ??
        deadlineOf(row.lease);
      lastMs = Math.max(lastMs, ownMs);
      const after = { revision: row.revision + 1, position: 0, count: 1 };
      const [next] = this.#index.positionsFrom(rangeOf(row.key), after);
      const [own, other] = next ? this.#rows.scanVersions(next, 2) : [];
      // If the next version is a delete, it may be half of a rename, which writes the new key in
      // the following row. The search then continues with the new key.
      row = own?.type === "delete" && other?.revision === own.revision
        ? other
        : own;
      if (deadlineOf(row?.lease ?? 0n) !== ownMs) break;
    }
    return lastMs;
  }
}
