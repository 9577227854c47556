/**
 * The sum, mean, minimum and maximum of one field in one group of records, as in SQL's `GROUP BY`
 * (`group_totals.ts`). None of them depends on the order of the records, or on how these are
 * divided among the calls of a scan and the shards.
 *
 * Besides plain numbers, a field may have dates, bigints and decimals. JSON holds these in
 * _wrappers_, such as `{"$numberDecimal":"19.90"}` (`json_wrappers.ts`).
 *
 * @module
 */

import { ExactSum, placesOf } from "./exact_sum.ts";
import { encodeExtendedJson } from "./extended_json.ts";
import { parseExactly } from "./json_text.ts";
import type { JsonDecimal } from "./json_wrappers.ts";
import { DATE_TYPE, preferredOf, SortableValue } from "./sortable_value.ts";

/** The message `FieldTotal` of `proto/kvstore.proto`, as the store and the client have it. */
export interface FieldTotalMessage {
  /** The exact sum is `integerSum` plus `otherSum`. */
  readonly integerSum: string;
  /** Set if any number is a decimal, or isn't an integer. */
  readonly otherSum?: string | undefined;
  readonly min?: string | undefined;
  readonly max?: string | undefined;
  readonly hasBigint: boolean;
  readonly decimalPlaces?: number | undefined;
  readonly numbers?: number | undefined;
}

/** A compact number has at most this many digits on each side of its point. */
const COMPACT_DIGITS = 40;
/** The sizes between which a number with 17 digits is compact. */
const COMPACT_SIZE = { min: 1e-23, limit: 1e40 } as const;

/**
 * False for a number that would make a sum long. A node leaves these to the client, because the
 * exact sum of 1e9000 and 1e-9000 takes long to compute, and 10,000 such sums fit no response.
 */
export function isCompact({ json, number, decimal }: SortableValue): boolean {
  if (typeof json === "object" && decimal !== undefined) {
    return decimal.exponent < COMPACT_DIGITS &&
      placesOf(decimal) <= COMPACT_DIGITS;
  }
  const size = Math.abs(number);
  if (!Number.isNaN(size)) {
    return size === 0 ||
      (size >= COMPACT_SIZE.min && size < COMPACT_SIZE.limit);
  }
  // What remains are the bigints that no number can hold, NaN and the infinities.
  const text = isWrapper(json) ? Object.values(json)[0] : json;
  return String(text).length <= COMPACT_DIGITS;
}

function isWrapper(json: unknown): json is object {
  return typeof json === "object";
}

/** A minimum or a maximum: a value to compare with, and that value as a read returns it. */
interface Extreme {
  readonly sortable: SortableValue;
  value: unknown;
}

export class FieldTotal {
  #hasDates = false;
  readonly #sum = new ExactSum();
  /** How many numbers the sum has. */
  #numbers = 0;
  #hasFraction = false;
  #hasBigint = false;
  /** The most places that a decimal has after its point; -1 without any decimal. */
  #decimalPlaces = -1;
  /** The extremes of the dates and of the plain numbers, which need no objects. */
  #low = Infinity;
  #high = -Infinity;
  /** The extremes of all other values. */
  #min: Extreme | undefined;
  #max: Extreme | undefined;

  /** Adds a number or a date. One total must not get both. */
  add(value: SortableValue): void {
    const { number } = value;
    if (value.type === DATE_TYPE) this.#hasDates = true;
    else {
      this.#numbers++;
      if (typeof value.json !== "number") return this.#addWrapped(value);
      this.#hasFraction ||= !Number.isInteger(number);
      this.#sum.add(number);
    }
    if (number < this.#low) this.#low = number;
    if (number > this.#high) this.#high = number;
  }

  /** Adds the total of other records, such as the records of another call or shard. */
  join(message: FieldTotalMessage): void {
    const { integerSum, otherSum, min, max, decimalPlaces = -1 } = message;
    this.#numbers += message.numbers ?? NaN;
    this.#hasBigint ||= message.hasBigint;
    this.#hasFraction ||= otherSum !== undefined;
    this.#decimalPlaces = Math.max(this.#decimalPlaces, decimalPlaces);
    this.#sum.addText(integerSum);
    if (otherSum !== undefined) this.#sum.addText(otherSum);
    for (const text of [min, max]) {
      if (text === undefined) continue;
      const value = new SortableValue().read(parseExactly(text));
      if (value.type === DATE_TYPE) this.add(value);
      else this.#widen(value);
    }
  }

  toMessage(): FieldTotalMessage {
    const [min, max] = this.#extremes().map((value) =>
      value === null ? undefined : encodeExtendedJson(value)
    );
    const sum = this.#sum.toText(), places = this.#decimalPlaces;
    return {
      integerSum: this.#hasFraction ? "0" : sum,
      otherSum: this.#hasFraction ? sum : undefined,
      min,
      max,
      hasBigint: this.#hasBigint,
      decimalPlaces: places < 0 ? undefined : places,
      numbers: this.#numbers,
    };
  }

  /**
   * With a decimal, the sum is a decimal. With a fraction, it is rounded to a number. Otherwise, it
   * is a bigint if one value is. `isExact` is false for a sum of integers that no number holds.
   */
  result(): {
    sum: number | bigint | JsonDecimal;
    min: unknown;
    max: unknown;
    isExact: boolean;
  } {
    const [min, max] = this.#extremes(), places = this.#decimalPlaces;
    const text = this.#sum.toText(Math.max(0, places));
    if (places >= 0) {
      return { sum: { $numberDecimal: text }, min, max, isExact: true };
    }
    if (this.#hasBigint && !this.#hasFraction) {
      const [low, high] = [min, max].map((value) => BigInt(value as number));
      return { sum: BigInt(text), min: low, max: high, isExact: true };
    }
    const sum = Number(text);
    const isExact = this.#hasFraction || Number.isSafeInteger(sum);
    return { sum, min, max, isExact };
  }

  /** The number that is nearest to the mean of the numbers; null if there are none. */
  mean(): number | null {
    return this.#numbers === 0 ? null : this.#sum.dividedBy(this.#numbers);
  }

  /** Adds a bigint, a decimal, or a number in a wrapper. */
  #addWrapped(sortable: SortableValue): void {
    const { value, number, decimal } = sortable;
    this.#widen(sortable);
    if (typeof value === "bigint") this.#hasBigint = true;
    else this.#hasFraction ||= !Number.isInteger(value);
    const text = isWrapper(value)
      ? (value as JsonDecimal).$numberDecimal
      : undefined;
    if (text !== undefined) {
      const places = decimal ? placesOf(decimal) : 0;
      this.#decimalPlaces = Math.max(this.#decimalPlaces, places, 0);
    }
    // `number` is NaN if no number can represent the value, as for a bigint with many digits.
    if (Number.isNaN(number)) this.#sum.addText(text ?? String(value));
    else this.#sum.add(number);
  }

  /**
   * Makes a value the minimum or the maximum, if it is beyond them. As in an index, NaN is lower
   * than all other numbers.
   */
  #widen(value: SortableValue): void {
    this.#min = extremeOf(this.#min, { value, side: -1 });
    this.#max = extremeOf(this.#max, { value, side: 1 });
  }

  #extremes(): unknown[] {
    const plain = this.#low > this.#high ? [] : [this.#low, this.#high];
    if (this.#hasDates) return plain.map((ms) => new Date(ms));
    for (const number of plain) this.#widen(new SortableValue().read(number));
    return [this.#min?.value ?? null, this.#max?.value ?? null];
  }
}

/** The lower of two values if `side` is -1, and the higher if it is 1. */
function extremeOf(
  old: Extreme | undefined,
  { value, side }: { value: SortableValue; side: number },
): Extreme {
  const distance = old === undefined ? 1 : side * value.compare(old.sortable);
  if (distance > 0) {
    return {
      sortable: new SortableValue().read(value.json),
      value: value.value,
    };
  }
  // Between equal values, such as `5` and `5n`, the order of the records must not decide.
  if (distance === 0) old!.value = preferredOf(old!.value, value.value);
  return old!;
}
