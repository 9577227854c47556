/**
 * Who sent a request. Commands in the log include it, so that every replica decides alike whether
 * the caller has the permissions for it.
 *
 * @module
 */

import type { Caller } from "../proto/generated/entry.ts";

export type { Caller };

export const ANONYMOUS: Caller = { type: "anonymous" };
export const TRUSTED: Caller = { type: "trusted" };

/** While authentication is enabled, it allows everything. */
export function isRootCertificate(caller: Caller): boolean {
  return caller.type === "user" && caller.name === "root" &&
    caller.credential === 0;
}

/** The revision of the users never gets this high, so no password has this credential. */
const NO_CREDENTIAL = 2 ** 48;

/**
 * A client whose token could not be verified. It may do no more than an anonymous one, but gets the
 * error after which clients log in again. With the name, its retried writes are recognized after
 * that login.
 */
export function unverified(name: string): Caller {
  return { type: "user", name, credential: NO_CREDENTIAL };
}

/** True if the client has not proven who it is. */
export function isUnverified(caller: Caller): boolean {
  return caller.type === "anonymous" ||
    caller.type === "user" && caller.credential === NO_CREDENTIAL;
}
