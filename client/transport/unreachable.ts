/**
 * Why a node can't be reached, as data in the `cause` of an UNREACHABLE error. The choice of a node
 * and the command line act on the kind of failure, and would otherwise have to parse the error's
 * message.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";

/** Describes why the connection to one node failed. */
export interface ConnectionFailure {
  readonly address: string;
  /** Undefined if only `reason` tells more. */
  readonly kind:
    | "silent"
    | "refused" // The machine answered that no program listens on the port.
    | "unknownHost"
    | "lookingUp" // The look-up of the name goes on, and a later call may use its result.
    | "needsTls"
    | "lacksTls"
    | "untrusted" // The client couldn't verify the node's certificate.
    | "outOfDate" // The node's certificate has expired, or isn't valid yet.
    | "wrongHost" // The node's certificate is for other addresses.
    | undefined;
  /** A readable description of the failure. */
  readonly reason: string;
}

/** An error with the code UNREACHABLE. For several nodes, `cause` is about the last attempt. */
export function unreachableError(
  message: string,
  cause: ConnectionFailure | undefined,
): DkvError {
  return new DkvError("UNREACHABLE", message, { cause });
}

/** The failure behind an error of {@linkcode unreachableError}; undefined for other errors. */
export function connectionFailure(
  error: unknown,
): ConnectionFailure | undefined {
  const { cause } = Object(error);
  return cause?.reason === undefined ? undefined : cause;
}
