/** `dkv status` and `dkv transfer-leader`, and the message if no node responds. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { setColorEnabled } from "@std/fmt/colors";
import { HISTORY_ADVICE } from "../../../base/space_advice.ts";
import type { DatabaseInfo } from "../../../client/databases/databases.ts";
import { overviewOf } from "../../../cli/commands/databases.ts";
import { statusTable } from "../../../cli/commands/status.ts";
import { noResponseText } from "../../../cli/connection.ts";
import { LEADER_WARNING } from "../../../client/admin/warnings.ts";
import { DEFAULT_ENDPOINTS } from "../../../client/transport/addresses.ts";
import {
  clusterTest,
  eventuallyMatches,
  ONE_NODE,
} from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { createDatabase } from "../../harness/kinds.ts";
import { CommandLine, jsonLines } from "../command_line.ts";

const MEMBERS = [{
  memberId: "1",
  nodeId: "node3",
  address: "c:1",
  suffrage: "voter",
  matchIndex: 0,
  progress: "",
  connected: false,
}];

const COPY = {
  database: "a#1",
  nodeId: "node3",
  state: "sending",
  bytes: 4096,
  receivedBytes: 1024,
  lastError: "reset",
};

/** A node that has applied index 9 is the leader. `node1` has most of the warnings. */
function statusOf(nodeId: string, appliedIndex: number) {
  return {
    nodeId,
    appliedIndex,
    cluster: "x",
    clusterId: "c",
    memberCount: 3,
    learnerCount: 0,
    restoredRevision: 0,
    databaseId: "default/0",
    defaultAppliedIndex: 0,
    role: appliedIndex === 9 ? "leader" : "follower",
    leader: "node1",
    term: 4,
    revision: 3,
    shards: 0,
    weakestShard: "",
    zoneLosses: [],
    isReplicated: false,
    diskWarning: "",
    copies: nodeId === "node1" ? [COPY] : [],
    clockWarning: "",
    messages: 0,
    timeMs: 0,
    clusterVersion: 2,
    clusterVersionMax: 2,
    spareReplicas: 0,
    proxies: false,
    database: "",
    compactRevision: 0,
    commitIndex: appliedIndex + 1,
    firstIndex: 1,
    lastIndex: 10,
    stateHash: "abc",
    keys: 2,
    diskBytes: 1024,
    ...nodeId === "node1" &&
      { availableBytes: 2048, copyLacksBytes: 1, setAsideBytes: 3e6 },
    version: "1.2.3",
    timeZoneVersion: nodeId === "node1" ? "2027a" : "2026f",
    uptimeMs: 5,
    verifiedAtMs: 1000 * appliedIndex,
    isVerificationOverdue: nodeId === "node2",
    damagedFiles: [],
    deletingDatabases: [],
    nodesWithoutCopyRoom: [],
    writeRefusal: appliedIndex === 9 ? "" : "full",
    notReady: appliedIndex === 9 ? "" : "full",
    warning: "",
    certificateWarning: nodeId === "node1" ? "The certificate expires" : "",
    members: MEMBERS,
  };
}

Deno.test("status: lag is counted from the highest index", () => {
  setColorEnabled(false);
  assertEquals(
    statusTable([
      { address: "a:1", status: statusOf("node1", 9) },
      { address: "b:1", status: statusOf("node2", 4) },
      { address: "c:1", error: "waiting for another node", hasResponded: true },
      { address: "d:1", error: "unreachable" },
    ]),
    [
      "no majority: node3 is not serving",
      "NODE   ADDRESS  ROLE      LAG  REVISION  KEYS  SIZE   FREE   VERSION  TZDATA",
      "node1  a:1      leader    1    3         2     1 kiB  2 kiB  1.2.3    2027a",
      "node2  b:1      follower  6    3         2     1 kiB  ?      1.2.3    2026f",
      "node3  c:1      waiting for another node",
      "?      d:1      unreachable",
      "Last verification of the files: 1970-01-01T00:00:04.000Z",
      "Copy of a#1 from node1 to node3: sending, 1 kiB of 4 kiB (25 %)",
      `node1: no room for a copy of its largest database or shard: its disk needs at least 1 MiB more. ${HISTORY_ADVICE}`,
      "node1: has set aside 3 MiB of damaged files. Check its disk, and delete *.damaged* once no replica is missing",
      "node2: the verification of its files is overdue",
      "node1: last error of the copy of a#1 to node3: reset",
      "Schedules may run at wrong times: update tzdata to 2027a on node2",
      "node1: The certificate expires",
    ],
  );
  setColorEnabled(true);
});

Deno.test("status: without a cluster, the message says how to start one", () => {
  assertEquals(
    noResponseText(DEFAULT_ENDPOINTS.split(",")),
    "No node responds at 127.0.0.1:50051, 127.0.0.1:50052, 127.0.0.1:50053. Start a cluster with: deno task cluster",
  );
  assertEquals(
    noResponseText(["db:1"], {
      address: "db:1",
      kind: "unknownHost",
      reason: "getaddrinfo ENOTFOUND db",
    }),
    "No node responds at db:1 (getaddrinfo ENOTFOUND db). Check the addresses, and that the nodes are running",
  );
  assertEquals(
    noResponseText(
      ["db:1", "db:2"],
      {
        address: "db:1",
        kind: "untrusted",
        reason:
          "the certificate of the node has expired, or is from an unknown authority, or a clock is wrong",
      },
    ),
    "Cannot connect to db:1, db:2: the certificate of the node has expired, or is from an unknown authority, or a clock is wrong. Renew it with dkv certs renew, or pass the folder with your certificate as --certs",
  );
  assertEquals(
    noResponseText(["db:1"], {
      address: "db:1",
      kind: "lacksTls",
      reason: "the node doesn't use TLS",
    }),
    "Cannot connect to db:1: the node doesn't use TLS. Restart it with its certificate",
  );
});

Deno.test("status: a node isn't drained while its last replica is being copied", () => {
  const lastLine = (leaving: string[]) => {
    const place = { nodes: ["node2"], leaving, isMoving: leaving.length > 0 };
    const shard = { group: "g1", leader: "", loadPercent: 0, bytes: 0 };
    const quota = { bytes: 0, keys: 0, requestsPerSecond: 0 };
    const shards = [{
      ...shard,
      ...place,
      unavailable: [],
      lacksMajority: false,
    }];
    const databases = [{
      name: "orders",
      isSharded: false,
      quota,
      shards,
      keys: 0,
      messages: 0,
    }];
    const list = { databases, drainingNodes: ["node1"] };
    assertEquals(LEADER_WARNING.lines(list), [
      "no leader known for: orders",
    ]);
    return overviewOf(list).at(-1);
  };
  assertEquals(
    lastLine(["node1"]),
    "node1 is draining: databases and shards left: 1",
  );
  assertEquals(lastLine([]), "node1 is drained");
});

Deno.test("status: names the quotas that are nearly used up", () => {
  const warnings = (
    { sizes = [0], keys = [0] },
    quota = { bytes: 1000, keys: 100, requestsPerSecond: 0 },
  ) => {
    const shards = sizes.map((bytes, at) => ({
      group: "g1",
      leader: "node1",
      nodes: ["node1"],
      leaving: [],
      unavailable: [],
      isMoving: false,
      lacksMajority: false,
      loadPercent: 0,
      bytes,
      quotaKeys: keys[at],
    }));
    const isSharded = shards.length > 1;
    const databases = [{
      name: "shop",
      isSharded,
      quota,
      shards,
      keys: 0,
      messages: 0,
    }];
    return overviewOf({ databases, drainingNodes: [] }).slice(2);
  };
  assertEquals(warnings({ sizes: [899], keys: [89] }), []);
  assertEquals(warnings({ sizes: [1500], keys: [100] }), [
    "shop: uses 150 % of its quota of bytes",
    "shop: uses 100 % of its quota of keys",
  ]);
  assertEquals(warnings({ sizes: [800, 900] }), [
    "shop: uses 90 % of its quota of bytes in its largest shard",
  ]);
  assertEquals(warnings({ sizes: [0, 0], keys: [2, 100] }), [
    "shop: uses 100 % of its quota of keys in its largest shard",
  ]);
  const unlimited = { bytes: 0, keys: 0, requestsPerSecond: 0 };
  assertEquals(warnings({ sizes: [1500], keys: [500] }, unlimited), []);
});

clusterTest(
  "status: shows unreachable nodes too; transfer-leader moves the leadership",
  {},
  async (cluster) => {
    const dkv = new CommandLine(cluster);
    // One address is enough: the node knows the other nodes.
    const one = `--endpoints ${cluster.address(await cluster.leader())}`;
    const [target = "", dead = ""] = await cluster.followers();
    await dkv.prints(
      `transfer-leader ${target} ${one}`,
      `${target} is the leader\n`,
    );
    assertEquals(await cluster.leader(), target);
    await dkv.exits(
      "transfer-leader node9",
      4,
      /^dkv: node9 cannot lead: the cluster has no such node\. Running nodes: .*node3.*\(MEMBERSHIP_REFUSED\)\n$/,
    );
    const [{ leader }] = await dkv.json("transfer-leader");
    assert(leader !== target && cluster.ids.includes(leader), leader);

    const clean = { code: 0, signal: null };
    assertEquals(await cluster.kill(dead, "SIGINT"), clean);
    await cluster.leader(dead);
    const running = cluster.running();
    const refusal = `it isn't running. Running nodes: ${
      running.join(", ")
    } \\(`;
    await dkv.exits(`transfer-leader ${dead}`, 4, new RegExp(refusal));
    const table = await dkv.prints(
      `status ${one}`,
      /^(.*\n){5}Last verification.*\nHistory: .*\n$/,
    );
    assert(
      table.startsWith(`cannot lose another node: ${dead} is unreachable\n`),
    );
    assertMatch(table, new RegExp(`${cluster.address(dead)} +unreachable\n`));
    assertEquals(
      table.match(/^node\d(?=.*(leader|follower))/gm)?.sort(),
      running,
    );
    assertEquals(table.match(/\bleader\b/g)?.length, 1);

    const watching = dkv.start("status --watch --interval 100ms --json");
    await watching.out.until(/(.*\n){6}/);
    const { code, out } = await watching.end("SIGINT");
    assertEquals(code, 0);
    const rows = jsonLines(out).slice(0, 3);
    const near = rows.filter(({ lag }) => lag >= 0 && lag < 10);
    assertEquals(near.map(({ nodeId }) => nodeId).sort(), running);
    assertEquals(rows.filter(({ error }) => error).length, 1);

    await cluster.kill(await cluster.leader());
    const explained =
      /^(dkv: )?Only 1 of 3 nodes can be reached, and 2 are needed/m;
    await dkv.exits("get key --timeout 3s", 4, explained);
    assertMatch((await dkv.run("status")).out, explained);
    assertEquals(await cluster.stop(cluster.running()[0]!), clean);
  },
);

clusterTest(
  "status: counts the keys and the messages of every database, and no bookkeeping",
  { inProcess: true },
  async (cluster) => {
    // With one replica of each shard, the node that lists the databases needs the others' reports.
    const layouts = [
      { name: "default" },
      { name: "sharded", shards: 3, replicas: 1 },
    ];
    for (const layout of layouts) {
      await using kv = await (await createDatabase(cluster, layout)).connect();
      for (const key of ["a", "b", "c", "d", "e"]) await kv.put(key, "v");
      await kv.delete("e");
      await kv.queue("mail").enqueue("now");
      await kv.queue("mail").enqueue("later", { delayMs: 3_600_000 });
      await kv.queue("sms").enqueue("now");
    }
    const status = async (...flags: string[]) =>
      (await runOn(cluster, "status", ...flags)).out;
    await eventuallyMatches(
      status,
      /KEYS +MESSAGES[^]* leader +\d+ +\d+ +4 +3 [^]*\ndefault .* 4 +3 .*\nsharded .* 4 +3 /,
    );
    const [line = ""] = (await status("--json")).split("\n");
    assertEquals(
      JSON.parse(line).databases.map(({ history, ...counts }: DatabaseInfo) => {
        const { jobBytes: _, ...extent } = history ?? {};
        assertEquals(Object.keys(extent), ["reachMs", "bytes"]);
        return counts;
      }),
      layouts.map(({ name }) => ({ name, keys: 4, messages: 3 })),
    );

    // A backup counts in the same way.
    const path = cluster.path("all.backup");
    assertMatch(
      (await runOn(cluster, "backup", path)).out,
      /^Saved 2 databases with 8 keys and 6 messages, /,
    );
    assertMatch(
      (await runOn(cluster, "backup", "--verify", path)).out,
      /KEYS +MESSAGES +REVISION\ndefault +4 +3 /,
    );
  },
);

clusterTest(
  "status: warns of a full quota if `default` is the only database",
  { ...ONE_NODE, settings: { tickMs: 10 } },
  async (cluster) => {
    await runOn(cluster, "put", "a", "1");
    const limits = ["--max-keys", "1", "--max-bytes", "1000"];
    await runOn(cluster, "database", "quota", "default", ...limits);
    await eventuallyMatches(
      async () => (await runOn(cluster, "status")).out,
      /default: .* quota of bytes.*\n.*default: uses 100 % of its quota of keys/,
    );
  },
);
