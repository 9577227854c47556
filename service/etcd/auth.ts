/**
 * etcd's `Auth` service: users, roles, and logins with a password.
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import type * as grpc from "@grpc/grpc-js";
import { DEFAULT } from "../../store/catalogue.ts";
import type { Permission } from "../../store/command.ts";
import { fromKey, fromName, toKey, toName } from "../grpc/convert.ts";
import { DkvError } from "../../base/errors.ts";
import {
  type EtcdContext,
  type EtcdHandler,
  memberContext,
} from "./handler.ts";
import {
  clusterContext,
  type Handlers,
  unaryHandlers,
  visibleTo,
} from "../server/handler.ts";
import { fromBytes } from "./convert.ts";
import { EtcdError } from "./errors.ts";
import type { PlainUserChange } from "../passwords.ts";
import { randomHex } from "../../base/random.ts";

interface WirePermission {
  /** The name of the enum value; a number if it is unknown. */
  permType: string | number;
  key: Buffer;
  range_end: Buffer;
}

/** The fields of requests that concern a user. */
interface WireUser {
  name: string;
  password: string;
  hashedPassword: string;
  options: { no_password: boolean } | null;
}

/**
 * The fields of requests that concern a role. Depending on the request, `name` is the user or the
 * role.
 */
interface WireRole {
  user: string;
  name: string;
  role: string;
  perm: WirePermission | null;
  key: Buffer;
  range_end: Buffer;
}

/** Creates a handler for a change; the response has only a header. */
function changing<W>(toChange: (wire: W) => PlainUserChange): EtcdHandler {
  return async (wire, { admin }, options) => {
    let change: PlainUserChange;
    try {
      change = toChange(wire as W);
    } catch (error) {
      // As in etcd, a missing permission is reported before an invalid request.
      await admin.users(administer("change users and roles"), options);
      throw error;
    }
    await admin.changeUsers(change, options);
    return {};
  };
}

/** @throws {DkvError} MALFORMED if the request has only a hash: its cost would be up to the client. */
function plainPassword({ password, hashedPassword }: WireUser): string {
  if (password !== "" || hashedPassword === "") return password;
  throw new DkvError(
    "MALFORMED",
    "hashedPassword is not supported: send the password itself",
  );
}

/** The handlers of `etcdserverpb.Auth`. */
export function authHandlers(
  context: EtcdContext,
): grpc.UntypedServiceImplementation {
  const member = memberContext(context);
  return {
    ...unaryHandlers(member, AUTH),
    // etcd's Go client (3.5) logs in again for each stream, and cancels its watches if the login fails with
    // "no leader". So a node accepts logins during an election.
    ...unaryHandlers({ ...clusterContext(context), needsNoLeader: true }, {
      async Authenticate({ name, password }: WireUser, { admin }, { reader }) {
        const login = { name: toName(name), password, reader };
        const { token, caller } = await admin.authentication.logIn(login);
        // The same cluster id and term as in the responses that follow.
        const own = member.inDatabase(admin.databaseOf(login.name) ?? DEFAULT);
        return { header: visibleTo(caller, own).header(), token };
      },
    }),
  };
}

const AUTH: Handlers<EtcdContext> = {
  AuthEnable: changing(() => ({ type: "enableAuth", addRoot: false })),
  AuthDisable: changing(() => ({ type: "disableAuth" })),
  UserAdd: changing((wire: WireUser) => ({
    type: "addUser",
    user: toName(wire.name),
    password: wire.options?.no_password ? null : plainPassword(wire),
  })),
  UserChangePassword: changing((wire: WireUser) => ({
    type: "setPassword",
    user: toName(wire.name),
    // As in etcd, a change without a password locks the user out until the next change.
    password: plainPassword(wire) || randomHex(32),
  })),
  UserDelete: changing(({ name }: WireUser) => ({
    type: "deleteUser",
    user: toName(name),
  })),
  UserGrantRole: changing(({ user, role }: WireRole) => ({
    type: "grantRole",
    user: toName(user),
    role: toName(role),
  })),
  UserRevokeRole: changing(({ name, role }: WireRole) => ({
    type: "revokeRole",
    user: toName(name),
    role: toName(role),
  })),
  RoleAdd: changing(({ name }: WireRole) => ({
    type: "addRole",
    role: toName(name),
  })),
  RoleDelete: changing(({ role }: WireRole) => ({
    type: "deleteRole",
    role: toName(role),
  })),
  RoleGrantPermission: changing(({ name, perm }: WireRole) => ({
    type: "grantPermission",
    role: toName(name),
    permission: toPermission(perm),
  })),
  RoleRevokePermission: changing(({ role, key, range_end }: WireRole) => ({
    type: "revokePermission",
    role: toName(role),
    key: toKey(key),
    rangeEnd: toKey(range_end),
  })),

  AuthStatus: async (_wire, { admin }, options) => {
    const users = await admin.users(administer("read the status"), options);
    const { revision, tokenSecret } = users;
    return { enabled: tokenSecret !== "", authRevision: String(revision) };
  },
  UserList: async (_wire, { admin }, options) => {
    const users = await admin.users(administer("list users"), options);
    return { users: users.userNames().map(fromName) };
  },
  UserGet: async (wire, { admin }, options) => {
    const user = toName((wire as WireUser).name);
    const users = await admin.users({ type: "readUser", user }, options);
    const roles = users.rolesOf(user);
    if (roles === null) throw new EtcdError("userNotFound");
    return { roles: roles.map(fromName) };
  },
  RoleList: async (_wire, { admin }, options) => {
    const users = await admin.users(administer("list roles"), options);
    return { roles: users.roleNames().map(fromName) };
  },
  RoleGet: async (wire, { admin }, options) => {
    const role = toName((wire as WireRole).role);
    const users = await admin.users({ type: "readRole", role }, options);
    const perm = users.permissionsOf(role);
    if (perm === null) throw new EtcdError("roleNotFound");
    const own = perm.filter(({ database }) => database === undefined);
    return { perm: own.map(fromPermission) };
  },
};

function administer(action: string) {
  return { type: "administer", action } as const;
}

const ACCESSES: ReadonlyMap<unknown, Permission["access"]> = new Map([
  ["READ", "read"],
  ["WRITE", "write"],
  ["READWRITE", "readWrite"],
]);

function toPermission(wire: WirePermission | null): Permission {
  if (wire === null) throw new EtcdError("permissionNotGiven");
  const access = ACCESSES.get(wire.permType);
  if (access === undefined) {
    throw new DkvError(
      "MALFORMED",
      `Unknown permission type: ${wire.permType}`,
    );
  }
  const [key, rangeEnd] = [toKey(wire.key), toKey(wire.range_end)];
  const hasKeys = rangeEnd === "" || rangeEnd === "\0" || key < rangeEnd;
  if (key === "" || !hasKeys) throw new EtcdError("invalidAuthManagement");
  return { access, key, rangeEnd };
}

function fromPermission({ access, key, rangeEnd }: Permission) {
  return {
    permType: access.toUpperCase(),
    key: fromBytes(fromKey(key)),
    range_end: fromBytes(fromKey(rangeEnd)),
  };
}
