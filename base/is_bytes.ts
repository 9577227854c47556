/**
 * Recognizes the binary values that programs pass to the client.
 *
 * @module
 */

/**
 * True for a `Uint8Array`, also for one from another realm, which `instanceof` refuses. In Jest
 * with jsdom, every `Buffer` is from another realm, and so are the arrays of a browser's iframe.
 */
export function isBytes(value: unknown): value is Uint8Array {
  return value instanceof Uint8Array || ArrayBuffer.isView(value) &&
      Reflect.get(value, Symbol.toStringTag) === "Uint8Array";
}
