/** What a real split does to the writes that span it, to quotas, and to the data of both shards. */

import {
  assertEquals,
  assertGreater,
  assertLess,
  assertMatch,
  assertRejects,
} from "@std/assert";
import { DkvError, hasCode } from "../../base/errors.ts";
import { KIB, MIB } from "../../base/limits.ts";
import { type Client, connect } from "../../client/client.ts";
import type { Quota } from "../../client/databases.ts";
import { layoutOf, ownerOf } from "../../proto/formats/shard_layout.ts";
import { rejectsWith } from "../client/helpers.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../harness/cluster.ts";
import { runOn } from "../harness/dkv.ts";

const PATIENT = { timeoutMs: 30_000 };
/** A single node then elects itself sooner. */
const QUICK = { tickMs: 10 };
const USERS = Array.from({ length: 20 }, (_, at) => `user${at}/`);

clusterTest(
  "trimming: each shard keeps only its own data and quota, and a revert reaches back before the split",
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

    await admin.databases.split(database, { shards: 2 });
    await eventually("the end of trimming", async () => {
      const { databases } = await admin.databases.list();
      const { keys, messages, indexes } = databases.find(({ name }) =>
        name === database
      )!;
      return [keys, messages, indexes?.ready].every((n) => n === USERS.length);
    });

    const time = new Date(timeMs + 1).toJSON();
    const line = `revert --prefix user --at ${time} --database ${database}`;
    const { code, out, err } = await runOn(cluster, ...line.split(" "));
    assertEquals(code, 0, err);
    assertMatch(out, /20 keys/);
    const entries = await kv.getMany(USERS.map((user) => `${user}a`));
    assertEquals(entries.map((entry) => entry?.text()), USERS.map(() => "old"));

    const compacted = await runOn(cluster, "compact", "--database", database);
    assertMatch(compacted.out, /in 2 shards/, compacted.err);

    // Each user has a key, the definition of an index, and a message, which counts twice.
    const { shards, cuts = [] } = await kv.status();
    const inParent = USERS.filter((user) =>
      ownerOf(user, layoutOf(shards, cuts)) === 0
    );
    const keys = 2 * (4 * inParent.length + 1);
    await admin.databases.setQuota(database, { keys });
    await kv.put(`${inParent[0]}b`, "");
    await rejectsWith("QUOTA_EXCEEDED", kv.put(`${inParent[0]}c`, ""));
  },
);

/** Waits until the shards of a database together have no more than `keys` keys. */
function trimmed(
  cluster: TestCluster,
  { database, shards, keys }: {
    database: string;
    shards: number;
    keys: number;
  },
) {
  return eventually("the end of trimming", async () => {
    let sum = 0;
    for (let shard = 0; shard < shards; shard++) {
      const options = { database: `${database}#${shard}` };
      sum += (await cluster.status("node1", options)).keys;
    }
    return sum === keys;
  });
}

/** Puts new keys of 200 bytes, with any shard keys. Returns how many the quota has accepted. */
async function putSome(kv: Client, count: number, value = ""): Promise<number> {
  let accepted = 0;
  await Promise.all(Array.from({ length: count }, async () => {
    try {
      await kv.put(crypto.getRandomValues(new Uint8Array(100)).toHex(), value);
      accepted++;
    } catch (error) {
      if (!hasCode(error, "QUOTA_EXCEEDED")) throw error;
    }
  }));
  return accepted;
}

clusterTest(
  "trimming: the rows of the other shard don't use up a quota, and give no room beyond it",
  { ...ONE_NODE, settings: QUICK },
  async (cluster) => {
    await using admin = await connect(cluster.addresses, PATIENT);
    const { databases } = admin;
    const create = async (database: string) => {
      await databases.create(database, { shards: 1 });
      return await connect(cluster.addresses, { database, ...PATIENT });
    };

    // The keys take about 70 % of both quotas.
    await using full = await create("full");
    const keys = await putSome(full, 2400);
    await databases.setQuota("full", { bytes: 960 * KIB, keys: 3200 });
    await databases.split("full", { shards: 2 });
    assertEquals(await putSome(full, 20), 20);
    await trimmed(cluster, { database: "full", shards: 2, keys: keys + 20 });
    await databases.setQuota("full", { bytes: 960 * KIB });
    assertEquals(
      await putSome(full, 20),
      20,
      "with the deletes in the history",
    );
    await runOn(cluster, "compact", "--database", "full");
    await eventually("each shard has only its half of the quota", async () => {
      const big = new Uint8Array(1000 * KIB); // It never fits, and the error names the limit.
      const puts = USERS.map((key) =>
        assertRejects(() => full.put(key, big), DkvError)
      );
      return (await Promise.all(puts)).every(({ message }) =>
        message.includes(`at most ${480 * KIB} `)
      );
    });
    assertEquals(await putSome(full, 20), 20, "after the compaction");

    await using empty = await create("empty");
    await databases.setQuota("empty", { bytes: MIB });
    await databases.split("empty", { shards: 2 });
    const value = "x".repeat(16 * KIB);
    const usedBytes = value.length * await putSome(empty, 200, value);
    assertGreater(usedBytes, MIB / 2);
    assertLess(usedBytes, MIB + 128 * KIB);

    // One shard key has most of the data, which no split can divide.
    await using uneven = await create("uneven");
    const putMany = (count: number) =>
      Promise.all(Array.from(
        { length: count },
        (_, at) => uneven.put(`ann/${count}/${at}`, value),
      ));
    await putMany(70);
    const split = () => databases.split("uneven", { shards: 2 });
    const refusal = async (quota: Quota) => {
      await databases.setQuota("uneven", quota);
      return (await rejectsWith("QUOTA_EXCEEDED", split())).message;
    };
    assertMatch(
      await refusal({ keys: 100 }),
      /shard 0 .* 70 keys.* 50\b.*: dkv database quota uneven --max-keys 175$/,
    );
    const advice = await refusal({ bytes: 2 * MIB });
    const bytes = Number(advice.match(/--max-bytes (\d+)$/)![1]);
    assertMatch(
      await refusal({ keys: 100, bytes: 2 * MIB }),
      / --max-keys 175 --max-bytes \d+$/,
    );
    await putMany(20);
    await databases.setQuota("uneven", { keys: 225, bytes: 1.3 * bytes | 0 });
    await split();
    await putMany(5);

    // The two shards share the rate of the quota, and one shard alone can use the whole rate.
    await databases.setQuota("uneven", { requestsPerSecond: 100 });
    await Promise.all(Array.from({ length: 70 }, () => uneven.put("ann/", "")));
  },
);

clusterTest(
  "trimming: a split without memory is refused, leaves no file, and works after a compaction",
  { ...ONE_NODE, settings: { ...QUICK, indexBytesMax: 4 * MIB } },
  async (cluster) => {
    await using admin = await connect(cluster.addresses, PATIENT);
    const database = "events";
    await admin.databases.create(database, { shards: 1 });
    await using kv = await connect(cluster.addresses, { database, ...PATIENT });
    // The keys fit into the memory twice, but not three times.
    const keys = Array.from(
      { length: 400 },
      (_, at) => `${at}/`.padEnd(4000, "x"),
    );
    await Promise.all(keys.map((key) => kv.put(key, "")));
    const split = () => admin.databases.split(database, { shards: 3 });
    const { code, message } = await assertRejects(split, DkvError);
    assertEquals(code, "OVERLOADED");
    assertMatch(
      message,
      /stays at 2 shards. Node node1 .* needs \d+ bytes of memory/,
    );
    const files = [...Deno.readDirSync(cluster.dataDir("node1"))]
      .map(({ name }) => name).filter((name) => name.endsWith(".db"));
    assertEquals(files.sort(), ["default.db", "g1.db", "g2.db"]);

    await trimmed(cluster, { database, shards: 2, keys: keys.length });
    await runOn(cluster, "compact", "--database", database);
    await eventually("the split", () => split().then(() => true));
    assertEquals(await kv.count(), keys.length);
  },
);
