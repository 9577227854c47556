/** Databases on real nodes: their data is separate, on disk, and reachable through every node. */

import { assert, assertEquals, assertMatch, assertRejects } from "@std/assert";
import { Buffer } from "node:buffer";
import { shardOf } from "../../proto/formats/shard_key.ts";
import { connect } from "../../client/client.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../harness/cluster.ts";
import { runOn } from "../harness/dkv.ts";
import { assertRefused, Rpc } from "../harness/rpc.ts";

const bytes = (text: string) => Buffer.from(text);
/** Long enough for an election on a busy machine. */
const PATIENT = { timeoutMs: 20_000 };

/** Calls a method until it succeeds: a new group needs a moment to elect its leader. */
async function succeeds<T>(run: () => Promise<T>): Promise<T> {
  const [result] = await eventually(
    "a call succeeds",
    async () => [await run()],
  );
  return result!;
}

async function valueAt(cluster: TestCluster, node: string, database: string) {
  using rpc = await Rpc.open(cluster.address(node));
  const { entry } = await rpc.call("KeyValue.Get", { key: bytes("a") }, {
    metadata: { "dkv-database": database },
  }) as { entry: { value: Buffer } | null };
  return entry?.value.toString() ?? null;
}

clusterTest(
  "databases: each has its own keys and revisions, until it is deleted",
  {},
  async (cluster) => {
    await cluster.leader();
    {
      using rpc = await Rpc.open(cluster.address("node1"));
      const put = (database: string, value: string) =>
        rpc.call("KeyValue.Put", { key: bytes("a"), value: bytes(value) }, {
          metadata: { "dkv-database": database },
        }) as Promise<{ revision: string }>;
      await assertRefused(put("orders", "1"), { code: "DATABASE_NOT_FOUND" });
      await rpc.call("Databases.ChangeDatabases", {
        create: { name: "orders" },
      });
      await put("default", "first");
      await put("default", "second");
      const { revision } = await succeeds(() => put("orders", "third"));
      assertEquals(Number(revision), 2, "a revision of its own");
    }
    for (const node of cluster.ids) {
      assertEquals(await valueAt(cluster, node, "default"), "second", node);
      assertEquals(
        await succeeds(() => valueAt(cluster, node, "orders")),
        "third",
        node,
      );
    }
    using rpc = await Rpc.open(cluster.address("node2"));
    await rpc.call("Databases.ChangeDatabases", { delete: "orders" });
    await succeeds(async () => {
      const names = [...Deno.readDirSync(cluster.dataDir("node1"))]
        .map(({ name }) => name);
      assert(!names.includes("g1.db"), names.join(" "));
      await Promise.resolve();
    });
  },
);

clusterTest(
  "databases: the status and the transfer of leadership are about the client's database",
  { settings: { electionTicksMin: 50, requestTimeoutMs: 10_000 } },
  async (cluster) => {
    const main = await cluster.leader();
    const database = "orders";
    const create = { create: { name: database } };
    await cluster.call(main, "Databases.ChangeDatabases", create, PATIENT);
    const put = { key: bytes("a"), value: bytes("1") };
    await succeeds(() => cluster.call(main, "KeyValue.Put", put, { database }));
    const states = await cluster.agreed(database);
    assertEquals(states.map(({ keys }) => keys), [1, 1, 1]);
    assertEquals((await cluster.agreed()).map(({ keys }) => keys), [0, 0, 0]);
    const [from, to] = await succeeds(async () => {
      const now = await cluster.agreed(database);
      return ["leader", "follower"].map((role) =>
        now.find((state) => state.role === role)!.header.nodeId
      );
    });
    const { term } = await cluster.status(main);
    const { leader } = await cluster.call<{ leader: string }>(
      from!,
      "Cluster.TransferLeadership",
      { nodeId: to },
      { ...PATIENT, database },
    );
    assertEquals(leader, to);
    assertEquals((await cluster.status(main)).term, term);
  },
);

interface Listed {
  readonly databases: readonly {
    readonly name: string;
    readonly shards: readonly {
      readonly replicas: readonly string[];
      readonly isMoving: boolean;
    }[];
  }[];
}

clusterTest(
  "databases: a draining node gives its data to another one, and every node serves clients",
  { nodes: 4 },
  async (cluster) => {
    await cluster.leader();
    using rpc = await Rpc.open(cluster.address("node1"));
    await rpc.call("Databases.ChangeDatabases", { create: { name: "orders" } });
    const metadata = { "dkv-database": "orders" };
    const shard = async () => {
      const { databases } = await rpc.call<Listed>(
        "Databases.ListDatabases",
        {},
      );
      return databases.find(({ name }) => name === "orders")!.shards[0]!;
    };
    const { replicas: before } = await shard();
    assertEquals(before.length, 3);
    const put = (value: string) =>
      rpc.call("KeyValue.Put", { key: bytes("a"), value: bytes(value) }, {
        metadata,
      });
    await succeeds(() => put("0"));
    const node = before[0]!;
    await rpc.call("Databases.ChangeDatabases", {
      drain: { node, isDraining: true },
    });
    let writes = 0;
    await succeeds(async () => {
      await put(String(++writes));
      const { replicas, isMoving } = await shard();
      assert(!replicas.includes(node) && !isMoving, `still on ${replicas}`);
    });
    for (const each of ["node1", "node2", "node3", "node4"]) {
      const value = await succeeds(() => valueAt(cluster, each, "orders"));
      assertEquals(value, String(writes), each);
    }
    await succeeds(() => {
      const files = [...Deno.readDirSync(cluster.dataDir(node))];
      const isDeleted = files.every(({ name }) => name !== "g1.db");
      return isDeleted ? Promise.resolve() : Promise.reject(new Error("g1.db"));
    });
  },
);

clusterTest(
  "databases: a node that has lost groups.json stops, and returns with an empty directory",
  {},
  async (cluster) => {
    const leader = await cluster.leader();
    const database = "orders";
    const create = { create: { name: database } };
    await cluster.call(leader, "Databases.ChangeDatabases", create, PATIENT);
    const put = { key: bytes("a"), value: bytes("1") };
    await succeeds(() =>
      cluster.call(leader, "KeyValue.Put", put, { database })
    );
    await cluster.agreed(database);
    await cluster.kill("node1");
    const directory = cluster.dataDir("node1");
    await Deno.remove(`${directory}/groups.json`);
    cluster.launch("node1");
    const node = cluster.node("node1");
    await node.waitForLine("groups.json is damaged", 20_000);
    await node.exited;
    await Deno.remove(directory, { recursive: true });
    cluster.launch("node1");
    await succeeds(() => cluster.agreed(database));
  },
);

clusterTest(
  "databases: a node that is behind doesn't tell a client that a new one doesn't exist",
  { proxied: true },
  async (cluster) => {
    const leader = await cluster.leader();
    const behind = cluster.ids.find((id) => id !== leader)!;
    await succeeds(async () =>
      assertEquals((await cluster.status(behind)).notReady, "")
    );
    cluster.isolate(behind);
    const database = "orders";
    await cluster.call(leader, "Databases.ChangeDatabases", {
      create: { name: database },
    }, PATIENT);
    await assertRejects(
      () => cluster.status(behind, { ...PATIENT, database }),
      Error,
      "UNAVAILABLE",
    );
    cluster.reconnect(behind);
    await succeeds(() => cluster.status(behind, { database }));
  },
);

clusterTest(
  "databases: a node that returns gets the snapshots of its shards one after the other",
  { settings: { catchUpEntries: 10 } },
  async (cluster) => {
    const shards = Array.from({ length: 8 }, (_, at) => `events#${at}`);
    await using admin = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await admin.databases.create("events", { shards: shards.length });
    await cluster.stop("node3");
    const keys = Array.from({ length: 100 }, (_, at) => bytes(String(at)));
    await Promise.all(shards.map((database, at) =>
      succeeds(async () => {
        const key = keys.find((key) => shardOf(key, shards.length) === at);
        const put = { key, value: Buffer.alloc(100_000) };
        await cluster.call("node1", "KeyValue.Put", put, { database });
        const states = await cluster.agreed(database);
        assert(states.every(({ firstIndex }) => firstIndex > 10));
      })
    ));
    await cluster.restart("node3");
    for (const database of shards) await cluster.agreed(database);
    const lines = cluster.ids.flatMap((id) => cluster.node(id).lines);
    const linesWith = (text: string) =>
      lines.filter((one) => one.includes(text));
    assert(linesWith("installing a snapshot").length >= shards.length);
    assertEquals(linesWith("already being sent"), []);
  },
);

clusterTest(
  "databases: a node with an older groups.json keeps its data",
  { nodes: 1 },
  async (cluster) => {
    await using admin = await connect(cluster.addresses, PATIENT);
    await admin.databases.create("orders");
    const put = { key: bytes("a"), value: bytes("1") };
    await cluster.call("node1", "KeyValue.Put", put, {
      ...PATIENT,
      database: "orders",
    });
    await cluster.kill("node1");
    await Deno.writeTextFile(`${cluster.dataDir("node1")}/groups.json`, "{}");
    await cluster.restart("node1");
    assertEquals(
      await succeeds(() => valueAt(cluster, "node1", "orders")),
      "1",
    );
  },
);

clusterTest(
  "databases: their keys share the memory of a node, and deleting some makes room",
  { nodes: 1, settings: { indexBytesMax: 2 ** 20 } },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, PATIENT);
    await kv.databases.create("other");
    const options = { ...PATIENT, database: "other" };
    await using other = await connect(cluster.addresses, options);
    const putOf = (client: typeof kv, key: string) =>
      client.put(key.padEnd(60_000, "."), "");
    // Together, and only with the last key, they exceed the limit.
    for (let at = 0; at < 17; at++) await putOf(kv, `${at}/`);
    await putOf(other, "last");
    const refusal = await eventually(
      "puts are refused",
      () => kv.put("small", "").then(() => false, (error) => error),
    );
    assertEquals(refusal.code, "QUOTA_EXCEEDED");
    await assertRejects(() => other.put("a", ""), Error, "at most 1048576");
    assertEquals(await other.count(), 1);
    assertMatch(
      (await runOn(cluster, "status")).out,
      /^cannot .*indexBytesMax/,
    );
    assertMatch((await cluster.page("node1", "/health")).text, /NOSPACE/);

    // Too few for the node to remove their rows without need.
    await kv.compact((await kv.delete({ prefix: "2/" })).revision);
    await succeeds(() => other.put("a", ""));
  },
);
