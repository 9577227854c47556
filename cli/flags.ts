/**
 * The kinds of flags that a command can have. Each flag has its line of help, and parses its own
 * value.
 *
 * @module
 */

import { SIZE_FORM, typedBytes } from "../base/encoding/typed_size.ts";
import {
  hasTimeForm,
  TIME_FORM,
  timeProblem,
  typedTime,
} from "../proto/formats/typed_time.ts";
import { UsageError } from "./exit.ts";

/** An option of a command, whose parsed value has the type `Value`. */
export interface Flag<Value = unknown> {
  /** Stands for the value in help texts, such as `TIME`. Undefined if the flag takes no value. */
  readonly placeholder?: string;
  /**
   * The flag's line of help. If it begins with actions of the command, as in `create, quota: …`,
   * the flag belongs to these actions, and the other actions refuse it.
   */
  readonly about: string;
  /**
   * @param texts The flag's value for each time that the flag was given.
   * @param name The flag's name with its dashes, for error messages.
   * @throws {UsageError}
   */
  parse(texts: readonly string[], name: string): Value;
}

/** Flags by their names, without the dashes. */
export type Flags = Readonly<Record<string, Flag>>;

/** The parsed values of flags. */
export type ValuesOf<F extends Flags> = {
  readonly [Name in keyof F]: ReturnType<F[Name]["parse"]>;
};

/** A flag without a value: true if it is given. */
export function toggle(about: string): Flag<boolean> {
  return { about, parse: (texts) => texts.length > 0 };
}

/** A flag that may be repeated. */
export function repeated(
  placeholder: string,
  about: string,
): Flag<readonly string[]> {
  return { placeholder, about, parse: (texts) => texts };
}

/**
 * A flag with one value, undefined if the flag isn't given. If it is repeated, the last value
 * counts.
 */
export function valued<Value>(
  placeholder: string,
  about: string,
  parse: (text: string, name: string) => Value,
): Flag<Value | undefined> {
  return {
    placeholder,
    about,
    parse(texts, name) {
      const text = texts.at(-1);
      return text === undefined ? undefined : parse(text, name);
    },
  };
}

/** A flag whose value is any text that isn't empty. */
export function text(placeholder: string, about: string) {
  return valued(placeholder, about, nonEmpty);
}

/** A flag whose value is a whole number. */
export function number(
  about: string,
  { min = 0, max = 999_999_999_999_999 } = {},
) {
  return valued("N", about, (text, name) => {
    const number = Number(text);
    if (/^[0-9]{1,15}$/.test(text) && number >= min && number <= max) {
      return number;
    }
    const range = min > 0 ? ` from ${min} to ${max}` : "";
    throw invalid(name, `a whole number${range}`, text);
  });
}

/** A flag whose value is a size such as `16MiB`. It is parsed to bytes. */
export function size(
  about: string,
  { min = 0, max = Number.MAX_SAFE_INTEGER } = {},
) {
  return valued("SIZE", about, (text, name) => {
    const bytes = typedBytes(text);
    if (bytes === null) throw invalid(name, SIZE_FORM, text);
    if (bytes >= min && bytes <= max) return bytes;
    throw invalid(name, `${min} to ${max} bytes`, text);
  });
}

/** A flag whose value is one of `words`. */
export function choice<const Word extends string>(
  placeholder: string,
  about: string,
  words: readonly Word[],
) {
  return valued(placeholder, about, (text, name) => {
    const word = words.find((allowed) => allowed === text);
    if (word !== undefined) return word;
    throw invalid(name, words.join(", "), text);
  });
}

/** A flag whose value is a duration such as `5s`. It is parsed to milliseconds. */
export function duration(about: string) {
  return valued("TIME", about, parseDurationMs);
}

/**
 * A flag whose value is a time with its zone, or an age such as `10m`. A time is parsed to Unix
 * milliseconds, and an age to negative milliseconds. {@linkcode unixMsOf} converts both to a time.
 */
export function moment(about: string) {
  return valued("TIME", about, parseMoment);
}

/** @throws {UsageError} if the value of the flag is empty. */
export function nonEmpty(text: string, name: string): string {
  if (text === "") throw new UsageError(`${name} takes a value`);
  return text;
}

/** The error for a flag or an argument with the wrong kind of value. */
export function invalid(
  name: string,
  expected: string,
  text: string,
): UsageError {
  return new UsageError(
    `${name} takes ${expected}, not ${text || "an empty value"}`,
  );
}

const UNIT_MS: Readonly<Record<string, number>> = {
  ms: 1,
  s: 1000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
};

/**
 * Parses `800ms`, `5s`, `2m`, `1h` or `7d`.
 *
 * @param name the option or argument, for the error message.
 */
export function parseDurationMs(text: string, name: string): number {
  const [, count, unit = ""] = text.match(/^([0-9]{1,9})(ms|[smhd])$/) ?? [];
  const unitMs = UNIT_MS[unit];
  if (count === undefined || unitMs === undefined) {
    throw invalid(name, "a time with a unit, such as 5s", text);
  }
  return Number(count) * unitMs;
}

/** Formats milliseconds as {@linkcode parseDurationMs} reads them, in the largest exact unit. */
export function durationFlagText(ms: number): string {
  const [unit, unitMs] = Object.entries(UNIT_MS)
    .findLast(([, unitMs]) => ms >= unitMs && ms % unitMs === 0) ?? ["ms", 1];
  return `${ms / unitMs}${unit}`;
}

/**
 * Converts the value of a {@linkcode moment} to a Unix time. A negative value is an age, and counts
 * back from `nowMs`. Pass the time of the cluster there, because the clock of this machine may be
 * wrong.
 */
export function unixMsOf(momentMs: number, nowMs: number): number {
  // The result is at least 1, because the API takes the time 0 to mean now.
  return isAge(momentMs) ? Math.max(1, nowMs + momentMs) : momentMs;
}

/** True if the value of a {@linkcode moment} counts back from now. */
export function isAge(momentMs: number): boolean {
  return momentMs < 0;
}

function parseMoment(text: string, name: string): number {
  if (/^\d+(ms|[smhd])$/.test(text)) {
    return -Math.max(1, parseDurationMs(text, name));
  }
  const time = typedTime(nonEmpty(text, name));
  if (time !== null) return Math.max(1, time.getTime());
  throw hasTimeForm(text)
    ? new UsageError(`${name} ${text} ${timeProblem(text)}`)
    : invalid(name, `${TIME_FORM}, or an age such as 10m`, text);
}

/** Parses a lease id: a signed 64-bit integer other than 0. */
export function parseLeaseId(text: string, name: string): bigint {
  const lease = parseInt64(text);
  if (lease) return lease;
  throw invalid(name, "a lease id", text);
}

/** Parses a signed 64-bit integer; null if the text isn't one. */
export function parseInt64(text: string): bigint | null {
  if (!/^-?[0-9]{1,19}$/.test(text)) return null;
  const number = BigInt(text);
  return BigInt.asIntN(64, number) === number ? number : null;
}

/** The environment variable that can replace a flag: DKV_LOG_LEVEL for `log-level`. */
export function variableOf(name: string): string {
  return `DKV_${name.toUpperCase().replaceAll("-", "_")}`;
}

/** Leaves out the undefined fields, so that the values of flags can be passed on as options. */
export function defined<Fields extends object>(fields: Fields) {
  const given = Object.entries(fields).filter(([, value]) =>
    value !== undefined
  );
  return Object.fromEntries(given) as {
    [Name in keyof Fields]?: Exclude<Fields[Name], undefined>;
  };
}
