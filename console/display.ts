/**
 * How the pages of the web console show keys, values and `dkv` commands, and how people enter keys.
 * Keys and values are `Bytes`: strings with one character for each byte. The binary keys of Deno KV
 * have a text form, such as `denokv/default/["users", 1]`.
 *
 * @module
 */

import type { VNode } from "preact";
import { keyText as partsText } from "../proto/formats/denokv_key.ts";
import {
  decodeStoredValue,
  toDenoKvNumber,
} from "../proto/formats/denokv_value.ts";
import { fromLatin1, toLatin1 } from "../base/encoding/latin1.ts";
import {
  decodeUtf8,
  escaped,
  printable,
  shortened,
} from "../base/encoding/text.ts";
import { parseDenoKvText } from "../proto/formats/denokv_key_text.ts";
import { parseEntryKey } from "../proto/formats/denokv_keys.ts";
import { denoKvParts } from "../proto/formats/folder.ts";
import {
  fieldText,
  sortFieldsOf,
  wordPathsOf,
} from "../proto/formats/index_field.ts";
import { conditionText } from "../proto/formats/index_text.ts";
import { inTenant, isDeclaration } from "../proto/formats/tenant.ts";
import { UNTYPABLE } from "./action.ts";
import type { Bytes, ShownEntry } from "./api.ts";
import type { Index } from "./index_form.ts";
import { currentPlace, href } from "./location.ts";
import { v8Text } from "./v8_text.ts";
import { labeled, tags } from "./view.ts";

const KEY_CHARACTERS_MAX = 300;
const PREVIEW_CHARACTERS_MAX = 100;

/** The UTF-8 bytes of what a user has typed. */
export function utf8BytesOf(text: string): Bytes {
  return toLatin1(new TextEncoder().encode(text));
}

/** The key or prefix that a user has typed; undefined if it is empty. */
export function keyOf(text: string): Bytes | undefined {
  const denoKv = parseDenoKvText(text);
  return denoKv === null ? utf8BytesOf(text) || undefined : toLatin1(denoKv);
}

/** Bytes in one line, with escapes. */
export function lineOf(bytes: Bytes, charactersMax = Infinity): string {
  // A character has at most four bytes, so the rest of a large value needn't be decoded.
  const text = printable(fromLatin1(wholeCharacters(bytes, 4 * charactersMax)));
  return shortened(text, charactersMax);
}

/** The beginning of the bytes, without half a character of UTF-8 at its end. */
export function wholeCharacters(bytes: Bytes, bytesMax: number): Bytes {
  return bytes.length <= bytesMax
    ? bytes
    : bytes.slice(0, bytesMax).replace(/[\xc2-\xf4][\x80-\xbf]{0,3}$/, "");
}

/**
 * A key as the command line prints it. With `folder`, only the part of the key after that prefix.
 */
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

/** {@linkcode keyText} as an element. With a URL, it is a link. */
export function keyView(key: Bytes, href?: string): VNode {
  const text = tags.code(null, keyText(key));
  return href === undefined ? text : tags.a({ href }, text);
}

/**
 * A text field for the key or prefix in a parameter of the URL. Enter navigates to the new value,
 * and drops the URL's other parameters unless `keepsOthers` is set. A table always returns to its
 * first page.
 */
export function keyField(
  name: string,
  parameter: string,
  { hint = "", keepsOthers = false } = {},
): VNode {
  const { page, parameters } = currentPlace();
  const shown = keyText(parameters[parameter] ?? "");
  const onSubmit = (event: Event) => {
    event.preventDefault();
    const { value } = (event.target as Element).querySelector("input")!;
    const entered = { [parameter]: keyOf(value) };
    // Ignore Enter if the text is unchanged. A binary key is shown with escapes, and reading that
    // text back would give another key.
    if (value === shown) return;
    const others = keepsOthers && { ...parameters, start: undefined };
    location.assign(href(page, { ...others, ...entered }));
  };
  const field = { key: shown, defaultValue: shown, placeholder: hint };
  const input = tags.input({ ...field, spellcheck: false });
  return tags.form({ class: "field", onSubmit }, labeled(name, input));
}

/** Formats a key or prefix as a command-line argument, or returns {@linkcode UNTYPABLE}. */
export function keyWord(key: Bytes): string {
  const text = denoKvParts(key).length > 0 ? keyText(key) : lineOf(key);
  return (keyOf(text) ?? "") === key ? text : UNTYPABLE;
}

/** Like {@linkcode keyWord}, for a flag that doesn't read the text form of a Deno KV key. */
export function textWord(key: Bytes): string {
  const text = lineOf(key);
  return utf8BytesOf(text) === key ? text : UNTYPABLE;
}

/** Like {@linkcode txnWord}, for a key, which `dkv txn` also reads in the text form of Deno KV. */
export function txnKeyWord(key: Bytes): string {
  const text = denoKvParts(key).length > 0
    ? keyText(key)
    : decodeUtf8(fromLatin1(key));
  return text !== null && keyOf(text) === key
    ? txnWord(utf8BytesOf(text))
    : UNTYPABLE;
}

/**
 * Formats a value as a word of `dkv txn`. Returns {@linkcode UNTYPABLE} for null and for bytes that
 * aren't text.
 */
export function txnWord(bytes: Bytes | null): string {
  const text = bytes === null ? null : decodeUtf8(fromLatin1(bytes));
  if (text === null) return UNTYPABLE;
  return /^\w[\w./:-]*$/.test(text) ? text : escaped(JSON.stringify(text));
}

/**
 * The value as a Deno program would write it; null if it isn't a value of Deno KV, or can't be
 * decoded.
 */
export function denoKvText(
  { key, value }: Pick<ShownEntry, "key" | "value">,
): string | null {
  if (denoKvParts(key).length === 0) return null;
  const stored = decodeStoredValue(fromLatin1(value));
  if (stored.encoding === "v8") return v8Text(stored.data);
  if (stored.encoding === "u64") {
    return `KvU64 ${toDenoKvNumber(stored)?.value}n`;
  }
  const { data } = stored;
  const more = data.length > 100 ? ", …" : "";
  const bytes = data.subarray(0, 100).join(", ");
  return `Uint8Array(${data.length}) [ ${bytes}${more} ]`;
}

/** The beginning of a value in one line. */
export function preview(entry: Pick<ShownEntry, "key" | "value">): string {
  const text = denoKvText(entry)?.replace(/\n */g, " ");
  return text
    ? shortened(text, PREVIEW_CHARACTERS_MAX)
    : lineOf(entry.value, PREVIEW_CHARACTERS_MAX);
}

/** Joins words to a command line, and quotes them for a shell where necessary. */
export function quoted(words: readonly string[]): string {
  return words.map((word) =>
    /^[\w./:@=,+-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
  ).join(" ");
}

/**
 * Formats a `dkv` command. An option that is false is left out, and an option that is true has no
 * value. An array repeats its option. Pass the option `database` even for `default`, because the
 * user who runs the command may have another default database.
 */
export function commandText(
  name: string,
  operands: readonly string[],
  options: Readonly<Record<string, string | boolean | readonly string[]>> = {},
): string {
  const flags = Object.entries(options).flatMap(([name, given]) => {
    if (typeof given === "boolean") return given ? `--${name}` : [];
    return [given].flat().flatMap((value) =>
      /^[^-]/.test(value) ? [`--${name}`, value] : `--${name}=${value}`
    );
  });
  const isAmbiguous = operands.some((operand) => operand.startsWith("-"));
  const words = isAmbiguous ? [flags, "--", operands] : [operands, flags];
  return `dkv ${name} ${quoted(words.flat())}`;
}

/** The command `dkv index` for one index, with further options. */
export function indexCommand(
  verb: string,
  { prefix, name, fields, unique, ignoreCase = false, where = [] }: Index,
  options: Parameters<typeof commandText>[2],
): string {
  const isDeclared = isDeclaration(prefix);
  return commandText("index", [verb, name], {
    prefix: keyWord(isDeclared ? inTenant(prefix, "") : prefix),
    "all-tenants": isDeclared,
    fields: sortFieldsOf({ fields }).map(fieldText).join() || false,
    words: wordPathsOf({ fields }).join() || false,
    unique,
    "ignore-case": ignoreCase,
    where: where.map(conditionText),
    ...options,
  });
}
