/**
 * Decides whether a user's roles allow a change, so that the console's pages offer only the buttons
 * that work, and says what a revoke takes away. It protects nothing: the nodes check each request.
 *
 * @module
 */

import { toLatin1 } from "../base/encoding/latin1.ts";
import type { UserList } from "../client/users.ts";
import { ROOT_ROLE } from "../proto/formats/roles.ts";
import { isDeclaration } from "../proto/formats/tenant.ts";
import type { Range } from "./api.ts";

/** What a change needs: a role, or the permission to write all or some keys of a range. */
export type Need =
  | { readonly role: string }
  | { readonly database: string; readonly all: Range }
  | { readonly database: string; readonly some: Range };

/** The roles of one user, with their permissions. */
export type Roles = UserList["roles"];

export const ALL_KEYS: Range = { start: "", end: "" };

export function isAllowed(need: Need, roles: Roles): boolean {
  const has = (role: string) => roles.some(({ name }) => name === role);
  if (has(ROOT_ROLE)) return true;
  if ("role" in need) return has(need.role);
  const writable = rangesOf(roles, { database: need.database, to: "write" });
  if ("some" in need) return overlaps(writable, need.some);
  // An index or a queue for all tenants concerns all keys.
  return covers(writable, isDeclaration(need.all.start) ? ALL_KEYS : need.all);
}

/** True if a user may read all keys of a database, and so learns their number and size. */
export function mayReadAll(roles: Roles, database: string): boolean {
  return isAllowed({ role: ROOT_ROLE }, roles) ||
    covers(rangesOf(roles, { database, to: "read" }), ALL_KEYS);
}

/** How many of the keys of a range some roles may read or write. */
export function shareOf(
  roles: Roles,
  { range, ...access }: {
    database: string;
    to: "read" | "write";
    range: Range;
  },
): "all" | "some" | "none" {
  const ranges = rangesOf(roles, access);
  if (covers(ranges, range)) return "all";
  return overlaps(ranges, range) ? "some" : "none";
}

/** The ranges that a user may read or write, sorted by their starts. */
function rangesOf(
  roles: Roles,
  { database, to }: { database: string; to: "read" | "write" },
): Range[] {
  return roles.flatMap(({ permissions }) => permissions)
    .filter((permission) =>
      (permission.access === to || permission.access === "readWrite") &&
      (permission.database || "default") === database
    )
    .map(({ start, end }) => (
      { start: toLatin1(start), end: end ? toLatin1(end) : "" }
    ))
    .sort((a, b) => a.start < b.start ? -1 : 1);
}

/**
 * True if the ranges together contain all of `needed`. Ranges that overlap or touch count as one.
 */
function covers(sorted: readonly Range[], needed: Range): boolean {
  // No key is empty, so a permission for all keys may begin at "\0".
  let next = needed.start || "\0";
  for (const { start, end } of sorted) {
    if (start > next) return false;
    if (end === "" || (needed.end !== "" && needed.end <= end)) return true;
    if (end > next) next = end;
  }
  return false;
}

function overlaps(ranges: readonly Range[], other: Range): boolean {
  return ranges.some(({ start, end }) =>
    isBefore(start, other.end) && isBefore(other.start, end)
  );
}

function isBefore(key: string, end: string): boolean {
  return end === "" || key < end;
}
