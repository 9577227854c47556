/**
 * Converts the bytes of a value to the texts that people read, compare and edit in the console
 * (`value.ts`), and back. Values are strings with one character for each byte.
 *
 * JSON that is stored in one line opens with indentation, and is saved in one line without spaces,
 * with all its digits and the order of its fields. JSON with several lines is saved as the user has
 * typed it. A value that a text field would alter, as with mixed line endings, is edited as
 * hexadecimal bytes. So is a value of Deno KV, which must stay readable for Deno.
 *
 * @module
 */

import { diffArrays } from "diff/lib/diff/array.js";
import { fromLatin1, toLatin1 } from "../base/encoding/latin1.ts";
import { decodeUtf8 } from "../base/encoding/text.ts";

/** How a value is edited. Decoding `text` gives exactly the bytes that it was made from. */
export interface Editable {
  readonly form: "text" | "hex";
  readonly text: string;
  /** @throws {SyntaxError} if the edited text is invalid */
  decode(text: string): string;
}

const ROW_BYTES = 16;
/** Matches a text, an empty array or object, white space, or a punctuation mark of valid JSON. */
const JSON_TOKEN_REGEXP =
  /"[^"\\]*(?:\\.[^"\\]*)*"|\[\s*\]|\{\s*\}|\s+|[[\]{},:]/g;

/**
 * Chooses the form in which a value is edited. `value` has one code unit per byte. It is edited as
 * text if a text field would leave its bytes intact, and otherwise as hexadecimal.
 */
export function editable(value: string): Editable {
  const text = decodeUtf8(fromLatin1(value));
  // A text field turns every line break into \n.
  const lineBreak = text?.includes("\r\n") ? "\r\n" : "\n";
  const shown = text?.replaceAll("\r\n", "\n") ?? "\0";
  const decode = (edited: string) =>
    toLatin1(new TextEncoder().encode(edited.replaceAll("\n", lineBreak)));
  // The text must have no control characters besides newlines and tabs.
  if (!/[^\P{Cc}\n\t]/u.test(shown) && decode(shown) === value) {
    return { form: "text", text: shown, decode };
  }
  const hex = rowsOf(value).map(hexOf).join("\n");
  return { form: "hex", text: hex, decode: parseHex };
}

/**
 * Shows JSON that is stored in one line with indentation. An edit is stored in one line again, and
 * an unchanged text as the original bytes. Only white space between tokens is added and removed, so
 * numbers, escapes and the order of fields stay as they are. Any other value keeps its form.
 */
export function withIndentedJson(plain: Editable): Editable {
  const line = plain.text.trimEnd();
  const text = plain.form === "text" && !line.includes("\n") &&
    indentedJson(line);
  if (!text) return plain;
  const stored = (edited: string) => {
    if (edited === text) return plain.text;
    if (jsonProblem(edited) !== null) return edited;
    return edited.replace(JSON_TOKEN_REGEXP, withoutSpace) +
      plain.text.slice(line.length);
  };
  return {
    form: "text",
    text,
    decode: (edited) => plain.decode(stored(edited)),
  };
}

function withoutSpace(token: string): string {
  return token.startsWith('"') ? token : token.replace(/\s/g, "");
}

function parseHex(text: string): string {
  const wrong = text.split(/\s+/).find((word) =>
    !/^([\da-f]{2})*$/i.test(word)
  );
  if (wrong !== undefined) {
    throw new SyntaxError(
      `Write each byte as two hexadecimal digits, such as 0a. This part is invalid: ${
        wrong.slice(0, 20)
      }`,
    );
  }
  const pairs = text.match(/\S\S/g) ?? [];
  return toLatin1(Uint8Array.from(pairs, (pair) => Number.parseInt(pair, 16)));
}

function rowsOf(value: string): string[] {
  return value.match(new RegExp(`[^]{1,${ROW_BYTES}}`, "g")) ?? [];
}

/** Two hexadecimal digits for each byte, with spaces between the bytes. */
export function hexOf(bytes: string): string {
  return Array.from(
    bytes,
    (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0"),
  ).join(" ");
}

/** Offsets, bytes and ASCII, like `hexdump -C`. */
export function hexDump(value: string): string {
  return rowsOf(value).map((row, at) =>
    [
      (at * ROW_BYTES).toString(16).padStart(6, "0"),
      hexOf(row).padEnd(3 * ROW_BYTES - 1),
      row.replace(/[^ -~]/g, "·"),
    ].join("  ")
  ).join("\n");
}

const JSON_INDENT_MAX = 32;

/** Why a text isn't JSON; null if it is. */
export function jsonProblem(text: string): string | null {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return (error as SyntaxError).message;
  }
}

/**
 * Indents a JSON object or array; null for any other text. It works on the text itself, because
 * parsing and printing it would round large numbers.
 */
export function indentedJson(text: string): string | null {
  if (!/^\s*[[{]/.test(text) || jsonProblem(text) !== null) return null;
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, JSON_INDENT_MAX))}`;
  return text.replace(
    JSON_TOKEN_REGEXP,
    (token) => {
      if (token === "{" || token === "[") return depth++, token + newLine();
      if (token === "}" || token === "]") return depth--, newLine() + token;
      if (token === ",") return token + newLine();
      return token === ":" ? ": " : token.trim();
    },
  );
}

export type DiffLine = readonly [mark: " " | "-" | "+", text: string];

/** A comparison blocks the page. After this time, all lines are shown as changed instead. */
const DIFF_MS_MAX = 500;

/** Returns all lines of two texts, marked as kept, removed or added. A missing text has none. */
export function diffLines(before?: string, after?: string): DiffLine[] {
  const [oldLines, newLines] = [
    before?.split("\n") ?? [],
    after?.split("\n") ?? [],
  ];
  const marked = (mark: DiffLine[0], lines: readonly string[]) =>
    lines.map((line): DiffLine => [mark, line]);
  const parts = diffArrays(oldLines, newLines, { timeout: DIFF_MS_MAX });
  if (parts === undefined) {
    return [...marked("-", oldLines), ...marked("+", newLines)];
  }
  return parts.flatMap(({ added, removed, value }) =>
    marked(added ? "+" : removed ? "-" : " ", value)
  );
}
