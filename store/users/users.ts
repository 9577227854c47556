/**
 * Users and roles, as in etcd: which roles a user has, and which keys a role may read and write.
 * `store/authorization.ts` checks these permissions once authentication is enabled. Changes
 * increase the revision of users and roles, not the revision of the keys.
 *
 * Names and keys are latin1 strings with one code unit per byte, so that they sort like bytes.
 *
 * Users aren't keys, because clients would see them, and every request needs them in memory. The
 * node that receives a password hashes it, so neither the log nor a snapshot has the password.
 *
 * @module
 */
import { encode, type Mutable } from "../../base/encoding/protobuf.ts";
import { BUILT_IN_ROLES, ROOT_ROLE } from "../../proto/formats/roles.ts";
import { type Caller, isUnverified } from "./caller.ts";

import { entryRange } from "../../proto/formats/denokv_keys.ts";
import { DkvError, unreachable } from "../../base/errors.ts";
import { isRevoked, withRevoked } from "./logins.ts";
import { Privileges } from "./privileges.ts";
import { type ErrorResult, errorResult, type Result } from "../result.ts";
import {
  type DatabaseAccess,
  type Permission,
  readRole,
  readUser,
  type User,
  type UserChange,
  type UserRow,
  writeRole,
  writeUser,
} from "../../proto/generated/entry.ts";
import { decodeRow } from "../decode_row.ts";
import type { Digest } from "../verification/digest.ts";
import type { StoreLimits } from "../limits.ts";
import type { Rows, StoreState } from "../rows.ts";

type ChangeOf<Type> = Extract<UserChange, { type: Type }>;

/**
 * Read access to users and roles. Lists are sorted; null means that the user or role doesn't exist.
 */
export type UserDirectory = Omit<
  Users,
  "apply" | "restore" | "databaseDeleted"
>;

export interface Password {
  readonly hash: string;
  /**
   * A number that changes with the password. A login's token carries it, so a new password makes
   * older tokens invalid.
   */
  readonly credential: number;
}

/**
 * What the store keeps of an access token for Deno KV: the database that it opens, and its
 * credential.
 */
export interface AccessToken extends DatabaseAccess {
  /**
   * A number that the token carries. It tells the token from the tokens of deleted users with the
   * same name.
   */
  readonly credential: number;
}

/**
 * A database's name, and the users to check its requests against. Only the group `default` stores
 * users, so other groups get them from there.
 */
export interface DatabaseUsers {
  readonly users: Pick<UserDirectory, "privilegesOf">;
  readonly database: string;
}

/** While authentication is enabled, this user exists and has the role `root`. */
export const ROOT_USER = "root";
const DONE: Result = { type: "done" };
const LIMITED_ROOT = errorResult(
  "MALFORMED",
  "The user root can't be limited to a database",
);
const ADD_ERRORS = {
  User: { empty: "USER_NAME_EMPTY", exists: "USER_EXISTS" },
  Role: { empty: "ROLE_NAME_EMPTY", exists: "ROLE_EXISTS" },
} as const;
const ALL_ALLOWED = new Privileges("", { roles: [], permissions: null });

/** What {@linkcode Users} needs from the store. */
export interface UsersNeeds {
  readonly rows: Pick<Rows, "users" | "putSetting" | "removeSetting">;
  readonly limits: Pick<
    StoreLimits,
    "usersMax" | "userNameBytesMax" | "userBytesMax"
  >;
  readonly digest: Digest;
  readonly state: Mutable<Pick<StoreState, "userRevision" | "tokenSecret">>;
}

export class Users {
  readonly #store: UsersNeeds;
  readonly #users = new Map<string, User>();
  readonly #roles = new Map<string, readonly Permission[]>();
  /** A cache of what each user may do. Every change of a user or a role empties it. */
  readonly #privileges = new Map<string, Privileges>();

  constructor(store: UsersNeeds) {
    this.#store = store;
    for (const { kind, name, data } of store.rows.users()) {
      if (kind === "user") this.#users.set(name, decodeRow(readUser, data));
      else this.#roles.set(name, decodeRow(readRole, data).permissions);
    }
  }

  /** Counts the changes of users and roles. As in etcd, 1 before the first change. */
  get revision(): number {
    return this.#store.state.userRevision;
  }

  /** The secret that signs the tokens of users. Empty while authentication is disabled. */
  get tokenSecret(): string {
    return this.#store.state.tokenSecret;
  }

  /** The number of users or of roles, whichever is nearer to the limit `usersMax`. */
  get size(): number {
    return Math.max(this.#users.size, this.#roles.size);
  }

  get isEnabled(): boolean {
    return this.tokenSecret !== "";
  }

  /**
   * The names of all users, sorted. The order of the map differs on a replica that has restarted,
   * so changing users in that order would give the replicas different digests.
   */
  userNames(): string[] {
    return [...this.#users.keys()].sort();
  }

  rolesOf(user: string): readonly string[] | null {
    return this.#users.get(user)?.roles ?? null;
  }

  roleNames(): string[] {
    return [...this.#roles.keys()].sort();
  }

  permissionsOf(role: string): readonly Permission[] | null {
    return this.#roles.get(role) ?? null;
  }

  /** Null if the user doesn't exist or has no password. */
  passwordOf(name: string): Password | null {
    const user = this.#users.get(name);
    if (user === undefined || user.password === "") return null;
    return { hash: user.password, credential: user.credential };
  }

  /**
   * False if a user was added without a password, and so can't get one later. True if there is no
   * such user.
   */
  mayGetPassword(name: string): boolean {
    // etcd has the same rule. Root is exempt here, because a cluster that starts with certificates
    // adds root without a password.
    return name === ROOT_USER || this.#users.get(name)?.password !== "";
  }

  /** The database for calls of a user that don't name one; undefined for `default`. */
  databaseOf(name: string): string | undefined {
    return this.#users.get(name)?.database;
  }

  /** Null if the user doesn't exist or has no access token. */
  tokenOf(name: string): AccessToken | null {
    const { databaseAccess, credential } = this.#users.get(name) ?? {};
    if (databaseAccess === undefined || credential === undefined) return null;
    return { ...databaseAccess, credential };
  }

  /** What a caller may do, or the error if it must log in first. */
  privilegesOf(caller: Caller): Privileges | ErrorResult {
    if (!this.isEnabled || caller.type === "trusted") return ALL_ALLOWED;
    if (caller.type === "anonymous") {
      return errorResult(
        "AUTH_REQUIRED",
        "Authentication is enabled: log in as a user, or use a client certificate",
      );
    }
    if (isUnverified(caller)) {
      const text =
        "Authentication is enabled, and the token is not valid: log in again";
      return errorResult("AUTH_TOKEN_INVALID", text);
    }
    // The credential 0 means that the caller has shown a client certificate instead of a token.
    const { name, credential } = caller;
    const user = this.#users.get(name);
    if (credential === 0 && user === undefined) {
      return errorResult(
        "PERMISSION_DENIED",
        `The client certificate names the user ${name}, who does not exist`,
      );
    }
    const isCurrent = credential === 0 || credential === user?.credential;
    if (user === undefined || !isCurrent) {
      return errorResult(
        "AUTH_TOKEN_INVALID",
        `User ${name} has been deleted, or has a new password`,
      );
    }
    if (caller.id !== undefined && isRevoked(caller.id, user.revokedLogins)) {
      const text = `This login of user ${name} has been logged out`;
      return errorResult("AUTH_TOKEN_INVALID", text);
    }
    if (credential === 0 && user.databaseAccess !== undefined) {
      const { database } = user.databaseAccess;
      return errorResult(
        "PERMISSION_DENIED",
        `User ${name} has no permission to use a client certificate, only its access token for ` +
          `the Deno KV database ${database}`,
      );
    }
    let privileges = this.#privileges.get(name);
    if (privileges === undefined) {
      const permissions = this.#permissionsOf(user);
      const { roles, database: home } = user;
      privileges = new Privileges(name, { roles, permissions, home });
      this.#privileges.set(name, privileges);
    }
    return privileges;
  }

  /**
   * The permissions of a user's access token, or else of all the user's roles. Null if the user may
   * do everything.
   */
  #permissionsOf(
    { roles, databaseAccess }: User,
  ): readonly Permission[] | null {
    if (databaseAccess !== undefined) {
      const { database, isReadOnly, isInCatalogue } = databaseAccess;
      const { start: key, end: rangeEnd } = entryRange(database);
      const access = isReadOnly ? "read" : "readWrite";
      return [{ access, key, rangeEnd, ...isInCatalogue && { database } }];
    }
    if (roles.includes(ROOT_ROLE)) return null;
    return roles.flatMap((role) => this.#roles.get(role) ?? []);
  }

  /**
   * Revokes all permissions for a deleted database, and deletes the users whose access token was
   * only for that database. Otherwise they would get access to a new database with the same name.
   */
  databaseDeleted(database: string): void {
    for (const name of this.userNames()) {
      const { databaseAccess } = this.#users.get(name)!;
      // Without `isInCatalogue`, the token opens data inside `default`, whatever name it has.
      if (!databaseAccess?.isInCatalogue) continue;
      if (databaseAccess.database === database) this.#deleteUser(name);
    }
    for (const role of this.roleNames()) {
      const permissions = this.#roles.get(role)!;
      const others = permissions.filter((permission) =>
        permission.database !== database
      );
      if (others.length < permissions.length) this.#putRole(role, others);
    }
    this.#privileges.clear();
  }

  /**
   * Adds the users and roles of a backup, or returns an error and adds none. Users and roles that
   * exist stay as they are, with one exception: if root has no password, as in a new cluster with
   * certificates, it gets the password from the backup.
   */
  restore(rows: readonly UserRow[]): ErrorResult | null {
    const error = this.#checkRestored(rows);
    if (error !== null) return error;
    for (const { kind, name, data } of rows) {
      if (kind === "role") {
        if (this.#roles.has(name)) continue;
        this.#putRole(name, decodeRow(readRole, data).permissions);
        continue;
      }
      const user = decodeRow(readUser, data);
      const known = this.#users.get(name);
      // A credential is the revision of the users at which a secret was set. The backup's
      // credentials are revisions of another cluster, so the user gets a new credential.
      const hasSecret = user.password !== "" ||
        user.databaseAccess !== undefined;
      const credential = hasSecret ? this.revision + 1 : 0;
      if (known === undefined) {
        this.#putUser(name, withCredential(user, credential));
      } else if (name === ROOT_USER && known.password === "" && hasSecret) {
        this.#putUser(name, { ...known, password: user.password, credential });
      }
    }
    this.#privileges.clear();
    return null;
  }

  #checkRestored(rows: readonly UserRow[]): ErrorResult | null {
    const { usersMax, userNameBytesMax } = this.#store.limits;
    const counts = { user: this.#users.size, role: this.#roles.size };
    for (const { kind, name, data } of rows) {
      const known = kind === "user" ? this.#users : this.#roles;
      if (!known.has(name) && ++counts[kind] > usersMax) {
        const text = `Too many ${kind}s: at most ${usersMax}`;
        return errorResult("USER_LIMIT", text);
      }
      if (name === "" || name.length > userNameBytesMax) {
        const text =
          `The name of a ${kind} has ${name.length} bytes, not 1 to ${userNameBytesMax}`;
        return errorResult("USER_LIMIT", text);
      }
      try {
        if (kind === "role") decodeRow(readRole, data);
        else if (
          decodeRow(readUser, data).databaseAccess && name === ROOT_USER
        ) return LIMITED_ROOT;
      } catch (error) {
        if (!(error instanceof DkvError)) throw error;
        return errorResult("MALFORMED", error.message);
      }
      const error = this.#tooLarge(data);
      if (error !== null) return error;
    }
    return null;
  }

  /** Makes a change or returns an error. Errors are checked in the same order as in etcd. */
  apply(change: UserChange): Result {
    const before = this.revision;
    const result = this.#apply(change);
    if (this.revision !== before) this.#privileges.clear();
    return result;
  }

  #apply(change: UserChange): Result {
    const protectedText = this.isEnabled ? protection(change) : null;
    if (protectedText !== null) {
      const text = `${protectedText} while authentication is enabled`;
      return errorResult("ROOT_REQUIRED", text);
    }
    switch (change.type) {
      case "enableAuth":
        return this.#enable(change);
      case "disableAuth":
        if (this.isEnabled) this.#setSecret("");
        return DONE;
      case "addUser":
      case "addTokenUser":
      case "addRole":
        return this.#add(change);
      case "setPassword":
      case "deleteUser":
      case "grantRole":
      case "revokeRole":
      case "revokeLogin": {
        const user = this.#users.get(change.user);
        if (user === undefined) {
          return errorResult(
            "USER_NOT_FOUND",
            `User not found: ${change.user}`,
          );
        }
        return this.#changeUser(change, user);
      }
      case "deleteRole":
      case "grantPermission":
      case "revokePermission": {
        const role = this.#roles.get(change.role);
        if (role === undefined) return unknownRole(change.role);
        return this.#changeRole(change, role);
      }
      default:
        return unreachable(change);
    }
  }

  #enable(
    { secret, addRoot }: ChangeOf<"enableAuth">,
  ): Result {
    if (this.isEnabled) return DONE;
    let root = this.#users.get(ROOT_USER);
    if (addRoot && !root?.roles.includes(ROOT_ROLE)) {
      const before = root ?? { password: "", credential: 0, roles: [] };
      root = { ...before, roles: [...before.roles, ROOT_ROLE].sort() };
      this.#putUser(ROOT_USER, root);
    }
    if (root === undefined) {
      return errorResult("ROOT_USER_MISSING", "The user root does not exist");
    }
    if (!root.roles.includes(ROOT_ROLE)) {
      return errorResult(
        "ROOT_ROLE_MISSING",
        "The user root does not have the role root",
      );
    }
    this.#setSecret(secret);
    return DONE;
  }

  #setSecret(secret: string): void {
    this.#store.state.tokenSecret = secret;
    this.#store.digest.tag("tokenSecret");
    this.#store.digest.text(secret);
    this.#store.state.userRevision++;
  }

  #add(
    change: ChangeOf<"addUser" | "addTokenUser" | "addRole">,
  ): Result {
    const [kind, name, known] = change.type === "addRole"
      ? ["Role", change.role, this.#roles] as const
      : ["User", change.user, this.#users] as const;
    const { usersMax, userNameBytesMax } = this.#store.limits;
    if (name === "") {
      return errorResult(ADD_ERRORS[kind].empty, `${kind} name is empty`);
    }
    if (known.has(name)) {
      return errorResult(
        ADD_ERRORS[kind].exists,
        `${kind} already exists: ${name}`,
      );
    }
    if (name.length > userNameBytesMax) {
      const text =
        `${kind} name is too long: ${name.length} bytes, at most ${userNameBytesMax}`;
      return errorResult("USER_LIMIT", text);
    }
    if (known.size >= usersMax) {
      const text = `Too many ${kind.toLowerCase()}s: at most ${usersMax}`;
      return errorResult("USER_LIMIT", text);
    }
    switch (change.type) {
      case "addRole":
        return this.#putRole(name, []);
      case "addUser": {
        const { password, database } = change;
        const credential = password === "" ? 0 : this.revision + 1;
        return this.#putUser(name, {
          password,
          credential,
          roles: [],
          database,
        });
      }
      case "addTokenUser": {
        if (name === ROOT_USER) return LIMITED_ROOT;

        return this.#putUser(name, {
          password: "",
          credential: this.revision + 1,
          roles: [],
          databaseAccess: change.access,
        });
      }
    }
  }

  #changeUser(
    change: ChangeOf<
      "setPassword" | "deleteUser" | "grantRole" | "revokeRole" | "revokeLogin"
    >,
    user: User,
  ): Result {
    const { user: name } = change;
    switch (change.type) {
      case "setPassword":
        // As in etcd, the change succeeds for a user who can't get a password, but sets none.
        return this.#putUser(
          name,
          this.mayGetPassword(name)
            ? {
              ...withCredential(user, this.revision + 1),
              password: change.password,
            }
            : user,
        );
      case "deleteUser":
        return this.#deleteUser(name);
      case "grantRole": {
        const { role } = change;
        if (user.databaseAccess !== undefined) {
          const { database } = user.databaseAccess;
          const text =
            `User ${name} can't have roles, only use the Deno KV database ${database}`;
          return errorResult("MALFORMED", text);
        }
        if (!BUILT_IN_ROLES.includes(role) && !this.#roles.has(role)) {
          return unknownRole(role);
        }
        if (user.roles.includes(role)) return DONE;
        return this.#putUser(name, {
          ...user,
          roles: [...user.roles, role].sort(),
        });
      }
      case "revokeRole":
        if (!user.roles.includes(change.role)) {
          return errorResult(
            "ROLE_NOT_GRANTED",
            `User ${name} does not have role ${change.role}`,
          );
        }
        return this.#putUser(name, without(user, change.role));
      case "revokeLogin":
        if (isRevoked(change.id, user.revokedLogins)) return DONE;
        return this.#putUser(name, {
          ...user,
          revokedLogins: withRevoked(change.id, user.revokedLogins),
        });
    }
  }

  #deleteUser(name: string): Result {
    this.#users.delete(name);
    return this.#remove("user", name);
  }

  #changeRole(
    change: ChangeOf<"deleteRole" | "grantPermission" | "revokePermission">,
    permissions: readonly Permission[],
  ): Result {
    const { role } = change;
    switch (change.type) {
      case "deleteRole": {
        for (const name of this.userNames()) {
          const user = this.#users.get(name)!;
          if (!user.roles.includes(role)) continue;
          const less = without(user, role);
          this.#users.set(name, less);
          this.#write({ kind: "user", name, data: encode(writeUser, less) });
        }
        this.#roles.delete(role);
        return this.#remove("role", role);
      }
      case "grantPermission": {
        const { permission } = change;
        const at = permissions.findIndex((other) => isSame(other, permission));
        const granted = at >= 0
          ? permissions.with(at, permission)
          : [...permissions, permission].sort(compareRanges);
        return this.#putRole(role, granted);
      }
      case "revokePermission": {
        const others = permissions.filter((other) => !isSame(other, change));
        if (others.length === permissions.length) {
          return errorResult(
            "PERMISSION_NOT_GRANTED",
            `Role ${role} has no permission for exactly this range of keys`,
          );
        }
        return this.#putRole(role, others);
      }
    }
  }

  #putUser(name: string, user: User): Result {
    const data = encode(writeUser, user);
    const error = this.#tooLarge(data);
    if (error !== null) return error;
    this.#users.set(name, user);
    this.#write({ kind: "user", name, data });
    this.#store.state.userRevision++;
    return DONE;
  }

  #putRole(name: string, permissions: readonly Permission[]): Result {
    const data = encode(writeRole, { permissions });
    const error = this.#tooLarge(data);
    if (error !== null) return error;
    this.#roles.set(name, permissions);
    this.#write({ kind: "role", name, data });
    this.#store.state.userRevision++;
    return DONE;
  }

  #tooLarge(data: Uint8Array): ErrorResult | null {
    const { userBytesMax } = this.#store.limits;
    if (data.length <= userBytesMax) return null;
    return errorResult(
      "USER_LIMIT",
      `User or role is too large: ${data.length} bytes, at most ${userBytesMax}`,
    );
  }

  #write(row: UserRow): void {
    this.#store.rows.putSetting(row);
    this.#store.digest.row(row.kind, row);
  }

  #remove(kind: "user" | "role", name: string): Result {
    this.#store.rows.removeSetting({ kind, name });
    this.#store.digest.row(kind, { name });
    this.#store.state.userRevision++;
    return DONE;
  }
}

/**
 * If a change would delete the user root or the role root, or take that role from that user,
 * returns the text of its refusal; otherwise null. Without root, nobody could administer the
 * cluster.
 */
function protection(change: UserChange): string | null {
  switch (change.type) {
    case "deleteUser":
      return change.user === ROOT_USER
        ? "The user root cannot be deleted"
        : null;
    case "deleteRole":
      return change.role === ROOT_ROLE
        ? "The role root cannot be deleted"
        : null;
    case "revokeRole":
      return change.user === ROOT_USER && change.role === ROOT_ROLE
        ? "The user root cannot lose the role root"
        : null;
    default:
      return null;
  }
}

function unknownRole(role: string): ErrorResult {
  return errorResult("ROLE_NOT_FOUND", `Role not found: ${role}`);
}

/** A new credential ends all logins, so the user needs no list of ended logins. */
function withCredential(
  { revokedLogins: _, ...user }: User,
  credential: number,
): User {
  return { ...user, credential };
}

function without(user: User, role: string): User {
  return { ...user, roles: user.roles.filter((other) => other !== role) };
}

type Range = Omit<Permission, "access">;

function isSame(a: Range, b: Range): boolean {
  return a.key === b.key && a.rangeEnd === b.rangeEnd &&
    a.database === b.database;
}

/**
 * Orders permissions by their database, and then by their first key. Sorting is stable, so
 * permissions with the same first key stay in the order in which they were granted.
 */
function compareRanges(a: Range, b: Range): number {
  const [left = "", right = ""] = [a.database, b.database];
  if (left !== right) return left < right ? -1 : 1;
  return a.key < b.key ? -1 : a.key > b.key ? 1 : 0;
}
