/** Writes whose first response is lost, and copies of writes that arrive late, on a real node. */

import { assertEquals } from "@std/assert";
import { Admin } from "../../../client/admin.ts";
import { type Client, connect } from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { Connections } from "../../../client/transport/connections.ts";
import { callOf, Endpoint } from "../../../client/transport/endpoint.ts";
import { Users } from "../../../client/users.ts";
import { hasCode } from "../../../base/errors.ts";
import { NO_BYTES } from "../../../base/encoding/protobuf.ts";
import {
  CLUSTER_METHODS,
  DATABASES_METHODS,
  HISTORY_METHODS,
  KEY_VALUE_METHODS,
} from "../../../proto/generated/kvstore_client.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  TestCluster,
} from "../../harness/cluster.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { CLUSTER_NEEDS, needs } from "../../harness/needs.ts";
import { Proxy } from "../../harness/proxy.ts";
import { rawCalls } from "../../harness/raw_calls.ts";
import { rejectsWith } from "../helpers.ts";

/** Runs a write, and breaks its connection instead of passing on the first response. */
type Lose = <Result>(write: (kv: Client) => Promise<Result>) => Promise<Result>;

const LARGE = "x".repeat(5000);

clusterTest(
  "session: a retry gets the first result, and a late copy has no effect",
  { ...ONE_NODE, kvConnect: {} },
  async (cluster) => {
    const [address = ""] = cluster.addresses;
    await using direct = await connect(address, { timeoutMs: 30_000 });
    await using proxy = new Proxy(address);
    await using kv = await connect(proxy.address, { timeoutMs: 30_000 });
    const lose: Lose = async (write) => {
      await kv.put("warm", "up");
      const { appliedIndex } = await direct.status();
      let isLost = false;
      proxy.before("back", async () => {
        if (isLost) return;
        isLost = (await direct.status()).appliedIndex > appliedIndex;
        if (isLost) throw new Error("The response is lost");
      });
      const result = await write(kv);
      assertEquals(isLost, true);
      return result;
    };
    await retriedWritesOfKeys(direct, lose);
    await retriedAdministration(direct, lose);
    await lateCopies(direct, address);
    const token = await lose((kv) =>
      new Users(kv).addTokenUser("web", { database: "default" })
    );
    await new Users(direct).add("root", "secret");
    await new Users(direct).enableAuth();
    const response = await fetch(cluster.httpUrl("node1"), {
      method: "POST",
      headers: { authorization: `Bearer ${token}` },
      body: JSON.stringify({ supportedVersions: [2] }),
    });
    assertEquals(response.status, 200, await response.text());
  },
);

clusterTest(
  "session: a forgotten write is never applied again, and a forgotten client goes on",
  ONE_NODE,
  async (cluster) => {
    using _limits = smallerLimits({ sessionsMax: 1, sessionIdleMsMin: 0 });
    const [address = ""] = cluster.addresses;
    await using direct = await connect(address, { timeoutMs: 30_000 });
    await using proxy = new Proxy(address);
    await using kv = await connect(proxy.address, { timeoutMs: 30_000 });
    // Each write of one client evicts the session of the other client.
    for (let count = 1; count <= 3; count++) {
      await new LowLevel(kv).grant({ ttlMs: 600_000 });
      await direct.put("other", "");
      await new Users(kv).addRole(`role${count}`);
      await direct.put("other", "");
      assertEquals(await kv.increment("count"), count);
      await direct.put("other", "");
    }

    const loseAndEvict = async (
      write: () => Promise<unknown>,
      isApplied: () => Promise<boolean>,
    ) => {
      let isLost = false;
      proxy.before("back", async () => {
        if (isLost || !await isApplied()) return;
        isLost = true;
        await direct.put("other", "");
        throw new Error("The response is lost");
      });
      const error = await rejectsWith("OUTCOME_UNKNOWN", write());
      assertEquals(hasCode(error.cause, "SESSION_EXPIRED"), true);
    };
    const count = async () => (await direct.get("count"))?.text();
    await loseAndEvict(
      () => kv.increment("count"),
      async () => await count() === "4",
    );
    assertEquals(await count(), "4");
    const hasShop = async () =>
      (await direct.databases.list()).databases.length === 2;
    await loseAndEvict(() => kv.databases.create("shop"), hasShop);
    assertEquals(await kv.increment("count"), 5);
  },
);

clusterTest(
  "session: a client learns the log index through a node without a replica",
  { nodes: 2, inProcess: true },
  async (cluster) => {
    using _limits = smallerLimits({ sessionsMax: 1, sessionIdleMsMin: 0 });
    const options = { timeoutMs: 30_000, database: "shop" };
    await using admin = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await admin.databases.create("shop", { replicas: 1 });
    const proxies: boolean[] = [];
    // Each client evicts the session of the one before it. A unary call's error has no index, so a
    // client that couldn't ask for the index would be refused until its timeout.
    for (const id of [...cluster.ids, ...cluster.ids]) {
      await using kv = await cluster.connectTo(id, options);
      await new LowLevel(kv).grant({ ttlMs: 600_000 });
      proxies.push((await kv.status()).proxies);
    }
    assertEquals(proxies.filter(Boolean).length, 2);

    await using first = await cluster.connectTo(
      cluster.ids[proxies.indexOf(true)]!,
      options,
    );
    await first.put("a", "");
    await admin.databases.delete("shop");
    await admin.databases.create("shop", { replicas: 1 });
    await rejectsWith("DATABASE_REPLACED", first.put("a", ""));
  },
);

async function retriedWritesOfKeys(direct: Client, lose: Lose): Promise<void> {
  const options = { returnPrevious: true };
  await direct.put("job/1", LARGE, { ttlMs: 600_000 });
  await direct.expire("job/1", 900_000);
  const before = await direct.get("job/1");
  const put = await lose((kv) => kv.put("job/1", LARGE, options));
  assertEquals(put.previous, before);
  const appended = await lose((kv) => kv.append("job/1", "y"));
  assertEquals(appended.value.length, LARGE.length + 1);
  await rejectsWith("KEY_NOT_FOUND", lose((kv) => kv.rename("none", "job/2")));

  const { revision: fromRevision } = await direct.put("job/2", LARGE);
  const entries = await Array.fromAsync(direct.list({ prefix: "job/" }));
  const deleted = await lose((kv) =>
    kv.deleteRange({ prefix: "job/" }, options)
  );
  assertEquals(deleted.previous, entries);
  const range = { start: encode("job/"), end: encode("job0") };
  const revert = { range, fromRevision, toRevision: deleted.revision! };
  const { reverted, next } = await lose((kv) =>
    rawCalls(kv).call(HISTORY_METHODS.Revert, revert, { write: true })
  );
  assertEquals([reverted, next], [2, NO_BYTES]);
}

async function retriedAdministration(
  direct: Client,
  lose: Lose,
): Promise<void> {
  const grant = (kv: Client) =>
    new LowLevel(kv).grant({ lease: 7n, ttlMs: 600_000 });
  const { revision } = await direct.put("a", "1");
  const twice = [
    ["LEASE_EXISTS", grant],
    ["LEASE_NOT_FOUND", (kv) => new LowLevel(kv).revoke(7n)],
    ["REVISION_COMPACTED", (kv) => new Admin(kv).compact(revision)],
    ["ROLE_EXISTS", (kv) => new Users(kv).addRole("staff")],
    ["DATABASE_EXISTS", (kv) => kv.databases.create("shop")],
    ["DATABASE_NOT_FOUND", (kv) => kv.databases.delete("shop")],
  ] as const satisfies [string, (kv: Client) => Promise<unknown>][];
  for (const [code, write] of twice) {
    await lose<unknown>(write);
    await rejectsWith(code, lose<unknown>(write));
  }
}

async function lateCopies(kv: Client, address: string): Promise<void> {
  const connections = new Connections([address]);
  using _close = { [Symbol.dispose]: () => connections.close() };
  const node = new Endpoint(connections.all[0]!);
  await kv.databases.create("reports");
  const deletion = callOf(DATABASES_METHODS.ChangeDatabases, {
    type: "delete",
    value: "reports",
  });
  await node.call(deletion, { writeId: "ab/1/1" });
  await kv.databases.create("reports");
  await node.call(deletion, { writeId: "ab/1/1" });
  const { databases } = await kv.databases.list();
  assertEquals(databases.map(({ name }) => name), ["default", "reports"]);

  const { ChangeMembers } = CLUSTER_METHODS;
  const add = callOf(ChangeMembers, { nodeId: "n2", add: "127.0.0.1:1" });
  await node.call(add, { writeId: "ab/2/1" });
  const removal = { nodeId: "n2", remove: true };
  await rawCalls(kv).call(ChangeMembers, removal, { write: true });
  await node.call(add, { writeId: "ab/2/1" });
  assertEquals((await kv.status()).members.length, 1);

  // The client has given up write 4, while write 3 is still unsettled.
  const { Grant } = KEY_VALUE_METHODS;
  await node.call(callOf(Grant, { lease: 0n, ttlMs: 600_000 }), {
    writeId: "ab/5/3;given-up=1",
  });
  const late = { writeId: "ab/4/3" };
  await rejectsWith("OUT_OF_ORDER", node.call(add, late));
  await rejectsWith("OUT_OF_ORDER", node.call(deletion, late));
  assertEquals((await kv.status()).members.length, 1);
  await rejectsWith("MALFORMED", node.call(add, { writeId: "2" }));
}

function encode(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

needs(
  CLUSTER_NEEDS,
  "session: unclosed clients lose their idle connections, and can go on",
  async () => {
    using _limits = smallerLimits({ idleConnectionsMax: 2 });
    await using cluster = await TestCluster.start(ONE_NODE);
    await using stack = new AsyncDisposableStack();
    const clients: Client[] = [];
    while (clients.length < 20) {
      const kv = stack.use(await connect(cluster.addresses));
      await kv.increment("count");
      clients.push(kv);
    }
    await eventually(
      "the node has closed most connections",
      async () => await cluster.metric("node1", "dkv_connections") <= 5,
    );
    for (const [at, kv] of clients.entries()) {
      assertEquals(await kv.increment("count"), 21 + at);
    }
  },
);
