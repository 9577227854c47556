/**
 * Reads the numbers of an imported file, as banks and spreadsheets of any country write them.
 *
 * @module
 */

import { CommandError } from "../exit.ts";

const MARKS = { point: ".", comma: "," } as const;
type Decimal = keyof typeof MARKS;

export interface NumberStyle {
  /** Undefined if the user hasn't said it. A number then has no separators of thousands. */
  readonly decimal?: Decimal | undefined;
  /** The texts that may stand before or after a number, such as `$` or `EUR`. */
  readonly unit?: readonly string[] | undefined;
  /** True if the file may come from a country in which a point separates thousands. */
  readonly mayHaveThousands: boolean;
}

/** The minus of `−5`, of `5-`, and of the accountants' `(5)`. */
const NEGATIVE = /^[-−–](.*)$|^(.*)[-−–]$|^\((.*)\)$/;
const PLAIN = /^(?=\.?\d)(\d*)(\.\d+)?(e[+-]?\d+)?$/i;
/** Groups of three digits, or in India of two before the last, with one kind of separator. */
const GROUPED =
  /^(?:[1-9]\d{0,2}([.,'’ \u00a0\u2009\u202f])(?:\d{3}\1)*|[1-9]\d?(,)(?:\d\d,)+)\d{3}(?!\d)/;
/** Where people write a decimal comma, `1.234` is a thousand times as much as elsewhere. */
const MAY_HAVE_THOUSANDS = /^[1-9]\d{0,2}\.\d{3}$/;
/** No double has more digits before its point. It keeps {@linkcode GROUPED} from a long search. */
const WHOLE_CHARACTERS_MAX = 500;

/**
 * The JSON of a number, with all its digits, also beyond the precision of a double. Null if the
 * text is no number in any style.
 *
 * @throws {CommandError} whose message follows the name of the field.
 */
export function numberJson(
  written: string,
  { decimal, unit = [], mayHaveThousands }: NumberStyle,
): string | null {
  const text = withoutUnit(written, unit);
  const negated = NEGATIVE.exec(text)?.slice(1).join("");
  const digits = (negated ?? text.replace(/^\+/, "")).trim();
  if (!decimal && mayHaveThousands && MAY_HAVE_THOUSANDS.test(digits)) {
    throw new CommandError(
      "has a point that may separate thousands. If it does, pass --decimal comma, and otherwise --decimal point",
    );
  }
  const json = decimal ? jsonWith(digits, decimal) : plainJson(digits);
  if (json === null) return refuseOtherStyle(digits, decimal);
  if (Number(json) === Infinity) {
    throw new CommandError("is too large a number");
  }
  return negated === undefined ? json : `-${json}`;
}

/** A unit may stand on either side of the sign, as in `-$5` and `$-5`, but not among the digits. */
function withoutUnit(text: string, units: readonly string[]): string {
  // Of `$` and `US$`, only the longer unit leaves a number.
  const [unit] = units.filter((unit) => text.includes(unit))
    .sort((a, b) => b.length - a.length);
  if (unit === undefined) return text;
  const at = text.indexOf(unit);
  const sides = [text.slice(0, at), text.slice(at + unit.length)];
  // The point in `Rs.500` may belong to the unit.
  if (/^[.,]/.test(sides[1]!)) return text;
  return sides.every((side) => /\d/.test(side)) ? text : sides.join("").trim();
}

/** @throws {CommandError} if the digits are a number with another `--decimal`. */
function refuseOtherStyle(digits: string, given: Decimal | undefined): null {
  const options = (["point", "comma"] as const)
    .filter((decimal) => jsonWith(digits, decimal) !== null)
    .map((decimal) => `--decimal ${decimal}`).join(" or ");
  if (options === "") return null;
  throw new CommandError(
    given
      ? `doesn't fit --decimal ${given}, but ${options}`
      : `has a comma or a separator of thousands. Name the file's decimal mark: pass ${options}`,
  );
}

function jsonWith(digits: string, decimal: Decimal): string | null {
  const mark = MARKS[decimal];
  const [grouped = ""] = GROUPED.exec(digits.slice(0, WHOLE_CHARACTERS_MAX)) ??
    [];
  const whole = grouped.includes(mark) ? "" : grouped;
  const rest = digits.slice(whole.length);
  if (decimal === "comma" && rest.includes(".")) return null;
  return plainJson(whole.replace(/\D/g, "") + rest.replace(mark, "."));
}

function plainJson(digits: string): string | null {
  const [, whole, fraction = "", power = ""] = PLAIN.exec(digits) ?? [];
  if (whole === undefined) return null;
  return (whole.replace(/^0+/, "") || "0") + fraction + power;
}
