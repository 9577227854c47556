/**
 * The users and roles on the console's page Administration (`admin.ts`). Each dialog says which
 * rights it gives and takes, and no button is offered that the nodes would always refuse.
 *
 * @module
 */

import type { ComponentChildren, VNode } from "preact";
import { fromLatin1 } from "../base/encoding/latin1.ts";
import { permissionFor } from "../client/admin/permissions.ts";
import { lacksSeparator } from "../client/calls/separator.ts";
import type { DatabaseInfo } from "../client/databases/databases.ts";
import {
  type Permission,
  type Role,
  type User,
  type UserList,
  Users,
} from "../client/users.ts";
import {
  BACKUP_ROLE,
  BUILT_IN_ROLES,
  ROOT_ROLE,
} from "../proto/formats/roles.ts";
import { type Action, actionButton, commandLine, Notice } from "./action.ts";
import { keysIn, node, prefixRange } from "./api.ts";
import { commandText, utf8BytesOf } from "./display.ts";
import { POLL } from "./overview.ts";
import {
  allowedText,
  keysOf,
  rangeOf,
  replacementText,
  revokeText,
} from "./permission_text.ts";
import type { Answers, FormQuestion } from "./questions.ts";
import { capitalized } from "./units.ts";
import {
  ACTIONS_COLUMN,
  card,
  columns,
  grid,
  nameColumn,
  note,
  tags,
  useLoad,
  when,
} from "./view.ts";

const { code, div, p } = tags;

const ROOT_USER = "root";
const REPEATED = "Repeat it";
const PREFIX = "Prefix of the keys";
/** The kinds of access, as the command line spells them. */
const ACCESS_WORDS = { read: "read", write: "write", readWrite: "read-write" };
const POWERS = new Map([
  [
    ROOT_ROLE,
    "read, change and delete everything, also users, roles and nodes",
  ],
  [BACKUP_ROLE, "download all data, and the hashes of all passwords"],
]);

export function UsersAndRoles(
  { databases }: { databases: readonly DatabaseInfo[] },
): VNode {
  const list = useLoad(
    async (signal) => new Users(await node.client(), { signal }).list(),
    [],
    POLL,
  );
  const adder = (action: Action) =>
    list.data && actionButton(action.title, action, "");
  return columns(
    card("Users", adder(ADD_USER), when(list, userTable)),
    card(
      "Roles",
      adder(ADD_ROLE),
      when(list, ({ roles }) => roleTable(roles, databases)),
    ),
  );
}

async function withUsers(change: (users: Users) => Promise<void>) {
  await change(new Users(await node.client()));
}

function warning(text: string): VNode {
  return p({ class: "banner", role: "status" }, text);
}

function deleteButton(kind: "user" | "role", name: string): VNode {
  const method = kind === "user" ? "delete" : "deleteRole";
  return actionButton("Delete", {
    title: `Delete the ${kind} ${name}`,
    verb: "Delete",
    about: kind === "user"
      ? `Programs that sign in as ${name} stop working.`
      : `All users with the role ${name} lose its permissions, and keep only what their other roles allow.`,
    isDestructive: true,
    command: () => commandText(`${kind} del`, [name]),
    run: () => withUsers((users) => users[method](name)),
  });
}

// ------------------------------------------------------------------ users

/** A password is hidden while it is typed, so only a second field can reveal a typo. */
function passwordQuestions(name: string): FormQuestion[] {
  return [{ name, kind: "password" }, { name: REPEATED, kind: "password" }];
}

function passwordOf(answer: Answers, name: string): string {
  if (answer(name) === answer(REPEATED)) return answer(name);
  throw new Error("The two passwords differ. Type them again.");
}

const ADD_USER: Action = {
  title: "New user",
  verb: "Create",
  questions: [{ name: "Name" }, ...passwordQuestions("Password")],
  command: (answer) => commandText("user add", [answer("Name")]),
  run: (answer) =>
    withUsers((users) =>
      users.add(answer("Name"), passwordOf(answer, "Password"))
    ),
};

function passwordAction(user: string): Action {
  const name = "New password";
  return {
    title: `Password of ${user}`,
    verb: "Change",
    about:
      `Changing the password signs out ${user} everywhere. Programs that use the old password stop working.`,
    questions: passwordQuestions(name),
    command: () => commandText("user password", [user]),
    run: (answer) =>
      withUsers((users) => users.setPassword(user, passwordOf(answer, name))),
  };
}

/** The button that grants or revokes a role. Returns null if the user can choose no role. */
function roleButton(
  verb: "grant" | "revoke",
  { user, roles }: { user: string; roles: readonly string[] },
): VNode | null {
  const text = capitalized(verb);
  // A built-in role is never the first choice, which the dialog selects.
  const ordinary = roles.filter((role) => !BUILT_IN_ROLES.includes(role));
  const kind = [
    ...ordinary.length > 0 ? ordinary : [""],
    ...roles.filter((role) => BUILT_IN_ROLES.includes(role)),
  ];
  return roles.length === 0 ? null : actionButton(text, {
    title: `${text} a role ${verb === "grant" ? "to" : "from"} ${user}`,
    verb: text,
    ...verb === "revoke" && {
      isDestructive: true,
      about: `${user} keeps only what the other roles allow.`,
    },
    questions: [{ name: "Role", kind }],
    effect(answer) {
      const power = verb === "grant" && POWERS.get(answer("Role"));
      return power && warning(`With this role, ${user} may ${power}.`);
    },
    command: (answer) => commandText(`user ${verb}`, [user, answer("Role")]),
    async run(answer) {
      const role = answer("Role");
      await withUsers((users) => users[`${verb}Role`](user, role));
      const has = verb === "grant" ? "now has" : "no longer has";
      return new Notice(p(null, `${user} ${has} the role ${role}.`));
    },
  });
}

function userRow(
  { name: user, roles: own, hasPassword, denoKvDatabase, isReadOnly }: User,
  { roles, isAuthEnabled }: UserList,
): ComponentChildren[] {
  const remove = deleteButton("user", user);
  if (denoKvDatabase) {
    const access = isReadOnly ? "read-only" : "read-write";
    return [user, `${access} token for ${denoKvDatabase}`, remove];
  }
  const all = new Set([...roles.map(({ name }) => name), ...BUILT_IN_ROLES]);
  // With authentication, the nodes keep the user root and its role.
  const isKept = isAuthEnabled && user === ROOT_USER;
  return [user, own.join(", ") || "none", [
    roleButton("grant", {
      user,
      roles: [...all].filter((role) => !own.includes(role)),
    }),
    roleButton("revoke", {
      user,
      roles: own.filter((role) => !isKept || role !== ROOT_ROLE),
    }),
    // Of the users who have only a certificate, only root can get a password.
    (hasPassword || user === ROOT_USER) &&
    actionButton("Password", passwordAction(user)),
    !isKept && remove,
  ]];
}

function userTable(list: UserList): ComponentChildren {
  const rows = list.users.map((user) => userRow(user, list));
  const off =
    "Authentication is off, so anyone can do everything, whatever these roles say. To turn it on, run this command:";
  return [
    grid([nameColumn("Name"), nameColumn("Roles"), ACTIONS_COLUMN], rows),
    !list.isAuthEnabled && [note(off), commandLine("dkv auth enable")],
  ];
}

// ------------------------------------------------------------------ roles

const ADD_ROLE: Action = {
  title: "New role",
  verb: "Create",
  questions: [{ name: "Name" }],
  command: (answer) => commandText("role add", [answer("Name")]),
  run: (answer) => withUsers((users) => users.addRole(answer("Name"))),
};

function permissionOf(answer: Answers): Permission {
  const word = answer("Access");
  const { start, end } = prefixRange(utf8BytesOf(answer(PREFIX)));
  return {
    access: word === "read" || word === "write" ? word : "readWrite",
    database: answer("Database"),
    start: fromLatin1(start),
    ...end && { end: fromLatin1(end) },
  };
}

function grantAction(role: Role, databases: readonly DatabaseInfo[]): Action {
  const { name } = role;
  // Only an announced replacement is allowed. If the role has changed since the dialog was opened,
  // the library refuses.
  const replaces = (answer: Answers) =>
    replacementText(role, permissionOf(answer)) !== null;
  return {
    title: `Grant a permission to ${name}`,
    verb: "Grant",
    questions: [
      { name: "Access", kind: Object.values(ACCESS_WORDS) },
      { name: "Database", kind: databases.map(({ name }) => name) },
      { name: PREFIX, isOptional: true, ifEmpty: "all keys" },
    ],
    effect(answer) {
      const granted = permissionOf(answer);
      const replacement = replacementText(role, granted);
      return [
        p(null, `${name} may then ${allowedText(granted)}.`),
        replacement && warning(replacement),
      ];
    },
    command: (answer) =>
      commandText("role grant", [name, answer("Access")], {
        prefix: answer(PREFIX),
        database: answer("Database"),
        replace: replaces(answer),
      }),
    async run(answer) {
      const [granted, prefix] = [permissionOf(answer), answer(PREFIX)];
      if (lacksSeparator(prefix)) {
        throw new Error(
          `End the prefix with / or :, because "${prefix}" would also allow the keys of "${prefix}-2/". For one key or a range, use dkv role grant with --key, or with --from and --to.`,
        );
      }
      const { access, database } = granted;
      const options = { database, replace: replaces(answer) };
      await withUsers((users) =>
        users.grantPermission(name, access, { prefix }, options)
      );
      const may = permissionFor(role, granted)?.access === access
        ? "could already"
        : "may now";
      const instead = options.replace
        ? ", in place of its earlier permission"
        : "";
      return new Notice(
        p(null, `${name} ${may} ${allowedText(granted)}${instead}.`),
      );
    },
  };
}

function permissionLine(role: Role, permission: Permission): VNode {
  const { access, database } = permission;
  const { text, isAll, flags } = keysOf(permission);
  const effect = revokeText(role, permission);
  const revoke = actionButton("Revoke", {
    title: `Revoke a permission from ${role.name}`,
    verb: "Revoke",
    about: effect,
    isDestructive: true,
    command: () =>
      commandText("role revoke", [role.name], { ...flags, database }),
    async run() {
      const keys = keysIn(rangeOf(permission));
      await withUsers((users) =>
        users.revokePermission(role.name, keys, { database })
      );
      return new Notice(p(null, `The permission was revoked. ${effect}`));
    },
  });
  return div(
    null,
    `${ACCESS_WORDS[access]} `,
    isAll ? text : code(null, text),
    database === "default" ? " " : ` in ${database} `,
    revoke,
  );
}

function roleTable(
  roles: readonly Role[],
  databases: readonly DatabaseInfo[],
): VNode {
  const rows = roles.map((role) => {
    const { name, permissions } = role;
    if (name === ROOT_ROLE) return [name, "everything", null];
    const lines = permissions.map((permission) =>
      permissionLine(role, permission)
    );
    const grant = actionButton("Grant", grantAction(role, databases));
    const actions = [grant, deleteButton("role", name)];
    return [name, lines.length > 0 ? lines : "nothing", actions];
  });
  return grid([nameColumn("Name"), "Allows", ACTIONS_COLUMN], rows);
}
