/**
 * Converts the texts of an imported file to numbers, booleans, dates and JSON. A text stays a
 * text, unless the user has named the type of its field: a guess would turn the zip code `0150`
 * into 150.
 *
 * @module
 */

import { encodeExtendedJson } from "../../proto/formats/extended_json.ts";
import { TIME_FORM } from "../../proto/formats/typed_time.ts";
import { CommandError } from "../exit.ts";
import { dateOf, type DateStyle } from "./written_dates.ts";
import { numberJson, type NumberStyle } from "./written_numbers.ts";

/** The types that a field can have besides text. Each is also the name of a flag. */
export const FIELD_TYPES = ["number", "boolean", "date", "parse"] as const;
type FieldType = (typeof FIELD_TYPES)[number];

/** For each type, the names of its fields. A text may be several names, with commas. */
export interface TypeOptions
  extends
    Partial<Record<FieldType, readonly string[]>>,
    Pick<NumberStyle, "decimal" | "unit">,
    DateStyle {
  /** Texts that mean null, such as R's `NA`. */
  readonly null?: readonly string[];
}

/** Gives the texts of one field their type. */
export interface Converter {
  readonly type: FieldType;
  /** An empty text is null. @throws {CommandError} that names the field. */
  jsonOf(text: string): string;
}

/** As psql and spreadsheets write them, in any case. */
const BOOLEANS: ReadonlyMap<string, string> = new Map([
  ...["true", "t", "yes", "1"].map((word) => [word, "true"] as const),
  ...["false", "f", "no", "0"].map((word) => [word, "false"] as const),
]);

/** For each type, what makes JSON of a text if it has that form, and the form for messages. */
const READERS: Record<FieldType, {
  read(text: string, style: NumberStyle & DateStyle): string | null | undefined;
  form: string;
}> = {
  number: {
    read: numberJson,
    form: "a plain number",
  },
  boolean: {
    read: (text) => BOOLEANS.get(text.toLowerCase()),
    form: "true or false, t or f, yes or no, 1 or 0",
  },
  date: {
    read(text, style) {
      const date = dateOf(text, style);
      return date && encodeExtendedJson(date);
    },
    form: `a day such as 2026-12-25, or ${TIME_FORM}`,
  },
  parse: { read: validJson, form: "JSON" },
};

/**
 * The converter of each field that an option names.
 *
 * @param file `names` has the file's known fields.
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
    for (const name of namesIn(options[type] ?? [], names)) {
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

/** Splits the values of an option at their commas, except a value that is a known field. */
export function namesIn(
  lists: readonly string[],
  known: Pick<ReadonlySet<string>, "has">,
): string[] {
  return lists.flatMap((list) =>
    known.has(list) ? [list] : list.split(",").map((name) => name.trim())
  );
}

/** @throws {CommandError} whose message follows the name of the field. */
function typedJson(
  text: string,
  { type, style }: { type: FieldType; style: TypeOptions & NumberStyle },
): string {
  if (text === "" || style.null?.includes(text)) return "null";
  const { read, form } = READERS[type], json = read(text, style);
  if (json) return json;
  const hasNamedUnit = style.unit?.some((unit) => text.includes(unit));
  const advice = type === "number" && !hasNamedUnit
    ? " If it has a currency or another unit, name that, as in --unit '$' or --unit EUR."
    : "";
  throw new CommandError(
    `is not ${form}.${advice} If the file has a word for null, pass it as --null TEXT`,
  );
}

function validJson(text: string): string | null {
  try {
    JSON.parse(text);
    return text;
  } catch {
    return null;
  }
}
