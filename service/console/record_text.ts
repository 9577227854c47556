/**
 * The fields of a JSON record, as the cells of a table show them. It works on the text of the
 * record, because parsing and printing it would round long numbers and reorder numeric names.
 *
 * @module
 */

import { fromLatin1 } from "../../base/latin1.ts";
import { counted, decodeUtf8, printable, shortened } from "../../base/text.ts";
import { decodeExtendedJson } from "../../proto/formats/extended_json.ts";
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
/** A string, or a character that gives JSON its structure. */
const TOKEN_REGEXP = /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]/g;
/** These match wrappers of Extended JSON that are written without spaces. */
const NUMBER_REGEXP =
  /^\{"\$(?:number(?:Int|Long|Double|Decimal)|bigint)":"(-?(?:[\d.]+(?:[eE][+-]?\d+)?|Infinity|NaN))"\}$/;
const ID_REGEXP = /^\{"\$(?:oid|uuid)":"([\da-fA-F-]{24,36})"\}$/;
const UUID_REGEXP =
  /^\{"\$binary":(?:\{"base64":)?"([A-Za-z\d+/]{22}==)","(?:subType|\$type)":"0?4"\}+$/;

/**
 * The JSON of each field of a value, by name and in the stored order. Null if the value, which has
 * one code unit per byte, isn't a JSON object.
 */
export function fieldsOf(value: string): Map<string, string> | null {
  const json = decodeUtf8(fromLatin1(value)) ?? "";
  const isObject = /^\s*\{/.test(json) && jsonProblem(json) === null;
  return isObject ? new Map(partsOf(json)) : null;
}

/**
 * The cell for the JSON of a field. A text has quotes only if it could be taken for something else,
 * such as `"25"`, which is also how people type it in a query.
 */
export function cellOf(json: string): Cell {
  const { kind, text } = readable(json, 0);
  const bare: string = kind === "text" ? JSON.parse(json) : "";
  const isPlain = !/^$|^\s|\s$/.test(bare) && jsonProblem(bare) !== null;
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
  for (const [name, part] of partsOf(json)) {
    if (text.length > CELL_CHARACTERS_MAX) break;
    if (text !== "") text += ", ";
    if (open === "{") text += `${name}: `;
    text += readable(part, depth + 1).text;
  }
  return `${open}${text}${close}`;
}

/** The cell for a number, an id, a date or bytes in Extended JSON; null for other JSON. */
function wrapperCell(json: string): Cell | null {
  // A wrapper has at most one object within it. Much deeper values would exhaust the stack.
  if (!/^\{\s*"\$[^[{]*(\{[^[{]*)?$/.test(json)) return null;
  const compact = JSON.stringify(JSON.parse(json));
  const [, digits] = compact.match(NUMBER_REGEXP) ?? [];
  if (digits !== undefined) return { kind: "number", text: digits };
  const text = compact.match(ID_REGEXP)?.[1] ?? uuidText(compact) ??
    decodedText(decodeExtendedJson(json));
  return text === null ? null : { kind: "literal", text };
}

function uuidText(compactJson: string): string | null {
  const [, base64] = compactJson.match(UUID_REGEXP) ?? [];
  if (base64 === undefined) return null;
  return hexOf(atob(base64)).replaceAll(" ", "")
    .replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

function decodedText(value: unknown): string | null {
  if (value instanceof Date) return value.toISOString().replace(".000", "");
  return value instanceof Uint8Array ? counted(value.length, "byte") : null;
}

/** Splits a valid JSON object or array. The elements of an array have empty names. */
function* partsOf(json: string): Generator<[name: string, json: string]> {
  let depth = 0;
  let name = "";
  let start = 0;
  for (const { 0: token, index } of json.matchAll(TOKEN_REGEXP)) {
    if (token.startsWith('"')) continue;
    if ("[{".includes(token)) depth++;
    if (depth === 1) {
      const part = json.slice(start, index).trim();
      start = index + 1;
      if (token === ":") name = JSON.parse(part);
      else if (part !== "") yield [name, part];
    }
    if ("]}".includes(token)) depth--;
  }
}
