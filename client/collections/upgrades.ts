/**
 * The version of a record: how many of its collection's upgrades the record has had. A write stores
 * the version in the field `$v`, which programs don't see. A record without `$v` has version 0.
 *
 * ```text
 *   stored                  upgrades: []      upgrades: [toCents]
 *   {"price":2}             { price: 2 }      { price: 200 }
 *   {"price":200,"$v":1}    VALUE_INVALID     { price: 200 }
 * ```
 *
 * @see docs/decisions.md#a-record-carries-its-version
 * @module
 */

import { attemptText } from "../../base/errors.ts";
import { isPromise } from "../../base/realms.ts";
import {
  decodeExtendedJson,
  encodeExtendedJson,
  isPlainObject,
} from "../../proto/formats/extended_json.ts";
import { checkArgument } from "../calls/arguments.ts";
import {
  copyRecordValue,
  differences,
  fieldOf,
  partAt,
  typeOf,
} from "./difference.ts";
import { InvalidValueError, type ValuePlace } from "./invalid_value.ts";

/**
 * Converts a record to its next version. It must be pure and synchronous, and return a plain
 * object. It must copy the fields that it doesn't change, as in `({ euros, ...old }) => ({ ...old,
 * cents: 100 * euros })`, or the record is invalid. To check that, a read runs an upgrade that has
 * removed a field once more, with a further field.
 *
 * An upgrade receives the stored record, or the result of the previous upgrade. The schema adds its
 * defaults only afterwards. The parameter may have the type of any object.
 */
export type RecordUpgrade = { upgrade(old: object): object }["upgrade"];

/** The name and the value of a field that no upgrade knows. */
const PROBE = "dkvProbe";

/** The error for a record that a newer release has written. @internal */
export class NewerRecordError extends InvalidValueError {}

/**
 * Checks the option `upgrades` of a collection, and returns a copy.
 *
 * @throws {TypeError}
 * @internal
 */
export function upgradesOf(
  upgrades: readonly RecordUpgrade[] = [],
): RecordUpgrade[] {
  return Array.from(upgrades, (value, at) => {
    checkArgument(`upgrades[${at}]`, { kind: "callback", value });
    return value;
  });
}

/**
 * The current form of a stored record, without its version. An upgrade may change `stored`.
 *
 * @throws {InvalidValueError} if the record has an unknown version, or if an upgrade fails.
 * @internal
 */
export function upgraded(
  stored: unknown,
  { place, upgrades }: {
    place: ValuePlace;
    upgrades: readonly RecordUpgrade[];
  },
): unknown {
  if (upgrades.length === 0 && !hasVersion(stored)) return stored;
  const { $v: version = 0, ...fields } = asObject(stored, place);
  checkVersion(version, { place, known: upgrades.length });
  let record: object = fields;
  for (let at = version; at < upgrades.length; at++) {
    try {
      record = resultOf(upgrades[at]!, record);
    } catch (cause) {
      throw new InvalidValueError(place, {
        problem: "can't be upgraded",
        issues: [{ message: `upgrades[${at}] fails: ${attemptText(cause)}` }],
        advice:
          "correct the upgrade and call migrate(), or replace the record with put",
        cause,
      });
    }
  }
  return record;
}

/**
 * What to store for a record in the current form.
 *
 * @throws {InvalidValueError} if the record has a field `$v`, or no place for that field.
 * @internal
 */
export function withVersion(
  record: unknown,
  { place, upgrades }: {
    place: ValuePlace;
    upgrades: readonly RecordUpgrade[];
  },
): unknown {
  checkNoVersion(record, place);
  if (upgrades.length === 0) return record;
  return { ...asObject(record, place), $v: upgrades.length };
}

/** @throws {InvalidValueError} if a program's record has the field `$v`. @internal */
export function checkNoVersion(record: unknown, place: ValuePlace): void {
  if (fieldOf(record, "$v") === undefined) return;
  throw new InvalidValueError(place, {
    problem: "can't be stored",
    issues: [{
      message: "the field is reserved for the version",
      path: ["$v"],
    }],
    advice:
      "give the field another name; to restore stored JSON with its version, use the collection's raw.put",
  });
}

function hasVersion(value: unknown): boolean {
  return isPlainObject(value) && value["$v"] !== undefined;
}

function asObject(value: unknown, place: ValuePlace): Record<string, unknown> {
  if (isPlainObject(value)) return value;
  throw new InvalidValueError(place, {
    problem: "can't have a version",
    issues: [{ message: `its type is ${typeOf(value)}` }],
    advice: "store only plain objects in a collection with upgrades",
  });
}

function checkVersion(
  version: unknown,
  { place, known }: { place: ValuePlace; known: number },
): asserts version is number {
  const path = ["$v"];
  if (!Number.isSafeInteger(version) || Number(version) < 0) {
    throw new InvalidValueError(place, {
      problem: "can't be read",
      issues: [{ message: "a version is a whole number from 0 on", path }],
    });
  }
  if (Number(version) <= known) return;
  const message =
    `the record has version ${version}, and this collection knows versions up to ${known}`;
  throw new NewerRecordError(place, {
    problem: "is from a newer release",
    issues: [{ message, path }],
    advice: "declare all upgrades of the newest release",
  });
}

/**
 * Runs an upgrade. The result passes through JSON, so that the next upgrade, or the program, gets
 * the same value whether or not a migration has stored that result in between.
 */
function resultOf(upgrade: RecordUpgrade, old: object): object {
  // An upgrade may change its argument in place.
  const record = upgrade(copyRecordValue(old) as object);
  // The error below reports the mistake. An unhandled rejection would end the program.
  if (isPromise(record)) record.catch(() => {});
  if (!isPlainObject(record)) {
    throw new TypeError(`it must return a plain object, not ${typeOf(record)}`);
  }
  if (hasVersion(record)) throw new TypeError("it must not set $v");
  const lost = Object.keys(old).filter((name) => !Object.hasOwn(record, name));
  if (lost.length > 0 && !copiesOtherFields(upgrade, { old, record })) {
    throw new TypeError(
      `it leaves out ${
        lost.join(", ")
      }, and doesn't copy the record: add \`...old\` to its result`,
    );
  }
  return decodeExtendedJson(encodeExtendedJson(record)) as object;
}

/**
 * Whether an upgrade, which has made `record` of `old`, passes on a field that it can't know. That
 * tells `({ euros, ...old })`, which removes a field on purpose, from an upgrade that forgets all
 * fields but its own. The answer isn't remembered, because an upgrade may copy only some records.
 */
function copiesOtherFields(
  upgrade: RecordUpgrade,
  { old, record }: { old: object; record: object },
): boolean {
  let probed: object;
  try {
    probed = upgrade({ ...old, [PROBE]: PROBE });
  } catch {
    return true; // An upgrade that refuses a further field can't lose such a field.
  }
  // The upgrade may also rename the field, or move it into an object or an array.
  return fieldOf(probed, PROBE) !== undefined ||
    differences(record, probed).some(({ kind, path }) =>
      kind === "added" || Array.isArray(partAt(probed, path))
    );
}
