/**
 * The forms in which people read, compare and edit the bytes of a value.
 *
 * @module
 */

import { fromLatin1, toLatin1 } from "../../base/latin1.ts";
import { decodeUtf8 } from "../../base/text.ts";

/** How a value is edited. Decoding `text` gives exactly the bytes that it was made from. */
export interface Editable {
  readonly form: "text" | "hex";
  readonly text: string;
  /** @throws {SyntaxError} if the edited text is invalid */
  decode(text: string): string;
}

const ROW_BYTES = 16;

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
  if (!/[^\P{Cc}\n\t]/u.test(shown) && decode(shown) === value) {
    return { form: "text", text: shown, decode };
  }
  const hex = rowsOf(value).map(hexOf).join("\n");
  return { form: "hex", text: hex, decode: parseHex };
}

function parseHex(text: string): string {
  const wrong = text.split(/\s+/).find((word) =>
    !/^([\da-f]{2})*$/i.test(word)
  );
  if (wrong !== undefined) {
    throw new SyntaxError(
      `Each byte needs two hexadecimal digits, not: ${wrong.slice(0, 20)}`,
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
    /"[^"\\]*(?:\\.[^"\\]*)*"|\[\s*\]|\{\s*\}|\s+|[[\]{},:]/g,
    (token) => {
      if (token === "{" || token === "[") return depth++, token + newLine();
      if (token === "}" || token === "]") return depth--, newLine() + token;
      if (token === ",") return token + newLine();
      return token === ":" ? ": " : token.trim();
    },
  );
}

export type DiffLine = readonly [mark: " " | "-" | "+", text: string];

/**
 * The largest table for the longest common subsequence, which has a cell for each pair of lines.
 * For longer texts, all lines between the first and the last difference are shown as changed.
 */
const DIFF_CELLS_MAX = 250_000;

/**
 * Compares two texts line by line, by their longest common subsequence. Returns all lines, marked
 * as kept, removed or added. A missing text has no lines.
 */
export function diffLines(before?: string, after?: string): DiffLine[] {
  const [a, b] = [before?.split("\n") ?? [], after?.split("\n") ?? []];
  const head: DiffLine[] = [];
  const tail: DiffLine[] = [];
  while (a.length > 0 && a.at(-1) === b.at(-1)) {
    tail.push([" ", a.pop()!]), b.pop();
  }
  let [i, j] = [0, 0];
  for (; i < a.length && a[i] === b[j]; i++, j++) head.push([" ", a[i]!]);
  const [start, width] = [i, b.length - i + 1];
  const cells = (a.length - start + 1) * width;
  // For each pair of positions, the number of common lines from there on.
  const common = new Uint32Array(cells > DIFF_CELLS_MAX ? 0 : cells);
  const at = (i: number, j: number) => (i - start) * width + j - start;
  const from = (i: number, j: number) => common[at(i, j)] ?? 0;
  for (let i = a.length - 1; common.length > 0 && i >= start; i--) {
    for (let j = b.length - 1; j >= start; j--) {
      common[at(i, j)] = a[i] === b[j]
        ? from(i + 1, j + 1) + 1
        : Math.max(from(i + 1, j), from(i, j + 1));
    }
  }
  while (i < a.length || j < b.length) {
    if (a[i] === b[j]) head.push([" ", a[i++]!]), j++;
    else if (
      j === b.length || i < a.length && from(i + 1, j) >= from(i, j + 1)
    ) head.push(["-", a[i++]!]);
    else head.push(["+", b[j++]!]);
  }
  return head.concat(tail.reverse());
}
