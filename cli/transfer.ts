/**
 * The longer timeout and the closing summary that `dkv export` and `dkv import` share.
 *
 * @module
 */

import { counted, formatCount } from "../base/encoding/text.ts";
import { DATABASE_FLAGS, timeoutFlag } from "./connection.ts";

/** Long enough to outlast an election. */
const TIMEOUT_MS = 30_000;

/** The options for connecting, and the flags that can change them. */
export const PATIENT = { timeoutMs: TIMEOUT_MS };
export const PATIENT_FLAGS = {
  ...DATABASE_FLAGS,
  timeout: timeoutFlag(TIMEOUT_MS),
};

/** Such as `4 records exported in 0.1 s, 40/s`. */
export function summary(
  verb: string,
  { records, seconds }: { records: number; seconds: number },
): string {
  const perSecond = formatCount(records / Math.max(seconds, 0.001));
  const count = counted(records, "record");
  return `${count} ${verb} in ${seconds.toFixed(1)} s, ${perSecond}/s`;
}
