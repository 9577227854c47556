import { assert, assertEquals, assertMatch, assertRejects } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import { encode } from "../../../base/encoding/protobuf.ts";
import { EXIT } from "../../../cli/exit.ts";
import { connect } from "../../../client/client.ts";
import { Users } from "../../../client/users.ts";
import type { Backup } from "../../../cluster/backup/backup.ts";
import { openBackup } from "../../../cluster/backup/open.ts";
import {
  onlyDatabase,
  restoreBackup,
  revisionAfter,
} from "../../../cluster/backup/restore.ts";
import { writeRestoreStep } from "../../../proto/generated/entry.ts";
import { KEY_VALUE_METHODS } from "../../../proto/generated/kvstore_client.ts";
import { rawCalls } from "../../harness/raw_calls.ts";
import { TOKEN } from "../../service/denokv/process.ts";
import { Wire } from "../../service/denokv/wire.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  TestCluster,
} from "../../harness/cluster.ts";
import { endpoints, run, runOn } from "../../harness/dkv.ts";
import { createKinds, KINDS } from "../../harness/kinds.ts";
import { Proxy } from "../../harness/proxy.ts";
import { SMALL_REQUESTS } from "../../harness/limits.ts";

const ROOT = { user: "root", password: "correct horse battery staple" };
const HTTP = { kvConnect: {} };
const KEYS = 40;
/** Each group gets several blocks. */
const VALUE = new Uint8Array(50_000).fill(7);
/** The largest put of any cluster, and far above the limit of the restored one. */
const LARGE_BYTES = LIMITS.valueBytesMax;
const READ = { ranges: [{ start: [0], end: [255], limit: 9 }] };
const WRITE = {
  mutations: [{
    key: [2, 107, 0],
    value: { data: [1], encoding: 3 },
    mutationType: 1,
  }],
};

function open(cluster: TestCluster, database = "default", login = {}) {
  return connect(cluster.addresses, { database, timeoutMs: 30_000, ...login });
}

function asRoot(cluster: TestCluster, ...args: string[]) {
  const login = { DKV_USER: ROOT.user, DKV_PASSWORD: ROOT.password };
  // Only the commands under test need a process of their own.
  const inProcess = !["backup", "restore"].includes(args[0]!);
  return run(args, { env: { ...endpoints(cluster), ...login }, inProcess });
}

async function codeOf(call: Promise<unknown>): Promise<string> {
  return (await assertRejects(() => call, DkvError)).code;
}

/**
 * Saves a cluster with databases of all kinds. Returns a session of Deno KV in `plain`, and its
 * entries.
 */
async function save(path: string) {
  await using source = await TestCluster.start({ ...ONE_NODE, ...HTTP });
  await using root = await open(source);
  // The other groups then have ids that they won't get again.
  await root.databases.create("deleted");
  await root.databases.delete("deleted");
  for (const database of await createKinds(source)) {
    await using kv = await database.connect();
    await Promise.all(
      Array.from({ length: KEYS }, (_, at) => kv.put(`k${at}`, VALUE)),
    );
  }
  await source.call(
    "node1",
    "KeyValue.Put",
    { key: btoa("large"), value: new Uint8Array(LARGE_BYTES) },
    { timeoutMs: 30_000 },
  );
  const users = new Users(root);
  await source.call(
    "node1",
    "Users.ChangeUsers",
    { addUser: ROOT },
    { timeoutMs: 30_000 },
  );
  await users.add("ann");
  await users.grantRole("root", "root");
  await users.enableAuth();
  await using admin = await open(source, "default", ROOT);
  const token = await new Users(admin).addTokenUser("web", {
    database: "plain",
  });
  const session = await Wire.open(source.httpUrl("node1"), token);
  assertEquals((await session.call("atomic_write", WRITE)).text, "");
  assertEquals((await asRoot(source, "backup", path)).code, 0);
  return { token, session, entries: await session.call("snapshot_read", READ) };
}

/** Runs a restore, and calls `pause` before its last step. */
async function restoreSlowly(
  cluster: TestCluster,
  { backup, pause, login = {} }: {
    backup: Backup;
    pause: () => Promise<void>;
    login?: object;
  },
): Promise<void> {
  await restoreBackup(backup, {
    revision: revisionAfter(backup, Date.now()),
    enablesAuthentication: false,
    onProgress() {},
    connect: (name) =>
      Promise.resolve({
        async send(step) {
          const isLast = step.type === "commit" && name === "default";
          if (isLast) await pause();
          await using client = await open(cluster, name, isLast ? ROOT : login);
          return await rawCalls(client).call(KEY_VALUE_METHODS.Restore, {
            step: encode(writeRestoreStep, step),
          });
        },
        async [Symbol.asyncDispose]() {},
      }),
  });
}

async function assertHidden(cluster: TestCluster): Promise<void> {
  const key = btoa("k1");
  for (const id of cluster.ids) {
    for (const database of ["default", "plain", "sharded#1"]) {
      for (const method of ["Get", "Put", "Count", "TimeToLive"]) {
        const request = { key, range: {}, allowStale: true };
        const call = () =>
          cluster.call(id, `KeyValue.${method}`, request, {
            database,
            timeoutMs: 20_000,
          });
        await assertRejects(call, Error, "being restored");
      }
    }
    for (const path of ["kv/range", "kv/put", "lease/leases"]) {
      const response = await fetch(`http://${cluster.address(id)}/v3/${path}`, {
        method: "POST",
        body: JSON.stringify({ key }),
      });
      assertMatch(await response.text(), /being restored/);
    }
    await eventually(
      `${id} reports the restore`,
      async () => /dkv restore/.test((await cluster.status(id)).warning),
    );
    const wire = await Wire.open(cluster.httpUrl(id), TOKEN);
    assertEquals((await wire.call("snapshot_read", READ)).status, 503);
    assertEquals((await wire.call("atomic_write", WRITE)).status, 503);
  }
  await using kv = await open(cluster);
  const { databases, restoring } = await kv.databases.list();
  assertEquals(
    [databases.length, restoring],
    [1, KINDS.map(({ name }) => name)],
  );
  const { code, out } = await runOn(cluster, "status", "--wait", "1ms");
  assertEquals(code, EXIT.unavailable, out);
  assertMatch(out, /^node\d: .*dkv restore/);
}

clusterTest(
  "restore: no API shows an unfinished restore, and a second one takes over",
  { nodes: 4, ...HTTP, settings: SMALL_REQUESTS },
  async (cluster) => {
    const path = cluster.path("all.backup");
    const { token, session, entries } = await save(path);
    const merged = await runOn(
      cluster,
      "restore",
      path,
      "--database=sharded",
      "--as=default",
    );
    assertMatch(merged.err, /DATABASE_INVALID/);
    await using early = await open(cluster);
    await new Users(early).add("ann");
    // A client of the lost cluster has reconnected, and waits for a revision that it considers the
    // next one.
    await using watch = early.watch({ prefix: "", from: 500 });
    await watch.started();
    const pause = async () => {
      assertEquals(await codeOf(watch.next()), "REVISION_COMPACTED");
      await assertHidden(cluster);
      await cluster.kill("node2");
      await cluster.restart("node2");
      const { code, err } = await runOn(cluster, "restore", path);
      assertEquals(code, 0, err);
      assertMatch(err, /user ann/);
      const status = await asRoot(cluster, "status", "--wait", "30s");
      assertEquals(status.code, 0, status.out + status.err);
    };
    assertEquals(
      await codeOf(
        restoreSlowly(cluster, { backup: await openBackup(path), pause }),
      ),
      "RESTORE_REFUSED",
    );
    for (const { name } of KINDS) {
      await using kv = await open(cluster, name, ROOT);
      assertEquals(await kv.count({ prefix: "k", partial: true }), KEYS);
      const { revision } = await kv.put("k1", "new");
      const { modRevision, version } = (await kv.get("k1"))!;
      assert(revision > 1e14);
      assertEquals([modRevision, version], [revision, 2]);
    }
    await using kv = await open(cluster, "default", ROOT);
    assertEquals((await kv.get("large"))?.value.length, LARGE_BYTES);
    // A running program keeps the id of the database from before the restore.
    const wire = await Wire.open(cluster.httpUrl("node1"), token);
    Object.assign(wire.headers, session.headers);
    assertEquals(await wire.call("snapshot_read", READ), entries);

    await asRoot(cluster, "restore", path, "--database=plain", "--as=copy");
    const { out } = await asRoot(
      cluster,
      "user",
      "add",
      "old",
      "--deno-kv=copy",
    );
    const copy = await Wire.open(cluster.httpUrl("node1"), out.trim());
    assertEquals(await copy.call("snapshot_read", READ), entries);

    // The token is deleted with its database, and returns with it. Revisions don't.
    await using before = await open(cluster, "plain", ROOT);
    const { revision } = await before.put("lost", "");
    await kv.databases.delete("plain");
    await asRoot(cluster, "restore", path, "--database=plain");
    assertEquals(await wire.call("snapshot_read", READ), entries);
    assertEquals(await codeOf(before.put("next", "")), "DATABASE_REPLACED");
    await using after = await open(cluster, "plain", ROOT);
    assert((await after.put("next", "")).revision > revision + 1000);
  },
);

clusterTest(
  "backup/restore: leaders keep their place if the cluster has the node",
  ONE_NODE,
  async (cluster) => {
    const path = cluster.path("placed.backup");
    await using kv = await open(cluster);
    await kv.databases.create("shop");
    for (const name of ["default", "shop"]) {
      await kv.databases.placeLeaders(name, "node1");
    }
    await runOn(cluster, "backup", path);
    await kv.databases.delete("shop");
    await kv.databases.placeLeaders("default", null);
    const { code, err } = await runOn(cluster, "restore", path);
    assertEquals(code, 0, err);
    const { databases } = await kv.databases.list();
    assertEquals(
      databases.map((one) => one.leaderPlace),
      ["node1", "node1"],
      err,
    );
  },
);

clusterTest(
  "restore: status, backup and drain don't overlook a database whose restore is unfinished",
  ONE_NODE,
  async (cluster) => {
    const path = cluster.path("one.backup");
    await using kv = await open(cluster);
    await new Users(kv).add(ROOT.user, ROOT.password);
    await new Users(kv).grantRole(ROOT.user, "root");
    await new Users(kv).enableAuth();
    await asRoot(cluster, "backup", path);
    const whole = await openBackup(path);
    const database = whole.databases[0]!;
    const backup = onlyDatabase(whole, { database, as: "copy" });
    const pause = async () => {
      for (const runAs of [asRoot, runOn]) {
        const { code, out } = await runAs(cluster, "status");
        assertEquals(code, EXIT.unavailable, out);
        assertMatch(out, /^node1: copy .*dkv restore/);
      }
      const saved = await asRoot(cluster, "backup", cluster.path("two.backup"));
      assertMatch(saved.err, /warning: .*copy/);
      const drain = ["member", "drain", "node1", "--wait=1ms"];
      assertMatch((await asRoot(cluster, ...drain)).err, /restore of copy/);
    };
    await restoreSlowly(cluster, { backup, pause, login: ROOT });
    assertEquals((await asRoot(cluster, "status")).code, EXIT.done);
  },
);

clusterTest(
  "restore: if the response to its last step is lost, it doesn't claim to be unfinished",
  ONE_NODE,
  async (cluster) => {
    const path = cluster.path("one.backup");
    await using source = await TestCluster.start(ONE_NODE);
    await using saved = await open(source);
    await saved.put("a", "1");
    const users = new Users(saved);
    await users.add(ROOT.user, ROOT.password);
    await users.grantRole(ROOT.user, "root");
    await users.enableAuth();
    assertEquals((await asRoot(source, "backup", path)).code, 0);

    await using anonymous = await open(cluster);
    await using proxy = new Proxy(cluster.address("node1"));
    let isLost = false;
    proxy.before("back", async () => {
      const code = await new Users(anonymous).list().then(
        () => "",
        ({ code }) => code,
      );
      if (isLost || code !== "AUTH_REQUIRED") return;
      isLost = true;
      throw new Error("The response is lost");
    });
    const env = { DKV_ENDPOINTS: proxy.address };
    const { err } = await run(["restore", path], { env });
    assertMatch(err, /may have finished[^]*OUTCOME_UNKNOWN/);
    assertEquals((await asRoot(cluster, "get", "a")).out, "1");
  },
);

clusterTest(
  "restore: default can be replaced once it is cleared, next to a live database",
  ONE_NODE,
  async (cluster) => {
    const dkv = async (...words: string[]) => {
      const { code, out, err } = await runOn(cluster, ...words);
      assertEquals(code, 0, err);
      return out.trim();
    };
    const file = cluster.path("all.backup");
    await dkv("database", "create", "shop");
    await dkv("put", "a", "old");
    await dkv("backup", file);
    await dkv("put", "a", "new");
    await dkv("put", "a", "new", "--database", "shop");
    const restore = ["restore", file, "--database", "default"];
    assertEquals((await runOn(cluster, ...restore)).code, EXIT.error);
    await dkv("database", "clear", "default", "--yes");
    await dkv(...restore);
    assertEquals(await dkv("get", "a"), "old");
    assertEquals(await dkv("get", "a", "--database", "shop"), "new");
  },
);
