/**
 * The backups that dkv 0.2.0 wrote can be restored. `0.2.0/all.backup` and the last moment of
 * `0.2.0/followed` have the same data. `dkv backup --follow` began before that data was written, so
 * its leases, users and databases come from the timeline.
 */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { type Client, connect } from "../../client/client.ts";
import { openKv } from "../../client/denokv/kv.ts";
import { Users } from "../../client/users.ts";
import { Wire } from "../service/denokv/wire.ts";
import { clusterTest, type TestCluster } from "../harness/cluster.ts";
import { endpoints, ROOT, run } from "../harness/dkv.ts";

const FIXTURES = `${ROOT}tests/versions/0.2.0`;
const PASSWORD = "correct horse battery staple";
const LOGIN = { user: "root", password: PASSWORD, timeoutMs: 30_000 };
/** At this moment, the keys below had the value `first`, and `deleted/1` existed. */
const EARLIER = "2026-12-27T10:23:36.517Z";
const KEYS = ["a/1", "b/1", "c/1", "d/1"];
const LEASE_TTL_MS = 3_600_000;

/**
 * What 0.2.0 returned: the revisions of `a/1`, and the deadlines of two keys, which are centuries
 * away.
 */
const SAVED = {
  default: { revisions: [3, 8], deadlines: [4951967017864, 8105567017960] },
  plain: { revisions: [2, 7], deadlines: [4951967018436, 8105567018460] },
  sharded: { revisions: [2, 5], deadlines: [4951967018725, 8105567018765] },
};

/**
 * The databases of Deno KV. The configuration file listed `forum`, so its entries are in `default`.
 */
const DENO_KV = [{
  name: "default",
  database: "default",
  token: "ZGVmYXVsdC1hcHA.UQuL6DrqCHwdTKYHIpp0oAj2dWCD06H1MZfhGt4Yr5o",
}, {
  name: "plain",
  database: "plain",
  token: "cGxhaW4tYXBw.l3YVbJzX2bruYJkQyM3I0zuV_3AE7SkR7_svjFS6rzk",
}, {
  name: "forum",
  database: "default",
  token: "Zm9ydW0tYXBw.fsno5iuAGioertO2qWNHPXqQwsEjWQCm_9N1qOtVOcE",
}];

async function restore(cluster: TestCluster, ...args: string[]) {
  const env = endpoints(cluster);
  const { code, err } = await run(["restore", ...args], { env });
  assertEquals(code, 0, err);
}

async function checkKeys(kv: Client, name: keyof typeof SAVED) {
  for (const key of KEYS) {
    const entry = await kv.get(key);
    assertEquals([entry?.text(), entry?.version], [`${key} in ${name}`, 2]);
  }
  const [first, binary, written, renewed, ...gone] = await Promise.all(
    ["a/1", Uint8Array.of(255, 0), "ttl/written", "ttl/renewed"]
      .concat("deleted/1", "revoked/1").map((key) => kv.get(key)),
  );
  assertEquals({
    revisions: [first?.createRevision, first?.modRevision],
    deadlines: [written?.expiresAtMs, renewed?.expiresAtMs],
  }, SAVED[name]);
  assertEquals([[...binary!.value], gone], [[0, 255], [null, null]]);
  if (name === "sharded") return;
  const { ready, delayed } = await kv.queue("mail").status();
  // The delay is a century.
  assertEquals([ready, delayed], [1, 1]);
  const received = Promise.withResolvers<string>();
  await using _ = await kv.queue("mail")
    .listen((job) => received.resolve(job.text()));
  assertEquals(await received.promise, "due");
  const { lease } = (await kv.get("leased/1"))!;
  assertEquals((await kv.keepAlive(lease)).ttlMs, LEASE_TTL_MS);
  await kv.revoke(lease);
  assertEquals(await kv.getMany(["leased/1", "leased/2"]), [null, null]);
}

async function checkSettings(cluster: TestCluster) {
  await using root = await connect(cluster.addresses, LOGIN);
  assertEquals((await root.get("in the base"))?.text(), "yes");
  const { databases } = await root.databases.list();
  assertEquals(
    databases.map(({ name, shards, quota }) => [name, shards.length, quota]),
    [
      ["default", 0, { bytes: 0, keys: 2000, requestsPerSecond: 0 }],
      ["plain", 1, { bytes: 1_000_000, keys: 1000, requestsPerSecond: 5000 }],
      ["sharded", 2, { bytes: 0, keys: 0, requestsPerSecond: 0 }],
    ],
  );
  const { isAuthEnabled, users } = await new Users(root).list();
  assert(isAuthEnabled);
  assertEquals(
    users.map(({ name }) => name),
    ["ann", "default-app", "forum-app", "plain-app", "root"],
  );
  // Without a choice, ann gets her own database, `plain`.
  await using ann = await connect(cluster.addresses, { ...LOGIN, user: "ann" });
  assertEquals((await ann.get("a/1"))?.text(), "a/1 in plain");
  await assertRejects(() => ann.put("a/1", ""), Error, "permission");
  await assertRejects(() => ann.get("b/1"), Error, "permission");
}

async function checkDenoKv(cluster: TestCluster) {
  for (const { name, database, token } of DENO_KV) {
    const options = { ...LOGIN, database };
    await using kv = await openKv(cluster.addresses, { ...options, name });
    const entries = await Array.fromAsync(kv.list({ prefix: [] }));
    assertEquals(entries.map(({ key }) => key), [["brief"], ["count"], [
      "greeting",
    ]]);
    assertEquals(entries[2]?.value, { to: name });
    await using keys = await connect(cluster.addresses, options);
    assert(Number.isFinite(await keys.ttl(`denokv/${name}/\x02brief\0`)));
    const message = new Promise((resolve) => kv.listenQueue(resolve));
    assertEquals(await message, `for ${name}`);

    const wire = await Wire.open(cluster.httpUrl("node1"), token);
    const read = await wire.call("snapshot_read", {
      ranges: [{ start: [2], end: [3], limit: 9 }],
    });
    const [range] = read.message["ranges"] as { values: unknown[] }[];
    assertEquals(range?.values.length, entries.length);
    const { status } = await wire.call("atomic_write", {});
    assertEquals(status, name === "plain" ? 403 : 200, "plain is read-only");
  }
}

/** Follows the advice with which a node refuses a configuration file that still lists `forum`. */
async function moveForum(cluster: TestCluster) {
  const login = { DKV_USER: "root", DKV_PASSWORD: PASSWORD };
  const env = { ...endpoints(cluster), ...login };
  await run(["database", "create", "forum"], { env });
  const { out: input } = await run(["export", "denokv/forum/"], { env });
  await run(["import", "-", "--database", "forum"], { env, input });
  await using kv = await openKv(cluster.addresses, {
    ...LOGIN,
    database: "forum",
  });
  assertEquals((await kv.get(["greeting"])).value, { to: "forum" });
}

for (const file of ["all.backup", "followed"]) {
  const options = { nodes: 1, kvConnect: {} };
  clusterTest(
    `versions: ${file} of 0.2.0 restores`,
    options,
    async (cluster) => {
      const path = `${FIXTURES}/${file}`;
      if (file === "followed") {
        await restore(
          cluster,
          path,
          "--at",
          EARLIER,
          "--database=sharded",
          "--as=old",
        );
        await using old = await connect(cluster.addresses, { database: "old" });
        const entries = await Promise.all(
          [...KEYS, "deleted/1"].map((key) => old.get(key)),
        );
        assertEquals(entries.map((one) => one?.text()), [
          ...KEYS.map(() => "first"),
          "soon",
        ]);
        await old.databases.delete("old");
      }
      await restore(cluster, path);
      for (const database of ["default", "plain", "sharded"] as const) {
        await using kv = await connect(cluster.addresses, {
          ...LOGIN,
          database,
        });
        await checkKeys(kv, database);
      }
      await checkSettings(cluster);
      await checkDenoKv(cluster);
      if (file === "all.backup") await moveForum(cluster);
    },
  );
}
