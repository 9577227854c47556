/**
 * Checks the numbers in the options of queues before they are encoded. The store checks them, too,
 * but a number that is too large for its field would arrive as another number, and the store's
 * error would show that other number.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { CLIENT_LIMITS } from "../../base/client_limits.ts";

/** @throws {DkvError} MALFORMED, as the store would, if the option is outside of its bounds. */
export function checkBetween(
  name: string,
  value: number,
  [min, max]: readonly [number, number],
): void {
  if (value >= min && value <= max) return;
  const text = `${name} must be ${min} to ${max}, not ${value}`;
  throw new DkvError("MALFORMED", text);
}

const DURATION_MS = [0, CLIENT_LIMITS.leaseTtlMsMax] as const;
const PRIORITY = [
  -CLIENT_LIMITS.messagePriorityMax,
  CLIENT_LIMITS.messagePriorityMax,
] as const;

/** Checks a duration, and rounds it up to whole milliseconds. */
export function toDurationMs(
  name: string,
  ms: number | undefined,
): number | undefined {
  if (ms === undefined) return undefined;
  checkBetween(name, ms, DURATION_MS);
  return Math.ceil(ms);
}

/** Checks a priority, and returns it. */
export function toPriority(priority: number | undefined): number | undefined {
  if (priority !== undefined) checkBetween("priority", priority, PRIORITY);
  return priority;
}
