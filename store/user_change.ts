/**
 * Changes of users and roles, and their encoding (`proto/entry.proto`, message ChangeUsers).
 * `users.ts` executes them.
 *
 * @module
 */

import type { Reader, Writer } from "../base/protobuf.ts";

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

/** The index is the enum's number in `proto/entry.proto`. */
const TYPES = [
  "addUser",
  "setPassword",
  "deleteUser",
  "grantRole",
  "revokeRole",
  "addRole",
  "deleteRole",
  "grantPermission",
  "revokePermission",
  "enableAuth",
  "disableAuth",
  "addTokenUser",
] as const;

/** The index is the enum's number in `proto/entry.proto`. */
const ACCESSES = ["read", "write", "readWrite"] as const;

const NO_DATABASE: DatabaseAccess = {
  tokenDigest: "",
  database: "",
  isReadOnly: false,
  isInCatalogue: false,
};

/** Writes message ChangeUsers of `proto/entry.proto` as a field. */
export function writeChangeUsers(
  writer: Writer,
  field: number,
  { change }: ChangeUsersRequest,
): void {
  const start = writer.open(field);
  const type = TYPES.indexOf(change.type);
  if (type !== 0) writer.int64(1, type);
  if ("user" in change && change.user !== "") writer.latin1(2, change.user);
  if ("password" in change && change.password !== "") {
    writer.latin1(3, change.password);
  }
  if ("role" in change && change.role !== "") writer.latin1(4, change.role);
  if (change.type === "grantPermission") {
    writePermission(writer, 5, change.permission);
  } else if (change.type === "revokePermission") {
    writePermission(writer, 5, { ...change, access: "read" });
  }
  if (change.type === "enableAuth") {
    writer.latin1(6, change.secret);
    if (change.addRoot) writer.int64(7, 1);
  }
  if (change.type === "addTokenUser") writeDatabaseAccess(writer, 8, change);
  if (change.type === "addUser" && change.database !== undefined) {
    writer.latin1(9, change.database);
  }
  writer.close(start);
}

/** Writes message DatabaseAccess of `proto/entry.proto` as a field. */
export function writeDatabaseAccess(
  writer: Writer,
  field: number,
  { tokenDigest, database, isReadOnly, isInCatalogue }: DatabaseAccess,
): void {
  const start = writer.open(field);
  if (tokenDigest !== "") writer.latin1(1, tokenDigest);
  if (database !== "") writer.latin1(2, database);
  if (isReadOnly) writer.int64(3, 1);
  if (isInCatalogue) writer.int64(4, 1);
  writer.close(start);
}

/** Writes message Permission of `proto/entry.proto` as a field. */
export function writePermission(
  writer: Writer,
  field: number,
  { access, key, rangeEnd, database }: Permission,
): void {
  const start = writer.open(field);
  const number = ACCESSES.indexOf(access);
  if (number !== 0) writer.int64(1, number);
  if (key !== "") writer.latin1(2, key);
  if (rangeEnd !== "") writer.latin1(3, rangeEnd);
  if (database !== undefined) writer.latin1(4, database);
  writer.close(start);
}

/**
 * Reads message ChangeUsers of `proto/entry.proto`. Throws `DkvError` MALFORMED if the bytes are
 * invalid or hold a field or a type that this version does not know.
 */
export function readChangeUsers(reader: Reader): ChangeUsersRequest {
  let number = 0;
  let user = "";
  let password = "";
  let role = "";
  let secret = "";
  let addRoot = false;
  let permission: Permission = { access: "read", key: "", rangeEnd: "" };
  let access: DatabaseAccess = NO_DATABASE;
  let database: { database?: string } = {};
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) number = reader.int64();
    else if (tag === (2 << 3 | 2)) user = reader.latin1();
    else if (tag === (3 << 3 | 2)) password = reader.latin1();
    else if (tag === (4 << 3 | 2)) role = reader.latin1();
    else if (tag === (5 << 3 | 2)) permission = readPermission(reader);
    else if (tag === (6 << 3 | 2)) secret = reader.latin1();
    else if (tag === 7 << 3) addRoot = reader.int64() !== 0;
    else if (tag === (8 << 3 | 2)) access = readDatabaseAccess(reader);
    else if (tag === (9 << 3 | 2)) database = { database: reader.latin1() };
    else throw reader.unexpected(tag);
  }
  const type = TYPES[number];
  if (type === undefined) throw reader.malformed(`user change ${number}`);
  switch (type) {
    case "addUser": {
      const change = { type, user, password, ...database };
      return { type: "changeUsers", change };
    }
    case "setPassword":
      return { type: "changeUsers", change: { type, user, password } };
    case "deleteUser":
      return { type: "changeUsers", change: { type, user } };
    case "grantRole":
    case "revokeRole":
      return { type: "changeUsers", change: { type, user, role } };
    case "addRole":
    case "deleteRole":
      return { type: "changeUsers", change: { type, role } };
    case "grantPermission":
      return { type: "changeUsers", change: { type, role, permission } };
    case "revokePermission": {
      const { access: _, ...range } = permission;
      return { type: "changeUsers", change: { type, role, ...range } };
    }
    case "enableAuth":
      return { type: "changeUsers", change: { type, secret, addRoot } };
    case "disableAuth":
      return { type: "changeUsers", change: { type } };
    case "addTokenUser":
      return { type: "changeUsers", change: { type, user, ...access } };
  }
}

/** Reads message DatabaseAccess of `proto/entry.proto`, after its tag. */
export function readDatabaseAccess(reader: Reader): DatabaseAccess {
  const outer = reader.enter();
  let { tokenDigest, database, isReadOnly, isInCatalogue } = NO_DATABASE;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) tokenDigest = reader.latin1();
    else if (tag === (2 << 3 | 2)) database = reader.latin1();
    else if (tag === 3 << 3) isReadOnly = reader.int64() !== 0;
    else if (tag === 4 << 3) isInCatalogue = reader.int64() !== 0;
    else throw reader.unexpected(tag);
  }
  reader.leave(outer);
  return { tokenDigest, database, isReadOnly, isInCatalogue };
}

/** Reads message Permission of `proto/entry.proto`, after its tag. */
export function readPermission(reader: Reader): Permission {
  const outer = reader.enter();
  let number = 0;
  let key = "";
  let rangeEnd = "";
  let database: { database?: string } = {};
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) number = reader.int64();
    else if (tag === (2 << 3 | 2)) key = reader.latin1();
    else if (tag === (3 << 3 | 2)) rangeEnd = reader.latin1();
    else if (tag === (4 << 3 | 2)) database = { database: reader.latin1() };
    else throw reader.unexpected(tag);
  }
  reader.leave(outer);
  const access = ACCESSES[number];
  if (access === undefined) throw reader.malformed(`access ${number}`);
  return { access, key, rangeEnd, ...database };
}
