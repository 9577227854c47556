/** Who may use databases other than `default`, whose groups don't have the users. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { LIMITS } from "../../base/limits.ts";
import { LowLevel } from "../../client/low_level.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../harness/cluster.ts";
import { endpoints, run as runDkv } from "../harness/dkv.ts";
import { missingProgram, run } from "../harness/programs.ts";
import { connect, OutcomeUnknownError, Users } from "../../mod.ts";

const PASSWORD = "secret";

/** Creates the database orders, and ann, who may use the keys in it that begin with `a`. */
async function setUp(cluster: TestCluster) {
  const { tls } = cluster;
  const timeoutMs = 30_000; // Hashing passwords is slow on a busy machine.
  const root = await connect(cluster.addresses, { tls, timeoutMs });
  await root.databases.create("orders");
  const users = new Users(root);
  const orders = { database: "orders" };
  await users.addRole("r");
  await users.grantPermission("r", "readWrite", {
    range: { start: "a", end: "b" },
  }, orders);
  // On a busy machine, hashing takes so long that the client tries again.
  const added = await outcomeOf(() => users.add("ann", PASSWORD, orders));
  assert(added === "ok" || added === "OUTCOME_UNKNOWN", added);
  await users.grantRole("ann", "r");
  const login = {
    tls: { ca: tls.ca },
    user: "ann",
    password: PASSWORD,
    timeoutMs,
  };
  return { root, users, login };
}

/** The code of the error; "ok" if there is none. */
async function outcomeOf(run: () => Promise<unknown>): Promise<string> {
  return await run().then(
    () => "ok",
    (error) => (error as { code?: string }).code ?? String(error),
  );
}

clusterTest(
  "database users: a user uses its own database unless it names another one",
  { secure: true, inProcess: true },
  async (cluster) => {
    const { root, users, login } = await setUp(cluster);
    await using _root = root;
    await using inOrders = await connect(cluster.addresses, {
      tls: cluster.tls,
      database: "orders",
    });
    await eventually(
      "orders has a leader",
      async () => await outcomeOf(() => inOrders.put("b", "of root")) === "ok",
    );
    // Through every node, also right after its permission was granted.
    for (const node of ["node1", "node2", "node3"]) {
      await using ann = await cluster.connectTo(node, login);
      await ann.put("a", node);
      assertEquals((await ann.get("a"))?.text(), node);
      assertEquals(await outcomeOf(() => ann.get("b")), "PERMISSION_DENIED");
    }
    assertEquals((await inOrders.get("a"))?.text(), "node3");
    assertEquals(await root.get("a"), null);
    await using elsewhere = await connect(cluster.addresses, {
      ...login,
      database: "default",
    });
    assertEquals(
      await outcomeOf(() => elsewhere.get("a")),
      "PERMISSION_DENIED",
    );
    const { roles, users: [own] } = await users.list("ann");
    assertEquals(own?.database, "orders");
    assertEquals(roles[0]?.permissions[0]?.database, "orders");

    // A client of etcd can't name a database.
    const etcd = async (...args: string[]) => {
      const { stdout, stderr } = await run("etcdctl", [
        `--endpoints=https://${cluster.address("node2")}`,
        `--cacert=${cluster.path("data/certs/ca/ca.crt")}`,
        `--user=ann:${PASSWORD}`,
        "--dial-timeout=30s", // It includes the login.
        "--command-timeout=30s",
        ...args,
      ]);
      return stdout + stderr;
    };
    if (missingProgram("etcdctl") === null) {
      assertEquals(await etcd("get", "a"), "a\nnode3\n");
      const role = await etcd("role", "get", "r");
      assertEquals(role, "Role r\nKV Read:\nKV Write:\n");
    }

    await using ann = await connect(cluster.addresses, login);
    const changes = ann.watch({ key: "a", from: 2 })[Symbol.asyncIterator]();
    for (let count = 0; count < 3; count++) await changes.next();
    const next = changes.next();
    const ended = assertRejects(() => next, Error, "no permission");
    await users.revokePermission("r", { prefix: "a" }, { database: "orders" });
    await ended;
    await cluster.agreed(); // The watch may have been on another node.
    assertEquals(await outcomeOf(() => ann.put("a", "")), "PERMISSION_DENIED");
  },
);

clusterTest(
  "database users: a node without a leader of default soon stops to serve users",
  { secure: true, proxied: true, inProcess: true },
  async (cluster) => {
    const { root, login } = await setUp(cluster);
    await using _root = root;
    const address = cluster.address("node1");
    await using ann = await connect([address], login);
    await eventually(
      "ann can write",
      async () => await outcomeOf(() => ann.put("a", "1")) === "ok",
    );
    await using admin = await connect([address], {
      tls: cluster.tls,
      database: "orders",
    });
    const read = (client: typeof ann) =>
      outcomeOf(() => client.get("a", { allowStale: true, timeoutMs: 5000 }));
    assertEquals(await read(ann), "ok");
    cluster.isolate("node1");
    const startMs = performance.now();
    assertEquals(await read(ann), "ok");
    await eventually(
      "ann is refused",
      async () => await read(ann) !== "ok",
      LIMITS.permissionAgeMsMax + 10_000,
    );
    assert(performance.now() - startMs > LIMITS.permissionAgeMsMax / 2);
    assertEquals(await read(admin), "ok");
  },
);

clusterTest(
  "database users: a node that is behind lets nobody revoke a lease with the keys of others",
  { secure: true, proxied: true, inProcess: true },
  async (cluster) => {
    const { root, login } = await setUp(cluster);
    await using _root = root;
    const database = "orders";
    const leader = (await root.databases.list()).databases[1]!.shards[0]!
      .nodes[0]!;
    await eventually(
      "the final leader",
      async () =>
        (await cluster.status(leader, { database })).role === "leader",
    );
    const behind = cluster.ids.find((id) => id !== leader)!;
    await using owner = await cluster.connectTo(leader, {
      tls: cluster.tls,
      database,
    });
    await using ann = await cluster.connectTo(behind, login);
    await ann.put("a", "");
    const { lease } = await new LowLevel(owner).grant({ ttlMs: 600_000 });
    // The node can still forward writes, but receives no entries.
    cluster.proxy(leader, behind).pause();
    await owner.put("b", "of root", { lease });
    await assertRejects(
      () => new LowLevel(ann).revoke(lease, { timeoutMs: 500 }),
      OutcomeUnknownError,
    );
    cluster.reconnect(behind);
    assertEquals((await owner.get("b"))?.text(), "of root");
  },
);

clusterTest(
  "database users: the client logs in again when the nodes no longer accept its token",
  { secure: true, nodes: 1, inProcess: true },
  async (cluster) => {
    const { root, users, login } = await setUp(cluster);
    await using _root = root;
    await using ann = await connect(cluster.addresses, login);
    await using other = await connect(cluster.addresses, login);
    await ann.put("a", "1");
    // Nodes now refuse the tokens with the same error as after an hour.
    await users.disableAuth();
    await users.enableAuth();
    assertEquals(await other.count({ prefix: "a", partial: true }), 1);
    // This client first uses its token to look for a node.
    await cluster.stop("node1");
    await cluster.restart("node1");
    await ann.put("a", "2", { timeoutMs: 20_000 });
  },
);

clusterTest(
  "database users: the database of a user can have shards",
  { secure: true, nodes: 1, inProcess: true },
  async (cluster) => {
    const { root, users, login } = await setUp(cluster);
    await using _root = root;
    await root.databases.delete("orders");
    await root.databases.create("orders", { shards: 2 });
    await users.grantPermission(
      "r",
      "readWrite",
      { prefix: "" },
      { database: "orders" },
    );
    await using ann = await connect(cluster.addresses, login);
    await Promise.all([..."abcdef"].map((key) => ann.put(key, "")));
    assertEquals([await ann.count(), await root.count()], [6, 0]);
  },
);

clusterTest(
  "database users: without permissions for a database, a user can't use its leases or its quota",
  { secure: true, nodes: 1, inProcess: true },
  async (cluster) => {
    const { root, users, login } = await setUp(cluster);
    await using _root = root;
    const database = "shop";
    await root.databases.create(database);
    await using owner = await connect(cluster.addresses, {
      tls: cluster.tls,
      database,
    });
    await using ann = await connect(cluster.addresses, { ...login, database });
    const { lease } = await new LowLevel(owner).grant({ ttlMs: 600_000 });
    await owner.put("b", "");
    await root.databases.setQuota(database, { requestsPerSecond: 1 });
    const writes = [
      () => new LowLevel(ann).grant({ ttlMs: 5000 }),
      () => new LowLevel(ann).keepAlive(lease),
      () => new LowLevel(ann).revoke(lease),
    ];
    const reads = [
      () => new LowLevel(ann).timeToLive(lease),
      () => new LowLevel(ann).transact({}),
      () => ann.count(),
    ];
    for (const call of [...writes, ...reads]) {
      assertEquals(await outcomeOf(call), "PERMISSION_DENIED", String(call));
    }
    assertEquals((await ann.status()).keys, 0);
    await owner.get("b");
    await users.grantPermission("r", "read", { prefix: "" }, { database });
    for (const call of writes) {
      assertEquals(await outcomeOf(call), "PERMISSION_DENIED", String(call));
    }
  },
);

clusterTest(
  "database users: a user imports into its empty database, and is told that revisions can recur",
  { secure: true, nodes: 1, inProcess: true },
  async (cluster) => {
    await using _root = (await setUp(cluster)).root;
    const ca = cluster.path("ann-ca.crt");
    await Deno.writeTextFile(ca, cluster.tls.ca);
    const login = { DKV_CA: ca, DKV_USER: "ann", DKV_PASSWORD: PASSWORD };
    const env = { ...endpoints(cluster), ...login };
    const input = '{"revision":9}\n{"key":"a","value":"1"}\n';
    const { code, err } = await runDkv(["import", "-"], { env, input });
    assertEquals([code, err.includes("can recur")], [0, true], err);
    const { out } = await runDkv(["export", "a", "--partial"], { env });
    const [head = "", record] = out.split("\n");
    assertEquals(
      [JSON.parse(head).revision, record],
      [2, input.split("\n")[1]],
    );
  },
);
