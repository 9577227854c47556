/**
 * The folders in which people browse keys. A folder is a prefix that ends in `/` or `:`, or with a
 * part of a Deno KV key. This module also runs in the console.
 *
 * @module
 */

import { decodeKey, encodeKey, type KeyPart } from "./denokv_key.ts";
import { fromLatin1, type Key, prefixEnd } from "../../base/encoding/latin1.ts";
import { entryPrefixLength, parseEntryKey } from "./denokv_keys.ts";

/**
 * Longer keys aren't decoded as keys of Deno KV, because that would take too long. It is twice the
 * size that Deno KV allows.
 */
const DECODED_BYTES_MAX = 4096;

/**
 * Decodes the parts of a Deno KV key that begin at byte offset `start` of the store's key; by
 * default all parts. Returns an empty array for any other key.
 */
export function denoKvParts(key: Key, start = 0): KeyPart[] {
  const entry = parseEntryKey(key);
  if (entry === null || key.length > DECODED_BYTES_MAX) return [];
  const rest = key.slice(Math.max(start, entryPrefixLength(entry.database)));
  return decodeKey(fromLatin1(rest)) ?? [];
}

/**
 * Returns the range of the keys below a prefix; `end` is empty if it has no upper bound. Like Deno
 * KV's `list`, it excludes the keys `["a"]` and `["a\0"]` from the folder `["a"]`, although both
 * begin with its bytes.
 */
export function folderRange(prefix: Key): { start: Key; end: Key } {
  return denoKvParts(prefix).length > 0
    ? { start: `${prefix}\0`, end: `${prefix}\xff` }
    : { start: prefix, end: prefixEnd(prefix) };
}

/**
 * The folder directly below `prefix` that contains the key. Returns null if the key is directly
 * below the prefix, and so in no subfolder.
 */
export function folderOf(key: Key, prefix: Key): Key | null {
  const parts = parseEntryKey(prefix) ? denoKvParts(key, prefix.length) : [];
  if (parts.length === 1) return null;
  const separator = key.slice(prefix.length).search(/[/:]/);
  if (parts.length === 0 && separator < 0) return null;
  const end = parts.length > 1
    ? prefix.length + encodeKey(parts.slice(0, 1)).length
    : prefix.length + separator + 1;
  const folder = key.slice(0, end);
  // Only return a folder whose range really contains the key, which can fail for bytes that merely
  // look like a part of a Deno KV key. Browsing continues at the end of the folder, and would
  // otherwise return to this key for ever.
  const { start, end: after } = folderRange(folder);
  return key >= start && (after === "" || key < after) ? folder : null;
}
