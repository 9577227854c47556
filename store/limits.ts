/**
 * The limits that a store enforces. A node passes `LIMITS` of `base/limits.ts`; tests pass smaller
 * limits.
 *
 * @module
 */

import type { LIMITS } from "../base/limits.ts";

/** The results of commands depend on these limits, so all replicas must have the same limits. */
export type StoreLimits = Readonly<Record<keyof typeof LIMITS, number>>;
