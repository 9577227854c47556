/**
 * Prints the database that each call of `connect` in the arguments would use, or its error's code.
 * It is a program of its own, because all tests of a process share its environment variables.
 *
 * @module
 */

import { DkvError } from "../../../base/errors.ts";
import {
  HAS_READ_VARIABLES,
  resolveTarget,
} from "../../../client/transport/connect_target.ts";

for (const call of Deno.args) {
  const { endpoints, isCommandLine = false, ...options } = JSON.parse(call);
  try {
    const target = resolveTarget(endpoints, {
      ...options,
      [HAS_READ_VARIABLES]: isCommandLine,
    });
    console.log(options.database ?? target.database ?? "default");
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
    console.log(error.code);
  }
}
