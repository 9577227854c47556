/**
 * Decides which doubtful records a client still has to check, by the `IndexCheck` of its request.
 * `client/collections/agreement.ts` defines the terms, and says what covers a record.
 *
 * The doubts of an index sort by kind, and then by the revision of their records. So a search looks
 * at the first doubt, jumps over all covered doubts of its kind with `rangeAfterChecked`, and
 * repeats that for each kind.
 *
 * @module
 */

import { prefixEnd } from "../../base/encoding/latin1.ts";
import { hasGaps, versionOfKind } from "../../proto/formats/index_doubt.ts";
import { hasNewWords } from "../../proto/formats/index_words.ts";
import { type CheckMark, readCheckMark } from "../../proto/generated/entry.ts";
import type { IndexCheck, Range } from "../../proto/generated/kvstore.ts";
import { decodeRow } from "../decode_row.ts";
import type { Key } from "../range.ts";
import { doubtPosition, parseDoubt } from "./doubts.ts";
import type { FoundIndex } from "./inheritance.ts";
import { doubtPrefixOf, type IndexPlace, prefixRange } from "./layout.ts";

/**
 * A query or a write passes the checked records of at most this many kinds. With more kinds, it
 * counts as unchecked, and the client lists the doubts in pages.
 */
export const KINDS_PASSED_MAX = 256;

/** The state in which the doubts are read. */
export interface CheckedState {
  readonly revision: number;
  /** A restore brings back records with old revisions, so a client's earlier checks don't count. */
  readonly restoreRevision: number;
  /** The value of the index's mark. Called once at most, and only if an older version exists. */
  readMark(): Uint8Array | undefined;
}

export function decodeMark(value: Uint8Array): CheckMark {
  return decodeRow(readCheckMark, value);
}

/** What one client knows about the records of one index, in one state. */
export class CheckedRecords {
  /** The client has checked the records that haven't changed after this revision. */
  readonly revision: number;
  /** The keys of all doubts of the index. */
  readonly range: Range;
  readonly #place: Omit<IndexPlace, "index"> & { readonly prefix: Key };
  readonly #check: IndexCheck;
  readonly #state: CheckedState;
  readonly #hasNewWords: boolean;
  #markRevision: number | undefined;

  constructor(place: FoundIndex, check: IndexCheck, state: CheckedState) {
    const { id, tenantPrefix, index: { prefix } } = place;
    // A check after `state.revision` hasn't seen the records that were replaced in between.
    const usable = check.revisions.filter((revision) =>
      revision >= state.restoreRevision && revision <= state.revision
    );
    this.revision = Math.max(0, ...usable);
    this.range = prefixRange(doubtPrefixOf(place));
    this.#place = { id, tenantPrefix, prefix };
    this.#check = check;
    this.#state = state;
    this.#hasNewWords = hasNewWords(place);
  }

  /**
   * The records of a kind that haven't changed after this revision need no check. The first rule
   * that fits the kind decides:
   *
   * 1. A version that is newer than the client knows: Infinity, since the client can't read such a
   *    record. With `doubtsNewer`, rule 2 applies instead if the record has gaps.
   * 2. Gaps that aren't harmless: the revision of the client's own check.
   * 3. The current version: Infinity.
   * 4. An older version: the revision of the client's own check or of the mark, whichever is later.
   */
  revisionFor(kind: string): number {
    // `upgrades` is the number of the client's upgrades, and so the version of a current record.
    const { upgrades, harmlessKinds, doubtsNewer } = this.#check;
    const version = versionOfKind(kind);
    if (version > upgrades && !(doubtsNewer && hasGaps(kind))) return Infinity;
    if (hasGaps(kind) && !harmlessKinds.includes(kind)) return this.revision;
    if (version >= upgrades) return Infinity;
    return Math.max(this.revision, this.#markRevision ??= this.#readMark());
  }

  /**
   * The range of the doubts that are left after `doubt` and all further checked doubts of its kind;
   * null if `doubt` is unchecked.
   */
  rangeAfterChecked(doubt: Key): Range | null {
    const { kind, modRevision } = parseDoubt(doubt, this.#place);
    const checked = this.revisionFor(kind);
    if (modRevision > checked) return null;
    const { start: head, end } = this.range;
    const start = checked === Infinity
      ? prefixEnd(head + kind)!
      : head + doubtPosition(kind, checked + 1);
    return { start, end };
  }

  #readMark(): number {
    const value = this.#state.readMark();
    const mark = value && decodeMark(value);
    const { upgrades, needsProof } = this.#check;
    if (mark?.upgrades !== upgrades) return 0;
    // An upgrade that leaves the old words alone may change the new words, as by adding an integer.
    if (this.#hasNewWords && !hasNewWords(mark)) return 0;
    // A mark is "proved" if the upgrades alone have shown that the records agree with the index, so
    // that the mark holds for every schema. Marks from clients of dkv 0.5.0, or from before cluster
    // version 16, aren't proved. A check with `needsProof`, which later clients set if they have
    // upgrades, relies only on a proved mark.
    return mark.isProved || !needsProof ? mark.revision : 0;
  }
}
