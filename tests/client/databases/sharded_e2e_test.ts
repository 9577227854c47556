/**
 * What is particular to shards. `faults_e2e_test.ts` has the guarantees that all databases share.
 */

import { assertEquals } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { shardOf } from "../../../proto/formats/shard_key.ts";
import { LIMITS } from "../../../base/limits.ts";
import { Rpc } from "../../harness/rpc.ts";
import { clusterTest } from "../../harness/cluster.ts";
import { create, rejectsWith } from "../helpers.ts";

clusterTest(
  "sharded: no key gets into the wrong shard, also if the database is created again",
  { nodes: 1, inProcess: true },
  async (cluster) => {
    await using admin = await connect(cluster.addresses, { timeoutMs: 60_000 });
    await using old = await create(cluster, "events", { shards: 2 });
    await old.put("a", "");
    await admin.databases.delete("events");
    await admin.databases.create("events", { shards: 3 });
    for (const key of "abcd") {
      await rejectsWith("DATABASE_INVALID", old.get(key));
      await rejectsWith("DATABASE_INVALID", old.put(key, ""));
    }
    await using first = await connect(cluster.addresses, {
      database: "events#0",
    });
    for (const key of "abcdäöüéèß") {
      if (shardOf(key, 3) === 0) await first.put(key, "");
      else {
        await rejectsWith("WRONG_SHARD", first.put(key, ""));
        await rejectsWith("WRONG_SHARD", first.increment(key));
      }
    }
  },
);

clusterTest(
  "sharded: the shards share the limits of their database, and other databases have their own",
  { nodes: 1, inProcess: true },
  async (cluster) => {
    await using events = await create(cluster, "events", { shards: 32 });
    await using _other = await create(cluster, "other");
    await events.count();
    // One client stays within the limit. Writes that are refused and retried would change their
    // order.
    const keys = 1000;
    const puts = Array.from(
      { length: 5 * LIMITS.pendingProposalsMax },
      async (_, at) => {
        const { version } = await events.put(String(at % keys), "");
        return version === 1 + Math.floor(at / keys);
      },
    );
    assertEquals(new Set(await Promise.all(puts)), new Set([true]));

    using rpc = await Rpc.open(cluster.address("node1"));
    // A watch of this range counts a thousand times. Every shard has a part of the range.
    const start = new Uint8Array(999 * 256);
    const range = { start, end: start.with(0, 1) };
    const createWatches = async (database: string, count: number) => {
      const stream = rpc.duplex<{ created?: unknown }>("KeyValue.Watch", {
        "dkv-database": database,
      });
      for (let watchId = 0; watchId < count; watchId++) {
        stream.send({ create: { watchId, range } });
      }
      let created = 0;
      while (count-- > 0) if ((await stream.expect()).created) created++;
      return created;
    };
    const count = 50;
    for (let shard = 0; shard < LIMITS.watchersMax / 1000 / count; shard++) {
      assertEquals(await createWatches(`events#${shard}`, count), count);
    }
    assertEquals(await createWatches("events#31", 1), 0);
    assertEquals(await createWatches("other", 1), 1);
  },
);

clusterTest(
  "sharded: a token continues within the current entries, but not in another database",
  { nodes: 1, inProcess: true },
  async (cluster) => {
    const timeoutMs = 60_000;
    await using admin = await connect(cluster.addresses, { timeoutMs });
    for (const layout of [{}, { shards: 3 }]) {
      const database = "events";
      await using kv = await create(cluster, database, layout);
      const keys = Array.from({ length: 10 }, (_, at) => `user${at}`);
      for (const key of keys) await kv.put(key, "");
      const seen: string[] = [];
      let from = "";
      while (seen.length < 2 * keys.length) {
        await using watch = kv.watch({ withCurrent: true, from });
        await watch.started();
        const change = (await watch.next()).value!;
        await watch.return(); // As when a loop ends, and discards further changes.
        from = watch.token;
        assertEquals(from.split(",").includes(""), false);
        seen.push(`${change.type} ${change.key}`);
        await kv.delete(change.key);
      }
      const expected = keys.flatMap((key) => [`put ${key}`, `delete ${key}`]);
      assertEquals(seen.sort(), expected.sort());

      await admin.databases.delete(database);
      await admin.databases.create(database, layout);
      await rejectsWith("DATABASE_REPLACED", kv.watch({ from }).started());
      await using again = await connect(cluster.addresses, { database });
      await rejectsWith("REVISION_COMPACTED", again.watch({ from }).started());
      await admin.databases.delete(database);
    }
  },
);
