/**
 * Converts bytes to base64 and back. The oldest supported browsers have no built-in method for it.
 *
 * @module
 */

import { fromLatin1, toLatin1 } from "./latin1.ts";

/** Standard base64, with padding. */
export function toBase64(bytes: Uint8Array): string {
  return btoa(toLatin1(bytes));
}

/** Base64 with the alphabet for URLs. It has padding only with `isPadded`. */
export function toBase64Url(
  bytes: Uint8Array,
  { isPadded = false } = {},
): string {
  const text = toBase64(bytes).replaceAll("+", "-").replaceAll("/", "_");
  return isPadded ? text : text.replaceAll("=", "");
}

/** Reverses {@linkcode toBase64Url} without padding. Returns null for any other text. */
export function fromBase64Url(text: string): Uint8Array | null {
  if (!/^[\w-]*$/.test(text) || text.length % 4 === 1) return null;
  const bytes = fromLatin1(
    atob(text.replaceAll("-", "+").replaceAll("_", "/")),
  );
  return toBase64Url(bytes) === text ? bytes : null;
}
