/**
 * Counters as they are stored: signed 64-bit integers as decimal text in canonical form, such as
 * `-42`. The store does the arithmetic on them, and a client's transaction predicts its results.
 *
 * @module
 */

/** The length of the lowest number as text. */
const DECIMAL_BYTES_MAX = 20;
const DECIMAL_REGEXP = /^(0|-?[1-9][0-9]*)$/;

/** True if a counter can hold the number. */
export function isInt64(number: bigint): boolean {
  return BigInt.asIntN(64, number) === number;
}

/** The number in the value of a counter; null for any other value. */
export function decodeDecimal(bytes: Uint8Array): bigint | null {
  if (bytes.length > DECIMAL_BYTES_MAX) return null;
  const text = String.fromCharCode(...bytes);
  if (!DECIMAL_REGEXP.test(text)) return null;
  const number = BigInt(text);
  return isInt64(number) ? number : null;
}
