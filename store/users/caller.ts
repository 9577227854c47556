/**
 * Who sent a request. Commands in the log include it, so that every replica decides alike whether
 * the caller has the permissions for it.
 *
 * @module
 */

import type { Caller } from "../../proto/generated/entry.ts";

export type { Caller };

export const ANONYMOUS: Caller = { type: "anonymous" };
/** The node itself, or a client whose permissions its node has checked. It has all permissions. */
export const TRUSTED: Caller = { type: "trusted" };

/**
 * How many shards the caller's client believes its database to have. Undefined if the client has
 * stated no number, and for a trusted caller.
 */
export function knownShardsOf(caller: Caller): number | undefined {
  return caller.type === "trusted" ? undefined : caller.knownShards;
}

/** The anonymous callers by the number of shards that they know, to save an object per call. */
const anonymousCallers: Caller[] = [];

/** The same caller, for a client that has stated how many shards it knows. */
export function withKnownShards(caller: Caller, knownShards: number): Caller {
  if (caller.type === "trusted") return caller;
  if (caller.type === "user") return { ...caller, knownShards };
  return anonymousCallers[knownShards] ??= { type: "anonymous", knownShards };
}

/**
 * True if the caller has shown a client certificate for the user root; credential 0 means a
 * certificate. While authentication is enabled, such a caller may do everything.
 */
export function isRootCertificate(caller: Caller): boolean {
  return caller.type === "user" && caller.name === "root" &&
    caller.credential === 0;
}

/**
 * The credential of a caller whose token is invalid. A real credential is the revision of the users
 * at which a password was set, and never gets this high, so this credential matches no user.
 */
const NO_CREDENTIAL = 2 ** 48;

/**
 * The caller for a client whose token could not be verified. It may do no more than an anonymous
 * caller, but gets the error AUTH_TOKEN_INVALID, after which clients log in again. It keeps the
 * name that the token claims, so that a write that the client retries after the login counts as the
 * same write.
 */
export function unverified(name: string): Caller {
  return { type: "user", name, credential: NO_CREDENTIAL };
}

/** True if the client has not proven who it is. */
export function isUnverified(caller: Caller): boolean {
  return caller.type === "anonymous" ||
    (caller.type === "user" && caller.credential === NO_CREDENTIAL);
}
