/**
 * Replaces a stored value by what a program makes of it, without losing what the program can't see:
 * the fields that its schema doesn't know, and the last digits of very large integers. `update` and
 * `migrate` use it.
 *
 * @module
 */

import { isBytes } from "../../base/is_bytes.ts";
import {
  decodeExtendedJson,
  isPlainObject,
  type Path,
} from "../../proto/formats/extended_json.ts";
import { toBytes } from "../keys.ts";
import {
  arrayOn,
  differences,
  idOf,
  partAt,
  setField,
} from "./json_difference.ts";
import {
  decode,
  encode,
  InvalidValueError,
  outputOf,
  parseJson,
  type StandardSchema,
  type Stored,
  type StoredJson,
  textOf,
  toStored,
  withDefaults,
} from "./json_schema.ts";
import { unknownFields, type Versions } from "./json_unknown_fields.ts";

/** Options of the writes of a view that start from the stored value. */
export interface RewriteOptions {
  /**
   * Store only the schema's output, and so remove the stored fields that the schema doesn't know.
   * Default: keep these fields, because another release of the program may need them.
   */
  readonly dropUnknownFields?: boolean;
}

/** @internal */
export const REWRITE_OPTIONS = { dropUnknownFields: "boolean" } as const;

/** A stored record, as the schema sees it. @internal */
export interface OldRecord extends Pick<Versions, "stored" | "accepted"> {
  readonly key: string;
  /** Empty if the stored bytes aren't UTF-8. */
  readonly text: string;
  /**
   * What a read returns. If a read fails with `error`, the stored value; undefined if the text
   * isn't JSON.
   */
  readonly value: unknown;
  readonly error: InvalidValueError | null;
}

/** @internal */
export interface Rewrite<Output> extends RewriteOptions {
  readonly schema: StandardSchema<unknown, Output> | undefined;
}

/**
 * Computes what an update stores. `bytes` is the stored value; null if the key doesn't exist.
 *
 * @throws {InvalidValueError} if the stored value or the result of `change` is invalid.
 * @internal
 */
export async function updated<Output>(
  { key, value: bytes }: { key: string; value: Uint8Array | null },
  { change, ...rewrite }: Rewrite<Output> & {
    change: (current: Output | null) => unknown;
  },
): Promise<Stored<Output>> {
  const { schema } = rewrite;
  if (bytes === null) {
    return await toStored({ key, value: await change(null) }, schema);
  }
  const old = await readOld({ key, value: bytes }, schema);
  if (old.error !== null) throw old.error;
  const value = await change(copyOfValue(old) as Output);
  return await rewritten(old, { ...rewrite, value });
}

/** Reads a record like `parseJson`, but also returns a record that is invalid. @internal */
export async function readOld(
  entry: StoredJson,
  schema: StandardSchema | undefined,
): Promise<OldRecord> {
  const { key } = entry;
  let text = "";
  let stored: unknown;
  let accepted: OldRecord["accepted"] = null;
  try {
    text = textOf(entry);
    let value = stored = decode(key, text);
    if (schema !== undefined) {
      const result = await schema["~standard"].validate(decode(key, text));
      const output = outputOf(key, result);
      accepted = { value: output };
      value = withDefaults(key, { stored: decode(key, text), output });
    }
    return { key, text, stored, accepted, value, error: null };
  } catch (error) {
    if (!(error instanceof InvalidValueError)) throw error;
    return { key, text, stored, accepted, value: stored, error };
  }
}

/**
 * The value to hand to a function of the program. The function may change its argument in place,
 * which would otherwise hide that change from the comparisons in `rewritten`.
 *
 * @internal
 */
export function copyOfValue({ value }: OldRecord): unknown {
  const copy = (part: unknown): unknown => {
    if (Array.isArray(part)) return part.map(copy);
    if (part instanceof Date) return new Date(part);
    if (isBytes(part)) return new Uint8Array(part);
    if (!isPlainObject(part)) return part;
    const fields = Object.entries(part);
    return Object.fromEntries(
      fields.map(([name, field]) => [name, copy(field)]),
    );
  };
  return copy(value);
}

/**
 * Computes what to store if `value` replaces a record.
 *
 * @throws {InvalidValueError} like `toStored`, and if a part of the record can't be kept.
 * @internal
 */
export async function rewritten<Output>(
  old: OldRecord,
  { value, schema, dropUnknownFields }: Rewrite<Output> & { value: unknown },
): Promise<Stored<Output>> {
  const { key } = old;
  let { text, output } = await toStored({ key, value }, schema);
  const unknown = schema === undefined || dropUnknownFields
    ? []
    : await unknownFields(schema, { ...old, output });
  if (unknown.length > 0) {
    const merged = decodeExtendedJson(text);
    checkArrays(old, { unknown, output });
    for (const path of unknown) {
      // If the program has removed a whole object, the unknown fields of the object go with it.
      if (!isPlainObject(partAt(merged, path.slice(0, -1)))) continue;
      setField(merged, { path, part: partAt(old.stored, path) });
    }
    text = encode(key, merged);
    // Reads the result, because the schema may refuse a kept field beside the new fields.
    output = await parseJson({ key, value: toBytes(text) }, schema);
  }
  return { text: withExactIntegers(old, text), output };
}

/**
 * Refuses a write that changes an array with unknown fields. Elements have no identity, so nothing
 * tells to which of the new elements such a field belongs.
 */
function checkArrays(
  old: OldRecord,
  { unknown, output }: { unknown: readonly Path[]; output: unknown },
): void {
  const unknownIds = new Set(unknown.map(idOf));
  const checkedIds = new Set<string>();
  for (const path of unknown) {
    const array = arrayOn(path);
    if (array === null || checkedIds.has(idOf(array))) continue;
    checkedIds.add(idOf(array));
    const next = partAt(output, array);
    if (!Array.isArray(next)) continue;
    const hasChanged = differences(partAt(old.value, array), next)
      .some((change) => !unknownIds.has(idOf([...array, ...change.path])));
    if (!hasChanged) continue;
    const message =
      "the schema doesn't know this stored field, and its array has changed";
    throw new InvalidValueError(old.key, {
      problem: "would lose a field",
      issues: [{ message, path }],
      advice: "add the field to the schema, or pass dropUnknownFields",
    });
  }
}

/** Matches each string and each number in JSON. Matching strings skips the digits in them. */
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const LONG_INTEGER = /^-?\d{16,}$/;

/**
 * Programs in other languages store integers beyond 2^53, such as ids, which `JSON.parse` rounds.
 * This replaces each rounded integer in the new JSON by the digits that the old JSON had.
 */
function withExactIntegers(old: OldRecord, text: string): string {
  if (old.stored === undefined || !/\d{16}/.test(old.text)) return text;
  const integers = old.text.match(STRING_OR_NUMBER)!
    .filter((token) => LONG_INTEGER.test(token));
  const exactByRounded = new Map<string, Set<string>>();
  for (const digits of integers) {
    const rounded = String(Number(digits));
    const exact = exactByRounded.get(rounded) ?? new Set();
    exactByRounded.set(rounded, exact.add(digits));
  }
  return text.replace(STRING_OR_NUMBER, (token) => {
    const [digits = token, other] = exactByRounded.get(token) ?? [];
    if (other === undefined) return digits;
    const message = `JavaScript rounds both ${digits} and ${other} to ${token}`;
    throw new InvalidValueError(old.key, {
      problem: "would lose digits",
      issues: [{ message }],
      advice: 'store such integers as text, or as {"$numberLong": "DIGITS"}',
    });
  });
}
