/**
 * Cron expressions with time zones, by croner 11.2.0. The results depend on the time zone data of
 * the runtime, so replicas must not compute them while they apply the log.
 *
 * @module
 */

import { Cron } from "croner";
import { DkvError } from "./errors.ts";

/** An expression of five or six fields, and the name of a time zone; empty for UTC. */
export interface CronTiming {
  readonly cron: string;
  readonly timeZone: string;
}

/**
 * The first occurrence after a Unix time, in milliseconds; null if there is none.
 *
 * @throws {DkvError} MALFORMED
 */
export function nextOccurrence(
  { cron, timeZone }: CronTiming,
  afterMs: number,
): number | null {
  try {
    // croner would take a text with a colon for a single date, instead of a cron expression.
    if (cron.includes(":")) throw new Error("it contains a colon");
    // A plus sign is an extension of croner. With it, the search for a day that never comes would
    // block the node for seconds.
    if (cron.includes("+")) throw new Error("it contains a plus sign");
    const job = new Cron(cron, {
      mode: "5-or-6-parts",
      sloppyRanges: true,
      ...timeZone === "" ? { utcOffset: 0 } : { timezone: timeZone },
    });
    return job.nextRun(new Date(afterMs))?.getTime() ?? null;
  } catch (cause) {
    const text = `The cron expression ${
      JSON.stringify(cron)
    } in the time zone ${JSON.stringify(timeZone || "UTC")} is invalid: ${
      (cause as Error).message
    }`;
    throw new DkvError("MALFORMED", text, { cause });
  }
}

/**
 * Where {@linkcode everOccurs} starts its search. For an expression that never occurs, croner tries
 * every month until the year 9999, which is slow. The calendar repeats after 28 years, so the last
 * 28 years have every date on every day of the week, and are enough to search.
 */
const LAST_CYCLE_MS = Date.UTC(9970, 0);

/** False for an expression such as February 30. Throws like {@linkcode nextOccurrence}. */
export function everOccurs(timing: CronTiming): boolean {
  return nextOccurrence(timing, LAST_CYCLE_MS) !== null;
}
