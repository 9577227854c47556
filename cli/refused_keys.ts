/**
 * Tells the user which keys a revert or an import has left alone because of an index, as when the
 * value would be a duplicate in a unique index.
 *
 * @module
 */

import { counted } from "../base/encoding/text.ts";
import { attemptText, type DkvError } from "../base/errors.ts";
import { bytesField } from "../client/calls/result.ts";
import { shownKey } from "./denokv_text.ts";
import { note, oneLine } from "./terminal.ts";

/** A key whose new value an index hasn't accepted. */
export interface RefusedKey {
  readonly key: Uint8Array;
  /** In an import: the line of the record. */
  readonly line?: number;
  readonly error: DkvError;
}

/** How many keys are named on standard error. `--json` prints all of them. */
const NOTED_KEYS_MAX = 100;

/** The field `refused` for the output of `--json`; no field if no key was refused. */
export function refusedJson(keys: readonly RefusedKey[]): object {
  const refused = keys.map(({ key, line, error }) => ({
    ...bytesField("key", key),
    line,
    code: error.code,
    message: attemptText(error),
  }));
  return refused.length > 0 ? { refused } : {};
}

/** Prints a line for each key to standard error, with the reason. */
export function noteRefused(keys: readonly RefusedKey[]): void {
  for (const { key, line, error } of keys.slice(0, NOTED_KEYS_MAX)) {
    const where = line === undefined ? "" : ` of line ${line}`;
    const reason = `${oneLine(attemptText(error))} (${error.code})`;
    note(`dkv: left out ${shownKey(key)}${where}: ${reason}`);
  }
  if (keys.length <= NOTED_KEYS_MAX) return;
  const others = counted(keys.length - NOTED_KEYS_MAX, "more key");
  note(`dkv: left out ${others}; --json prints all`);
}
