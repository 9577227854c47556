/**
 * A collection in a transaction: its writes, and the `Source` for its reads. A `put` has these
 * stages:
 *
 * 1. `#store` checks the arguments and starts the schema, during the call.
 * 2. `tx.inOrder` runs the rest at once, unless an earlier write of the key is still waiting, as
 *    for a read or its schema. The put then waits, so that it doesn't overtake that write.
 * 3. If the transaction has read the record, `replacement.ts` checks that the put loses no TTL,
 *    lease or unknown field by accident. `tx.put` adds the write to the transaction.
 *
 * The commit waits for each write, even if the program doesn't
 * (`../transactions/unawaited_calls.ts`).
 *
 * @module
 */

import { isPromise } from "../../base/realms.ts";
import {
  checkArgument,
  checkBytes,
  checkOneArgument,
  checkOptions,
  type Kinds,
} from "../calls/arguments.ts";
import { checkKeyToDelete, type Keys } from "../calls/keys.ts";
import { EXPIRY, type Expiry } from "../operations/options.ts";
import type { Tx } from "../transactions/transaction.ts";
import { TxIndexSource } from "./query.ts";
import {
  checkReplacement,
  isAlwaysAllowed,
  type Replacement,
} from "./replacement.ts";
import { type Patch, patching } from "./patch.ts";
import { REWRITE_OPTIONS, type RewriteOptions, updated } from "./rewrite.ts";
import { andThen } from "./standard_schema.ts";
import {
  CollectionReader,
  type Definition,
  type Source,
} from "./collection_reader.ts";
import type { NoReadOptions } from "./read_types.ts";
import { type Stored, toStored } from "./schema_writes.ts";
import type { ValueFormat } from "./schema.ts";

const PUT = { ...EXPIRY, ...REWRITE_OPTIONS, keepTtl: "boolean" } as const;

/**
 * A collection in a transaction; `Collection.in` returns it. `put` and `delete` take effect at
 * once, like the writes of `Tx`. Await the other writes before a read that must see them, and also
 * a `put` with `keepTtl` or an asynchronous schema. The writes throw like the writes of the
 * collection. An error that the function doesn't await fails the transaction. The commit waits for
 * the unique indexes.
 *
 * A record counts as read once any get, list, query or `update` of the transaction has returned it.
 * A transaction remembers 32 MiB of its reads. Beyond that, every record counts as read, and a
 * refused put fails the whole transaction.
 */
export class CollectionTx<Input, Output = Input, Declared = unknown>
  extends CollectionReader<Output, Declared, NoReadOptions> {
  readonly #tx: Tx;
  readonly #definition: Definition<Output>;

  /** @internal */
  constructor(tx: Tx, definition: Definition<Output>) {
    const source: Source = {
      get: (key) => tx.get(key),
      getMany: (keys) => tx.getMany(keys),
      list: (options) => tx.list(options),
      listPage: (options) => tx.listPage(options),
      count: (keys) => tx.count(keys),
      indexes: new TxIndexSource(tx, definition),
    };
    const { schema } = definition.format;
    const format: ValueFormat<Output> = {
      ...definition.format,
      noteRead(json, read) {
        // The record has no unknown field, so a later put needn't look for any (`replacement.ts`).
        if (read.output === read.whole) tx.noteFit(json.key, schema!);
        definition.format.noteRead?.(json, read);
      },
    };
    super(source, { ...definition, format }, { isInTransaction: true });
    this.#tx = tx;
    this.#definition = definition;
  }

  /**
   * Stores the schema's output for a value, and returns it as `value`, like `Collection.put`. The
   * revision isn't known before the commit. The options mean the same as in `Client.put`.
   *
   * @throws {DkvError} VALUE_INVALID if the transaction has read the record, and the put would
   *   remove a TTL or a lease and has none of `ttlMs`, `lease` and `keepTtl`, or would remove a
   *   stored field that the schema doesn't know and lacks `dropUnknownFields`.
   */
  put(
    key: string,
    value: Input,
    options: Expiry & RewriteOptions & { readonly keepTtl?: boolean } = {},
  ): Promise<{ readonly value: Output }> {
    return this.#store(
      { key, value, options, kinds: PUT },
      (stored, options) => {
        const { keepTtl = false, dropUnknownFields: _, ...expiry } = options;
        const { format } = this.#definition;
        const check = this.#checkReplacement({ key, format, options });
        if (isPromise(stored) || keepTtl) {
          const checked = andThen(check, () => stored);
          return this.#putLater(key, checked, { ...expiry, keepTtl });
        }
        // Later reads must see this put at once, so a late refusal fails the whole transaction.
        if (isPromise(check)) this.#track(check);
        this.#tx.put(key, stored.text, expiry);
        return { value: stored.output };
      },
    );
  }

  /** Stores a value unless the key exists, and returns whether it has, like `Tx.putIfAbsent`. */
  putIfAbsent(
    key: string,
    value: Input,
    options: Expiry = {},
  ): Promise<boolean> {
    return this.#store(
      { key, value, options, kinds: EXPIRY },
      async (stored, options) => {
        const { text } = await stored;
        const entry = await this.#tx.get(key);
        if (entry !== null) return false;
        this.#tx.put(key, text, options);
        return true;
      },
    );
  }

  /**
   * Replaces a value by what `change` makes of it, and returns the new value. The key keeps its
   * TTL, and the record keeps the fields that the schema doesn't know, as in `Collection.update`.
   * Later writes of the key wait for the update, so `change` must not await such a write.
   */
  update(
    key: string,
    change: (current: Output | null) => Input | Promise<Input>,
    options: RewriteOptions = {},
  ): Promise<Output> {
    const { dropUnknownFields = false } = options ?? {};
    return this.#inOrder(key, async () => {
      checkArgument("change", { kind: "callback", value: change });
      checkOptions(options, REWRITE_OPTIONS);
      const { format } = this.#definition;
      const entry = await this.#tx.get(key);
      const old = { key, value: entry?.value ?? null };
      const { text, output } = await updated(old, {
        dropUnknownFields,
        format,
        change,
      });
      await this.#write(key, text, { keepTtl: true });
      return output;
    });
  }

  /**
   * Changes the named top-level fields, and returns the new value, like `Collection.patch`.
   *
   * @throws {DkvError} KEY_NOT_FOUND if the record doesn't exist.
   */
  patch(
    key: string,
    fields: Patch<Input>,
    options: RewriteOptions = {},
  ): Promise<Output> {
    try {
      const { prefix } = this.#definition.format;
      return this.update(key, patching({ key, prefix }, fields), options);
    } catch (error) {
      return this.#track(Promise.reject(error));
    }
  }

  /** Deletes one record. */
  delete(key: string): Promise<void> {
    const deleteOne = async () => {
      checkKeyToDelete(key, arguments[1]);
      checkOneArgument("delete", arguments.length);
      await this.#tx.inOrder(key, () => this.#tx.delete(key));
    };
    return this.#track(deleteOne());
  }

  /** Deletes the records with these keys. */
  deleteMany(keys: readonly string[]): Promise<void> {
    const tx = this.#tx;
    const deleteAll = async () => {
      tx.checkWritable(keys);
      checkOneArgument("deleteMany", arguments.length);
      await Promise.all(
        keys.map((key) => tx.inOrder(key, () => tx.delete(key))),
      );
    };
    return this.#track(deleteAll());
  }

  /** Deletes all records in a `{ prefix }` or `{ range }`, like `Tx.deleteRange`. */
  deleteRange(keys: Keys): Promise<void> {
    const deleteAll = async () => {
      checkOneArgument("deleteRange", arguments.length);
      await this.#tx.clearInOrder(keys);
    };
    return this.#track(deleteAll());
  }

  /**
   * Like `#inOrder`, for a write of a value. It takes the value and the options at once, because
   * the program may reuse both while the write waits for the earlier writes of its key.
   */
  #store<Options extends object, Result>(
    { key, value, options, kinds }: {
      key: string;
      value: Input;
      options: Options;
      kinds: Kinds;
    },
    write: (
      stored: Stored<Output> | Promise<Stored<Output>>,
      options: Options,
    ) => Result | Promise<Result>,
  ): Promise<Result> {
    try {
      checkBytes("key", key);
      checkOptions(options, kinds);
      const stored = toStored({ key, value }, this.#definition.format);
      if (isPromise(stored)) stored.catch(() => {}); // `write` throws the error.
      const own = { ...options };
      return this.#inOrder(key, () => write(stored, own));
    } catch (error) {
      return this.#track(Promise.reject(error));
    }
  }

  /** Runs a write after the earlier writes of its key, and makes the commit wait for it. */
  #inOrder<Result>(
    key: string,
    write: () => Result | Promise<Result>,
  ): Promise<Result> {
    return this.#track(this.#tx.inOrder(key, write));
  }

  #track<Result>(write: Promise<Result>): Promise<Result> {
    return this.#tx.run.unawaited.trackWrite(write);
  }

  #checkReplacement(put: Replacement): void | Promise<void> {
    if (isAlwaysAllowed(put)) return;
    const old = this.#tx.contentIfRead(put.key);
    return andThen(old, (old) => checkReplacement(old, put));
  }

  /** Finishes a put that must wait for an asynchronous schema, or read the TTL that it keeps. */
  async #putLater(
    key: string,
    stored: Stored<Output> | Promise<Stored<Output>>,
    options: Expiry & { keepTtl?: boolean },
  ): Promise<{ readonly value: Output }> {
    const { text, output } = await stored;
    await this.#write(key, text, options);
    return { value: output };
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
