/**
 * Remembers which fields of a schema are _steady_: they don't depend on the clock or on chance.
 * Reads and writes refuse a value that would differ in each read.
 *
 * Only a second run of a schema reveals a field that depends on the clock, and only if the clock
 * has moved since the first run. Two runs usually fall into one millisecond, so the first check of
 * each field waits for the next millisecond. It uses no timer, because a mirror's read and a
 * transaction's `put` must not become asynchronous. It takes less than a millisecond, and later
 * checks don't wait.
 *
 * Without the wait, a transform that stamps the time would pass, and its record could never be
 * read. Some cases still pass, such as a clock with steps of more than a millisecond, and a
 * transform that stamps only some records, if the field has passed its check in another record.
 *
 * @module
 */

import { isBytes, isDate } from "../../base/realms.ts";
import { wallClockMs } from "../../base/time/timer.ts";
import { MAX_DEPTH, type Path } from "../../proto/formats/extended_json.ts";
import { type Container, isContainer } from "../../proto/formats/json_text.ts";
import { fieldIdOf } from "./difference.ts";

/**
 * The most fields remembered for a schema, because each key of a dictionary counts as a field.
 * Further fields are checked without a wait.
 */
const FIELDS_MAX = 256;
/** Some runtimes, such as Cloudflare Workers, stop the clock while code runs. */
const CLOCK_READS_MAX = 100_000;
const ISO_TIME_LENGTH = "2026-01-15T10:00:00.000Z".length;

/** For each schema, the results of one kind of check of its fields. @internal */
export class SteadyFields {
  readonly #schemas = new WeakMap<object, Map<string, boolean>>();

  /** Whether a field was the same in two runs of the schema; undefined before its first check. */
  isSteady(schema: object, path: Path): boolean | undefined {
    return this.#schemas.get(schema)?.get(fieldIdOf(path));
  }

  /** Call between the two runs. Returns in a later millisecond if a field has had no check yet. */
  separateRuns(schema: object, paths: readonly Path[]): void {
    if ((this.#schemas.get(schema)?.size ?? 0) >= FIELDS_MAX) return;
    if (paths.every((path) => this.isSteady(schema, path) !== undefined)) {
      return;
    }
    const startMs = wallClockMs();
    for (let reads = 0; reads < CLOCK_READS_MAX; reads++) {
      if (wallClockMs() !== startMs) return;
    }
  }

  /** Notes the result of a field's check. */
  note(
    schema: object,
    { path, isSteady }: { path: Path; isSteady: boolean },
  ): void {
    const fields = this.#schemas.get(schema) ?? new Map<string, boolean>();
    this.#schemas.set(schema, fields);
    if (fields.size < FIELDS_MAX) fields.set(fieldIdOf(path), isSteady);
  }
}

/**
 * The paths of the dates, Unix milliseconds and ISO texts in a value that lie between `sinceMs` and
 * now. An unchanged value doesn't prove that such a field is steady: the program may have set the
 * field to the current time, and the schema may have overwritten it within the same millisecond.
 *
 * @internal
 */
export function currentTimesIn(value: unknown, sinceMs: number): Path[] {
  const nowMs = wallClockMs();
  const found: Path[] = [], path: (string | number)[] = [];
  const visit = (part: unknown) => {
    const ms = timeOf(part);
    if (ms >= sinceMs && ms <= nowMs) found.push([...path]);
    // An update keeps unknown fields, which other programs may have stored at any depth.
    if (!isContainer(part) || isBytes(part) || path.length > MAX_DEPTH) return;
    const isArray = Array.isArray(part);
    for (const name of Object.keys(part)) {
      path.push(isArray ? 0 : name);
      visit((part as Container)[name]);
      path.pop();
    }
  };
  visit(value);
  return found;
}

/** Converts a part of a value to Unix milliseconds; NaN if the part isn't a time. */
function timeOf(part: unknown): number {
  if (typeof part === "number") return part;
  if (typeof part !== "string") return isDate(part) ? part.getTime() : NaN;
  const isIsoTime = part.length === ISO_TIME_LENGTH && part.endsWith("Z");
  return isIsoTime ? Date.parse(part) : NaN;
}
