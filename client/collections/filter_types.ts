/**
 * The types with which TypeScript checks `where` and `totals` against the type of the records,
 * which is `Output`. `index_types.ts` finds the values at a path.
 *
 * @module
 */

import type { JsonDecimal } from "../../proto/formats/json_wrappers.ts";
import type { Totals } from "../indexes/totals_result.ts";
import type { Buckets } from "../operations/totals_options.ts";
import type {
  IfDefined,
  MapMember,
  PARTS,
  PATHS,
  SomeElement,
  WhereCondition,
} from "../operations/where_types.ts";
import type {
  ElementOf,
  IndexValue,
  NativeValue,
  NullAt,
  QueryValue,
  ValueAt,
  WithTemporal,
} from "./index_types.ts";

/**
 * The dotted paths of `Parent`. It looks into at most five levels, which `Levels` counts, because a
 * recursive type has no last level. In an `unknown` value, any path may exist.
 */
export type PathOf<Parent, Levels extends unknown[] = []> = unknown extends
  Parent ? string
  : Levels["length"] extends 5 ? never
  : Parent extends NativeValue | readonly unknown[] ? never
  : Parent extends object ? {
      [Name in keyof Parent & string]:
        | Name
        | `${Name}.${PathOf<ElementOf<Parent[Name]>, [...Levels, 0]>}`;
    }[keyof Parent & string]
  : never;

/** The paths at which `Output` can have a value of the type `Wanted`. */
export type PathTo<Output, Wanted, Path = PathOf<Output>> = Path extends string
  ? [Extract<ValueAt<Output, Path>, Wanted>] extends [never] ? never : Path
  : never;

/**
 * The type of the field at a dotted path of `Parent`, with its arrays; `never` if there is none.
 */
export type FieldAt<Parent, Path> = unknown extends Parent ? unknown
  : Parent extends NativeValue | readonly unknown[] ? never
  : Path extends `${infer Field}.${infer Rest}`
    ? Field extends keyof Parent ? FieldAt<ElementOf<Parent[Field]>, Rest>
    : never
  : Path extends keyof Parent ? Parent[Path]
  : never;

/** The objects among the types `Value`, which `some` and `at` can look into. */
export type ObjectsOf<Value> = unknown extends Value ? unknown
  : Exclude<Extract<Value, object>, IndexValue>;

/** What `some` can ask of the `Objects` in a field. */
export interface ElementTests<Objects>
  extends SomeElement<Where<Objects>, PathOf<Objects>> {}

/** What `at` can ask of a field that is a `Map`. Any key may be missing. */
export interface MemberTests<Map> extends
  MapMember<
    unknown extends Map ? string : `${keyof Map & (string | number)}`,
    FieldFilter<
      { member?: unknown extends Map ? unknown : Map[keyof Map] },
      "member"
    >
  > {}

/** What `some` and `at` can ask of a field with these `Objects`; `never` if it has none. */
export type ObjectTests<Objects> = [Objects] extends [never] ? never
  : ElementTests<Objects> | MemberTests<Objects>;

/** A value or the operators for the field at a path. */
export type Comparison<Output, Path> =
  | QueryValue<Output, Path>
  | WhereCondition<
    | QueryValue<Output, Path>
    | ObjectTests<ObjectsOf<ElementOf<FieldAt<Output, Path>>>>
  >;

/** What a `where` can have for the field at a path. */
export type FieldFilter<Output, Path> =
  | Comparison<Output, Path>
  | IfDefined<Comparison<Output, Path>>;

/** Lets the result of `or` or `and` be a {@linkcode Where}. */
export type Combinable<Output> = {
  /** The type of the parts. */
  readonly [PARTS]?: Where<Output>;
  /** The paths that the parts may have. */
  readonly [PATHS]?: PathOf<Output>;
};

/**
 * The conditions that a record must all meet, by path: `{ status: "open", "owner.team": 7 }`. A
 * value tests equality, null also matches a missing field or an empty array, and an array matches
 * if one of its elements does. {@linkcode is} makes other operators, and {@linkcode or} and
 * {@linkcode and} combine filters. Values compare as in an index.
 */
export type Where<Output> =
  & { readonly [Path in PathOf<Output>]?: FieldFilter<Output, Path> }
  & Combinable<Output>;

/** The option that filters the records of a read. */
export interface WhereOption<Output> {
  /**
   * Take only the records that meet these conditions, as their reads return them. The node tests
   * each record of the query, so the cost grows with the query, and not with the result. An invalid
   * record that might match is listed with its `error`, and makes a count or totals throw it.
   * Default: all records.
   *
   * `undefined` or an ordinary object as a value throws a TypeError, and so does a path that the
   * schema's output can't have. Two paths of one object that lead through the same array throw
   * INDEX_INVALID, at the first record with that array.
   */
  readonly where?: Where<Output>;
}

/** A type, or an array of it. */
export type OneOrSeveral<Item> = Item | readonly Item[];

/** What the option `of` can be for records of the type `Output`. */
export type SumPaths<Output> = OneOrSeveral<
  PathTo<Output, number | bigint | Date>
>;

/** A path with values that can name a group, or `buckets` with such values as their bounds. */
export type GroupField<Output, Path = PathTo<Output, IndexValue>> = Path extends
  string ? Path | Buckets<Path, WithTemporal<ValueAt<Output, Path>>>
  : never;

/** What the option `groupBy` can be for records of the type `Output`. */
export type GroupFields<Output> = OneOrSeveral<GroupField<Output>>;

/** The paths at which `Output` can have an array. */
export type ArrayPath<Output, Path = PathOf<Output>> = Path extends string
  ? unknown extends FieldAt<Output, Path> ? Path
  : [Extract<FieldAt<Output, Path>, readonly unknown[]>] extends [never] ? never
  : Path
  : never;

/** What `totals` adds up. `Of` and `By` are paths, or tuples of them. */
export interface TotalsOptions<Output, Of, By> extends WhereOption<Output> {
  /**
   * The field with the numbers, bigints, decimals or dates to add. Each element of an array counts,
   * and null or a missing field adds nothing. With an array of up to 8 fields, `sum`, `min`, `max`
   * and `mean` are arrays, too. Default: only count the records.
   */
  readonly of?: Of;
  /**
   * The field whose values are the groups, or {@linkcode buckets}. A record with an array is in the
   * group of each distinct element. With an array of up to 4 fields, of which a record may have an
   * array in one, `group` is an array, too. Default: the result has exactly one group, null, even
   * without any record.
   */
  readonly groupBy?: By;
  /**
   * The path of an array. A record then counts as one copy for each element, which takes the place
   * of the array for `where`, `of` and `groupBy`. An empty array, null and a missing field add
   * nothing. Without `each`, a path of `of` or `groupBy` that shares an array with another path of
   * the call throws INDEX_INVALID.
   */
  readonly each?: ArrayPath<Output>;
}

/** The values that name the groups of one field of `groupBy`. */
export type GroupOf<Output, Field> = Field extends Buckets<infer Path, unknown>
  ? ValueAt<Output, Path> | null
  : ValueAt<Output, Field> | NullAt<Output, Field>;

/** The values that totals take from a path. A field without a type is taken to have numbers. */
export type AmountAt<Output, Path> = IndexValue extends ValueAt<Output, Path>
  ? number | bigint
  : Extract<ValueAt<Output, Path>, number | bigint | JsonDecimal | Date>;

/** The `group` of totals with the option `groupBy`. */
export type GroupsOf<Output, By> = [By] extends [never] ? null
  : By extends readonly unknown[]
    ? { -readonly [At in keyof By]: GroupOf<Output, By[At]> }
  : GroupOf<Output, By>;

/** The amounts of totals with the option `of`: a type, or a tuple of types. */
export type AmountsOf<Output, Of> = [Of] extends [never] ? number
  : Of extends readonly unknown[]
    ? { -readonly [At in keyof Of]: AmountAt<Output, Of[At]> }
  : AmountAt<Output, Of>;

/**
 * The result of `totals` with the options `Of` and `By`, which are `never` if they are left out.
 */
export type TotalsOf<Output, Of, By> = Totals<
  GroupsOf<Output, By>,
  AmountsOf<Output, Of>
>[];
