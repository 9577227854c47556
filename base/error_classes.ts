/**
 * Makes `instanceof` recognize dkv's errors from every copy of the package. A bundler or a package
 * manager may load the client twice. Without this module, a program wouldn't recognize the errors
 * of a client that the other copy has created, and a queue would retry a job whose handler has
 * thrown the other copy's `GiveUpError`.
 *
 * A class takes part by naming itself in the static field `dkvClass`, because a minifier changes
 * `name`.
 *
 * @module
 */

/** The name that a class has given itself. An inherited name would match its siblings, too. */
function ownNameOf(type: unknown): unknown {
  return Object.getOwnPropertyDescriptor(Object(type), "dkvClass")?.value;
}

/**
 * Like the built-in `instanceof`, but also true for an instance of another class with the same
 * `dkvClass`, or of a subclass of that class.
 */
export function isInstanceOfAnyCopy(
  value: unknown,
  type: { readonly prototype: object },
): boolean {
  if (typeof value !== "object" || value === null) return false;
  if (Object.prototype.isPrototypeOf.call(type.prototype, value)) return true;
  const name = ownNameOf(type);
  if (name === undefined) return false;
  let prototype = Object.getPrototypeOf(value);
  while (prototype !== null && ownNameOf(prototype.constructor) !== name) {
    prototype = Object.getPrototypeOf(prototype);
  }
  return prototype !== null;
}
