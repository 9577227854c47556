/**
 * etcd's `Auth` service: users, roles, and logins with a password.
 *
 * Unlike in etcd, `AuthEnable` increases `authRevision`, and the headers of responses have the
 * revision 0 for callers who may not use the database.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { randomHex } from "../../base/random.ts";
import * as etcd from "../../proto/generated/etcd.ts";
import { DEFAULT } from "../../store/catalogue/catalogue.ts";
import type { Permission } from "../../proto/generated/entry.ts";
import type { PlainUserChange } from "../passwords.ts";
import { fromName, toName } from "../names.ts";
import {
  serve,
  type Served,
  type UnaryHandler,
  visibleTo,
} from "../server/handler.ts";
import { EtcdError } from "./errors.ts";
import {
  type EtcdContext,
  type EtcdHandlers,
  memberContext,
} from "./handler.ts";

type Methods = typeof etcd.AUTH_METHODS;

/** Creates the handler of a method that changes users or roles. Its response has only a header. */
function changing<Request>(
  toChange: (request: Request) => PlainUserChange,
): UnaryHandler<Request, object, EtcdContext> {
  return async (request, { admin }, options) => {
    let change: PlainUserChange;
    try {
      change = toChange(request);
    } catch (error) {
      // As in etcd, a missing permission is reported before an invalid request.
      await admin.users(administer("change users and roles"), options);
      throw error;
    }
    await admin.changeUsers(change, options);
  };
}

/**
 * The password of a request. A hash from the client is refused, because the client would decide how
 * long it takes to verify.
 *
 * @throws {DkvError} MALFORMED
 */
function plainPassword(
  { password, hashedPassword }: etcd.AuthUserChangePasswordRequest,
): string {
  if (password !== "" || hashedPassword === "") return password;
  throw new DkvError(
    "MALFORMED",
    "hashedPassword is not supported: send the password itself",
  );
}

export function serveAuth(context: EtcdContext): Served[] {
  // A node serves these methods itself, even if it has no replica of the client's database.
  const member = memberContext(context);
  // etcd's Go client (3.5) logs in again for each stream, and cancels its watches if the login
  // fails with "no leader". So a node accepts logins during an election. `inDatabase: null` says
  // that a login concerns the whole cluster, and not one database.
  const forLogins = { ...context, inDatabase: null, needsNoLeader: true };
  return [
    ...serve(etcd.AUTH_METHODS, member, AUTH),
    ...serve(etcd.AUTH_METHODS, forLogins, {
      async Authenticate({ name, password }, { admin }, { reader }) {
        const login = { name: toName(name), password, reader };
        const { token, caller } = await admin.authentication.logIn(login);
        // Take the header from the user's own database, so that it has the same cluster id and term
        // as the responses that follow the login.
        const database = admin.knownUsers.databaseOf(login.name);
        const own = member.inDatabase!(database ?? DEFAULT);
        return { header: visibleTo(caller, own).header(), token };
      },
    }),
  ];
}

const AUTH: EtcdHandlers<Omit<Methods, "Authenticate">> = {
  AuthEnable: changing(() => ({ type: "enableAuth", addRoot: false })),
  AuthDisable: changing(() => ({ type: "disableAuth" })),
  UserAdd: changing((request) => ({
    type: "addUser",
    user: toName(request.name),
    password: request.options?.noPassword ? null : plainPassword(request),
  })),
  UserChangePassword: changing((request) => ({
    type: "setPassword",
    user: toName(request.name),
    // As in etcd, a change without a password locks the user out until the next change.
    password: plainPassword(request) || randomHex(32),
  })),
  UserDelete: changing(({ name }) => ({
    type: "deleteUser",
    user: toName(name),
  })),
  UserGrantRole: changing(({ user, role }) => ({
    type: "grantRole",
    user: toName(user),
    role: toName(role),
  })),
  UserRevokeRole: changing(({ name, role }) => ({
    type: "revokeRole",
    user: toName(name),
    role: toName(role),
  })),
  RoleAdd: changing(({ name }) => ({ type: "addRole", role: toName(name) })),
  RoleDelete: changing(({ role }) => ({
    type: "deleteRole",
    role: toName(role),
  })),
  RoleGrantPermission: changing(({ name, perm }) => ({
    type: "grantPermission",
    role: toName(name),
    permission: toPermission(perm),
  })),
  RoleRevokePermission: changing(({ role, key, rangeEnd }) => ({
    type: "revokePermission",
    role: toName(role),
    key,
    rangeEnd,
  })),

  AuthStatus: async (_request, { admin }, options) => {
    const users = await admin.users(administer("read the status"), options);
    const { revision, tokenSecret } = users;
    return { enabled: tokenSecret !== "", authRevision: revision };
  },
  UserList: async (_request, { admin }, options) => {
    const users = await admin.users(administer("list users"), options);
    return { users: users.userNames().map(fromName) };
  },
  UserGet: async (request, { admin }, options) => {
    const user = toName(request.name);
    const users = await admin.users({ type: "readUser", user }, options);
    const roles = users.rolesOf(user);
    if (roles === null) throw new EtcdError("USER_NOT_FOUND");
    return { roles: roles.map(fromName) };
  },
  RoleList: async (_request, { admin }, options) => {
    const users = await admin.users(administer("list roles"), options);
    return { roles: users.roleNames().map(fromName) };
  },
  RoleGet: async (request, { admin }, options) => {
    const role = toName(request.role);
    const users = await admin.users({ type: "readRole", role }, options);
    const perm = users.permissionsOf(role);
    if (perm === null) throw new EtcdError("ROLE_NOT_FOUND");
    // etcd's API can't name a database, so it shows only the permissions in `default`.
    const own = perm.filter(({ database }) => database === undefined);
    return { perm: own.map(fromPermission) };
  },
};

function administer(action: string) {
  return { type: "administer", action } as const;
}

function toPermission(perm: etcd.Permission | null): Permission {
  if (perm === null) throw new EtcdError("permissionNotGiven");
  const { permType, key, rangeEnd } = perm;
  if (typeof permType === "number") {
    throw new DkvError("MALFORMED", `Unknown permission type: ${permType}`);
  }
  const hasKeys = rangeEnd === "" || rangeEnd === "\0" || key < rangeEnd;
  if (key === "" || !hasKeys) throw new EtcdError("invalidAuthManagement");
  const access = permType === "readwrite" ? "readWrite" : permType;
  return { access, key, rangeEnd };
}

function fromPermission(
  { access, key, rangeEnd }: Permission,
): etcd.Permission {
  const permType = access === "readWrite" ? "readwrite" : access;
  return { permType, key, rangeEnd };
}
