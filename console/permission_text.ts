/**
 * Says in words what a permission allows, and what a grant or a revoke would change, for the
 * dialogs of `users.ts`.
 *
 * @module
 */

import { prefixEnd, toLatin1 } from "../base/encoding/latin1.ts";
import { listed } from "../base/encoding/text.ts";
import {
  lostRightOf,
  permissionFor,
  rightsOf,
} from "../client/admin/permissions.ts";
import type { Permission, Role } from "../client/users.ts";
import type { Range } from "./api.ts";
import { lineOf, textWord } from "./display.ts";
import { shareOf } from "./rights.ts";

export function rangeOf({ start, end }: Permission): Range {
  return { start: toLatin1(start), end: end ? toLatin1(end) : "" };
}

/** The keys of a permission as a text such as `orders/…`, and as the flags of `dkv role`. */
export function keysOf(permission: Permission) {
  const { start, end } = rangeOf(permission);
  const [from, to] = [lineOf(start), lineOf(end)];
  const [bounds, flags] = end === prefixEnd(start)
    ? [`${from}…`, { prefix: textWord(start) }]
    : end === `${start}\0`
    ? [from, { key: textWord(start) }]
    : [`${from} to ${to || "the end"}`, {
      from: textWord(start) || false,
      to: textWord(end) || false,
    }];
  // No key is empty, so etcd's permission for all keys begins at "\0".
  const isAll = end === "" && start <= "\0";
  return { text: isAll ? "all keys" : bounds, isAll, flags };
}

/** Such as `read and write orders/… in the database shop`. */
export function allowedText(permission: Permission): string {
  return `${listed(rightsOf(permission.access))} ${placeText(permission)}`;
}

function placeText(permission: Permission): string {
  return `${keysOf(permission).text} in the database ${permission.database}`;
}

/** Says which right a grant would take from a role; null if none. */
export function replacementText(
  role: Role,
  granted: Permission,
): string | null {
  const lost = lostRightOf(role, granted);
  return lost &&
    `This replaces the permission of ${role.name} to ${
      allowedText(permissionFor(role, granted)!)
    }, so it loses the right to ${lost}. To allow both, choose read-write.`;
}

/** Says what a role loses with a permission, and what its other permissions still allow. */
export function revokeText(role: Role, revoked: Permission): string {
  const permissions = role.permissions.filter((other) => other !== revoked);
  const { database } = revoked, range = rangeOf(revoked);
  const { all = [], some = [], none = [] } = Object.groupBy(
    rightsOf(revoked.access),
    (to) => shareOf([{ ...role, permissions }], { database, to, range }),
  );
  const keys = placeText(revoked);
  return [
    none.length > 0 &&
    `${role.name} may no longer ${none.join(" or ")} ${keys}.`,
    some.length > 0 &&
    `${role.name} may still ${
      listed(some)
    } the part of ${keys} that its other permissions cover, but no longer the rest.`,
    all.length > 0 &&
    `${role.name} may still ${
      listed(all)
    } ${keys}, because its other permissions cover them.`,
    "Its users keep what their other roles allow.",
  ].filter(Boolean).join(" ");
}
