/**
 * Keys, values and commands as text.
 *
 * @module
 */

import { deadlineOf, isDeadline } from "../../proto/formats/deadline.ts";
import { keyText as partsText } from "../../proto/formats/denokv_key.ts";
import {
  decodeStoredValue,
  toDenoKvNumber,
} from "../../proto/formats/denokv_value.ts";
import { fromLatin1, toLatin1 } from "../../base/latin1.ts";
import { printable, shortened } from "../../base/text.ts";
import { parseDenoKvText } from "../../proto/formats/denokv_key_text.ts";
import { parseEntryKey } from "../../proto/formats/denokv_keys.ts";
import { denoKvParts } from "../../proto/formats/folder.ts";
import type { Entry } from "../../proto/generated/console.ts";
import type { Bytes } from "./api.ts";
import { durationText } from "./units.ts";
import { v8Text } from "./v8_text.ts";

const KEY_CHARACTERS_MAX = 300;
const PREVIEW_CHARACTERS_MAX = 100;

/** The UTF-8 bytes of what a user has typed. */
export function bytesOf(text: string): Bytes {
  return toLatin1(new TextEncoder().encode(text));
}

/** The key or prefix that a user has typed; undefined if it is empty. */
export function keyOf(text: string): Bytes | undefined {
  const denoKv = parseDenoKvText(text);
  return denoKv === null ? bytesOf(text) || undefined : toLatin1(denoKv);
}

/** Bytes in one line, with escapes. */
export function lineOf(bytes: Bytes, charactersMax = Infinity): string {
  const text = printable(fromLatin1(wholeCharacters(bytes, 4 * charactersMax)));
  return shortened(text, charactersMax);
}

/** The beginning of the bytes, without half a character of UTF-8 at its end. */
export function wholeCharacters(bytes: Bytes, bytesMax: number): Bytes {
  return bytes.length <= bytesMax
    ? bytes
    : bytes.slice(0, bytesMax).replace(/[\xc2-\xf4][\x80-\xbf]{0,3}$/, "");
}

/** A key as the command line prints it, or its part after a folder. */
export function keyText(key: Bytes, folder: Bytes = ""): string {
  const parts = denoKvParts(key, folder.length);
  const head = key.slice(
    folder.length,
    parts.length > 0 ? -parseEntryKey(key)!.key.length : undefined,
  );
  const text = lineOf(head, KEY_CHARACTERS_MAX) +
    (parts.length > 0 ? partsText(parts) : "");
  return shortened(text, KEY_CHARACTERS_MAX);
}

/** Formats a key or prefix as a command-line argument. Returns the placeholder `KEY` for a binary or very long key. */
export function keyWord(key: Bytes): string {
  const text = keyText(key);
  const isExact = denoKvParts(key).length > 0
    ? text.endsWith("]")
    : bytesOf(text) === key;
  return isExact ? text : "KEY";
}

/** The value as a Deno program would write it; null if it isn't a value of Deno KV, or can't be decoded. */
export function denoKvText(
  { key, value }: Pick<Entry, "key" | "value">,
): string | null {
  if (denoKvParts(key).length === 0) return null;
  const stored = decodeStoredValue(fromLatin1(value));
  if (stored.encoding === "v8") return v8Text(stored.data);
  if (stored.encoding === "u64") {
    return `KvU64 ${toDenoKvNumber(stored)?.value}n`;
  }
  const { data } = stored;
  return `Uint8Array(${data.length}) [ ${data.subarray(0, 100).join(", ")}${
    data.length > 100 ? ", …" : ""
  } ]`;
}

/** The beginning of a value in one line. */
export function preview(entry: Pick<Entry, "key" | "value">): string {
  const text = denoKvText(entry)?.replace(/\n */g, " ");
  return text
    ? shortened(text, PREVIEW_CHARACTERS_MAX)
    : lineOf(entry.value, PREVIEW_CHARACTERS_MAX);
}

/** `TTL 45 s`, `lease`, or empty for a key that doesn't expire. */
export function expiryText(lease: bigint): string {
  if (isDeadline(lease)) {
    return `TTL ${durationText(deadlineOf(lease) - Date.now())}`;
  }
  return lease === 0n ? "" : "lease";
}

/** A command for a shell. Words that are false are left out. */
export function commandText(
  ...words: (string | false | readonly (string | false)[])[]
): string {
  const quoted = words.flat().flatMap((word) =>
    word === false
      ? []
      : /^[\w./:@=,+-]+$/.test(word)
      ? word
      : `'${word.replaceAll("'", "'\\''")}'`
  );
  return ["dkv", ...quoted].join(" ");
}

/** The option for a database, or for a shard's database. Even `default` needs it: a user may have another home. */
export function databaseOption(shard: string): string[] {
  return ["--database", shard.split("#")[0]!];
}

/** Arguments and options in the order in which the command line can tell them apart. */
export function withOptions(
  operands: readonly string[],
  options: readonly string[],
): string[] {
  return operands.some((one) => one.startsWith("-"))
    ? [...options, "--", ...operands]
    : [...operands, ...options];
}
