/**
 * Cron expressions in time zones. croner 11.2.3 parses an expression, and finds the local times
 * that match it. This module finds the instants at which the clocks of a zone show these times,
 * because croner can only use the outdated zones of `Intl`.
 *
 * An expression with `*` in the minute or the hour follows the clock: it occurs whenever the clock
 * shows a matching time. Any other expression has "fixed times", and each of them occurs once, when
 * the clock first reaches or passes it. Vixie cron makes the same distinction.
 *
 * A local time is a number here: the Unix time at which a clock in UTC would show that time.
 *
 * Nodes may have different rules for a zone, so replicas must not compute occurrences while they
 * apply the log.
 *
 * @module
 */

import { Cron } from "croner";
import { DkvError } from "../errors.ts";
import {
  fixedZone,
  periodsFrom,
  type TimeZone,
  type TimeZones,
} from "./time_zone.ts";

/** An expression of five or six fields, and the name of a time zone; empty for UTC. */
export interface CronTiming {
  readonly cron: string;
  readonly timeZone: string;
}

/** An instant at which an expression occurs. */
export interface Occurrence {
  /** The Unix time. */
  readonly atMs: number;
  /** The local time that matches the expression. The clocks may have skipped it. */
  readonly localMs: number;
}

const MINUTE_MS = 60_000;
const DAY_MS = 24 * 60 * MINUTE_MS;
/** No zone is this far from UTC, and none has changed its clocks by this much at once. */
const SHIFT_MS_MAX = 2 * DAY_MS;
/**
 * How far ahead the next occurrence may be. Every date comes on every day of the week within 40
 * years. Without a limit, the search would go through centuries for an expression whose times the
 * clocks always skip.
 */
const SEARCH_MS_MAX = 41 * 365 * DAY_MS;

/** A cron expression with the rules of its time zone. */
export class CronSchedule {
  readonly #expression: Expression;
  readonly #zone: TimeZone;

  /** @throws {DkvError} MALFORMED if the expression is invalid, or `zones` lacks the zone */
  constructor({ cron, timeZone }: CronTiming, zones: TimeZones) {
    this.#expression = new Expression(cron);
    this.#zone = zoneOf(timeZone, zones);
  }

  /**
   * The first occurrence after the Unix time `afterMs`; null if there is none.
   *
   * `lastLocalMs` is the local time of the previous occurrence. If other rules for the zone were
   * used for that occurrence, the present rules may place it after `afterMs`, and a fixed time
   * would occur twice.
   */
  next(afterMs: number, lastLocalMs = 0): Occurrence | null {
    if (this.#expression.followsClock) return this.#nextOnClock(afterMs);
    const passedMs = Math.max(this.#latestLocalMs(afterMs), lastLocalMs);
    const localMs = this.#expression.nextLocalMs(passedMs);
    return localMs === null ? null : this.#reaching(localMs);
  }

  /**
   * Corrects the next occurrence, which was computed with other rules for the zone. A fixed time
   * keeps its local time, `localMs`, even if that has passed by now: a new search from the present
   * could lose the occurrence, or repeat the previous occurrence. `localMs` is 0 if it is unknown.
   */
  corrected(localMs: number, nowMs: number): Occurrence | null {
    return this.#expression.followsClock || localMs === 0
      ? this.next(nowMs)
      : this.#reaching(localMs);
  }

  /** The first instant after `afterMs` at which the clock shows a matching time. */
  #nextOnClock(afterMs: number): Occurrence | null {
    const periods = periodsFrom(this.#zone, afterMs + 1);
    for (const { startMs, endMs, offsetMs } of periods) {
      if (startMs > afterMs + SEARCH_MS_MAX) break;
      const localMs = this.#expression.nextLocalMs(startMs + offsetMs - 1);
      if (localMs === null) break;
      const atMs = localMs - offsetMs;
      if (atMs < endMs) return { atMs, localMs };
    }
    return null;
  }

  /**
   * The latest local time that the clock has shown until the Unix time `untilMs`. Just after the
   * clock was set back, that is later than the time that it shows.
   */
  #latestLocalMs(untilMs: number): number {
    let latestMs = -Infinity;
    const periods = periodsFrom(this.#zone, untilMs - SHIFT_MS_MAX);
    for (const { endMs, offsetMs } of periods) {
      latestMs = Math.max(latestMs, Math.min(endMs - 1, untilMs) + offsetMs);
      if (endMs > untilMs) break;
    }
    return latestMs;
  }

  /** The first instant at which the clock shows a local time, or jumps past it. */
  #reaching(localMs: number): Occurrence | null {
    const periods = periodsFrom(this.#zone, localMs - SHIFT_MS_MAX);
    for (const { startMs, endMs, offsetMs } of periods) {
      const atMs = Math.max(startMs, localMs - offsetMs);
      if (atMs < endMs) return { atMs, localMs };
    }
    return null;
  }
}

/** A parsed expression, which knows only local times. */
class Expression {
  /** True if the minute or the hour has a wildcard. */
  readonly followsClock: boolean;
  readonly #job: Cron;
  /**
   * The last search and its result. Each period of a zone needs a search, so a rare expression
   * would otherwise go through the same years dozens of times.
   */
  #last = { afterMs: 0, nextMs: 0 };

  /** @throws {DkvError} MALFORMED */
  constructor(cron: string) {
    const fields = cron.trim().toLowerCase().split(/\s+/);
    try {
      // croner would take a text with a colon for a single date, instead of a cron expression.
      if (cron.includes(":")) throw new Error("it contains a colon");
      // A plus sign is an extension of croner. With it, the search for a day that never comes would
      // block the node for seconds.
      if (cron.includes("+")) throw new Error("it contains a plus sign");
      // For a wrong number of fields, croner's message also offers seven, which it then refuses.
      if (!cron.includes("@") && fields.length !== 5 && fields.length !== 6) {
        throw new Error(
          `it needs 5 fields, or 6 with seconds, not ${fields.length}`,
        );
      }
      this.#job = new Cron(cron, {
        mode: "5-or-6-parts",
        sloppyRanges: true,
        utcOffset: 0,
      });
    } catch (cause) {
      // croner's message would blame a field that is right in AWS, such as `MON-FRI` as a month.
      checkNotFromAws(cron);
      const text = `The cron expression ${JSON.stringify(cron)} is invalid: ${
        (cause as Error).message
      }`;
      const advice =
        "write minute, hour, day, month and weekday, such as `0 9 * * 1-5`";
      throw new DkvError("MALFORMED", text, { cause, advice });
    }

    // croner also accepts `?` for `*`, and `/5` for `*/5`.
    this.followsClock = fields[0] === "@hourly" ||
      fields.slice(-5, -3).some((field) => /[*?]|(^|,)\//.test(field));
  }

  /** The first matching local time after the local time `afterMs`; null if there is none. */
  nextLocalMs(afterMs: number): number | null {
    const last = this.#last;
    if (last.afterMs <= afterMs && afterMs < last.nextMs) return last.nextMs;
    const nextMs = this.#job.nextRun(new Date(afterMs))?.getTime() ?? null;
    if (nextMs !== null) this.#last = { afterMs, nextMs };
    return nextMs;
  }
}

/**
 * Finds a zone by its name, or by an offset such as `+05:30`.
 *
 * @throws {DkvError} MALFORMED
 */
function zoneOf(name: string, zones: TimeZones): TimeZone {
  if (name === "") return fixedZone(0);
  const [, sign, hours, minutes = "0"] =
    name.match(/^([+-])([01]\d|2[0-3])(?::?([0-5]\d))?$/) ?? [];
  if (sign !== undefined) {
    const offsetMs = (60 * Number(hours) + Number(minutes)) * MINUTE_MS;
    return fixedZone(sign === "-" ? -offsetMs : offsetMs);
  }
  const zone = zones.find(name);
  if (zone !== null) return zone;
  throw new DkvError(
    "MALFORMED",
    `The time zone ${JSON.stringify(name)} isn't in tzdata ${zones.version}, ` +
      "which this node uses. Use a name such as Europe/Berlin, or update the node's tzdata",
  );
}

/**
 * Where {@linkcode everOccurs} starts its search. For an expression that never occurs, croner tries
 * every month until the year 9999, which is slow. The calendar repeats after 28 years, so the last
 * 28 years have every date on every day of the week, and are enough to search.
 */
const LAST_CYCLE_MS = Date.UTC(9970, 0);

/**
 * False for an expression such as February 30. The result doesn't depend on a time zone, so all
 * nodes agree on it.
 *
 * @throws {DkvError} MALFORMED if the expression is invalid
 */
export function everOccurs(cron: string): boolean {
  return new Expression(cron).nextLocalMs(LAST_CYCLE_MS) !== null;
}

/**
 * Refuses the six fields of AWS: minute, hour, day, month, weekday and year, with `?` for either
 * the day or the weekday. croner would take the first field for seconds, and that `?` for any hour
 * or any month, so "daily at noon" would occur every hour. {@linkcode CronSchedule} accepts such an
 * expression, because stored schedules may have one.
 *
 * @throws {DkvError} MALFORMED
 */
export function checkNotFromAws(cron: string): void {
  const fields = cron.trim().split(/\s+/);
  if (fields.length !== 6 || (fields[2] !== "?" && fields[4] !== "?")) return;
  throw new DkvError(
    "MALFORMED",
    `The cron expression ${
      JSON.stringify(cron)
    } has the six fields of AWS, which end with the year. ` +
      "In dkv, the first of six fields is for seconds",
    {
      advice:
        "leave out the year, and write weekdays as names, because Sunday is 1 in AWS and 0 in dkv",
    },
  );
}

/** By this time, every zone has only its yearly rule left, and no changes for single years. */
const YEARLY_RULES_MS = Date.UTC(2101, 0);

/**
 * Checks the time zone of an expression for which {@linkcode everOccurs} is true.
 *
 * @throws {DkvError} MALFORMED if `zones` lacks the zone, or if the clocks of the zone skip all
 *   times of the expression in every year
 */
export function checkTimeZone(timing: CronTiming, zones: TimeZones): void {
  if (new CronSchedule(timing, zones).next(YEARLY_RULES_MS) !== null) return;
  throw new DkvError(
    "MALFORMED",
    `The cron expression ${JSON.stringify(timing.cron)} never occurs, ` +
      `because the clocks of ${timing.timeZone} skip its times`,
  );
}
