/**
 * The fields of a JSON record, as the cells of the table in `records.ts` show them. It works on the
 * text of the record, because parsing and printing it would round long numbers and reorder numeric
 * names.
 *
 * A cell has up to 200 characters, and is empty if the record lacks the field. A text that could be
 * mistaken for another type is in quotes. Dates, in UTC, and MongoDB's ids and numbers appear as
 * plain values.
 *
 * @module
 */

import { fromLatin1 } from "../base/encoding/latin1.ts";
import {
  counted,
  decodeUtf8,
  printable,
  shortened,
} from "../base/encoding/text.ts";
import { dateText, needsNoQuotes } from "../proto/formats/index_text.ts";
import { membersOf } from "../proto/formats/json_text.ts";
import {
  binaryOf,
  unwrap,
  UUID_SUBTYPE,
} from "../proto/formats/json_wrappers.ts";
import { hexOf, jsonProblem } from "./editor.ts";

export interface Cell {
  /** `literal` is null, a boolean, a date, an id or bytes; `nested` is an object or an array. */
  readonly kind: "text" | "number" | "literal" | "nested";
  /** One line. It ends in `…` if it is shortened. */
  readonly text: string;
}

const CELL_CHARACTERS_MAX = 200;
/** Deeper objects and arrays are shown as `{…}` and `[…]`. */
const DEPTH_MAX = 3;
/**
 * These match _wrappers_ that are written without spaces. A wrapper is an object with which
 * MongoDB's Extended JSON gives a value its type, such as `{"$numberLong":"7"}`.
 */
const NUMBER_REGEXP =
  /^\{"\$(?:number(?:Int|Long|Double|Decimal)|bigint)":"(-?(?:[\d.]+(?:[eE][+-]?\d+)?|Infinity|NaN))"\}$/;
const ID_REGEXP = /^\{"\$(?:oid|uuid)":"([\da-fA-F-]{24,36})"\}$/;

/**
 * The JSON of each field of a value, by name and in the stored order. Null if the value, which has
 * one code unit per byte, isn't a JSON object.
 */
export function fieldsOf(value: string): Map<string, string> | null {
  const json = decodeUtf8(fromLatin1(value)) ?? "";
  const isObject = /^\s*\{/.test(json) && jsonProblem(json) === null;
  if (!isObject) return null;
  return new Map(membersOf(json).map(({ step, value }) => [`${step}`, value]));
}

/**
 * The cell for the JSON of a field. A text has quotes only if it could be taken for something else,
 * such as `"25"`, which is also how people type it in a query.
 */
export function cellOf(json: string): Cell {
  const { kind, text } = readable(json, 0);
  const bare: string = kind === "text" ? JSON.parse(json) : "";
  const isPlain = !/^$|^\s|\s$/.test(bare) && needsNoQuotes(bare);
  return { kind, text: cellLine(isPlain ? bare : text) };
}

/** The beginning of a text in one line, with escapes for invisible characters. */
export function cellLine(text: string): string {
  const beginning = shortened(text, CELL_CHARACTERS_MAX);
  return printable(new TextEncoder().encode(beginning));
}

function readable(json: string, depth: number): Cell {
  if (/^[-\d]/.test(json)) return { kind: "number", text: json };
  if (/^[a-z]/.test(json)) return { kind: "literal", text: json };
  if (json.startsWith('"')) {
    return { kind: "text", text: `"${JSON.parse(json)}"` };
  }
  return wrapperCell(json) ?? { kind: "nested", text: nestedText(json, depth) };
}

function nestedText(json: string, depth: number): string {
  const [open, close] = [json[0], json.at(-1)];
  if (depth >= DEPTH_MAX) return `${open}…${close}`;
  let text = "";
  for (const { step, value } of membersOf(json)) {
    if (text.length > CELL_CHARACTERS_MAX) break;
    if (text !== "") text += ", ";
    if (open === "{") text += `${step}: `;
    text += readable(value, depth + 1).text;
  }
  return `${open}${text}${close}`;
}

/** The cell for a number, an id, a date or bytes in Extended JSON; null for other JSON. */
function wrapperCell(json: string): Cell | null {
  // A wrapper has at most one object within it. Much deeper values would exhaust the stack.
  if (!/^\{\s*"\$[^[{]*(\{[^[{]*)?$/.test(json)) return null;
  const wrapper = JSON.parse(json);
  const compact = JSON.stringify(wrapper);
  const [, digits] = compact.match(NUMBER_REGEXP) ?? [];
  if (digits !== undefined) return { kind: "number", text: digits };
  const text = compact.match(ID_REGEXP)?.[1] ?? uuidText(wrapper) ??
    decodedText(unwrap(wrapper));
  return text === null ? null : { kind: "literal", text };
}

function uuidText(wrapper: unknown): string | null {
  const binary = binaryOf(wrapper);
  if (binary?.subtype !== UUID_SUBTYPE || binary.bytes.length !== 16) {
    return null;
  }
  return hexOf(binary.bytes).replaceAll(" ", "")
    .replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

function decodedText(value: unknown): string | null {
  if (value instanceof Date) return dateText(value);
  return value instanceof Uint8Array ? counted(value.length, "byte") : null;
}
