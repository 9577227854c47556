/**
 * The copy of the time zone database that comes with dkv, from the package moment-timezone. Without
 * it, schedules would have no zones on a machine or in a container that lacks tzdata.
 *
 * @module
 */

// Deferred, because the zones take 5 MB, and only schedules need them.
import defer * as moment from "moment-timezone";
import release from "moment-timezone/data/meta/latest.json" with {
  type: "json",
};
import type { TimeZones } from "./time_zone.ts";

const MINUTE_MS = 60_000;

/** The names of all zones, by their spelling in lower case. */
let names: ReadonlyMap<string, string> | undefined;

/** The zones of dkv's own copy. It lists the changes of the clocks until the year 2499. */
export const BUILT_IN_ZONES: TimeZones = {
  version: release.version,

  find(name) {
    const { tz } = moment.default;
    names ??= new Map(tz.names().map((name) => [name.toLowerCase(), name]));
    const known = names.get(name.toLowerCase());
    if (known === undefined) return null;
    const { untils, offsets } = tz.zone(known)!;
    // moment-timezone counts minutes west of Greenwich, so its offsets have the opposite sign.
    return untils.map((endMs, index) => ({
      endMs,
      offsetMs: Math.round(0 - offsets[index]! * MINUTE_MS),
    }));
  },
};
