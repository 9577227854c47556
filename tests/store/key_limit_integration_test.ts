/** The limit on the length of keys, in each API, and for the longer keys of an older cluster. */

import { assertEquals, assertMatch, assertRejects } from "@std/assert";
import { Buffer } from "node:buffer";
import { KIB, LIMITS, MIB } from "../../base/limits.ts";
import { CLUSTER_VERSION_MAX } from "../../base/version.ts";
import { type Client, connect } from "../../client/client.ts";
import { History } from "../../client/history.ts";
import { LowLevel } from "../../client/low_level.ts";
import { CommandLine } from "../cli/command_line.ts";
import { rejectsWith, untilNow } from "../client/helpers.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  TestCluster,
} from "../harness/cluster.ts";
import { EtcdClient } from "../service/etcd/client.ts";

const LONGEST = "k".repeat(LIMITS.keyBytesMax);
const LONG = `${LONGEST}k`;
const OLD_NODE = { ...ONE_NODE, takesLongKeys: true };
const PATIENTLY = { timeoutMs: 60_000 };

/** Each way in which the client stores a key. The key `short` must exist. */
function writesOf(kv: Client, key: string): (() => Promise<unknown>)[] {
  const put = { type: "put", key, value: "" } as const;
  return [
    () => kv.put(key, ""),
    () => kv.prefix(key.slice(0, 10), { partial: true }).put(key.slice(10), ""),
    () => kv.increment(key),
    () => kv.append(key, "1"),
    () => kv.rename("short", key),
    () => kv.atomic().put("other", "").put(key, "").commit(),
    () => kv.transaction((tx) => void tx.put(key, "")),
    () => new LowLevel(kv).transact({ compares: [], then: [], else: [put] }),
    () => kv.collection("c/").put(key.slice(2), {}),
  ];
}

async function assertRefusesWrites(kv: Client, key: string): Promise<void> {
  const { revision } = await kv.put("short", "");
  for (const write of writesOf(kv, key)) {
    const { message, noEffect } = await rejectsWith("KEY_TOO_LARGE", write());
    assertMatch(message, RegExp(`${key.length} bytes.*4096.*keyBytesMax`));
    assertEquals(noEffect, true);
  }
  assertEquals((await kv.status()).revision, revision);
}

async function finalize(cluster: TestCluster): Promise<void> {
  await new CommandLine(cluster).prints(
    "upgrade finalize",
    RegExp(`version ${CLUSTER_VERSION_MAX}`),
  );
}

clusterTest("key limit: every API has it", ONE_NODE, async (cluster) => {
  await using kv = await connect(cluster.addresses, PATIENTLY);
  await kv.put(LONGEST, "1");
  await assertRefusesWrites(kv, LONG);
  await rejectsWith("KEY_TOO_LARGE", kv.lock(LONGEST));

  using etcd = await EtcdClient.open(cluster.address("node1"));
  const { ID: lease } = await etcd.call("Lease.LeaseGrant", { TTL: 600 });
  const key = Buffer.from(LONG);
  const nested = { request_txn: { failure: [{ request_put: { key } }] } };
  const calls = {
    "KV.Put": { key },
    "KV.Txn": { success: [nested] },
    "Lock.Lock": { name: key, lease },
    "Election.Campaign": { name: key, lease },
  };
  for (const [name, request] of Object.entries(calls)) {
    await assertRejects(() => etcd.call(name, request), Error, "too large");
  }
  const response = await fetch(`http://${cluster.address("node1")}/v3/kv/put`, {
    method: "POST",
    body: JSON.stringify({ key: btoa(LONG) }),
  });
  assertMatch(await response.text(), /too large/);

  const file = cluster.path("long.jsonl");
  Deno.writeTextFileSync(file, `{"key":"${LONG}","value":""}\n`);
  const { err } = await new CommandLine(cluster).run(`import '${file}'`);
  assertMatch(err, /keyBytesMax/);
  assertEquals(await kv.count({ prefix: "k", partial: true }), 1);
});

clusterTest(
  "key limit: older keys are read, split, renamed, deleted, brought back and expire",
  OLD_NODE,
  async (cluster) => {
    const dkv = new CommandLine(cluster);
    await using admin = await connect(cluster.addresses, PATIENTLY);
    await admin.databases.create("old", { shards: 1 });
    await using kv = await connect(cluster.addresses, {
      ...PATIENTLY,
      database: "old",
    });
    const keys = Array.from("abcdefgh", (tenant) => `${tenant}/${LONG}`);
    const key = keys[0]!;
    const valuesIn = async (client: Client) =>
      (await client.getMany(keys)).map((entry) => entry?.text());
    const values = keys.map(() => "1");
    for (const key of keys) await kv.put(key, "1");
    const lease = await kv.prefix("leased/").lease({ ttlMs: 600_000 });
    await kv.put(`leased/${LONG}`, "", { lease: lease.id });
    await kv.put(`brief/${LONG}`, "", { ttlMs: 2000 });
    await finalize(cluster);

    await assertRefusesWrites(admin, LONG);
    await rejectsWith("KEY_TOO_LARGE", kv.put(key, "2"));
    await rejectsWith("KEY_TOO_LARGE", kv.expire(key, 600_000));
    await lease.revoke();
    await eventually("two keys end", async () => {
      return await kv.count({ prefix: "" }) === keys.length;
    });
    const { revision: before } = await kv.put("z", "");
    const { revision } = await kv.rename(key, "a/short");
    assertEquals((await kv.get("a/short"))?.text(), "1");
    await new History(kv).undo({ prefix: "a/", revision });
    assertEquals(await valuesIn(kv), values);
    await kv.delete(key);
    await dkv.run(
      `revert ${await untilNow(
        kv,
      )} --prefix a/ --revision ${before} --database old`,
    );
    assertEquals(await valuesIn(kv), values);

    const split = await dkv.run("database split old --shards 2");
    assertEquals(split.code, 0, split.err);
    await cluster.agreed("old#1");
    assertEquals(await valuesIn(kv), values);
    for (const key of keys) await rejectsWith("KEY_TOO_LARGE", kv.put(key, ""));

    const file = cluster.path("all.backup");
    assertEquals((await dkv.run(`backup '${file}'`)).code, 0);
    await using fresh = await TestCluster.start(ONE_NODE);
    const { code, err } = await new CommandLine(fresh).run(`restore '${file}'`);
    assertEquals(code, 0, err);
    await using restored = await connect(fresh.addresses, { database: "old" });
    assertEquals(await valuesIn(restored), values);
  },
);

clusterTest(
  "key limit: older keys of megabytes stay within the other limits",
  OLD_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, PATIENTLY);
    await kv.put("photo", new Uint8Array(LIMITS.valueBytesMax));
    const rename = kv.rename("photo", "k".repeat(100 * KIB));
    const tooLarge = await rejectsWith("VALUE_TOO_LARGE", rename);
    assertMatch(tooLarge.message, /entryBytesMax/);
    for (const name of "abcde") await kv.put(`app/${name}`.padEnd(4 * MIB), "");
    await finalize(cluster);
    const range = { start: Buffer.from("app/"), end: Buffer.from("app0") };
    await assertRejects(
      () => cluster.call("node1", "KeyValue.Delete", { range }, PATIENTLY),
      Error,
      "derivedBytesMax",
    );
    await new CommandLine(cluster).prints(
      "del --prefix app/ --timeout 60s",
      /^5 keys deleted/,
    );
  },
);
