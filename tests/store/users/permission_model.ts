/**
 * A simple model of permissions, for the simulator: the guest, who may access all keys or none, and
 * a user who can only use one database of Deno KV, until an administrator deletes it. The model
 * knows only the changes that this module defines.
 *
 * @module
 */

import type { Caller } from "../../../store/users/caller.ts";
import type { Request } from "../../../store/command.ts";
import type { UserChange } from "../../../proto/generated/entry.ts";

export const GUEST: Caller = { type: "user", name: "guest", credential: 0 };

/** The database of {@linkcode WEB}. */
export const DENO_KV_DATABASE = "kv";
/** The first change of {@linkcode SET_UP} creates it, in the second revision of the users. */
export const WEB: Caller = { type: "user", name: "web", credential: 2 };
export const DELETE_WEB: UserChange = { type: "deleteUser", user: "web" };

const ALL_KEYS = { key: "", rangeEnd: "\0" } as const;

/** The changes that create the users and enable authentication. */
export const SET_UP: readonly UserChange[] = [
  {
    type: "addTokenUser",
    user: "web",
    access: {
      tokenDigest: "digest",
      database: DENO_KV_DATABASE,
      isReadOnly: false,
      isInCatalogue: false,
    },
  },
  { type: "addUser", user: "guest", password: "" },
  { type: "addRole", role: "r" },
  { type: "grantRole", user: "guest", role: "r" },
  { type: "enableAuth", secret: "secret", addRoot: true },
];

/** Allows the guest to access all keys, or none. */
export function permit(isAllowed: boolean): UserChange {
  const role = "r";
  return isAllowed
    ? {
      type: "grantPermission",
      role,
      permission: { access: "readWrite", ...ALL_KEYS },
    }
    : { type: "revokePermission", role, ...ALL_KEYS };
}

export class PermissionModel {
  #isEnabled = false;
  /** Whether the guest may access all keys. */
  isPermitted = false;
  /** How often {@linkcode WEB} was added. Only the first one has its credential. */
  #webs = 0;
  #hasWeb = false;
  readonly #done = new Set<string>();

  /** The code of the expected error; null if the change succeeds. */
  change(change: UserChange): string | null {
    const { type } = change;
    const isRepeated = this.#done.has(type);
    this.#done.add(type);
    switch (type) {
      case "addTokenUser":
        if (this.#hasWeb) return "USER_EXISTS";
        this.#hasWeb = true;
        this.#webs++;
        return null;
      case "deleteUser": {
        const hadWeb = this.#hasWeb;
        this.#hasWeb = false;
        return hadWeb ? null : "USER_NOT_FOUND";
      }
      case "addUser":
        return isRepeated ? "USER_EXISTS" : null;
      case "addRole":
        return isRepeated ? "ROLE_EXISTS" : null;
      case "enableAuth":
        this.#isEnabled = true;
        return null;
      case "grantPermission":
        this.isPermitted = true;
        return null;
      case "revokePermission": {
        const wasPermitted = this.isPermitted;
        this.isPermitted = false;
        return wasPermitted ? null : "PERMISSION_NOT_GRANTED";
      }
      default:
        return null;
    }
  }

  /** The code of the error if the caller may not do this. `hasKeys`: whether a lease has keys. */
  refusalOf(
    request: Request,
    { caller, hasKeys }: {
      caller: Caller;
      hasKeys: (lease: bigint) => boolean;
    },
  ): string | null {
    if (!this.#isEnabled || caller.type === "trusted") return null;
    if (caller.type === "user" && caller.name === "web") {
      return this.#hasWeb && this.#webs === 1 ? null : "AUTH_TOKEN_INVALID";
    }
    return this.#isGuestRefused(request, hasKeys) ? "PERMISSION_DENIED" : null;
  }

  #isGuestRefused(
    request: Request,
    hasKeys: (lease: bigint) => boolean,
  ): boolean {
    switch (request.type) {
      case "grant":
      case "keepAlive":
        return false;
      case "revoke":
        return !this.isPermitted && hasKeys(request.lease);
      case "compact":
        return true;
      default:
        return !this.isPermitted;
    }
  }
}
