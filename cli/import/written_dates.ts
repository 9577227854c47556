/**
 * Reads the days and times of an imported file, as banks and spreadsheets of any country write
 * them. A form with one reading is taken, such as `2026/03/04` or `4 Mar 2026`. A form with several
 * needs an option, even if its numbers leave no doubt: otherwise, one week's statement would
 * import, and the next week's statement wouldn't.
 *
 * @module
 */

import { periodsFrom, type TimeZone } from "../../base/time/time_zone.ts";
import {
  hasTimeForm,
  timeProblem,
  typedTime,
} from "../../proto/formats/typed_time.ts";
import { CommandError } from "../exit.ts";

/** What the user has said, by the names of the flags in `flags.ts`. */
export interface DateStyle {
  readonly "date-order"?: "dmy" | "mdy" | "ymd" | undefined;
  /** The earliest of the hundred years that two digits may mean. */
  readonly "first-year"?: number | undefined;
  /** The zone of days and times that have none. */
  readonly zone?: TimeZone | undefined;
}

/** Every time zone is less than a day from UTC. */
const DAY_MS = 86_400_000;
/** Three parts with separators, or six or eight digits. A time may follow. */
const DAY =
  /^(?:(\d{1,4}|[a-z]{3,9})(?:[./-] ?| )(\d\d?|[a-z]{3,9})(?:[./,-] ?| )(\d{1,4})\.?|(\d{6}|\d{8}))(?:(?:T|,? {1,2})(.+))?$/i;
const TIME =
  /^(\d\d?)(:\d\d(?::\d\d(?:\.\d+)?)?)(?:\s?([ap])m)?(?: ?(Z|UTC|GMT|[+-]\d\d(?::?\d\d)?))?$/i;
const MONTHS =
  "january february march april may june july august september october november december"
    .split(" ");

/**
 * Null if the text has no known form. Without a zone, a day begins at midnight in UTC, as for
 * `new Date`.
 *
 * @throws {CommandError} whose message follows the name of the field.
 */
export function dateOf(text: string, style: DateStyle): Date | null {
  const exact = typedTime(text);
  if (exact !== null) return exact;
  const [, a, b, c, digits, writtenTime] = DAY.exec(text) ?? [];
  const parts = digits ? partsOf(digits, style) : a && [a, b!, c!];
  const day = parts && isoDayOf(parts, style), isDay = !writtenTime;
  const time = isoTimeOf(writtenTime ?? "00:00");
  if (!day || time === null) return null;
  const iso = `${day}T${time}`, hasZone = hasTimeForm(iso);
  const inUtc = hasZone ? iso : `${iso}Z`;
  const order = style["date-order"];
  const date = typedTime(inUtc) ??
    refuse(timeProblem(inUtc) + (order ? ` with --date-order ${order}` : ""));
  if (hasZone) return date;
  const { zone } = style;
  if (zone !== undefined) return instantOf(date.getTime(), { zone, isDay });
  return isDay ? date : refuse(
    "is not a day or a time with its zone. Name the zone, as in --zone UTC or --zone Europe/Berlin",
  );
}

/** Splits a day without separators, such as `20260304` or `040326`. */
function partsOf(digits: string, style: DateStyle): string[] {
  const form = orderOf(style) === "ymd" ? /(.+)(..)(..)/ : /(..)(..)(.+)/;
  return form.exec(digits)!.slice(1);
}

function orderOf(style: DateStyle): string {
  return style["date-order"] ?? refuse(
    "doesn't show the order of day, month and year. Pass --date-order dmy, mdy or ymd",
  );
}

/** Such as `2026-03-04`. Null if the parts aren't a day, a month and a year. */
function isoDayOf(parts: readonly string[], style: DateStyle): string | null {
  const nameAt = parts.findIndex((part) => !/^\d/.test(part));
  const order = /^\d{4}/.test(parts[0]!)
    ? "ymd"
    : nameAt === 0
    ? "mdy"
    : nameAt === 1 && parts[2]!.length === 4
    ? "dmy"
    : orderOf(style);
  const [year, month, day] = [..."ymd"].map((letter) =>
    parts[order.indexOf(letter)]!.toLowerCase()
  ) as [string, string, string];
  const number = nameAt < 0
    ? month
    : `${MONTHS.findIndex((name) => name.startsWith(month)) + 1 || ""}`;
  const isDay = /^(\d\d){1,2} \d\d? \d\d?$/.test(`${year} ${number} ${day}`);
  if (!isDay) return null;
  return [yearOf(year, style), number, day]
    .map((part) => part.padStart(2, "0")).join("-");
}

function yearOf(year: string, style: DateStyle): string {
  if (year.length === 4) return year;
  const first = style["first-year"] ?? refuse(
    "has a year without its century. Name the earliest year that it may mean, as in --first-year 2000",
  );
  return `${first + (Number(year) + 100 - first % 100) % 100}`;
}

/** Such as `09:05` or `21:05:30+01:00`. Null if the text is no time of day. */
function isoTimeOf(text: string): string | null {
  const [, digits, rest, half, zone = ""] = TIME.exec(text) ?? [];
  if (digits === undefined || (half && Number(digits) > 12)) return null;
  const hour = half ? Number(digits) % 12 + (/p/i.test(half) ? 12 : 0) : digits;
  return `${hour}`.padStart(2, "0") + rest + zone.replace(/UTC|GMT/i, "Z");
}

/**
 * The instant at which the clocks of a zone show a time, or with `isDay`, begin a day. `localMs` is
 * that time, read as if it were in UTC.
 */
function instantOf(
  localMs: number,
  { zone, isDay }: { zone: TimeZone; isDay: boolean },
): Date {
  const instants: Date[] = [];
  for (
    const { startMs, endMs, offsetMs } of periodsFrom(zone, localMs - DAY_MS)
  ) {
    if (startMs > localMs + DAY_MS) break;
    const ms = localMs - offsetMs;
    if (ms >= endMs) continue;
    // Some zones skip midnight when summer time begins.
    if (isDay) return new Date(Math.max(ms, startMs));
    if (ms >= startMs) instants.push(new Date(ms));
  }
  if (instants.length === 1) return instants[0]!;
  const fate = instants.length === 0 ? "skip" : "show twice";
  refuse(
    `is a time that the clocks of --zone ${fate}. Write it with its offset, such as +01:00`,
  );
}

function refuse(problem: string): never {
  throw new CommandError(problem);
}
