/**
 * Reads from a JSON text what `JSON.parse` loses: the digits of large integers, and the text of
 * each member. `JSON.parse` alone decides what is valid. No function here is recursive, because the
 * size of a replica's stack must not decide whether a record is in an index.
 *
 * @see docs/decisions.md#an-update-edits-the-stored-text
 * @module
 */

/**
 * A field of an object or an element of an array. Its three texts fill the space between commas.
 */
export interface Member {
  /** The name of the field, without escapes, or the position of the element. */
  readonly step: string | number;
  /** White space, and the name and colon of a field. */
  readonly before: string;
  readonly value: string;
  /** White space. */
  readonly after: string;
}

/** An object or an array, for code that treats both alike. */
export type Container = Record<string, unknown>;

/** Matches every JSON text that has an integer with 16 or more digits, and a few other texts. */
const MAY_HAVE_LONG_INTEGER = /(?:^|[\s:,[-])\d{16}/;
/** Has an upper limit, because converting millions of digits would stall a node. */
const LONG_INTEGER = /^-?\d{16,10000}$/;

/**
 * Like `JSON.parse`, but an integer from ±2^53 on becomes a bigint, if it is written without a
 * fraction or an exponent, in at most 10,000 digits.
 *
 * @throws {SyntaxError}
 */
export function parseExactly(text: string): unknown {
  const value = JSON.parse(text);
  if (!MAY_HAVE_LONG_INTEGER.test(text)) return value;
  // A second parse has the same structure, with the digits in place of each rounded number.
  const root = { value };
  const pending: [Container, Container][] = [
    [root, { value: JSON.parse(quoteLargeIntegers(text)) }],
  ];
  for (const [rounded, quoted] of pending) {
    for (const name of Object.keys(rounded)) {
      const part = rounded[name], exact = quoted[name];
      if (isContainer(part)) pending.push([part, exact as Container]);
      else if (part !== exact) rounded[name] = BigInt(exact as string);
    }
  }
  return root.value;
}

/** Whether a part of parsed JSON is an object or an array. */
export function isContainer(json: unknown): json is Container {
  return typeof json === "object" && json !== null;
}

/** Counts the objects, arrays and commas of a text, which needn't be valid, without parsing it. */
export function countParts(text: string): number {
  let count = 0;
  for (let at = 0; at < text.length; at++) {
    const character = text[at];
    if (character === '"') at = closingQuote(text, at);
    else if (character === "," || character === "{" || character === "[") {
      count++;
    }
  }
  return count;
}

/** Splits the valid JSON of an object or array. Fields with the same name are all returned. */
export function membersOf(text: string): Member[] {
  const members: Member[] = [];
  let depth = 0, start = 0, valueStart = 0;
  const endMember = (end: number) => {
    const rest = text.slice(valueStart, end).trimStart();
    const value = rest.trimEnd();
    if (value === "") return;
    members.push({
      step: valueStart === start
        ? members.length
        : unquoted(text.slice(start, valueStart - 1).trim()),
      before: text.slice(start, end - rest.length),
      value,
      after: rest.slice(value.length),
    });
    start = valueStart = end + 1;
  };
  for (let at = 0; at < text.length; at++) {
    switch (text[at]) {
      case '"':
        at = closingQuote(text, at);
        break;
      case "{":
      case "[":
        if (++depth === 1) start = valueStart = at + 1;
        break;
      case ":":
        if (depth === 1) valueStart = at + 1;
        break;
      case ",":
        if (depth === 1) endMember(at);
        break;
      case "}":
      case "]":
        if (--depth === 0) endMember(at);
    }
  }
  return members;
}

/** Turns the integers that a number can't hold into strings. `text` must be valid JSON. */
function quoteLargeIntegers(text: string): string {
  const tokens = /"|-?\d[\d.eE+-]*/g;
  let quoted = "";
  let copied = 0;
  for (let match = tokens.exec(text); match; match = tokens.exec(text)) {
    const [token] = match;
    if (token === '"') {
      tokens.lastIndex = closingQuote(text, match.index) + 1;
    } else if (LONG_INTEGER.test(token) && !Number.isSafeInteger(+token)) {
      quoted += `${text.slice(copied, match.index)}"${token}"`;
      copied = tokens.lastIndex;
    }
  }
  return quoted + text.slice(copied);
}

/** The offset of the quote that ends the string whose first quote is at `start`. */
function closingQuote(text: string, start: number): number {
  let at = text.indexOf('"', start + 1);
  for (; at >= 0; at = text.indexOf('"', at + 1)) {
    let backslashes = 0;
    while (text[at - backslashes - 1] === "\\") backslashes++;
    if (backslashes % 2 === 0) return at;
  }
  return text.length;
}

function unquoted(literal: string): string {
  return literal.includes("\\") ? JSON.parse(literal) : literal.slice(1, -1);
}
