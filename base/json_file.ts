/**
 * Parses a JSON file that a person has written, and names the line of a mistake. `JSON.parse` often
 * names no place, quotes the text around the mistake, which may be a secret, and silently takes the
 * last of two fields with one name.
 *
 * @module
 */

import {
  closingQuote,
  JsonSyntaxError,
  parseInSteps,
} from "./encoding/json_parser.ts";
import { countLineEnds } from "./encoding/text.ts";
import { show } from "./json_schema.ts";
import { allSteps } from "./resources/scheduler.ts";
import { UNMETERED } from "./resources/work.ts";

/**
 * The likely causes of a mistake. Each pattern is tested on the rest of the file, starting at the
 * last visible character before the mistake.
 */
const CAUSES: readonly (readonly [RegExp, string])[] = [
  [/^,\s*[\]}]/, "remove the comma after the last item"],
  [/^.?\s*(\/[/*]|#)/, "JSON has no comments"],
  [/^.?\s*['‘’“”„]/, "use straight double quotes"],
  [/^.?\s*$/, "the file ends too early"],
];

/**
 * @param refuse gets the first mistake, such as `not JSON: JSON has no comments`, and its line.
 */
export function parseJsonFile(
  text: string,
  refuse: (problem: string, line: number) => never,
): unknown {
  const lineAt = (offset: number) => 1 + countLineEnds(text.slice(0, offset));
  let json: unknown;
  try {
    json = JSON.parse(text);
  } catch {
    const offset = offsetOfMistake(text);
    const before = text.slice(0, offset).trimEnd();
    const around = text.slice(Math.max(0, before.length - 1));
    const [, cause = "check the commas, brackets and double quotes"] =
      CAUSES.find(([pattern]) => pattern.test(around)) ?? [];
    const isComma = CAUSES[0]![0].test(around);
    refuse(`not JSON: ${cause}`, lineAt(isComma ? before.length : offset));
  }
  const repeated = repeatedField(text);
  if (repeated === null) return json;
  refuse(`the field ${show(repeated.name)} occurs twice`, lineAt(repeated.at));
}

function offsetOfMistake(text: string): number {
  try {
    allSteps(parseInSteps(text, { meter: UNMETERED }));
    return 0;
  } catch (error) {
    if (!(error instanceof JsonSyntaxError)) throw error;
    return error.offset;
  }
}

/** The first field of valid JSON whose object already has a field with that name. */
function repeatedField(text: string): { name: string; at: number } | null {
  /** The names so far in each open object. */
  const open: Set<string>[] = [];
  let start = 0, end = 0;
  for (let at = 0; at < text.length; at++) {
    if (text[at] === "{") open.push(new Set());
    else if (text[at] === "}") open.pop();
    else if (text[at] === '"') {
      start = at;
      end = at = closingQuote(text, at);
    } else if (text[at] === ":") {
      const name: string = JSON.parse(text.slice(start, end + 1));
      if (open.at(-1)!.has(name)) return { name, at: start };
      open.at(-1)!.add(name);
    }
  }
  return null;
}
