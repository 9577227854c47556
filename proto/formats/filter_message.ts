/**
 * The messages of `proto/kvstore.proto` that say what a scan asks of each record: the conditions of
 * its _filter_, and its _totals_, the fields to add up and to group by. The store and the client
 * both use these types, and check their limits here. The `.proto` file explains each field.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { DkvError } from "../../base/errors.ts";
import { namesOf, type OptionalPath } from "./field_path.ts";
import type { PropertyPath } from "./record_fields.ts";

/** The message `FieldCondition`. */
export interface ConditionMessage {
  readonly field: string;
  readonly anyOf?: { readonly equals: readonly string[] } | undefined;
  readonly gt?: string | undefined;
  readonly gte?: string | undefined;
  readonly lt?: string | undefined;
  readonly lte?: string | undefined;
  readonly contains?: string | undefined;
  readonly isNegated: boolean;
  readonly path?: { readonly names: PropertyPath } | undefined;
  readonly some?: Conditions | undefined;
  readonly all?: { readonly filters: readonly Conditions[] } | undefined;
  readonly either?: { readonly filters: readonly Conditions[] } | undefined;
}

/** The message `Filter`. */
export interface Conditions {
  readonly conditions: readonly ConditionMessage[];
}

/** The message `TotalsPlan`. */
export interface PlanMessage {
  readonly of: readonly string[];
  readonly groupBy: readonly {
    readonly field: string;
    readonly bounds: readonly string[];
  }[];
  readonly each?: string | undefined;
}

/** The parts of the message `ScanRequest` that apply to each record. */
export interface FilterMessage extends Conditions {
  readonly totals?: {
    readonly of?: string | undefined;
    readonly groupBy?: string | undefined;
    readonly plan?: PlanMessage | undefined;
  } | undefined;
  /**
   * Set by each scan of a collection, whose upgrades or defaults can make a read differ from the
   * stored record. The node leaves the records that may differ to the client, which tests them.
   */
  readonly form?: {
    readonly upgrades: number;
    readonly hasDefaults: boolean;
    readonly optionalPaths?: readonly OptionalPath[];
  } | undefined;
}

/** What a scan adds up. The message has either a `plan`, or a single `of` and `groupBy`. */
export function planOf({ totals = {} }: FilterMessage): PlanMessage {
  const { of, groupBy: field, plan } = totals;
  return plan ?? {
    of: of === undefined ? [] : [of],
    groupBy: field === undefined ? [] : [{ field, bounds: [] }],
  };
}

/** The texts of all values of a condition itself. */
export function operandsOf(
  { anyOf, gt, gte, lt, lte, contains }: ConditionMessage,
): string[] {
  const others = [gt, gte, lt, lte, contains];
  return others.filter((text) => text !== undefined)
    .concat(anyOf?.equals ?? []);
}

/** The filters within a condition. */
export function filtersOf(
  { some, all, either }: ConditionMessage,
): readonly Conditions[] {
  return some ? [some] : (all ?? either)?.filters ?? [];
}

/** The condition's own path; null for `all` and `either`. @throws {DkvError} INDEX_INVALID */
export function ownPathOf(condition: ConditionMessage): PropertyPath | null {
  if (condition.all ?? condition.either) return null;
  return condition.path?.names ?? namesOf(condition.field);
}

/** All paths in a condition, from the top of the record. @throws {DkvError} INDEX_INVALID */
export function pathsOf(condition: ConditionMessage): PropertyPath[] {
  const own = ownPathOf(condition);
  const inner = filtersOf(condition)
    .flatMap(({ conditions }) => conditions.flatMap(pathsOf));
  return own ? [own, ...inner.map((path) => [...own, ...path])] : inner;
}

/** All paths of totals. @throws {DkvError} INDEX_INVALID */
export function pathsOfPlan(plan: PlanMessage): PropertyPath[] {
  return fieldsOfPlan(plan).map(namesOf);
}

/**
 * Preparing a filter can't pause, so its size is checked first.
 *
 * @throws {DkvError} REQUEST_TOO_LARGE
 */
export function checkSize(message: FilterMessage): void {
  const plan = planOf(message);
  checkLimit([plan.of.length, "paths in of"], {
    totalsSumsMax: CLIENT_LIMITS.totalsSumsMax,
  });
  checkLimit([plan.groupBy.length, "group fields"], {
    totalsGroupFieldsMax: CLIENT_LIMITS.totalsGroupFieldsMax,
  });
  const size = { conditions: 0, values: 0, bytes: bytesOf(fieldsOfPlan(plan)) };
  // `above` is the length of the paths of the enclosing conditions. It counts again for each inner
  // condition, whose path from the top of the record begins with these paths.
  const add = ({ conditions }: Conditions, level: number, above: number) => {
    checkLimit([level, "levels of or, and and some"], {
      filterLevelsMax: CLIENT_LIMITS.filterLevelsMax,
    });
    // A part without any condition takes time for each record, too.
    if (level > 0 && conditions.length === 0) size.conditions++;
    for (const condition of conditions) {
      const operands = operandsOf(condition), filters = filtersOf(condition);
      const names = condition.path?.names ?? [];
      const path = above + condition.field.length + names.length +
        bytesOf(names);
      if (filters.length === 0) size.conditions++;
      size.values += operands.length;
      size.bytes += path + bytesOf(operands);
      for (const filter of filters) add(filter, level + 1, path);
    }
  };
  add(message, 0, 0);
  checkLimit([size.conditions, "conditions"], {
    filterConditionsMax: CLIENT_LIMITS.filterConditionsMax,
  });
  checkLimit([size.values, "values"], {
    filterValuesMax: CLIENT_LIMITS.filterValuesMax,
  });
  checkLimit([size.bytes, "bytes"], {
    filterBytesMax: CLIENT_LIMITS.filterBytesMax,
  });
  // Each of these paths is one of the filter, where each name has counted for at least a byte.
  let optional = 0;
  for (const { names, depths } of message.form?.optionalPaths ?? []) {
    optional += Math.max(1, names.length, depths.length, bytesOf(names));
  }
  checkLimit([optional, "bytes in its optional paths"], {
    filterBytesMax: CLIENT_LIMITS.filterBytesMax,
  });
  for (const { bounds } of plan.groupBy) {
    checkLimit([bounds.length, "bounds of buckets"], {
      totalsBoundsMax: CLIENT_LIMITS.totalsBoundsMax,
    });
    checkLimit([bytesOf(bounds), "bytes in its bounds"], {
      filterBytesMax: CLIENT_LIMITS.filterBytesMax,
    });
  }
}

/** @throws {DkvError} REQUEST_TOO_LARGE if a result with this many sums has too many groups. */
export function checkGroups(groups: number, sums: number): void {
  const max = Math.floor(CLIENT_LIMITS.totalsGroupsMax / Math.max(1, sums));
  if (groups <= max) return;
  throw new DkvError(
    "REQUEST_TOO_LARGE",
    `The totals have more than ${max} groups (totalsGroupsMax, divided by the number of paths in of)`,
    {
      advice:
        "divide the query into ranges, add up fewer fields in one call, or group by a field with fewer values",
    },
  );
}

/** @throws {DkvError} REQUEST_TOO_LARGE */
function checkLimit(
  [size, unit]: readonly [number, string],
  limit: Record<string, number>,
): void {
  const [name, max] = Object.entries(limit)[0]!;
  if (size <= max) return;
  throw new DkvError(
    "REQUEST_TOO_LARGE",
    `The filter has ${size} ${unit}, at most ${max} (${name})`,
  );
}

function fieldsOfPlan({ of, groupBy, each }: PlanMessage): string[] {
  return of.concat(groupBy.map(({ field }) => field), each ?? []);
}

function bytesOf(texts: readonly string[]): number {
  return texts.reduce((sum, { length }) => sum + length, 0);
}
