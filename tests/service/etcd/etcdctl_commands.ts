/**
 * The etcdctl commands that are compared on dkv and on etcd: all subcommands of etcdctl 3.5 that
 * connect to a server, with few exceptions.
 *
 * @module
 */

import type { CommandLike, Group } from "./etcdctl.ts";

/** Subcommands that are not compared, with the reason. */
export const LEFT_OUT: Readonly<Record<string, string>> = {
  "check datascale": "a load test that takes minutes",
  "check perf": "a load test that takes minutes",
  "completion bash": "does not connect to a server",
  "completion fish": "does not connect to a server",
  "completion powershell": "does not connect to a server",
  "completion zsh": "does not connect to a server",
  "help": "does not connect to a server",
  "migrate": "reads the data directory of etcd 2",
  "snapshot restore": "only converts files",
  "snapshot status": "only reads a file in etcd's format",
  "make-mirror": "has a test of its own",
  "version": "does not connect to a server",
};

/** Runs commands one after the other, because their output depends on the order. */
function inOrder(...commands: CommandLike[]): Group[] {
  return commands.map((command) => [command]);
}

/** Versions, sizes and Raft indexes, which differ between servers. */
const SIZES: readonly (readonly [RegExp, string])[] = [
  [/\b\d+\.\d+\.\d+\b/g, "VERSION"],
  [/\b\d+(\.\d+)? [kMG]?B\b/g, "SIZE"],
  [
    /"(dbSize|dbSizeInUse|raftTerm|raftIndex|raftAppliedIndex|hash)":\d+/g,
    '"$1":0',
  ],
  [
    /"(RaftTerm|RaftIndex|RaftAppliedIndex|DBSize|DBSizeInUse|Hash)" : \d+/g,
    '"$1" : 0',
  ],
];

function sizeless(text: string): string {
  return SIZES.reduce(
    (rest, [regexp, otherwise]) => rest.replace(regexp, otherwise),
    text,
  );
}

/** For lines such as `ADDRESS, ID, VERSION, SIZE, true, false, 2, 4, 4, `, and for tables. */
function statusless(text: string): string {
  return tableless(sizeless(text))
    .replace(/(true|false), (true|false), \d+, \d+, \d+,/g, "$1, $2, N, N, N,")
    .replace(/\| +(true|false) \|(.*)$/gm, "| $1 | …");
}

function tableless(text: string): string {
  return text.replace(/[-+]{8,}/g, "---").replace(/ +/g, " ");
}

function hashless(text: string): string {
  return tableless(sizeless(text)).replace(/ADDRESS, \d+/g, "ADDRESS, HASH")
    .replace(/\| +\d+ \|/g, "| HASH |");
}

const KEYS: readonly Group[] = [
  ...inOrder("put a 1", "put b 2", "put c 3", "put dir/x x", "put dir/y y"),
  ...inOrder(
    "put a 10 --prev-kv",
    { args: "put stdin", input: "from stdin" },
    "put a --ignore-lease 11",
    "put b --ignore-value",
    "put a 12 -w json",
    "put b 20 --prev-kv -w fields",
  ),
  [
    "put missing --ignore-value",
    "put a --ignore-value 3",
    { args: ["put", "", "x"] },
  ],
  ["put c 30 --lease=123", "put c 30 --lease=zz", "put", "get"],
  [{ args: ["put", "--", "-dash", "-value"] }],
  [
    "get a",
    "get missing",
    "get a c",
    "get a --print-value-only",
    "get dir/ --prefix",
    "get --prefix dir/ --keys-only",
    "get b --from-key",
    "get b --from-key --limit=2",
    { args: ["get", "", "--prefix"] },
    { args: ["get", "", "--from-key"] },
    { args: ["get", "", "--prefix", "--limit=1", "-w", "json"] },
    "get a --hex",
    "get a --hex --print-value-only",
    "get dir/ --prefix -w json",
    "get dir/ --prefix -w fields",
    "get dir/ --prefix -w simple",
    "get dir/ --prefix -w table",
    "get a --consistency=s",
    "get a --consistency=l",
    "get a --consistency=x",
    "get a --rev=1000000",
    "get a --prefix --from-key",
    "get a z --prefix",
    "get z a",
  ],
  [
    ...["ASCEND", "DESCEND"].flatMap((order) =>
      ["CREATE", "KEY", "MODIFY", "VALUE", "VERSION"].map((target) => ({
        args: ["get", "", "--prefix", `--order=${order}`, `--sort-by=${target}`]
          .concat("-w", "json"),
      }))
    ),
    "get a --order=X",
    "get a --sort-by=X",
  ],
];

const DELETES: readonly Group[] = [
  ...inOrder("put d1 1", "put d2 2", "put d3 3", "put e1 1", "put z1 1"),
  ...inOrder("put z2 2", "del d1", "del missing"),
  ["del --prefix d --prev-kv"],
  ["del e1 e2 -w json"],
  ["del z --from-key --prev-kv -w fields"],
  ["del z a", "del", "del a b --prefix"],
];

function txn(input: string, ...args: string[]): Group {
  return [{ args: ["txn", ...args], input }];
}

const TRANSACTIONS: readonly Group[] = [
  txn('mod("a") > "0"\n\nput a txn\nget a\n\nput b never\n\n'),
  txn('val("a") = "txn"\nver("a") > "0"\n\nget a\ndel b\n\n\n', "-w", "json"),
  txn('create("a") = "0"\n\nput a 0\n\nget a\nput b again\n\n', "-w", "fields"),
  txn('val("a") < "x"\n\nput q 1\n\n\n', "-i"),
  txn("\nput a 1\nput a 2\n\n\n"),
  txn("nonsense\n\n\n\n"),
  txn("\nnonsense\n\n\n"),
];

/** `$rev` is the revision before the changes that are watched. */
const WATCHES: readonly Group[] = [
  [{ args: "get w -w json", capture: ["rev", /"revision":(\d+)/] }],
  ["put w/1 one"],
  ["put w/1 two"],
  ["put w/2 three"],
  ["del w/1"],
  [
    { args: "watch w/ --prefix --rev=$rev", untilLines: 12 },
    { args: "watch w/1 --rev=$rev", untilLines: 9 },
    { args: "watch w/1 w/3 --rev=$rev --prev-kv", untilLines: 16 },
    { args: "watch w/ --prefix --rev=$rev -w json", untilLines: 1 },
    { args: "watch w/ --prefix --rev=$rev -w fields", untilLines: 32 },
    {
      args: "watch -i",
      input: "watch w/ --prefix --rev=$rev\n",
      untilLines: 12,
    },
    {
      args: ["watch", "w/2", "--rev=$rev", "--", "sh", "-c"].concat(
        "echo $ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY $ETCD_WATCH_VALUE",
      ),
      untilLines: 4,
    },
    { args: "watch" },
  ],
];

const LEASES: readonly Group[] = [
  [{ args: "lease grant 300", capture: ["lease", /lease (\w+) granted/] }],
  ...inOrder("put l1 1 --lease=$lease", "put l2 2 --lease=$lease"),
  [
    "lease timetolive $lease",
    "lease timetolive $lease --keys",
    {
      args: "lease timetolive $lease --keys -w json",
      // Their order varies.
      strip: (text) => text.replace(/"bD[EI]="/g, '"KEY"'),
    },
    "lease timetolive 123abc",
    "lease keep-alive --once $lease",
    "lease keep-alive --once $lease -w json",
    "lease keep-alive --once 123abc",
    { args: "lease keep-alive $lease", untilLines: 1 },
    "lease list",
    "lease list -w json",
    "get l --prefix",
    { args: "get l1 -w json" },
    { args: "get l1 -w fields" },
  ],
  ["lease revoke $lease", "lease revoke 123abc", "lease revoke zz"],
  ["get l --prefix", "lease list", "lease grant", "lease grant x"],
  ["lease grant 9999999999"],
  [{ args: "lease grant 5 -w json", capture: ["lease", /"id":(\d+)/] }],
];

const COORDINATION: readonly Group[] = [
  [{ args: "lock m echo held" }],
  [{ args: "lock m --ttl=20 echo again" }],
  [{ args: "lock m", untilLines: 1 }],
  [{ args: "elect e me", untilLines: 2 }],
  ["get m --prefix --keys-only", "get e --prefix --keys-only"],
];

const MAINTENANCE: readonly Group[] = [
  [
    "alarm list",
    "alarm disarm",
    "defrag",
    "endpoint health",
    {
      args: "endpoint health -w json",
      strip: (text) => text.replace(/"took":"[^"]*"/, "took"),
    },
    { args: "endpoint status", strip: statusless },
    { args: "endpoint status -w json", strip: sizeless },
    { args: "endpoint status -w table", strip: statusless },
    { args: "endpoint status -w fields", strip: sizeless },
    { args: "endpoint status --cluster", strip: statusless },
    { args: "endpoint hashkv --cluster", strip: hashless },
    { args: "endpoint hashkv", strip: hashless },
    { args: "endpoint hashkv -w json", strip: hashless },
    { args: "endpoint hashkv -w table", strip: hashless },
    { args: "endpoint hashkv --rev=1000000" },
  ],
  ["snapshot save $dir/snapshot.db", "snapshot save"],
  [{ args: "get a -w json", capture: ["rev", /"revision":(\d+)/] }],
  ["compaction $rev"],
  ["compaction $rev", "compaction 1000000", "compaction 1", "compaction"],
  ["get a --rev=1", { args: "watch a --rev=1", untilLines: 1 }],
  ["put a compacted"],
  [{ args: "get a -w json", capture: ["rev", /"revision":(\d+)/] }],
  ["compaction $rev --physical"],
  ["get a --rev=$rev", "get a -w json"],
];

/**
 * Lists of members, errors, and a learner that is added, updated and removed but never started.
 * Nodes that do join are tested in `cluster_integration_test.ts`.
 */
const MEMBERS: readonly Group[] = [
  [
    { args: "member list", capture: ["member", /^(\w+),/] },
    "member list -w json",
    "member list -w fields",
    { args: "member list -w table", strip: tableless },
  ],
  // In order, because concurrent changes of members make etcd time out.
  ...inOrder(
    "member remove 1234",
    "member update 1234 --peer-urls=http://127.0.0.1:1",
    "member promote 1234",
    "member promote $member",
    "move-leader 1234",
    "move-leader $member",
    "member remove zz",
    "member add",
    "member add x --peer-urls=nonsense",
    "member update $member --peer-urls=nonsense",
    {
      args: "member add x --learner --peer-urls=http://127.0.0.1:9",
      capture: ["added", /^Member +(\w+) added/],
    },
    "member list",
    "member promote $added",
    "member update $member --peer-urls=http://127.0.0.1:9",
    // After this, etcd no longer lists it as a learner.
    "member update $added --peer-urls=http://127.0.0.1:10",
    "member remove $added",
    "member remove $added",
    "member update $member --peer-urls=http://127.0.0.1:11",
    "member list",
  ),
];

/**
 * Users and roles. There is no user `root`, so `auth enable` fails on both servers;
 * `auth_integration_test.ts` compares the cases with that user.
 */
const AUTHENTICATION: readonly Group[] = [
  [
    "user list",
    "role list",
    "user get nobody",
    "role get nobody",
    "user delete nobody",
    "role delete nobody",
    "user grant-role nobody norole",
    "user revoke-role nobody norole",
    "role grant-permission norole read a",
    "role revoke-permission norole a",
    { args: "user passwd nobody --interactive=false", input: "x\n" },
    "auth enable",
    "auth disable",
    "--user=nobody:x get a",
  ],
  ...inOrder(
    "user add ann:secret",
    "user add ann:again",
    "user add :x",
    "user add",
    { args: "user add bob --interactive=false", input: "secret\n" },
    "user add nil --no-password",
    "user add zoë:x -w json",
    "user list",
    "user list -w json",
    { args: "user passwd ann --interactive=false", input: "new\n" },
    "role add reader",
    "role add reader",
    "role add writer -w json",
    "role add",
    { args: ["role", "add", ""] },
    "role list",
    "role list -w fields",
  ),
  ...inOrder(
    "role grant-permission reader read a",
    "role grant-permission reader read b c",
    "role grant-permission reader write b c",
    "role grant-permission reader --prefix read dir/",
    "role grant-permission reader --from-key readwrite x",
    {
      args: "role grant-permission reader --prefix readwrite".split(" ").concat(
        "",
      ),
    },
    "role grant-permission reader fly a",
    "role grant-permission norole read a",
    "role get reader",
    "role get reader -w json",
    "role get reader -w fields",
    "role revoke-permission reader a",
    "role revoke-permission reader a",
    "role revoke-permission reader b",
    "role revoke-permission reader b c",
    "role revoke-permission reader --prefix dir/",
    "role revoke-permission reader x --from-key",
    "role get reader",
  ),
  ...inOrder(
    "user grant-role ann norole",
    "user grant-role ann writer",
    "user grant-role ann reader",
    "user grant-role ann reader",
    "user grant-role bob reader",
    "user grant-role bob root",
    "user grant-role",
    "user get ann",
    "user get ann --detail",
    "user get ann -w json",
    "user get bob",
    "role delete reader",
    "user get ann",
    "user revoke-role ann reader",
    "user revoke-role ann writer",
    "user revoke-role bob root -w json",
    "auth enable",
    "role add root",
    "role get root",
    "auth enable -w json",
    "auth status",
    "auth disable",
    "user delete bob",
    "user delete bob",
    "user delete nil -w json",
    "role delete root",
    "user list",
    "role list",
  ),
];

/** All commands. Each group ends before the next one begins. */
export const COMMANDS: readonly Group[] = [
  ...KEYS,
  ...DELETES,
  ...TRANSACTIONS,
  ...WATCHES,
  ...LEASES,
  ...COORDINATION,
  ...MAINTENANCE,
  ...MEMBERS,
  ...AUTHENTICATION,
];
