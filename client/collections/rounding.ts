/**
 * Refuses a migration in which the schema's conversion of a stored number loses digits, as
 * `z.coerce.number()` does with a 64-bit id, or `z.coerce.string()` with a long fraction. The error
 * of a read advises such a migration, and following that advice must not damage a record.
 *
 * @module
 */

import type { Path } from "../../proto/formats/extended_json.ts";
import { encodeValue } from "../../proto/formats/index_value.ts";
import { membersOf } from "../../proto/formats/json_text.ts";
import { differences, partAt } from "./difference.ts";
import { InvalidValueError } from "./schema.ts";

/**
 * Checks the numbers, bare or in strings, that the program has left as they were in `input`, and
 * that have another type in the schema's `output`.
 *
 * @throws {InvalidValueError}
 * @internal
 */
export function checkNotRounded(
  { key, text, stored }: { key: string; text: string; stored: unknown },
  { input, output }: { input: unknown; output: unknown },
): void {
  const textAt = textsByPath(text);
  for (const { path, kind } of differences(input, output)) {
    const from = partAt(input, path), to = partAt(output, path);
    if (kind !== "retyped" || from !== partAt(stored, path)) continue;
    if (typeof from === "object") continue;
    if (typeof to === "object" || Number(to) !== Number(from)) continue;
    const digits = typeof from === "number"
      ? textAt(path)
      : String(from).trim();
    if (!areDifferentNumbers(digits, String(to))) continue;
    throw new InvalidValueError(key, {
      problem: "would lose digits",
      issues: [{ message: "the schema's conversion rounds the number", path }],
      advice:
        "convert the field in the function of migrate(), which also gets the stored text",
    });
  }
}

/** Compares two texts by their exact decimal values. False unless both are numbers. */
function areDifferentNumbers(first: string, second: string): boolean {
  const a = encodeValue({ $numberDecimal: first });
  const b = encodeValue({ $numberDecimal: second });
  return a !== null && b !== null && a !== b;
}

/**
 * Returns a function that finds the text of a part of JSON, and splits each container only once.
 */
function textsByPath(text: string): (path: Path) => string {
  const containers = new Map<string, Map<string | number, string>>();
  return (path) =>
    path.reduce<string>((container, step) => {
      const members = containers.get(container) ??
        new Map(membersOf(container).map(({ step, value }) => [step, value]));
      containers.set(container, members);
      return members.get(step)!;
    }, text.trim());
}
