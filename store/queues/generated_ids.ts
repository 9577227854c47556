/**
 * Formats the id of a message whose sender has chosen none: a time, followed by the message's
 * number, both in base 36.
 *
 * Consecutive ids usually differ only in their last digit, so only that digit is written anew.
 * Formatting and joining the whole id for each message took 3% of a busy follower's time.
 *
 * @module
 */

import { fromLatin1, toLatin1 } from "../../base/encoding/latin1.ts";

const DIGITS = "0123456789abcdefghijklmnopqrstuvwxyz";
const RADIX = DIGITS.length;
/** The least width of the number in an id, so that ids sort like their numbers. */
const NUMBER_DIGITS = 8;

export class GeneratedIds {
  /** The time of the previous id, its number without the last digit, and its bytes. */
  #timeMs = -1;
  #leadingDigits = -1;
  #bytes: Uint8Array = new Uint8Array();

  of(timeMs: number, number: number): string {
    const leadingDigits = Math.floor(number / RADIX);
    if (timeMs !== this.#timeMs || leadingDigits !== this.#leadingDigits) {
      const padded = number.toString(RADIX).padStart(NUMBER_DIGITS, "0");
      this.#bytes = fromLatin1(timeMs.toString(RADIX) + padded);
      this.#timeMs = timeMs;
      this.#leadingDigits = leadingDigits;
    }
    this.#bytes[this.#bytes.length - 1] = DIGITS.charCodeAt(number % RADIX);
    return toLatin1(this.#bytes);
  }
}
