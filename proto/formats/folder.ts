/**
 * The folders in which people browse keys. A folder is a prefix that ends in `/` or `:`, or with a
 * part of a Deno KV key. This module also runs in the console.
 *
 * @module
 */

import { decodeKey, encodeKey, type KeyPart } from "./denokv_key.ts";
import { fromLatin1, type Key, prefixEnd } from "../../base/latin1.ts";
import { entryPrefixLength, parseEntryKey } from "./denokv_keys.ts";

/** Twice what Deno KV allows. Decoding a much longer key would take too long. */
const DECODED_BYTES_MAX = 4096;

/** The parts of a Deno KV key from a position on, by default all; empty for any other key. */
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

/** Adds up the parts of a folder that two shards have. */
export function joinFolders<
  Folder extends { keys: number; bytes: number; isEstimate: boolean },
>(a: Folder, b: Folder): Folder {
  const isEstimate = a.isEstimate || b.isEstimate;
  return { ...a, keys: a.keys + b.keys, bytes: a.bytes + b.bytes, isEstimate };
}

/** The folder directly below a prefix that contains the key; null if the key is there itself. */
export function folderOf(key: Key, prefix: Key): Key | null {
  const parts = parseEntryKey(prefix) ? denoKvParts(key, prefix.length) : [];
  if (parts.length === 1) return null;
  const separator = key.slice(prefix.length).search(/[/:]/);
  if (parts.length === 0 && separator < 0) return null;
  const end = parts.length > 1
    ? prefix.length + encodeKey(parts.slice(0, 1)).length
    : prefix.length + separator + 1;
  const folder = key.slice(0, end);
  // Browsing goes on after the folder, so bytes that only look like a part must not make it go
  // back.
  const { start, end: after } = folderRange(folder);
  return key >= start && (after === "" || key < after) ? folder : null;
}
