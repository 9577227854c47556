/**
 * The records of a JSON view: the reads, which are the same in a transaction and outside, and the writes in a
 * transaction.
 *
 * @module
 */

import { fromLatin1 } from "../../base/latin1.ts";
import { checkArgument, checkOptions, describe } from "../arguments.ts";
import type { Life } from "../attempt.ts";
import { checkTarget, keyAfter, type KeyRange, toRange } from "../keys.ts";
import {
  type CountOptions,
  type ListOptions,
  page,
  PAGE_OPTIONS,
  type PageOptions,
} from "../list.ts";
import { GET_OPTIONS, type GetOptions } from "../operation.ts";
import type { Entry } from "../result.ts";
import type { Tx } from "../transaction.ts";
import {
  entryRange,
  INDEXES,
  type Indexes,
  type IndexRange,
  type IndexValue,
  type Source,
} from "./json_index.ts";
import { parseJson, type StandardSchema, toStored } from "./json_schema.ts";

/** A key of a view, and what the schema makes of its value. */
export interface JsonRecord<Value> {
  /** The key without the prefix of the view. */
  readonly key: string;
  /** The value. */
  readonly value: Value;
}

/** A page of records, like {@linkcode Page}. */
export interface JsonPage<Value> {
  /** The records, in the order of their keys or of the index. */
  readonly entries: readonly JsonRecord<Value>[];
  /** Pass it to `page` to get the next page. Null if this is the last page. */
  readonly cursor: string | null;
}

/** Options of {@linkcode JsonIndex.list}. */
export type IndexListOptions<Value> =
  & IndexRange<Value>
  & Omit<ListOptions, "prefix" | "range" | "keysOnly">;

/** The records in the order of one field, and then of their keys. Each call reads one revision. */
export interface JsonIndex<Output, Value> {
  /** The first record with this value; null if there is none. */
  get(value: Value, options?: GetOptions): Promise<Output | null>;
  /** Iterates over the records. */
  list(
    options?: IndexListOptions<Value>,
  ): AsyncGenerator<JsonRecord<Output>, void, undefined>;
  /** Returns a page of records, like `Client.page`. */
  page(
    options?: IndexListOptions<Value> & Pick<PageOptions, "cursor">,
  ): Promise<JsonPage<Output>>;
  /** Counts the entries of the index, without reading their records. */
  count(options?: IndexRange<Value> & GetOptions): Promise<number>;
}

/** @internal */
export interface Definition<Input, Output> {
  readonly schema: StandardSchema<Input, Output> | undefined;
  readonly indexes: Indexes;
}

/** Returns options with which several reads of a range see the same revision. */
type Pin = (range: KeyRange, options: GetOptions) => Promise<GetOptions>;

/** How many records of an index are read at the same time. */
const RECORDS_PER_STEP = 100;
const { prefix: _, keysOnly: __, ...INDEX_PAGE } = {
  ...PAGE_OPTIONS,
  equals: "any",
} as const;

/** Reads JSON values of one type. Each read throws VALUE_INVALID if a value isn't JSON, or doesn't match the schema. */
export class JsonReader<Output, Field extends string = never> {
  readonly #source: Source;
  readonly #definition: Definition<unknown, Output>;
  readonly #pin: Pin;

  /** @internal */
  constructor(
    source: Source,
    definition: Definition<unknown, Output> & { pin: Pin },
  ) {
    this.#source = source;
    this.#definition = definition;
    this.#pin = definition.pin;
  }

  /** Reads a value; null if the key doesn't exist. */
  async get(key: string, options: GetOptions = {}): Promise<Output | null> {
    const entry = await this.#source.get(key, options);
    return entry && await parseJson(entry, this.#definition.schema);
  }

  /** Iterates over keys and values, like `Client.list`. */
  async *list(
    options: Omit<ListOptions, "keysOnly"> = {},
  ): AsyncGenerator<JsonRecord<Output>, void, undefined> {
    for await (const entry of this.#source.list(ofRecords(options))) {
      yield await this.#parse(entry);
    }
  }

  /** Returns a page of keys and values, like `Client.page`. */
  async page(
    options: Omit<PageOptions, "keysOnly"> = {},
  ): Promise<JsonPage<Output>> {
    checkOptions(options, PAGE_OPTIONS);
    const { entries, cursor } = await page(this.#source, ofRecords(options));
    const records = entries.map((entry) => this.#parse(entry));
    return { entries: await Promise.all(records), cursor };
  }

  /** Counts records, like `Client.count`. */
  async count(options: CountOptions = {}): Promise<number> {
    return await this.#source.count(ofRecords(options));
  }

  /** Returns the index of a field. */
  by<Name extends Field>(
    field: Name,
  ): JsonIndex<
    Output,
    Name extends keyof Output ? NonNullable<Output[Name]> : IndexValue
  >;
  by(field: string): JsonIndex<Output, unknown> {
    if (!this.#definition.indexes.all.has(field)) {
      throw new TypeError(`The view has no index ${describe(field)}`);
    }
    const keysOf = <Options extends IndexRange<unknown>>(options: Options) => {
      checkOptions(options, INDEX_PAGE);
      const { equals: _, ...others } = options;
      return { ...others, range: entryRange(field, options) };
    };
    const list = (options: IndexListOptions<unknown> = {}) =>
      this.#listIndex(keysOf(options));
    return {
      list,
      get: async (equals, options = {}) => {
        checkOptions(options, GET_OPTIONS);
        const { value: first } = await list({ ...options, equals, limit: 1 })
          .next();
        return first ? first.value : null;
      },
      page: async (options = {}) => {
        const source = { list: (part: ListOptions) => this.#scanIndex(part) };
        const { entries, cursor } = await page(source, keysOf(options));
        const records = entries.map(({ record }) => this.#parse(record));
        return { entries: await Promise.all(records), cursor };
      },
      count: async (options = {}) => await this.#source.count(keysOf(options)),
    };
  }

  async *#listIndex(
    options: ListOptions,
  ): AsyncGenerator<JsonRecord<Output>, void, undefined> {
    for await (const { record } of this.#scanIndex(options)) {
      yield await this.#parse(record);
    }
  }

  /** The keys of the entries in a range of an index that aren't stale, with their records. */
  async *#scanIndex(
    { range = {}, limit: left = Infinity, reverse = false, ...options }:
      ListOptions,
  ): AsyncGenerator<{ keyBytes: Uint8Array; record: Entry }> {
    const source = this.#source;
    const at = await this.#pin(range, options);
    while (left > 0) {
      const limit = Math.min(left, RECORDS_PER_STEP);
      const entries: Entry[] = [];
      for await (const one of source.list({ ...at, range, reverse, limit })) {
        entries.push(one);
      }
      const records = await Promise.all(
        entries.map((one) =>
          this.#definition.indexes.recordOf(one, { source, at })
        ),
      );
      for (const [place, record] of records.entries()) {
        if (record === null) continue;
        left--;
        yield { keyBytes: entries[place]!.keyBytes, record };
      }
      if (entries.length < limit) return;
      const last = entries.at(-1)!.keyBytes;
      range = reverse
        ? { ...range, end: last }
        : { ...range, start: keyAfter(last) };
    }
  }

  async #parse(entry: Entry): Promise<JsonRecord<Output>> {
    return {
      key: entry.key,
      value: await parseJson(entry, this.#definition.schema),
    };
  }
}

/**
 * A view in a transaction; `JsonView.in` returns it. Await each write before a read that must see it. The
 * writes throw like the writes of the view.
 */
export class JsonTx<Input, Output = Input, Field extends string = never>
  extends JsonReader<Output, Field> {
  readonly #tx: Tx;
  readonly #definition: Definition<Input, Output>;

  /** @internal */
  constructor(tx: Tx, definition: Definition<Input, Output>) {
    super(tx, { ...definition, pin: () => Promise.resolve({}) });
    this.#tx = tx;
    this.#definition = definition;
  }

  /** Stores a value. The options mean the same as in `Client.put`. */
  async put(
    key: string,
    value: Input,
    options: Life & { readonly keepTtl?: boolean } = {},
  ): Promise<void> {
    checkOptions(options, {
      lease: "lease",
      ttlMs: "number",
      keepTtl: "boolean",
    });
    await this.#tx.attempt.inOrder(() => this.#write(key, value, options));
  }

  /** Replaces a value by what `change` makes of it, and returns the new value. The key keeps its TTL. */
  async update(
    key: string,
    change: (current: Output | null) => Input | Promise<Input>,
  ): Promise<Output> {
    checkArgument("change", { kind: "callback", value: change });
    // An earlier update of the key may come in between, so this works like a transaction of its own.
    while (true) {
      const read = async () => (await this.#tx.get(key))?.text();
      const text = await this.#tx.attempt.inOrder(read);
      const { schema } = this.#definition;
      const value = await change(
        text === undefined
          ? null
          : await parseJson({ key, text: () => text }, schema),
      );
      const done = await this.#tx.attempt.inOrder(async () =>
        await read() === text &&
        { output: await this.#write(key, value, { keepTtl: true }) }
      );
      if (done) return done.output;
    }
  }

  /** Deletes a record. */
  delete(key: string): Promise<void> {
    const { indexes } = this.#definition;
    return this.#tx.attempt.inOrder(() =>
      indexes.write(this.#tx, { key, text: null })
    );
  }

  async #write(
    key: string,
    value: Input,
    { keepTtl, ...life }: Life & { keepTtl?: boolean },
  ): Promise<Output> {
    const { schema, indexes } = this.#definition;
    const { text, output } = await toStored({ key, value }, schema);
    if (keepTtl) life = await this.#tx.lifeOf(key) ?? life;
    await indexes.write(this.#tx, { key, text, life });
    return output;
  }
}

/**
 * Limits the `prefix` or `range` of options to the records, which leaves out the entries of indexes.
 *
 * @internal
 */
export function ofRecords<
  Options extends Pick<ListOptions, "prefix" | "range">,
>(
  options: Options,
): Omit<Options, "prefix" | "range"> & { range: KeyRange } {
  checkTarget(options, { optional: true });
  const { prefix = "", range, ...others } = options;
  const { start, end } = toRange(range ? { range } : { prefix });
  const isOpen = end.length === 0 || end[0] === 0xff;
  return {
    ...others,
    range: { start, end: isOpen ? fromLatin1(INDEXES) : end },
  };
}
