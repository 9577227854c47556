/**
 * Creates, lists, queries and drops the indexes of the store, for {@linkcode Keyspace.indexes}.
 *
 * @module
 */

import { DkvError, hasCode } from "../base/errors.ts";
import { fromLatin1, toLatin1 } from "../base/latin1.ts";
import { afterChange, LeftoverError } from "../base/outcome.ts";
import { NO_BYTES } from "../base/protobuf.ts";
import { delay } from "../base/timer.ts";
import { decodeExtendedJson } from "../proto/formats/extended_json.ts";
import { variantOf } from "../proto/formats/index_definition.ts";
import { combineIndexLists } from "../proto/formats/index_totals.ts";
import { isDeclaration } from "../proto/formats/tenant.ts";
import type * as api from "../proto/generated/kvstore_client.ts";
import {
  INDEXES_CREATE_INDEXES,
  INDEXES_DROP_INDEX,
  INDEXES_LIST_INDEXES,
} from "../proto/generated/kvstore_client.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkOptions,
  type OptionKinds,
} from "./arguments.ts";
import { writeInEveryShard } from "./every_shard.ts";
import {
  checkDefined,
  checkHasFilter,
  checkIndex,
  checkQuery,
  type FieldValue,
  FILTER,
  type IndexDefinition,
  type IndexFilter,
  isSameDefinition,
  type QueryDeleteResult,
  type QueryOperation,
  toIndex,
} from "./index_query.ts";
import { fromBase64Url, type Key, nameOf, toBase64Url } from "./keys.ts";
import type { Page } from "./list.ts";
import { GET_OPTIONS, type GetOptions } from "./operation.ts";
import type { Owner } from "./owner.ts";
import { deleteMatches } from "./query_delete.ts";
import type { Requests } from "./requests.ts";
import type { Entry } from "./result.ts";
import type { Shard } from "./shards.ts";
import { Deadline } from "./transport/deadline.ts";
import type { RetryOptions } from "./transport/endpoints.ts";
import { errorOf } from "./transport/messages.ts";

/** An index and its state. It can be passed wherever an {@linkcode IndexDefinition} is expected. */
export interface IndexInfo extends IndexDefinition {
  /** Without the prefix of the client. It is text, unless its bytes aren't valid UTF-8. */
  readonly prefix: Key;
  /** The paths of the indexed fields. */
  readonly fields: readonly string[];
  /** True if no two records may have the same values. */
  readonly unique: boolean;
  /** Only a `ready` index can be queried. A `failed` index has no effect on writes. */
  readonly state: "building" | "ready" | "failed";
  /** The number of entries: one for each record in the index, or for each element of an array. */
  readonly entries: number;
  /** How much of the build is done, in percent. */
  readonly progress: number;
  /** Why the build has failed, or is paused for lack of room. */
  readonly error: DkvError | undefined;
  /**
   * True if a tenant has the index because it is declared for all tenants. Such an index has no
   * `progress`, and checks writes even while it has `failed`.
   */
  readonly isInherited?: boolean;
}

/** Options of {@linkcode Indexes.create}. */
export interface CreateIndexOptions extends CallOptions {
  /** Milliseconds to wait for the build. Default: no limit, as long as the cluster responds. */
  readonly timeoutMs?: number | undefined;
  /** False: resolve once the build has begun. Default: true. */
  readonly wait?: boolean | undefined;
}

/** Options of {@linkcode Indexes.list}. */
export interface ListIndexesOptions extends Omit<GetOptions, "revision"> {
  /** List the indexes whose prefix starts with this prefix. Default: all indexes. */
  readonly prefix?: Key | undefined;
  /** List only the indexes with this name whose prefix is exactly `prefix`. */
  readonly name?: string | undefined;
}

/** Options of {@linkcode Indexes.count}. */
export interface QueryCountOptions extends IndexFilter, GetOptions {}

/** Options of {@linkcode Indexes.query} and {@linkcode Indexes.page}. */
export interface QueryOptions extends QueryCountOptions {
  /** Return at most this many records. Default: all; 100 for a page. */
  readonly limit?: number | undefined;
  /** Start at the last record. */
  readonly reverse?: boolean | undefined;
  /** The cursor of the previous page. Default, or if null or empty: start at the first record. */
  readonly cursor?: string | null | undefined;
}

const COUNT_OPTIONS = { ...GET_OPTIONS, ...FILTER } as const;

const QUERY_OPTIONS = {
  ...COUNT_OPTIONS,
  limit: "number",
  reverse: "boolean",
  cursor: "cursor",
} as const satisfies OptionKinds<QueryOptions>;

const LIST_OPTIONS = {
  ...CALL_OPTIONS,
  allowStale: "boolean",
  prefix: "bytes",
  name: "name",
} as const satisfies OptionKinds<ListIndexesOptions>;

const PAGE_LIMIT = 100;
/** The pause before `create` asks again whether the build has ended. It doubles each time. */
const PAUSE_MS = { first: 10, max: 250 };

/**
 * The secondary indexes of a database, which find JSON records by their fields. The store updates
 * an index with every write below its prefix, whichever program makes the write. A collection
 * ({@linkcode Keyspace.collection}) creates and queries its indexes by itself.
 *
 * All methods throw CROSS_SHARD in a sharded database if the prefix of an index doesn't determine
 * its shard.
 *
 * ```ts
 * import { connect, json } from "@dkv/dkv";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * const byCity = await kv.indexes.create({ prefix: "resident/", name: "city" });
 * await kv.put("resident/ann", json({ city: "Oslo" }));
 * for await (const { key } of kv.indexes.query(byCity, { equals: ["Oslo"] })) console.log(key);
 * await kv.indexes.drop(byCity);
 * ```
 */
export class Indexes {
  readonly #requests: Requests;

  /** @internal */
  constructor(requests: Requests) {
    this.#requests = requests;
  }

  /**
   * Creates an index unless it exists, and resolves when it can be queried. Programs can go on
   * writing during the build. If the call times out or is aborted, the build goes on, too.
   * An index that a tenant inherits counts as existing, and still ends with its declaration.
   *
   * @throws {DkvError} UNIQUE_VIOLATION or INDEX_VALUE_INVALID if the build has failed: correct the
   *   named records, and call it again; INDEX_NOT_READY if the build has paused, because a node
   *   lacks memory or disk space; INDEX_INVALID; INDEX_LIMIT; PERMISSION_DENIED unless the
   *   user may read and write the prefix.
   */
  async create(
    index: IndexDefinition,
    options: CreateIndexOptions = {},
  ): Promise<IndexInfo> {
    checkIndex(index);
    checkOptions(options, { ...CALL_OPTIONS, wait: "boolean" });
    const deadline = new Deadline(options);
    let info = (await this.start([index], deadline.left()))[0]!;
    if (info.state === "building") {
      if (options.wait === false) return info;
      const built = this.#afterBuild(info, deadline);
      info = await afterChange(
        built,
        "The index was created, but isn't known to be ready",
      );
    }
    if (info.error !== undefined) throw new LeftoverError(info.error);
    return info;
  }

  /**
   * Creates indexes with the same shard key in one request, and doesn't wait for their builds.
   *
   * @internal
   */
  async start(
    definitions: readonly IndexDefinition[],
    limits: CallOptions,
  ): Promise<IndexInfo[]> {
    const indexes = definitions.map(({ fields, ...index }) =>
      toIndex(
        { ...index, fields: fields ?? [index.name] },
        this.#requests.prefix,
      )
    );
    const call = { ...limits, hasTurn: this.#requests.hasTurn };
    const responses = await this.#change(
      indexes[0]!,
      call,
      (shard, left) => shard.write(INDEXES_CREATE_INDEXES, { indexes }, left),
    );
    return combineIndexLists(responses.map(({ indexes }) => indexes), idOf)
      .map((info) => this.#infoOf(info));
  }

  /** Makes a write in the shard of an index, or for a declaration, in every shard. */
  async #change<Result>(
    index: api.Index,
    options: RetryOptions,
    write: (shard: Pick<Owner, "write">, left: RetryOptions) => Promise<Result>,
  ): Promise<Result[]> {
    if (!isDeclaration(index.prefix)) {
      return [await write(this.#requests.ownerOfIndex(index), options)];
    }
    return await writeInEveryShard(
      this.#requests.shards,
      options,
      ({ endpoints }, left) => write(endpoints, left),
    );
  }

  async #afterBuild(index: IndexInfo, deadline: Deadline): Promise<IndexInfo> {
    const { prefix, name } = index;
    for (let ms = PAUSE_MS.first;; ms = Math.min(2 * ms, PAUSE_MS.max)) {
      const pause = delay(ms, deadline.left().signal);
      await deadline.wait(pause, "The build did not end");
      const namesakes = await this.list({ prefix, name, ...deadline.left() });
      const info = namesakes.find((other) => isSameDefinition(other, index));
      if (info === undefined) {
        const text = `The index ${
          JSON.stringify(name)
        } was dropped during its build`;
        throw new DkvError("INDEX_NOT_FOUND", text);
      }
      if (info.state !== "building" || info.error !== undefined) return info;
    }
  }

  /**
   * Drops an index. Its records stay. A collection that declares the index creates it again.
   *
   * @throws {DkvError} INDEX_NOT_FOUND; INDEX_INVALID if `fields` is needed to tell indexes apart,
   *   or if the index is inherited; PERMISSION_DENIED unless the user may read and write the
   *   prefix.
   */
  async drop(index: IndexDefinition, options: CallOptions = {}): Promise<void> {
    checkIndex(index);
    checkOptions(options, CALL_OPTIONS);
    const request = { index: toIndex(index, this.#requests.prefix) };
    // After an interrupted call, only some shards have a declaration.
    const misses: DkvError[] = [];
    const { length } = await this.#change(
      request.index,
      options,
      (shard, left) =>
        shard.write(INDEXES_DROP_INDEX, request, left).catch((error) => {
          if (!hasCode(error, "INDEX_NOT_FOUND")) throw error;
          misses.push(error);
        }),
    );
    if (misses.length === length) throw misses[0];
  }

  /**
   * Returns the indexes whose prefixes the user may read, sorted by prefix and name. A list within
   * one tenant includes the indexes that the tenant inherits. A list of the whole database includes
   * the declarations for all tenants, whose prefixes are bytes.
   *
   * @throws {DkvError} PERMISSION_DENIED if there are none, and the user may not read the prefix.
   */
  async list(options: ListIndexesOptions = {}): Promise<IndexInfo[]> {
    checkOptions(options, LIST_OPTIONS);
    const range = this.#requests.prefix.range({ prefix: options.prefix ?? "" });
    const { hasTurn } = this.#requests;
    let refusal: unknown;
    const { root } = this.#requests;
    const keys = isDeclaration(nameOf(range.start))
      ? root.prefix.range({ prefix: "" })
      : range;
    const lists = await root.across(keys, options, (shard, left) =>
      // A shard refuses if it has no index for this user. Another shard may still have one.
      listShard(shard, { hasTurn, ...left, prefix: range.start }).catch(
        (error) => {
          if (!hasCode(error, "PERMISSION_DENIED")) throw error;
          refusal = error;
          return [];
        },
      ));
    const all = combineIndexLists(lists, idOf).sort((
      { index: a },
      { index: b },
    ) => Number(a.prefix > b.prefix) - Number(a.prefix < b.prefix));
    if (all.length === 0 && refusal !== undefined) throw refusal;
    return all.map((info) => this.#infoOf(info));
  }

  /**
   * Iterates over the matching records in the order of the index, all at one revision. A record
   * comes once, at the first matching element of an array. Like a list, the query sees the writes
   * that were awaited. The timeout applies to each 1000 records.
   *
   * @throws {DkvError} INDEX_NOT_FOUND; INDEX_NOT_READY during the build; the error of a failed
   *   build; INDEX_INVALID; RANGE_INVERTED; PERMISSION_DENIED unless the user may read the prefix.
   */
  async *query(
    index: IndexDefinition,
    options: QueryOptions = {},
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
   * Like {@linkcode Indexes.query}, for one page and the cursor of the next. A cursor contains the
   * indexed values and the key of the page's last record. It may come back from an untrusted user:
   * no cursor reaches beyond the query.
   *
   * @throws {DkvError} also MALFORMED for the cursor of another index, filter or direction.
   */
  async page(
    index: IndexDefinition,
    options: QueryOptions = {},
  ): Promise<Page> {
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

  /** Counts the records that {@linkcode Indexes.query} would return, without reading them. */
  async count(
    index: IndexDefinition,
    options: QueryCountOptions = {},
  ): Promise<number> {
    checkOptions(options, COUNT_OPTIONS);
    const query = { ...queryOf(index, options), countOnly: true };
    return (await this.#requests.query(query)).count;
  }

  /**
   * Deletes the matching records, however many, in atomic batches that each have the whole timeout.
   * It ends when no record matches, so it also deletes records that begin to match meanwhile. To
   * delete all records of the index, pass `{ range: {} }`.
   *
   * @throws {DkvError} like {@linkcode Indexes.query}; PERMISSION_DENIED unless the user may also
   * write the prefix; OUTCOME_UNKNOWN if some
   *   records may have been deleted. Call it again to delete the rest.
   */
  async delete(
    index: IndexDefinition,
    options: IndexFilter & CallOptions,
  ): Promise<QueryDeleteResult> {
    checkOptions(options, { ...CALL_OPTIONS, ...FILTER });
    checkDefined(options);
    checkHasFilter(options);
    return await deleteMatches(this.#requests, queryOf(index, options));
  }

  #infoOf(
    { index, state, entries, progress, error, isInherited }: api.IndexInfo,
  ): IndexInfo {
    const bytes = this.#requests.prefix.strip(fromLatin1(index.prefix));
    const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes);
    const prefix = nameOf(text) === nameOf(bytes) ? text : bytes;
    const { name, fields, unique, ignoreCase, where } = index;
    const conditions = where?.map(({ field, equals }) =>
      [field, decodeExtendedJson(equals) as FieldValue] as const
    );
    return {
      prefix,
      name,
      fields,
      unique,
      ...ignoreCase && { ignoreCase },
      ...conditions && { where: Object.fromEntries(conditions) },
      ...isInherited && { isInherited },
      state,
      entries,
      progress,
      error: error && errorOf(error),
    };
  }
}

function idOf(index: api.Index): string {
  return JSON.stringify([index.prefix, index.name, variantOf(index)]);
}

async function listShard(
  { endpoints }: Shard,
  options: ListIndexesOptions & { prefix: Key; hasTurn: boolean },
): Promise<api.IndexInfo[]> {
  const { prefix, name, allowStale = false } = options;
  const call = { ...options, read: { allowStale } };
  const all: api.IndexInfo[] = [];
  let cursor: Uint8Array = NO_BYTES;
  do {
    const request = { prefix, name, allowStale, cursor };
    const page: api.ListIndexesResponse = await endpoints.call(
      INDEXES_LIST_INDEXES,
      request,
      call,
    );
    all.push(...page.indexes);
    cursor = page.cursor;
  } while (cursor.length > 0);
  return all;
}

function queryOf(
  index: IndexDefinition,
  { cursor, ...options }: QueryOptions,
): QueryOperation & GetOptions {
  const after = cursor ? positionOf(cursor) : undefined;
  const query = { ...options, type: "query", index, after } as const;
  checkQuery(query);
  return query;
}

/** Turns a position in an index into a text that fits into a URL. @internal */
export function cursorOf(position: string): string {
  return toBase64Url(fromLatin1(position));
}

/** Reverses {@linkcode cursorOf}. @throws {DkvError} MALFORMED @internal */
export function positionOf(cursor: string): string {
  const bytes = fromBase64Url(cursor);
  if (bytes !== null) return toLatin1(bytes);
  throw new DkvError("MALFORMED", "The cursor doesn't come from a page");
}
