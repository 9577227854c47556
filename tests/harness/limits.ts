/**
 * Smaller limits than the product's, so that a test reaches them soon.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { SETTINGS } from "../../base/config.ts";
import { LIMITS } from "../../base/limits.ts";

/** The settings with the lowest limits for requests: 1.5 MiB and 128 operations. */
export const SMALL_REQUESTS = {
  requestBytesMax: SETTINGS.requestBytesMax.min,
  transactionOperationsMax: SETTINGS.transactionOperationsMax.min,
};

/** Changes some of `LIMITS` until the result is disposed. */
export function smallerLimits(
  changes: { readonly [Name in keyof typeof LIMITS]?: number },
): Disposable {
  const before = { ...LIMITS };
  setLimits(changes);
  return { [Symbol.dispose]: () => setLimits(before) };
}

function setLimits(values: object): void {
  Object.assign(LIMITS, values);
  const shared = Object.entries(values).filter(([name]) =>
    name in CLIENT_LIMITS
  );
  Object.assign(CLIENT_LIMITS, Object.fromEntries(shared));
}
