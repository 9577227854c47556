/** The bytes of `dkv top`, for each way in which a client can read or write. */

import { assert, assertEquals } from "@std/assert";
import { Admin } from "../../client/admin.ts";
import { type Client, connect } from "../../client/client.ts";
import { LowLevel } from "../../client/low_level.ts";
import { clusterTest, type TestCluster } from "../harness/cluster.ts";
import { endpoints, run } from "../harness/dkv.ts";
import { outputOf } from "../harness/outcome.ts";
import { TOKEN } from "./denokv/process.ts";
import { EtcdClient } from "./etcd/client.ts";

/** So large that keys and other overhead vanish when a number of values is rounded. */
const VALUE_BYTES = 30_000;
const VALUE = "x".repeat(VALUE_BYTES);

interface Stage {
  readonly kv: Client;
  readonly database: string;
  readonly cluster: TestCluster;
}

/** A way to move data, and how many values it reads and writes. */
interface Path {
  readonly values: [read: number, written: number];
  readonly shards?: number;
  run(stage: Stage): Promise<unknown>;
}

const bytes = (text: string) => new TextEncoder().encode(text);

async function first<Item>(items: AsyncIterable<Item>) {
  for await (const item of items) return item;
}

/** Each path has a database of its own, on one of three nodes, so that most calls are proxied. */
const PATHS: Record<string, Path> = {
  "get and getMany": {
    values: [3, 2],
    async run({ kv }) {
      await kv.atomic().put("a", VALUE).put("b", VALUE).commit();
      await kv.get("a");
      await kv.getMany(["a", "b"]);
    },
  },
  "unary calls on each node": {
    values: [3, 3],
    async run({ cluster, database }) {
      const key = bytes("a");
      for (const id of cluster.ids) {
        await cluster.call(
          id,
          "KeyValue.Put",
          { key, value: bytes(VALUE) },
          { database },
        );
        await cluster.call(id, "KeyValue.Get", { key }, { database });
      }
    },
  },
  "a list of shards": {
    values: [8, 8],
    shards: 2,
    async run({ kv }) {
      for (const key of "abcdefgh") await kv.put(key, VALUE);
      await Array.fromAsync(kv.list({ prefix: "" }));
    },
  },
  "a read inside a write": {
    values: [1, 2],
    async run({ kv }) {
      await kv.put("a", VALUE);
      await new LowLevel(kv).transact({
        then: [
          { type: "get", key: "a" },
          { type: "put", key: "b", value: VALUE },
        ],
      });
    },
  },
  "a query of an index": {
    values: [1, 1],
    async run({ kv }) {
      const index = { prefix: "u/", name: "city" };
      await kv.indexes.create({ ...index, fields: ["city"] });
      await kv.put("u/1", JSON.stringify({ city: "Oslo", text: VALUE }));
      await Array.fromAsync(
        new LowLevel(kv).indexes.query(index, { equals: ["Oslo"] }),
      );
    },
  },
  "a watch": {
    values: [1, 1],
    async run({ kv }) {
      const { revision } = await kv.put("a", VALUE);
      await first(kv.watch({ key: "a", from: revision }));
    },
  },
  "a queue": {
    values: [1, 1],
    async run({ kv }) {
      await kv.queue("mail").enqueue(VALUE);
      const { promise, resolve } = Promise.withResolvers<void>();
      const listener = await kv.queue("mail").listen(() => resolve());
      await promise;
      await listener.stop();
    },
  },
};

/** The values that the clients of a database have read and written, according to `top`. */
async function valuesOf(kv: Client, database: string): Promise<number[]> {
  return await Promise.all((["read", "written"] as const).map(async (sort) => {
    const { clients } = await new Admin(kv).top({ sort });
    const row = clients.find((client) => client.database === database);
    assertEquals(row?.address, "127.0.0.1");
    return Math.round(row![`${sort}Bytes`]! / VALUE_BYTES);
  }));
}

clusterTest(
  "top: it counts the bytes of dkv's API once",
  { inProcess: true },
  async (cluster) => {
    await using root = await connect(cluster.addresses, { timeoutMs: 30_000 });
    for (const [name, path] of Object.entries(PATHS)) {
      const database = name.toLowerCase().replaceAll(" ", "-");
      await root.databases.create(database, {
        replicas: 1,
        ...path.shards && { shards: path.shards },
      });
      await using kv = await connect(cluster.addresses, {
        database,
        timeoutMs: 30_000,
      });
      await path.run({ kv, database, cluster });
      assertEquals(await valuesOf(root, database), path.values, name);
    }
  },
);

clusterTest(
  "top: it counts the bytes of etcd's API once",
  { inProcess: true },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    using etcd = await EtcdClient.open(cluster.address("node1"));
    const [key, value] = [bytes("app/a"), bytes(VALUE)];
    const range = { key: bytes("app/"), range_end: bytes("app0") };
    await etcd.call("KV.Put", { key, value });
    // Each of these reads the value once.
    await etcd.call("KV.Range", { key });
    await etcd.call("KV.Range", range);
    await Array.fromAsync(etcd.stream("KV.RangeStream", range));
    await etcd.call("KV.Txn", { success: [{ request_range: range }] });
    const { header } = await etcd.call("KV.Put", { key, value, prev_kv: true });
    const { revision } = header as { revision: string };
    await etcd.call("KV.DeleteRange", { ...range, prev_kv: true });
    const { promise, resolve } = Promise.withResolvers<void>();
    const watch = etcd.duplex("Watch.Watch", {
      onMessage: ({ created }) => created || resolve(),
      onEnd() {},
    });
    watch.send({ create_request: { ...range, start_revision: revision } });
    await promise;
    watch.cancel();
    assertEquals(await valuesOf(kv, "default"), [7, 2]);

    await kv.put("busy", "");
    for (let at = 0; at < 20; at++) await kv.get("busy");
    const firstRow = async (...flags: string[]) => {
      const { out } = await run(["top", ...flags], {
        env: endpoints(cluster),
        inProcess: true,
      });
      return out.split("\n")[1]!;
    };
    assert((await firstRow()).endsWith(" busy"));
    assert((await firstRow("--sort", "bytes")).endsWith(" app/a"));
  },
);

clusterTest("top: it counts the bytes of Deno KV's API once", {
  inProcess: true,
  kvConnect: {},
}, async (cluster) => {
  await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
  const program = `
      using db = await Deno.openKv(Deno.args[0]);
      await db.set(["a"], "x".repeat(${VALUE_BYTES}));
      await db.get(["a"]);
      await Array.fromAsync(db.list({ prefix: [] }));
      for await (const _ of db.watch([["a"]])) break;`;
  await outputOf(["eval", "--unstable-kv", program, cluster.httpUrl("node1")], {
    env: { DENO_KV_ACCESS_TOKEN: TOKEN },
  });
  assertEquals(await valuesOf(kv, "default"), [3, 1]);
});
