/**
 * The _totals_ of a scan are the counts and sums of its matching records. The request names the
 * paths to add up (`of`), the paths to group by (`groupBy`), and perhaps an array whose elements
 * count one by one (`each`). The _plan_ has these paths, compiled.
 *
 * The store and the client each have a plan, and `group_totals.ts` uses it for one matching record
 * at a time:
 *
 * 1. `read` takes the record's values, and checks them. It returns no values: each path in `sums`
 *    and `groups` holds its `values` until the next `read`. A path through an array has several.
 * 2. If `read` has returned null, `group_totals.ts` adds these values to the totals, unless a sum
 *    would get both dates and numbers.
 * 3. Otherwise, the result is a `RecordRefusal`. In the store, a refusal doesn't fail the call: the
 *    store sends the record to the client.
 * 4. The client applies its upgrades and its schema to that record, and tries again with its own
 *    plan. A refusal becomes an error only in that last attempt.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { DkvError } from "../../base/errors.ts";
import { ElementCopies } from "./element_copies.ts";
import { namesOf, type PickedNames, type ScannedPath } from "./field_path.ts";
import type { PickedFields } from "./field_picker.ts";
import { isCompact } from "./field_total.ts";
import type { PlanMessage } from "./filter_message.ts";
import type { PropertyPath } from "./record_fields.ts";
import type { SharedArrays } from "./shared_arrays.ts";
import {
  DATE_TYPE,
  NULL_TYPE,
  NUMBER_TYPE,
  OBJECT_TYPE,
  SortableValue,
  TEXT_TYPE,
} from "./sortable_value.ts";

/**
 * Why totals can't take a record, as the end of a sentence such as "its field "n" is an object".
 */
export type RecordRefusal = string;

/**
 * The form in which totals get a record. A client's read may change a stored record: its _upgrades_
 * convert older versions, and its _schema_ fills in defaults (`record_filter.ts`).
 *
 * - `"stored"`: as it is stored, in a collection without a schema.
 * - `"beforeSchema"`: as it is stored, although a schema may still fill or refuse its fields.
 * - `"read"`: as the client's read returns it, after the upgrades and the schema.
 */
export type Reading = "stored" | "beforeSchema" | "read";

/** Refuses a stored record that the client must read first. No program gets to see this text. */
export const LEFT_TO_READ: RecordRefusal = "needs a read";
/** A shorter text always fits the limit for a group's name, so it needn't be encoded to check. */
const SHORT_TEXT_LENGTH = CLIENT_LIMITS.indexTupleBytesMax / 4;

/** One path of `of`. */
export interface SumField {
  readonly field: string;
  readonly path: ScannedPath;
}

/** One field of `groupBy`. */
export class GroupField {
  readonly field: string;
  readonly path: ScannedPath;
  readonly #bounds: readonly SortableValue[];
  readonly #outside = new SortableValue().read(null);

  /** @throws {DkvError} INDEX_INVALID, REQUEST_TOO_LARGE */
  constructor(
    { field, bounds }: PlanMessage["groupBy"][number],
    picked: PickedNames,
  ) {
    this.field = field;
    this.path = picked.pathOf(namesOf(field));
    this.#bounds = bounds.length === 0 ? [] : parseBounds(bounds);
  }

  /**
   * The value that names the group of one of the path's values. With bounds, the groups are
   * _buckets_ between two bounds, each named by its lower bound. Null names the group of the values
   * outside of all buckets.
   */
  groupAt(at: number): SortableValue {
    const value = this.path.values[at]!, bounds = this.#bounds;
    if (bounds.length === 0) return value;
    if (value.type !== bounds[0]!.type) return this.#outside;
    let low = 0;
    for (let high = bounds.length; low < high;) {
      const middle = (low + high) >> 1;
      if (value.compare(bounds[middle]!) >= 0) low = middle + 1;
      else high = middle;
    }
    return low > 0 && low < bounds.length ? bounds[low - 1]! : this.#outside;
  }

  read(fields: PickedFields, reading: Reading): RecordRefusal | null {
    // The schema may fill a gap, or refuse a value of another type, so only the client can tell.
    const { values, count, hasGap } = this.path.read(fields);
    if (hasGap && reading === "beforeSchema") return LEFT_TO_READ;
    for (let at = 0; at < count; at++) {
      const value = values[at]!, { type } = value;
      if (this.#bounds.length > 0) {
        const isOther = type !== NULL_TYPE && type !== this.#bounds[0]!.type;
        if (isOther && reading === "beforeSchema") return LEFT_TO_READ;
      } else if (type === OBJECT_TYPE || isTooLong(value)) {
        return `its field ${
          JSON.stringify(this.field)
        } is an object, or takes more than ${CLIENT_LIMITS.indexTupleBytesMax} bytes (indexTupleBytesMax)`;
      }
    }
    return null;
  }
}

/** What a plan needs from its filter. */
export interface PlanOptions {
  /** Collects the top-level fields that the scan must take out of each record. */
  readonly picked: PickedNames;
  /** Refuses a record in which two watched paths lead through the same array. */
  readonly shared: SharedArrays;
  /** The paths of all conditions. */
  readonly tested: readonly PropertyPath[];
}

export class TotalsPlan {
  readonly sums: readonly SumField[];
  readonly groups: readonly GroupField[];
  /** Null without `each`. */
  readonly copies: ElementCopies | null;
  /** The number of the group field that is an array in the last record; -1 if none is. */
  arrayGroup = -1;

  /** @throws {DkvError} INDEX_INVALID, REQUEST_TOO_LARGE */
  constructor(
    { of, groupBy, each }: PlanMessage,
    { picked, shared, tested }: PlanOptions,
  ) {
    this.sums = of.map((field) => (
      { field, path: picked.pathOf(namesOf(field)) }
    ));
    this.groups = groupBy.map((group) => new GroupField(group, picked));
    this.copies = each === undefined ? null : new ElementCopies(each, picked);
    const summed = of.map(namesOf);
    const grouped = groupBy.map(({ field }) => namesOf(field));
    // Two paths through one array, such as `lines.sku` and `lines.cents`, could mean the same
    // element or any two. `shared.watch` makes the scan refuse a record with such an array.
    for (const first of [...summed, ...grouped]) {
      // A grouped path may also be in a condition. A summed path through an array may not: a
      // condition on `lines.cents` would seem to choose the lines whose `cents` are added.
      const allowsSame = grouped.includes(first);
      const others = [...grouped, ...tested];
      shared.watch(first, { others, isTotaled: true, allowsSame });
      shared.watch(first, { others: summed, isTotaled: true });
    }
  }

  /** True if the totals only count records. */
  get isEmpty(): boolean {
    return this.sums.length + this.groups.length === 0 && this.copies === null;
  }

  /** Reads all paths of a matching record. Returns null if the totals can take their values. */
  read(fields: PickedFields, reading: Reading): RecordRefusal | null {
    const { sums, groups } = this;
    this.arrayGroup = -1;
    for (let at = 0; at < groups.length; at++) {
      const refusal = groups[at]!.read(fields, reading);
      if (refusal !== null) return refusal;
      if (groups[at]!.path.arrayDepth === 0) continue;
      if (this.arrayGroup >= 0) {
        const [first, other] = [this.arrayGroup, at]
          .map((at) => JSON.stringify(groups[at]!.field));
        return `its fields ${first} and ${other} are both arrays, but only one field of groupBy can be an array`;
      }
      this.arrayGroup = at;
    }
    for (let at = 0; at < sums.length; at++) {
      const refusal = this.#readSum(sums[at]!, fields, reading);
      if (refusal !== null) return refusal;
    }
    return null;
  }

  #readSum(
    { field, path }: SumField,
    fields: PickedFields,
    reading: Reading,
  ): RecordRefusal | null {
    const { values, count, hasGap } = path.read(fields);
    if (hasGap && reading === "beforeSchema") return LEFT_TO_READ;
    for (let at = 0; at < count; at++) {
      const value = values[at]!, { type } = value;
      if (type === NULL_TYPE) continue;
      if (type === TEXT_TYPE) {
        return `its field ${
          JSON.stringify(field)
        } is a text. To add up exact amounts, store whole cents, or decimals such as { $numberDecimal: "19.90" }`;
      }
      if (type !== NUMBER_TYPE && type !== DATE_TYPE) {
        return `its field ${
          JSON.stringify(field)
        } isn't a number, a bigint, a decimal or a date`;
      }
      if (reading === "read") continue;
      // Sums are exact, so a number such as 1e9000 would make them slow to compute, and long.
      if (type === NUMBER_TYPE && !isCompact(value)) return LEFT_TO_READ;
    }
    return null;
  }
}

/** Reads the bounds of buckets. @throws {DkvError} INDEX_INVALID, REQUEST_TOO_LARGE */
export function parseBounds(texts: readonly string[]): SortableValue[] {
  const bounds = texts.map(SortableValue.parse);
  const wrong = bounds.findIndex((bound, at) =>
    bound.type === NULL_TYPE || bound.type !== bounds[0]!.type ||
    (at > 0 && bound.compare(bounds[at - 1]!) <= 0)
  );
  if (wrong < 0 && bounds.length >= 2) return bounds;
  throw new DkvError(
    "INDEX_INVALID",
    `The bounds of buckets must be two or more ascending values of one type, but ${
      wrong < 0 ? `there are ${bounds.length}` : `one is ${texts[wrong]}`
    }`,
  );
}

function isTooLong(value: SortableValue): boolean {
  const isShort = value.type === TEXT_TYPE
    ? value.text.length < SHORT_TEXT_LENGTH
    : !Number.isNaN(value.number);
  return !isShort && value.encoded.length > CLIENT_LIMITS.indexTupleBytesMax;
}
