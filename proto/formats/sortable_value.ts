/**
 * A value of a record or of a filter, in the form in which scans compare it. Values sort as in
 * an index (`index_value.ts`), but texts, dates and most numbers are compared without encoding
 * them, which would take most of the time of a scan.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { DkvError } from "../../base/errors.ts";
import { isDate } from "../../base/realms.ts";
import { encodeExtendedJson } from "./extended_json.ts";
import { encodeQueryValue } from "./index_entry.ts";
import { encodeValue, NULL } from "./index_value.ts";
import { isContainer, parseExactly } from "./json_text.ts";
import { type Decimal, decimalOf, unwrap } from "./json_wrappers.ts";

/**
 * The types of values, numbered in the order of an index. The number is the first byte of an
 * encoded value, minus the byte for null.
 */
export const NULL_TYPE = 0,
  BOOLEAN_TYPE = 1,
  NUMBER_TYPE = 2,
  TEXT_TYPE = 3,
  DATE_TYPE = 4;
/** An object that an index can't hold, or a number that is out of an index's range. */
export const OBJECT_TYPE = 8;

/** The code units that JavaScript's `<` may sort differently from an index, which sorts UTF-8. */
const SORTS_DIFFERENTLY = /[\ud800-\uffff]/;
/** A number keeps this many digits of a decimal, unless the decimal is extremely large or small. */
const KEPT = { digits: 15, exponent: 300 } as const;

/**
 * A date that the store has parsed before (`store/field_columns.ts`). In the fields of a record, it
 * may take the place of its _wrapper_, the object `{"$date": …}` (`json_wrappers.ts`).
 */
export class PickedDate {
  /** The Unix time. */
  ms: number;

  constructor(ms: number) {
    this.ms = ms;
  }
}

/** The Unix time for which a part of parsed JSON stands; NaN unless the part is a date. */
export function dateMsOf(json: unknown): number {
  if (!isContainer(json) || json.$date === undefined) return NaN;
  const date = unwrap(json);
  return isDate(date) ? date.getTime() : NaN;
}

/** A scan reuses one such object for each value, so that it allocates nothing for a record. */
export class SortableValue {
  /** The value as parsed JSON. */
  json: unknown = null;
  type: number = NULL_TYPE;
  /** Sorts like the value within its type. NaN if no number can, and `text` has the value. */
  number = NaN;
  /** A text itself, or else the value's encoding. */
  text = "";
  /** For a number that is stored as a finite decimal: its digits. */
  decimal: Decimal | undefined;
  /** True for an operand's text without `SORTS_DIFFERENTLY`. It is compared without encoding. */
  #isNarrow = false;

  /**
   * Reads an _operand_: a value in a filter's condition, given as a text in Extended JSON.
   *
   * @throws {DkvError} INDEX_INVALID, REQUEST_TOO_LARGE
   */
  static parse(text: string): SortableValue {
    const { length } = encodeQueryValue(text);
    const max = CLIENT_LIMITS.indexTupleBytesMax;
    if (length > max) {
      throw new DkvError(
        "REQUEST_TOO_LARGE",
        `A value of a filter takes ${length} bytes or more, at most ${max} (indexTupleBytesMax)`,
      );
    }
    const value = new SortableValue().read(parseExactly(text));
    value.#isNarrow = value.type === TEXT_TYPE &&
      !SORTS_DIFFERENTLY.test(value.text);
    return value;
  }

  /** Takes a part of parsed JSON other than an array. */
  read(json: unknown): this {
    this.json = json;
    if (typeof json === "string") {
      this.type = TEXT_TYPE;
      this.number = NaN;
      this.text = json;
    } else if (typeof json === "number" && Number.isFinite(json)) {
      this.type = NUMBER_TYPE;
      this.number = json;
    } else if (json === null || typeof json === "boolean") {
      this.type = json === null ? NULL_TYPE : BOOLEAN_TYPE;
      this.number = json ? 1 : 0;
    } else if (json instanceof PickedDate) {
      this.type = DATE_TYPE;
      this.number = json.ms;
    } else this.#readOther(json);
    return this;
  }

  /** The same for equal values, and different for all other values of the type. */
  get key(): number | string {
    return Number.isNaN(this.number) ? this.text : this.number;
  }

  /** The value as an index stores it. An object has no encoding. */
  get encoded(): string {
    const { type, number, text } = this;
    if (type === DATE_TYPE) return encodeValue({ $date: number })!;
    if (type !== TEXT_TYPE && Number.isNaN(number)) return text;
    return encodeValue(type === NUMBER_TYPE ? number : this.json)!;
  }

  /** The value as a read returns it, but with 0 for -0. */
  get value(): unknown {
    if (this.type === DATE_TYPE) return new Date(this.number);
    const value = unwrap(this.json) ?? this.json;
    return value === 0 ? 0 : value;
  }

  /** Below 0 if this value sorts before another of the same type; 0 if the two are equal. */
  compare(other: SortableValue): number {
    const difference = this.number - other.number;
    if (!Number.isNaN(difference)) return difference;
    const own = other.#isNarrow ? this.text : this.encoded;
    const theirs = other.#isNarrow ? other.text : other.encoded;
    return own < theirs ? -1 : own === theirs ? 0 : 1;
  }

  #readOther(json: unknown): void {
    this.type = OBJECT_TYPE;
    this.number = NaN;
    this.decimal = undefined;
    if (isContainer(json) && !mayBeWrapper(json)) return;
    this.number = dateMsOf(json);
    if (!Number.isNaN(this.number)) {
      this.type = DATE_TYPE;
      return;
    }
    // Encoding comes first, because it refuses numbers that take long to read.
    const encoded = encodeValue(json);
    if (encoded === null) return;
    this.type = encoded.charCodeAt(0) - NULL.charCodeAt(0);
    this.text = encoded;
    if (this.type === NUMBER_TYPE) this.#readNumber(json);
  }

  /** A bigint or a decimal gets a `number` if that number has the same shortest digits. */
  #readNumber(json: unknown): void {
    const decimal = decimalOf(json);
    if (typeof decimal === "number") return;
    this.decimal = decimal;
    const number = Number(
      decimal
        ? (json as { $numberDecimal: string }).$numberDecimal
        : unwrap(json) ?? json,
    );
    const isShort = decimal
      ? decimal.digits.length <= KEPT.digits &&
        Math.abs(decimal.exponent) <= KEPT.exponent
      : Number.isSafeInteger(number);
    if (isShort || encodeValue(number) === this.text) this.number = number;
  }
}

/**
 * Chooses between two equal values as reads return them, such as `5` and `5n`. Otherwise, the order
 * of the records would decide which of them names a group, or is the minimum.
 */
export function preferredOf(first: unknown, other: unknown): unknown {
  if (first === other || typeof first === "number") return first;
  if (typeof other === "number") return other;
  return encodeExtendedJson(first) <= encodeExtendedJson(other) ? first : other;
}

/** The names of all fields of a wrapper begin with a dollar sign. */
function mayBeWrapper(object: object): boolean {
  for (const name in object) return name[0] === "$";
  return false;
}
