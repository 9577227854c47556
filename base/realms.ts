/**
 * Recognizes the built-in types among a program's values, whichever realm has made them.
 * `instanceof` knows only the classes of its own realm. Jest, edge runtimes and iframes run a
 * program in a realm of its own, where a `Buffer` or a date from `structuredClone` is foreign.
 *
 * @module
 */

/** True for an object of the built-in class with this name, such as `Set`. */
export function isBuiltIn(value: unknown, name: string): boolean {
  return typeof value === "object" &&
    Object.prototype.toString.call(value) === `[object ${name}]`;
}

/** True for a `Uint8Array`, which includes a `Buffer`. */
export function isBytes(value: unknown): value is Uint8Array {
  return value instanceof Uint8Array || (ArrayBuffer.isView(value) &&
    Reflect.get(value, Symbol.toStringTag) === "Uint8Array");
}

/** True for a `Date`, even an invalid date. */
export function isDate(value: unknown): value is Date {
  return value instanceof Date || isBuiltIn(value, "Date");
}

/** True for an `AbortSignal`. In Vercel's edge runtime, its class isn't built in. */
export function isAbortSignal(value: unknown): value is AbortSignal {
  return typeof Object(value).throwIfAborted === "function";
}

/** True for an `Error` of any class. */
export function isError(value: unknown): value is Error {
  return value instanceof Error || isBuiltIn(value, "Error") ||
    isBuiltIn(value, "DOMException");
}

/** True for an error that consists of other errors, such as the error of `Promise.any`. */
export function isAggregateError(value: unknown): value is AggregateError {
  return value instanceof AggregateError ||
    (isError(value) && value.name === "AggregateError" && "errors" in value);
}

/** True for a value that `await` would wait for. */
export function isPromise(value: unknown): value is Promise<unknown> {
  return typeof value === "object" && value !== null && "then" in value &&
    typeof value.then === "function";
}
