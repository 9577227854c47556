/**
 * The marks of what `is` and `ifDefined` return (`../operations/where.ts`), by which an error can
 * name such a value in the wrong place. They are symbols, so no parsed JSON can pass for an
 * operator, and they are the same in all copies of the library in a program.
 *
 * @module
 */

/** @internal */
export const TESTS: unique symbol = Symbol.for("dkv.tests");
/** @internal */
export const OPTIONAL: unique symbol = Symbol.for("dkv.optional");

/** Describes the result of `is` or `ifDefined`; undefined for any other object. @internal */
export function describeFilterPart(value: object): string | undefined {
  if (TESTS in value) {
    return "the result of is(), which is only for a field of where";
  }
  if (!(OPTIONAL in value)) return undefined;
  return "the result of ifDefined(), which is only for a field of where. Elsewhere, leave out an option that has no value";
}
