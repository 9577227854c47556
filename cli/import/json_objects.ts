/**
 * Finds the objects of a JSON file of any size, without parsing them. Programs write objects in
 * three ways:
 *
 * ```text
 *   one per line     indented       as an array, in any layout
 *   {"a":1}          {              [{"a":1},
 *   {"a":2}            "a": 1        {"a":2}]
 *                    }
 * ```
 *
 * An object can have several lines. But it ends before a line that begins with a `{` which JSON
 * doesn't allow there. So a line that lacks its last bracket is a mistake of its own, and doesn't
 * swallow the following lines.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import { countParts, membersOf } from "../../proto/formats/json_text.ts";
import { CommandError } from "../exit.ts";
import { LINE_CHARACTERS_MAX, LineError } from "../text_input.ts";
import { EMPTY_INPUT, errorAt, type Place } from "./format.ts";
import { JsonScanner } from "./json_scanner.ts";
import { arrayAdvice, onlyArray } from "./json_wrapper.ts";

/**
 * A text that is longer than any value is valid only because of escapes in its strings. With more
 * objects, arrays and commas than this, it is refused before parsing it takes gigabytes.
 */
const LONG_TEXT_PARTS_MAX = 100_000;

/** The text of one object, or of whatever stands in the place of an object. */
export interface ObjectText extends Place {
  readonly text: string;
  /**
   * True for the file's first object, unless it is in an array. Such an object may be a _wrapper_
   * around all the records, such as `{"data": […]}`: see `json_wrapper.ts`.
   */
  readonly mayBeWrapper: boolean;
}

/**
 * Yields the objects that end in each piece of text.
 *
 * @param array The path of the array that has the objects, if it is inside an object.
 * @throws {LineError} if the input is empty, an object is too long, or an array doesn't end.
 */
export async function* readObjects(
  pieces: AsyncIterable<string>,
  array?: string,
): AsyncGenerator<ObjectText[], void, undefined> {
  const splitter = new Splitter();
  const text = withLineFeeds(pieces, splitter);
  for await (const piece of array ? onlyArray(text, array) : text) {
    yield splitter.add(piece);
  }
  yield splitter.end();
}

/**
 * Ends each line with LF. If the file has bytes that aren't text, it adds the number of the current
 * record to the error.
 */
async function* withLineFeeds(
  pieces: AsyncIterable<string>,
  splitter: Splitter,
): AsyncGenerator<string, void, undefined> {
  try {
    for await (const piece of pieces) yield piece.replace(/\r\n?/g, "\n");
  } catch (error) {
    const { ordinal } = splitter.place;
    if (error instanceof LineError && ordinal) {
      error.message += ` (record ${ordinal}, or soon after it)`;
    }
    throw error;
  }
}

/** Calls `run`, and adds the place of the object to its `CommandError`. */
export function atObject<T>(object: ObjectText, run: () => T): T {
  try {
    return run();
  } catch (error) {
    if (!(error instanceof CommandError)) throw error;
    throw objectError(object, error.message);
  }
}

/** The mistake of an object. If the object may be a wrapper, the message names its array. */
export function objectError(object: ObjectText, cause: string): LineError {
  return errorAt(
    object,
    cause + (object.mayBeWrapper ? arrayAdvice(object.text) : ""),
  );
}

/**
 * The JSON of each field of an object, by name.
 *
 * @throws {CommandError} if the text isn't an object, or has a name twice.
 */
export function fieldsOf(text: string): Map<string, string> {
  if (!text.startsWith("{")) {
    throw new CommandError(
      "not a JSON object. For a table, pass --csv --prefix P --key COLUMN",
    );
  }
  if (
    text.length > LIMITS.commandBytesMax &&
    countParts(text) > LONG_TEXT_PARTS_MAX
  ) {
    throw new CommandError(
      `the record is too large: ${text.length} characters, at most ${LIMITS.valueBytesMax} bytes`,
    );
  }
  try {
    JSON.parse(text);
  } catch {
    throw new CommandError(
      "not JSON. Check the object's double quotes, commas and brackets",
    );
  }
  const fields = new Map<string, string>();
  for (const { step, value } of membersOf(text)) {
    if (fields.has(`${step}`)) {
      throw new CommandError(`has the field ${JSON.stringify(step)} twice`);
    }
    fields.set(`${step}`, value);
  }
  return fields;
}

/** The state of {@linkcode readObjects} between two pieces. */
class Splitter {
  /** Where the open object begins, or else the last object. */
  place: Place = { line: 0 };
  #line = 1;
  /** The line in which the open array begins; 0 outside of an array. */
  #arrayLine = 0;
  #isEmpty = true;
  /** The objects that have begun. */
  #count = 0;
  #isInObject = false;
  /** The part of the open object that was in earlier pieces. */
  #head = "";
  /** Follows that object. */
  #scanner = new JsonScanner();
  /** Its last character outside of strings that isn't a space, and the line of that character. */
  #last = "";
  #lastLine = 0;

  add(piece: string): ObjectText[] {
    const objects: ObjectText[] = [];
    let start = 0;
    for (let at = 0; at < piece.length; at++) {
      const character = piece[at]!;
      if (this.#isInObject && this.#endsBefore(character)) {
        objects.push(this.#close(piece.slice(start, at)));
      }
      if (!this.#isInObject && !this.#skips(character)) {
        this.#open();
        start = at;
      }
      if (character === "\n") this.#line++;
      else if (this.#isInObject && this.#isLast(character)) {
        objects.push(this.#close(piece.slice(start, at + 1)));
      }
    }
    if (this.#isInObject) this.#head += piece.slice(start);
    if (this.#head.length <= LINE_CHARACTERS_MAX) return objects;
    throw objectError(
      this.#close(""),
      `longer than ${LINE_CHARACTERS_MAX} characters`,
    );
  }

  end(): ObjectText[] {
    if (this.#isEmpty) throw new LineError(1, EMPTY_INPUT);
    if (this.#isInObject) return [this.#close("")];
    if (this.#arrayLine === 0) return [];
    throw new LineError(this.#arrayLine, "the array is truncated: it has no ]");
  }

  /** Takes a character between objects. False if the character begins an object. */
  #skips(character: string): boolean {
    if (/\s/.test(character)) return true;
    this.#isEmpty = false;
    const isInArray = this.#arrayLine > 0;
    if (character !== (isInArray ? "]" : "[")) {
      return isInArray && character === ",";
    }
    this.#arrayLine = isInArray ? 0 : this.#line;
    return true;
  }

  #open(): void {
    this.#count++;
    const mayShareLine = this.#arrayLine > 0 || this.place.line === this.#line;
    this.place = {
      line: this.#line,
      ordinal: mayShareLine ? this.#count : undefined,
    };
    this.#isInObject = true;
  }

  /** True if the open object is broken, and this character can't belong to it. */
  #endsBefore(character: string): boolean {
    const { isInString, depth } = this.#scanner;
    if (character === "\n") return isInString || depth === 0;
    if (character !== "{" || isInString || this.#lastLine === this.#line) {
      return false;
    }
    const last = this.#last;
    // In valid JSON, a `{` follows `:`, `[`, or a comma in an array. At depth 1, no array is open.
    return last !== ":" && last !== "[" && (last !== "," || depth === 1);
  }

  /** Takes a character of the open object. True if the object ends with it. */
  #isLast(character: string): boolean {
    if (!this.#scanner.take(character) || character <= " ") return false;
    this.#last = character;
    this.#lastLine = this.#line;
    return (character === "}" || character === "]") && this.#scanner.depth <= 0;
  }

  #close(tail: string): ObjectText {
    const mayBeWrapper = this.#count === 1 && this.#arrayLine === 0;
    const object = { ...this.place, text: this.#head + tail, mayBeWrapper };
    this.#head = "";
    this.#scanner = new JsonScanner();
    this.#isInObject = false;
    return object;
  }
}
