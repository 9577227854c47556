/**
 * dkv's `Users` service (`proto/kvstore.proto`): logins, users and roles.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { createAccessToken } from "../authentication.ts";
import { keyAfter } from "../../store/range.ts";
import type { CallOptions } from "../admission.ts";
import { DEFAULT } from "../../store/catalogue.ts";
import type { Permission } from "../../store/command.ts";
import type { PlainUserChange } from "../passwords.ts";
import type { UserDirectory } from "../../store/users.ts";
import {
  fromKey,
  fromName,
  toName,
  toRange,
  type WireRange,
} from "./convert.ts";
import type { Context, Handlers } from "../server/handler.ts";
import type { AdminService } from "../admin_service.ts";

interface WirePermission {
  /** The name of the enum value; a number if it is unknown. */
  readonly access: string | number;
  readonly range: WireRange | null;
  /** Empty for `default`. */
  readonly database: string;
}

interface WireMembership {
  readonly user: string;
  readonly role: string;
}

interface WireAddUser {
  readonly user: string;
  /** Absent if the user has none. */
  readonly password?: string;
  /** Empty for `default`. */
  readonly database: string;
}

interface WireAddTokenUser {
  readonly user: string;
  readonly database: string;
  readonly isReadOnly: boolean;
}

interface WireRolePermission {
  readonly role: string;
  readonly permission: WirePermission | null;
}

/** Exactly one member is set. */
interface WireChange {
  readonly addUser?: WireAddUser;
  readonly setPassword?: WireAddUser;
  readonly deleteUser?: string;
  readonly grantRole?: WireMembership;
  readonly revokeRole?: WireMembership;
  readonly addRole?: string;
  readonly deleteRole?: string;
  readonly grantPermission?: WireRolePermission;
  readonly revokePermission?: WireRolePermission;
  readonly enableAuth?: boolean;
  readonly disableAuth?: boolean;
  readonly addTokenUser?: WireAddTokenUser;
}

const CHANGE_USERS = { type: "administer", action: "change users" } as const;
/** As in etcd. */
const NO_UPPER_BOUND = "\0";
const ACCESSES = {
  READ: "read",
  WRITE: "write",
  READ_WRITE: "readWrite",
} as const;

/** The handlers of `kvstore.v1.Users`. */
export const USERS: Handlers<Context> = {
  async LogIn(
    { user, password }: { user: string; password: string },
    { admin },
    { reader },
  ) {
    const login = { name: toName(user), password, reader };
    const { token } = await admin.authentication.logIn(login);
    return { token };
  },

  async ChangeUsers(wire: WireChange, { admin, isSecure }, options) {
    if (wire.addTokenUser) {
      return await addTokenUser(wire.addTokenUser, admin, options);
    }
    const change = toChange(wire);
    if (change.type === "setPassword") {
      const users = await admin.users(CHANGE_USERS, options);
      const { user } = change;
      if (!users.mayGetPassword(user)) {
        // etcd reports success, and changes nothing.
        throw new DkvError(
          "MALFORMED",
          `User ${
            fromName(user)
          } was added without a password, and can't get one. Such a user has a ` +
            "certificate, or an access token",
        );
      }
    }
    if (change.type === "enableAuth" && !isSecure) {
      checkRootPassword(await admin.users(CHANGE_USERS, options));
    }
    await admin.changeUsers(change, options);
    return {};
  },

  async ListUsers({ user }: { user: string }, { admin }, options) {
    const name = toName(user);
    const access = user === ""
      ? { type: "administer", action: "list users" } as const
      : { type: "readUser", user: name } as const;
    const directory = await admin.users(access, options);
    const names = user === "" ? directory.userNames() : [name];
    const users = names.map((name) => {
      const roles = directory.rolesOf(name);
      if (roles === null) {
        throw new DkvError("USER_NOT_FOUND", `User not found: ${user}`);
      }
      const hasPassword = directory.passwordOf(name) !== null;
      const token = directory.tokenOf(name);
      return { name, roles, hasPassword, token };
    });
    const roles = user === "" ? directory.roleNames() : users[0]!.roles;
    return {
      isAuthEnabled: directory.tokenSecret !== "",
      users: users.map(({ name, roles, hasPassword, token }) => ({
        name: fromName(name),
        hasPassword,
        roles: roles.map(fromName),
        database: directory.databaseOf(name) ?? DEFAULT,
        ...(token !== null && {
          denoKvDatabase: fromName(token.database),
          isReadOnly: token.isReadOnly,
        }),
      })),
      roles: roles.map((role) => ({
        name: fromName(role),
        permissions: (directory.permissionsOf(role) ?? []).map(fromPermission),
      })),
    };
  },
};

/** Without certificates, nobody could log in any more if root had no password. etcd allows that. */
function checkRootPassword(users: UserDirectory): void {
  if (users.tokenSecret !== "" || users.passwordOf("root") !== null) return;
  const action = users.rolesOf("root") === null ? "add" : "password";
  throw new DkvError(
    "ROOT_USER_MISSING",
    "The user root has no password, and the nodes have no certificates, so nobody could log in. Set " +
      `the password first, with: dkv user ${action} root`,
  );
}

async function addTokenUser(
  wire: WireAddTokenUser,
  admin: AdminService,
  options: CallOptions,
) {
  // Only administrators learn which databases exist.
  await admin.users(CHANGE_USERS, options);
  const { database, isReadOnly } = wire;
  admin.checkDenoKvDatabase(database);
  const isInCatalogue = database !== DEFAULT;
  const user = toName(wire.user);
  const { token, tokenDigest } = createAccessToken(user);
  const access = { database, isReadOnly, isInCatalogue, tokenDigest };
  await admin.changeUsers({ type: "addTokenUser", user, access }, options);
  return { token };
}

function toChange(wire: WireChange): PlainUserChange {
  if (wire.addUser) {
    const { database } = wire.addUser;
    const password = toNewPassword(wire.addUser);
    return { type: "addUser", ...password, ...toDatabase(database) };
  }
  if (wire.setPassword) {
    if (wire.setPassword.database !== "") {
      throw new DkvError(
        "MALFORMED",
        "set_password can't change the database of a user",
      );
    }
    return { type: "setPassword", ...toNewPassword(wire.setPassword) };
  }
  if (wire.deleteUser !== undefined) {
    return { type: "deleteUser", user: toName(wire.deleteUser) };
  }
  if (wire.grantRole) return { type: "grantRole", ...toPair(wire.grantRole) };
  if (wire.revokeRole) {
    return { type: "revokeRole", ...toPair(wire.revokeRole) };
  }
  if (wire.addRole !== undefined) {
    return { type: "addRole", role: toName(wire.addRole) };
  }
  if (wire.deleteRole !== undefined) {
    return { type: "deleteRole", role: toName(wire.deleteRole) };
  }
  if (wire.grantPermission) {
    const { role, permission } = wire.grantPermission;
    return {
      type: "grantPermission",
      role: toName(role),
      permission: toPermission(permission),
    };
  }
  if (wire.revokePermission) {
    const { role, permission } = wire.revokePermission;
    const { access: _, ...range } = toPermission(permission);
    return { type: "revokePermission", role: toName(role), ...range };
  }
  if (wire.enableAuth) return { type: "enableAuth", addRoot: true };
  if (wire.disableAuth) return { type: "disableAuth" };
  throw new DkvError("MALFORMED", "The request changes nothing");
}

function toNewPassword({ user, password = null }: {
  readonly user: string;
  readonly password?: string | null;
}) {
  return { user: toName(user), password };
}

function toPair({ user, role }: WireMembership) {
  return { user: toName(user), role: toName(role) };
}

function toPermission(wire: WirePermission | null): Permission {
  const access = ACCESSES[wire?.access as keyof typeof ACCESSES];
  if (access === undefined) {
    const text = `Unknown access of a permission: ${wire?.access}`;
    throw new DkvError("MALFORMED", text);
  }
  const { start, end } = toRange(wire?.range);
  const isOneKey = end === keyAfter(start);
  const rangeEnd = isOneKey ? "" : end ?? NO_UPPER_BOUND;
  return { access, key: start, rangeEnd, ...toDatabase(wire!.database) };
}

/** An absent field stands for `default`. */
function toDatabase(name: string): { database?: string } {
  return name === "" || name === DEFAULT ? {} : { database: toName(name) };
}

function fromPermission(
  { access, key, rangeEnd, database = DEFAULT }: Permission,
) {
  const end = rangeEnd === ""
    ? keyAfter(key)
    : rangeEnd === NO_UPPER_BOUND
    ? ""
    : rangeEnd;
  const name = Object.entries(ACCESSES).find(([, one]) => one === access)?.[0];
  const range = { start: fromKey(key), end: fromKey(end) };
  return { access: name, range, database };
}
