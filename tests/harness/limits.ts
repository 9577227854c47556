/**
 * Smaller limits than the product's, so that a test in this process reaches them soon.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";

/** Changes some of `LIMITS` until the result is disposed. */
export function smallerLimits(
  changes: { readonly [Name in keyof typeof LIMITS]?: number },
): Disposable {
  const before = { ...LIMITS };
  Object.assign(LIMITS, changes);
  return { [Symbol.dispose]: () => void Object.assign(LIMITS, before) };
}
