/**
 * The indexes that a JSON view declares.
 *
 * @module
 */

import { checkArgument, checkOptions } from "../arguments.ts";

/** What an index can sort. Records with `null`, or without the field, are not in the index. */
export type IndexValue = string | number | boolean | Date;

/** The fields of a type that can have an index. */
export type IndexField<Value> = unknown extends Value ? string : {
  [Field in keyof Value & string]-?: NonNullable<Value[Field]> extends
    IndexValue ? Field : never;
}[keyof Value & string];

/** The definition of the index of one field. */
export interface IndexOptions {
  /** No two records may have the same value. Default: false. */
  readonly unique?: boolean;
}

/** @internal */
export class Indexes {
  /** The options of each index, by the name of its field. */
  readonly all: ReadonlyMap<string, IndexOptions>;

  constructor(indexes: Readonly<Record<string, IndexOptions>>) {
    this.all = new Map(Object.entries(indexes));
    for (const [field, options] of this.all) {
      checkArgument(field, { kind: "object", value: options });
      checkOptions(options, { unique: "boolean" });
    }
  }
}

/** Which values of an index to read. Default: all. */
export interface IndexRange<Value> {
  /** Only this value. */
  readonly equals?: Value;
  /** The values from `start` (inclusive) to `end` (exclusive). */
  readonly range?: { readonly start?: Value; readonly end?: Value };
}
