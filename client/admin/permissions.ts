/**
 * Roles, their permissions, and what a grant does to them. As in etcd, a role has one permission
 * for the same keys, so a grant replaces the earlier permission.
 *
 * @module
 */

import { toLatin1 } from "../../base/encoding/latin1.ts";

/** What a role allows. */
export type Access = "read" | "write" | "readWrite";

/** What a role may do with some keys. */
export interface Permission {
  /** What the role may do with them. */
  readonly access: Access;
  /** The first key. */
  readonly start: Uint8Array;
  /** The first key after the range. It is missing if the range has no upper bound. */
  readonly end?: Uint8Array;
  /** The database with the keys. */
  readonly database: string;
}

/** A set of permissions, which any number of users can have. */
export interface Role {
  /** Its name. */
  readonly name: string;
  /** The keys that its users may read or write. */
  readonly permissions: readonly Permission[];
}

export type Right = "read" | "write";

export function rightsOf(access: Access): Right[] {
  return access === "readWrite" ? ["read", "write"] : [access];
}

/** The permission of a role for exactly the keys of `granted`. */
export function permissionFor(
  { permissions }: Role,
  granted: Permission,
): Permission | undefined {
  const idOf = ({ database, start, end }: Permission) =>
    JSON.stringify([database, toLatin1(start), end ? toLatin1(end) : ""]);
  const id = idOf(granted);
  return permissions.find((permission) => idOf(permission) === id);
}

/** The right that the replaced permission has, and `granted` lacks; null if there is none. */
export function lostRightOf(role: Role, granted: Permission): Right | null {
  const { access } = permissionFor(role, granted) ?? granted;
  const kept = rightsOf(granted.access);
  return rightsOf(access).find((right) => !kept.includes(right)) ?? null;
}
