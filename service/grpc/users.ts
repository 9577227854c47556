/**
 * dkv's `Users` service (`proto/kvstore.proto`): logins, users and roles.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { createAccessToken } from "../authentication.ts";
import { isOneKey, keyAfter } from "../../store/range.ts";
import type { CallOptions } from "../admission.ts";
import { DEFAULT } from "../../store/catalogue/catalogue.ts";
import type { Permission } from "../../proto/generated/entry.ts";
import type * as api from "../../proto/generated/kvstore.ts";
import type { PlainUserChange } from "../passwords.ts";
import type { UserDirectory } from "../../store/users/users.ts";
import { fromName, toName } from "../names.ts";
import type { HandlersOf } from "../server/handler.ts";
import type { Context } from "../server/contexts.ts";
import type { AdminService } from "../admin_service.ts";
import { checkRange } from "./requests.ts";
import { printableKey } from "../../store/validate.ts";

const CHANGE_USERS = { type: "administer", action: "change users" } as const;
/** As in etcd, this end of a permission's range means that the range has no upper bound. */
const NO_UPPER_BOUND = "\0";

/** The handlers of `kvstore.v1.Users`. */
export const USERS: HandlersOf<typeof api.USERS_METHODS, Context> = {
  async LogIn({ user: name, password }, { admin }, { reader }) {
    const login = { name, password, reader };
    return { token: (await admin.authentication.logIn(login)).token };
  },

  async LogOut(_request, { admin }, options) {
    await admin.logOut(options);
  },

  async ChangeUsers(request, { admin, isSecure }, options) {
    if (request.type === "addTokenUser") {
      return await addTokenUser(request, admin, options);
    }
    const change = toChange(request);
    if (change.type === "setPassword") {
      const users = await admin.users(CHANGE_USERS, options);
      if (!users.mayGetPassword(change.user)) {
        // Refuse this change. etcd would report success, but change nothing.
        const user = fromName(change.user);
        throw new DkvError(
          "MALFORMED",
          `User ${user} was added without a password, and can't get one. Such a user has a certificate, or an access token`,
        );
      }
    }
    if (change.type === "enableAuth" && !isSecure) {
      checkRootPassword(await admin.users(CHANGE_USERS, options));
    }
    await admin.changeUsers(change, options);
    return { token: "" };
  },

  async ListUsers({ user }, { admin }, options) {
    const access = user === ""
      ? { type: "administer", action: "list users" } as const
      : { type: "readUser", user } as const;
    const directory = await admin.users(access, options);
    const names = user === "" ? directory.userNames() : [user];
    const users = names.map((name) => describeUser(name, directory));
    const roles = user === ""
      ? directory.roleNames()
      : directory.rolesOf(user)!;
    return {
      isAuthEnabled: directory.tokenSecret !== "",
      users,
      roles: roles.map((role) => ({
        name: fromName(role),
        permissions: (directory.permissionsOf(role) ?? []).map(fromPermission),
      })),
    };
  },
};

function describeUser(
  name: string,
  directory: UserDirectory,
): api.ListUsersResponseUser {
  const roles = directory.rolesOf(name);
  if (roles === null) {
    throw new DkvError("USER_NOT_FOUND", `User not found: ${fromName(name)}`);
  }
  const token = directory.tokenOf(name);
  return {
    name: fromName(name),
    hasPassword: directory.passwordOf(name) !== null,
    roles: roles.map(fromName),
    database: directory.databaseOf(name) ?? DEFAULT,
    denoKvDatabase: token?.database ?? "",
    isReadOnly: token?.isReadOnly ?? false,
  };
}

/**
 * Throws unless root has a password. In a cluster without certificates, nobody could administer the
 * cluster once authentication is enabled. etcd has no such check.
 */
function checkRootPassword(users: UserDirectory): void {
  // A `tokenSecret` means that authentication is already enabled.
  if (users.tokenSecret !== "" || users.passwordOf("root") !== null) return;
  const action = users.rolesOf("root") === null ? "add" : "password";
  throw new DkvError(
    "ROOT_USER_MISSING",
    "The user root has no password, and the nodes have no certificates, so nobody could log in. Set " +
      `the password first, with: dkv user ${action} root`,
  );
}

/**
 * Adds a _token user_, and returns its access token. Such a user has the token instead of a
 * password, and may use only the Deno KV data of one database.
 */
async function addTokenUser(
  { user, database, isReadOnly, secret }: api.ChangeUsersRequestAddTokenUser,
  admin: AdminService,
  options: CallOptions,
) {
  // Check the permission first, so that the errors below tell only administrators which databases
  // exist.
  await admin.users(CHANGE_USERS, options);
  const found = admin.catalogue.database(database);
  if (found === null) {
    const text = `Database not found: ${printableKey(database)}`;
    const advice = "Create it with: dkv database create NAME";
    throw new DkvError("DATABASE_NOT_FOUND", `${text}. ${advice}`);
  }
  if (found.isSharded) {
    const text =
      `Deno KV can't use the database ${database}, because it has shards`;
    throw new DkvError("DATABASE_INVALID", text);
  }
  // False tells the store that the user's data is in `default`.
  const isInCatalogue = database !== DEFAULT;
  // A request with a write id may be retried, so the client must supply the token's secret. If the
  // node chose a random secret, a retry would return another token than the first attempt has
  // stored. So a missing secret counts as empty, which is refused.
  if (options.writeId) secret ??= "";
  const { token, tokenDigest } = createAccessToken(user, secret);
  const access = { database, isReadOnly, isInCatalogue, tokenDigest };
  await admin.changeUsers({ type: "addTokenUser", user, access }, options);
  return { token };
}

function toChange(
  request: Exclude<api.ChangeUsersRequest, { type: "addTokenUser" }>,
): PlainUserChange {
  const { type } = request;
  switch (type) {
    case "grantRole":
    case "revokeRole":
      return request;
    case "addUser":
    case "setPassword": {
      const { user, password = null, database } = request;
      if (type === "setPassword" && database !== "") {
        const text = "set_password can't change the database of a user";
        throw new DkvError("MALFORMED", text);
      }
      return { type, user, password, database: toDatabase(database) };
    }
    case "deleteUser":
      return { type, user: request.value };
    case "addRole":
    case "deleteRole":
      return { type, role: request.value };
    case "grantPermission":
      return { ...request, permission: toPermission(request.permission) };
    case "revokePermission":
      return { type, role: request.role, ...toPermission(request.permission) };
    case "enableAuth":
    case "disableAuth":
      if (request.value) {
        // With `addRoot`, the store adds the user root and its role root if they are missing.
        return type === "enableAuth" ? { type, addRoot: true } : { type };
      }
      throw new DkvError("MALFORMED", "The request changes nothing");
  }
}

/** The store keeps ranges as etcd does, so that etcd's API can return them as they were granted. */
function toPermission(permission: api.Permission | null): Permission {
  if (permission === null) {
    throw new DkvError("MALFORMED", "The request has no permission");
  }
  const { access, range, database } = permission;
  const { start: key, end } = checkRange(range);
  const rangeEnd = isOneKey(range) ? "" : end ?? NO_UPPER_BOUND;
  return { access, key, rangeEnd, database: toDatabase(database) };
}

/** A database as a stored permission names it: undefined means `default`. */
function toDatabase(name: string): string | undefined {
  return name === "" || name === DEFAULT ? undefined : toName(name);
}

function fromPermission(
  { access, key, rangeEnd, database = DEFAULT }: Permission,
): api.Permission {
  const end = rangeEnd === NO_UPPER_BOUND ? null : rangeEnd || keyAfter(key);
  return { access, range: { start: key, end }, database };
}
