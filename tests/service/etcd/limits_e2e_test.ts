/**
 * Large but ordinary use of etcd's API. etcd 3.5.30 accepts all of it with its default settings.
 */

import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { connect } from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { clusterTest, eventually } from "../../harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";
import { createDatabase } from "../../harness/kinds.ts";
import { GatewayClient } from "./gateway_client.ts";

interface KeyValue {
  key: Buffer;
  value: Buffer;
}

/** The fields of all responses. */
interface Response {
  header: { revision: string };
  kvs: KeyValue[];
  prev_kvs: KeyValue[];
  count: string;
  succeeded: boolean;
  responses: Record<string, Response>[];
  ID: string;
  keys: Buffer[];
  leases: object[];
}

/** Of the largest keys and values. */
const SIZES = [[40, 1_568_000], [4096, 1]] as const;
const VALUES = 140;
const VALUE_BYTES = 500_000;

const times = <T>(length: number, make: (at: number) => T) =>
  Array.from({ length }, (_, at) => make(at));
const under = (prefix: string) => ({
  key: Buffer.from(`${prefix}/`),
  range_end: Buffer.from(`${prefix}0`),
});
const entryOf = (at: number) => ({
  key: Buffer.from(`big/${100 + at}`),
  // Only the last byte differs, and orders the values against their keys.
  value: Buffer.alloc(VALUE_BYTES, 1).fill(VALUES - at, VALUE_BYTES - 1),
});

function callerOf(client: GrpcClient, database = "default") {
  const options = { timeoutMs: 60_000, metadata: { "dkv-database": database } };
  return (name: string, request: object) =>
    client.unary<Response>(name, request, options);
}

function assertEntries(found: KeyValue[], numbers = times(VALUES, (at) => at)) {
  assertEquals(found.length, numbers.length);
  for (const [at, number] of numbers.entries()) {
    const { key, value } = entryOf(number);
    assert(
      key.equals(found[at]!.key) && value.equals(found[at]!.value),
      `entry ${at}`,
    );
  }
}

clusterTest(
  "etcd limits: 70 MB written at once and read in one response, through a node without a replica",
  { nodes: 2 },
  async (cluster) => {
    const database = await createDatabase(cluster, {
      name: "far",
      replicas: 1,
    });
    const leader = await database.leaderOf("big");
    const proxy = cluster.address(cluster.ids.find((id) => id !== leader)!);
    using client = await GrpcClient.open(proxy, ETCD_API);
    const call = callerOf(client, "far");
    const all = under("big");
    await call("KV.Put", entryOf(7));
    await Promise.all(times(VALUES, (at) => call("KV.Put", entryOf(at))));
    const { header } = await call("KV.Put", entryOf(9));
    assertEntries((await call("KV.Range", all)).kvs);
    for (
      const [number, options] of [
        [0, { sort_order: "ASCEND" }],
        [VALUES - 1, { sort_order: "DESCEND" }],
        [7, { sort_order: "ASCEND", sort_target: "CREATE" }],
        [VALUES - 1, { sort_order: "ASCEND", sort_target: "VALUE" }],
        [9, { min_mod_revision: header.revision }],
      ] as const
    ) {
      const request_range = { ...all, limit: 1, ...options };
      assertEntries((await call("KV.Range", request_range)).kvs, [number]);
      const { responses } = await call("KV.Txn", {
        success: [{ request_range }],
      });
      assertEntries(responses[0]!.response_range!.kvs, [number]);
    }
    const { responses } = await call("KV.Txn", {
      success: [
        { request_delete_range: { key: entryOf(0).key, prev_kv: true } },
        { request_range: { ...all, sort_target: "VALUE" } },
      ],
    });
    const rest = times(VALUES - 1, (at) => at + 1);
    assertEntries(responses[0]!.response_delete_range!.prev_kvs, [0]);
    assertEntries(responses[1]!.response_range!.kvs, rest.toReversed());
    assertEntries(
      (await call("KV.DeleteRange", { ...all, prev_kv: true })).prev_kvs,
      rest,
    );
  },
);

clusterTest("etcd limits: sizes and counts", { nodes: 1 }, async (cluster) => {
  using client = await GrpcClient.open(cluster.addresses[0]!, ETCD_API);
  await checkSizes(client);
  await checkRangeStream(client);
  await checkStreams(client);
  await checkGatewayBurst(cluster.addresses[0]!);
  await checkObserver(client, cluster.addresses);
});

/** An observer continues after 150,000 keys of its election are deleted at once. */
async function checkObserver(client: GrpcClient, addresses: string[]) {
  await using kv = await connect(addresses, { timeoutMs: 60_000 });
  for (const part of "xyz") {
    await Promise.all(times(50_000, (at) => kv.put(`e/${part}${at}`, "")));
  }
  const observed: string[] = [];
  const observer = client.stream("Election.Observe", {
    name: Buffer.from("e"),
  });
  observer.on("error", () => {}).on(
    "data",
    ({ kv }) => observed.push(kv.value),
  );
  const { lease } = await new LowLevel(kv).grant({ ttlMs: 600_000 });
  await kv.put("e/a", "first", { lease });
  await eventually("a leader", () => observed.length === 1);
  await kv.deleteRange({ prefix: "e/" });
  await kv.put("e/b", "second", { lease });
  await eventually("the next leader", () => observed.length === 2);
  assertEquals(observed.join(), "first,second");
  observer.cancel();
}

/** Together, the bodies exceed the memory that a node has for requests. */
async function checkGatewayBurst(address: string): Promise<void> {
  const value = Buffer.alloc(1_000_000).toString("base64");
  const body = JSON.stringify({ key: btoa("burst"), value });
  const gateway = new GatewayClient(`http://${address}`);
  await Promise.all(times(150, () => gateway.call("KV.Put", body)));
}

async function checkSizes(client: GrpcClient): Promise<void> {
  const call = callerOf(client);
  for (const [keyBytes, valueBytes] of SIZES) {
    const key = Buffer.alloc(keyBytes, 1);
    const value = Buffer.alloc(valueBytes, 2);
    await call("KV.Put", { key, value });
    const [found] = (await call("KV.Range", { key })).kvs;
    assert(found?.key.equals(key) && found.value.equals(value));
  }
  const value = Buffer.from("v");
  const { ID } = await call("Lease.LeaseGrant", { TTL: 600 });
  const put = (key: string) => ({
    request_put: { key: Buffer.from(key), value, lease: ID },
  });
  for (const round of "abc") {
    const puts = (i: number) => times(64, (j) => put(`n/${round}/${i}/${j}`));
    const success = times(64, (i) => ({ request_txn: { success: puts(i) } }));
    await call("KV.Txn", { success });
  }
  const { keys } = await call("Lease.LeaseTimeToLive", { ID, keys: true });
  assertEquals(new Set(keys.map(String)).size, 3 * 64 * 64);
  assertEquals((await call("Lease.LeaseLeases", {})).leases, [{ ID }]);
  const compare = [
    { ...under("n"), target: "VALUE", value },
    ...times(127, () => ({ ...under("n"), target: "VERSION", version: 1 })),
  ];
  for (const success of [[], [put("x")]]) {
    assert((await call("KV.Txn", { compare, success })).succeeded);
  }
}

/** The stream also outlives a compaction of its revision. */
async function checkRangeStream(client: GrpcClient): Promise<void> {
  const call = callerOf(client);
  await Promise.all(times(VALUES, (at) => call("KV.Put", entryOf(at))));
  const stream = client.stream("KV.RangeStream", under("big"));
  const watch = client.duplex("Watch.Watch", {});
  const watched: { events: { prev_kv: KeyValue }[] }[] = [];
  watch.on("data", (response) => watched.push(response));
  watch.write({ create_request: { ...under("big"), prev_kv: true } });
  await eventually("the watch", () => watched.length === 1);
  const parts: Response[] = [];
  for await (const { range_response } of stream) {
    if (parts.push(range_response) > 1) continue;
    const { header } = await call("KV.DeleteRange", {
      key: Buffer.of(0),
      range_end: Buffer.of(0),
    });
    await eventually("the deletes", () => watched.length === 2, 60_000);
    assertEntries(watched[1]!.events.map(({ prev_kv }) => prev_kv));
    watch.cancel();
    await call("KV.Compact", { revision: header.revision });
  }
  assertEntries(parts.flatMap(({ kvs }) => kvs));
  assertEquals(parts.findIndex(({ header }) => header), parts.length - 1);
  assertEquals(parts.at(-1)!.count, String(VALUES));
  assert(parts.at(-1)!.kvs.length > 0, "Kubernetes 1.37 stops at the last key");
}

async function checkStreams(client: GrpcClient): Promise<void> {
  const call = callerOf(client);
  const { ID } = await call("Lease.LeaseGrant", { TTL: 600 });
  const create = { create_request: under("w") };
  let missing = 0;
  const open = (name: string, request: object, count: number) => {
    const stream = client.duplex(name, {});
    stream.on("data", ({ canceled }) => missing -= canceled ? 0 : 1);
    missing += count;
    times(count, () => stream.write(request));
    return stream;
  };
  const streams = [
    open("Lease.LeaseKeepAlive", { ID }, 5000),
    open("Watch.Watch", create, 11_000),
    ...times(2100, () => open("Watch.Watch", create, 1)),
  ];
  await eventually("all responses", () => missing === 0, 60_000);
  await call("KV.Range", under("w"));
  for (const stream of streams) stream.cancel();
  await call("KV.Range", under("w"));
}
