/**
 * Cron expressions with time zones, by croner 11.2.0. The results depend on the time zone data of the
 * runtime, so replicas must not compute them while they apply the log.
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
    // croner would take the text for a date.
    if (cron.includes(":")) throw new Error("it contains a colon");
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
