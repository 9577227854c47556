/**
 * `deno task torture deletes`: makes the largest atomic delete in all shards at once. The nodes
 * must keep their leaders, and stay within their memory.
 *
 *     deno task torture deletes -- --shards 16 --nodes 3 --bytes 100
 *
 * @module
 */

import { assertEquals, assertLess } from "@std/assert";
import { LIMITS, MIB } from "../../base/limits.ts";
import { BECAME_LEADER } from "../../base/monitoring/log.ts";
import { connect } from "../../mod.ts";
import { ENTRY_OVERHEAD_BYTES } from "../../store/indexes/entries.ts";
import { TestCluster } from "../harness/cluster.ts";
import { peakBytesOf } from "../harness/memory.ts";
import { optionsOf } from "../harness/options.ts";

const MEMORY_BYTES = 512 * MIB;
const PUT_BYTES = 200_000;
const options = optionsOf({
  shards: 16,
  nodes: 3,
  /** The size of each key. */
  bytes: 100,
});
/** See `store/deletes/delete_cost.ts`. */
const count = Math.floor(
  LIMITS.derivedBytesMax / 2 / (options.bytes + ENTRY_OVERHEAD_BYTES),
);

await using cluster = await TestCluster.start({
  nodes: options.nodes,
  takesLongKeys: options.bytes > LIMITS.keyBytesMax,
  settings: { memoryBytesMax: MEMORY_BYTES },
});
await using main = await connect(cluster.addresses, { timeoutMs: 600_000 });
await main.databases.create("large", { shards: options.shards });
await using kv = await connect(cluster.addresses, {
  database: "large",
  timeoutMs: 600_000,
});

/** One prefix in each shard. The first write of every shard gets the same revision. */
async function findPrefixes(): Promise<string[]> {
  const prefixes: string[] = [];
  for (let tenant = 0, first; prefixes.length < options.shards; tenant++) {
    const { revision } = await kv.put(`${tenant}/first`, "");
    if (revision === (first ??= revision)) prefixes.push(`${tenant}/k`);
  }
  return prefixes;
}

async function load(prefix: string): Promise<void> {
  for (let at = 0; at < count;) {
    const puts = kv.atomic();
    const end = Math.min(count, at + Math.min(1000, PUT_BYTES / options.bytes));
    while (at < end) puts.put(`${prefix}${at++}`.padEnd(options.bytes), "v");
    await puts.commit();
  }
}

const prefixes = await findPrefixes();
for (const prefix of prefixes) await load(prefix);
const pids = cluster.ids.map((id) => cluster.node(id).pid);
const before = await Promise.all(pids.map((pid) => peakBytesOf(pid, "reset")));
const oldLines = new Set(cluster.ids.flatMap((id) => cluster.linesOf(id)));
const beganMs = performance.now();
await Promise.all(
  prefixes.map((prefix) =>
    kv.atomic().deleteRange({ prefix, partial: true }).commit()
  ),
);
for (const id of cluster.ids) {
  await using one = await cluster.connectTo(id, {
    database: "large",
    timeoutMs: 600_000,
  });
  for (const prefix of prefixes) {
    assertEquals(await one.count({ prefix, partial: true }), 0);
  }
}
const seconds = Math.round((performance.now() - beganMs) / 1000);
const peaks = await Promise.all(pids.map((pid) => peakBytesOf(pid)));
const inMib = (sizes: number[]) =>
  sizes.map((bytes) => Math.round(bytes / MIB));
console.log(`${options.shards} deletes of ${count} keys in ${seconds} s`);
console.log(`MiB of memory: ${inMib(before)} before, at most ${inMib(peaks)}`);
const elections = cluster.ids.flatMap((id) => cluster.linesOf(id))
  .filter((line) => line.includes(BECAME_LEADER) && !oldLines.has(line));
assertEquals(elections, []);
assertLess(Math.max(...peaks), MEMORY_BYTES);
