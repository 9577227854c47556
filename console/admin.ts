/**
 * The web console's page for databases, members, users and roles (`users.ts`), and for downloading
 * a backup. Each change is an `Action`, which the dialog of `action.ts` confirms and runs. An
 * action's `wayBack` tells the user how to take the change back, or that nothing can.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useContext } from "preact/hooks";
import { counted, formatCount } from "../base/encoding/text.ts";
import { Admin } from "../client/admin.ts";
import type { DatabaseInfo, Databases } from "../client/databases/databases.ts";
import {
  type MemberCondition,
  membersOf,
  type NodeRow,
} from "../client/admin/cluster_summary.ts";
import { replicasText } from "../client/admin/replica_advice.ts";
import { BACKUP_ROLE } from "../proto/formats/roles.ts";
import { type Action, actionButton, commandLine, Notice } from "./action.ts";
import { node } from "./api.ts";
import { commandText, quoted } from "./display.ts";
import { bytesOf, durationText, sizeText } from "./units.ts";
import { href } from "./location.ts";
import { leaderOf, nodeTable, POLL, pollMembers } from "./overview.ts";
import { mayReadAll, type Roles } from "./rights.ts";
import { UsersAndRoles } from "./users.ts";
import {
  ACTIONS_COLUMN,
  badge,
  card,
  download,
  grid,
  nameColumn,
  note,
  numberColumn,
  type PageProps,
  tags,
  useLoad,
  UserRoles,
  when,
} from "./view.ts";

const { a, p } = tags;

export function Administration(
  { databases, drainingNodes }: PageProps,
): ComponentChildren {
  const members = useLoad(pollMembers, [], POLL);
  const memberTable = (rows: readonly NodeRow[]) =>
    nodeTable(rows, (member) => memberActions(member, { rows, drainingNodes }));
  const roles = useContext(UserRoles);
  const adder = (action: Action) => actionButton(action.title, action, "");
  const about =
    "A backup is one file with all databases, users and roles. You can load it into any cluster with dkv restore.";
  return [
    card(
      "Databases",
      adder(CREATE_DATABASE),
      databaseTable(databases, roles),
      databases.flatMap(splitAdviceOf),
    ),
    card("Members", adder(ADD_MEMBER), when(members, memberTable)),
    h(UsersAndRoles, { databases }),
    card("Backup", actionButton("Download", BACKUP, ""), note(about)),
  ];
}

async function withDatabases(change: (all: Databases) => Promise<void>) {
  await change((await node.client()).databases);
}

async function clusterAdmin(): Promise<Admin> {
  return new Admin(await node.client());
}

// ------------------------------------------------------------------ databases

const CREATE_DATABASE: Action = {
  title: "New database",
  verb: "Create",
  questions: [
    { name: "Name" },
    { name: "Shards", kind: "number", isOptional: true },
    { name: "Replicas", kind: "number", isOptional: true },
  ],
  command: (answer) =>
    commandText("database create", [answer("Name")], {
      shards: answer("Shards") || false,
      replicas: answer("Replicas") || false,
    }),
  run: (answer) =>
    withDatabases((all) =>
      all.create(answer("Name"), {
        ...answer("Shards") && { shards: Number(answer("Shards")) },
        ...answer("Replicas") && { replicas: Number(answer("Replicas")) },
      })
    ),
};

const RATE = "Requests per second";

function quotaAction({ name, quota }: DatabaseInfo): Action {
  const limits = {
    Bytes: quota.bytes,
    Keys: quota.keys,
    [RATE]: quota.requestsPerSecond,
  };
  return {
    title: `Quota of ${name}`,
    verb: "Save",
    about:
      "The limits of bytes and keys apply to each shard separately, and the limit of requests to each node. Leave a field empty for no limit.",
    questions: Object.entries(limits).map(([name, limit]) => (
      {
        name,
        ...name !== "Bytes" && { kind: "number" },
        value: String(limit || ""),
        isOptional: true,
      }
    )),
    command: (answer) =>
      commandText("database quota", [name], {
        "max-bytes": answer("Bytes") || "0",
        "max-keys": answer("Keys") || "0",
        "max-requests": answer(RATE) || "0",
      }),
    run(answer) {
      const [bytes, keys] = [
        bytesOf(answer("Bytes") || "0"),
        Number(answer("Keys")),
      ];
      const quota = { bytes, keys, requestsPerSecond: Number(answer(RATE)) };
      return withDatabases((all) => all.setQuota(name, quota));
    },
  };
}

const ALL_SHARDS = "Shards in total";

/** Raises the number of shards of a database, or splits one of its shards. */
function splitAction({ name, shards }: DatabaseInfo, shard?: number): Action {
  const isOneShard = shard !== undefined;
  const value = String(2 * shards.length);
  return {
    title: isOneShard ? `Split shard ${shard} of ${name}` : `Split ${name}`,
    verb: "Split",
    about: `${name} has ${
      counted(shards.length, "shard")
    }. Programs can keep using the database during the split. You can't merge the shards again later.`,
    wayBack:
      "A split that has begun goes on, and shards can't be merged again.",
    questions: isOneShard ? [] : [{ name: ALL_SHARDS, kind: "number", value }],
    command: (answer) =>
      commandText(
        "database split",
        [name],
        isOneShard ? { shard: String(shard) } : { shards: answer(ALL_SHARDS) },
      ),
    async run(answer, { signal }) {
      const goal = isOneShard
        ? { shard }
        : { shards: Number(answer(ALL_SHARDS)) };
      const { databases } = await node.client();
      const present = (await databases.list({ signal })).databases
        .find((database) => database.name === name)?.shards.length ?? 0;
      const wanted = goal.shards ?? present + 1;
      if (wanted === present) {
        throw new Error(
          `${name} already has ${
            counted(present, "shard")
          }. To split it, enter a higher number.`,
        );
      }
      await databases.split(name, { ...goal, signal });
      return new Notice(
        p(null, `${name} now has ${counted(wanted, "shard")}.`),
      );
    },
  };
}

/** A paragraph for each shard that is too busy or too large, with a button if a split helps. */
function splitAdviceOf(database: DatabaseInfo): VNode[] {
  return database.shards.flatMap(({ splitAdvice, hotShardKey }, shard) => {
    if (splitAdvice === undefined) return [];
    return p(
      null,
      `${database.name}: shard ${shard} ${splitAdvice}`,
      hotShardKey === undefined
        ? [" ", actionButton("Split", splitAction(database, shard))]
        : `: ${hotShardKey}`,
    );
  });
}

function quotaText({ quota, isSharded }: DatabaseInfo): string {
  const each = isSharded ? " per shard" : "";
  return [
    quota.bytes && sizeText(quota.bytes) + each,
    quota.keys && counted(quota.keys, "key") + each,
    quota.requestsPerSecond &&
    `${formatCount(quota.requestsPerSecond)} requests/s per node`,
  ].filter(Boolean).join(", ") || "none";
}

function databaseTable(
  databases: readonly DatabaseInfo[],
  roles: Roles | null,
): VNode {
  const rows = databases.map((database) => {
    // Only `default` has no `shards`: every node stores it, and it can't be deleted.
    const { name, shards, history } = database;
    // A user who may not read all keys gets 0 for the counts and the size, which would mislead.
    const mayCount = roles === null || mayReadAll(roles, name);
    const size = sizeText(shards.reduce((sum, { bytes }) => sum + bytes, 0));
    const remove: Action = {
      title: `Delete the database ${name}`,
      verb: "Delete",
      about:
        `This removes all keys of ${name} (${size}) and their history. Only a backup can bring them back.`,
      isDestructive: true,
      confirmation: name,
      wayBack: "All its keys are gone, and only a backup can bring them back.",
      command: () => commandText("database del", [name], { yes: true }),
      run: () => withDatabases((all) => all.delete(name)),
    };
    return [
      a({ href: href("keys", { database: name }) }, name),
      [
        database.splittingShard !== undefined && [badge("splitting"), " "],
        Math.max(1, shards.length),
      ],
      shards.length === 0 ? "all nodes" : replicasText(database),
      mayCount ? formatCount(database.keys) : "–",
      mayCount ? formatCount(database.messages) : "–",
      mayCount && shards.length > 0 ? size : "–",
      history
        ? `${durationText(history.reachMs)}, ${sizeText(history.bytes)}`
        : "–",
      quotaText(database),
      [
        actionButton("Quota", quotaAction(database)),
        database.isSharded && actionButton("Split", splitAction(database)),
        shards.length > 0 && actionButton("Delete", remove),
      ],
    ];
  });
  const headings = [
    nameColumn("Name"),
    numberColumn("Shards"),
    numberColumn("Replicas"),
    numberColumn("Keys"),
    numberColumn("Messages"),
    numberColumn("Size"),
    numberColumn("History"),
    "Quota",
  ];
  return grid([...headings, ACTIONS_COLUMN], rows);
}

// ------------------------------------------------------------------ members

const ADD_MEMBER: Action = {
  title: "Add a node",
  verb: "Add",
  about:
    "If the cluster uses TLS, the new node also needs a certificate, which the console can't create. In that case, run the command below instead.",
  questions: [{ name: "Id" }, { name: "Host and port" }],
  command: (answer) =>
    commandText("member add", [answer("Id"), answer("Host and port")]),
  async run(answer) {
    const admin = await clusterAdmin();
    const { nodeOptions } = await admin.addMember(
      answer("Id"),
      answer("Host and port"),
    );
    return [
      p(
        null,
        "Start the new node with this command, and it will join the cluster:",
      ),
      commandLine(`dkv node --id ${quoted([answer("Id"), ...nodeOptions])}`),
    ];
  },
};

function memberActions(
  { nodeId, isRunning, isVoter }: MemberCondition,
  { rows, drainingNodes }: {
    rows: readonly NodeRow[];
    drainingNodes: readonly string[];
  },
): ComponentChildren {
  const isDraining = drainingNodes.includes(nodeId);
  const verb = isDraining ? "Undrain" : "Drain";
  const lead: Action = {
    title: `Make ${nodeId} the leader`,
    verb: "Transfer",
    about:
      "This changes the leader of the database named default. Writes to that database wait for a moment during the change.",
    command: () => commandText("transfer-leader", [nodeId]),
    async run() {
      await (await clusterAdmin()).transferLeadership(nodeId);
    },
  };
  const drain: Action = {
    title: `${verb} ${nodeId}`,
    verb,
    about: isDraining
      ? "The cluster may place copies of databases on this node again."
      : "Drain a node before you remove it. The cluster moves the node's copies of databases to other nodes, if there are enough other nodes. Only its copy of the database named default stays.",
    command: () => commandText("member drain", [nodeId], { undo: isDraining }),
    run: () => withDatabases((all) => all.drain(nodeId, !isDraining)),
  };
  const remove: Action = {
    title: `Remove ${nodeId}`,
    verb: "Remove",
    about:
      `The cluster loses ${nodeId} and its copies of the databases. If the node is still running, drain it first, or use the command below, which drains it for you. If ${nodeId} serves this console, the page stops working, and may not show whether the removal has succeeded.`,
    isDestructive: true,
    confirmation: nodeId,
    wayBack:
      "To get the node back, add it again, and start it without its data.",
    command: () => commandText("member remove", [nodeId]),
    run: async () => (await clusterAdmin()).removeMember(nodeId),
  };
  return [
    isDraining && badge("draining", "warn"),
    isRunning && isVoter && nodeId !== leaderOf(rows) &&
    actionButton("Make leader", lead),
    actionButton(verb, drain),
    membersOf(rows).length > 1 && actionButton("Remove", remove),
  ];
}

// ------------------------------------------------------------------ backup

const BACKUP: Action = {
  title: "Download a backup",
  verb: "Download",
  needs: { role: BACKUP_ROLE },
  about:
    "The backup contains all data and the hashes of all passwords, so keep it in a safe place. The browser must receive the whole backup before it saves the file. For many gigabytes, use the command below instead.",
  command: () => "dkv backup all.backup",
  async run(_, { signal, report }) {
    // Keep the chunks as blobs, which a browser can move to disk, so that a large backup needn't
    // fit in memory.
    const parts: Blob[] = [];
    let bytes = 0;
    const wayBack = () => p(null, "No file was saved.");
    report({ done: "0 B received", wayBack });
    for await (const data of (await clusterAdmin()).backup({ signal })) {
      parts.push(new Blob([data.slice()]));
      report({ done: `${sizeText(bytes += data.length)} received`, wayBack });
    }
    const name = `dkv-${new Date().toJSON().replace(/[-:]|\.\d+/g, "")}.backup`;
    download(name, parts);
    return [
      p(
        null,
        `The backup has ${
          sizeText(bytes)
        }. To check that the file is intact, run this command:`,
      ),
      commandLine(`dkv backup --verify ${name}`),
    ];
  },
};
