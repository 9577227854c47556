/**
 * The keys with a prefix as JSON values of one type, with indexes (`json_index.ts`).
 *
 * @module
 */

import {
  CALL_OPTIONS,
  type CallOptions,
  checkArgument,
  checkBytes,
  checkOptions,
} from "../arguments.ts";
import { getMany } from "../batch.ts";
import { KeyValue } from "../key_value.ts";
import { checkTarget, isKey, KEYS, type Keys, type Target } from "../keys.ts";
import { LOCAL_OPTIONS } from "./feed.ts";
import { Mirror, type MirrorOptions } from "./mirror.ts";
import {
  DELETE_OPTIONS,
  type DeleteOptions,
  type DeleteResult,
  EXPIRY,
  PUT_OPTIONS,
  type PutIfAbsentOptions,
  type PutOptions,
  type PutResult,
} from "../operation.ts";
import type { Requests } from "../requests.ts";
import type { Change, Entry } from "../result.ts";
import { Tx } from "../transaction.ts";
import { update } from "../update.ts";
import { Watch, type WatchOptions } from "../watch.ts";
import { Indexes, type IndexOptions } from "./json_index.ts";
import { isRecord, ofRecords } from "./json_keys.ts";
import {
  type Definition,
  JsonReader,
  type JsonRecord,
  JsonTx,
  type Source,
} from "./json_records.ts";
import {
  checkSchema,
  parseJson,
  type StandardSchema,
  toStored,
} from "./json_schema.ts";

/** Options of `Client.json`. */
export interface JsonOptions<Field extends string> {
  /**
   * The fields that `by` can search. All programs that write the records must declare the same
   * indexes.
   */
  readonly indexes?: { readonly [Name in Field]: IndexOptions };
}

/** A {@linkcode Change} with values instead of entries. */
export type JsonChange<Value> =
  & Pick<Change, "key" | "revision" | "isExpired">
  & { readonly previous: Value | null }
  & ({ readonly type: "put"; readonly value: Value } | {
    readonly type: "delete";
    readonly value: null;
  });

/**
 * A {@linkcode Mirror} of a view. Its reads are synchronous, so they throw a `TypeError` if the
 * schema isn't.
 */
export interface JsonMirror<Value>
  extends Pick<Mirror, "isStale" | "close">, Disposable {
  /** Reads a value; null if the key doesn't exist. */
  get(key: string): Value | null;
  /** Returns all records, in key order. */
  list(): JsonRecord<Value>[];
}

/** The reads of a view outside of a transaction. */
function sourceOf(requests: Requests): Source {
  return {
    get: (key, options) => requests.get(key, options),
    getMany: (keys, options) => getMany(requests, keys, options),
    list: (options) => requests.list(options),
    count: (options) => requests.count(options),
    deadline: (limits) => requests.deadline(limits),
  };
}

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/**
 * Reads and writes JSON values of one type. It stores what the schema makes of a value, and changes
 * the indexes in the same commit.
 *
 * Writes throw like the same methods of `Client`, and a {@linkcode DkvError}: VALUE_INVALID if a
 * value doesn't match the schema, MALFORMED if JSON can't represent it, UNIQUE_VIOLATION if another
 * record has its value of a unique index.
 */
export class JsonView<Input, Output = Input, Field extends string = never>
  extends JsonReader<Output, Field> {
  /** The same keys as plain text and bytes. Writes through it bypass the schema. */
  readonly keys: KeyValue;
  readonly #requests: Requests;
  readonly #definition: Definition<Input, Output>;

  /** @internal */
  constructor(
    requests: Requests,
    schema: StandardSchema<Input, Output> | undefined,
    options: JsonOptions<Field>,
  ) {
    checkSchema(schema);
    checkOptions(options, { indexes: "object" });
    const definition = { schema, indexes: new Indexes(options.indexes ?? {}) };
    super(sourceOf(requests), definition);
    this.keys = new KeyValue(requests);
    this.#requests = requests;
    this.#definition = definition;
    if (this.#hasIndexes) {
      requests.shards.checkShardKeys([requests.prefix.range({ prefix: "" })]);
    }
  }

  get #hasIndexes(): boolean {
    return this.#definition.indexes.all.size > 0;
  }

  /**
   * Returns the view for use in a transaction of the same client, whatever the prefix of the
   * transaction.
   */
  in(tx: Tx): JsonTx<Input, Output, Field> {
    if (tx?.run?.requests.shards !== this.#requests.shards) {
      throw new TypeError("Expected a transaction of the view's client");
    }
    const own = new Tx(tx.run, this.#requests.prefix);
    return new JsonTx(own, this.#definition);
  }

  /** Stores a value, like `Client.put`. */
  async put(
    key: string,
    value: Input,
    options: PutOptions = {},
  ): Promise<PutResult> {
    checkOptions(options, PUT_OPTIONS);
    const stored = toStored({ key, value }, this.#definition.schema);
    if (!(stored instanceof Promise)) {
      return await this.keys.put(key, stored.text, options);
    }
    stored.catch(() => {}); // The error is thrown below, by an await.
    const turn = this.#turnOf(key, options);
    return await this.#requests.inTurn(turn, async (requests, deadline) => {
      const { text } = await deadline.wait(stored);
      const left = { ...options, ...deadline.left() };
      return await new KeyValue(requests).put(key, text, left);
    });
  }

  /**
   * Stores a value unless the key exists, and returns whether it has, like `Client.putIfAbsent`.
   *
   * ```ts
   * import { connect } from "@dkv/dkv";
   *
   * await using kv = await connect("127.0.0.1:50051");
   * const flights = kv.json<{ seats: number }>("flight/");
   * console.log(await flights.putIfAbsent("7", { seats: 180 }) ? "created" : "exists");
   * ```
   */
  async putIfAbsent(
    key: string,
    value: Input,
    options: PutIfAbsentOptions = {},
  ): Promise<boolean> {
    checkOptions(options, { ...CALL_OPTIONS, ...EXPIRY });
    const stored = toStored({ key, value }, this.#definition.schema);
    if (!(stored instanceof Promise)) {
      return await this.keys.putIfAbsent(key, stored.text, options);
    }
    stored.catch(() => {}); // The error is thrown below, by an await.
    const turn = this.#turnOf(key, options);
    return await this.#requests.inTurn(turn, async (requests, deadline) => {
      const { text } = await deadline.wait(stored);
      const left = { ...options, ...deadline.left() };
      return await new KeyValue(requests).putIfAbsent(key, text, left);
    });
  }

  /**
   * Replaces a value by what `change` makes of it, and returns the new value, like `Client.update`.
   */
  async update(
    key: string,
    change: (current: Output | null) => Input | Promise<Input>,
    options: CallOptions = {},
  ): Promise<Output> {
    checkArgument("key", { kind: "text", value: key });
    checkArgument("change", { kind: "callback", value: change });
    checkOptions(options, CALL_OPTIONS);
    const { schema } = this.#definition;
    let output: Output;
    await update(this.#requests, key, {
      ...options,
      change: async (bytes) => {
        const old = bytes && { key, text: () => decoder.decode(bytes) };
        const value = await change(old && await parseJson(old, schema));
        const stored = await toStored({ key, value }, schema);
        output = stored.output;
        return stored.text;
      },
    });
    return output!;
  }

  /** Deletes records, like `Client.delete`. */
  async delete(
    target: string | readonly string[] | Keys,
    options: DeleteOptions = {},
  ): Promise<DeleteResult> {
    checkOptions(options, DELETE_OPTIONS);
    const isKeys = !isKey(target) && !("length" in target);
    if (isKeys) checkOptions(target, KEYS);
    if (isKeys) checkTarget(target);
    return await this.keys.delete(isKeys ? ofRecords(target) : target, options);
  }

  /** Sets or removes the TTL of a record, like `Client.expire`. */
  async expire(
    key: string,
    ttlMs: number | null,
    options: CallOptions = {},
  ): Promise<boolean> {
    return await this.keys.expire(key, ttlMs, options);
  }

  /**
   * Iterates over the changes of records, like `Client.watch`. A value that doesn't match the
   * schema ends the watch.
   */
  watch(
    options: WatchOptions | (Target & WatchOptions) = {},
  ): Watch<JsonChange<Output>> {
    const parse = (entry: Entry | null) =>
      entry && parseJson(entry, this.#definition.schema);
    const convert = async (change: Change) => {
      const { type, key, revision, isExpired } = change;
      const value = await parse(change.entry);
      const previous = await parse(change.previous);
      const fields = { type, key, revision, isExpired, value, previous };
      return fields as JsonChange<Output>;
    };
    return new Watch(
      this.#requests,
      "key" in options
        ? options
        : ofRecords<WatchOptions & Partial<Keys>>(options),
      (change) => isRecord(change) ? convert(change) : null,
    );
  }

  /** Keeps all records in memory, like `Client.mirror`. */
  async mirror(options: MirrorOptions = {}): Promise<JsonMirror<Output>> {
    checkOptions(options, { ...LOCAL_OPTIONS, ...CALL_OPTIONS });
    const mirror = await Mirror.open(this.#requests, options);
    const parse = (entry: Entry) => {
      const value = parseJson(entry, this.#definition.schema);
      if (!(value instanceof Promise)) return value;
      value.catch(() => {});
      throw new TypeError("A mirror needs a synchronous schema");
    };
    return {
      get isStale() {
        return mirror.isStale;
      },
      get(key) {
        const entry = mirror.get(key);
        return entry && parse(entry);
      },
      list: () =>
        mirror.list().filter(isRecord)
          .map((entry) => ({ key: entry.key, value: parse(entry) })),
      close: () => mirror.close(),
      [Symbol.dispose]: () => mirror.close(),
    };
  }

  #turnOf(key: string, options: CallOptions) {
    checkBytes("key", key);
    return { ...options, targets: [this.#requests.prefix.key(key)] };
  }
}
