/**
 * Parses JSON (RFC 8259) in steps, and keeps the digits of large integers. `JSON.parse` can do
 * neither, and takes a second for a record with a million fields. Both accept the same texts.
 *
 * The parser keeps its own stack, because the size of a replica's call stack must not decide
 * whether a record is in an index.
 *
 * @module
 */

import type { Steps } from "../resources/scheduler.ts";
import { type Meter, WORK } from "../resources/work.ts";

export interface ParseOptions {
  readonly meter: Meter;
  /**
   * Returns false if the parser may leave this field out of an object that has `size` fields so
   * far. Default: true.
   */
  readonly keeps?: (name: string, size: number) => boolean;
}

/** A text isn't JSON. */
export class JsonSyntaxError extends SyntaxError {
  /** Where the first wrong token begins, in UTF-16 code units. */
  readonly offset: number;

  constructor(offset: number) {
    super(`Invalid JSON at position ${offset}`);
    this.offset = offset;
  }
}

const NUMBER = /-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?/y;
const SPACE = /[ \t\n\r]*/y;
/** Has an upper limit, because converting millions of digits would stall a node. */
const LONG_INTEGER = /^-?\d{16,10000}$/;
const LITERALS = [["true", true], ["false", false], ["null", null]] as const;
const PLAIN_FIELDS_MAX = 16;
/** Names that an assignment wouldn't add as ordinary properties. */
const SPECIAL_NAME = /^(\d|__proto__$)/;

/**
 * Like `JSON.parse`, but an integer from ±2^53 on becomes a bigint, if it is written without a
 * fraction or an exponent, in at most 10,000 digits.
 *
 * @throws {SyntaxError}
 */
export function* parseInSteps(
  text: string,
  options: ParseOptions,
): Steps<unknown> {
  const tokens = new Tokens(text, options.meter);
  /** The members of all open containers. A field takes two places: its name and its value. */
  const members: unknown[] = [];
  /** For each open container, where its members begin, and the bracket that ends it. */
  const starts: number[] = [];
  const ends: string[] = [];
  while (true) {
    if (tokens.meter(WORK.jsonPart)) yield;
    if (ends.at(-1) === "}") members.push(tokens.name());
    const end = tokens.skip("{") ? "}" : tokens.skip("[") ? "]" : null;
    if (end === null) members.push(tokens.scalar());
    else if (tokens.skip(end)) members.push(end === "}" ? {} : []);
    else {
      starts.push(members.length);
      ends.push(end);
      continue;
    }
    while (ends.length > 0 && !tokens.skip(",")) {
      if (tokens.meter(WORK.jsonPart)) yield;
      const bracket = ends.pop()!;
      tokens.expect(bracket);
      const own = members.splice(starts.pop()!);
      members.push(
        bracket === "]"
          ? own
          : plainObjectOf(own) ?? (yield* objectOf(own, options)),
      );
    }
    if (ends.length === 0) break;
  }
  tokens.expect("");
  return members[0];
}

/** Like {@linkcode objectOf}, but much faster. Null unless the fields are few and ordinary. */
function plainObjectOf(members: readonly unknown[]): object | null {
  if (members.length > 2 * PLAIN_FIELDS_MAX) return null;
  const object: Record<string, unknown> = {};
  for (let at = 0; at < members.length; at += 2) {
    const name = members[at] as string;
    if (SPECIAL_NAME.test(name)) return null;
    object[name] = members[at + 1];
  }
  return object;
}

/** Makes an object from alternating names and values. The last field with a name counts. */
function* objectOf(
  members: readonly unknown[],
  { meter, keeps = () => true }: ParseOptions,
): Steps<object> {
  const fields = new Map<string, unknown>();
  for (let at = 0; at < members.length; at += 2) {
    if (meter(WORK.encodedValue)) yield;
    const name = members[at] as string;
    if (fields.has(name) || keeps(name, fields.size)) {
      fields.set(name, members[at + 1]);
    }
  }
  if (meter(WORK.lookup)) yield;
  // `JSON.parse` creates the object with all its names, and null for each value. Such an object is
  // compact in memory, and has even `__proto__` as an ordinary field.
  const layout = [...fields.keys()].map((name) =>
    `${JSON.stringify(name)}:null`
  );
  const object = JSON.parse(`{${layout.join()}}`);
  for (const [name, value] of fields) object[name] = value;
  return object;
}

/** Reads the tokens of a text. Each method skips the white space before its token. */
class Tokens {
  readonly #text: string;
  readonly #meter: Meter;
  #at = 0;
  /** The work since the last call of {@linkcode meter}. */
  #work = 0;

  constructor(text: string, meter: Meter) {
    this.#text = text;
    this.#meter = meter;
  }

  /** A {@linkcode Meter} that also reports the work of the methods that can't yield. */
  meter(moreWork: number): boolean {
    const work = this.#work + moreWork;
    this.#work = 0;
    return this.#meter(work);
  }

  /** Skips `character` and returns true if it is next. Pass "" to test for the end of the text. */
  skip(character: string): boolean {
    if (this.#peek() !== character) return false;
    this.#at++;
    return true;
  }

  expect(character: string): void {
    if (!this.skip(character)) throw this.#error();
  }

  /** The name of a field, with its colon. */
  name(): string {
    if (this.#peek() !== '"') throw this.#error();
    const name = this.#string();
    this.expect(":");
    return name;
  }

  scalar(): unknown {
    if (this.#peek() === '"') return this.#string();
    NUMBER.lastIndex = this.#at;
    if (NUMBER.test(this.#text)) return this.#number(NUMBER.lastIndex);
    for (const [word, value] of LITERALS) {
      if (!this.#text.startsWith(word, this.#at)) continue;
      this.#at += word.length;
      return value;
    }
    throw this.#error();
  }

  #number(end: number): number | bigint {
    const token = this.#takeUntil(end);
    const number = Number(token);
    if (Number.isSafeInteger(number) || !LONG_INTEGER.test(token)) {
      return number;
    }
    this.#work += token.length * WORK.encodedByte;
    return BigInt(token);
  }

  #string(): string {
    this.#work += WORK.jsonPart;
    const start = this.#at;
    const literal = this.#takeUntil(closingQuote(this.#text, start) + 1);
    try {
      return JSON.parse(literal);
    } catch {
      throw new JsonSyntaxError(start);
    }
  }

  #takeUntil(end: number): string {
    const token = this.#text.slice(this.#at, end);
    this.#at = end;
    this.#work += token.length * WORK.parsedByte;
    return token;
  }

  #peek(): string {
    if (this.#text.charCodeAt(this.#at) <= 0x20) {
      SPACE.lastIndex = this.#at;
      SPACE.test(this.#text);
      this.#at = SPACE.lastIndex;
    }
    return this.#text.charAt(this.#at);
  }

  #error(): SyntaxError {
    return new JsonSyntaxError(this.#at);
  }
}

/** The offset of the quote that ends the string whose first quote is at `start`. */
export function closingQuote(text: string, start: number): number {
  let at = text.indexOf('"', start + 1);
  for (; at >= 0; at = text.indexOf('"', at + 1)) {
    let backslashes = 0;
    while (text[at - backslashes - 1] === "\\") backslashes++;
    if (backslashes % 2 === 0) return at;
  }
  return text.length;
}
