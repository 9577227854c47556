/**
 * Administers users, roles and authentication. Separate from {@linkcode Client}, because programs
 * rarely need it.
 *
 * @module
 */

import { Reader, Writer } from "../base/protobuf.ts";
import type { Client } from "./client.ts";
import type { Method } from "./channel.ts";
import { toBytes, toRange } from "./encode.ts";
import type { CallOptions, Keys } from "./operation.ts";

/** What a role allows. */
export type Access = "read" | "write" | "readWrite";

/** What a role may do with some keys. */
export interface Permission {
  /** What the role may do with them. */
  readonly access: Access;
  /** The first key. */
  readonly start: Uint8Array;
  /** Exclusive; empty for no upper bound. */
  readonly end: Uint8Array;
  /** The database with the keys. */
  readonly database: string;
}

/** Names a database of the cluster. */
export interface DatabaseOption {
  /** Its name. Default: `default`. */
  readonly database?: string;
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

/** A set of permissions, which any number of users can have. */
export interface Role {
  /** Its name. */
  readonly name: string;
  /** The keys that its users may read or write. */
  readonly permissions: readonly Permission[];
}

/** All users and roles. */
export interface UserList {
  /** True if permissions are checked. */
  readonly isAuthEnabled: boolean;
  /** Sorted by name. */
  readonly users: readonly User[];
  /** Sorted by name. */
  readonly roles: readonly Role[];
}

/** The index is the enum's number in `proto/kvstore.proto`. */
const ACCESSES: readonly Access[] = ["read", "write", "readWrite"];

/**
 * The users and roles of a cluster.
 *
 * ```ts
 * import { connect, Users } from "@dkv/dkv";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * const users = new Users(kv);
 * await users.addRole("orders");
 * await users.grantPermission("orders", "readWrite", { prefix: "orders/" });
 * await users.add("ann", "correct horse battery staple");
 * await users.grantRole("ann", "orders");
 * ```
 */
export class Users {
  readonly #client: Client;
  readonly #options: CallOptions;

  /** `options` apply to every change. */
  constructor(client: Client, options: CallOptions = {}) {
    this.#client = client;
    this.#options = options;
  }

  /**
   * Adds a user; without a password if it only uses a client certificate. `database` is for clients that
   * don't choose one, such as those of etcd. Which keys the user may access depends on its roles.
   */
  async add(
    user: string,
    password?: string,
    { database = "" }: DatabaseOption = {},
  ): Promise<void> {
    await this.#change(1, (writer) => {
      writePassword(writer, user, password);
      writer.nonempty(3, database);
    });
  }

  /**
   * Adds a user who can only use one Deno KV database. Returns its access token, which can't be read
   * again later.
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
    const response = await this.#change(12, (writer) => {
      writeTexts(writer, [user, database]);
      if (isReadOnly) writer.bool(3, true);
    });
    const reader = new Reader(response, "The node's response", "INTERNAL");
    let token = "";
    for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
      if (tag === (2 << 3 | 2)) token = reader.string();
      else reader.skip(tag);
    }
    return token;
  }

  /**
   * Changes the password and ends all logins with the old one.
   *
   * @throws {DkvError} MALFORMED if the password is empty; USER_NOT_FOUND
   */
  async setPassword(user: string, password: string): Promise<void> {
    await this.#change(2, (writer) => writePassword(writer, user, password));
  }

  /** Deletes a user, whose logins end. */
  async delete(user: string): Promise<void> {
    await this.#change(3, user);
  }

  /** Gives a user the permissions of a role. */
  async grantRole(user: string, role: string): Promise<void> {
    await this.#change(4, (writer) => writeTexts(writer, [user, role]));
  }

  /** Takes the permissions of a role from a user. */
  async revokeRole(user: string, role: string): Promise<void> {
    await this.#change(5, (writer) => writeTexts(writer, [user, role]));
  }

  /** Adds a role without permissions. */
  async addRole(role: string): Promise<void> {
    await this.#change(6, role);
  }

  /** Deletes a role. Users lose its permissions. */
  async deleteRole(role: string): Promise<void> {
    await this.#change(7, role);
  }

  /** Allows a role to access keys. Replaces an earlier permission for exactly the same keys. */
  async grantPermission(
    role: string,
    access: Access,
    keys: Keys,
    { database = "" }: DatabaseOption = {},
  ): Promise<void> {
    const { start, end } = toRange(keys);
    const permission = { access, start, end, database };
    await this.#change(8, (writer) => {
      writePermission(writer, { role, permission });
    });
  }

  /** Revokes the permission for exactly these keys. */
  async revokePermission(
    role: string,
    keys: Keys,
    { database = "" }: DatabaseOption = {},
  ): Promise<void> {
    const { start, end } = toRange(keys);
    const permission = { access: "read", start, end, database } as const;
    await this.#change(9, (writer) => {
      writePermission(writer, { role, permission });
    });
  }

  /** Starts to check permissions. Also adds the user root with the role root, if it is missing. */
  async enableAuth(): Promise<void> {
    await this.#call("Users/ChangeUsers", (writer) => writer.bool(10, true));
  }

  /** Stops to check permissions. */
  async disableAuth(): Promise<void> {
    await this.#call("Users/ChangeUsers", (writer) => writer.bool(11, true));
  }

  /** All users and roles, or one user with its roles, which that user may see as well. */
  async list(user = ""): Promise<UserList> {
    const response = await this.#call(
      "Users/ListUsers",
      (writer) => writer.nonempty(1, user),
    );
    return decodeList(response);
  }

  async #change(
    field: number,
    change: string | ((writer: Writer) => void),
  ): Promise<Uint8Array> {
    return await this.#call("Users/ChangeUsers", (writer) => {
      if (typeof change === "string") return writer.string(field, change);
      const opened = writer.open(field);
      change(writer);
      writer.close(opened);
    });
  }

  async #call(
    method: Method,
    encode: (writer: Writer) => void,
  ): Promise<Uint8Array> {
    const writer = new Writer();
    encode(writer);
    return await this.#client.request(method, {
      ...this.#options,
      request: writer.finish(),
      write: method === "Users/ChangeUsers",
    });
  }
}

function writePassword(
  writer: Writer,
  user: string,
  password: string | undefined,
): void {
  writer.nonempty(1, user);
  // Written even if empty: without it, the user has no password.
  if (password !== undefined) writer.string(2, password);
}

function writeTexts(writer: Writer, texts: readonly string[]): void {
  for (const [at, text] of texts.entries()) writer.nonempty(at + 1, text);
}

function writePermission(
  writer: Writer,
  { role, permission }: { role: string; permission: Permission },
): void {
  writer.nonempty(1, role);
  const opened = writer.open(2);
  const access = ACCESSES.indexOf(permission.access);
  if (access !== 0) writer.int64(1, access);
  const range = writer.open(2);
  writer.bytes(1, toBytes(permission.start));
  writer.bytes(2, permission.end);
  writer.close(range);
  writer.nonempty(3, permission.database);
  writer.close(opened);
}

// ------------------------------------------------------------------ decoding

function decodeList(bytes: Uint8Array): UserList {
  const reader = new Reader(bytes, "The node's response", "INTERNAL");
  let isAuthEnabled = false;
  const users: User[] = [];
  const roles: Role[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 2 << 3) isAuthEnabled = reader.int64() !== 0;
    else if (tag === (3 << 3 | 2)) users.push(reader.message(readUser));
    else if (tag === (4 << 3 | 2)) roles.push(reader.message(readRole));
    else reader.skip(tag);
  }
  return { isAuthEnabled, users, roles };
}

function readUser(reader: Reader): User {
  let name = "";
  let hasPassword = false;
  const roles: string[] = [];
  let denoKvDatabase = "";
  let isReadOnly = false;
  let database = "";
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) name = reader.string();
    else if (tag === 2 << 3) hasPassword = reader.int64() !== 0;
    else if (tag === (3 << 3 | 2)) roles.push(reader.string());
    else if (tag === (4 << 3 | 2)) denoKvDatabase = reader.string();
    else if (tag === 5 << 3) isReadOnly = reader.int64() !== 0;
    else if (tag === (6 << 3 | 2)) database = reader.string();
    else reader.skip(tag);
  }
  const user = { name, hasPassword, roles, database };
  return denoKvDatabase === "" ? user : { ...user, denoKvDatabase, isReadOnly };
}

function readRole(reader: Reader): Role {
  let name = "";
  const permissions: Permission[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) name = reader.string();
    else if (tag === (2 << 3 | 2)) {
      permissions.push(reader.message(readPermission));
    } else reader.skip(tag);
  }
  return { name, permissions };
}

function readPermission(reader: Reader): Permission {
  let access: Access = "read";
  let range = { start: new Uint8Array(), end: new Uint8Array() };
  let database = "";
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) access = ACCESSES[reader.int64()] ?? "read";
    else if (tag === (2 << 3 | 2)) range = reader.message(readRange);
    else if (tag === (3 << 3 | 2)) database = reader.string();
    else reader.skip(tag);
  }
  return { access, ...range, database };
}

function readRange(reader: Reader) {
  let start = new Uint8Array();
  let end = new Uint8Array();
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) start = reader.bytes().slice();
    else if (tag === (2 << 3 | 2)) end = reader.bytes().slice();
    else reader.skip(tag);
  }
  return { start, end };
}
