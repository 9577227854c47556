/**
 * Turns a value into Extended JSON and back, with the version of a record (`upgrades.ts`). No
 * schema runs here.
 *
 * @module
 */

import {
  decodeExtendedJson,
  encodeExtendedJson,
  UnencodableError,
} from "../../proto/formats/extended_json.ts";
import { jsonTextOf } from "../../proto/formats/json_text.ts";
import { editJson } from "./edit.ts";
import { InvalidValueError, type ValuePlace } from "./invalid_value.ts";
import { upgraded, withVersion } from "./upgrades.ts";
import type { ValueFormat } from "./schema.ts";

/**
 * The text of a stored value.
 *
 * @throws {InvalidValueError} if the value isn't UTF-8. A lenient decoder would replace the invalid
 *   bytes, and the next update would store the replacements.
 * @internal
 */
export function textOf(place: ValuePlace, value: Uint8Array): string {
  try {
    return jsonTextOf(value);
  } catch (cause) {
    const issues = [{ message: "it isn't UTF-8" }];
    throw new InvalidValueError(place, {
      problem: "can't be read",
      issues,
      cause,
    });
  }
}

/** @throws {InvalidValueError} if the text isn't JSON. @internal */
export function decode(place: ValuePlace, text: string): unknown {
  try {
    return decodeExtendedJson(text);
  } catch (cause) {
    // The parser's message stays in `cause`: it quotes the text, which may be a secret.
    const issues = [{ message: "it isn't JSON" }];
    throw new InvalidValueError(place, {
      problem: "can't be read",
      issues,
      cause,
    });
  }
}

/**
 * Decodes a value, and gives a record its current form.
 *
 * @throws {InvalidValueError} if the text isn't JSON, or if the record can't be upgraded.
 * @internal
 */
export function decodeCurrent(
  text: string,
  { place, format: { upgrades } }: {
    place: ValuePlace;
    format: ValueFormat<unknown>;
  },
): unknown {
  const stored = decode(place, text);
  return upgrades ? upgraded(stored, { place, upgrades }) : stored;
}

/**
 * The JSON of a value, with the version of a record. If the value replaces `old`, its unchanged
 * parts keep their text. `old.json` is the decoded `old.text`.
 *
 * @throws {InvalidValueError} if the value wouldn't come back equal.
 * @internal
 */
export function encode(
  value: unknown,
  { place, format: { upgrades }, old }: {
    place: ValuePlace;
    format: ValueFormat<unknown>;
    old?: { readonly text: string; readonly json: unknown };
  },
): string {
  const next = upgrades ? withVersion(value, { place, upgrades }) : value;
  try {
    if (old === undefined) return encodeExtendedJson(next);
    return editJson(old.text, { old: old.json, next });
  } catch (error) {
    if (!(error instanceof UnencodableError)) throw error;
    const message = `${error.message} wouldn't come back equal`;
    throw new InvalidValueError(place, {
      problem: "can't be stored",
      issues: [{ message, path: error.path }],
      advice:
        "use only plain objects, arrays, text, numbers, booleans, null, dates, bigints and Uint8Arrays",
    });
  }
}
