/**
 * The versions that newer versions have replaced, for all keys of the key index (`key_index.ts`).
 * They form one queue, in the order in which they were replaced. So a write only appends, and a
 * compaction removes from the front, without looking up any key. The number of a version in this
 * queue is its "link".
 *
 * ```text
 *   link         1      2      3      4           each key's record has its newest link
 *   version      a@2    b@3    a@4    a@6
 *   replaced at  4      5      6      9           a compaction to 5 removes links 1 and 2
 *   previous     -      -      1      3
 * ```
 *
 * The links of a key form a chain from the newest to the oldest. A key may have millions of
 * versions, too many to search one by one. So each link also has a jump, which skips as many links
 * as the lowest set bit of its depth says (Fenwick, "A New Data Structure for Cumulative Frequency
 * Tables", 1994). A search among n links takes O(log² n) steps.
 *
 * With an array for each key instead, the garbage collector would take a fifth of a busy node's
 * time.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { NumberTable } from "./number_table.ts";

/**
 * The number of a version in the queue. A key's chain of versions ends at a link that is 0, or
 * whose version has been removed.
 */
export type Link = number;

/** A version that has been replaced. */
export interface OlderVersion {
  readonly revision: number;
  /** The position of the version's row, negated if the version is a delete. */
  readonly signedPosition: number;
  readonly replacedAt: number;
  /** The id of the key if a delete has replaced the version; otherwise 0. */
  readonly deletedId: number;
}

/**
 * The columns of a version. The first three rise from each version of a key to the next, so a chain
 * can be searched by any of them.
 */
const REVISION = 0;
/** Twice the row position, plus 1 for a delete, because the table can't hold negative numbers. */
const SIGNED_POSITION = 1;
const DEPTH = 2;
const PREVIOUS = 3;
const JUMP = 4;
const REPLACED_AT = 5;
const DELETED_ID = 6;
const COLUMNS = 7;
/** The memory that a key takes more after each change, until a compaction. */
export const OLDER_VERSION_BYTES = COLUMNS * Uint32Array.BYTES_PER_ELEMENT;

export class OlderVersions {
  readonly #table = new NumberTable(COLUMNS);

  get bytes(): number {
    return this.#table.bytes;
  }

  /** True if a link isn't 0, and its version hasn't been removed. */
  has(link: Link): boolean {
    return link >= this.#table.first;
  }

  /** Adds a version to the chain that ends with `previous`, and returns its link. */
  push(previous: Link, version: OlderVersion): Link {
    const table = this.#table;
    const depth = this.depth(previous) + 1;
    let jump = previous;
    for (let rest = depth; rest % 2 === 0 && this.has(jump); rest /= 2) {
      jump = table.get(jump, JUMP);
    }
    const { signedPosition } = version;
    const link = table.push();
    table.set(link, REVISION, version.revision);
    table.set(
      link,
      SIGNED_POSITION,
      signedPosition > 0 ? 2 * signedPosition : 1 - 2 * signedPosition,
    );
    table.set(link, DEPTH, depth);
    table.set(link, PREVIOUS, previous);
    table.set(link, JUMP, jump);
    table.set(link, REPLACED_AT, version.replacedAt);
    table.set(link, DELETED_ID, version.deletedId);
    return link;
  }

  /**
   * Removes and returns the first version of the queue, if it was replaced at `revision` or
   * earlier. Otherwise returns null.
   */
  shift(
    revision: number,
  ): { link: Link; signedPosition: number; deletedId: number } | null {
    const table = this.#table;
    const link = table.first;
    if (link === table.end || table.get(link, REPLACED_AT) > revision) {
      return null;
    }
    const signedPosition = this.signedPosition(link);
    const deletedId = table.get(link, DELETED_ID);
    table.shift();
    return { link, signedPosition, deletedId };
  }

  /**
   * The number of a version in its key's chain, from 1 for the oldest; 0 if the queue doesn't have
   * the link.
   */
  depth(link: Link): number {
    return this.has(link) ? this.#table.get(link, DEPTH) : 0;
  }

  /** The revision at which a version was written; 0 if the queue doesn't have the link. */
  revision(link: Link): number {
    return this.has(link) ? this.#table.get(link, REVISION) : 0;
  }

  /**
   * The row position of the version that `link` refers to, negated for a delete. 0 if there is no
   * such version, for example because a compaction has removed it.
   */
  signedPosition(link: Link): number {
    const signedPosition = this.has(link)
      ? this.#table.get(link, SIGNED_POSITION)
      : 0;
    return signedPosition % 2 === 0
      ? signedPosition / 2
      : (1 - signedPosition) / 2;
  }

  /** Searches the chain that ends with `newest` for the version that was current at `revision`. */
  at(newest: Link, revision: number): Link {
    return this.#newestUpTo(newest, REVISION, revision);
  }

  /**
   * Visits the row positions of at most `count` versions of a chain, in no particular order: the
   * oldest versions whose revision is at least `revision`, and whose position is between `from` and
   * `through`.
   */
  visitPositions(
    newest: Link,
    bounds: Record<"revision" | "from" | "through" | "count", number>,
    visit: (position: number) => void,
  ): void {
    const table = this.#table;
    const byRevision = this.#oldestAbove(newest, REVISION, bounds.revision - 1);
    if (byRevision === 0) return;
    const byPosition = this.#oldestAbove(
      newest,
      SIGNED_POSITION,
      2 * bounds.from - 1,
    );
    if (byPosition === 0) return;
    const oldest = Math.max(byRevision, byPosition);
    let link = this.#newestUpTo(
      newest,
      SIGNED_POSITION,
      2 * bounds.through + 1,
    );
    link = this.#newestUpTo(link, DEPTH, this.depth(oldest) + bounds.count - 1);
    for (; link >= oldest; link = table.get(link, PREVIOUS)) {
      visit(Math.abs(this.signedPosition(link)));
    }
  }

  /**
   * Throws unless each version of a chain was replaced by the next, at a later revision. `revision`
   * belongs to the version that replaced `newest`. For tests.
   */
  assertInvariants(newest: Link, revision: number): void {
    for (let link = newest; this.has(link);) {
      const replacedAt = this.#table.get(link, REPLACED_AT);
      assert(
        replacedAt === revision && this.revision(link) < revision,
        () => `Link ${link} is replaced at ${replacedAt}, not at ${revision}`,
      );
      revision = this.revision(link);
      link = this.#table.get(link, PREVIOUS);
    }
  }

  /** The newest link of a chain whose number in a column is at most `max`. */
  #newestUpTo(newest: Link, column: number, max: number): Link {
    const above = this.#oldestAbove(newest, column, max);
    return above === 0 ? newest : this.#table.get(above, PREVIOUS);
  }

  /** The oldest link of a chain whose number in a column exceeds `bound`; 0 if there is none. */
  #oldestAbove(newest: Link, column: number, bound: number): Link {
    if (!this.#isAbove(newest, column, bound)) return 0;
    for (let link = newest;;) {
      let next = this.#table.get(link, JUMP);
      if (!this.#isAbove(next, column, bound)) {
        next = this.#table.get(link, PREVIOUS);
        if (!this.#isAbove(next, column, bound)) return link;
      }
      link = next;
    }
  }

  #isAbove(link: Link, column: number, bound: number): boolean {
    return this.has(link) && this.#table.get(link, column) > bound;
  }
}
