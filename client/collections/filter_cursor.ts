/**
 * Ties the cursor of a filtered page to its filter. A cursor is only a position, so with another
 * filter, the next page would silently lack the matches before that position.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import {
  type ConditionMessage,
  type Conditions,
  filtersOf,
  ownPathOf,
} from "../../proto/formats/filter_message.ts";
import { encodeQueryValue } from "../../proto/formats/index_entry.ts";
import { checksumOf } from "../../proto/formats/index_selection.ts";
import { cursorOf } from "../operations/index_query.ts";

/**
 * Follows the filter's checksum in a cursor. A cursor without a filter never has this character, so
 * a page without a filter refuses the cursors of filtered pages.
 */
const SEPARATOR = ".";

/**
 * The cursors of one filter. The checksum in them only detects mistakes. It covers only `where`,
 * because a position in an index has a checksum of its own, for the query and the search
 * (`proto/formats/index_selection.ts`).
 *
 * @internal
 */
export class FilterCursors {
  readonly #head: string;

  /** @throws {DkvError} INDEX_INVALID */
  constructor(filter: Conditions) {
    this.#head = cursorOf(checksumOf([textOfFilter(filter)])) + SEPARATOR;
  }

  /** Adds the filter to the cursor of a position. */
  close(cursor: string | null): string | null {
    return cursor && this.#head + cursor;
  }

  /** Reverses {@linkcode FilterCursors.close}. @throws {DkvError} MALFORMED */
  open(cursor: string | null | undefined): string | null {
    if (!cursor) return null;
    const { length } = this.#head;
    if (cursor.startsWith(this.#head) && cursor.length > length) {
      return cursor.slice(length);
    }
    throw new DkvError(
      "MALFORMED",
      "The cursor doesn't come from a page with this filter",
      {
        advice:
          "pass the same values in where for each page, or no cursor to begin again",
      },
    );
  }
}

/** The same text for filters that differ only in the order of their parts, or as 5 and 5n do. */
function textOfFilter({ conditions }: Conditions): string {
  return textOfSet(conditions.map(textOfCondition));
}

function textOfCondition(condition: ConditionMessage): string {
  const { anyOf, gt, gte, lt, lte, contains, isNegated, some, either } =
    condition;
  const encode = (text?: string) => text && encodeQueryValue(text);
  return JSON.stringify([
    ownPathOf(condition),
    anyOf && textOfSet(anyOf.equals.map((text) => encodeQueryValue(text))),
    [gt, gte, lt, lte, contains].map(encode),
    [isNegated, !some, !either],
  ]) + textOfSet(filtersOf(condition).map(textOfFilter));
}

function textOfSet(texts: readonly string[]): string {
  return `(${[...new Set(texts)].sort().join()})`;
}
