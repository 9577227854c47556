/**
 * The reads of a collection, which are the same in a transaction and outside. Only the `Source`
 * differs, which fetches entries through the client or through the transaction.
 *
 * A query such as `by(name).list()` has these stages; a read by keys has 2 and 3:
 *
 * 1. The options become a `Query`, to which `agreement.checksFor` adds the checks for the index.
 * 2. The source fetches the entries. With conditions in `where`, with `search`, and for totals, a
 *    `FilteredRead` scans the records through the source instead.
 * 3. Each entry is parsed with the collection's format. A schema may be asynchronous, so the result
 *    can be a promise.
 * 4. `agreement.checkMatch` checks each result. It must follow the parsing, because the parsing
 *    notes whether a default has changed an indexed field.
 *
 * @module
 */

import { isPromise } from "../../base/realms.ts";
import {
  type CallOptions,
  checkArgument,
  checkBytes,
  checkOneArgument,
  checkOptions,
  describe,
  type Kinds,
} from "../calls/arguments.ts";
import { cursorOf, type QueryDeleteResult } from "../operations/index_query.ts";
import { checkKeys, KEYS } from "../calls/keys.ts";
import {
  type ListOptions,
  type Page,
  page,
  PAGE_LIMIT,
  type PageOptions,
} from "../keys/list.ts";
import {
  type Committed,
  GET_OPTIONS,
  type GetOptions,
} from "../operations/options.ts";
import type { Requests } from "../keys/requests.ts";
import type { Entry } from "../calls/result.ts";
import type { Deadline } from "../transport/deadline.ts";
import type { Tracing } from "../transport/tracing.ts";
import type { Totals } from "../indexes/totals_result.ts";
import type {
  GroupFields,
  SumPaths,
  TotalsOf,
  TotalsOptions,
  WhereOption,
} from "./filter_types.ts";
import {
  FilteredRead,
  type FilterOptions,
  TOTALS,
  WHERE,
} from "./filtered_reads.ts";
import {
  checkLookup,
  FILTER,
  type IndexSource,
  pageOf,
  type QueriedIndexes,
  type Query,
  queryOf,
  type UncheckedQuery,
} from "./query.ts";
import {
  type CollectionRecord,
  type ReadRecord,
  type RevisionOption,
  toRecord,
} from "./results.ts";
import { type ListIterator, listIterator } from "../calls/list_iterator.ts";
import { andThen } from "./standard_schema.ts";
import type { IndexNamed, PageRecord } from "./read_types.ts";
import { parseJson } from "./schema_reads.ts";
import type { ValueFormat } from "./schema.ts";

/** The key of a property that exists only as a type. */
declare const DECLARED: unique symbol;

/** The options of a read that say how its entries become records. */
type ParseOptions = GetOptions & RevisionOption;

/** A {@linkcode CollectionIndex} at run time, when its arguments can be anything. */
interface UncheckedIndex<Output> {
  get(
    value: unknown,
    options?: ParseOptions,
  ): Promise<Committed<Output, boolean> | null>;
  list(
    options?: UncheckedQuery & RevisionOption,
  ): ListIterator<CollectionRecord<Output>>;
  page(
    options?: UncheckedQuery & RevisionOption,
  ): Promise<Page<CollectionRecord<Output>>>;
  count(options?: UncheckedQuery): Promise<number>;
  totals(options?: UncheckedQuery): Promise<Totals<unknown, unknown>[]>;
  getRecord(
    value: unknown,
    options?: ParseOptions,
  ): Promise<CollectionRecord<Output> | null>;
  delete(options: UncheckedQuery): Promise<QueryDeleteResult>;
}

/** @internal */
export interface Definition<Output> extends QueriedIndexes {
  readonly requests: Requests;
  readonly format: ValueFormat<Output>;
}

/**
 * Reads the keys of a collection, either in a transaction or with `Requests`, which documents the
 * methods.
 *
 * @internal
 */
export interface Source {
  get(key: string, options?: GetOptions): Promise<Entry | null>;
  getMany(
    keys: readonly string[],
    options: GetOptions,
  ): Promise<(Entry | null)[]>;
  list(options: ListOptions): AsyncIterable<Entry>;
  /** The `list` for a page. Its `limit` has one extra record, to tell whether a page follows. */
  listPage(options: ListOptions): AsyncIterable<Entry>;
  count(options: ListOptions): Promise<number>;
  readonly indexes: IndexSource;
  /** Each read calls this first. A read that lacks a needed `.in(tx)` fails its function. */
  checkRead?(): void;
  /** Missing in a transaction, whose own deadline limits all its steps. */
  deadline?(limits: CallOptions): Deadline;
  /** Missing in a transaction, whose own span is the parent of all its requests. */
  readonly tracing?: Tracing | null;
}

const REVISION = { returnRevision: "boolean" } as const;
const LIST = {
  ...REVISION,
  ...WHERE,
  limit: "number",
  reverse: "boolean",
} as const;
const PAGE = { ...LIST, limit: "count", cursor: "cursor" } as const;
const GET = { ...GET_OPTIONS, ...REVISION } as const;
const TRACED_INDEX_METHODS = [
  "get",
  "getRecord",
  "list",
  "page",
  "count",
  "totals",
  "delete",
] as const;
const QUERY = { ...FILTER, search: "text" } as const;
const OFFSET = { offset: "size" } as const;
const INDEX_PAGE = { ...PAGE, ...OFFSET } as const;

/** The options of a collection's read that a list of keys accepts. */
function listOptionsOf(
  { returnRevision: _, where: __, ...options }:
    & PageOptions
    & RevisionOption
    & FilterOptions,
): PageOptions {
  return options;
}

/**
 * Adds the revision to a record, if the read asks for it. It changes the record, because copying an
 * invalid record would read its `value`, which throws.
 */
function withRevision<Value>(
  record: CollectionRecord<Value>,
  { modRevision }: Entry,
  { returnRevision }: RevisionOption,
): CollectionRecord<Value> {
  return returnRevision
    ? Object.assign(record, { revision: modRevision })
    : record;
}

/**
 * Reads JSON values of one type. A read returns the schema's output for the stored value after its
 * upgrades: with the defaults for missing fields, and without the fields that the schema leaves
 * out. A value is invalid if it isn't JSON, has a newer version, doesn't match the schema, or would
 * be changed by the schema. `get` and `getMany` then throw VALUE_INVALID, while lists and pages
 * return a {@linkcode CollectionRecord} with that `error`.
 *
 * Values are stored in MongoDB's Extended JSON, of which reads understand the relaxed, canonical
 * and legacy variants. An integer of 2^53 or more in size, with up to 10,000 digits, is read as a
 * bigint, so a large number is written with an exponent, as in `1e+18`. A bigint beyond 64 bits is
 * stored as `{"$bigint":"…"}`. Of two fields with one name, the last counts.
 *
 * A schema changes a value also if it turns a stored `null` or empty text into a missing field.
 * Write a default that is an object or a date as a function, or Zod may give one object to several
 * records.
 */
export class CollectionReader<
  Output,
  Declared = unknown,
  Read extends GetOptions = GetOptions,
> {
  /**
   * Makes a collection assignable to the type of a collection with fewer indexes. For the same
   * reason, `by` has `Declared` only as a default, which the compiler doesn't compare.
   */
  declare readonly [DECLARED]: Declared;
  readonly #source: Source;
  readonly #definition: Definition<Output>;
  /** The options that reads accept, for `checkOptions`; none in a transaction. */
  readonly #readKinds: Kinds;
  /** The same, for the reads of single records. */
  readonly #getKinds: Kinds;

  /** @internal */
  constructor(
    source: Source,
    definition: Definition<Output>,
    { isInTransaction = false }: { isInTransaction?: boolean } = {},
  ) {
    this.#source = source;
    this.#definition = definition;
    this.#readKinds = isInTransaction ? {} : GET_OPTIONS;
    this.#getKinds = isInTransaction ? REVISION : GET;
  }

  /**
   * Reads a value; null if the key doesn't exist. With `returnRevision`, it returns
   * `{ value, revision }`, with the revision of the record's last change.
   */
  async get<Flag extends boolean = false>(
    key: string,
    options?: Read & RevisionOption<Flag>,
  ): Promise<Committed<Output, Flag> | null> {
    this.#source.checkRead?.();
    checkBytes("key", key);
    if (options !== undefined) checkOptions(options, this.#getKinds);
    const entry = await this.#source.get(key, options);
    return entry && await this.#resultOf<Flag>(entry, options ?? {});
  }

  /**
   * Reads several keys at one revision, like `Client.getMany`. Returns a value, or null, for each.
   *
   * ```ts
   * import { connect } from "@dkv/client";
   *
   * const kv = await connect("127.0.0.1:50051");
   * const flights = kv.collection<{ seats: number }>("flight/");
   * const [there, back] = await flights.getMany(["7", "8"]);
   * console.log(there?.seats, back?.seats);
   * await kv.close();
   * ```
   */
  async getMany<Flag extends boolean = false>(
    keys: readonly string[],
    options?: Read & RevisionOption<Flag>,
  ): Promise<(Committed<Output, Flag> | null)[]> {
    this.#source.checkRead?.();
    checkArgument("keys", { kind: "array", value: keys });
    if (options !== undefined) checkOptions(options, this.#getKinds);
    const entries = await this.#source.getMany(keys, options ?? {});
    return await Promise.all(
      entries.map(async (entry) =>
        entry && await this.#resultOf<Flag>(entry, options ?? {})
      ),
    );
  }

  /** Iterates over keys and values, like `Client.list`. */
  list<Flag extends boolean = false>(
    options?:
      & Omit<ListOptions, "keysOnly">
      & WhereOption<Output>
      & Read
      & RevisionOption<Flag>,
  ): ListIterator<ReadRecord<Output, Flag>>;
  list(options?: ListOptions): ListIterator<CollectionRecord<Output>> {
    const checked = this.#checked(LIST, options);
    return listIterator(this.#list(checked, this.#ifFiltered(checked)));
  }

  /**
   * Returns a page of keys and values, like `Client.page`. Also with `where`, only the last page
   * has fewer records than the `limit`. The cursor of another filter throws MALFORMED.
   */
  page(
    options?:
      & Omit<PageOptions, "keysOnly">
      & WhereOption<Output>
      & Read
      & RevisionOption,
  ): Promise<Page<PageRecord<Output>>>;
  async page(options?: PageOptions): Promise<Page<CollectionRecord<Output>>> {
    const checked = this.#checked(PAGE, options);
    return await this.#pageWithCursor(checked, (opened) => this.#page(opened));
  }

  /** Counts the records in a `prefix` or `range`; with `where`, only the matches. */
  async count(
    options?:
      & Pick<ListOptions, "prefix" | "partial" | "range">
      & WhereOption<Output>
      & Read,
  ): Promise<number> {
    const checked = this.#checked(WHERE, options);
    return await (this.#ifFiltered(checked)?.count() ??
      this.#source.count(listOptionsOf(checked)));
  }

  /**
   * Counts the records of each group, and adds up their fields, in the nodes. Returns the groups
   * in the order of an index, from one revision of each shard. A sum is rounded at most once.
   * The cost grows with the `prefix` or `range`, because the node reads each of its records.
   *
   * ```ts
   * import { connect } from "@dkv/client";
   *
   * const kv = await connect("127.0.0.1:50051");
   * const shifts = kv.collection<{ owner: string; minutes: number }>("shift/");
   * await shifts.put("1", { owner: "ann", minutes: 90 });
   * const [ann] = await shifts.totals({ of: "minutes", groupBy: "owner" });
   * console.log(ann?.group, ann?.count, ann?.sum); // ann 1 90
   * await kv.close();
   * ```
   *
   * @throws {DkvError} REQUEST_TOO_LARGE for more than 100,000 groups, divided by the number of
   *   paths in `of`; VALUE_INVALID if a sum of numbers that are all integers reaches ±2^53, if a
   *   field of `of` has other values than numbers or than dates, or if a record that the node has
   *   left to the client is invalid; INDEX_INVALID if a path shares an array with another, and
   *   `each` doesn't name that array.
   */
  totals<
    const Of extends SumPaths<Output> = never,
    const By extends GroupFields<Output> = never,
  >(
    options?:
      & Pick<ListOptions, "prefix" | "partial" | "range">
      & TotalsOptions<Output, Of, By>
      & Read,
  ): Promise<TotalsOf<Output, Of, By>>;
  async totals(options?: ListOptions): Promise<Totals<unknown, unknown>[]> {
    return await this.#filtered(this.#checked(TOTALS, options)).totals();
  }

  /**
   * Returns a declared index, to query it. Only a unique index has `get`; in any other, take the
   * first record of `page({ equals, limit: 1 })`.
   *
   * @throws {TypeError} if the collection declares no index with this name.
   */
  by<Name extends keyof Indexes & string, Indexes = Declared>(
    name: Name,
  ): IndexNamed<Output, Indexes, Name, Read>;
  by(name: string): UncheckedIndex<Output> {
    const index = this.#definition.indexes.named(name);
    const source = this.#source.indexes;
    const { agreement } = this.#definition;
    const withChecks = (query: Query) => {
      this.#source.checkRead?.();
      return Object.assign(query, agreement.checksFor(index, query));
    };
    const checked = (kinds: Kinds, options: UncheckedQuery) => {
      checkOptions(options, { ...QUERY, ...kinds, ...this.#readKinds });
      return withChecks(queryOf(index, options));
    };
    const first = (equals: unknown, options: ParseOptions) => {
      checkOptions(options, this.#getKinds);
      if (!index.unique) {
        throw new TypeError(
          `The index ${
            describe(name)
          } isn't unique, so several records can match. Use list({ equals }), with limit: 1 for the first record`,
        );
      }
      const query = queryOf(index, { ...options, equals });
      checkLookup(index, query);
      return source.first(withChecks(query));
    };
    const calls: UncheckedIndex<Output> = {
      get: async (equals, options = {}) => {
        const entry = await first(equals, options);
        if (entry === undefined) return null;
        const result = await this.#resultOf<boolean>(entry, options);
        agreement.checkMatch(index, entry);
        return result;
      },
      getRecord: async (equals, options = {}) => {
        const entry = await first(equals, options);
        if (entry === undefined) return null;
        const value = await this.#valueOf(entry, options);
        agreement.checkMatch(index, entry);
        return withRevision({ key: entry.key, value }, entry, options);
      },
      list: (options = {}) =>
        listIterator(
          this.#listIndex(checked({ ...LIST, ...OFFSET }, options), {
            ...options,
          }),
        ),
      page: async (options = {}) => {
        checkOptions(options, { ...QUERY, ...INDEX_PAGE, ...this.#readKinds });
        return await this.#pageWithCursor(
          options,
          (opened) => this.#pageOfIndex(checked(INDEX_PAGE, opened), opened),
        );
      },
      count: async (options = {}) =>
        await this.#countIndex(checked(WHERE, options), options),
      totals: async (options = {}) =>
        await this.#filtered(options, checked(TOTALS, options)).totals(),
      delete: (...given) => {
        checkOneArgument("delete", given.length);
        return source.delete(index, given[0]);
      },
    };
    this.#source.tracing?.instrument(calls, {
      kind: "collection.by",
      methods: TRACED_INDEX_METHODS,
    });
    return calls;
  }

  #filtered(options: object, query?: Query): FilteredRead {
    const { requests, format } = this.#definition;
    // The `range` of a query has values instead of keys.
    const own = query ? { ...options, range: undefined } : options;
    return new FilteredRead(this.#source, {
      requests,
      format,
      query,
      options: own as FilterOptions,
    });
  }

  /** Null for a read without conditions, which needs no scan. */
  #ifFiltered(options: object, query?: Query): FilteredRead | null {
    const isFiltered = "where" in options || "search" in options;
    const read = isFiltered ? this.#filtered(options, query) : null;
    return read?.hasConditions ? read : null;
  }

  /**
   * The cursor of a filtered page begins with a checksum of the filter, so that another filter
   * refuses it. This method checks and removes the checksum before `read`, and adds it to the
   * cursor that `read` returns.
   */
  async #pageWithCursor<Options extends Pick<PageOptions, "cursor">>(
    options: Options,
    read: (options: Options) => Promise<Page<CollectionRecord<Output>>>,
  ): Promise<Page<CollectionRecord<Output>>> {
    const cursors = this.#ifFiltered(options)?.cursors();
    if (cursors === undefined) return await read({ ...options });
    const opened = { ...options, cursor: cursors.open(options.cursor) };
    const { entries, cursor } = await read(opened);
    return { entries, cursor: cursors.close(cursor) };
  }

  #countIndex(query: Query, options: UncheckedQuery): Promise<number> {
    return this.#ifFiltered(options, query)?.count() ??
      this.#source.indexes.count(query);
  }

  #listIndex(
    query: Query,
    { limit = Infinity, ...options }:
      & ParseOptions
      & Pick<UncheckedQuery, "limit">,
  ): AsyncGenerator<CollectionRecord<Output>, void, undefined> {
    const matches = this.#ifFiltered(options, query)?.matches({ limit }) ??
      this.#source.indexes.matches(query, limit);
    return this.#parseMatches(matches, { query, limit, options });
  }

  async *#parseMatches(
    matches: AsyncIterable<{ readonly entry: Entry }>,
    { query, limit, options }: {
      query: Query;
      limit: number;
      options: ParseOptions;
    },
  ): AsyncGenerator<CollectionRecord<Output>, void, undefined> {
    let left = limit;
    if (left <= 0) return;
    const { agreement } = this.#definition;
    for await (const { entry } of matches) {
      yield andThen(this.#parse(entry, options), (record) => {
        agreement.checkMatch(query.index, entry);
        return record;
      });
      if (--left <= 0) return;
    }
  }

  async #pageOfIndex(
    query: Query,
    { limit = PAGE_LIMIT, ...options }:
      & ParseOptions
      & Pick<UncheckedQuery, "limit">,
  ): Promise<Page<CollectionRecord<Output>>> {
    const matches = this.#ifFiltered(options, query)?.matches({
      limit: limit + 1,
      isPage: true,
    });
    const { entries, last } =
      await (matches
        ? pageOf(matches, limit)
        : this.#source.indexes.page(query, limit));
    const cursor = last === undefined ? null : cursorOf(last);
    const records = await this.#parseAll(entries, options);
    const { agreement } = this.#definition;
    for (const entry of entries) agreement.checkMatch(query.index, entry);
    return { entries: records, cursor };
  }

  #checked(kinds: Kinds, options: PageOptions = {}): PageOptions {
    this.#source.checkRead?.();
    checkKeys(options, { ...KEYS, ...kinds, ...this.#readKinds });
    return { ...options };
  }

  async *#list(
    options: PageOptions & RevisionOption,
    filtered: FilteredRead | null,
  ): AsyncGenerator<CollectionRecord<Output>, void, undefined> {
    const scan = listOptionsOf(options);
    for await (
      const record of filtered?.entries(scan) ?? this.#source.list(scan)
    ) {
      yield this.#parse(record, options);
    }
  }

  async #page(
    options: PageOptions & RevisionOption,
  ): Promise<Page<CollectionRecord<Output>>> {
    const filtered = this.#ifFiltered(options);
    const { entries, cursor } = await page(
      (part) =>
        filtered?.entries({ ...part, isPage: true }) ??
          this.#source.listPage(part),
      listOptionsOf(options),
    );
    return { entries: await this.#parseAll(entries, options), cursor };
  }

  #parseAll(
    entries: readonly Entry[],
    options: ParseOptions,
  ): CollectionRecord<Output>[] | Promise<CollectionRecord<Output>[]> {
    const records = entries.map((entry) => this.#parse(entry, options));
    // `Promise.all` makes two promises even for a record that is already there.
    return records.some(isPromise)
      ? Promise.all(records)
      : records as CollectionRecord<Output>[];
  }

  #parse(
    entry: Entry,
    options: ParseOptions,
  ): CollectionRecord<Output> | Promise<CollectionRecord<Output>> {
    const record = this.#limited(
      toRecord(entry, this.#definition.format),
      options,
    );
    return isPromise(record)
      ? record.then((record) => withRevision(record, entry, options))
      : withRevision(record, entry, options);
  }

  /** What `get` returns for an entry. */
  async #resultOf<Flag extends boolean>(
    entry: Entry,
    options: ParseOptions,
  ): Promise<Committed<Output, Flag>> {
    const value = await this.#valueOf(entry, options);
    const result = options.returnRevision
      ? { value, revision: entry.modRevision }
      : value;
    return result as Committed<Output, Flag>;
  }

  #valueOf(entry: Entry, limits?: GetOptions): Output | Promise<Output> {
    return this.#limited(parseJson(entry, this.#definition.format), limits);
  }

  /**
   * Applies the timeout and the signal of a read to the result of an asynchronous schema.
   * Otherwise, a schema that hangs would hang the read.
   */
  #limited<Result>(
    result: Result | Promise<Result>,
    limits: GetOptions | undefined,
  ): Result | Promise<Result> {
    if (!isPromise(result)) return result;
    const deadline = this.#source.deadline?.(limits ?? {});
    return deadline?.wait(result, "The schema did not check the value") ??
      result;
  }
}
