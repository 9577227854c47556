/** What a real split does to the writes that span it, to quotas, and to the data of both shards. */

import { assertEquals, assertMatch } from "@std/assert";
import { connect } from "../../client/client.ts";
import { layoutOf, ownerOf } from "../../proto/formats/shard_layout.ts";
import { rejectsWith, untilNow } from "../client/helpers.ts";
import { clusterTest, eventually, ONE_NODE } from "../harness/cluster.ts";
import { runOn } from "../harness/dkv.ts";

const PATIENT = { timeoutMs: 30_000 };
/** A single node then elects itself sooner. */
const QUICK = { tickMs: 10 };
const USERS = Array.from({ length: 20 }, (_, at) => `user${at}/`);

clusterTest(
  "trimming: each shard keeps only its own data, has the whole quota, and a revert reaches back before the split",
  { ...ONE_NODE, settings: QUICK },
  async (cluster) => {
    await using admin = await connect(cluster.addresses, PATIENT);
    const database = "events";
    await admin.databases.create(database, { shards: 1 });
    await using kv = await connect(cluster.addresses, { database, ...PATIENT });
    const putAll = (value: string) =>
      Promise.all(USERS.map((user) => kv.put(`${user}a`, value)));
    await putAll("old");
    const { timeMs } = await kv.status();
    await eventually(
      "a later time",
      async () => (await kv.status()).timeMs > timeMs + 1,
    );
    await putAll("new");
    await Promise.all(USERS.map(async (prefix) => {
      await kv.indexes.create({ prefix, name: "n" });
      await kv.prefix(prefix).queue("jobs").enqueue("job");
    }));

    // Each user has a key, the definition of an index, and a message, which counts twice.
    await admin.databases.setQuota(database, { keys: 4 * USERS.length });
    await rejectsWith("QUOTA_EXCEEDED", kv.put("new", ""));
    await admin.databases.split(database, { shards: 2 });
    await eventually("the end of trimming", async () => {
      const { databases } = await admin.databases.list();
      const { keys, messages, indexes } = databases.find(({ name }) =>
        name === database
      )!;
      return [keys, messages, indexes?.ready].every((n) => n === USERS.length);
    });

    const time = new Date(timeMs + 1).toJSON();
    const line = `revert ${await untilNow(
      kv,
    )} --prefix user --partial --at ${time} --database ${database}`;
    const { code, out, err } = await runOn(cluster, ...line.split(" "));
    assertEquals(code, 0, err);
    assertMatch(out, /20 keys/);
    const entries = await kv.getMany(USERS.map((user) => `${user}a`));
    assertEquals(entries.map((entry) => entry?.text()), USERS.map(() => "old"));

    const compacted = await runOn(
      cluster,
      "compact",
      "--yes",
      "--database",
      database,
    );
    assertMatch(compacted.out, /in 2 shards/, compacted.err);

    const { shards, cuts = [] } = await kv.status();
    for (const shard of [0, 1]) {
      const own = USERS.filter((user) =>
        ownerOf(user, layoutOf(shards, cuts)) === shard
      );
      const fill = kv.atomic();
      const room = 4 * (USERS.length - own.length);
      for (let at = 0; at < room; at++) fill.put(`${own[0]}${at}`, "");
      await eventually("the other shard's keys are gone", () => fill.commit());
      await rejectsWith("QUOTA_EXCEEDED", kv.put(`${own[0]}new`, ""));
    }
  },
);
