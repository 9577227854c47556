/**
 * The types of the parts of a filter. Each has properties that exist only as types, by which
 * TypeScript checks the part against the records (`collections/filter_types.ts`).
 *
 * In `is({ gte: 3 })`, `Value` is the type of the values with which the field is compared. It is
 * `never` if TypeScript has nothing to infer it from, and `contains` then takes any text. For a
 * field with objects, `Value` also includes a `SomeElement` and a `MapMember`, from which the
 * operators `some` and `at` get their types.
 *
 * @module
 */

import type { TemporalTime } from "../calls/time.ts";

/** The key of a property that exists only as a type. */
export declare const VALUE: unique symbol;
/** The key of a property that exists only as a type. */
export declare const OPTIONAL: unique symbol;
/** The key of a property that exists only as a type. */
export declare const PARTS: unique symbol;
/** The key of a property that exists only as a type. */
export declare const PATHS: unique symbol;
/** The key of a property that exists only as a type. */
export declare const ELEMENT: unique symbol;
/** The key of a property that exists only as a type. */
export declare const MEMBER: unique symbol;

/** A bound for a field of the type `Value`. One condition may mix dates and times of Temporal. */
export type Bound<Value> =
  | NonNullable<Value>
  | (Value extends Date | TemporalTime ? Date | TemporalTime : never);

/**
 * The operators of {@linkcode is}, for a field of the type `Value`. All must hold. In an array, one
 * element must pass all of them but `not`. Only values of a bound's own type pass that bound.
 */
export interface Operators<Value> {
  /** Above this value, in the order of an index. */
  readonly gt?: Bound<Value> | IfDefined<Bound<Value>>;
  /** At least this value. */
  readonly gte?: Bound<Value> | IfDefined<Bound<Value>>;
  /** Below this value. */
  readonly lt?: Bound<Value> | IfDefined<Bound<Value>>;
  /** At most this value. */
  readonly lte?: Bound<Value> | IfDefined<Bound<Value>>;
  /** Equal to one of these values. An empty array matches no record. */
  readonly anyOf?: readonly Value[] | IfDefined<readonly Value[]>;
  /**
   * Matches exactly the records that this value, or these other operators, wouldn't match. So it
   * matches an array without the value, and a missing field unless the value is null.
   */
  readonly not?: Value | WhereCondition<Value>;
  /**
   * A text that has this part. Case doesn't count, nor whether an accent is a character of its own.
   */
  readonly contains?: [Value] extends [never] ? string | IfDefined<string>
    : [Extract<Value, string>] extends [never] ? never
    : string | IfDefined<string>;
  /**
   * One object in the field's array meets this whole `where`, whose paths begin in that object:
   * `some: { sku: "pear", count: 5 }`. A single object counts as an array of one.
   */
  readonly some?: Value extends SomeElement<infer Where, unknown> ? Where
    : never;
  /**
   * A key of a map, and the value or the operators for it: `at: [email, "editor"]`. The key is
   * taken literally, so it may have dots. A missing key counts as null.
   */
  readonly at?: Value extends MapMember<infer Key, infer Condition>
    ? readonly [key: Key, value: Condition]
    : never;
}

/** Operators for one field of a `where`. Only {@linkcode is} makes them. */
export interface WhereCondition<Value> {
  /** The type of the values with which the field is compared. */
  readonly [VALUE]: Value;
}

/** A value or an operand that may be missing. Only {@linkcode ifDefined} makes it. */
export interface IfDefined<Value> {
  /** The type of the value. */
  readonly [OPTIONAL]: Value;
}

/**
 * The result of {@linkcode or} or {@linkcode and}, whose parts have the type `Where`. It lists
 * their `Paths`, because TypeScript would otherwise overlook a misspelled path beside a right one.
 */
export type CombinedWhere<Where, Paths> = {
  /** The type of the parts. */
  readonly [PARTS]: Where;
  /** The paths in the parts. */
  readonly [PATHS]: Paths;
};

/** The paths in all members of a union of filters. */
export type NamesOf<Where> = Where extends unknown ? keyof Where & string
  : never;

/** What `some` compares a field with: a filter of the type `Where`, which has these `Paths`. */
export interface SomeElement<Where, Paths> {
  /** The filter and its paths. */
  readonly [ELEMENT]: readonly [Where, Paths];
}

/** What `at` compares a field with: a `Key`, and the `Condition` for that key's value. */
export interface MapMember<Key, Condition> {
  /** The key and the condition. */
  readonly [MEMBER]: readonly [Key, Condition];
}
