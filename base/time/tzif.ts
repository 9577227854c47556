/**
 * Reads TZif, the format of the files in `/usr/share/zoneinfo` (RFC 9636). A file has a table of
 * the changes of one zone's clocks, and then a footer with the yearly rule for all later changes.
 * Many systems end the table in the past, so a reader that ignored the footer would miss today's
 * daylight saving time.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import type { TimeZone, ZonePeriod } from "./time_zone.ts";

const HEADER_BYTES = 44;
/** A "local time type": the offset in seconds as 4 bytes, and 2 bytes that dkv doesn't need. */
const TYPE_BYTES = 6;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** The yearly rule is applied until this year, in which dkv's own copy of the zones ends, too. */
const LAST_YEAR = 2499;

const ABBREVIATION = "(?:[A-Za-z]+|<[^>]+>)";
const DURATION = "[+-]?\\d+(?::\\d+){0,2}";
const CHANGE = `(M\\d+\\.\\d\\.\\d|J?\\d+)(?:/(${DURATION}))?`;
/**
 * The footer has the syntax of POSIX's variable TZ. `CET-1CEST,M3.5.0,M10.5.0/3` means: standard
 * time is one hour ahead of UTC, and daylight saving time lasts from the last Sunday of March at
 * 2:00, the default, to the last Sunday of October at 3:00.
 */
const FOOTER_REGEXP = new RegExp(
  `^${ABBREVIATION}(${DURATION})(?:${ABBREVIATION}(${DURATION})?,${CHANGE},${CHANGE})?$`,
);

/** From the Unix time `atMs` on, the local time is `offsetMs` ahead of UTC. */
interface Change {
  readonly atMs: number;
  readonly offsetMs: number;
}

/**
 * Reads the zone in a TZif file of version 2 or later.
 *
 * @throws {Error} if the file is damaged, or has another format
 */
export function parseTzif(bytes: Uint8Array): TimeZone {
  return parseUntil(bytes, LAST_YEAR);
}

/** Throws like {@linkcode parseTzif}, but is much faster, since it applies no yearly rule. */
export function checkTzif(bytes: Uint8Array): void {
  parseUntil(bytes, 0);
}

/** Reads a file, and applies its yearly rule until `lastYear`. */
function parseUntil(bytes: Uint8Array, lastYear: number): TimeZone {
  const file = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  // The table comes twice: first with times of 4 bytes for old programs, then with 8 bytes.
  const rest = file.subarray(layoutOf(file, 4).end);
  const { count, indexesStart, typesStart, end } = layoutOf(rest, 8);
  const offsetMsOf = (type: number) =>
    1000 * rest.readInt32BE(typesStart + TYPE_BYTES * type);
  const changes = Array.from({ length: count }, (_, index): Change => ({
    atMs: 1000 * Number(rest.readBigInt64BE(HEADER_BYTES + 8 * index)),
    offsetMs: offsetMsOf(rest.readUInt8(indexesStart + index)),
  }));
  const footer = rest.toString("latin1", end).match(/^\n(.*)\n/)?.[1];
  if (footer === undefined) throw new Error("it is truncated");
  const afterMs = changes.at(-1)?.atMs ?? -Infinity;
  changes.push(...yearlyChanges(footer, { afterMs, lastYear }));
  const periods: ZonePeriod[] = [];
  let offsetMs = offsetMsOf(0);
  for (const change of changes) {
    periods.push({ endMs: change.atMs, offsetMs });
    offsetMs = change.offsetMs;
  }
  return [...periods, { endMs: Infinity, offsetMs }];
}

/** Reads a header, and returns the number of changes and the positions of the parts after it. */
function layoutOf(block: Buffer, timeBytes: number) {
  if (!/^TZif[2-9]$/.test(block.toString("latin1", 0, 5))) {
    throw new Error("it isn't a complete TZif file of version 2 or later");
  }
  if (block.length < HEADER_BYTES) throw new Error("it is truncated");
  const flagBytes = block.readUInt32BE(20) + block.readUInt32BE(24);
  const leapSeconds = block.readUInt32BE(28);
  const count = block.readUInt32BE(32);
  const types = block.readUInt32BE(36);
  const abbreviationBytes = block.readUInt32BE(40);
  // The times in such a file count leap seconds, which Unix time leaves out.
  if (leapSeconds > 0) throw new Error("it has leap seconds");
  const indexesStart = HEADER_BYTES + count * timeBytes;
  const typesStart = indexesStart + count;
  const end = typesStart + types * TYPE_BYTES + abbreviationBytes + flagBytes;
  if (end > block.length) throw new Error("it is truncated");
  return { count, indexesStart, typesStart, end };
}

/** The changes after a Unix time that the rule in a footer makes, in the order of time. */
function yearlyChanges(
  footer: string,
  { afterMs, lastYear }: { afterMs: number; lastYear: number },
): Change[] {
  if (footer === "") return [];
  const match = footer.match(FOOTER_REGEXP);
  if (match === null) throw new Error(`it has the unknown rule ${footer}`);
  const [, standard, daylight, firstDay, firstTime, lastDay, lastTime] = match;
  if (firstDay === undefined || lastDay === undefined) return [];
  // POSIX counts hours west of Greenwich, so its offsets have the opposite sign.
  const standardMs = 0 - durationMsOf(standard!);
  const daylightMs = daylight === undefined
    ? standardMs + HOUR_MS
    : 0 - durationMsOf(daylight);
  // The rule gives the time of each change as the clocks show it before that change.
  const beginMs = durationMsOf(firstTime ?? "2") - standardMs;
  const endMs = durationMsOf(lastTime ?? "2") - daylightMs;
  const changes: Change[] = [];
  const firstYear = new Date(Math.max(0, afterMs)).getUTCFullYear() - 1;
  for (let year = firstYear; year <= lastYear; year++) {
    changes.push(
      { atMs: midnightMsOf(firstDay, year) + beginMs, offsetMs: daylightMs },
      { atMs: midnightMsOf(lastDay, year) + endMs, offsetMs: standardMs },
    );
  }
  // South of the equator, daylight saving time ends earlier in the year than it begins.
  return changes.filter(({ atMs }) => atMs > afterMs)
    .sort((a, b) => a.atMs - b.atMs);
}

/** Converts hours with optional minutes and seconds, such as `-3:30`, to milliseconds. */
function durationMsOf(text: string): number {
  const [hours = 0, minutes = 0, seconds = 0] = text.split(":").map(Number);
  const totalMs = Math.abs(hours) * HOUR_MS + (60 * minutes + seconds) * 1000;
  return text.startsWith("-") ? -totalMs : totalMs;
}

/**
 * The Unix time at which a day of a footer's rule begins in UTC. `M3.2.0` is the second Sunday of
 * March, and week 5 means the last. `J60` counts days from 1 and leaves out February 29, and a
 * plain number counts all days from 0.
 */
function midnightMsOf(day: string, year: number): number {
  if (day.startsWith("J")) {
    const number = Number(day.slice(1));
    return number < 60
      ? Date.UTC(year, 0, number)
      : Date.UTC(year, 2, number - 59);
  }
  if (!day.startsWith("M")) return Date.UTC(year, 0, 1 + Number(day));
  const [month = 0, week = 0, weekday = 0] = day.slice(1).split(".").map(
    Number,
  );
  const monthMs = Date.UTC(year, month - 1);
  const daysToFirst = (weekday - new Date(monthMs).getUTCDay() + 7) % 7;
  const dayMs = monthMs + (daysToFirst + 7 * (week - 1)) * DAY_MS;
  return dayMs < Date.UTC(year, month) ? dayMs : dayMs - 7 * DAY_MS;
}
