/**
 * Reads the times that people type or save: in flags, in queries, in the console and in imported
 * files. `Date.parse` would guess the zone and the order of day and month, and would take
 * 31 November for 1 December.
 *
 * @module
 */

import { unwrap } from "./json_wrappers.ts";

/** What {@linkcode typedTime} takes, for error messages. */
export const TIME_FORM = "a time with its zone, such as 2026-12-25T10:15:00Z";

/** RFC 3339, also without seconds, and with the shorter offsets of psql and `date +%z`. */
const TIME =
  /^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d)(:\d\d(?:\.\d+)?)? ?(Z|[+-]\d\d(?::?\d\d)?)$/i;
/** What `toISOString` prints for the years before 0 and after 9999, perhaps without `.000`. */
const DISTANT_TIME = /^[+-]\d{6}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{3})?Z$/;

/** True if a text is written like a time with its zone, whether or not that time exists. */
export function hasTimeForm(text: string): boolean {
  return TIME.test(text) || DISTANT_TIME.test(text);
}

/** Null unless the text is a time that has a zone and exists. Drops fractions of a millisecond. */
export function typedTime(text: string): Date | null {
  const [, day, minute, seconds = ":00", zone] = TIME.exec(text) ?? [];
  if (zone !== undefined) {
    const $date = `${day}T${minute}${seconds}${zone.toUpperCase()}`;
    return unwrap({ $date }) as Date | undefined ?? null;
  }
  const date = new Date(DISTANT_TIME.test(text) ? text : NaN);
  return date.toJSON()?.startsWith(text.slice(0, -1)) ? date : null;
}

/**
 * Why {@linkcode typedTime} refuses a text. The result ends a sentence that begins with the text,
 * or with its place, such as a flag.
 */
export function timeProblem(text: string): string {
  return hasTimeForm(text)
    ? "is a time that doesn't exist"
    : `is not ${TIME_FORM}`;
}
