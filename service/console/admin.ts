/**
 * The page for databases, members, users and roles, and for downloading a backup.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { fromLatin1, prefixEnd } from "../../base/latin1.ts";
import type { ClientMethod } from "../../base/protobuf.ts";
import { counted, formatCount } from "../../base/text.ts";
import {
  type MemberCondition,
  membersOf,
} from "../../proto/formats/cluster_summary.ts";
import { folderRange } from "../../proto/formats/folder.ts";
import {
  CLUSTER_METHODS,
  type Database,
  DATABASES_METHODS,
  type ListUsersResponse,
  USERS_METHODS,
} from "../../proto/generated/console.ts";
import {
  type Action,
  actionButton,
  type Answers,
  commandLine,
} from "./action.ts";
import { call, stream } from "./api.ts";
import { bytesOf, commandText, databaseOption, lineOf } from "./display.ts";
import { sizeText } from "./units.ts";
import { href } from "./location.ts";
import { leaderOf, POLL, pollMembers, stateBadge } from "./overview.ts";
import {
  badge,
  card,
  download,
  grid,
  gridOr,
  note,
  type PageProps,
  tags,
  useLoad,
  when,
} from "./view.ts";

const { a, code, div, p } = tags;

export function Administration(
  { databases, drainingNodes }: PageProps,
): ComponentChildren {
  const users = useLoad(
    (signal) => call(USERS_METHODS.ListUsers, {}, { signal }),
    [],
  );
  return [
    databaseCard(databases),
    h(Members, { drainingNodes }),
    div(
      { class: "columns" },
      card(
        "Users",
        users.data && actionButton("New user", ADD_USER, ""),
        when(users, userTable),
      ),
      card(
        "Roles",
        users.data && actionButton("New role", ADD_ROLE, ""),
        when(users, (list) => roleTable(list, databases)),
      ),
    ),
    card(
      "Backup",
      actionButton("Download", BACKUP, ""),
      note(
        "One file with all databases, users and roles. dkv restore loads it into any cluster.",
      ),
    ),
  ];
}

/** The parts of an action that makes one call. */
function change<const Request extends object>(
  method: ClientMethod<Request, unknown>,
  describe: (
    answer: Answers,
  ) => [command: Parameters<typeof commandText>, request: NoInfer<Request>],
): Pick<Action, "command" | "run"> {
  return {
    command: (answer) => commandText(...describe(answer)[0]),
    run: async (answer) => void await call(method, describe(answer)[1]),
  };
}

function flag(name: string, value: string): string[] {
  return value === "" ? [] : [`--${name}`, value];
}

// ------------------------------------------------------------------ databases

const CHANGE_DATABASES = DATABASES_METHODS.ChangeDatabases;

const CREATE_DATABASE: Action = {
  title: "New database",
  verb: "Create",
  questions: [
    { name: "Name" },
    { name: "Shards", kind: "number", isOptional: true },
    { name: "Replicas", kind: "number", isOptional: true },
  ],
  ...change(CHANGE_DATABASES, (answer) => [
    [
      "database",
      "create",
      answer("Name") || "NAME",
      flag("shards", answer("Shards")),
      flag("replicas", answer("Replicas")),
    ],
    {
      type: "create",
      name: answer("Name"),
      shards: Number(answer("Shards")),
      replicas: Number(answer("Replicas")),
    },
  ]),
};

/** The question, the field and the option of each limit. */
const LIMITS = [
  ["Bytes", "bytes", "max-bytes"],
  ["Keys", "keys", "max-keys"],
  ["Requests per second", "requestsPerSecond", "max-requests"],
] as const;

function quotaAction({ name, quota }: Database): Action {
  return {
    title: `Quota of ${name}`,
    verb: "Save",
    about: "An empty field means no limit.",
    questions: LIMITS.map(([name, field]) => ({
      name,
      kind: "number",
      value: String(quota[field] || ""),
      isOptional: true,
    })),
    ...change(CHANGE_DATABASES, (answer) => [
      [
        "database",
        "quota",
        name,
        LIMITS.flatMap(([name, , option]) => flag(option, answer(name) || "0")),
      ],
      {
        type: "setQuota",
        name,
        quota: LIMITS.reduce(
          (all, [name, field]) => ({ ...all, [field]: Number(answer(name)) }),
          quota,
        ),
      },
    ]),
  };
}

function databaseCard(databases: readonly Database[]): VNode {
  const rows = databases.map((database) => {
    const { name, shards, quota } = database;
    const size = sizeText(shards.reduce((sum, { bytes }) => sum + bytes, 0));
    const limits = [
      quota.bytes && sizeText(quota.bytes),
      quota.keys && counted(quota.keys, "key"),
      quota.requestsPerSecond &&
      `${formatCount(quota.requestsPerSecond)} requests/s`,
    ];
    const remove: Action = {
      title: `Delete the database ${name}`,
      verb: "Delete",
      about:
        `This removes all keys of ${name} (${size}) and their history. Only a backup can bring them back.`,
      isDestructive: true,
      confirmation: name,
      ...change(
        CHANGE_DATABASES,
        () => [["database", "del", name, "--yes"], {
          type: "delete",
          value: name,
        }],
      ),
    };
    return [
      a({ href: href("keys", { database: name }) }, name),
      Math.max(1, shards.length),
      shards[0]?.replicas.length ?? "all nodes",
      shards.length > 0 ? size : "–",
      limits.filter(Boolean).join(", ") || "none",
      [
        actionButton("Quota", quotaAction(database)),
        shards.length > 0 && actionButton("Delete", remove),
      ],
    ];
  });
  return card(
    "Databases",
    actionButton("New database", CREATE_DATABASE, ""),
    grid(["Name", "#Shards", "#Replicas", "#Size", "Quota", "_Actions"], rows),
  );
}

// ------------------------------------------------------------------ members

const ADD_MEMBER: Action = {
  title: "Add a node",
  verb: "Add",
  about:
    "With TLS, the node also needs a certificate. The command creates one; the console can't.",
  questions: [{ name: "Id" }, { name: "Host and port" }],
  command: (answer) =>
    commandText(
      "member",
      "add",
      answer("Id") || "ID",
      answer("Host and port") || "HOST:PORT",
    ),
  async run(answer) {
    const request = { nodeId: answer("Id"), add: answer("Host and port") };
    const { nodeOptions } = await call(
      CLUSTER_METHODS.ChangeMembers,
      request,
    );
    return [
      p(null, "The node joins when you start it:"),
      commandLine(commandText("node", "--id", request.nodeId, nodeOptions)),
    ];
  },
};

function memberActions(
  { nodeId, isRunning }: MemberCondition,
  { isLeader, isDraining }: Record<string, boolean>,
): ComponentChildren {
  const lead: Action = {
    title: `Make ${nodeId} the leader`,
    verb: "Transfer",
    about: "Writes to the database default pause for a moment.",
    command: () => commandText("transfer-leader", nodeId),
    run: async () =>
      void await call(CLUSTER_METHODS.TransferLeadership, { nodeId }, {
        database: "default",
      }),
  };
  const drain: Action = {
    title: `${isDraining ? "Undrain" : "Drain"} ${nodeId}`,
    verb: isDraining ? "Undrain" : "Drain",
    about: isDraining
      ? "The node can get replicas again."
      : "The replicas of all databases except default move to other nodes, if there are enough of them.",
    ...change(CHANGE_DATABASES, () => [
      ["member", "drain", nodeId, !!isDraining && "--undo"],
      { type: "drain", node: nodeId, isDraining: !isDraining },
    ]),
  };
  const remove: Action = {
    title: `Remove ${nodeId}`,
    verb: "Remove",
    about:
      `${nodeId} leaves the cluster with all its replicas. Drain a running node first: the command does that by itself. Its own console stops, too, and may not report the outcome.`,
    isDestructive: true,
    confirmation: nodeId,
    ...change(
      CLUSTER_METHODS.ChangeMembers,
      () => [["member", "remove", nodeId], { nodeId, remove: true }],
    ),
  };
  return [
    isRunning && !isLeader && actionButton("Make leader", lead),
    actionButton(drain.verb, drain),
    actionButton("Remove", remove),
  ];
}

function Members({ drainingNodes }: Pick<PageProps, "drainingNodes">): VNode {
  const loaded = useLoad(pollMembers, [], POLL);
  return card(
    "Members",
    actionButton("Add a node", ADD_MEMBER, ""),
    when(loaded, (rows) => {
      const cells = membersOf(rows).map((member) => {
        const { nodeId, address } = member;
        const isLeader = nodeId === leaderOf(rows);
        const isDraining = drainingNodes.includes(nodeId);
        return [
          nodeId,
          address,
          [stateBadge(member, rows), isDraining && badge("draining", "warn")],
          memberActions(member, { isLeader, isDraining }),
        ];
      });
      return gridOr("Only users of the database default may see the nodes.", [
        "Node",
        "Address",
        "State",
        "_Actions",
      ], cells);
    }),
  );
}

// ------------------------------------------------------------------ users and roles

const CHANGE_USERS = USERS_METHODS.ChangeUsers;

const ADD_USER: Action = {
  title: "New user",
  verb: "Create",
  questions: [{ name: "Name" }, { name: "Password", kind: "password" }],
  ...change(CHANGE_USERS, (answer) => [
    ["user", "add", answer("Name") || "NAME"],
    { type: "addUser", user: answer("Name"), password: answer("Password") },
  ]),
};

const ADD_ROLE: Action = {
  title: "New role",
  verb: "Create",
  questions: [{ name: "Name" }],
  ...change(CHANGE_USERS, (answer) => [
    ["role", "add", answer("Name") || "NAME"],
    { type: "addRole", value: answer("Name") },
  ]),
};

function removal(kind: "user" | "role", name: string): Action {
  return {
    title: `Delete the ${kind} ${name}`,
    verb: "Delete",
    about: kind === "user"
      ? `Programs that sign in as ${name} stop working.`
      : `All users lose what ${name} allows.`,
    isDestructive: true,
    ...change(CHANGE_USERS, () => [
      [kind, "del", name],
      { type: kind === "user" ? "deleteUser" : "deleteRole", value: name },
    ]),
  };
}

function userTable(
  { users, roles, isAuthEnabled }: ListUsersResponse,
): ComponentChildren {
  const rows = users.map(({ name: user, roles: own, denoKvDatabase }) => {
    const others = [...new Set([...roles.map(({ name }) => name), "root"])]
      .filter((role) => !own.includes(role));
    const membership = (
      verb: "grant" | "revoke",
      choices: readonly string[],
    ): Action => ({
      title: verb === "grant"
        ? `Grant a role to ${user}`
        : `Revoke a role from ${user}`,
      verb: verb === "grant" ? "Grant" : "Revoke",
      ...verb === "revoke" && { isDestructive: true },
      questions: [{ name: "Role", kind: choices }],
      ...change(CHANGE_USERS, (answer) => [
        ["user", verb, user, answer("Role")],
        { type: `${verb}Role`, user, role: answer("Role") },
      ]),
    });
    const password: Action = {
      title: `Password of ${user}`,
      verb: "Change",
      about: `All logins of ${user} end.`,
      questions: [{ name: "New password", kind: "password" }],
      ...change(CHANGE_USERS, (answer) => [
        ["user", "password", user],
        { type: "setPassword", user, password: answer("New password") },
      ]),
    };
    const actions = denoKvDatabase ? [] : [
      others.length > 0 && actionButton("Grant", membership("grant", others)),
      own.length > 0 && actionButton("Revoke", membership("revoke", own)),
      actionButton("Password", password),
    ];
    const access = denoKvDatabase
      ? `token for ${denoKvDatabase}`
      : own.join(", ") || "none";
    return [user, access, [
      ...actions,
      actionButton("Delete", removal("user", user)),
    ]];
  });
  return [
    gridOr("There are no users.", ["Name", "Roles", "_Actions"], rows),
    !isAuthEnabled &&
    [
      note(
        "Authentication is off, so permissions have no effect. To turn it on:",
      ),
      commandLine("dkv auth enable"),
    ],
  ];
}

/** As the command line spells them. */
const ACCESS_WORDS = { read: "read", write: "write", readWrite: "read-write" };

function grantAction(role: string, databases: readonly Database[]): Action {
  return {
    title: `Grant a permission to ${role}`,
    verb: "Grant",
    questions: [
      { name: "Access", kind: Object.values(ACCESS_WORDS) },
      { name: "Database", kind: databases.map(({ name }) => name) },
      { name: "Prefix of the keys", isOptional: true },
    ],
    ...change(CHANGE_USERS, (answer) => {
      const access = answer("Access");
      const database = answer("Database");
      const prefix = answer("Prefix of the keys");
      const permission = {
        access: access === "read" || access === "write" ? access : "readWrite",
        database,
        range: folderRange(bytesOf(prefix)),
      } as const;
      return [[
        "role",
        "grant",
        role,
        access,
        `--prefix=${prefix}`,
        databaseOption(database),
      ], { type: "grantPermission", role, permission }];
    }),
  };
}

function roleTable(
  { roles }: ListUsersResponse,
  databases: readonly Database[],
): VNode {
  const rows = roles.map(({ name: role, permissions }) => {
    const lines = permissions.map((permission) => {
      const { start, end } = permission.range;
      const database = permission.database || "default";
      const [text, ...words] = end === prefixEnd(start)
        ? [`${lineOf(start)}…`, `--prefix=${lineOf(start)}`]
        : end === `${start}\0`
        ? [lineOf(start), "--key", lineOf(start)]
        : [
          `${lineOf(start)} to ${lineOf(end)}`,
          ...flag("from", lineOf(start)),
          ...flag("to", lineOf(end)),
        ];
      const revoke: Action = {
        title: `Revoke a permission from ${role}`,
        verb: "Revoke",
        about:
          `The users of ${role} lose their access to ${text} in the database ${database}.`,
        isDestructive: true,
        ...change(CHANGE_USERS, () => [
          ["role", "revoke", role, words, databaseOption(database)],
          {
            type: "revokePermission",
            role,
            permission: { ...permission, database },
          },
        ]),
      };
      return div(
        null,
        `${ACCESS_WORDS[permission.access]} `,
        code(null, text),
        database !== "default" && ` in ${database}`,
        " ",
        actionButton("Revoke", revoke),
      );
    });
    if (role === "root") return [role, "everything", null];
    return [role, lines.length > 0 ? lines : "nothing", [
      actionButton("Grant", grantAction(role, databases)),
      actionButton("Delete", removal("role", role)),
    ]];
  });
  return gridOr("There are no roles.", ["Name", "Allows", "_Actions"], rows);
}

// ------------------------------------------------------------------ backup

const BACKUP: Action = {
  title: "Download a backup",
  verb: "Download",
  about:
    "The file has all data and the hashes of all passwords. The browser saves it once it is complete, so use the command for many gigabytes.",
  command: () => "dkv backup all.backup",
  async run(_, { signal, report }) {
    // A browser can move blobs to its disk.
    const parts: Blob[] = [];
    let bytes = 0;
    for await (
      const { data } of stream(CLUSTER_METHODS.Backup, { cursors: [] }, {
        signal,
      })
    ) {
      parts.push(new Blob([fromLatin1(data)]));
      report(sizeText(bytes += data.length));
    }
    const name = `dkv-${new Date().toJSON().replace(/[-:]|\.\d+/g, "")}.backup`;
    download(name, parts);
    return [
      p(null, `The backup has ${sizeText(bytes)}. To check it:`),
      commandLine(commandText("backup", "--verify", name)),
    ];
  },
};
