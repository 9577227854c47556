/**
 * Random requests about users and roles for the differential fuzzer.
 *
 * None of them may enable authentication on etcd, so the user `root` never gets the role `root`.
 *
 * @module
 */

import type { Random } from "../../sim/random.ts";
import { KEYS, type Request } from "./steps.ts";

/** Calls about users and roles with their relative frequencies. */
export const USER_CALLS = [
  ["Auth.AuthEnable", 2],
  ["Auth.AuthDisable", 1],
  ["Auth.AuthStatus", 1],
  ["Auth.Authenticate", 1],
  ["Auth.UserAdd", 6],
  ["Auth.UserDelete", 3],
  ["Auth.UserChangePassword", 2],
  ["Auth.UserGrantRole", 8],
  ["Auth.UserRevokeRole", 5],
  ["Auth.UserGet", 4],
  ["Auth.UserList", 2],
  ["Auth.RoleAdd", 5],
  ["Auth.RoleDelete", 3],
  ["Auth.RoleGrantPermission", 8],
  ["Auth.RoleRevokePermission", 5],
  ["Auth.RoleGet", 4],
  ["Auth.RoleList", 2],
] as const;

/** The name of a call in {@linkcode USER_CALLS}. */
export type UserCall = typeof USER_CALLS[number][0];

const USERS: readonly string[] = ["root", "U", "u", "u\0", "ü", "😀", "\uffff"];
const ROLES: readonly string[] = ["root", "R", "r", "rö"];
const ACCESSES: readonly string[] = ["READ", "WRITE", "READWRITE"];
/** Each key gets the same one every time, because of a known difference: see `compare.ts`. */
const RANGE_ENDS: readonly string[] = ["", "\0", "b", "\xff", "\0\0"];
/** How many requests have a password. Few, because servers take long to hash one. */
const PASSWORD_PERMILLE = 100;

/** Whether a call never changes anything here. */
export function readsUsers(call: UserCall): boolean {
  return /(Get|List|AuthEnable|AuthDisable|Authenticate)$/.test(call);
}

/** A random request for a call. */
export function userRequest(random: Random, call: UserCall): Request {
  switch (call) {
    case "Auth.AuthEnable":
    case "Auth.AuthDisable":
    case "Auth.AuthStatus":
    case "Auth.UserList":
    case "Auth.RoleList":
      return {};
    case "Auth.Authenticate":
      return { name: user(random), password: "secret" };
    case "Auth.UserAdd":
      return random.chance(PASSWORD_PERMILLE)
        ? { name: user(random), ...password(random) }
        : { name: user(random), options: { no_password: true } };
    case "Auth.UserChangePassword":
      return {
        name: random.chance(PASSWORD_PERMILLE) ? user(random) : "nobody",
        ...password(random),
      };
    case "Auth.UserGet":
    case "Auth.UserDelete":
      return { name: user(random) };
    case "Auth.UserGrantRole": {
      const name = user(random);
      return { user: name, role: role(random, name === "root" ? 1 : 0) };
    }
    case "Auth.UserRevokeRole":
      return { name: user(random), role: role(random) };
    case "Auth.RoleAdd":
      return { name: role(random) };
    case "Auth.RoleGet":
    case "Auth.RoleDelete":
      return { role: role(random) };
    case "Auth.RoleGrantPermission":
      return {
        name: role(random),
        perm: { permType: random.pick(ACCESSES), ...range(random) },
      };
    case "Auth.RoleRevokePermission":
      return { role: role(random), ...range(random) };
  }
}

/** Servers replace the hash with the hash of the password. */
function password(random: Random): Request {
  return { password: "secret", hashedPassword: random.pick(["", "aGFzaA=="]) };
}

function user(random: Random): string {
  return random.chance(40) ? "" : random.pick(USERS);
}

function role(random: Random, from = 0): string {
  return random.chance(40) ? "" : random.pick(ROLES.slice(from));
}

function range(random: Random): { key: string; range_end: string } {
  const at = random.below(KEYS.length);
  return {
    key: KEYS[at] ?? "",
    range_end: RANGE_ENDS[at % RANGE_ENDS.length] ?? "",
  };
}
