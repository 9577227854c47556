/**
 * A client belongs to one cluster: the choice by itself, and with real nodes of several clusters.
 */

import {
  assertEquals,
  assertMatch,
  assertNotEquals,
  assertRejects,
} from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { connect, type NodeStatus } from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { ClusterChoice } from "../../../client/transport/cluster_choice.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  TestCluster,
} from "../../harness/cluster.ts";
import { runHere } from "../../harness/dkv.ts";
import { rejectsWith } from "../helpers.ts";
import { GrpcClient } from "../../harness/grpc_client.ts";

/** What is at an address; null if nothing responds. */
type Node = Partial<NodeStatus> | null;

const A = {
  clusterId: "a",
  memberCount: 3,
  learnerCount: 0,
  leader: "n",
  restoredRevision: 0,
};
const B = { ...A, clusterId: "b" };
const ALONE = { ...B, memberCount: 1 };
const ZONED = { ...A, memberCount: 5, learnerCount: 2 };
const RESTORED = { ...B, restoredRevision: 7 };

function choiceOf(count: number, id?: string): ClusterChoice {
  return new ClusterChoice(
    Array.from({ length: count }, (_, at) => `${at}`),
    id,
  );
}

/**
 * The nodes respond in order. Returns the admitted nodes' cluster, or the error, for each address.
 */
async function ask(choice: ClusterChoice, nodes: Node[]): Promise<string> {
  let earlier: Promise<unknown> = Promise.resolve();
  const results = await Promise.all(nodes.map((node, at) => {
    earlier = earlier.then(() => new Promise((done) => setTimeout(done)));
    const query = earlier.then(() =>
      node as NodeStatus ?? Promise.reject(new DkvError("UNREACHABLE", ""))
    );
    return choice.admit(`${at}`, query).then(
      ({ clusterId }) => clusterId,
      ({ code }) => node === null ? "-" : code,
    );
  }));
  return results.join(" ");
}

Deno.test("cluster choice: a majority of the addresses decides, unless members explain the silent ones", async () => {
  for (
    const [nodes, expected] of [
      [[B, A, A], "WRONG_CLUSTER a a"],
      [[B, A, null], "NO_LEADER NO_LEADER -"],
      [[B, null, null], "NO_LEADER - -"],
      [[{ ...ALONE, leader: "" }, null, null], "NO_LEADER - -"],
      [[ALONE, null], "NO_LEADER -"],
      [[{ ...A, clusterId: "" }, A, A], "NO_LEADER a a"],
      [[A, null], "a -"],
      [[{ ...A, leader: "" }, null, null], "a - -"],
      [[null, null, null, ZONED, ZONED], "- - - a a"],
      [[null, null, ZONED], "- - a"],
      [[null, null, B, ZONED, ZONED], "- - NO_LEADER NO_LEADER NO_LEADER"],
      [
        [{ ...B, memberCount: 4, learnerCount: 1 }, null, null, null, null],
        "NO_LEADER - - - -",
      ],
    ] satisfies [Node[], string][]
  ) assertEquals(await ask(choiceOf(nodes.length), nodes), expected);
});

Deno.test("cluster choice: an option decides against a majority", async () => {
  const choice = choiceOf(3, "a");
  const expected = "WRONG_CLUSTER WRONG_CLUSTER a";
  assertEquals(await ask(choice, [RESTORED, RESTORED, A]), expected);
});

Deno.test("cluster choice: a client returns to its cluster, unless most addresses had a restored one", async () => {
  const choice = choiceOf(3);
  await ask(choice, [A, A, A]);
  for (const others of [[B, B, B], [RESTORED, A, A]]) {
    await ask(choice, others);
    assertEquals(await ask(choice, [A, A, A]), "a a a");
  }
  await ask(choice, [RESTORED, RESTORED, null]);
  assertEquals(await ask(choice, [A, null, null]), "IDENTITY_MISMATCH - -");
});

clusterTest(
  "cluster choice: a node of another cluster gets no call, and dkv status names both",
  { nodes: 2, inProcess: true },
  async (cluster) => {
    await using other = await TestCluster.start(ONE_NODE);
    await using foreign = await connect(other.addresses);
    const addresses = [...other.addresses, ...cluster.addresses];
    await using kv = await connect(addresses, { timeoutMs: 20_000 });
    assertNotEquals(kv.clusterId, foreign.clusterId);
    await kv.put("a", "1");
    for (const _ of addresses) assertEquals((await kv.get("a"))?.text(), "1");
    // The library may not know yet that an address has another cluster, so the node checks, too.
    using raw = await GrpcClient.open(other.address("node1"));
    const metadata = { "dkv-cluster": kv.clusterId };
    await assertRejects(
      () => raw.unary("KeyValue.Put", { key: btoa("a") }, { metadata }),
      Error,
      foreign.clusterId,
    );
    assertEquals(await foreign.count(), 0);

    const status = ["status", "--endpoints", addresses.join()];
    const { out } = await runHere(status);
    assertMatch(out, RegExp(`${addresses[0]} .*cluster, ${foreign.clusterId}`));
    assertMatch(out, RegExp(`cluster ${kv.clusterId}`));
    const url = `dkv://${addresses}?clusterId=${foreign.clusterId}`;
    assertEquals(
      (await runHere(["put", "b", "1", "--endpoints", url])).code,
      0,
    );
    assertEquals(await foreign.count(), 1);
  },
);

clusterTest(
  "cluster choice: a running client neither uses a restored cluster nor returns to the old disk",
  ONE_NODE,
  async (cluster) => {
    const { addresses } = cluster;
    const dkv = async (...args: string[]) => {
      const { code, err } = await runHere([
        ...args,
        "--endpoints",
        `${addresses}`,
      ]);
      assertEquals(code, 0, err);
    };
    const swapDisk = async (names: { keep: string; use?: string }) => {
      await cluster.stop("node1");
      const directory = cluster.dataDir("node1");
      Deno.renameSync(directory, cluster.path(names.keep));
      if (names.use) Deno.renameSync(cluster.path(names.use), directory);
      await cluster.restart("node1");
      await cluster.ready("node1");
    };
    const options = { timeoutMs: 20_000 };
    // Each client is idle, so it learns of the new cluster only when the node refuses its call.
    await using kv = await connect(addresses, options);
    await using admin = await connect(addresses, options);
    await using leases = await connect(addresses, options);
    await dkv("put", "a", "old");
    await dkv("backup", cluster.path("all.backup"));
    assertEquals(await hasBackup(cluster), true);

    await swapDisk({ keep: "old" });
    assertEquals(await hasBackup(cluster), false);
    await dkv("restore", cluster.path("all.backup"));
    await rejectsWith("IDENTITY_MISMATCH", kv.put("a", "lost"));
    await rejectsWith("IDENTITY_MISMATCH", admin.databases.create("lost"));
    await rejectsWith(
      "IDENTITY_MISMATCH",
      new LowLevel(leases).grant({ ttlMs: 5000 }),
    );
    await using moved = await connect(addresses, options);
    assertEquals((await moved.get("a"))?.text(), "old");

    await swapDisk({ keep: "restored", use: "old" });
    await rejectsWith("IDENTITY_MISMATCH", kv.put("a", "lost"));
    const refused = moved.put("a", "lost");
    await rejectsWith("WRONG_CLUSTER", refused);
    assertMatch(
      await refused.then(String, ({ advice }) => advice),
      /restart the program/,
    );

    await swapDisk({ keep: "old", use: "restored" });
    await eventually("the client is back", () => moved.put("a", "new"));
  },
);

async function hasBackup(cluster: TestCluster): Promise<boolean> {
  const response = await fetch(`http://${cluster.address("node1")}/metrics`);
  return /^dkv_backup_age_seconds\{kind="full"\} \d/m.test(
    await response.text(),
  );
}
