/** Calls that reach a node before the node has a connection to a replica of their database. */

import { assertEquals, assertRejects } from "@std/assert";
import { Buffer } from "node:buffer";
import { once } from "node:events";
import { Users } from "../../../client/users.ts";
import { DatabaseRouter } from "../../../service/database_router.ts";
import { clusterTest, eventually } from "../../harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";
import { createDatabase } from "../../harness/kinds.ts";
import { setting, Wire } from "../denokv/wire.ts";

const timeoutMs = 60_000;
const ROOT = { user: "root", password: "secret" };

/** Counts the calls that wait for a replica in the nodes of this process. */
function countWaits(): Disposable & { count: number } {
  const { prototype } = DatabaseRouter;
  const { waitForReplica } = prototype;
  const waits = {
    count: 0,
    [Symbol.dispose]: () => prototype.waitForReplica = waitForReplica,
  };
  prototype.waitForReplica = function (...args) {
    waits.count++;
    return waitForReplica.apply(this, args).finally(() => waits.count--);
  };
  return waits;
}

function putOf(key: string, bytes = 1) {
  return { key: Buffer.from(key), value: Buffer.alloc(bytes) };
}

/** Makes one call of each kind, and in each API. Each promise rejects if its call fails. */
function callEveryApi(
  { own, etcd, wire, url, metadata }: {
    metadata: Record<string, string>;
    own: GrpcClient;
    etcd: GrpcClient;
    wire: Wire;
    url: string;
  },
): Promise<unknown>[] {
  const options = { metadata, timeoutMs };
  const key = Buffer.from("watched");
  const watch = etcd.duplex("Watch.Watch", metadata);
  watch.write({ create_request: { key } });
  const streams = [
    watch,
    etcd.stream("KV.RangeStream", { key }, metadata).on("error", () => {}),
  ];
  return [
    own.unary("KeyValue.Put", putOf("own"), options),
    etcd.unary("KV.Put", putOf("etcd"), options),
    etcd.unary("KV.Put", putOf("large", 500_000), options),
    ...streams.map((one) => once(one, "data").then(() => one.cancel())),
    fetch(`${url}/v3/kv/put`, {
      method: "POST",
      headers: { ...metadata, authorization: metadata["token"]! },
      body: JSON.stringify({ key: btoa("gateway") }),
    }).then(async (response) => {
      const text = await response.text();
      assertEquals(response.status, 200, text);
    }),
    wire.call("atomic_write", { mutations: [setting("A", Buffer.of(1))] })
      .then(({ status, text }) => assertEquals(status, 200, text)),
  ];
}

clusterTest(
  "handler: a restarted node without a replica passes calls on once it has a connection",
  {
    inProcess: true,
    proxied: true,
    kvConnect: {},
    settings: { requestTimeoutMs: timeoutMs },
  },
  async (cluster) => {
    const name = "single";
    const database = await createDatabase(cluster, { name, replicas: 1 });
    const owner = await database.leaderOf("");
    const id = (await cluster.followers()).find((id) => id !== owner)!;
    await using kv = await database.connect({
      ...ROOT,
      addresses: [cluster.address(owner)],
    });
    // Only the token of a user leads Deno KV to another database than `default`.
    const users = new Users(kv);
    const access = await users.addTokenUser("app", { database: name });
    await users.add(ROOT.user, ROOT.password);
    await users.grantRole(ROOT.user, "root");
    await users.enableAuth();
    const { token } = await cluster.call<{ token: string }>(
      id,
      "Users.LogIn",
      ROOT,
      { timeoutMs },
    );
    const metadata = { "dkv-database": name, token };
    const wire = await Wire.open(cluster.httpUrl(id), access);
    await cluster.stop(id);
    cluster.isolate(id);
    await cluster.restart(id);
    await cluster.logLine(id, "listening on");

    using own = await GrpcClient.open(cluster.address(id));
    using etcd = await GrpcClient.open(cluster.address(id), ETCD_API);
    const put = (key: string, options: object) =>
      etcd.unary("KV.Put", putOf(key), { metadata, timeoutMs, ...options });
    await assertRejects(
      () => put("impatient", { metadata: { ...metadata, hasleader: "true" } }),
      Error,
      "UNAVAILABLE",
    );

    using waits = countWaits();
    const abort = new AbortController();
    const cancelled = put("cancelled", { signal: abort.signal }).catch(
      () => {},
    );
    await eventually("a call waits", () => waits.count === 1);
    abort.abort();
    await cancelled;
    await eventually("the cancelled call ends", () => waits.count === 0);

    const url = `http://${cluster.address(id)}`;
    const calls = callEveryApi({ own, etcd, wire, url, metadata });
    await Promise.all([
      ...calls,
      eventually("all calls wait", () => waits.count === calls.length)
        .then(() => cluster.reconnect(id)),
    ]);
    assertEquals(
      await Array.fromAsync(
        kv.list({ prefix: "" }),
        ({ key, version }) => `${key.split("/")[0]} ${version}`,
      ),
      ["denokv 1", "etcd 1", "gateway 1", "large 1", "own 1"],
    );
  },
);
