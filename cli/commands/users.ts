/**
 * The commands `user`, `role` and `auth`.
 *
 * @module
 */

import type { Keys } from "../../client/keys.ts";
import {
  type Access,
  type DatabaseOption,
  type Permission,
  type User,
  Users,
} from "../../client/users.ts";
import { type Arguments, EXIT, UsageError } from "../arguments.ts";
import {
  actionOf,
  type Actions,
  connectClient,
  type Invocation,
  printResult,
} from "../invocation.ts";
import { readPassword } from "../identity.ts";
import { note, table } from "../terminal.ts";
import { printable } from "../../base/text.ts";
import { afterChange } from "../../base/outcome.ts";

interface UserCommand {
  readonly users: Users;
  readonly invocation: Invocation;
  /** The arguments after the action. */
  readonly names: readonly string[];
}

type Action = (command: UserCommand) => Promise<void>;

const USER_ACTIONS: Actions<Action> = {
  add: [["NAME"], async ({ users, invocation, names: [name = ""] }) => {
    const { args } = invocation;
    const denoKv = args.text("deno-kv");
    const role = args.text("role");
    const database = databaseOf(args);
    if (denoKv !== undefined) {
      const others = [role, database.database].some((one) => one !== undefined);
      if (others || args.flag("no-password")) {
        throw new UsageError(
          "--deno-kv can't be combined with --role, --database or --no-password: the user gets an " +
            "access token, and can only use that Deno KV database",
        );
      }
      const isReadOnly = args.flag("read-only");
      const token = await users.addTokenUser(name, {
        database: denoKv,
        isReadOnly,
      });
      await printResult(invocation, { json: { token }, text: token });
    } else {
      if (args.flag("read-only")) {
        throw new UsageError("--read-only needs --deno-kv");
      }
      const password = args.flag("no-password")
        ? undefined
        : await readPassword(`New password of ${name}: `);
      if (role !== undefined) await checkRole(users, role);
      await users.add(name, password, database);
      if (role !== undefined) {
        await afterChange(
          users.grantRole(name, role),
          `User ${name} was added, but may lack the role ${role}`,
        );
      }
    }
    // Only for a hint: the command has succeeded.
    const listed = await users.list(name).catch(() => null);
    if (listed?.isAuthEnabled === false) {
      note(
        "dkv: Users and roles have no effect yet. Enable them with: dkv auth enable",
      );
    }
  }],
  password: [["NAME"], async ({ users, names: [name = ""] }) => {
    const password = await readPassword(`New password of ${name}: `);
    await users.setPassword(name, password);
  }],
  del: [["NAME"], ({ users, names: [name = ""] }) => users.delete(name)],
  grant: [
    ["NAME", "ROLE"],
    ({ users, names: [name = "", role = ""] }) => users.grantRole(name, role),
  ],
  revoke: [
    ["NAME", "ROLE"],
    ({ users, names: [name = "", role = ""] }) => users.revokeRole(name, role),
  ],
};

const ACCESSES: Readonly<Record<string, Access>> = {
  read: "read",
  write: "write",
  "read-write": "readWrite",
};

const ROLE_ACTIONS: Actions<Action> = {
  add: [["NAME"], ({ users, names: [name = ""] }) => users.addRole(name)],
  del: [["NAME"], ({ users, names: [name = ""] }) => users.deleteRole(name)],
  grant: [
    ["NAME", "ACCESS"],
    ({ users, invocation, names: [name = "", word = ""] }) => {
      const access = ACCESSES[word];
      if (access === undefined) {
        const known = Object.keys(ACCESSES).join(", ");
        throw new UsageError(`role grant takes ${known}, not ${word}`);
      }
      const { args } = invocation;
      return users.grantPermission(
        name,
        access,
        keysOf(args),
        databaseOf(args),
      );
    },
  ],
  revoke: [
    ["NAME"],
    ({ users, invocation: { args }, names: [name = ""] }) =>
      users.revokePermission(name, keysOf(args), databaseOf(args)),
  ],
};

const AUTH_ACTIONS: Actions<Action> = {
  enable: [[], ({ users }) => users.enableAuth()],
  disable: [[], ({ users }) => users.disableAuth()],
};

/** `dkv user`, `dkv user add NAME` and others. */
export async function user(invocation: Invocation): Promise<number> {
  if (await changed(invocation, USER_ACTIONS)) return EXIT.done;
  await using client = await connectClient(invocation.args);
  const { users } = await new Users(client).list();
  const rows = users.map((
    one,
  ) => [one.name, loginOf(one), usedBy(one), one.roles.join(", ")]);
  await printResult(invocation, {
    json: users,
    text: table(["USER", "LOGIN", "DATABASE", "ROLES"], rows).join("\n"),
  });
  return EXIT.done;
}

/** How a user identifies itself. */
function loginOf({ hasPassword, denoKvDatabase }: User): string {
  if (denoKvDatabase !== undefined) return "access token";
  return hasPassword ? "password" : "certificate";
}

/** The database that it uses unless its program chooses another one. */
function usedBy({ database, denoKvDatabase, isReadOnly }: User): string {
  if (denoKvDatabase === undefined) return database;
  return `${denoKvDatabase} of Deno KV${isReadOnly ? ", read-only" : ""}`;
}

/** `dkv role`, `dkv role add NAME` and others. */
export async function role(invocation: Invocation): Promise<number> {
  if (await changed(invocation, ROLE_ACTIONS)) return EXIT.done;
  await using client = await connectClient(invocation.args);
  const { roles } = await new Users(client).list();
  const rows = roles.flatMap(({ name, permissions }) =>
    permissions.length === 0
      ? [[name, "nothing", "", ""]]
      : permissions.map((one) => [
        name,
        wordOf(one.access),
        rangeText(one),
        one.database,
      ])
  );
  await printResult(invocation, {
    json: roles.map(({ name, permissions }) => ({
      name,
      permissions: permissions.map((one) => ({
        access: wordOf(one.access),
        keys: rangeText(one),
        database: one.database,
      })),
    })),
    text: table(["ROLE", "MAY", "KEYS", "DATABASE"], rows).join("\n"),
  });
  return EXIT.done;
}

/** `dkv auth`, `dkv auth enable` and `dkv auth disable`. */
export async function auth(invocation: Invocation): Promise<number> {
  if (await changed(invocation, AUTH_ACTIONS)) return EXIT.done;
  await using client = await connectClient(invocation.args);
  const { isAuthEnabled } = await new Users(client).list();
  await printResult(invocation, {
    json: { isAuthEnabled },
    text: `Authentication is ${isAuthEnabled ? "enabled" : "disabled"}`,
  });
  return EXIT.done;
}

/** Runs an action that changes something. False if the command has no action. */
async function changed(
  invocation: Invocation,
  actions: Actions<Action>,
): Promise<boolean> {
  const { args } = invocation;
  const [name, ...names] = args.positionals;
  if (name === undefined || name === "list" && names.length === 0) return false;
  const run = actionOf(args, actions);
  await using client = await connectClient(args);
  await run({ users: new Users(client), invocation, names });
  return true;
}

async function checkRole(users: Users, role: string): Promise<void> {
  const { roles } = await users.list();
  if (role === "root" || roles.some(({ name }) => name === role)) return;
  throw new UsageError(
    `There is no role ${role}. Add it with: dkv role add ${role}`,
  );
}

/** The database that `--database` names. */
function databaseOf(args: Arguments): DatabaseOption {
  const database = args.text("database");
  return database === undefined ? {} : { database };
}

/** The keys that the options name: one of --key, --prefix, and --from with --to. */
function keysOf(args: Arguments): Keys {
  const [key, prefix, start, end] = [
    args.text("key"),
    args.textOrEmpty("prefix"),
    args.text("from"),
    args.text("to"),
  ];
  const given = [key, prefix, start ?? end].filter((one) => one !== undefined);
  if (given.length !== 1) {
    throw new UsageError("role needs --key, --prefix, or --from and --to");
  }
  if (prefix !== undefined) return { prefix };
  if (key !== undefined) return { range: { start: key, end: `${key}\0` } };
  return {
    range: {
      ...(start !== undefined && { start }),
      ...(end !== undefined && { end }),
    },
  };
}

function wordOf(access: Access): string {
  return access === "readWrite" ? "read-write" : access;
}

/** `orders/…` for a prefix, `a` for a single key, otherwise the bounds. */
function rangeText({ start, end }: Permission): string {
  const isKey = end.length === start.length + 1 && end.at(-1) === 0 &&
    start.every((byte, at) => byte === end[at]);
  if (isKey) return printable(start);
  const last = start.length - 1;
  const isPrefix = end.length === start.length && last >= 0 &&
    end[last] === start[last]! + 1 &&
    start.subarray(0, last).every((byte, at) => byte === end[at]);
  if (isPrefix) return `${printable(start)}…`;
  if (start.length === 0 && end.length === 0) return "all";
  return `${printable(start)} to ${
    end.length === 0 ? "the end" : printable(end)
  }`;
}
