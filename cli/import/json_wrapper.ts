/**
 * Reads JSON whose records are an array inside an object, the _wrapper_, as web APIs answer:
 * `{"data": […], "next": 2}`. `json_objects.ts` uses it for `dkv import --array`, and to suggest
 * that flag in an error.
 *
 * @module
 */

import { shortened } from "../../base/encoding/text.ts";
import { KIB } from "../../base/limits.ts";
import { quoteForShell } from "../launch/exec.ts";
import { LineError } from "../text_input.ts";
import { JsonScanner } from "./json_scanner.ts";

/** Longer names and deeper objects aren't kept, so that no file exhausts the memory. */
const NAME_CHARACTERS_MAX = KIB;
const NAMES_MAX = 100;

/** Knows the path of the outermost open array. */
class Outline {
  readonly #scanner = new JsonScanner();
  /** For each open object around that array, the name of its current field. */
  readonly #names: string[] = [];
  /** The array's path, and the scanner's depth within the array. Null outside of arrays. */
  #array: { readonly path: string; readonly depth: number } | null = null;
  /** The last string outside of arrays, with its closing quote. */
  #string = "";

  get isOpen(): boolean {
    return this.#scanner.depth > 0;
  }

  /** Returns the path of the array to which the character belongs, with its brackets; or null. */
  take(character: string): string | null {
    const isSyntax = this.#scanner.take(character), { depth } = this.#scanner;
    const array = this.#array;
    if (array !== null) {
      if (depth < array.depth) this.#array = null;
      return array.path;
    }
    if (!isSyntax) {
      if (this.#string.length < NAME_CHARACTERS_MAX) this.#string += character;
    } else if (character === '"') this.#string = "";
    else if (character === ":" && depth > 0 && depth <= NAMES_MAX) {
      this.#names[depth - 1] = unescaped(this.#string.slice(0, -1));
    } else if (character === "[") {
      this.#array = { path: this.#names.slice(0, depth - 1).join("."), depth };
    }
    return this.#array?.path ?? null;
  }
}

/** Python writes the name `é` as `\u00e9`. A name that isn't valid JSON keeps its escapes. */
function unescaped(name: string): string {
  if (!name.includes("\\")) return name;
  try {
    return JSON.parse(`"${name}"`);
  } catch {
    return name;
  }
}

/**
 * A sentence to append to a message, which names the longest array of objects in an object; empty
 * if there is none. The text may be only the beginning of the object.
 */
export function arrayAdvice(text: string): string {
  const outline = new Outline();
  let longest = { path: "", length: 0 };
  let start = 0;
  let hasObjects = false;
  for (let at = 0; at < text.length; at++) {
    const path = outline.take(text[at]!);
    if (path === null) [start, hasObjects] = [at, false];
    else if (
      (hasObjects ||= text[at] === "{") && at - start > longest.length
    ) longest = { path, length: at - start };
  }
  if (longest.path === "") return "";
  const path = quoteForShell(shortened(longest.path, 200));
  return `. If the records are in its array ${path}, pass --array ${path}`;
}

/**
 * Keeps only the array at a path of each object, and all ends of lines, so that the lines keep
 * their numbers.
 *
 * @throws {LineError} if an object lacks the array or doesn't end, or if text is outside the
 *   objects. Such text may be a server's error in the place of a page of records.
 */
export async function* onlyArray(
  pieces: AsyncIterable<string>,
  path: string,
): AsyncGenerator<string, void, undefined> {
  const outline = new Outline();
  let line = 1;
  let hasArray = false;
  for await (const piece of pieces) {
    let kept = "";
    for (const character of piece) {
      const wasOpen = outline.isOpen;
      const isInArray = outline.take(character) === path;
      hasArray ||= isInArray;
      if (isInArray || character === "\n") kept += character;
      if (character === "\n") line++;
      if (outline.isOpen || (!wasOpen && /\s/.test(character))) continue;
      if (!wasOpen) {
        throw new LineError(line, "has text outside of a JSON object");
      }
      if (!hasArray) {
        throw new LineError(line, `has no array ${path}, which --array names`);
      }
      hasArray = false;
    }
    yield kept;
  }
  if (outline.isOpen) throw new LineError(line, "the JSON is truncated");
}
