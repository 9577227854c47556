/**
 * The records of a JSON view: the reads, which are the same in a transaction and outside, and the
 * writes in a transaction.
 *
 * @module
 */

import type { Range } from "../../proto/generated/kvstore_client.ts";
import {
  type CallOptions,
  checkArgument,
  checkBytes,
  checkOptions,
  describe,
  type Kinds,
} from "../arguments.ts";
import { KEYS } from "../keys.ts";
import {
  type ListOptions,
  type Page,
  page,
  type PageOptions,
  type ScanOptions,
} from "../list.ts";
import {
  EXPIRY,
  type Expiry,
  GET_OPTIONS,
  type GetOptions,
} from "../operation.ts";
import type { Entry } from "../result.ts";
import type { Tx } from "../transaction.ts";
import type { Deadline } from "../transport/deadline.ts";
import type { Indexes, IndexRange, IndexValue } from "./json_index.ts";
import { isRecord, ofRecords } from "./json_keys.ts";
import { type JsonRecord, toRecord } from "./json_results.ts";
import {
  REWRITE_OPTIONS,
  type RewriteOptions,
  updated,
} from "./json_rewrite.ts";
import { parseJson, type StandardSchema, toStored } from "./json_schema.ts";

/**
 * Reads in a transaction take no options, because the transaction sets their revision and timeout.
 */
export type NoReadOptions = { readonly [Name in keyof GetOptions]?: never };

/** Options of {@linkcode JsonIndex.list}. */
export type IndexListOptions<Value, Read = GetOptions> =
  & IndexRange<Value>
  & Pick<ListOptions, "limit" | "reverse">
  & Read;

/** The records in the order of one field, and then of their keys. Each call reads one revision. */
export interface JsonIndex<Output, Value, Read = GetOptions> {
  /** The first record with this value; null if there is none. */
  get(value: Value, options?: Read): Promise<Output | null>;
  /** Iterates over the records. */
  list(
    options?: IndexListOptions<Value, Read>,
  ): AsyncGenerator<JsonRecord<Output>, void, undefined>;
  /** Returns a page of records, like `Client.page`. */
  page(
    options?: IndexListOptions<Value, Read> & Pick<PageOptions, "cursor">,
  ): Promise<Page<JsonRecord<Output>>>;
  /** Counts the entries of the index, without reading their records. */
  count(options?: IndexRange<Value> & Read): Promise<number>;
}

/** @internal */
export interface Definition<Input, Output> {
  readonly schema: StandardSchema<Input, Output> | undefined;
  readonly indexes: Indexes;
}

/**
 * Reads the keys of a view, either in a transaction or with `Requests`, which documents the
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
  list(options: ScanOptions): AsyncIterable<Entry>;
  count(options: ScanOptions): Promise<number>;
  /** Missing in a transaction, whose own deadline limits all its steps. */
  deadline?(limits: CallOptions): Deadline;
}

const LIST = { limit: "number", reverse: "boolean" } as const;
const PAGE = { ...LIST, limit: "count", cursor: "cursor" } as const;
const PUT = { ...EXPIRY, keepTtl: "boolean" } as const;

type Scan = Omit<PageOptions, "range"> & { range: Range };

/**
 * Reads JSON values of one type. A read returns what is stored, and the schema's defaults for
 * missing fields. If a value isn't JSON or doesn't match the schema, `get` and `getMany` throw
 * VALUE_INVALID, while lists and pages return a {@linkcode JsonRecord} with that `error`.
 */
export class JsonReader<
  Output,
  Field extends string = never,
  Read extends GetOptions = GetOptions,
> {
  readonly #source: Source;
  readonly #definition: Definition<unknown, Output>;
  /** The options that reads accept, for `checkOptions`; none in a transaction. */
  readonly #readKinds: Kinds;

  /** @internal */
  constructor(
    source: Source,
    definition: Definition<unknown, Output>,
    { isInTransaction = false }: { isInTransaction?: boolean } = {},
  ) {
    this.#source = source;
    this.#definition = definition;
    this.#readKinds = isInTransaction ? {} : GET_OPTIONS;
  }

  /** Reads a value; null if the key doesn't exist. */
  async get(key: string, options?: Read): Promise<Output | null> {
    checkBytes("key", key);
    if (options !== undefined) checkOptions(options, this.#readKinds);
    const entry = await this.#source.get(key, options);
    return entry && await this.#valueOf(entry, options);
  }

  /**
   * Reads several keys at one revision, like `Client.getMany`. Returns a value, or null, for each.
   *
   * ```ts
   * import { connect } from "@dkv/dkv";
   *
   * await using kv = await connect("127.0.0.1:50051");
   * const flights = kv.json<{ seats: number }>("flight/");
   * const [there, back] = await flights.getMany(["7", "8"]);
   * console.log(there?.seats, back?.seats);
   * ```
   */
  async getMany(
    keys: readonly string[],
    options?: Read,
  ): Promise<(Output | null)[]> {
    checkArgument("keys", { kind: "array", value: keys });
    if (options !== undefined) checkOptions(options, this.#readKinds);
    const entries = await this.#source.getMany(keys, options ?? {});
    return await Promise.all(
      entries.map(async (entry) =>
        entry && await this.#valueOf(entry, options)
      ),
    );
  }

  /** Iterates over keys and values, like `Client.list`. */
  list(
    options?: Omit<ListOptions, "keysOnly"> & Read,
  ): AsyncGenerator<JsonRecord<Output>, void, undefined> {
    return this.#list(this.#ofRecords(LIST, options));
  }

  /** Returns a page of keys and values, like `Client.page`. */
  async page(
    options?: Omit<PageOptions, "keysOnly"> & Read,
  ): Promise<Page<JsonRecord<Output>>> {
    return await this.#page(this.#ofRecords(PAGE, options));
  }

  /** Counts the records in a `prefix` or `range`. */
  async count(
    options?: Pick<ListOptions, "prefix" | "range"> & Read,
  ): Promise<number> {
    const keys = this.#ofRecords({}, options);
    return await this.#source.count({ ...keys, isTextOnly: true });
  }

  /** Returns the index of a field. */
  by<Name extends Field>(
    field: Name,
  ): JsonIndex<
    Output,
    Name extends keyof Output ? NonNullable<Output[Name]> : IndexValue,
    Read
  >;
  by(field: string): JsonIndex<Output, unknown> {
    if (!this.#definition.indexes.all.has(field)) {
      throw new TypeError(`The view has no index ${describe(field)}`);
    }
    throw new TypeError("The store answers no queries of indexes yet");
  }

  #ofRecords(kinds: Kinds, options: PageOptions = {}): Scan {
    checkOptions(options, { ...KEYS, ...kinds, ...this.#readKinds });
    return ofRecords(options);
  }

  async *#list(
    scan: Scan,
  ): AsyncGenerator<JsonRecord<Output>, void, undefined> {
    for await (const record of this.#records(scan)) {
      yield await this.#parse(record, scan);
    }
  }

  async #page(scan: Scan): Promise<Page<JsonRecord<Output>>> {
    const { entries, cursor } = await page((part) => this.#records(part), scan);
    const records = entries.map((record) => this.#parse(record, scan));
    return { entries: await Promise.all(records), cursor };
  }

  /** Lists the records of a range. Other keys in the range don't count towards `limit`. */
  async *#records({ limit: left = Infinity, ...options }: Scan) {
    if (left <= 0) return;
    for await (
      const entry of this.#source.list({ ...options, expected: left })
    ) {
      if (!isRecord(entry)) continue;
      yield entry;
      if (--left <= 0) return;
    }
  }

  async #parse(entry: Entry, limits: GetOptions): Promise<JsonRecord<Output>> {
    return await this.#limited(
      toRecord(entry, this.#definition.schema),
      limits,
    );
  }

  #valueOf(entry: Entry, limits?: GetOptions): Output | Promise<Output> {
    return this.#limited(parseJson(entry, this.#definition.schema), limits);
  }

  /**
   * Applies the timeout and the signal of a read to the result of an asynchronous schema.
   * Otherwise, a schema that hangs would hang the read.
   */
  #limited<Result>(
    result: Result | Promise<Result>,
    limits: GetOptions | undefined,
  ): Result | Promise<Result> {
    if (!(result instanceof Promise)) return result;
    const deadline = this.#source.deadline?.(limits ?? {});
    return deadline?.wait(result, "The schema did not check the value") ??
      result;
  }
}

/**
 * A view in a transaction; `JsonView.in` returns it. Await each write before a read that must see
 * it. The writes throw like the writes of the view. An error that the function doesn't await fails
 * the transaction.
 */
export class JsonTx<Input, Output = Input, Field extends string = never>
  extends JsonReader<Output, Field, NoReadOptions> {
  readonly #tx: Tx;
  readonly #definition: Definition<Input, Output>;

  /** @internal */
  constructor(tx: Tx, definition: Definition<Input, Output>) {
    const source: Source = {
      get: (key) => tx.get(key),
      getMany: (keys) => tx.getMany(keys),
      list: (options) => tx.scan(options),
      async count({ range = {}, isTextOnly }) {
        let count = 0;
        for await (const entry of tx.scan({ range, keysOnly: true })) {
          if (!isTextOnly || isRecord(entry)) count++;
        }
        return count;
      },
    };
    super(source, definition, { isInTransaction: true });
    this.#tx = tx;
    this.#definition = definition;
  }

  /**
   * Stores and returns the schema's output for a value. The options mean the same as in
   * `Client.put`.
   */
  put(
    key: string,
    value: Input,
    options: Expiry & { readonly keepTtl?: boolean } = {},
  ): Promise<Output> {
    return this.#tx.run.track(this.#tx.inOrder(key, async () => {
      checkOptions(options, PUT);
      const { schema } = this.#definition;
      const { text, output } = await toStored({ key, value }, schema);
      await this.#write(key, text, options);
      return output;
    }));
  }

  /** Stores a value unless the key exists, and returns whether it has, like `Tx.putIfAbsent`. */
  putIfAbsent(
    key: string,
    value: Input,
    options: Expiry = {},
  ): Promise<boolean> {
    return this.#tx.run.track(this.#tx.inOrder(key, async () => {
      checkOptions(options, EXPIRY);
      const { text } = await toStored({ key, value }, this.#definition.schema);
      if (await this.#tx.get(key) !== null) return false;
      this.#tx.put(key, text, options);
      return true;
    }));
  }

  /**
   * Replaces a value by what `change` makes of it, and returns the new value. The key keeps its
   * TTL, and the record keeps the fields that the schema doesn't know, as in `JsonView.update`.
   */
  update(
    key: string,
    change: (current: Output | null) => Input | Promise<Input>,
    options: RewriteOptions = {},
  ): Promise<Output> {
    const { run } = this.#tx;
    const read = async () => (await this.#tx.get(key))?.text() ?? null;
    // `change` runs outside of `inOrder`, because it may itself write through a view. So another
    // write of this transaction can change the key meanwhile, and the update then starts over.
    const updateUntilDone = async (): Promise<Output> => {
      checkArgument("change", { kind: "callback", value: change });
      checkOptions(options, REWRITE_OPTIONS);
      const text = await this.#tx.inOrder(key, read);
      const { schema } = this.#definition;
      const next = await updated({ key, text }, { ...options, schema, change });
      const isWritten = await this.#tx.inOrder(key, async () => {
        if (await read() !== text) return false;
        await this.#write(key, next.text, { keepTtl: true });
        return true;
      });
      return isWritten ? next.output : await updateUntilDone();
    };
    return run.track(updateUntilDone());
  }

  /** Deletes a record. */
  delete(key: string): Promise<void> {
    const remove = () => Promise.resolve(this.#tx.delete(key));
    return this.#tx.run.track(this.#tx.inOrder(key, remove));
  }

  async #write(
    key: string,
    text: string,
    { keepTtl, ...expiry }: Expiry & { keepTtl?: boolean },
  ): Promise<void> {
    if (keepTtl) expiry = await this.#tx.expiryOf(key) ?? expiry;
    this.#tx.put(key, text, expiry);
  }
}
