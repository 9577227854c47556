/**
 * Answers when keys have changed, and which keys differ between two revisions. The key index knows
 * the revisions of all versions, so these searches read no values from the disk.
 *
 * @module
 */

import { deadlineOf } from "../proto/formats/deadline.ts";
import type { KeyIndex } from "./index/key_index.ts";
import type { Mvcc } from "./mvcc.ts";
import { type Key, type KeyRange, rangeOf, type StoredEntry } from "./range.ts";
import type { Renewals } from "./renewals.ts";
import type { Rows } from "./rows.ts";

/** How many later versions are searched for a renewal of an old version's deadline. */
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

  /** See {@linkcode Records.revisionAt}. */
  revisionAt(key: Key, revision: number): number {
    const record = this.#index.get(key);
    return record ? this.#index.records.revisionAt(record.id, revision) : 0;
  }

  /**
   * Visits the first `keysMax` keys of a range that may have changed after a revision, and returns
   * the rest of the range. `visit` gets the {@linkcode revisionAt} of each key.
   */
  visitChanged(
    range: KeyRange,
    { after, keysMax }: { after: number; keysMax: number },
    visit: (revisionAt: (revision: number) => number, id: number) => void,
  ): KeyRange | null {
    const { order, records } = this.#index;
    let rest: KeyRange | null = null;
    let visited = 0;
    order.visit(range, (id) => {
      if (visited++ === keysMax) {
        rest = { ...range, start: records.keys.key(id) };
      } else visit((revision) => records.revisionAt(id, revision), id);
      return rest === null;
    }, { changedFrom: after + 1 });
    return rest;
  }

  /**
   * Of the first `keysMax` candidates in a range, the last change up to `through`; at least
   * `after`.
   */
  lastChange(
    range: KeyRange,
    options: Record<"after" | "through" | "keysMax", number>,
  ): { revision: number; rest: KeyRange | null } {
    let revision = options.after;
    const rest = this.visitChanged(range, options, (revisionAt) => {
      revision = Math.max(revision, revisionAt(options.through));
    });
    return { revision, rest };
  }

  /**
   * Of the first `keysMax` candidates in a range, the keys that have different versions at two
   * revisions.
   */
  changedKeys(
    range: KeyRange,
    { revisions, keysMax }: { revisions: [number, number]; keysMax: number },
  ): { keys: Key[]; rest: KeyRange | null } {
    const index = this.#index;
    const [a, b] = revisions;
    const after = this.#mvcc.pointOf(Math.min(a, b)).revision;
    const keys: Key[] = [];
    const rest = this.visitChanged(range, { after, keysMax }, (_, id) => {
      if (index.positionAt(id, a) === index.positionAt(id, b)) return;
      keys.push(index.records.keys.key(id));
    });
    return { keys, rest };
  }

  /**
   * The Unix time until which an entry with a TTL would have lived, had it stayed. That includes
   * its renewals, and the renewals of later versions that took over its deadline, as a rename does.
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
      // A rename writes the new key right after the delete.
      row = own?.type === "delete" && other?.revision === own.revision
        ? other
        : own;
      if (deadlineOf(row?.lease ?? 0n) !== ownMs) break;
    }
    return lastMs;
  }
}
