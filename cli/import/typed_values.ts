/**
 * Converts the texts of an imported file to numbers, booleans and dates. A text stays a text,
 * unless the user has named the type of its field: a guess would turn the zip code `0150` into 150.
 *
 * @module
 */

import { periodsFrom, type TimeZone } from "../../base/time/time_zone.ts";
import { encodeExtendedJson } from "../../proto/formats/extended_json.ts";
import {
  hasTimeForm,
  TIME_FORM,
  timeProblem,
  typedTime,
} from "../../proto/formats/typed_time.ts";
import { CommandError } from "../exit.ts";

/** The types that a field can have besides text. Each is also the name of a flag. */
export const FIELD_TYPES = ["number", "boolean", "date"] as const;
type FieldType = (typeof FIELD_TYPES)[number];

/** For each type, the names of its fields. A text may be several names, with commas. */
export interface TypeOptions
  extends Partial<Record<FieldType, readonly string[]>> {
  /** Undefined if the user hasn't said it. */
  readonly decimal?: "point" | "comma" | undefined;
  /** The zone of days and times that have none. */
  readonly zone?: TimeZone | undefined;
}

/** Gives the texts of one field their type. */
export interface Converter {
  readonly type: FieldType;
  /** An empty text is null. @throws {CommandError} that names the field. */
  jsonOf(text: string): string;
}

interface Style extends Pick<TypeOptions, "decimal" | "zone"> {
  /** True if the file may come from a country in which a point separates thousands. */
  readonly mayHaveThousands: boolean;
}

/** Every time zone is less than a day from UTC. */
const DAY_MS = 86_400_000;
const NULL_ADVICE = "If a CSV file has a word for null, pass it as --null TEXT";
const NUMBER = /^([+-]?)(?=[.,]?\d)(\d*)(?:([.,])(\d+))?(e[+-]?\d+)?$/i;
/** Where people write a decimal comma, `1.234` is a thousand times as much as elsewhere. */
const MAY_HAVE_THOUSANDS = /^[+-]?[1-9]\d{0,2}\.\d{3}$/;
/** As psql and spreadsheets write them, in any case. */
const BOOLEANS: ReadonlyMap<string, string> = new Map([
  ...["true", "t", "yes", "1"].map((word) => [word, "true"] as const),
  ...["false", "f", "no", "0"].map((word) => [word, "false"] as const),
]);

/**
 * The converter of each field that an option names.
 *
 * @param file `names` has the file's known fields. An option that equals one of them is one name,
 *   even if it has a comma.
 * @throws {CommandError} if two options name one field.
 */
export function convertersOf(
  options: TypeOptions,
  { names, mayHaveThousands }: {
    names: Pick<ReadonlySet<string>, "has">;
    mayHaveThousands: boolean;
  },
): Map<string, Converter> {
  const style = { ...options, mayHaveThousands };
  const converters = new Map<string, Converter>();
  for (const type of FIELD_TYPES) {
    const named = (options[type] ?? []).flatMap((list) =>
      names.has(list) ? [list] : list.split(",").map((name) => name.trim())
    );
    for (const name of named) {
      const other = converters.get(name)?.type ?? type;
      if (other !== type) {
        throw new CommandError(`both --${other} and --${type} name ${name}`);
      }
      const jsonOf = (text: string) => {
        try {
          return typedJson(text.trim(), { type, style });
        } catch (error) {
          if (!(error instanceof CommandError)) throw error;
          throw new CommandError(
            `${name} ${error.message}. To keep its values as they are, leave it out of --${type}`,
          );
        }
      };
      converters.set(name, { type, jsonOf });
    }
  }
  return converters;
}

/** @throws {CommandError} whose message follows the name of the field. */
function typedJson(
  text: string,
  { type, style }: { type: FieldType; style: Style },
): string {
  if (text === "") return "null";
  if (type === "number") return numberJson(text, style);
  if (type === "date") return encodeExtendedJson(dateOf(text, style.zone));
  return BOOLEANS.get(text.toLowerCase()) ??
    refuse(`is not true or false, t or f, yes or no, 1 or 0. ${NULL_ADVICE}`);
}

/** The number keeps all its digits, also beyond the precision of a double. */
function numberJson(
  text: string,
  { decimal, mayHaveThousands }: Style,
): string {
  const [, sign, whole = "", mark, fraction, power = ""] = NUMBER.exec(text) ??
    refuse(
      `is not a plain number, without units or separators of thousands. ${NULL_ADVICE}`,
    );
  if (mark === "," && decimal !== "comma") {
    refuse(
      "has a comma. For a decimal comma, pass --decimal comma; a separator of thousands must go",
    );
  }
  if (mark === "." && decimal === "comma") {
    refuse("has a point, despite --decimal comma");
  }
  if (!decimal && mayHaveThousands && MAY_HAVE_THOUSANDS.test(text)) {
    refuse(
      "has a point that may separate thousands. If it is a decimal point, pass --decimal point",
    );
  }
  const json = (sign === "-" ? "-" : "") + (whole.replace(/^0+/, "") || "0") +
    (fraction === undefined ? "" : `.${fraction}`) + power;
  return Number.isFinite(Number(json)) ? json : refuse("is too large a number");
}

/** Without a zone, a day begins at midnight in UTC, as for `new Date`. */
function dateOf(written: string, zone: TimeZone | undefined): Date {
  const text = written.replace(/ UTC$/, "Z");
  if (hasTimeForm(text)) return typedTime(text) ?? refuse(timeProblem(text));
  const isDay = /^\d{4}-\d\d-\d\d$/.test(text);
  const inUtc = `${text}${isDay ? "T00:00" : ""}Z`;
  if (!hasTimeForm(inUtc)) {
    refuse(`is not a day such as 2026-12-25, or ${TIME_FORM}. ${NULL_ADVICE}`);
  }
  const local = typedTime(inUtc) ?? refuse(timeProblem(inUtc));
  if (zone !== undefined) return instantOf(local.getTime(), { zone, isDay });
  return isDay ? local : refuse(
    "is not a day or a time with its zone. Name the zone, as in --zone UTC or --zone Europe/Berlin",
  );
}

/**
 * The instant at which the clocks of a zone show a time, or with `isDay`, begin a day. `localMs` is
 * that time, read as if it were in UTC.
 */
function instantOf(
  localMs: number,
  { zone, isDay }: { zone: TimeZone; isDay: boolean },
): Date {
  const instants: Date[] = [];
  for (
    const { startMs, endMs, offsetMs } of periodsFrom(zone, localMs - DAY_MS)
  ) {
    if (startMs > localMs + DAY_MS) break;
    const ms = localMs - offsetMs;
    if (ms >= endMs) continue;
    // Some zones skip midnight when summer time begins.
    if (isDay) return new Date(Math.max(ms, startMs));
    if (ms >= startMs) instants.push(new Date(ms));
  }
  if (instants.length === 1) return instants[0]!;
  const fate = instants.length === 0 ? "skip" : "show twice";
  refuse(
    `is a time that the clocks of --zone ${fate}. Write it with its offset, such as +01:00`,
  );
}

function refuse(problem: string): never {
  throw new CommandError(problem);
}
