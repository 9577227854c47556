/** Days arrive as each country writes them, and a refusal names the option that helps. */

import { assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import { BUILT_IN_ZONES } from "../../../base/time/built_in_zones.ts";
import { CommandError } from "../../../cli/exit.ts";
import { dateOf, type DateStyle } from "../../../cli/import/written_dates.ts";
import "../../harness/seed.ts";

const DMY = { "date-order": "dmy" } as const;
const zone = BUILT_IN_ZONES.find("UTC")!;

Deno.test("written_dates: what Intl writes is read with its order", async () => {
  const locales = [
    ["en-US", "mdy"],
    ["en-GB", "dmy"],
    ["de-DE", "dmy"],
    ["nl-NL", "dmy"],
    ["ja-JP", "ymd"],
    ["hu-HU", "ymd"],
  ] as const;
  await fc.assert(fc.property(fc.nat(), (seconds) => {
    const date = new Date(seconds * 1000);
    for (const [locale, order] of locales) {
      const text = date.toLocaleString(locale, { timeZone: "UTC" });
      assertEquals(dateOf(text, { "date-order": order, zone }), date, text);
    }
  }));
});

Deno.test("written_dates: a form with one reading needs no option", () => {
  const days: [string, DateStyle][] = [
    ["2026/03/04", {}],
    ["2026-3-4", DMY],
    ["4 Mar 2026", {}],
    ["04-MAR-2026", { "date-order": "mdy" }],
    ["March 4, 2026", {}],
    ["04.03.2026 01:00 +01:00", DMY],
    ["04.03.2026  00:00:00 GMT", DMY],
    ["20260304", { "date-order": "ymd" }],
    ["04032026", DMY],
    ["04.03.26", { ...DMY, "first-year": 1927 }],
    ["04-Mar-26", { ...DMY, "first-year": 2026 }],
  ];
  for (const [text, style] of days) {
    assertEquals(dateOf(text, style), new Date("2026-03-04"), text);
  }
  assertEquals(
    dateOf("04.03.26", { ...DMY, "first-year": 1926 }),
    new Date("1926-03-04"),
  );
});

Deno.test("written_dates: a form with several readings names its option", () => {
  const days: [string, DateStyle, string][] = [
    ["25/12/2026", {}, "--date-order"],
    ["20260304", {}, "--date-order"],
    ["04-Mar-26", {}, "--date-order"],
    ["04.03.26", DMY, "--first-year"],
    ["04.03.2026 9:05", DMY, "--zone"],
    ["12/25/2026", DMY, "doesn't exist with --date-order dmy"],
  ];
  for (const [text, style, message] of days) {
    assertThrows(() => dateOf(text, style), CommandError, message);
  }
  for (
    const text of ["4 Mai 2026", "4.3.6", "Mar Mar 2026", "4.3.2026 13:00 PM"]
  ) assertEquals(dateOf(text, DMY), null, text);
});
