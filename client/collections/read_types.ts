/**
 * The public types of a collection's reads, most of them for the queries of an index.
 *
 * @module
 */

import type { QueryDeleteResult } from "../operations/index_query.ts";
import type { ListOptions, Page, PageOptions } from "../keys/list.ts";
import type { Committed, GetOptions } from "../operations/options.ts";
import type {
  GroupFields,
  SumPaths,
  TotalsOf,
  TotalsOptions,
  WhereOption,
} from "./filter_types.ts";
import type {
  IndexEquals,
  IndexRange,
  IndexValues,
  SearchOption,
} from "./index_types.ts";
import type {
  CollectionRecord,
  ReadRecord,
  RevisionOption,
} from "./results.ts";
import type { ListIterator } from "../calls/list_iterator.ts";

/**
 * Reads in a transaction take no options, because the transaction sets their revision and timeout.
 */
export type NoReadOptions = { readonly [Name in keyof GetOptions]?: never };

/**
 * A record of a page. Its type can't follow the option `returnRevision`: if the result depended on
 * the options, TypeScript couldn't infer it in a loop that passes each page's cursor to the next.
 */
export interface PageRecord<Value> extends CollectionRecord<Value> {
  /** With `returnRevision`: the revision of the record's last change. */
  readonly revision?: number;
}

/** Options of {@linkcode CollectionIndex.list}. */
export type IndexListOptions<
  Values extends readonly unknown[],
  Read = GetOptions,
> =
  & IndexRange<Values>
  & Pick<ListOptions, "limit" | "reverse">
  & {
    /**
     * Skip this many records first, for a numbered page: a whole number from 0 on. Together with a
     * `cursor`, an offset above 0 throws a TypeError. Default: 0.
     */
    readonly offset?: number | undefined;
  }
  & Read;

/** Options of {@linkcode CollectionIndex.page}. */
export type IndexPageOptions<
  Values extends readonly unknown[],
  Read = GetOptions,
> = IndexListOptions<Values, Read> & Pick<PageOptions, "cursor">;

/** Options of {@linkcode CollectionIndex.count}. */
export type IndexCountOptions<
  Values extends readonly unknown[],
  Read = GetOptions,
> = IndexRange<Values> & Read;

/**
 * The records in the order of an index's fields, whose types are `Values`, and then of their keys.
 * `equals` and `anyOf` only select, so the order begins with the following field: `anyOf` on
 * `[author, createdAt]` gives the records of all these authors by time. A record comes once, at the
 * first matching element of an array. Each call reads one revision.
 *
 * While the index is being built, the calls wait, and throw INDEX_NOT_READY once their time is up.
 * If the build has failed, they throw its error. More than 1,000 values in `anyOf` throw
 * REQUEST_TOO_LARGE. While a default or an upgrade gives a stored record other values than the
 * index has, the calls throw INDEX_STALE with that record's `key`: call `migrate()`. In a
 * collection for all tenants, only that record's tenant is refused. To find such records, the
 * first query or write waits for a check, unless `ready()` has made it. The check reads each record
 * of an older version once for the whole cluster, and in each process, the records that lack
 * an indexed field. If a schema of Zod 4 or Valibot shows that nothing fills the missing fields,
 * one record for each combination of them is enough.
 *
 * In a transaction, a query counts as one read, but the commit checks each entry that it has read,
 * also the entries that an `offset` skips, and the shard's other writes wait meanwhile. The last
 * page of a `range` over an array reads all remaining entries of the range. Checking a `count`
 * takes as long as the count, which also reads the records that the transaction has replaced or
 * deleted.
 */
export interface CollectionIndex<
  Output,
  Values extends readonly unknown[],
  Read = GetOptions,
> {
  /**
   * Iterates over the records.
   *
   * The node usually jumps to an `offset`. With `anyOf`, in a range over arrays, at an earlier
   * revision, or while expired records await their delete, it passes each skipped record. A
   * transaction, and a read with `where`, also receive these records.
   */
  list<Flag extends boolean = false>(
    options?:
      & IndexListOptions<Values, Read>
      & WhereOption<Output>
      & RevisionOption<Flag>,
  ): ListIterator<ReadRecord<Output, Flag>>;
  /**
   * Returns a page of records, like `Client.page`. The cursor of another query or filter throws
   * MALFORMED. An `offset` costs as much as in `list`.
   */
  page(
    options?:
      & IndexPageOptions<Values, Read>
      & WhereOption<Output>
      & RevisionOption,
  ): Promise<Page<PageRecord<Output>>>;
  /**
   * Counts the records that `list` would return.
   *
   * Unless the query has one value for each field with arrays, the cost grows with the matches,
   * because the node must count each record only once.
   *
   * With an index on `tags` and `createdAt`, the count for one tag is quick, while the count for
   * several tags visits every match. A field has arrays if any record has ever had one there; in an
   * index for all tenants, any record of the shard.
   */
  count(
    options?: IndexCountOptions<Values, Read> & WhereOption<Output>,
  ): Promise<number>;
  /**
   * Like `Collection.totals`, for the records that `list` would return.
   *
   * The cost grows with the query, because the node passes each of its records.
   */
  totals<
    const Of extends SumPaths<Output> = never,
    const By extends GroupFields<Output> = never,
  >(
    options?: IndexCountOptions<Values, Read> & TotalsOptions<Output, Of, By>,
  ): Promise<TotalsOf<Output, Of, By>>;
  /**
   * Deletes the records that `list` would return, in batches, like `IndexQueries.delete`. In a
   * transaction, each record is one of its writes; await the call before you use these records. It
   * reads each record first, and stops at a record of a newer release, with VALUE_INVALID.
   */
  delete(
    options: IndexCountOptions<
      Values,
      Omit<Read, "revision" | "allowStale" | "search">
    >,
  ): Promise<QueryDeleteResult>;
}

/** An index in which a value belongs to one record at most, so that it can be looked up. */
export interface UniqueIndex<
  Output,
  Values extends readonly unknown[],
  Read = GetOptions,
> extends CollectionIndex<Output, Values, Read> {
  /**
   * The record with this value, or with these values of all fields; null if none.
   *
   * @throws {TypeError} for `null` or `[null]`, which many records may have. To find those records,
   *   call `list({ equals: null })`.
   */
  get<Flag extends boolean = false>(
    value: IndexEquals<Values>,
    options?: Read & RevisionOption<Flag>,
  ): Promise<Committed<Output, Flag> | null>;
  /** Like `get`, but returns the record with its key. */
  getRecord<Flag extends boolean = false>(
    value: IndexEquals<Values>,
    options?: Read & RevisionOption<Flag>,
  ): Promise<ReadRecord<Output, Flag> | null>;
}

/**
 * The type of the index `Name`. If `unique` is only known at run time, the index has `get`, too.
 */
export type IndexNamed<Output, Declared, Name extends keyof Declared, Read> =
  true extends Declared[Name]["unique" & keyof Declared[Name]]
    ? UniqueIndex<Output, IndexValues<Output, Declared, Name>, Read>
    : CollectionIndex<
      Output,
      IndexValues<Output, Declared, Name>,
      "words" extends keyof Declared[Name] ? Read & SearchOption : Read
    >;
