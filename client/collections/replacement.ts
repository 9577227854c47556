/**
 * Refuses a put that saves a record which the program has read, and that would remove the record's
 * TTL or unknown fields without saying so. A read shows neither, so reading and saving a login with
 * a TTL would make the login permanent, and would erase the fields of a newer release.
 *
 * Keeping them instead would be a guess: a seat that is paid must stop expiring, and a name that
 * goes to a new owner must not inherit a field.
 *
 * @module
 */

import { isPromise } from "../../base/realms.ts";
import type { Path } from "../../proto/formats/extended_json.ts";
import type { PutOptions } from "../operations/options.ts";
import type { Content } from "../transactions/shown_entries.ts";
import { InvalidValueError } from "./invalid_value.ts";
import type { RewriteOptions } from "./rewrite.ts";
import type { StoredJson, ValueFormat } from "./schema.ts";
import { parseJson } from "./schema_reads.ts";
import { andThen } from "./standard_schema.ts";
import { removedFields } from "./unknown_fields.ts";

/** A put, without its value. @internal */
export interface Replacement {
  readonly key: string;
  readonly format: ValueFormat<unknown>;
  readonly options: PutOptions & RewriteOptions;
}

/** True if {@linkcode checkReplacement} accepts the put over any record. @internal */
export function isAlwaysAllowed(put: Replacement): boolean {
  return namesExpiry(put) && mayDropFields(put);
}

/**
 * Checks a put over the record `old`, which is null if there is none. Returns a promise only if the
 * schema does.
 *
 * @throws {InvalidValueError}
 * @internal
 */
export function checkReplacement(
  old: Content | null,
  put: Replacement,
): void | Promise<void> {
  if (old === null) return;
  const { key, format } = put, place = { key, prefix: format.prefix };
  if (old.expires && !namesExpiry(put)) {
    throw new InvalidValueError(place, {
      problem: "would lose its TTL or lease",
      issues: [{ message: "the put has none of ttlMs, lease and keepTtl" }],
      advice:
        "change the record with update, or pass keepTtl: true; keepTtl: false stores the record forever",
    });
  }
  // `fitsSchema` is the schema with which an earlier read has found no unknown field.
  if (mayDropFields(put) || old.fitsSchema === format.schema) return;
  const found = findUnknownField({ key, value: old.value }, format);
  return andThen(found, (path) => {
    if (path === undefined) return;
    throw new InvalidValueError(place, {
      problem: "would lose a field",
      issues: [{ message: "the schema doesn't know this stored field", path }],
      advice:
        "change the record with update, which keeps such fields; dropUnknownFields: true erases them",
    });
  });
}

function namesExpiry({ options }: Replacement): boolean {
  return (options.ttlMs ?? options.lease ?? options.keepTtl) !== undefined;
}

/** Without a schema, no field is unknown. */
function mayDropFields({ options, format }: Replacement): boolean {
  return options.dropUnknownFields === true || format.schema === undefined;
}

/** Finds nothing in a record that can't be read, so that a put can repair such a record. */
function findUnknownField(
  stored: StoredJson,
  format: ValueFormat<unknown>,
): Path | undefined | Promise<Path | undefined> {
  /** The schema's output with the unknown fields, which `parseJson` reports to `noteRead`. */
  let whole: unknown;
  const find = (output: unknown) => removedFields(whole, output)[0];
  try {
    const output = parseJson(stored, {
      ...format,
      noteRead: (_, read) => whole = read.whole,
    });
    return isPromise(output)
      ? output.then(find, () => undefined)
      : find(output);
  } catch {
    return undefined;
  }
}
