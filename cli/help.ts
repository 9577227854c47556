/**
 * The table of commands, and the help texts made from it.
 *
 * @module
 */

import { bold, dim } from "@std/fmt/colors";
import { type OptionName, OPTIONS, type OptionSpec } from "./arguments.ts";

/** Describes one command. */
export interface CommandSpec {
  /** The forms in which it can be called, without its name. */
  readonly usage: readonly string[];
  /** What it does, starting with a verb. Shown in the list of commands. */
  readonly about: string;
  /** Paragraphs for its own help. One that starts with spaces keeps its line breaks. */
  readonly details?: readonly string[];
  readonly options: readonly OptionName[];
  /** The options that environment variables can replace. */
  readonly variables?: readonly OptionName[];
  /** What options do in this command, where {@linkcode OPTIONS} doesn't describe it. */
  readonly meanings?: Readonly<Partial<Record<OptionName, string>>>;
  /** Shell commands. The tests run them in this order. */
  readonly examples: readonly string[];
  /** Possible values of the first argument, for shell completion. */
  readonly actions?: readonly string[];
  /** Permissions it needs, besides reading files and using the network. */
  readonly permissions?: readonly ("run" | "write")[];
}

const CLIENT = [
  "endpoints",
  "user",
  "certs",
  "timeout",
  "json",
  "help",
] as const;
const KEYS_CLIENT = ["database", ...CLIENT] as const;
const READ = ["at", "revision", "serializable", ...KEYS_CLIENT] as const;
const KEYS = ["prefix", "from", "to"] as const;
const CLUSTER = ["config", "cluster", "nodes", "http-hosts"] as const;
const NODE = [
  "id",
  ...CLUSTER,
  "listen",
  "http",
  "listen-http",
  "zone",
  "allowed-peers",
  "settings",
  "insecure",
  "data",
  "certs",
  "tls-ca",
  "tls-cert",
  "tls-key",

  "log-level",
  "log-format",
] as const;
const REPLACED = "time until a crashed holder is replaced; default 10s";
const SINCE = "the past state as a revision, instead of --at";
const PATIENT = "time limit per request: 800ms, 5s, 2m; default 30s";

/** All commands, in the order of the general help. */
export const COMMANDS = {
  put: {
    usage: ["KEY VALUE", "KEY -", "KEY --file FILE"],
    about: "store a value",
    details: [
      "A VALUE of - is read from standard input. Write -- before a VALUE that starts with a dash.",
      "With --ttl, the key is deleted after that time, unless it is put again before. A put without --ttl removes the TTL.",
    ],
    options: ["file", "ttl", "lease", ...KEYS_CLIENT],
    examples: [
      "dkv put greeting hello",
      "dkv put code 4711 --ttl 60s",
      "date | dkv put today -",
      "dkv put logo --file README.md",
      "dkv put temperature -- -5",
    ],
  },
  get: {
    usage: ["KEY"],
    about: "print a value",
    details: [
      "If the output is a pipe or a file, it contains exactly the value's bytes, without a newline. In a terminal, control characters are escaped.",
    ],
    options: READ,
    examples: [
      "dkv get greeting",
      "dkv get greeting --json",
    ],
  },
  ttl: {
    usage: ["KEY"],
    about: "print the time until a key expires",
    details: [
      "A key expires if it was put with --ttl or attached to a lease.",
    ],
    options: KEYS_CLIENT,
    examples: ["dkv ttl code", "dkv ttl greeting"],
  },
  expire: {
    usage: ["KEY TIME", "KEY never"],
    about: "set or remove the TTL of a key",
    details: [
      "The key is deleted TIME from now, instead of its previous TTL or lease. The value stays as it is.",
    ],
    options: KEYS_CLIENT,
    examples: ["dkv expire code 10m", "dkv expire greeting never"],
  },
  list: {
    usage: ["[PREFIX]", "--from KEY --to KEY"],
    about: "print keys and values, sorted by key",
    details: [
      "A terminal shows the beginning of each value. If the output is a pipe or a file, it contains the whole values.",
    ],
    options: [...KEYS, "limit", "reverse", "keys-only", ...READ],
    examples: [
      "dkv list --keys-only",
      "dkv list gre --limit 10",
      "dkv list --from a --to h --reverse",
    ],
  },
  browse: {
    usage: ["[PREFIX]"],
    about: "print the keys and folders directly below a prefix",
    details: [
      "A folder is a prefix that ends in /. Each line has the number of keys and the size of their values; ~ marks an estimate. This is fast with any number of keys.",
    ],
    options: ["search", "serializable", ...KEYS_CLIENT],
    examples: ["dkv browse", "dkv browse --search eet"],
  },
  history: {
    usage: ["KEY"],
    about: "print the earlier values of a key",
    details: [
      "Prints each put and delete with its revision and time, the newest first. By default, the cluster keeps them for an hour.",
    ],
    options: ["limit", ...KEYS_CLIENT],
    examples: ["dkv history greeting"],
  },
  diff: {
    usage: [
      "KEY --at TIME",
      "--prefix P --at TIME [--until TIME]",
      "--prefix P --last",
    ],
    about: "print what has changed since a moment",
    details: [
      "Prints each key that was created, changed or deleted, with the beginning of its old and new value. --json prints the whole values. The exit code is 1 if nothing has changed.",
    ],
    options: [...KEYS, "at", "revision", "last", "until", ...KEYS_CLIENT],
    meanings: { revision: SINCE },
    examples: ["dkv diff --prefix gre --revision 1"],
  },
  revert: {
    usage: [
      "KEY --at TIME",
      "--prefix P --at TIME [--until TIME]",
      "--prefix P --last",
    ],
    about: "undo the changes since a moment",
    details: [
      "Undoes what dkv diff prints for the same arguments, with new writes, so a revert can be reverted. Up to 100 keys change in one transaction. If the command is interrupted, repeat it with the same time or revision.",
      "It leaves keys alone that have changed after --until, or while it runs; the exit code is then 1. It also leaves alone keys with a lease, and old values whose TTL has ended.",
    ],
    options: [...KEYS, "at", "revision", "last", "until", ...KEYS_CLIENT],
    meanings: { revision: SINCE },
    examples: ["dkv put draft oops", "dkv revert draft --last"],
  },
  watch: {
    usage: ["[KEY]", "--prefix P", "--from KEY --to KEY"],
    about: "print changes as they happen",
    details: [
      "Without KEY, dkv prints the changes of all keys. It runs until Ctrl-C. Every change is printed exactly once and in order, even if nodes fail.",
    ],
    options: [...KEYS, "revision", "limit", ...KEYS_CLIENT],
    meanings: { revision: "start at revision N, which may be in the past" },
    examples: [
      "dkv watch --prefix gre --revision 1 --limit 1",
    ],
  },
  incr: {
    usage: ["KEY [NUMBER]"],
    about: "add to a number and print the result",
    details: [
      "NUMBER is 1 by default; write -- before a negative one. A missing key counts as 0. The result is stored as decimal text.",
      "With --ttl, the key is deleted that long after the first incr: a key that has a TTL keeps it.",
    ],
    options: ["ttl", ...KEYS_CLIENT],
    examples: [
      "dkv incr visits",
      "dkv incr visits -- -1",
      "dkv incr requests/ann --ttl 1m",
    ],
  },
  txn: {
    usage: [
      "[--if CONDITION]… [--then OPERATION]… [--else OPERATION]…",
      "- | --file FILE",
    ],
    about: "run a transaction",
    details: [
      "Runs the --then operations if all conditions hold, otherwise the --else operations. Either all of them take effect or none. The exit code is 1 if a condition did not hold.",
      `  CONDITION:  exists(KEY)
              missing(KEY)
              version(KEY) = NUMBER
              createRevision(KEY) = NUMBER
              modRevision(KEY) = NUMBER
              value(KEY) = TEXT
              lease(KEY) = ID
              = can also be !=, < or >`,
      `  OPERATION:  put KEY VALUE [--ttl TIME] [--lease ID]
              get KEY
              del KEY
              del --prefix P
              list PREFIX [--limit N] [--keys-only]
              add KEY NUMBER
              min KEY NUMBER
              max KEY NUMBER
              append KEY TEXT`,
      'Quote a word with spaces like a JSON string: "two words".',
      "With - or --file, the transaction is read from lines that start with if, then or else. Lines that start with # are comments.",
    ],
    options: ["if", "then", "else", "file", ...KEYS_CLIENT],
    examples: [
      "dkv txn --if 'missing(seat/12A)' --then 'put seat/12A ann' --else 'get seat/12A'",
      `printf 'if value(seat/12A) = ann\\nthen del seat/12A\\n' | dkv txn -`,
    ],
  },
  del: {
    usage: ["KEY", "--prefix P", "--from KEY --to KEY"],
    about: "delete a key or a range of keys",
    options: [...KEYS, ...KEYS_CLIENT],
    examples: ["dkv del greeting", "dkv del --prefix to"],
  },
  lease: {
    usage: ["grant TIME", "revoke ID", "keep-alive ID", "ttl ID"],
    about: "manage leases: keys that expire unless kept alive",
    details: [
      "grant creates a lease and prints its id; put --lease ID attaches a key to it. When the lease expires or is revoked, its keys are deleted. keep-alive renews it until Ctrl-C. ttl prints the time left.",
    ],
    actions: ["grant", "revoke", "keep-alive", "ttl"],
    options: ["once", "keys", "prefix", ...KEYS_CLIENT],
    meanings: {
      prefix: "in a sharded database: for the keys that start with P",
    },
    examples: [
      "id=$(dkv lease grant 60s)",
      "dkv put workers/7 busy --lease $id",
      "dkv lease keep-alive $id --once",
      "dkv lease ttl $id --keys",
      "dkv lease revoke $id",
    ],
  },
  lock: {
    usage: ["NAME -- COMMAND [ARGUMENT]…", "NAME"],
    about: "run a command while holding a lock",
    details: [
      "Exits with the exit code of COMMAND. Without COMMAND, dkv holds the lock until Ctrl-C.",
      "COMMAND gets the lock's key in $DKV_LOCK_KEY and a fencing token in $DKV_LOCK_TOKEN. The token is greater than those of all earlier holders.",
      "If the lock is lost, dkv stops COMMAND with SIGTERM, or with SIGKILL after 5 s, and exits with code 4.",
    ],
    options: ["ttl", "wait", ...KEYS_CLIENT],
    meanings: { ttl: REPLACED },
    permissions: ["run"],
    examples: [
      `dkv lock jobs/nightly --wait 5s -- sh -c 'echo "token $DKV_LOCK_TOKEN"'`,
    ],
  },
  elect: {
    usage: ["NAME VALUE", "NAME --leader", "NAME --observe"],
    about: "take part in a leader election",
    details: [
      "Waits until it is elected, then leads until Ctrl-C. VALUE is what --leader and --observe print for this leader.",
    ],
    options: ["ttl", "leader", "observe", ...KEYS_CLIENT],
    meanings: { ttl: REPLACED },
    examples: [
      "dkv elect team/lead worker-7",
      "dkv elect team/lead --leader",
    ],
  },
  locks: {
    usage: ["[PREFIX]"],
    about: "print the holders and waiters of locks",
    details: [
      "Also prints the leaders and candidates of elections, and the locks of etcd's clients. To end a lock, revoke its lease. The exit code is 1 if no lock is held.",
    ],
    options: KEYS_CLIENT,
    examples: [
      "dkv lock jobs/nightly -- sleep 3 & until dkv locks jobs/; do sleep 0.1; done",
    ],
  },
  queue: {
    usage: ["list [NAME]", "retry NAME ID | --all", "drop NAME ID | --all"],
    about: "show queues; retry or drop dead letters",
    details: [
      "list prints how many messages each queue has, and how long the oldest one has waited. With NAME, it prints the dead letters of that queue: the messages that have failed too often, each with its id and its last error.",
      "retry makes dead letters ready again, and drop deletes them. The queue of Deno KV is called denokv. The exit code is 1 if there is nothing to show or change.",
    ],
    actions: ["list", "retry", "drop"],
    options: ["all", "prefix", ...KEYS_CLIENT],
    meanings: { prefix: "the queues of a client for the prefix P" },
    examples: [
      "dkv put queue:mail/dead/1 hello",
      "dkv queue list mail",
      "dkv queue retry mail --all",
      "dkv queue list",
    ],
  },
  status: {
    usage: [""],
    about: "print the state of every node",
    details: [
      "The first line says how many nodes the cluster can lose. If it doesn't accept writes, the exit code is 5.",
      "LAG is the number of log entries that a node is behind. --json prints more, such as a hash of each node's data.",
      "A second table shows the databases, if there are others than default.",
    ],
    options: ["watch", "interval", "wait", ...CLIENT],
    meanings: {
      wait:
        "return when another node may be stopped; exit code 5 after TIME, which is optional",
      timeout:
        "time limit for each node; at most 2s, the default. Also limits --wait",
    },
    examples: ["dkv status", "dkv status --json"],
  },
  events: {
    usage: [""],
    about: "print the recent log lines of all nodes",
    details: [
      "Each running node remembers its last 200 lines, such as elections, moves, and slow or full disks. Only for the role root.",
    ],
    options: CLIENT,
    examples: ["dkv events"],
  },
  compact: {
    usage: [""],
    about: "delete old versions of keys",
    details: [
      "The cluster does this itself after an hour. When a disk is full, delete keys first, and then their old versions, which frees the space. Watches and reads of earlier revisions fail afterwards.",
    ],
    options: KEYS_CLIENT,
    examples: ["dkv compact"],
  },
  "transfer-leader": {
    usage: ["[NODE]"],
    about: "make another node the leader",
    details: ["Without NODE, the leader picks the most up-to-date node."],
    options: CLIENT,
    examples: ["dkv transfer-leader", "dkv transfer-leader node1"],
  },
  restore: {
    usage: [
      "FILE",
      "FILE --database NAME --as NAME",
      "DIR --at TIME",
      "--cancel",
    ],
    about: "load a backup, etcd's snapshot or a Deno KV file",
    details: [
      "dkv checks the whole file first, and never overwrites data. Clients see the databases only when all are complete. If the command is interrupted, repeat it. - is standard input.",
      "Keys keep their revisions, versions, leases and expiry times. New revisions continue far above the old ones. With --database, users and roles are not restored.",
      "A file of Deno KV goes into default, or into a new database with --as, together with its pending messages. Stop its program first. dkv doesn't change the file, and names the entries that it leaves out.",
    ],
    options: ["database", "as", "at", "at-revision", "cancel", ...CLIENT],
    meanings: { database: "restore only this database" },
    permissions: ["write"],
    examples: [
      "dkv backup - | dkv restore - --database default --as copy",
      "dkv restore --cancel",
    ],
  },
  upgrade: {
    usage: ["[status]", "finalize"],
    about: "show or finish an upgrade of the nodes",
    details: [
      "Restart the nodes with the new release, one at a time. They keep the formats of the old release, so you can go back.",
      "finalize turns on the new formats and features. It needs all members running the new release, and cannot be undone.",
    ],
    actions: ["status", "finalize"],
    options: CLIENT,
    examples: ["dkv upgrade", "dkv upgrade finalize"],
  },
  backup: {
    usage: ["FILE", "-", "--verify FILE", "FILE --data DIR…", "DIR --follow"],
    about: "save all databases, users and roles",
    details: [
      "A backup has every write that was acknowledged before it began. Each database or shard is consistent by itself, but they are saved one after the other. FILE appears only when it is complete, and - is standard output.",
      "With --data, dkv reads the directories of stopped nodes, and doesn't change them. With --follow, it keeps a base and every later change in DIR, so that dkv restore can go back to any moment.",
    ],
    options: ["verify", "data", "follow", "retain", ...CLIENT],
    meanings: { data: "data directories of stopped nodes" },
    permissions: ["write"],
    examples: [
      "dkv backup all.backup",
      "dkv backup --verify all.backup",
      "dkv backup - | gzip > all.backup.gz",
    ],
  },
  export: {
    usage: ["[PREFIX]", "--from KEY --to KEY"],
    about: "write keys and values as JSON lines",
    details: [
      "All keys are read at the same revision. Binary keys and values are base64 in keyBase64 and valueBase64. Keys with a TTL or a lease get expiresAt. Other databases, locks, elections, users and roles are not exported: see dkv backup. The first line is the revision of the cluster. With --file, the file appears only when the export is complete.",
    ],
    options: [
      "file",
      ...KEYS,
      "revision",
      "serializable",
      "database",
      "endpoints",
      "user",
      "certs",
      "timeout",
      "help",
    ],
    meanings: {
      file: "file to write; - is standard output",
      timeout: PATIENT,
    },
    permissions: ["write"],
    examples: [
      "dkv export > all.jsonl",
      "dkv export gre --file greetings.jsonl",
    ],
  },
  import: {
    usage: ["FILE", "-"],
    about: "store keys and values from JSON lines",
    details: [
      "Import into a new cluster before anything else uses it: an empty cluster continues after the revisions of the exported one, so that fencing tokens of its locks don't recur.",
      "The whole file is checked first: if a line is invalid, nothing is imported. --resume continues an interrupted import; its progress is in FILE.progress. Standard input, -, is imported as it arrives.",
    ],
    options: ["resume", "skip-lines", ...KEYS_CLIENT],
    meanings: { timeout: PATIENT },
    permissions: ["write"],
    examples: [
      "dkv import all.jsonl",
      "dkv export | dkv import -",
    ],
  },
  database: {
    usage: [
      "[list [NAME]]",
      "create NAME [--shards N] [--replicas N] [--max-bytes N] …",
      "quota NAME [--max-bytes N] …",
      "del NAME --yes",
    ],
    about: "list and change databases, which have keys of their own",
    details: [
      "Other commands use a database with --database or $DKV_DATABASE. The database default always exists.",
    ],
    actions: ["list", "create", "quota", "del"],
    options: [
      "shards",
      "replicas",
      "max-bytes",
      "max-keys",
      "max-requests",
      "yes",
      ...CLIENT,
    ],
    meanings: { timeout: PATIENT },
    examples: [
      "dkv database create orders --max-keys 1000000",
      "dkv put 17 '1 pear' --database orders",
      "dkv database",
      "dkv database del orders --yes",
    ],
  },
  member: {
    usage: [
      "[list]",
      "add ID HOST:PORT",
      "drain ID [--undo]",
      "remove ID",
      "replace ID [HOST:PORT]",
      "replace ID NEW_ID HOST:PORT",
    ],
    about: "list, add, remove and replace nodes",
    details: [
      "add prints the command that starts the new node, and creates its certificate if the key of the CA is here. The other nodes need no change and no restart.",
      "drain moves the replicas of all databases except default to other nodes, and waits for that. remove drains a running node first.",
      "replace gives the id of a stopped node to a new disk or machine. With NEW_ID, it adds that node, waits until it is ready, and removes the old one, which may be running.",
    ],
    actions: ["list", "add", "drain", "remove", "replace"],
    options: ["undo", "wait", ...CLIENT],
    meanings: {
      wait: "how long to wait for nodes and data; default: forever",
      timeout: "time limit per request: 800ms, 5s, 2m; default 15s",
    },
    permissions: ["write"],
    examples: ["dkv member list"],
  },
  certs: {
    usage: [
      "init [--kubeadm DIR]",
      "node ID --hosts HOST,…",
      "client NAME",
      "renew [--ca]",
      "drop-old-ca",
      "show",
    ],
    about: "create certificates for encrypted connections",
    details: [
      "init creates a certificate authority (CA), a certificate for each node in the configuration file, and one for the administrator root. A node uses its certificate if it finds certs/ID beside its data directory. Keep the folder ca, whose key can sign new certificates, in a safe place.",
      "renew replaces the certificates, which are valid for a year. With --ca, it creates a new CA first; the old one stays valid until drop-old-ca.",
    ],
    actions: ["init", "node", "client", "renew", "drop-old-ca", "show"],
    options: [...CLUSTER, "certs", "kubeadm", "hosts", "ca", "json", "help"],
    variables: CLUSTER,
    meanings: { certs: "folder with all certificates; default data/certs" },
    permissions: ["write"],
    examples: [
      "dkv certs init --certs .tmp/certs",
      "dkv certs client ann --certs .tmp/certs",
      "dkv certs show --certs .tmp/certs",
    ],
  },
  role: {
    usage: [
      "",
      "add | del NAME",
      "grant NAME read | write | read-write KEYS [--database DATABASE]",
      "revoke NAME KEYS [--database DATABASE]",
    ],
    about: "list and change roles, which allow access to keys",
    details: [
      "KEYS is one of --key, --prefix, and --from with --to. --prefix '' allows all keys of the database.",
    ],
    actions: ["add", "del", "grant", "revoke"],
    options: ["key", ...KEYS, "database", ...CLIENT],
    meanings: { database: "the database with the keys; default: default" },
    examples: [
      "dkv role add orders",
      "dkv role grant orders read-write --prefix orders/",
      "dkv role",
    ],
  },
  user: {
    usage: [
      "",
      "add NAME [--role ROLE] [--no-password] [--database DATABASE]",
      "add NAME --deno-kv DATABASE [--read-only]",
      "password | del NAME",
      "grant | revoke NAME ROLE",
    ],
    about: "list and change users",
    details: [
      "Passwords are read from the terminal, or from standard input. With --deno-kv, the user gets an access token instead, for DENO_KV_ACCESS_TOKEN. It is printed only once.",
    ],
    actions: ["add", "password", "del", "grant", "revoke"],
    options: [
      "role",
      "no-password",
      "database",
      "deno-kv",
      "read-only",
      ...CLIENT,
    ],
    meanings: {
      database: "for programs that don't choose one, such as those for etcd",
    },
    examples: [
      "echo secret | dkv user add ann --role orders",
      "dkv user add web --deno-kv default",
      "dkv user add monitor --no-password",
      "dkv user",
    ],
  },
  auth: {
    usage: ["", "enable | disable"],
    about: "turn authentication on or off",
    details: [
      "With authentication, users may only do what their roles allow. Without it, everyone may do everything.",
      "In a new cluster with certificates, authentication is enabled from the start. enable also adds the user root with all permissions.",
    ],
    actions: ["enable", "disable"],
    options: CLIENT,
    examples: ["dkv auth"],
  },
  bench: {
    usage: [""],
    about: "measure puts and gets",
    details: [
      "Writes keys under bench/ and deletes them at the end. All requests come from one process, so the result shows what a single program can expect, not the maximum throughput of the cluster.",
    ],
    options: ["clients", "seconds", "value-bytes", ...KEYS_CLIENT],
    examples: ["dkv bench --clients 8 --seconds 0.5"],
  },
  node: {
    usage: [
      "--id ID [--config FILE] [--data DIR]",
      "--id ID --nodes ID=HOST:PORT,… [--listen HOST:PORT] [--data DIR]",
    ],
    about: "run a node",
    details: [
      "Runs until Ctrl-C or SIGTERM. The exit code is 1 if the node failed.",
      "The same command is right for a new node, a restart, and a node that has lost its data: it copies the data from the other nodes. A new cluster starts when all of its nodes are running.",
      "Environment variables can replace all options except --without: DKV_ID, DKV_NODES, DKV_LISTEN_HTTP and so on. An option takes precedence over its variable, and both over the file. With --nodes, a file is read only if --config names one.",
    ],
    options: [...NODE, "without", "help"],
    variables: NODE,
    meanings: {
      certs:
        "folder with the node's certificate; default certs/ID beside the data",
    },
    permissions: ["run", "write"],
    examples: [],
  },
  cluster: {
    usage: ["[--nodes N] [--config FILE] [--data DIR]"],
    about: "run three nodes on this machine",
    details: [
      "Runs the nodes of the configuration file until Ctrl-C, each as a process. With --nodes, new nodes join on free ports.",
    ],
    options: ["nodes", "config", "data", "help"],
    meanings: {
      nodes: "number of nodes; default: as many as last time",
      data: "directory for the data of all nodes; default data",
    },
    permissions: ["run", "write"],
    examples: [],
  },
  demo: {
    usage: ["[--private]", "--endpoints HOST:PORT,…"],
    about: "show what dkv does, on three nodes of its own",
    details: [
      "Uses the cluster of config/nodes.json if it is running, and otherwise starts a private one with three nodes and deletes it at the end. Only in a private cluster does it kill a node.",
    ],
    options: ["endpoints", "private", "help"],
    meanings: { endpoints: "use the cluster with these nodes" },
    permissions: ["run", "write"],
    examples: [],
  },
  completions: {
    usage: ["bash | zsh | fish"],
    about: "print a shell completion script",
    actions: ["bash", "zsh", "fish"],
    options: ["help"],
    examples: ['eval "$(dkv completions bash)"'],
  },
  version: {
    usage: [""],
    about: "print the version",
    options: ["json", "help"],
    examples: ["dkv version"],
  },
  help: {
    usage: ["[COMMAND]"],
    about: "print help",
    options: ["help"],
    examples: ["dkv help put"],
  },
} as const satisfies Readonly<Record<string, CommandSpec>>;

/** The name of a command. */
export type CommandName = keyof typeof COMMANDS;

/** Names that other tools use for the same commands, for suggestions. */
export const SYNONYMS: Readonly<Record<string, CommandName>> = {
  set: "put",
  read: "get",
  increment: "incr",
  add: "incr",
  delete: "del",
  remove: "del",
  rm: "del",
  ls: "list",
  scan: "list",
  keys: "list",
  subscribe: "watch",
  transaction: "txn",
  transact: "txn",
  election: "elect",
  "endpoint-status": "status",
  "move-leader": "transfer-leader",
  dump: "export",
  benchmark: "bench",
  completion: "completions",
  databases: "database",
  members: "member",
  drain: "member",
};

/** True if the command exists. */
export function isCommand(name: string): name is CommandName {
  return Object.hasOwn(COMMANDS, name);
}

/** The description of a command, typed so that optional fields can be read. */
export function specOf(name: CommandName): CommandSpec {
  return COMMANDS[name];
}

/** Describes what an option does in a command. */
export function meaningOf(name: CommandName, option: OptionName): string {
  return specOf(name).meanings?.[option] ?? OPTIONS[option].about;
}

/** The text of `dkv help`. */
export function generalHelp(): string {
  const commands = Object.entries(COMMANDS).map(([name, { about }]) =>
    `  ${name.padEnd(16)} ${about}`
  );
  return `${bold("dkv")}: a distributed key-value store

Usage: dkv COMMAND [OPTIONS]

Commands:
${commands.join("\n")}

Options of all commands that connect to a cluster:
${optionRows([...CLIENT]).join("\n")}

Environment variables:
  DKV_ENDPOINTS  nodes to connect to; default: 127.0.0.1, ports 50051 to 50053
  DKV_DATABASE   database to use; default: default
  DKV_USER, DKV_PASSWORD      user to log in as
  DKV_CA, DKV_CERT, DKV_KEY   files for encrypted connections
  NO_COLOR       turns colors off

Exit codes:
  0    success
  1    not found, or a condition did not hold; dkv node: the node failed
  2    wrong usage
  3    no node could be reached
  4    another error
  5    dkv status: the cluster doesn't accept writes
  130  stopped by Ctrl-C before it finished
  143  stopped by SIGTERM before it finished
  lock exits with the exit code of the command that it runs.

${bold("dkv COMMAND --help")} shows details and examples.`;
}

/** The text of `dkv COMMAND --help`. */
export function commandHelp(name: CommandName): string {
  const { usage, about, details = [], options, examples } = specOf(name);
  const rows = optionRows(options, (option) => meaningOf(name, option));
  const forms = usage.map((form) => `${bold(`dkv ${name}`)} ${form}`.trimEnd());
  const parts = [
    `${about[0]?.toUpperCase()}${about.slice(1)}.`,
    `Usage: ${forms.join("\n       ")}`,
    ...details.map(wrapped),
    `Options:\n${rows.join("\n")}`,
  ];
  if (examples.length > 0) {
    parts.push(
      `Examples:\n${examples.map((line) => `  ${dim(line)}`).join("\n")}`,
    );
  }
  return parts.join("\n\n");
}

function optionRows(
  names: readonly OptionName[],
  describe = (name: OptionName): string => OPTIONS[name].about,
): string[] {
  return names.map((name) => {
    const { value }: OptionSpec = OPTIONS[name];
    const shown = value === undefined ? `--${name}` : `--${name} ${value}`;
    return `  ${shown.padEnd(24)} ${describe(name)}`;
  });
}

const WIDTH = 80;

function wrapped(text: string): string {
  if (text.startsWith(" ")) return text;
  const lines = [""];
  for (const word of text.split(" ")) {
    const line = lines.at(-1) ?? "";
    if (line !== "" && line.length + 1 + word.length > WIDTH) lines.push(word);
    else lines[lines.length - 1] = line === "" ? word : `${line} ${word}`;
  }
  return lines.join("\n");
}
