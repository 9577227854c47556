/**
 * Parses a key of Deno KV as the command line and the console show it:
 * `denokv/default/["users", 1]`.
 *
 * @module
 */

import { encodeKey, type KeyPart } from "./denokv_key.ts";
import { entryKey } from "./denokv_keys.ts";

/** The parts of a key as `keyText` formats them, each followed by a comma or the end. */
const PART_REGEXP =
  /\s*(?:Uint8Array \[([\d, ]*)\]|("(?:[^"\\]|\\.)*")|(-?\d+)n|(true|false)|(-?[\w.+-]+))\s*(,|$)/y;

/** The key in the store; null if the text isn't such a key. */
export function parseDenoKvText(text: string): Uint8Array | null {
  const [, database, list] = text.match(/^denokv\/([^/]+)\/\[(.+)\]$/s) ?? [];
  if (database === undefined || list === undefined) return null;
  const bytes = [...new TextEncoder().encode(entryKey(database, ""))];
  PART_REGEXP.lastIndex = 0;
  while (PART_REGEXP.lastIndex < list.length) {
    const part = parsePart(PART_REGEXP.exec(list));
    if (part === null) return null;
    bytes.push(...encodeKey([part]));
  }
  return Uint8Array.from(bytes);
}

function parsePart(match: RegExpExecArray | null): KeyPart | null {
  const [, bytes, text, bigint, boolean, number] = match ?? [];
  if (bytes !== undefined) {
    const numbers = Array.from(bytes.match(/\d+/g) ?? [], Number);
    // A larger number would wrap around, and name another key.
    return numbers.every((byte) => byte < 256)
      ? Uint8Array.from(numbers)
      : null;
  }
  if (text !== undefined) return parseString(text);
  if (bigint !== undefined) return BigInt(bigint);
  if (boolean !== undefined) return boolean === "true";
  const isNumber = number === "NaN" || !Number.isNaN(Number(number));
  return isNumber ? Number(number) : null;
}

function parseString(text: string): string | null {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}
