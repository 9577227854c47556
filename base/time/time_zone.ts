/**
 * The rules of time zones. dkv doesn't take them from `Intl`, whose rules are compiled into Deno:
 * they can be a year old, and operators can't update them. `cluster/time_zone_source.ts` chooses
 * the rules that a node uses.
 *
 * @module
 */

/** A stretch of time in which the clocks of a zone aren't changed. */
export interface ZonePeriod {
  /** The Unix time of the next change of the clocks; Infinity if they never change again. */
  readonly endMs: number;
  /** How far the local time is ahead of UTC. */
  readonly offsetMs: number;
}

/** The periods of a time zone, in the order of time. The last period never ends. */
export type TimeZone = readonly ZonePeriod[];

/** All zones of one release of the IANA time zone database, which is also called tzdata. */
export interface TimeZones {
  /** The release, such as `2026f`. As texts, later releases sort after earlier releases. */
  readonly version: string;
  /** The zone with a name such as `Europe/Berlin`, in any case; null if there is no such zone. */
  find(name: string): TimeZone | null;
}

/** A zone whose clocks are never changed. */
export function fixedZone(offsetMs: number): TimeZone {
  return [{ endMs: Infinity, offsetMs }];
}

/** The periods of a zone from a Unix time on, each with the first instant that it covers. */
export function* periodsFrom(
  zone: TimeZone,
  fromMs: number,
): Generator<ZonePeriod & { readonly startMs: number }> {
  let startMs = fromMs;
  for (const period of zone) {
    if (period.endMs <= startMs) continue;
    yield { ...period, startMs };
    startMs = period.endMs;
  }
}
