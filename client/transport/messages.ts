/**
 * What all calls need besides the codecs in `proto/generated/`.
 *
 * @module
 */

import { DkvError, isErrorCode } from "../../base/errors.ts";
import { Reader } from "../../base/protobuf.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";

/** A malformed response is the node's fault, so its error is not `MALFORMED`. */
export function responseReader(bytes: Uint8Array): Reader {
  return new Reader(bytes, "The node's response", "INTERNAL");
}

/** Creates the error that a node sent. */
export function errorOf({ code, message }: api.Error): DkvError {
  if (isErrorCode(code)) return new DkvError(code, message);
  return new DkvError("INTERNAL", `${message} (unknown code ${code})`);
}

/** Makes any number fit a field: fractions are dropped, and the node checks the range. */
export function toInteger(value: number): number {
  const max = Number.MAX_SAFE_INTEGER;
  return Math.trunc(Math.min(Math.max(-max, value), max)) || 0;
}

/** Like {@linkcode toInteger}, for a field of 32 bits. */
export function toInt32(value: number): number {
  return Math.min(Math.max(-(2 ** 31), toInteger(value)), 2 ** 31 - 1);
}

/** Rounds up, so that no key expires early. The node refuses 0: it must not mean "never". */
export function toTtlMs(ttlMs: number | undefined): number | undefined {
  return ttlMs === undefined ? undefined : toInteger(Math.ceil(ttlMs));
}
