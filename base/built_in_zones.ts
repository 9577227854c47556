/**
 * The copy of the time zone database that comes with dkv, from the package moment-timezone. Without
 * it, schedules would have no zones on a machine or in a container that lacks tzdata.
 *
 * @module
 */

import moment from "moment-timezone";
import type { TimeZones } from "./time_zone.ts";

const MINUTE_MS = 60_000;

/** The names of all zones, by their spelling in lower case. */
const NAMES = new Map(
  moment.tz.names().map((name) => [name.toLowerCase(), name]),
);

/** The zones of dkv's own copy. It lists the changes of the clocks until the year 2499. */
export const BUILT_IN_ZONES: TimeZones = {
  version: moment.tz.dataVersion,

  find(name) {
    const known = NAMES.get(name.toLowerCase());
    if (known === undefined) return null;
    const { untils, offsets } = moment.tz.zone(known)!;
    // moment-timezone counts minutes west of Greenwich, so its offsets have the opposite sign.
    return untils.map((endMs, index) => ({
      endMs,
      offsetMs: Math.round(0 - offsets[index]! * MINUTE_MS),
    }));
  },
};
