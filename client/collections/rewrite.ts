/**
 * Replaces a stored value by what a program makes of it, without losing what the program can't see:
 * the fields that its schema doesn't know, and the text of the unchanged values. `update` and
 * `migrate` use it.
 *
 * @module
 */

import { deepCopy } from "./difference.ts";
import { checkNotRounded } from "./rounding.ts";
import {
  checkUnchanged,
  decode,
  encode,
  InvalidValueError,
  outputOf,
  type StandardSchema,
  type Stored,
  type StoredJson,
  textOf,
  toStored,
  validateSafely,
  withDefaults,
} from "./schema.ts";
import { checkNotStripped } from "./stripped_fields.ts";
import { type OldVersions, withUnknownFields } from "./unknown_fields.ts";

/** Options of the writes of a collection that start from the stored value. */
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
export interface OldRecord extends OldVersions {
  readonly key: string;
  /** Empty if the stored bytes aren't UTF-8. */
  readonly text: string;
  /** Why a read fails. */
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
    const input = await change(null);
    const stored = await toStored({ key, value: input }, schema);
    if (schema !== undefined) {
      await checkNotStripped(key, { schema, input, output: stored.output });
    }
    return stored;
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
      const result = await schema["~standard"].validate(deepCopy(stored));
      const output = outputOf(key, result);
      accepted = { value: output };
      value = withDefaults(key, { stored: deepCopy(stored), output });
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
  return deepCopy(value);
}

/**
 * Computes what to store if `value` replaces a record.
 *
 * @throws {InvalidValueError} like `toStored`, and if a part of either value would be lost.
 * @internal
 */
export async function rewritten<Output>(
  old: OldRecord,
  { value, schema, dropUnknownFields }: Rewrite<Output> & { value: unknown },
): Promise<Stored<Output>> {
  const { key } = old;
  if (schema === undefined) {
    return { text: encode(key, value, old), output: value as Output };
  }
  const output = outputOf(key, await schema["~standard"].validate(value));
  const { value: merged, unknown } = dropUnknownFields
    ? { value: output, unknown: [] }
    : await withUnknownFields(old, { schema, input: value, output });
  const text = encode(key, merged, old);
  if (old.error !== null) checkNotRounded(old, { input: value, output });
  const stored = decode(key, text);
  const again = await validateSafely(deepCopy(stored), schema);
  checkUnchanged(key, { output: stored, again, unknown });
  await checkNotStripped(key, {
    schema,
    input: value,
    output,
    old,
    stored,
    dropUnknownFields,
  });
  return { text, output: stored as Output };
}
