/**
 * The types with which TypeScript checks the declarations and the queries of a view's indexes. They
 * follow only the paths that a program names. A list of all paths of a record would be slow to
 * compile, and endless for a recursive type.
 *
 * @module
 */

/** What an index can sort. */
export type IndexValue = string | number | bigint | boolean | Date | Uint8Array;

/** The declaration of one index. */
export interface IndexOptions {
  /**
   * The fields by which the index sorts, as paths such as `"profile.city"`. Default: the name of
   * the index is its only field.
   */
  readonly fields?: readonly string[];
  /** No two records may have the same values in all these fields. Default: false. */
  readonly unique?: boolean;
}

/**
 * The indexes of a view, as a type: their declarations by name. If no index has `fields`, the union
 * of their names will do, such as `"email" | "score"`.
 */
export type IndexDeclarations = string | {
  readonly [name: string]: IndexOptions;
};

/** The names of the indexes of a view. */
export type IndexName<Declared> = Declared extends string ? Declared
  : keyof Declared & string;

/** The type of the option `indexes`. Only declarations whose paths `Output` has are assignable. */
export type CheckedIndexes<Output, Declared> = [Declared] extends [string]
  ? { readonly [Name in Declared]: CheckedIndex<Output, Name, unknown> }
  :
    & Declared
    & {
      readonly [Name in keyof Declared]: NoInfer<
        CheckedIndex<Output, Name, Declared[Name]>
      >;
    };

/**
 * What the declaration `Options` of the index `Name` must be assignable to. For a wrong path, that
 * is a sentence, which the compiler then shows in its error.
 */
export type CheckedIndex<Output, Name, Options> = Options extends
  { readonly fields: infer Fields extends readonly string[] } ? {
    readonly fields:
      & { readonly [At in keyof Fields]: CheckedPath<Output, Fields[At]> }
      & (Fields extends readonly [] ? never : unknown);
    readonly unique?: boolean;
  }
  : [ValueAt<Output, Name>] extends [never] ? CheckedPath<Output, Name>
  : { readonly fields?: never; readonly unique?: boolean };

/** `Path` if an index can sort by that field of `Output`; otherwise a sentence that says so. */
export type CheckedPath<Output, Path> = [ValueAt<Output, Path>] extends [never]
  ? `The records have no field ${Path & string} that an index can sort`
  : Path;

/**
 * The type of the elements of an array, or the type itself if it is no array. It looks into at most
 * three levels of arrays, which `Levels` counts, because a recursive type has no last level.
 */
export type ElementOf<Value, Levels extends unknown[] = []> =
  Levels["length"] extends 3 ? Value
    : Value extends readonly (infer Element)[]
      ? ElementOf<Element, [...Levels, Element]>
    : Value;

/**
 * The values that an index finds at a dotted path of `Parent`; `never` if there are none. An array
 * on the path stands for its elements. In an `unknown` value, each path may have any value.
 */
export type ValueAt<Parent, Path> = unknown extends Parent ? IndexValue
  : Parent extends IndexValue | readonly unknown[] ? never
  : Path extends `${infer Field}.${infer Rest}`
    ? Field extends keyof Parent ? ValueAt<ElementOf<Parent[Field]>, Rest>
    : never
  : Path extends keyof Parent
    ? unknown extends ElementOf<Parent[Path]> ? IndexValue
    : Extract<ElementOf<Parent[Path]>, IndexValue>
  : never;

/**
 * The types of the fields of the index `Name`, as a tuple. A field after the first may be null.
 * A query for null also finds the records that lack the field.
 */
export type IndexValues<Output, Declared, Name> = Name extends keyof Declared
  ? Declared[Name] extends
    { readonly fields: infer Fields extends readonly string[] } ? {
      -readonly [At in keyof Fields]:
        | ValueAt<Output, Fields[At]>
        | (At extends "0" ? never : null);
    }
  : [ValueAt<Output, Name>]
  : [ValueAt<Output, Name>];

/** The values of a field from `start` (inclusive) to `end` (exclusive). */
export interface ValueRange<Value> {
  /** The first value. Default: the lowest value with the type of `end`. */
  readonly start?: Value;
  /** The value after the last. Default: beyond the highest value with the type of `start`. */
  readonly end?: Value;
}

/** The values of the first fields of an index. A single value needs no tuple. */
export type Equals<Values extends readonly unknown[]> = Values extends
  readonly [infer Only] ? Only | readonly [Only]
  : Readonly<Values>;

/**
 * Which records of an index to read: those whose first fields have the values of `equals`, and
 * whose next field is in `range`. Default: all. `Values` are the types of the fields, and `Before`
 * the types of the fields that `equals` already has.
 */
export type IndexRange<
  Values extends readonly unknown[],
  Before extends readonly unknown[] = [],
> = number extends Values["length"] ? {
    readonly equals?: IndexValue | readonly (IndexValue | null)[];
    readonly range?: ValueRange<IndexValue>;
  }
  : Values extends readonly [infer Next, ...infer Rest] ?
      | (Before extends readonly [] ? { readonly equals?: never }
        : { readonly equals: Equals<Before> })
        & { readonly range?: ValueRange<NonNullable<Next>> }
      | IndexRange<Rest, [...Before, Next]>
  : { readonly equals: Equals<Before>; readonly range?: never };

/** What `equals` can be for an index whose fields have the types `Values`. */
export type IndexEquals<Values extends readonly unknown[]> = NonNullable<
  IndexRange<Values>["equals"]
>;
