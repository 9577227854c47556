/**
 * Reads what `query.ts` shows for the query of an index: one page of its records, and their total
 * number. A query with words or filters is a scan, and any other query reads the index directly.
 *
 * @module
 */

import { listStored, totalStored } from "../client/admin/stored_scan.ts";
import type { Client, Entry } from "../client/client.ts";
import { LowLevel } from "../client/low_level.ts";
import type {
  IndexDefinition,
  IndexFilter,
} from "../client/operations/index_query.ts";
import type { ConditionMessage } from "../proto/formats/filter_message.ts";
import { entryRow, PAGE_ROWS, type RowPage } from "./records.ts";

export interface Query {
  readonly index: IndexDefinition;
  readonly filter: IndexFilter;
  /** The text as it was typed; undefined unless the query searches for words. */
  readonly search: string | undefined;
  /** The filters on other fields. */
  readonly conditions: readonly ConditionMessage[];
  readonly allowStale: boolean;
  readonly signal?: AbortSignal;
}

/**
 * `start` is the `next` of the previous page, and empty for the first. A scan takes no cursor, so
 * for a scan, `start` is the number of matches to skip.
 */
export async function pageOf(
  kv: Client,
  { index, filter, search, conditions, start, ...options }: Query & {
    reverse: boolean;
    start: string;
  },
): Promise<RowPage> {
  if (search === undefined && conditions.length === 0) {
    const query = { ...filter, ...options, cursor: start, limit: PAGE_ROWS };
    const { entries, cursor } = await new LowLevel(kv).indexes.page(
      index,
      query,
    );
    return { rows: entries.map(entryRow), next: cursor ?? "" };
  }
  const passed = /^\d+$/.test(start) ? Number(start) : 0;
  const end = passed + PAGE_ROWS;
  const records = { ...filter, index, search };
  const matches = listStored(kv, {
    ...options,
    records,
    conditions,
    limit: end + 1,
  });
  const entries: Entry[] = [];
  let seen = 0;
  for await (const entry of matches) {
    if (++seen > passed && seen <= end) entries.push(entry);
  }
  return { rows: entries.map(entryRow), next: seen > end ? String(end) : "" };
}

/** `remarks` has a sentence for each filter whose field has had only values of other types. */
export async function countOf(
  kv: Client,
  { index, filter, search, conditions, ...options }: Query,
): Promise<{ count: number; remarks: readonly string[] }> {
  const remarks: string[] = [];
  if (search === undefined && conditions.length === 0) {
    const { indexes } = new LowLevel(kv);
    return {
      count: await indexes.count(index, { ...filter, ...options }),
      remarks,
    };
  }
  const [all] = await totalStored(kv, {
    ...options,
    records: { ...filter, index, search },
    conditions,
    onOtherTypes: (sentence) => remarks.push(sentence),
  });
  return { count: all?.count ?? 0, remarks };
}
