/**
 * Large reads on real nodes. `deno task bench stall` measures how long small requests wait
 * meanwhile.
 */

import { assert, assertEquals } from "@std/assert";
import { Writer } from "../../base/encoding/protobuf.ts";
import { clusterTest, type TestCluster } from "../harness/cluster.ts";
import {
  createDatabase,
  createKinds,
  type TestDatabase,
} from "../harness/kinds.ts";
import { RawClient } from "../harness/raw_http2.ts";

const VALUE_BYTES = 10_000;
const KEY = "big/";

/** Writes to the part of the database that has `KEY`. */
async function fill(database: TestDatabase, bytes: number): Promise<void> {
  await using kv = await database.connect();
  const keys: string[] = [];
  for (let at = 0; keys.length < bytes / VALUE_BYTES; at++) {
    if (database.partOf(KEY + at) === database.partOf(KEY)) keys.push(KEY + at);
  }
  const value = new Uint8Array(VALUE_BYTES);
  while (keys.length > 0) {
    await Promise.all(keys.splice(0, 100).map((key) => kv.put(key, value)));
  }
}

/** Adds a call of etcd's `Range`, and returns the id of its stream. */
function read(
  client: RawClient,
  database: TestDatabase,
  { end = "big0", timeout = "120S" } = {},
): number {
  const writer = new Writer();
  writer.latin1(1, KEY);
  writer.latin1(2, end);
  const more = ["dkv-database", database.partOf(KEY), "grpc-timeout", timeout];
  return client.call("/etcdserverpb.KV/Range", writer.finish(), { more });
}

clusterTest("large reads: unread ones block no other, in any database", {
  nodes: 1,
  inProcess: true,
}, async (cluster) => {
  const databases = await createKinds(cluster);
  for (const database of databases) await fill(database, 20e6);
  using client = await RawClient.connect(cluster.addresses[0]!);
  for (const database of databases) read(client, database);
  await client.flush();
  // The client grants no window, so each response stops after its beginning.
  const responses = [...client.responses.values()];
  while (responses.some(({ bytes, status }) => bytes === 0 && status === "")) {
    assert(await client.read());
  }
  using other = await RawClient.connect(cluster.addresses[0]!);
  const id = read(other, databases[0]!);
  await other.flush();
  assertEquals((await other.response(id)).status, "0");
  for (const id of client.responses.keys()) {
    client.frames.windowUpdate(id, 64e6);
    await client.flush();
    const { status, bytes } = await client.response(id);
    assertEquals([status, bytes > 20e6], ["0", true]);
  }
});

clusterTest("large reads: small ones overtake them, and the leader stays", {
  nodes: 3,
}, async (cluster) => {
  const database = await createDatabase(cluster, { name: "default" });
  await fill(database, 60e6);
  // A busy machine can cause an election, too, but hardly twice.
  assert(
    await keepsLeader(cluster, database) ||
      await keepsLeader(cluster, database),
  );
});

/** Makes ten large reads at once, and small ones meanwhile. False if there was an election. */
async function keepsLeader(
  cluster: TestCluster,
  database: TestDatabase,
): Promise<boolean> {
  const leader = await cluster.leader();
  const { term } = await cluster.status(leader);
  using client = await RawClient.connect(cluster.address(leader));
  const large = Array.from({ length: 10 }, () => read(client, database));
  await client.flush();
  for (const id of large) {
    while (client.responses.get(id)!.bytes === 0) assert(await client.read());
    const small = read(client, database, { end: "big/1" });
    await client.flush();
    assertEquals((await client.response(small)).status, "0");
    client.frames.windowUpdate(id, 64e6);
    await client.flush();
    const { status, bytes } = await client.response(id);
    assertEquals([status, bytes > 60e6], ["0", true]);
  }
  return (await cluster.status(leader)).term === term;
}

clusterTest("large reads: a node without a replica doesn't collect them", {
  nodes: 2,
}, async (cluster) => {
  const database = await createDatabase(cluster, { name: "far", replicas: 1 });
  await fill(database, 40e6);
  const leader = await database.leaderOf(KEY);
  const proxy = cluster.address(cluster.ids.find((id) => id !== leader)!);
  using client = await RawClient.connect(proxy);
  const large = [read(client, database)];
  await client.flush();
  while (client.responses.get(large[0]!)!.bytes === 0) {
    assert(await client.read());
  }
  // One small read for the other node, and one that this node serves itself.
  for (const partOf of [database.partOf, () => "default"]) {
    const small = read(client, { ...database, partOf }, { end: "big/1" });
    await client.flush();
    assertEquals((await client.response(small)).status, "0");
  }
  large.push(read(client, database), read(client, database));
  for (const id of large) client.frames.windowUpdate(id, 64e6);
  await client.flush();
  for (const id of large) {
    const { status, bytes } = await client.response(id);
    assertEquals([status, bytes > 40e6], ["0", true]);
  }
  // These responses, of 2 MB each, wait on a connection between the nodes that all clients share.
  const unread = Array.from(
    { length: 8 },
    () => read(client, database, { end: "big/118", timeout: "10S" }),
  );
  await client.flush();
  for (const response of unread.map((id) => client.responses.get(id)!)) {
    while (response.bytes === 0 && !response.status) {
      assert(await client.read());
    }
    assertEquals(response.status, "");
  }
  await using other = await database.connect({ addresses: [proxy] });
  assert(await other.get(`${KEY}0`));
});
