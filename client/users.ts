/**
 * Administers users, roles and authentication. Separate from {@linkcode Client}, because programs
 * rarely need it.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import type * as api from "../proto/generated/kvstore_client.ts";
import {
  USERS_CHANGE_USERS,
  USERS_LIST_USERS,
} from "../proto/generated/kvstore_client.ts";
import { type Access, lostRightOf, type Role } from "./admin/permissions.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkArgument,
  checkOptions,
  describe,
} from "./calls/arguments.ts";
import type { Client } from "./client.ts";
import { requestsOf } from "./key_reader.ts";
import {
  checkTarget,
  KEYS,
  type Keys,
  toBytes,
  toRange,
} from "./calls/keys.ts";
import { lacksSeparator } from "./calls/separator.ts";
import type { Endpoints } from "./transport/endpoints.ts";

export type { Access, Permission, Role } from "./admin/permissions.ts";

/** Names a database of the cluster. */
export interface DatabaseOption {
  /** Its name. Default: `default`. */
  readonly database?: string;
}

/** The options of {@linkcode Users.grantPermission}. */
export interface PermissionOptions extends DatabaseOption {
  /** Allows the grant to take a right away, as `read` does after `readWrite`. Default: false. */
  readonly replace?: boolean;
}

/** A user of the cluster. */
export interface User {
  /** Its name. */
  readonly name: string;
  /** False if it can only use a certificate or an access token. */
  readonly hasPassword: boolean;
  /** The names of its roles. */
  readonly roles: readonly string[];
  /** The database of a client that doesn't choose one. */
  readonly database: string;
  /** The only Deno KV database that it can use, with an access token. Other users have none. */
  readonly denoKvDatabase?: string;
  /** True if its access token doesn't allow writes. */
  readonly isReadOnly?: boolean;
}

const TOKEN_SECRET_BYTES = 32;

/** All users and roles. */
export interface UserList {
  /** True if permissions are checked. */
  readonly isAuthEnabled: boolean;
  /** Sorted by name. */
  readonly users: readonly User[];
  /** Sorted by name. */
  readonly roles: readonly Role[];
}

/**
 * The users and roles of a cluster. Every method throws a {@linkcode DkvError} PERMISSION_DENIED
 * unless the user has the role root, USER_NOT_FOUND or ROLE_NOT_FOUND for an unknown name, and
 * USER_EXISTS or ROLE_EXISTS for a name that is taken. A new name that begins or ends with a space
 * is MALFORMED.
 *
 * ```ts
 * import { connect } from "@dkv/client";
 * import { Users } from "@dkv/client/users";
 *
 * const kv = await connect("127.0.0.1:50051");
 * const users = new Users(kv);
 * await users.addRole("orders");
 * await users.grantPermission("orders", "readWrite", { prefix: "orders/" });
 * await users.add("ann", "correct horse battery staple");
 * await users.grantRole("ann", "orders");
 * await kv.close();
 * ```
 */
export class Users {
  readonly #endpoints: Endpoints;
  readonly #options: CallOptions;

  /** `options` apply to every change. */
  constructor(client: Client, options: CallOptions = {}) {
    checkArgument("client", { kind: "object", value: client });
    checkOptions(options, CALL_OPTIONS);
    this.#endpoints = requestsOf(client).shards.endpoints;
    this.#options = options;
  }

  /**
   * Adds a user; without a password if it only uses a client certificate. `database` is for clients
   * that don't choose one, such as etcd's clients. Which keys the user may access depends on its
   * roles.
   */
  async add(
    user: string,
    password?: string,
    options: DatabaseOption = {},
  ): Promise<void> {
    checkTexts({ user, password: password ?? "" });
    checkNewName(user);
    const database = databaseOf(options);
    await this.#change({ type: "addUser", user, password, database });
  }

  /**
   * Adds a user who can only use one Deno KV database. Returns its access token, which can't be
   * read again later.
   */
  async addTokenUser(
    user: string,
    { database, isReadOnly = false }: {
      /** The name of the database. */
      database: string;
      /** Refuse writes. Default: false. */
      isReadOnly?: boolean;
    },
  ): Promise<string> {
    checkTexts({ user, database });
    checkNewName(user);
    checkArgument("isReadOnly", { kind: "boolean", value: isReadOnly });
    const { token } = await this.#change({
      type: "addTokenUser",
      user,
      database,
      isReadOnly,
      secret: crypto.getRandomValues(new Uint8Array(TOKEN_SECRET_BYTES)),
    });
    return token;
  }

  /**
   * Changes the password and ends all logins with the old password.
   *
   * @throws {DkvError} MALFORMED if the password is empty; USER_NOT_FOUND
   */
  async setPassword(user: string, password: string): Promise<void> {
    checkTexts({ user, password });
    await this.#change({ type: "setPassword", user, password, database: "" });
  }

  /** Deletes a user, whose logins end. */
  async delete(user: string): Promise<void> {
    checkTexts({ user });
    await this.#change({ type: "deleteUser", value: user });
  }

  /** Gives a user the permissions of a role. */
  async grantRole(user: string, role: string): Promise<void> {
    checkTexts({ user, role });
    await this.#change({ type: "grantRole", user, role });
  }

  /** Takes the permissions of a role from a user. */
  async revokeRole(user: string, role: string): Promise<void> {
    checkTexts({ user, role });
    await this.#change({ type: "revokeRole", user, role });
  }

  /** Adds a role without permissions. */
  async addRole(role: string): Promise<void> {
    checkTexts({ role });
    checkNewName(role);
    await this.#change({ type: "addRole", value: role });
  }

  /** Deletes a role. Users lose its permissions. */
  async deleteRole(role: string): Promise<void> {
    checkTexts({ role });
    await this.#change({ type: "deleteRole", value: role });
  }

  /**
   * Allows a role to access keys. A role has one permission for exactly the same keys, so this
   * replaces an earlier one.
   *
   * @throws {DkvError} MALFORMED if the earlier permission has a right that `access` lacks, unless
   *   `replace` is set. The check precedes the grant, and isn't atomic with it.
   * @throws {TypeError} unless a text prefix is empty, or ends in `/` or `:`. The prefix `acme`
   *   would also allow the keys of `acme-bank`. For other keys, pass a range.
   */
  async grantPermission(
    role: string,
    access: Access,
    keys: Keys,
    options: PermissionOptions = {},
  ): Promise<void> {
    checkTexts({ role });
    checkArgument("access", { kind: "access", value: access });
    checkOptions(options, { database: "text", replace: "boolean" });
    const { replace, ...place } = options;
    const permission = { access, ...scopeOf(keys, place) };
    const prefix = "prefix" in keys ? keys.prefix : undefined;
    if (lacksSeparator(prefix)) {
      const [given, advised, other] = ["", "/", "-2/"].map((end) =>
        describe(`${prefix}${end}`)
      );
      throw new TypeError(
        `The prefix of a permission must end in "/" or ":", so use ${advised}. With ${given}, the role would also get the keys of ${other}. If you mean that, grant a range`,
      );
    }
    if (!replace && access !== "readWrite") {
      await this.#checkNothingLost(role, permission);
    }
    await this.#change({ type: "grantPermission", role, permission });
  }

  async #checkNothingLost(
    name: string,
    { access, range, database }: ReturnType<typeof scopeOf> & {
      access: Access;
    },
  ): Promise<void> {
    const [start, end] = [toBytes(range.start), toBytes(range.end)];
    const granted = { access, start, end, database: database || "default" };
    const role = (await this.list()).roles.find((role) => role.name === name);
    const lost = role && lostRightOf(role, granted);
    if (!lost) return;
    throw new DkvError(
      "MALFORMED",
      `The role ${name} may ${lost} these keys, and a grant of ${access} would take that right away. To allow both, grant readWrite (read-write in a command). To take it away, pass replace: true (--replace)`,
      { advice: "grant both rights, or pass `replace`" },
    );
  }

  /**
   * Revokes the permission for exactly these keys. The `start` and `end` of a
   * {@linkcode Permission}, without its `access` and `database`, are its `range`.
   */
  async revokePermission(
    role: string,
    keys: Keys,
    options: DatabaseOption = {},
  ): Promise<void> {
    checkTexts({ role });
    // The message needs an access, but a revoke compares only the keys and the database.
    const permission = { access: "read", ...scopeOf(keys, options) } as const;
    await this.#change({ type: "revokePermission", role, permission });
  }

  /** Starts to check permissions. Also adds the user root with the role root, if it is missing. */
  async enableAuth(): Promise<void> {
    await this.#change({ type: "enableAuth", value: true });
  }

  /** Stops to check permissions. */
  async disableAuth(): Promise<void> {
    await this.#change({ type: "disableAuth", value: true });
  }

  /** All users and roles, or one user with its roles, which that user may see as well. */
  async list(user = ""): Promise<UserList> {
    checkTexts({ user });
    const { isAuthEnabled, users, roles } = await this.#endpoints.call(
      USERS_LIST_USERS,
      { user },
      this.#options,
    );
    return {
      isAuthEnabled,
      users: users.map(({ denoKvDatabase, isReadOnly, ...user }) =>
        denoKvDatabase === "" ? user : { ...user, denoKvDatabase, isReadOnly }
      ),
      roles: roles.map(({ name, permissions }) => ({
        name,
        permissions: permissions.map(({ range: { start, end }, ...rest }) =>
          end.length === 0 ? { ...rest, start } : { ...rest, start, end }
        ),
      })),
    };
  }

  async #change(
    change: api.ChangeUsersRequest,
  ): Promise<api.ChangeUsersResponse> {
    return await this.#endpoints.call(USERS_CHANGE_USERS, change, {
      ...this.#options,
      write: true,
      // Hashing a password is slow, and may wait for other hashes. With the usual short first
      // attempt, the client would retry, and each retry would hash the password again.
      firstAttemptMs: "password" in change ? 15_000 : undefined,
    });
  }
}

function checkTexts(texts: Readonly<Record<string, string>>): void {
  for (const [name, value] of Object.entries(texts)) {
    checkArgument(name, { kind: "text", value });
  }
}

/** In every list, `ann ` would look like `ann`. */
function checkNewName(name: string): void {
  if (name === name.trim()) return;
  throw new DkvError(
    "MALFORMED",
    `The name ${describe(name)} begins or ends with a space. Remove it`,
    { advice: "remove the spaces around the name" },
  );
}

function databaseOf(options: DatabaseOption): string {
  checkOptions(options, { database: "text" });
  return options.database ?? "";
}

/**
 * The keys and the database of a permission. It checks `keys` strictly, because an undefined prefix
 * would otherwise become a permission for all keys.
 */
function scopeOf(keys: Keys, options: DatabaseOption) {
  checkOptions(keys, KEYS);
  // A grant has a rule of its own, and a revocation only names an earlier grant.
  checkTarget({ ...keys, partial: true });
  return { range: toRange(keys), database: databaseOf(options) };
}
