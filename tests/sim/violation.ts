/**
 * The error thrown by all checkers of the simulator.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";

/** A guarantee that a simulated run has broken. */
export class Violation extends Error {
  override name = "Violation";
  /** The name of the check. */
  readonly check: string;

  constructor(check: string, message: string) {
    super(`${check}: ${message}`);
    this.check = check;
  }
}

/** Throws a {@linkcode Violation} if the condition is false. */
export function must(
  condition: boolean,
  check: string,
  message: () => string,
): asserts condition {
  if (!condition) throw new Violation(check, message());
}

/** Runs the checks of a model, and reports a failed assertion as a violation of `rule`. */
export function following<T>(rule: string, where: string, check: () => T): T {
  try {
    return check();
  } catch (error) {
    // Reading a damaged file is no violation: the node notices the damage and handles it.
    if (error instanceof DkvError && error.code === "DATA_CORRUPT") throw error;
    throw new Violation(rule, `${where}: ${(error as Error).message}`);
  }
}
