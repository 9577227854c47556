/**
 * Filters and totals on records as they are stored, for the command line and the console, which
 * know no schema and no upgrades. A value that isn't a JSON object never matches.
 *
 * @module
 */

import type { FieldCondition } from "../../proto/formats/field_condition.ts";
import { describeNames } from "../../proto/formats/field_path.ts";
import type { ConditionMessage } from "../../proto/formats/filter_message.ts";
import type { PropertyPath } from "../../proto/formats/record_fields.ts";
import { NULL_TYPE } from "../../proto/formats/sortable_value.ts";
import { inTenant } from "../../proto/formats/tenant.ts";
import { limitsOf } from "../calls/arguments.ts";
import { keyOf, type Keys, nameOf, toKeys } from "../calls/keys.ts";
import { Prefix } from "../calls/prefix.ts";
import type { Entry } from "../calls/result.ts";
import {
  openScan,
  type ScannedRecord,
  type ScanRead,
} from "../indexes/scan.ts";
import { type FilterMessage, ScanFilter } from "../indexes/scan_filter.ts";
import { withSelectedPaths } from "../indexes/selected_paths.ts";
import { shapeOf, type Totals } from "../indexes/totals_result.ts";
import { type KeyReader, requestsOf } from "../key_reader.ts";
import type {
  IndexDefinition,
  IndexFilter,
  Searched,
} from "../operations/index_query.ts";
import type { GetOptions } from "../operations/options.ts";
import {
  totalsOf,
  type UncheckedTotals,
} from "../operations/totals_options.ts";
import { readTenants, type TenantWalk } from "../tenants/across_tenants.ts";

/** One value and several values of each type, by the numbers of `sortable_value.ts`. */
const TYPE_NAMES = [
  ["null", "nulls"],
  ["a boolean", "booleans"],
  ["a number", "numbers"],
  ["a text", "texts"],
  ["a date", "dates"],
  ["bytes", "bytes"],
  ["binary data", "binary data"],
  ["an ObjectId", "ObjectIds"],
  ["an object", "objects"],
] as const;

/** @internal */
export interface StoredScanOptions
  extends GetOptions, Pick<ScanRead, "onPassed" | "onThrottled"> {
  /** The keys to scan, or the query of an index. */
  readonly records:
    | Keys
    | IndexFilter & Searched & { readonly index: IndexDefinition };
  /** If set, `records` is scanned within each of these tenants: see {@linkcode inOneTenant}. */
  readonly tenants?: TenantWalk["tenants"] | undefined;
  readonly conditions: readonly ConditionMessage[];
  readonly reverse?: boolean | undefined;
  readonly limit?: number | undefined;
  /**
   * Once the scan has ended, gets a sentence for each condition that has met only other types than
   * its own. Without it, a number that is stored as a text would just seem not to match.
   */
  readonly onOtherTypes?: ((sentence: string) => void) | undefined;
}

/** Iterates over the matches. Each request has the whole timeout. @internal */
export async function* listStored(
  client: KeyReader,
  options: StoredScanOptions,
): AsyncGenerator<Entry, void, undefined> {
  const filter = filterOf(options);
  let left = options.limit ?? Infinity;
  const candidates = await open(client, { ...options, filter });
  for await (const { entry } of filter.matchesAmong(candidates)) {
    yield entry;
    if (--left <= 0) break;
  }
  reportOtherTypes(filter, options);
}

/** Like `Collection.totals`. Each request has the whole timeout. @internal */
export async function totalStored(
  client: KeyReader,
  options: StoredScanOptions & UncheckedTotals,
): Promise<Totals<unknown, unknown>[]> {
  const filter = filterOf(options, totalsOf(options));
  const candidates = await open(client, { ...options, filter });
  const totals = await filter.totalsWith(candidates, shapeOf(options));
  reportOtherTypes(filter, options);
  return totals;
}

/** True if a record of the scan has a value other than null at a path. @internal */
export async function hasStoredValue(
  client: KeyReader,
  { path, ...options }: StoredScanOptions & { readonly path: PropertyPath },
): Promise<boolean> {
  const anyOf = { equals: ["null"] };
  const filter = new ScanFilter({
    conditions: [{ field: path.join("."), anyOf, isNegated: true }],
  });
  const candidates = await open(client, { ...options, limit: 1, filter });
  for await (const _ of filter.matchesAmong(candidates)) return true;
  return false;
}

function filterOf(
  { conditions, records }: StoredScanOptions,
  totals?: FilterMessage["totals"],
): ScanFilter {
  const query = "index" in records ? records : undefined;
  return new ScanFilter(withSelectedPaths({ conditions, totals }, query));
}

function reportOtherTypes(
  { whole: { leaves } }: ScanFilter,
  { onOtherTypes }: StoredScanOptions,
): void {
  const misfits = leaves.filter((leaf) => leaf.hasMetOnlyOtherTypes);
  for (const sentence of new Set(misfits.map(sentenceOf))) {
    onOtherTypes?.(sentence);
  }
}

function sentenceOf({ names, ownTypes, metTypes }: FieldCondition): string {
  const among = (types: number) =>
    TYPE_NAMES.filter((_, type) => type !== NULL_TYPE && types >> type & 1);
  const own = among(ownTypes).map(([one]) => one).join(" or ");
  const met = among(metTypes).map(([, several]) => several).join(" and ");
  return `The filter compares ${
    describeNames(names)
  } with ${own}, but the scan met only ${met} there`;
}

/** Puts a tenant before some keys, or in place of the placeholder of a declared index. @internal */
export function inOneTenant<Records extends StoredScanOptions["records"]>(
  records: Records,
  tenant: string,
): Records {
  const start = `${tenant}/`;
  if (!("index" in records)) {
    return toKeys(new Prefix(start).range(records)) as Records;
  }
  const prefix = keyOf(inTenant(nameOf(records.index.prefix), nameOf(start)));
  return { ...records, index: { ...records.index, prefix } };
}

type FilteredScan = StoredScanOptions & { readonly filter: ScanFilter };

/** The scans of all tenants share the filter, and so their totals. */
async function* scanTenants(
  client: KeyReader,
  { tenants, ...options }: FilteredScan,
): AsyncGenerator<ScannedRecord, void, undefined> {
  const scans = readTenants(
    { ...limitsOf(options), tenants: tenants! },
    (tenant, limits) =>
      open(client, {
        ...options,
        ...limits,
        records: inOneTenant(options.records, tenant),
      }),
  );
  for await (const scan of scans) yield* scan;
}

function open(
  client: KeyReader,
  options: FilteredScan,
): Promise<AsyncIterable<ScannedRecord>> {
  if (options.tenants) return Promise.resolve(scanTenants(client, options));
  const { records, reverse, limit: expected, filter } = options;
  const target = "index" in records
    ? {
      keys: { prefix: records.index.prefix },
      query: { ...records, type: "query" as const },
    }
    : { keys: records };
  const { revision = 0, allowStale = false, onPassed, onThrottled } = options;
  return openScan(
    requestsOf(client),
    { ...target, reverse, filter, expected },
    {
      ...limitsOf(options),
      revision,
      allowStale,
      timesEachCall: true,
      onPassed,
      onThrottled,
    },
  );
}
