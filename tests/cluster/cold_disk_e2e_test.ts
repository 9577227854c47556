/** Three real nodes have cold caches, and each read of their disks takes 5 ms. */

import { assert, assertEquals } from "@std/assert";
import { connect } from "../../mod.ts";
import { clusterTest, PATIENT } from "../harness/cluster.ts";

const program = decodeURIComponent(
  new URL("../harness/cold_disk_node.ts", import.meta.url).pathname,
);
/** The reads of one iteration may take half of the default election timeout. */
const READS_AT_ONCE_MAX = 50;
/** With this padding, neighbouring keys are in different blocks. */
const PADDING = "x".repeat(1000);

function keysOf(prefix: string, length: number): string[] {
  return Array.from({ length }, (_, at) => `r/${prefix}/${at * 373 % length}`);
}

clusterTest(
  "cold disk: large transactions and reads don't block the nodes",
  { program, settings: { ...PATIENT, requestTimeoutMs: 60_000 } },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 120_000 });
    const putAll = (keys: string[], version: number) =>
      kv.transaction((tx) => {
        for (const key of keys) {
          tx.put(key, JSON.stringify({ n: `${version} ${key}`, PADDING }));
        }
      });
    const keys = {
      plain: keysOf("plain", 1000),
      quota: keysOf("quota", 200),
      got: keysOf("got", 200),
      listed: keysOf("listed", 200),
    };
    await kv.indexes.create({ prefix: "r/", name: "n", unique: true });
    await putAll(Object.values(keys).flat(), 1);
    const leader = await cluster.leader();
    const { term } = await cluster.status(leader);
    const files = cluster.running().map((id) => `${cluster.dataDir(id)}/cold`);
    for (const file of files) await Deno.writeTextFile(file, "0");

    await putAll(keys.plain.sort(), 2);
    await kv.databases.setQuota("default", { keys: 1_000_000 });
    await putAll(keys.quota.sort(), 2);
    const got = await Promise.all(keys.got.sort().map((key) => kv.get(key)));
    assertEquals(got.map((entry) => entry?.key), keys.got);
    const listed = await Array.fromAsync(kv.list({ prefix: "r/listed/" }));
    assertEquals(
      listed.map((
        { key, value },
      ) => [key, JSON.parse(new TextDecoder().decode(value)).n]),
      keys.listed.sort().map((key) => [key, `1 ${key}`]),
    );

    assertEquals((await cluster.status(leader)).term, term);
    for (const file of files) {
      const reads = Number(await Deno.readTextFile(file));
      assert(reads > 0 && reads <= READS_AT_ONCE_MAX, `${reads} reads at once`);
    }
  },
);
