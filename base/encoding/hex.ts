/**
 * Converts bytes to hex and back. The oldest supported browsers have no built-in method for it.
 *
 * @module
 */

/** Two lowercase digits for each byte. */
export function toHex(bytes: Uint8Array): string {
  let hex = "";
  for (const byte of bytes) hex += byte.toString(16).padStart(2, "0");
  return hex;
}

/** Reverses {@linkcode toHex}. The caller checks that the text has only pairs of digits. */
export function fromHex(hex: string): Uint8Array {
  return Uint8Array.from(hex.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}
