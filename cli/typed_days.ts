/**
 * A day such as `2026-06-01` in a query of an index. It is a text, because only a time zone would
 * make it a date. So it would silently miss every date of its field.
 *
 * @module
 */

import {
  listStored,
  type StoredScanOptions,
} from "../client/admin/stored_scan.ts";
import type { Client } from "../client/client.ts";
import type { IndexFilter } from "../client/operations/index_query.ts";
import { dateForLocalTime } from "../proto/formats/index_text.ts";
import type { GivenFlags } from "./arguments.ts";
import { UsageError } from "./exit.ts";
import { BOUNDS } from "./selection.ts";
import { shellWord } from "./terminal.ts";

type Query = Extract<StoredScanOptions["records"], { index: unknown }>;

/** A range finds only values of its bound's type, and no `Date` is earlier. */
const ALL_DATES = { gte: new Date(-8.64e15) };

/** @throws {UsageError} for a day, or a time without its zone, in a field that has dates. */
export async function refuseDaysForDates(
  { given }: { readonly given: GivenFlags },
  { client, records, ...scan }:
    & Omit<StoredScanOptions, "records" | "conditions">
    & { readonly client: Client; readonly records: Query },
): Promise<void> {
  const { index, search, equals = [], anyOf } = records;
  /** The values for the fields before the field of a flag's word. */
  const before = (flag: string, at: number): IndexFilter =>
    flag === "equals"
      ? { equals: equals.slice(0, at) }
      : { equals, ...flag !== "any-of" && anyOf && { anyOf } };
  for (const flag of ["equals", "any-of", ...BOUNDS]) {
    for (const [at, word] of (given.get(flag) ?? []).entries()) {
      const date = dateForLocalTime(word);
      if (date === undefined) continue;
      const dates = listStored(client, {
        ...scan,
        records: { index, search, ...before(flag, at), range: ALL_DATES },
        conditions: [],
        limit: 1,
      });
      for await (const _ of dates) {
        throw new UsageError(
          `Cannot read --${flag} ${word}, because its field has dates, and a date needs a time and its zone. For dates, write ${date}; for texts, ${
            shellWord(`"${word}"`)
          }`,
        );
      }
      if (flag === "any-of") break; // Its words share a field.
    }
  }
}
