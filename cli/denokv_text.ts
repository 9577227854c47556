/**
 * Shows keys and values of Deno KV databases as text, as a Deno program would write them:
 *
 *     denokv/default/["users", 1]    { name: "Ann" }
 *
 * dkv can serve programs that use Deno KV, and stores their keys and values in Deno's binary
 * formats. Commands such as `dkv list` would otherwise print escaped bytes for them.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { deserialize } from "node:v8";
import { decodeKey, keyText } from "../proto/formats/denokv_key.ts";
import { parseEntryKey } from "../proto/formats/denokv_keys.ts";
import {
  decodeStoredValue,
  type DenoKvValue,
  toDenoKvNumber,
} from "../proto/formats/denokv_value.ts";
import { escaped, printable } from "../base/encoding/text.ts";

/** Levels of nested objects to show; deeper ones are abbreviated. */
const INSPECT_DEPTH = 8;

/**
 * Formats a Deno KV entry, with the value on one line. Null if the key doesn't belong to a Deno KV
 * database.
 */
export function denoKvText(
  key: Uint8Array,
  value: Uint8Array,
): { key: string; value: string } | null {
  const entry = parseEntryKey(Buffer.from(key).toString("latin1"));
  if (entry === null) return null;
  const parts = decodeKey(Buffer.from(entry.key, "latin1"));
  if (parts === null || parts.length === 0) return null;
  return {
    key: `denokv/${entry.database}/${keyText(parts)}`,
    value: valueText(decodeStoredValue(value)),
  };
}

/** A key as a terminal shows it. */
export function shownKey(key: Uint8Array): string {
  return denoKvText(key, new Uint8Array(0))?.key ?? printable(key);
}

function valueText(stored: DenoKvValue): string {
  const { encoding, data } = stored;
  if (encoding === "bytes") return inspect(Uint8Array.from(data));
  if (encoding === "u64") return `KvU64 ${toDenoKvNumber(stored)?.value}n`;
  return v8Text(data);
}

/** Formats a value in V8's format on one line. */
export function v8Text(data: Uint8Array): string {
  try {
    return inspect(deserialize(Buffer.from(data)));
  } catch {
    // The value was written by a newer V8, or not by V8 at all, so show its bytes.
    return printable(data);
  }
}

/**
 * Formats a value on one line. It also escapes control characters, which `Deno.inspect` leaves in
 * the messages of `Error` objects.
 */
function inspect(value: unknown): string {
  const text = Deno.inspect(value, {
    depth: INSPECT_DEPTH,
    compact: true,
    breakLength: Infinity,
  });
  return escaped(text);
}
