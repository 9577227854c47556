/**
 * Turns anything that a handler throws into an error that its client may see.
 *
 * @module
 */

import { ERROR_TABLE } from "../../base/error_table.ts";
import { AssertionError, DkvError } from "../../base/errors.ts";
import type { GrpcOptions } from "./contexts.ts";

/**
 * Converts anything thrown to an error for the client. Two errors have further effects: corrupt
 * data stops the affected replica, and a failed assertion stops the node. After any other
 * unexpected error, only this call fails.
 */
export function toError(
  error: unknown,
  { onFatalError, log }: Pick<GrpcOptions, "onFatalError" | "log">,
): DkvError {
  const ends = error instanceof AssertionError ||
    (error instanceof DkvError && error.code === "DATA_CORRUPT");
  if (ends) onFatalError(error);
  if (error instanceof DkvError) {
    // Corrupt data is reported as UNREACHABLE, because clients then repeat the request on another
    // node, whose replica is intact.
    return ends ? new DkvError("UNREACHABLE", error.message) : error;
  }
  const { message, stack } = error as Error;
  if (!ends) log("a call failed: defect in dkv", { error: stack ?? message });
  const text = `Internal error, a defect in dkv: ${message}`;
  return new DkvError("INTERNAL", text, { cause: error });
}

/**
 * The protobuf message `Error`, which reports an error inside a stream without ending the call.
 * `isStored` says that the store keeps the error as the result of the write, so that a retry with
 * the same write id gets the same error.
 */
export function fromError(
  { code, message, violation, isStored, advice }: DkvError,
):
  & Pick<DkvError, "code" | "message">
  & Partial<Pick<DkvError, "violation" | "isStored" | "advice">> {
  return {
    code,
    message,
    ...violation && { violation },
    ...isStored && { isStored },
    ...advice !== ERROR_TABLE[code].advice && { advice },
  };
}
