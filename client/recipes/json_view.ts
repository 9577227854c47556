/**
 * The keys with a prefix as typed JSON values, checked by any validator that implements Standard Schema
 * 1, such as Zod, Valibot or ArkType.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { CALL_OPTIONS, checkArgument, checkOptions } from "../arguments.ts";
import type { Keyspace } from "../keyspace.ts";
import type { ListOptions } from "../list.ts";
import {
  type CallOptions,
  type GetOptions,
  json,
  type PutOptions,
} from "../operation.ts";
import type { Entry, PutResult } from "../result.ts";

/** The part of a Standard Schema that {@linkcode JsonView} uses. */
export interface StandardSchema<Input = unknown, Output = Input> {
  /** The properties that the standard defines. */
  readonly "~standard": {
    readonly validate: (
      value: unknown,
    ) => SchemaResult<Output> | Promise<SchemaResult<Output>>;
    readonly types?:
      | { readonly input: Input; readonly output: Output }
      | undefined;
  };
}

/** What a {@linkcode StandardSchema} says about a value. */
export type SchemaResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | {
    readonly issues: readonly {
      readonly message: string;
      readonly path?:
        | readonly (PropertyKey | { readonly key: PropertyKey })[]
        | undefined;
    }[];
  };

/**
 * Reads and writes JSON values of one type. `Client.json` returns one. It stores what you pass, and
 * returns what the schema makes of that.
 */
export class JsonView<Input, Output = Input> {
  /** The same keys as text and bytes, for deletes, watches, transactions and TTLs. */
  readonly keys: Keyspace;
  readonly #schema: StandardSchema<Input, Output> | undefined;

  /**
   * Use `Client.json`.
   *
   * @internal
   */
  constructor(keys: Keyspace, schema?: StandardSchema<Input, Output>) {
    if (
      schema !== undefined &&
      typeof schema?.["~standard"]?.validate !== "function"
    ) {
      throw new TypeError(
        "schema must implement Standard Schema, as those of Zod and Valibot do",
      );
    }
    this.keys = keys;
    this.#schema = schema;
  }

  /**
   * Reads a value; null if the key doesn't exist.
   *
   * @throws {DkvError} VALUE_INVALID if the stored value isn't JSON, or doesn't match the schema.
   */
  async get(key: string, options: GetOptions = {}): Promise<Output | null> {
    const entry = await this.keys.get(key, options);
    return entry && await this.#parse(entry);
  }

  /**
   * Stores a value, like {@linkcode Client.put}.
   *
   * @throws {DkvError} VALUE_INVALID if its JSON doesn't match the schema; MALFORMED if it has none.
   */
  async put(
    key: string,
    value: Input,
    options: PutOptions = {},
  ): Promise<PutResult> {
    const text = json(value);
    const checked = this.#parse({ key, text: () => text });
    // Without a pause, so that the write keeps its place among the calls on its key.
    if (checked instanceof Promise) await checked;
    return await this.keys.put(key, text, options);
  }

  /**
   * Replaces a value by what `change` makes of it, and returns the new one. If another program changes the
   * key in between, it calls `change` again. The key keeps its TTL.
   *
   * @throws {DkvError} VALUE_INVALID, like `get` and `put`.
   * @throws {OutcomeUnknownError} if the value may or may not have been changed.
   */
  async update(
    key: string,
    change: (current: Output | null) => Input | Promise<Input>,
    options: CallOptions = {},
  ): Promise<Output> {
    checkArgument("change", { kind: "callback", value: change });
    checkOptions(options, CALL_OPTIONS);
    while (true) {
      const entry = await this.keys.get(key, options);
      const text = json(await change(entry && await this.#parse(entry)));
      const value = await this.#parse({ key, text: () => text });
      const atomic = this.keys.atomic().check(key, entry);
      if (entry === null) atomic.put(key, text);
      else atomic.add({ type: "modify", function: "set", key, operand: text });
      if ((await atomic.commit(options)).ok) return value;
    }
  }

  /**
   * Iterates over keys and values, like {@linkcode Client.list}.
   *
   * @throws {DkvError} VALUE_INVALID, like `get`.
   */
  async *list(
    options: Omit<ListOptions, "keysOnly"> = {},
  ): AsyncGenerator<{ key: string; value: Output }, void, undefined> {
    for await (const entry of this.keys.list(options)) {
      yield { key: entry.key, value: await this.#parse(entry) };
    }
  }

  #parse(entry: Pick<Entry, "key" | "text">): Output | Promise<Output> {
    const invalid = (reason: string) =>
      new DkvError(
        "VALUE_INVALID",
        `The value of ${JSON.stringify(entry.key)} ${reason}`,
      );
    let value: Output;
    try {
      value = JSON.parse(entry.text());
    } catch {
      throw invalid("isn't JSON");
    }
    const unwrap = (result: SchemaResult<Output>) => {
      if (result.issues === undefined) return result.value;
      const issues = result.issues.map(({ message, path = [] }) => {
        const names = path.map((one) =>
          String(typeof one === "object" ? one.key : one)
        );
        return names.length === 0 ? message : `${names.join(".")}: ${message}`;
      });
      throw invalid(`doesn't match the schema: ${issues.join("; ")}`);
    };
    const result = this.#schema?.["~standard"].validate(value) ?? { value };
    return result instanceof Promise ? result.then(unwrap) : unwrap(result);
  }
}
