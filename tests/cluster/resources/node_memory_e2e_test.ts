/** Tests which writes a real node accepts and refuses at the lowest limit of memory. */

import {
  assertEquals,
  assertGreater,
  assertLessOrEqual,
  assertMatch,
  assertRejects,
} from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { connect } from "../../../client/client.ts";
import { clusterTest, eventually } from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { addMessages, SMALL_NODE } from "../../harness/many_messages.ts";

const PATIENT = { timeoutMs: 60_000 };
/** The metrics that change while a key index outgrows its memory. */
const MOVING_METRICS = [
  "dkv_key_cache_misses_total",
  "dkv_key_index_layers",
  "dkv_key_index_merge_debt_bytes",
  "dkv_key_index_merged_bytes_total",
];

clusterTest(
  "node memory: a history that exceeds the cache stops no write, and stays whole",
  SMALL_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, PATIENT);
    await kv.indexes.create({ prefix: "vehicle/", name: "place" });
    const save = (round: number) => {
      const value = JSON.stringify({ place: `${round}`.padEnd(3000) });
      const write = kv.atomic();
      for (let at = 0; at < 100; at++) write.put(`vehicle/${at}`, value);
      return write.commit();
    };
    const metric = (name: string) => cluster.metric("node1", name);
    const revision = (await save(0)).revision!;
    const moving = new Map(
      MOVING_METRICS.map((name) => [name, new Set<number>()]),
    );
    const sample = async () => {
      const { text } = await cluster.page("node1", "/metrics");
      for (const [name, values] of moving) {
        values.add(Number(text.match(`\n${name} (.+)`)![1]));
      }
    };
    // The replaced entries of the index have 24 MB.
    for (let round = 1; round <= 80; round++) {
      await sample();
      await save(round);
    }
    assertLessOrEqual(
      await metric("dkv_key_cache_bytes"),
      await metric("dkv_key_cache_limit_bytes"),
    );
    assertEquals(await metric("dkv_memory_full"), 0);
    assertEquals(await kv.count({ prefix: "vehicle/", revision }), 100);
    await sample();
    for (const [name, values] of moving) assertGreater(values.size, 1, name);
    await eventually(
      "the merges have ended",
      async () => await metric("dkv_key_index_merge_debt_bytes") === 0,
    );
  },
);

clusterTest(
  "node memory: messages limit splits, restores and other messages, but no keys",
  SMALL_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, PATIENT);
    const database = "jobs";
    await kv.databases.create(database, { shards: 1 });
    await using jobs = await connect(cluster.addresses, {
      database,
      ...PATIENT,
    });
    await jobs.queue("mail").enqueue("job");
    await kv.put("a", "1");
    const path = cluster.path("one.backup");
    await runOn(cluster, "backup", path);
    const restore = (name: string) =>
      runOn(cluster, "restore", path, `--database=${name}`, "--as=copy");
    const enqueue = () => jobs.queue("mail").enqueue("job");
    const split = () => kv.databases.split(database, { shards: 2 });

    const queues = await addMessages(kv, 16.25);
    const refusal = await eventually(
      "messages are refused",
      () => enqueue().then(() => false, (error) => error),
    );
    assertEquals(refusal.code, "QUOTA_EXCEEDED");
    assertMatch(refusal.message, /messages of queues .* at most 16777216/);
    await kv.put("a", "2");
    await assertRejects(split, DkvError, "memory for a copy of the messages");
    assertMatch((await restore(database)).err, /QUOTA_EXCEEDED/);
    assertEquals((await kv.databases.list()).restoring, undefined);
    const files = () =>
      [...Deno.readDirSync(cluster.dataDir("node1"))].filter(({ name }) =>
        name.endsWith(".db")
      );
    await eventually("no copy is left", () => files().length === 2);
    assertEquals((await restore("default")).code, 0);

    await Promise.all(queues.slice(0, 300).map((queue) => queue.clear()));
    await eventually("messages are accepted", enqueue);
    await split();
  },
);

clusterTest(
  "node memory: a process that is too large refuses puts, and says so",
  { ...SMALL_NODE, inProcess: true },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, PATIENT);
    const ballast = new Uint8Array(SMALL_NODE.settings.memoryBytesMax).fill(1);
    const refusal = await eventually(
      "puts are refused",
      () => kv.put("a", "").then(() => false, (error) => error),
    );
    assertEquals(refusal.code, "QUOTA_EXCEEDED");
    assertMatch(
      (await runOn(cluster, "status")).out,
      /^cannot .*bytes of memory/,
    );
    assertMatch((await cluster.page("node1", "/health")).text, /NOSPACE/);
    await kv.delete("a");
    assertEquals(await kv.count(), 0);
    ballast.buffer.transfer(0);
  },
);
