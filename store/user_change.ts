/**
 * Changes of users and roles, and their encoding (`proto/entry.proto`, message ChangeUsers).
 * `users.ts` executes them.
 *
 * @module
 */

export interface Permission {
  readonly access: "read" | "write" | "readWrite";
  /** The first key of the range. */
  readonly key: string;
  /** Exclusive. As in etcd, empty for a single key and a zero byte for no upper bound. */
  readonly rangeEnd: string;
  /** The database with the keys. Absent for `default`. */
  readonly database?: string;
}

/** Names are in UTF-8, as latin1 strings with one code unit per byte. */
export type UserChange =
  | NewPassword & {
    readonly type: "addUser";
    /** The database for calls that don't name one. Absent for `default`. */
    readonly database?: string;
  }
  | NewPassword & { readonly type: "setPassword" }
  | DatabaseAccess & {
    /** Adds a user who has an access token instead of a password and roles. */
    readonly type: "addTokenUser";
    readonly user: string;
  }
  | { readonly type: "deleteUser"; readonly user: string }
  | Grant & { readonly type: "grantRole" }
  | Grant & { readonly type: "revokeRole" }
  | { readonly type: "addRole"; readonly role: string }
  | { readonly type: "deleteRole"; readonly role: string }
  | {
    /** Replaces an existing permission for the same range. */
    readonly type: "grantPermission";
    readonly role: string;
    readonly permission: Permission;
  }
  | {
    readonly type: "revokePermission";
    readonly role: string;
    readonly key: string;
    readonly rangeEnd: string;
    readonly database?: string;
  }
  | {
    readonly type: "enableAuth";
    /** Random. See {@linkcode UserState}. */
    readonly secret: string;
    /** Also adds the user root with the role root. Otherwise, it must exist. */
    readonly addRoot: boolean;
  }
  | { readonly type: "disableAuth" };

/** A change as requested by a client: with the plain password, or null for no password. */
export type PlainUserChange =
  | Exclude<UserChange, { password: string } | { secret: string }>
  | { readonly type: "enableAuth"; readonly addRoot: boolean }
  | {
    readonly type: "addUser" | "setPassword";
    readonly user: string;
    readonly password: string | null;
    readonly database?: string;
  };

/** Lets the owner of an access token use one database, and nothing else. */
export interface DatabaseAccess {
  /** The SHA-256 digest of the token, as a latin1 string. */
  readonly tokenDigest: string;
  readonly database: string;
  readonly isReadOnly: boolean;
  /**
   * Whether the database is in the catalogue, with data of its own. Otherwise, the configuration file
   * lists it, and its data is in `default`.
   */
  readonly isInCatalogue: boolean;
}

/** A user or a role on disk. */
export interface UserRow {
  readonly kind: "user" | "role";
  readonly name: string;
  /** Message User or Role of `proto/entry.proto`. */
  readonly data: Uint8Array;
}

interface NewPassword {
  readonly user: string;
  /** Hashed by `service/passwords.ts`. Empty if the user has no password. */
  readonly password: string;
}

interface Grant {
  readonly user: string;
  readonly role: string;
}

export interface ChangeUsersRequest {
  readonly type: "changeUsers";
  readonly change: UserChange;
}

const NO_KEYS: Permission = { access: "read", key: "", rangeEnd: "" };
const NO_DATABASE: DatabaseAccess = {
  tokenDigest: "",
  database: "",
  isReadOnly: false,
  isInCatalogue: false,
};

/** Message ChangeUsers of `proto/entry.proto`, which has the fields of all changes. */
export interface UserRecord extends NewPassword, Grant {
  readonly type: UserChange["type"];
  readonly permission: Permission | null;
  readonly secret?: string;
  readonly addRoot: boolean;
  readonly databaseAccess: DatabaseAccess | null;
  readonly database?: string;
}

export function toUserRecord(change: UserChange): Partial<UserRecord> {
  const { type } = change;
  switch (type) {
    case "setPassword":
      return { type, user: change.user, password: change.password };
    case "revokePermission":
      return {
        type,
        role: change.role,
        permission: { ...change, access: "read" },
      };
    case "addTokenUser":
      return { type, user: change.user, databaseAccess: change };
    default:
      return change;
  }
}

export function toUserChange(record: UserRecord): UserChange {
  const { type, user, password, role, database, secret = "", addRoot } = record;
  const permission = record.permission ?? NO_KEYS;
  switch (type) {
    case "addUser":
      return {
        type,
        user,
        password,
        ...database !== undefined && { database },
      };
    case "setPassword":
      return { type, user, password };
    case "deleteUser":
      return { type, user };
    case "grantRole":
    case "revokeRole":
      return { type, user, role };
    case "addRole":
    case "deleteRole":
      return { type, role };
    case "grantPermission":
      return { type, role, permission };
    case "revokePermission": {
      const { access: _, ...range } = permission;
      return { type, role, ...range };
    }
    case "enableAuth":
      return { type, secret, addRoot };
    case "disableAuth":
      return { type };
    case "addTokenUser":
      return { type, user, ...record.databaseAccess ?? NO_DATABASE };
  }
}
