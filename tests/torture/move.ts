/**
 * `deno task torture move`: moves a database to another node while clients use it. Takes about two
 * minutes.
 *
 *     deno task torture move -- --keys 1000000 --clients 64
 *
 * The node that leads the database is drained, so the leadership moves, too. Fails if a request
 * fails, or if a key is missing afterwards. Prints the longest wait of each kind of client. Clients
 * with plain gRPC stay with one node and never retry.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { connect } from "../../client/client.ts";
import { eventually, TestCluster } from "../harness/cluster.ts";
import { closedLoop } from "../../cli/load.ts";
import { optionsOf } from "../harness/options.ts";

const DATABASE = "orders";
const TIMEOUT_MS = 30_000;
const VALUE = new Uint8Array(100).fill(120);

const { keys, clients } = optionsOf({ keys: 1_000_000, clients: 64 });

/** Keeps `inFlight` requests in flight until `signal` is aborted. */
async function load(
  request: (key: string) => Promise<unknown>,
  { inFlight, signal }: { inFlight: number; signal: AbortSignal },
): Promise<string> {
  const issue = (_: number, caller: number) => request(`busy/${caller}`);
  const { count, maxMs } = await closedLoop(issue, { inFlight, signal });
  assert(count > 0);
  return `${count} requests, longest wait ${Math.round(maxMs)} ms`;
}

await using cluster = await TestCluster.start({ nodes: 4 });
await cluster.leader();
await using admin = await connect(cluster.addresses);
await admin.databases.create(DATABASE);
await using kv = await connect(cluster.addresses, {
  database: DATABASE,
  timeoutMs: TIMEOUT_MS,
});
const fill = (n: number) => kv.put(`key/${n}`, VALUE);
await closedLoop(fill, { count: keys, inFlight: 2000 });
const shard = async () => {
  const { databases: all } = await admin.databases.list();
  return all.find(({ name }) => name === DATABASE)!.shards[0]!;
};
const leader = (await shard()).nodes[0]!;
const stop = new AbortController();
const many = { inFlight: clients, signal: stop.signal };
const loads = new Map([
  ["writes", load((key) => kv.put(key, key), many)],
  ["reads", load((key) => kv.get(key), many)],
]);
for (const id of cluster.ids) {
  const put = (key: string) =>
    cluster.call(
      id,
      "KeyValue.Put",
      { key: Buffer.from(key) },
      { database: DATABASE, timeoutMs: TIMEOUT_MS },
    );
  loads.set(`plain gRPC to ${id}`, load(put, { ...many, inFlight: 1 }));
}
const startMs = performance.now();
await admin.databases.drain(leader, true);
await eventually("the move", async () => {
  const { nodes, isMoving } = await shard();
  return !nodes.includes(leader) && !isMoving;
}, 300_000);
const seconds = ((performance.now() - startMs) / 1000).toFixed(1);
stop.abort();
console.log(`moved ${keys} keys from ${leader} in ${seconds} s`);
for (const [name, result] of loads) console.log(`  ${name}: ${await result}`);
assertEquals(await kv.count({ prefix: "key/" }), keys);
