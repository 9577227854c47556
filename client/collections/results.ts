/**
 * The results of a collection's lists, pages, mirrors and watches. They include invalid records:
 * such a record has an `error`, and reading its `value` throws that error.
 *
 * @module
 */

import { isError, isPromise } from "../../base/realms.ts";
import type { Change } from "../calls/result.ts";
import type { StoredJson, ValueFormat } from "./schema.ts";
import { parseJson } from "./schema_reads.ts";

/** A key of a collection, and its value. */
export interface CollectionRecord<Value> {
  /** The key without the prefix of the collection. */
  readonly key: string;
  /** The value. If the record has an `error`, reading this property throws the error. */
  readonly value: Value;
  /** Only for an invalid record: what `get` would throw, usually an `InvalidValueError`. */
  readonly error?: unknown;
}

/** The option with which the reads of a collection return revisions. */
export interface RevisionOption<Flag extends boolean = boolean> {
  /**
   * Also return the `revision` of each record's last change, for the option `modRevision` of a
   * write. A value comes as `{ value, revision }`. A transaction's own writes have the revision 0.
   */
  readonly returnRevision?: Flag;
}

/** A {@linkcode CollectionRecord}, with `returnRevision` also with its revision. */
export type ReadRecord<Value, Flag extends boolean> = Flag extends true
  ? CollectionRecord<Value> & { readonly revision: number }
  : CollectionRecord<Value>;

/**
 * A {@linkcode Change} with values instead of entries. If `value` is invalid, the change has an
 * `error`, and reading `value` throws that error. The same holds for `previous` and
 * `previousError`.
 */
export type CollectionChange<Value> =
  & Pick<Change, "key" | "revision" | "isExpired">
  & { readonly previous: Value | null }
  & { readonly error?: unknown; readonly previousError?: unknown }
  & ({ readonly type: "put"; readonly value: Value } | {
    readonly type: "delete";
    readonly value: null;
  });

/** Reads an entry as a record. Returns a promise only if the schema does. @internal */
export function toRecord<Output>(
  entry: StoredJson,
  format: ValueFormat<Output>,
): CollectionRecord<Output> | Promise<CollectionRecord<Output>> {
  const { key } = entry;
  try {
    const value = parseJson(entry, format);
    if (!isPromise(value)) return { key, value };
    return value.then(
      (value) => ({ key, value }),
      (error) => invalidRecord(key, error),
    );
  } catch (error) {
    return invalidRecord(key, error);
  }
}

/** Reads the entries of a change as values. @internal */
export async function toCollectionChange<Output>(
  { type, key, revision, isExpired, entry, previous }: Change,
  format: ValueFormat<Output>,
): Promise<CollectionChange<Output>> {
  const change = { type, key, revision, isExpired };
  for (
    const [name, errorName, source] of [
      ["value", "error", entry],
      ["previous", "previousError", previous],
    ] as const
  ) {
    const record = source && await toRecord(source, format);
    if (record === null || !("error" in record)) {
      Object.assign(change, { [name]: record && record.value });
    } else {
      Object.assign(change, { [errorName]: record.error });
      const get = () => record.value;
      Object.defineProperty(change, name, { get, enumerable: true });
      Object.defineProperty(change, "toJSON", { value: withoutInvalidValues });
    }
  }
  return change as CollectionChange<Output>;
}

/** A record whose `value` throws the error. @internal */
export function invalidRecord(
  key: string,
  error: unknown,
): CollectionRecord<never> {
  const record = {
    key,
    error,
    get value(): never {
      throw error;
    },
  };
  return Object.defineProperty(record, "toJSON", {
    value: withoutInvalidValues,
  });
}

/**
 * A record or a change for `JSON.stringify`, with the text of each error and without the invalid
 * values. Reading those would throw, and one record would fail the response with a whole page.
 */
function withoutInvalidValues(this: object): object {
  const fields = Object.entries(Object.getOwnPropertyDescriptors(this))
    .filter(([, { enumerable, get }]) => enumerable && get === undefined)
    .map((
      [name, { value }],
    ) => [name, isError(value) ? value.message : value]);
  return Object.fromEntries(fields);
}
