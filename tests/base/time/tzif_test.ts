import { assertEquals, assertThrows } from "@std/assert";
import { BUILT_IN_ZONES } from "../../../base/time/built_in_zones.ts";
import { periodsFrom, type TimeZone } from "../../../base/time/time_zone.ts";
import { parseTzif } from "../../../base/time/tzif.ts";
import { tzifFile } from "./tzif_file.ts";

const HOUR_MS = 3_600_000;

/** The first periods of a zone from the start of a year on. */
function periodsOf(
  zone: TimeZone,
  { year, count }: { year: number; count: number },
) {
  return periodsFrom(zone, Date.UTC(year, 0)).take(count).toArray();
}

Deno.test("tzif: the rule in a footer gives the same changes as dkv's own copy of the zone", () => {
  const footers = {
    "Europe/Berlin": "CET-1CEST,M3.5.0,M10.5.0/3",
    "Europe/Dublin": "IST-1GMT0,M10.5.0,M3.5.0/1",
    "America/Nuuk": "<-02>2<-01>,M3.5.0/-1,M10.5.0/0",
    "America/St_Johns": "NST3:30NDT,M3.2.0,M11.1.0",
    "America/Santiago": "<-04>4<-03>,M9.1.6/24,M4.1.6/24",
    "Asia/Jerusalem": "IST-2IDT,M3.4.4/26,M10.5.0",
    "Australia/Lord_Howe": "<+1030>-10:30<+11>-11,M10.1.0,M4.1.0",
    "Pacific/Chatham": "<+1245>-12:45<+1345>,M9.5.0/2:45,M4.1.0/3:45",
  };
  const years = { year: 2030, count: 100 };
  for (const [name, footer] of Object.entries(footers)) {
    const zone = parseTzif(tzifFile(footer, [[Date.UTC(2020, 0), 0]]));
    assertEquals(
      periodsOf(zone, years),
      periodsOf(BUILT_IN_ZONES.find(name)!, years),
      name,
    );
  }
});

Deno.test("tzif: a footer may count the days of the year, with or without February 29", () => {
  const zone = parseTzif(tzifFile("AAA0BBB,59/0,J60/1", []));
  assertEquals(
    periodsOf(zone, { year: 2028, count: 2 }).map(({ endMs }) => endMs),
    [Date.UTC(2028, 1, 29), Date.UTC(2028, 2, 1)],
  );
});

Deno.test("tzif: the last offset of the table stays if the footer has no changes", () => {
  assertEquals(parseTzif(tzifFile("MST7", [[-1000, -8], [5000, -7]])), [
    { endMs: -1000, offsetMs: 0 },
    { endMs: 5000, offsetMs: -8 * HOUR_MS },
    { endMs: Infinity, offsetMs: -7 * HOUR_MS },
  ]);
});

Deno.test("tzif: a truncated file is refused, and so is an unknown rule", () => {
  const file = tzifFile("CET-1CEST,M3.5.0,M10.5.0/3", [[0, 1]]);
  for (let length = 0; length < file.length; length++) {
    assertThrows(() => parseTzif(file.subarray(0, length)), Error, "it is");
  }
  assertThrows(
    () => parseTzif(tzifFile("CET-1CEST", [])),
    Error,
    "unknown rule",
  );
});
