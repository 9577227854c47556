/**
 * Refuses a scan if a field by which its index selects shares an array with another path of the
 * scan. An index selects whole records, so the sum of `lines.cents` for `equals: "pear"` on
 * `lines.sku` would otherwise add all lines of the orders that have a pear.
 *
 * A filter says which elements it means with the operator `some`. The option `each` of totals
 * counts a record once for each element of an array.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { describeNames, namesOf } from "../../proto/formats/field_path.ts";
import {
  ownPathOf,
  pathsOf,
  pathsOfPlan,
  planOf,
} from "../../proto/formats/filter_message.ts";
import { parseField, pathOfField } from "../../proto/formats/index_field.ts";
import type { PropertyPath } from "../../proto/formats/record_fields.ts";
import type {
  IndexDefinition,
  IndexFilter,
} from "../operations/index_query.ts";
import type { FilterMessage } from "./scan_filter.ts";

type Query = IndexFilter & { readonly index: IndexDefinition };

/**
 * Adds a condition that always holds for each selecting field that may share an array with another
 * path. The scan then refuses the first record in which it does (`proto/formats/shared_arrays.ts`).
 *
 * @throws {DkvError} INDEX_INVALID if `each` would take all elements of the selected records,
 *   although the index selects by one element.
 * @internal
 */
export function withSelectedPaths(
  message: FilterMessage,
  query: Query | undefined,
): FilterMessage {
  if (query === undefined) return message;
  const { conditions } = message, selected = selectedPathsOf(query);
  for (const path of selected) checkEach(message, path);
  const others = conditions.map(ownPathOf)
    .concat(pathsOfPlan(planOf(message)));
  // With `some`, the program has said which element it means.
  const chosen = conditions.filter(({ some }) => some).map(ownPathOf);
  const added = selected.filter((path) =>
    path.length > 1 && others.some((other) => other?.[0] === path[0]) &&
    !chosen.some((array) => isWithin(path, array!))
  ).map((path) => (
    // No value is in an empty list, so this condition always holds.
    { field: path.join("."), anyOf: { equals: [] }, isNegated: true }
  ));
  return { ...message, conditions: [...conditions, ...added] };
}

/** For how many fields of its index a query has values. @internal */
export function countUsedFields(
  { equals = [], anyOf = [], range, startsWith }: IndexFilter,
): number {
  // An alternative of `anyOf` is a value for one field, or an array of values for several fields.
  return equals.length + anyOf.slice(0, 1).flat().length +
    ((range ?? startsWith) === undefined ? 0 : 1);
}

/** The paths that select: the indexed fields that the query uses, and the index's own `where`. */
function selectedPathsOf(query: Query): PropertyPath[] {
  const { fields = [], where = {} } = query.index;
  return fields.slice(0, countUsedFields(query))
    .map((field) => pathOfField(parseField(field)))
    .concat(Object.keys(where)).map(namesOf);
}

/** @throws {DkvError} INDEX_INVALID unless a condition or a group tells the elements apart. */
function checkEach(message: FilterMessage, path: PropertyPath): void {
  const { each, groupBy } = planOf(message);
  if (each === undefined || !isWithin(path, namesOf(each))) return;
  const named = message.conditions.flatMap(pathsOf)
    .concat(groupBy.map(({ field }) => namesOf(field)));
  if (named.some((other) => isWithin(other, path))) return;
  const field = describeNames(path), array = JSON.stringify(each);
  throw new DkvError(
    "INDEX_INVALID",
    `The index selects whole records by ${field}, so each would also count their other elements of ${array}. Test ${field} in where, too, or group by it; on the command line, with --filter or --group-by`,
    { advice: "say which elements count" },
  );
}

function isWithin(path: PropertyPath, start: PropertyPath): boolean {
  return start.every((name, at) => name === path[at]);
}
