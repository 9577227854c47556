/**
 * Reads what `query.ts` shows for the query of an index: one page of its records, and their total
 * number. A search for words is a scan, and any other query reads the index directly.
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
import { entryRow, PAGE_ROWS, type RowPage } from "./records.ts";

export interface Query {
  readonly index: IndexDefinition;
  readonly filter: IndexFilter;
  /** Null unless the query searches for words. */
  readonly search: string | null;
  readonly allowStale: boolean;
  readonly signal?: AbortSignal;
}

/**
 * `start` is the `next` of the previous page, and empty for the first. A scan takes no cursor, so
 * for a search, `start` is the number of matches to skip.
 */
export async function pageOf(
  kv: Client,
  { index, filter, search, start, ...options }: Query & {
    reverse: boolean;
    start: string;
  },
): Promise<RowPage> {
  if (search === null) {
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
    conditions: [],
    limit: end + 1,
  });
  const entries: Entry[] = [];
  let seen = 0;
  for await (const entry of matches) {
    if (++seen > passed && seen <= end) entries.push(entry);
  }
  return { rows: entries.map(entryRow), next: seen > end ? String(end) : "" };
}

export async function countOf(
  kv: Client,
  { index, filter, search, ...options }: Query,
): Promise<number> {
  if (search === null) {
    return await new LowLevel(kv).indexes.count(index, {
      ...filter,
      ...options,
    });
  }
  const records = { ...filter, index, search };
  const [all] = await totalStored(kv, { ...options, records, conditions: [] });
  return all?.count ?? 0;
}
