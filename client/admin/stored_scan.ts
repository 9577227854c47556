/**
 * Filters and totals on records as they are stored, for the command line and the console, which
 * know no schema and no upgrades. A value that isn't a JSON object never matches.
 *
 * @module
 */

import type { ConditionMessage } from "../../proto/formats/field_condition.ts";
import { limitsOf } from "../calls/arguments.ts";
import type { Keys } from "../calls/keys.ts";
import type { Entry } from "../calls/result.ts";
import {
  openScan,
  type ScannedRecord,
  type ScanRead,
} from "../indexes/scan.ts";
import { ScanFilter, type Totals } from "../indexes/scan_filter.ts";
import { type KeyReader, requestsOf } from "../key_reader.ts";
import type {
  IndexDefinition,
  IndexFilter,
  Searched,
} from "../operations/index_query.ts";
import type { GetOptions } from "../operations/operation.ts";

/** @internal */
export interface StoredScanOptions
  extends GetOptions, Pick<ScanRead, "onPassed" | "onThrottled"> {
  /** The keys to scan, or the query of an index. */
  readonly records:
    | Keys
    | IndexFilter & Searched & { readonly index: IndexDefinition };
  readonly conditions: readonly ConditionMessage[];
  readonly reverse?: boolean | undefined;
  readonly limit?: number | undefined;
}

/** Iterates over the matches. Each request has the whole timeout. @internal */
export async function* listStored(
  client: KeyReader,
  options: StoredScanOptions,
): AsyncGenerator<Entry, void, undefined> {
  const filter = new ScanFilter({ conditions: options.conditions });
  let left = options.limit ?? Infinity;
  const candidates = await open(client, { ...options, filter });
  for await (const { entry } of filter.matchesAmong(candidates)) {
    yield entry;
    if (--left <= 0) return;
  }
}

/** Like `Collection.totals`. Each request has the whole timeout. @internal */
export async function totalStored(
  client: KeyReader,
  { of, groupBy, ...options }: StoredScanOptions & {
    readonly of?: string | undefined;
    readonly groupBy?: string | undefined;
  },
): Promise<Totals[]> {
  const { conditions } = options;
  const filter = new ScanFilter({ conditions, totals: { of, groupBy } });
  return await filter.totalsWith(await open(client, { ...options, filter }));
}

function open(
  client: KeyReader,
  options: StoredScanOptions & { readonly filter: ScanFilter },
): Promise<AsyncIterable<ScannedRecord>> {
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
