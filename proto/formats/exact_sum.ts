/**
 * Adds numbers without rounding, so that a scan's sum (`field_total.ts`) doesn't depend on the
 * order of the records. A number counts as its shortest decimal digits, which are the digits that
 * JSON has: 0.1 and 0.2 add up to 0.3.
 *
 * @module
 */

import { type Decimal, decimalOf } from "./json_wrappers.ts";

/** Fractions with up to this many places are added as integers, which is much faster. */
const SHORT_PLACES = 6, SHORT_SCALE = 1e6;
/**
 * Two decimals with up to 15 digits never round to the same double. So below this limit, millionths
 * that convert back to a number are exactly the digits of that number.
 */
const SHORT_DIGITS_LIMIT = 1e15;
/** A quotient gets this many further places, which is far more than a number can show. */
const QUOTIENT_PLACES = 60;

/** The sum is `#whole`, plus `#short` millionths, plus `#digits` divided by 10 to the `#places`. */
export class ExactSum {
  #whole = 0;
  #short = 0;
  #digits = 0n;
  #places = 0;
  /** The sum of the infinities and NaNs; 0 if there are none. */
  #special = 0;

  add(number: number): void {
    if (Number.isSafeInteger(number)) {
      if (!Number.isSafeInteger(this.#whole + number)) this.#carry();
      this.#whole += number;
      return;
    }
    const short = Math.round(number * SHORT_SCALE);
    const isShort = Math.abs(short) < SHORT_DIGITS_LIMIT &&
      short / SHORT_SCALE === number;
    if (!isShort) return this.addText(String(number));
    if (!Number.isSafeInteger(this.#short + short)) this.#carry();
    this.#short += short;
  }

  /** Adds a number such as `-12.5`, `1e+21` or `NaN`. */
  addText(text: string): void {
    const decimal = decimalOf({ $numberDecimal: text }) ?? NaN;
    if (typeof decimal === "number") this.#special += decimal;
    else if (decimal.digits !== "") {
      const digits = BigInt(decimal.digits);
      this.#addDigits(decimal.isNegative ? -digits : digits, placesOf(decimal));
    }
  }

  /** The sum without an exponent, with as few digits after the point as `placesMin` allows. */
  toText(placesMin = 0): string {
    if (this.#special !== 0) return String(this.#special);
    this.#carry();
    const isNegative = this.#digits < 0n;
    const digits = String(isNegative ? -this.#digits : this.#digits)
      .padStart(this.#places + 1, "0");
    const point = digits.length - this.#places;
    let end = digits.length;
    while (end > point && digits[end - 1] === "0") end--;
    const fraction = digits.slice(point, end).padEnd(placesMin, "0");
    const whole = (isNegative ? "-" : "") + digits.slice(0, point);
    return fraction === "" ? whole : `${whole}.${fraction}`;
  }

  /** The number that is nearest to the sum divided by a positive integer. */
  dividedBy(count: number): number {
    if (this.#special !== 0) return this.#special;
    this.#carry();
    const digits = this.#digits * 10n ** BigInt(QUOTIENT_PLACES) /
      BigInt(count);
    return Number(`${digits}e-${this.#places + QUOTIENT_PLACES}`);
  }

  /** Moves `#whole` and `#short` into the bigint `#digits`. */
  #carry(): void {
    if (this.#whole !== 0) this.#addDigits(BigInt(this.#whole), 0);
    if (this.#short !== 0) this.#addDigits(BigInt(this.#short), SHORT_PLACES);
    this.#whole = this.#short = 0;
  }

  #addDigits(digits: bigint, places: number): void {
    if (places > this.#places) {
      this.#digits *= 10n ** BigInt(places - this.#places);
      this.#places = places;
    }
    this.#digits += digits * 10n ** BigInt(this.#places - places);
  }
}

/** How many digits a decimal has after its point; negative for a decimal such as 1e3. */
export function placesOf({ digits, exponent }: Decimal): number {
  return digits.length - 1 - exponent;
}
