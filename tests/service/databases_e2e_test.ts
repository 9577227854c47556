/** Databases on real nodes: their data is separate, on disk, and reachable through every node. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { existsSync } from "node:fs";
import { shardOf } from "../../proto/formats/shard_key.ts";
import { connect } from "../../client/client.ts";
import { assertNotLogged } from "../harness/absent_lines.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  PATIENT,
  type TestCluster,
} from "../harness/cluster.ts";
import { createDatabase } from "../harness/kinds.ts";
import { bytes } from "../harness/load.ts";

/** Long enough for an election on a busy machine. */
const timeoutMs = 20_000;
const database = "orders";

/**
 * Puts the key `a` through one node, without the retries of the client library. Returns the
 * revision.
 */
async function put(
  cluster: TestCluster,
  { id = "node1", value = "1", into = database } = {},
): Promise<number> {
  const request = { key: bytes("a"), value: bytes(value) };
  const options = { database: into, timeoutMs };
  return (await cluster.call<{ revision: number }>(
    id,
    "KeyValue.Put",
    request,
    options,
  )).revision;
}

async function valueAt(cluster: TestCluster, id: string, database: string) {
  type Response = { entry: { value: Uint8Array } | null };
  const { entry } = await eventually(
    `${id} serves ${database}`,
    () =>
      cluster.call<Response>(
        id,
        "KeyValue.Get",
        { key: bytes("a") },
        { database },
      ),
  );
  return entry && new TextDecoder().decode(entry.value);
}

/** Creates the database `orders` with the key `a`. */
async function createOrders(cluster: TestCluster): Promise<void> {
  await using kv = await (await createDatabase(cluster, { name: database }))
    .connect();
  await kv.put("a", "1");
}

function isDeletedOn(cluster: TestCluster, id: string): Promise<boolean> {
  return eventually(
    `${id} deletes its replica`,
    () => !existsSync(`${cluster.dataDir(id)}/g1.db`),
  );
}

clusterTest(
  "databases: each has its own keys and revisions, also when its leader changes, until it is deleted",
  { inProcess: true, settings: PATIENT },
  async (cluster) => {
    // Until a node is ready, it says that it may not know the database yet.
    await cluster.ready("node1");
    await assertRejects(() => put(cluster), Error, "Database not found");
    await createOrders(cluster);
    const states = await cluster.agreed(database);
    assertEquals(states.map(({ keys }) => keys), [1, 1, 1]);
    assertEquals((await cluster.agreed()).map(({ keys }) => keys), [0, 0, 0]);
    for (const value of "xyz") await put(cluster, { value, into: "default" });
    assertEquals(
      await put(cluster, { value: "2" }),
      3,
      "a revision of its own",
    );
    for (const id of cluster.ids) {
      assertEquals(await valueAt(cluster, id, "default"), "z", id);
      assertEquals(await valueAt(cluster, id, database), "2", id);
    }

    const [from = "", nodeId] = ["leader", "follower"].map((role) =>
      states.find((state) => state.role === role)!.header.nodeId
    );
    const { term } = await cluster.status("node1");
    const { leader } = await cluster.call<{ leader: string }>(
      from,
      "Cluster.TransferLeadership",
      { nodeId },
      { timeoutMs, database },
    );
    assertEquals(leader, nodeId);
    assertEquals((await cluster.status("node1")).term, term);

    await using admin = await cluster.connectTo("node2", { timeoutMs });
    await admin.databases.delete(database);
    await isDeletedOn(cluster, "node1");
  },
);

clusterTest(
  "databases: a draining node gives its data to another one, and every node serves clients",
  { nodes: 4, inProcess: true },
  async (cluster) => {
    await createOrders(cluster);
    await using admin = await connect(cluster.addresses, { timeoutMs });
    const shard = async () =>
      (await admin.databases.list()).databases[1]!.shards[0]!;
    const { nodes: before } = await shard();
    assertEquals(before.length, 3);
    const drained = before[0]!;
    await admin.databases.drain(drained);
    let writes = 0;
    await eventually(`${drained} has no replica`, async () => {
      await put(cluster, { value: String(++writes) });
      const { nodes, isMoving } = await shard();
      return !nodes.includes(drained) && !isMoving;
    });
    for (const id of cluster.ids) {
      assertEquals(await valueAt(cluster, id, database), String(writes), id);
    }
    await isDeletedOn(cluster, drained);
  },
);

clusterTest(
  "databases: a node that has lost groups.json stops, and returns with an empty directory",
  { inProcess: true },
  async (cluster) => {
    await createOrders(cluster);
    await cluster.agreed(database);
    await cluster.stop("node1");
    const directory = cluster.dataDir("node1");
    await Deno.remove(`${directory}/groups.json`);
    await assertRejects(
      () => cluster.restart("node1"),
      Error,
      "groups.json is damaged",
    );
    await Deno.remove(directory, { recursive: true });
    await cluster.restart("node1");
    await cluster.agreed(database);
  },
);

clusterTest(
  "databases: a node that is behind doesn't tell a client that a new one doesn't exist",
  { proxied: true, inProcess: true },
  async (cluster) => {
    const leader = await cluster.leader();
    const behind = cluster.ids.find((id) => id !== leader)!;
    await cluster.ready(behind);
    cluster.isolate(behind);
    const create = { create: { name: database } };
    await cluster.call(leader, "Databases.ChangeDatabases", create, {
      timeoutMs,
    });
    const status = () => cluster.status(behind, { timeoutMs, database });
    await assertRejects(status, Error, "UNAVAILABLE");
    cluster.reconnect(behind);
    await eventually(`${behind} knows the database`, status);
  },
);

clusterTest(
  "databases: a node that returns gets the snapshots of its shards one after the other",
  { settings: { catchUpEntries: 10 }, inProcess: true },
  async (cluster) => {
    const { parts } = await createDatabase(cluster, {
      name: "events",
      // More than the two other nodes, so that one of them has several snapshots to send.
      shards: 4,
    });
    await cluster.stop("node3");
    const keys = Array.from({ length: 100 }, (_, at) => bytes(String(at)));
    await Promise.all(
      parts.map((database, at) =>
        eventually(`${database} drops its first entries`, async () => {
          const key = keys.find((key) => shardOf(key, parts.length) === at);
          const put = { key, value: new Uint8Array(100_000) };
          await cluster.call("node1", "KeyValue.Put", put, { database });
          const states = await cluster.agreed(database);
          return states.every(({ firstIndex }) => firstIndex > 10);
        })
      ),
    );
    await cluster.restart("node3");
    for (const database of parts) await cluster.agreed(database);
    const lines = cluster.ids.flatMap((id) => cluster.linesOf(id));
    const linesWith = (text: string) =>
      lines.filter((one) => one.includes(text));
    assert(linesWith("installing a snapshot").length >= parts.length);
    assertNotLogged(lines, "already being sent");
  },
);

clusterTest(
  "databases: a node with an older groups.json keeps its data",
  ONE_NODE,
  async (cluster) => {
    await createOrders(cluster);
    await cluster.stop("node1");
    await Deno.writeTextFile(`${cluster.dataDir("node1")}/groups.json`, "{}");
    await cluster.restart("node1");
    assertEquals(await valueAt(cluster, "node1", database), "1");
  },
);
