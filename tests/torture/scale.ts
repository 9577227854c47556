/**
 * `deno task torture scale`: tests the client with many changes and keys, on a three-node cluster.
 * Takes about three minutes.
 *
 *     deno task torture scale -- --changes 100000 --keys 1000000
 *
 *   - A watch must deliver all changes once and in order, while the leader is killed three times.
 *   - `dkv import` imports all keys.
 *   - A client lists all keys. The test prints the highest memory of its process.
 *
 * Fails if a change is lost or repeated, or if a key is missing.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { type Client, connect } from "../../client/client.ts";
import { eventually, TestCluster } from "../harness/cluster.ts";
import { endpoints, run } from "../harness/dkv.ts";
import { closedLoop } from "../../cli/load.ts";
import { outputOf } from "../harness/outcome.ts";
import { optionsOf } from "../harness/options.ts";

const LOOPS = 64;
const KILLS = 3;
const TIMEOUT_MS = 30_000;
const VALUE = new Uint8Array(100).fill(120);

const { changes, keys } = optionsOf({ changes: 100_000, keys: 1_000_000 });

function seconds(sinceMs: number): string {
  return `${((performance.now() - sinceMs) / 1000).toFixed(1)} s`;
}

/** Reads all changes and checks that the versions of each key are consecutive. */
async function take(changesOf: ReturnType<Client["watch"]>): Promise<void> {
  const versions = new Map<string, number>();
  let count = 0;
  let last = 0;
  for await (const { key, revision, entry } of changesOf) {
    assert(revision > last, `revision ${revision} after ${last}`);
    last = revision;
    const version = (versions.get(key) ?? 0) + 1;
    assertEquals(entry?.version, version, key);
    versions.set(key, version);
    if (++count === changes) return;
  }
}

async function watched(cluster: TestCluster): Promise<void> {
  await using writer = await connect(cluster.addresses, {
    timeoutMs: TIMEOUT_MS,
  });
  await using watcher = await connect(cluster.addresses);
  const startMs = performance.now();
  await using watch = watcher.watch({ prefix: "scale/" });
  await watch.started();
  const taken = take(watch);
  let reached = 0;
  // Each caller has its own key, whose version counts the puts.
  const written = closedLoop(
    (_, caller) => writer.put(`scale/${caller}`, VALUE).then(() => reached++),
    { inFlight: LOOPS, count: changes },
  );
  for (let kill = 1; kill <= KILLS; kill++) {
    const goal = Math.floor(kill * changes / (KILLS + 1));
    await eventually(`${goal} changes`, () => reached >= goal, 600_000);
    const leader = await cluster.leader();
    await cluster.kill(leader);
    await cluster.leader(leader);
    await cluster.restart(leader);
  }
  await written;
  await taken;
  console.log(
    `watch: ${changes} changes delivered once and in order, ${KILLS} leaders killed: ` +
      seconds(startMs),
  );
}

/** Writes a file in the format of `dkv export`. */
async function writeRecords(path: string): Promise<void> {
  const value = "x".repeat(20);
  for (let at = 0; at < keys; at += 10_000) {
    const lines = Array.from(
      { length: Math.min(10_000, keys - at) },
      (_, line) => JSON.stringify({ key: `record/${at + line}`, value }),
    );
    await Deno.writeTextFile(path, `${lines.join("\n")}\n`, { append: true });
  }
}

async function imported(cluster: TestCluster): Promise<void> {
  const path = cluster.path("records.jsonl");
  await writeRecords(path);
  const startMs = performance.now();
  const { code, err } = await run(["import", path], {
    env: endpoints(cluster),
  });
  assertEquals(code, 0, err);
  console.log(`import: ${keys} records: ${seconds(startMs)}`);
}

/** Lists all keys in a separate process, to measure its memory. */
async function listed(cluster: TestCluster): Promise<void> {
  const startMs = performance.now();
  const stdout = await outputOf([
    ...["run", "-q", "--lock", "--frozen", "--no-prompt", "-P=test"],
    ...["tests/torture/scale_list.ts", cluster.addresses.join()],
  ]);
  const { entries, highestBytes } = JSON.parse(stdout);
  assertEquals(entries, keys);
  console.log(
    `list: ${entries} entries: ${seconds(startMs)}, ` +
      `${
        (highestBytes / 1e6).toFixed(0)
      } MB of memory at most in the client process`,
  );
}

await using cluster = await TestCluster.start();
await watched(cluster);
await imported(cluster);
await listed(cluster);
await cluster.agreed();
