/**
 * The ids of logins, and the list of a user's logins that have been logged out.
 *
 * A token lasts for as long as it is used, so no clock tells when the list may forget a login.
 * Instead, ids rise with the revision of the users, which counts the changes of users and roles
 * (`users.ts`), and the list keeps the highest ids. Once the list is full, all logins with lower
 * ids count as logged out, too. So the list is bounded, and no token ever becomes valid again. The
 * price: a program whose login is older than a full list must log in again, which clients do by
 * themselves.
 *
 * @module
 */

import type { LoginIds } from "../../proto/generated/entry.ts";

/** The length of a full list. Log entries are applied with this number, so it can't change. */
export const REVOKED_LOGINS_MAX = 100;
/** Two logins of a user share an id, and so end together, with a chance of one in this number. */
export const IDS_PER_REVISION = 2 ** 20;

/** `random` is an integer below {@linkcode IDS_PER_REVISION}. */
export function loginIdOf(usersRevision: number, random: number): number {
  return usersRevision * IDS_PER_REVISION + random;
}

export function isRevoked(id: number, revoked: LoginIds | undefined): boolean {
  if (revoked === undefined) return false;
  const { ids } = revoked;
  return ids.includes(id) ||
    (ids.length === REVOKED_LOGINS_MAX && id < ids[0]!);
}

/** The list with one more login, which isn't revoked yet. */
export function withRevoked(
  id: number,
  revoked: LoginIds | undefined,
): LoginIds {
  const ids = [...revoked?.ids ?? [], id].sort((a, b) => a - b);
  return { ids: ids.slice(-REVOKED_LOGINS_MAX) };
}
