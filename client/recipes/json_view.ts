/**
 * The keys with a prefix as JSON values of one type, with indexes (`json_index.ts`).
 *
 * @module
 */

import { OutcomeUnknownError } from "../../base/errors.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkArgument,
  checkOptions,
} from "../arguments.ts";
import {
  checkTarget,
  isKey,
  type Key,
  type KeyRange,
  type Keys,
  type Target,
  type Value,
} from "../keys.ts";
import type { CountOptions, ListOptions } from "../list.ts";
import type { Mirror, MirrorOptions } from "../mirror.ts";
import {
  DELETE_OPTIONS,
  type DeleteOptions,
  type DeleteResult,
  type GetOptions,
  PUT_OPTIONS,
  type PutOptions,
  type PutResult,
} from "../operation.ts";
import { allDeleted, type Requests, sumOf } from "../requests.ts";
import type { Change, Entry } from "../result.ts";
import { transaction, Tx } from "../transaction.ts";
import { update, type UpdateWriter } from "../update.ts";
import type { Watch, WatchOptions } from "../watch.ts";
import {
  entryRange,
  Indexes,
  type IndexOptions,
  type IndexProblem,
  violation,
} from "./json_index.ts";
import {
  type Definition,
  JsonReader,
  type JsonRecord,
  JsonTx,
  ofRecords,
} from "./json_records.ts";
import {
  checkSchema,
  parseJson,
  type StandardSchema,
  toStored,
} from "./json_schema.ts";

/** Options of `Client.json`. */
export interface JsonOptions<Field extends string> {
  /** The fields that `by` can search. All programs that write the records must declare the same indexes. */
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

/** A {@linkcode Mirror} of a view. Its reads are synchronous, so they throw a `TypeError` if the schema isn't. */
export interface JsonMirror<Value>
  extends Pick<Mirror, "isStale" | "close">, Disposable {
  /** Reads a value; null if the key doesn't exist. */
  get(key: string): Value | null;
  /** Returns all records, in key order. */
  list(): JsonRecord<Value>[];
}

/** The methods of `Client` on which a view builds. */
export interface ViewKeys {
  /** See `Client.get`. */
  get(key: Key, options?: GetOptions): Promise<Entry | null>;
  /** See `Client.list`. */
  list(options?: ListOptions): AsyncGenerator<Entry, void, undefined>;
  /** See `Client.count`. */
  count(options?: CountOptions): Promise<number>;
  /** See `Client.put`. */
  put(key: Key, value: Value, options?: PutOptions): Promise<PutResult>;
  /** See `Client.delete`. */
  delete(
    target: Key | readonly Key[] | Keys,
    options?: DeleteOptions,
  ): Promise<DeleteResult>;
  /** See `Client.expire`. */
  expire(
    key: Key,
    ttlMs: number | null,
    options?: CallOptions,
  ): Promise<boolean>;
  /** See `Client.watch`. */
  watch(options?: WatchOptions | (Target & WatchOptions)): Watch;
  /** See `Client.mirror`. */
  mirror(prefix: Key, options?: MirrorOptions): Promise<Mirror>;
}

/** How many records a check, a repair or a delete handles at the same time. */
const KEYS_PER_STEP = 64;
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/**
 * Reads and writes JSON values of one type. It stores what the schema makes of a value, and changes the indexes in
 * the same commit.
 *
 * Writes throw like the same methods of `Client`, and a {@linkcode DkvError}: VALUE_INVALID if a value doesn't match
 * the schema, MALFORMED if JSON can't represent it, UNIQUE_VIOLATION if another record has its value of a unique index.
 */
export class JsonView<Input, Output = Input, Field extends string = never>
  extends JsonReader<Output, Field> {
  /** The same keys as text and bytes, with the entries of the indexes. Writes to them go around the schema and the indexes. */
  readonly keys: ViewKeys;
  readonly #requests: Requests;
  readonly #keysOf: (requests: Requests) => ViewKeys;
  readonly #definition: Definition<Input, Output>;

  /** @internal */
  constructor(
    requests: Requests,
    { keysOf, schema, options }: {
      keysOf: (requests: Requests) => ViewKeys;
      schema: StandardSchema<Input, Output> | undefined;
      options: JsonOptions<Field>;
    },
  ) {
    checkSchema(schema);
    checkOptions(options, { indexes: "object" });
    const definition = { schema, indexes: new Indexes(options.indexes ?? {}) };
    const keys = keysOf(requests);
    super(keys, {
      ...definition,
      pin: (range, at) => pin(requests, range, at),
    });
    this.#requests = requests;
    this.#keysOf = keysOf;
    this.keys = keys;
    this.#definition = definition;
    if (this.#hasIndexes) {
      requests.checkShardKeys([requests.prefix.range({ prefix: "" })]);
    }
  }

  get #hasIndexes(): boolean {
    return this.#definition.indexes.all.size > 0;
  }

  /** Returns the view for use in a transaction of the same client, whatever the prefix of the transaction. */
  in(tx: Tx): JsonTx<Input, Output, Field> {
    if (tx?.attempt?.requests.shared !== this.#requests.shared) {
      throw new TypeError("Expected a transaction of the view's client");
    }
    return new JsonTx(
      new Tx(tx.attempt, this.#requests.prefix),
      this.#definition,
    );
  }

  /** Stores a value, like `Client.put`. */
  async put(
    key: string,
    value: Input,
    options: PutOptions = {},
  ): Promise<PutResult> {
    checkOptions(options, PUT_OPTIONS);
    const stored = toStored({ key, value }, this.#definition.schema);
    if (!this.#hasIndexes && !(stored instanceof Promise)) {
      return await this.keys.put(key, stored.text, options);
    }
    const { timeoutMs: _, signal: __, keepTtl, returnPrevious, ...life } =
      options;
    Promise.resolve(stored).catch(() => {}); // The error is thrown in the turn.
    if (!this.#hasIndexes) {
      return await this.#requests.inTurn(
        { ...options, key },
        async (requests, deadline) => {
          const { text } = await deadline.wait(Promise.resolve(stored));
          return await this.#keysOf(requests).put(key, text, {
            ...options,
            ...deadline.left(),
          });
        },
      );
    }
    const { old, revision } = await this.#rewrite(key, options, async (tx) => ({
      text: (await stored).text,
      life: keepTtl && await tx.lifeOf(key) || life,
    }));
    return {
      revision,
      version: (old?.version ?? 0) + 1,
      previous: returnPrevious ? old : null,
    };
  }

  /** Replaces a value by what `change` makes of it, and returns the new value, like `Client.update`. */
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
      writer: this.#hasIndexes ? this.#writeUpdate : undefined,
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

  readonly #writeUpdate: UpdateWriter = (
    { key, modRevision, value },
    options,
  ) =>
    transaction(this.#requests, async (tx) => {
      if (((await tx.get(key))?.modRevision ?? 0) !== modRevision) return false;
      const write = {
        key: String(key),
        text: decoder.decode(value),
        life: await tx.lifeOf(key) ?? {},
      };
      await this.#definition.indexes.write(tx, write);
      return true;
    }, options);

  /** Deletes records, like `Client.delete`. With indexes, each record has a commit and a timeout of its own. */
  async delete(
    target: string | readonly string[] | Keys,
    options: DeleteOptions = {},
  ): Promise<DeleteResult> {
    checkOptions(options, DELETE_OPTIONS);
    const isKeys = !isKey(target) && !("length" in target);
    if (isKeys) checkTarget(target);
    if (!this.#hasIndexes) {
      return await this.keys.delete(
        isKeys ? ofRecords(target) : target,
        options,
      );
    }
    const remove = async (key: string) => {
      const { old, revision } = await this.#rewrite(
        key,
        options,
        () => ({ text: null }),
      );
      return {
        revision,
        deleted: old ? 1 : 0,
        previous: old && options.returnPrevious ? [old] : [],
      };
    };
    if (typeof target === "string") return await remove(target);
    if ("length" in target) return await allDeleted(target.map(remove));
    const { returnPrevious: _, ...call } = options;
    const results: DeleteResult[] = [];
    const records = { ...ofRecords(target), ...call, keysOnly: true };
    try {
      for await (const step of inSteps(this.keys.list(records))) {
        results.push(await allDeleted(step.map(({ key }) => remove(key))));
      }
    } catch (error) {
      if (results.length === 0) throw error;
      throw new OutcomeUnknownError(error, "Some of the records were deleted");
    }
    return sumOf(results);
  }

  /** Sets or removes the TTL of a record, like `Client.expire`. With indexes, it writes a new version. */
  async expire(
    key: string,
    ttlMs: number | null,
    options: CallOptions = {},
  ): Promise<boolean> {
    if (!this.#hasIndexes) return await this.keys.expire(key, ttlMs, options);
    checkArgument("ttlMs", { kind: "ttl", value: ttlMs });
    checkOptions(options, CALL_OPTIONS);
    const { old } = await this.#rewrite(key, options, async (tx) => ({
      text: (await tx.get(key))?.text() ?? null,
      life: ttlMs === null ? {} : { ttlMs },
    }));
    return old !== null;
  }

  /** Iterates over the changes of records, like `Client.watch`. A value that doesn't match the schema ends the watch. */
  watch(
    options: WatchOptions | (Target & WatchOptions) = {},
  ): Watch<JsonChange<Output>> {
    const watch = this.keys.watch(
      "key" in options
        ? options
        : ofRecords<WatchOptions & Partial<Keys>>(options),
    );
    const parse = (entry: Entry | null) =>
      entry && parseJson(entry, this.#definition.schema);
    const end =
      async () => (await watch.return(),
        { done: true, value: undefined } as const);
    return {
      get token() {
        return watch.token;
      },
      started: (limits) => watch.started(limits),
      synced: () => watch.synced(),
      async next() {
        const { value: change } = await watch.next();
        if (change === undefined) return { done: true, value: undefined };
        const { type, key, revision, isExpired } = change;
        try {
          const values = {
            value: await parse(change.entry),
            previous: await parse(change.previous),
          };
          return {
            value: { type, key, revision, isExpired, ...values } as JsonChange<
              Output
            >,
          };
        } catch (error) {
          await end();
          throw error;
        }
      },
      return: end,
      [Symbol.asyncIterator]() {
        return this;
      },
      [Symbol.asyncDispose]: () => watch[Symbol.asyncDispose](),
    };
  }

  /** Keeps all records in memory, like `Client.mirror`. */
  async mirror(options: MirrorOptions = {}): Promise<JsonMirror<Output>> {
    const mirror = await this.keys.mirror("", options);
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
        mirror.list().filter(({ keyBytes }) => keyBytes[0] !== 0xff)
          .map((entry) => ({ key: entry.key, value: parse(entry) })),
      close: () => mirror.close(),
      [Symbol.dispose]: () => mirror.close(),
    };
  }

  /** Iterates over the differences between the indexes and the records, at one revision. `timeoutMs` is for each read. */
  async *checkIndexes(
    options: CallOptions = {},
  ): AsyncGenerator<IndexProblem, void, undefined> {
    for await (const problems of this.#problems(options)) {
      for (const { name: _, ...problem } of problems) yield problem;
    }
  }

  /**
   * Builds new indexes, and repairs old ones, while programs write. Returns the number of differences that it
   * has found. `timeoutMs` is for each read and write.
   *
   * @throws {DkvError} UNIQUE_VIOLATION if records share a unique value, after it has repaired everything else.
   */
  async reindex(options: CallOptions = {}): Promise<number> {
    const { indexes } = this.#definition;
    let count = 0;
    let duplicate: IndexProblem | undefined;
    for await (const problems of this.#problems(options)) {
      count += problems.length;
      await Promise.all(problems.map(async (one) => {
        const isDone = await transaction(
          this.#requests,
          (tx) => indexes.repair(tx, one),
          options,
        );
        if (!isDone) duplicate ??= one;
      }));
    }
    if (duplicate) throw violation(duplicate);
    return count;
  }

  async *#problems(options: CallOptions) {
    checkOptions(options, CALL_OPTIONS);
    const { indexes } = this.#definition;
    const at = await pin(this.#requests, {}, options);
    const source = { get: (key: Key) => this.keys.get(key, at) };
    for (const index of [...indexes.all.keys(), null]) {
      const { range } = index === null
        ? ofRecords({})
        : { range: entryRange(index) };
      for await (const step of inSteps(this.keys.list({ ...at, range }))) {
        yield (await Promise.all(
          step.map((one) => indexes.problemsOf(one, { source, index })),
        )).flat();
      }
    }
  }

  /** Writes a record and its entries in a transaction, which keeps its place among the calls on the key. */
  #rewrite(
    key: string,
    options: CallOptions,
    next: (tx: Tx) => Rewrite | Promise<Rewrite>,
  ) {
    return this.#requests.inTurn(
      { ...options, key },
      async (requests, deadline) => {
        const { old, attempt } = await transaction(requests, async (tx) => {
          const old = await tx.get(key);
          await this.#definition.indexes.write(tx, { key, ...await next(tx) });
          return { old, attempt: tx.attempt };
        }, deadline.left());
        return { old, revision: attempt.committedAt };
      },
    );
  }
}

type Rewrite = Omit<Parameters<Indexes["write"]>[1], "key">;

/** Adds the current revision to the options, unless they have a revision, or may be stale. */
async function pin(
  requests: Requests,
  range: KeyRange,
  options: GetOptions,
): Promise<GetOptions> {
  if (options.revision || options.serializable) return options;
  const then = [{ type: "list", range, limit: 1, keysOnly: true }] as const;
  const { revision } = await requests.transact({ then }, options);
  return { ...options, revision };
}

async function* inSteps(
  entries: AsyncIterable<Entry>,
): AsyncGenerator<Entry[]> {
  let step: Entry[] = [];
  for await (const entry of entries) {
    if (step.push(entry) < KEYS_PER_STEP) continue;
    yield step;
    step = [];
  }
  if (step.length > 0) yield step;
}
