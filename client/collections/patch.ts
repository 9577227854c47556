/**
 * A patch is an update whose function copies the record, and replaces some top-level fields.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { isPlainObject } from "../../proto/formats/extended_json.ts";
import { typeOf } from "./difference.ts";
import {
  InvalidValueError,
  quotedKey,
  type ValuePlace,
} from "./invalid_value.ts";
import { snapshotOf } from "./snapshot.ts";

/** Some top-level fields of a record, with their new values. `undefined` removes a field. */
export type Patch<Input> = {
  readonly [Name in keyof Input]?: Input[Name] | undefined;
};

/**
 * Returns the function of the update. It takes the fields at once, because the program may reuse
 * its object while the update reads the record.
 *
 * @throws {TypeError} unless `fields` is a plain object.
 * @internal
 */
export function patching<Input>(
  place: ValuePlace,
  fields: Patch<Input>,
): (old: unknown) => Input {
  if (!isPlainObject(fields)) {
    throw new TypeError(
      `patch takes a plain object of fields, such as { status: "paid" }, not ${
        typeOf(fields)
      }. To compute the new value from the old one, use update`,
    );
  }
  const own = snapshotOf(fields).value as object;
  return (old) => {
    if (isPlainObject(old)) return { ...old, ...own } as Input;
    if (old === null) {
      throw new DkvError(
        "KEY_NOT_FOUND",
        `The record ${
          quotedKey(place)
        } doesn't exist, so it can't be patched. Create it with put, or use update, whose function gets null`,
      );
    }
    throw new InvalidValueError(place, {
      problem: "has no fields to patch",
      issues: [{ message: `its type is ${typeOf(old)}` }],
      advice: "change the value with update",
    });
  };
}
