/**
 * The commands `user`, `role` and `auth`.
 *
 * @module
 */

import { toLatin1 } from "../../base/encoding/latin1.ts";
import { printable } from "../../base/encoding/text.ts";
import { DkvError } from "../../base/errors.ts";
import { afterChange } from "../../base/outcome.ts";
import type { Keys } from "../../client/client.ts";
import type { Access, Permission, User, Users } from "../../client/users.ts";
import { parseEntryKey } from "../../proto/formats/denokv_keys.ts";
import { BUILT_IN_ROLES } from "../../proto/formats/roles.ts";
import { lookUp } from "../arguments.ts";
import { lacksSeparator } from "../../client/calls/separator.ts";
import { command } from "../command.ts";
import { CLIENT_FLAGS, connect } from "../connection.ts";
import { shownKey } from "../denokv_text.ts";
import { UsageError } from "../exit.ts";
import { defined, type Flags, invalid, text, toggle } from "../flags.ts";
import { readPassword } from "../identity.ts";
import {
  type Actions,
  type ActionWords,
  formsOf,
  type Invocation,
} from "../invocation.ts";
import {
  ANY_TEXT,
  BOUNDS,
  keyOf,
  KEYS_FLAGS,
  keysBelow,
  rangeOf,
} from "../selection.ts";
import { note, shellWord, table } from "../terminal.ts";

type Action<F extends Flags> = (
  users: Users,
  names: ActionWords,
  cli: Invocation<F>,
) => Promise<void>;

/**
 * The common part of the commands in this module: their forms, their flags, and a `run` that
 * connects and calls the chosen action.
 */
function withUsers<F extends Flags>(flags: F, actions: Actions<Action<F>>) {
  const run = async (cli: Invocation<F>) => {
    const [action, names] = cli.action(actions);
    if (!/^(grant|revoke)$/.test(cli.words[0] ?? "")) {
      cli.refuse(["key", "prefix", ...BOUNDS], "requires grant or revoke");
    }
    if (cli.words[0] !== "grant") cli.refuse(["replace"], "requires grant");
    const { Users } = await import("../../client/users.ts");
    await using client = await connect(cli);
    await action(new Users(client), names, cli);
  };
  return { ...formsOf(actions), flags, run };
}

// ------------------------------------------------------------------ roles

// A grant takes no partial prefix, and a revocation only names an earlier grant.
const { partial: _, ...GRANTED_KEYS_FLAGS } = KEYS_FLAGS;

const ROLE_FLAGS = {
  key: text("KEY", "a single key"),
  ...GRANTED_KEYS_FLAGS,
  database: text("NAME", "grant, revoke: the database with the keys"),
  replace: toggle("grant: take away the other rights for the same keys"),
  ...CLIENT_FLAGS,
};

const ACCESSES: Readonly<Record<string, Access>> = {
  read: "read",
  write: "write",
  "read-write": "readWrite",
};

export const role = command({
  ...withUsers(ROLE_FLAGS, {
    "[list]": (users, _, cli) => listRoles(users, cli),
    "add NAME": (users, [name]) => users.addRole(name),
    "del NAME": (users, [name]) => users.deleteRole(name),
    "grant NAME ACCESS [--database DB] KEYS": (users, [name, word], cli) => {
      const access = lookUp(ACCESSES, word);
      if (!access) {
        throw invalid("role grant", Object.keys(ACCESSES).join(", "), word);
      }
      const keys = keysOf(cli);
      const prefix = "prefix" in keys ? keys.prefix : undefined;
      if (lacksSeparator(prefix)) {
        throw new UsageError(
          `--prefix must end in / or :, so use ${
            shellWord(`${prefix}/`)
          }. Otherwise, the role would also get the keys of ${
            shellWord(`${prefix}-2/`)
          }. If you mean that, use --from and --to`,
        );
      }
      const { database, replace } = cli.flags;
      const options = defined({ database, replace });
      return users.grantPermission(name, access, keys, options);
    },
    "revoke NAME [--database DB] KEYS": (users, [name], cli) => {
      const options = defined({ database: cli.flags.database });
      return users.revokePermission(name, keysOf(cli), options);
    },
  }),
  about: "list and change roles, which allow access to keys",
  details: [
    "ACCESS is read, write or read-write. KEYS is one of --key, --prefix, and --from with --to. The prefix of a grant ends in / or :, and --prefix '' allows all keys of the database.",
    "A role has one permission for the same keys. So a grant that would take a right away, such as write after read, is refused without --replace.",
    "Two roles are built in: root may do everything, and dkv:backup may read backups.",
  ],
  examples: [
    "dkv role add orders",
    "dkv role grant orders read-write --prefix orders/",
    "dkv role",
  ],
});

async function listRoles(users: Users, cli: Invocation): Promise<void> {
  const { roles } = await users.list();
  const json = roles.map(({ name, permissions }) => ({
    name,
    permissions: permissions.map((permission) => ({
      access: permission.access === "readWrite"
        ? "read-write"
        : permission.access,
      keys: rangeText(permission),
      database: permission.database,
    })),
  }));
  const rows = json.flatMap(({ name, permissions }) =>
    permissions.length === 0
      ? [[name, "nothing", "", ""]]
      : permissions.map((permission) => [name, ...Object.values(permission)])
  );
  await cli.print(json, table(["ROLE", "MAY", "KEYS", "DATABASE"], rows));
}

/** The keys that the flags name: one of --key, --prefix, and --from with --to. */
function keysOf(cli: Invocation<typeof ROLE_FLAGS>): Keys {
  const { key, prefix } = cli.flags;
  const [keys, ...others] = [
    key === undefined
      ? undefined
      : { range: { gte: keyOf(key), lte: keyOf(key) } },
    prefix === undefined ? undefined : keysBelow(prefix, ANY_TEXT),
    rangeOf(cli),
  ].filter((selected) => selected !== undefined);
  if (keys !== undefined && others.length === 0) return keys;
  throw new UsageError("role needs --key, --prefix, or --from and --to");
}

/**
 * Describes the keys of a permission: `orders/…` for a prefix, `a` for a single key, otherwise both
 * bounds.
 */
function rangeText({ start, end = new Uint8Array() }: Permission): string {
  const [from, to] = [toLatin1(start), toLatin1(end)];
  if (to === `${from}\0`) return shownKey(start);
  // The keys that begin with some parts of a Deno KV key: see `folderRange`.
  const parts = from.slice(0, -1);
  if (from === `${parts}\0` && to === `${parts}\xff` && parseEntryKey(parts)) {
    return `${shownKey(start.subarray(0, -1))}…`;
  }
  const last = start.at(-1);
  const afterPrefix = last !== undefined &&
    from.slice(0, -1) + String.fromCharCode(last + 1);
  if (to === afterPrefix) return `${printable(start)}…`;
  if (from === "" && to === "") return "all";
  return `${shownKey(start)} to ${shownKey(end) || "the end"}`;
}

// ------------------------------------------------------------------ users

const USER_FLAGS = {
  role: text("ROLE", "add: role to grant to the new user"),
  "no-password": toggle("add: the user has only a certificate"),
  database: text(
    "NAME",
    "add: for programs that don't choose one, such as those for etcd",
  ),
  "deno-kv": text(
    "DATABASE",
    "add: the user can only use this Deno KV database; prints its token",
  ),
  "read-only": toggle("add: with --deno-kv, refuse writes"),
  ...CLIENT_FLAGS,
};

export const user = command({
  ...withUsers(USER_FLAGS, {
    "[list]": (users, _, cli) => listUsers(users, cli),
    "add NAME [--role ROLE] [--no-password] [--database DATABASE]": add,
    "add NAME --deno-kv DATABASE [--read-only]": add,
    "password NAME": async (users, [name]) =>
      users.setPassword(name, await newPassword(name)),
    "del NAME": (users, [name]) => users.delete(name),
    "grant NAME ROLE": (users, [name, role]) => users.grantRole(name, role),
    "revoke NAME ROLE": (users, [name, role]) => users.revokeRole(name, role),
  }),
  about: "list and change users",
  details: [
    "Passwords are read from the terminal, or from standard input. With --deno-kv, the user gets an access token instead, for DENO_KV_ACCESS_TOKEN. It is printed only once.",
  ],
  examples: [
    "echo secret | dkv user add ann --role orders",
    "dkv user add web --deno-kv default",
    "dkv user add monitor --no-password",
    "dkv user",
  ],
});

async function listUsers(all: Users, cli: Invocation): Promise<void> {
  const { users } = await all.list();
  const rows = users.map((user) => {
    return [user.name, loginOf(user), usedBy(user), user.roles.join(", ")];
  });
  await cli.print(users, table(["USER", "LOGIN", "DATABASE", "ROLES"], rows));
}

async function add(
  users: Users,
  [name]: ActionWords,
  cli: Invocation<typeof USER_FLAGS>,
): Promise<void> {
  await addUser(users, { name, cli });
  // This call is only for the hint below. The user has been added, so a failure is ignored.
  const listed = await users.list(name).catch(() => null);
  if (listed?.isAuthEnabled !== false) return;
  note(
    "dkv: Users and roles have no effect yet. Enable them with: dkv auth enable",
  );
}

async function addUser(
  users: Users,
  { name, cli }: { name: string; cli: Invocation<typeof USER_FLAGS> },
): Promise<void> {
  const { role, database, "deno-kv": denoKv } = cli.flags;
  const { "no-password": noPassword, "read-only": isReadOnly } = cli.flags;
  if (denoKv !== undefined) {
    if (role || database || noPassword) {
      throw new UsageError(
        "--deno-kv can't be combined with --role, --database or --no-password: the user gets an " +
          "access token, and can only use that Deno KV database",
      );
    }
    const options = { database: denoKv, isReadOnly };
    const token = await users.addTokenUser(name, options);
    return await cli.print({ token }, token);
  }
  if (isReadOnly) throw new UsageError("--read-only needs --deno-kv");
  const password = noPassword ? undefined : await newPassword(name);
  if (role !== undefined) await checkRole(users, { name, role });
  await users.add(name, password, defined({ database }));
  if (role === undefined) return;
  await afterChange(
    users.grantRole(name, role),
    `User ${name} was added, but may lack the role ${role}`,
  );
}

function newPassword(name: string): Promise<string> {
  return readPassword(`New password of ${name}: `);
}

/** Checks that a new user can get a role. */
async function checkRole(
  all: Users,
  { name, role }: { name: string; role: string },
): Promise<void> {
  const { users, roles } = await all.list();
  if (
    !BUILT_IN_ROLES.includes(role) &&
    !roles.some((known) => known.name === role)
  ) {
    throw new UsageError(
      `There is no role ${role}. Add it with: dkv role add ${role}`,
    );
  }
  // An interrupted command leaves its user without the role. But an existing user may also be
  // somebody else with the same name, so only the operator can decide to grant the role.
  const existing = users.find((user) => user.name === name);
  if (existing === undefined || existing.roles.includes(role)) return;
  throw new DkvError(
    "USER_EXISTS",
    `User ${name} already exists, but lacks the role ${role}. If this command was interrupted, ` +
      `finish with: dkv user grant ${shellWord(name)} ${shellWord(role)}`,
  );
}

/** How a user identifies itself. */
function loginOf({ hasPassword, denoKvDatabase }: User): string {
  if (denoKvDatabase !== undefined) return "access token";
  return hasPassword ? "password" : "certificate";
}

/** The database that a user works with, unless its program chooses another database. */
function usedBy({ database, denoKvDatabase, isReadOnly }: User): string {
  if (denoKvDatabase === undefined) return database;
  return `${denoKvDatabase} of Deno KV${isReadOnly ? ", read-only" : ""}`;
}

// ------------------------------------------------------------------ authentication

export const auth = command({
  ...withUsers(CLIENT_FLAGS, {
    "[list]": async (users, _, cli) => {
      const { isAuthEnabled } = await users.list();
      const state = isAuthEnabled ? "enabled" : "disabled";
      await cli.print({ isAuthEnabled }, `Authentication is ${state}`);
    },
    "enable": (users) => users.enableAuth(),
    "disable": (users) => users.disableAuth(),
  }),
  about: "turn authentication on or off",
  details: [
    "With authentication, users may only do what their roles allow. Without it, everyone may do everything.",
    "In a new cluster with certificates, authentication is enabled from the start. enable also adds the user root with all permissions.",
  ],
  examples: ["dkv auth"],
});
