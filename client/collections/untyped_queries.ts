/**
 * Queries an index without a collection, for {@linkcode LowLevel.indexes}.
 *
 * @module
 */

import {
  CALL_OPTIONS,
  type CallOptions,
  checkOptions,
  type OptionKinds,
} from "../calls/arguments.ts";
import { copyPlainData } from "../calls/plain_data.ts";
import {
  checkDefined,
  checkHasFilter,
  checkQuery,
  cursorOf,
  FILTER,
  type IndexDefinition,
  type IndexFilter,
  positionOf,
  type QueryDeleteResult,
  type QueryOperation,
} from "../operations/index_query.ts";
import { type Page, PAGE_LIMIT } from "../keys/list.ts";
import { GET_OPTIONS, type GetOptions } from "../operations/options.ts";
import {
  deleteMatches,
  type QueryDeleteProgress,
} from "../indexes/query_delete.ts";
import {
  checkKeyWrite,
  noteKeyRead,
} from "../transactions/running_functions.ts";
import type { Requests } from "../keys/requests.ts";
import type { Entry } from "../calls/result.ts";
import { type ListIterator, listIterator } from "../calls/list_iterator.ts";

/** Options of {@linkcode IndexQueries.count}. */
export interface QueryCountOptions extends IndexFilter, GetOptions {}

/** Options of {@linkcode IndexQueries.query} and {@linkcode IndexQueries.page}. */
export interface QueryOptions extends QueryCountOptions {
  /** Return at most this many records. Default: all; 100 for a page. */
  readonly limit?: number | undefined;
  /** Start at the last record. */
  readonly reverse?: boolean | undefined;
  /** A cursor, as in `Client.page`. Default, or if null or empty: start at the first record. */
  readonly cursor?: string | null | undefined;
}

const COUNT_OPTIONS = { ...GET_OPTIONS, ...FILTER } as const;

const QUERY_OPTIONS = {
  ...COUNT_OPTIONS,
  limit: "number",
  reverse: "boolean",
  cursor: "cursor",
} as const satisfies OptionKinds<QueryOptions>;

/**
 * Queries of any index, which return entries instead of typed records.
 *
 * ```ts
 * import { connect, json } from "@dkv/client";
 * import { LowLevel } from "@dkv/client/low-level";
 *
 * const kv = await connect("127.0.0.1:50051");
 * const byCity = await kv.indexes.create({ prefix: "resident/", name: "city" });
 * await kv.put("resident/ann", json({ city: "Oslo" }));
 * console.log(await new LowLevel(kv).indexes.count(byCity, { equals: ["Oslo"] })); // 1
 * await kv.close();
 * ```
 */
export class IndexQueries {
  readonly #requests: Requests;

  /** @internal */
  constructor(requests: Requests) {
    this.#requests = requests;
  }

  /**
   * Iterates over the matching records at one revision, sorted by the fields that follow
   * `equals` and `anyOf`, and then by key. A record comes once, at the first matching element of an
   * array. Like a list, the query sees the writes that were awaited. The timeout applies to each
   * 1000 records.
   *
   * @throws {DkvError} INDEX_NOT_FOUND; INDEX_NOT_READY during the build; the error of a failed
   *   build; INDEX_INVALID; RANGE_INVERTED; REQUEST_TOO_LARGE for more than 1000 values in
   *   `anyOf`; PERMISSION_DENIED unless the user may read the prefix.
   */
  query(
    index: IndexDefinition,
    options: QueryOptions = {},
  ): ListIterator<Entry> {
    noteKeyRead(this.#requests);
    return listIterator(this.#query(index, options));
  }

  async *#query(
    index: IndexDefinition,
    options: QueryOptions,
  ): AsyncGenerator<Entry, void, undefined> {
    checkOptions(options, QUERY_OPTIONS);
    for await (
      const page of this.#requests.queryPages(queryOf(index, options))
    ) {
      for (const entry of page.entries) {
        options.signal?.throwIfAborted();
        yield entry;
      }
    }
  }

  /**
   * Like {@linkcode IndexQueries.query}, for one page and the cursor of the next. A cursor contains
   * the sorted values and the key of the page's last record. It may come back from an untrusted
   * user: no cursor reaches beyond the query.
   *
   * @throws {DkvError} also MALFORMED for the cursor of another index or filter.
   */
  async page(
    index: IndexDefinition,
    options: QueryOptions = {},
  ): Promise<Page> {
    noteKeyRead(this.#requests);
    checkOptions(options, { ...QUERY_OPTIONS, limit: "count" });
    const query = queryOf(index, {
      ...options,
      limit: options.limit ?? PAGE_LIMIT,
    });
    const entries: Entry[] = [];
    let cursor = null;
    for await (const page of this.#requests.queryPages(query)) {
      entries.push(...page.entries);
      cursor = page.more ? cursorOf(page.positions.at(-1)!) : null;
    }
    return { entries, cursor };
  }

  /**
   * Counts the records that {@linkcode IndexQueries.query} would return, without reading them.
   *
   * Unless the query has one value for each field with arrays, the cost grows with the matches,
   * because the node must count each record only once.
   */
  async count(
    index: IndexDefinition,
    options: QueryCountOptions = {},
  ): Promise<number> {
    noteKeyRead(this.#requests);
    checkOptions(options, COUNT_OPTIONS);
    const query = { ...queryOf(index, options), countOnly: true };
    return (await this.#requests.query(query)).count;
  }

  /**
   * Deletes the matching records, however many, in atomic batches that each have the whole timeout.
   * It ends when no record matches, so it also deletes records that begin to match meanwhile. To
   * delete all records of the index, pass `{ range: {} }`.
   *
   * @throws {DkvError} like {@linkcode IndexQueries.query}; PERMISSION_DENIED unless the user may
   *   also write the prefix; OUTCOME_UNKNOWN if some records may have been deleted. Call it again
   *   to delete the rest.
   */
  async delete(
    index: IndexDefinition,
    given: IndexFilter & CallOptions & QueryDeleteProgress,
  ): Promise<QueryDeleteResult> {
    checkKeyWrite(this.#requests);
    checkOptions(given, { ...CALL_OPTIONS, ...FILTER, onProgress: "callback" });
    const { onProgress, ...options } = given;
    checkDefined(options);
    const query = queryOf(index, options);
    checkHasFilter(query);
    return await deleteMatches(this.#requests, query, { onProgress });
  }
}

/** The query has copies of the values, which the program may change before the query is sent. */
function queryOf(
  index: IndexDefinition,
  { cursor, ...options }: QueryOptions,
): QueryOperation & GetOptions {
  const after = cursor ? positionOf(cursor) : undefined;
  const query = { ...options, type: "query", index, after } as const;
  checkQuery(query);
  const { equals, anyOf, range } = query;
  return {
    ...query,
    ...equals && { equals: copyPlainData(equals) },
    ...anyOf && { anyOf: copyPlainData(anyOf) },
    ...range && { range: copyPlainData(range) },
  };
}
