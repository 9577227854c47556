import { assert, assertEquals, assertRejects } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { Users } from "../../../client/users.ts";
import { DkvError } from "../../../base/errors.ts";
import { eventually, TestCluster } from "../../harness/cluster.ts";
import {
  ANN,
  type OperationsPage,
  operationsTest,
} from "../../harness/operations.ts";

const DATABASES = ["default", "orders", "events"];
const GROUPS = ["default", "orders", "events#0", "events#1"];
const HOUR_MS = 3_600_000;

function open({ addresses, tls }: TestCluster, database = "default") {
  return connect(addresses, { tls, database, timeoutMs: 60_000 });
}

async function entriesOf(cluster: TestCluster, database: string) {
  await using kv = await open(cluster, database);
  const entries = await Array.fromAsync(kv.list());
  return entries.map((
    { key, value, createRevision, modRevision, version, lease },
  ) => [key, value, createRevision, modRevision, version, lease].join()).sort();
}

async function shell(
  page: OperationsPage,
  line: string,
  { succeeds = true } = {},
): Promise<string> {
  const process = page.start(line);
  assertEquals((await process.exited).code === 0, succeeds, process.output);
  return process.output;
}

/** Adds data of every kind. Returns a function that checks it in a restored cluster. */
async function prepare(
  source: TestCluster,
): Promise<(target: TestCluster) => Promise<void>> {
  await using root = await open(source);
  await root.databases.setQuota("orders", { keys: 1000 });
  const token = await new Users(root).addTokenUser("app", {
    database: "orders",
  });
  const { lease } = await new LowLevel(root).grant({ ttlMs: HOUR_MS });
  await root.put("leased", "", { lease });
  for (const database of DATABASES) {
    await using kv = await open(source, database);
    await kv.put("bob/1", "changed", { ttlMs: HOUR_MS });
    await kv.delete("eve/1");
  }
  const stateOf = async (cluster: TestCluster) => {
    await using kv = await open(cluster);
    const { databases } = await kv.databases.list();
    return {
      users: await new Users(kv).list(),
      settings: databases.map((
        { name, quota, shards },
      ) => [name, quota, shards.length]),
      entries: await Promise.all(
        DATABASES.map((one) => entriesOf(cluster, one)),
      ),
    };
  };
  const expected = await stateOf(source);
  return async (target) => {
    assertEquals(await stateOf(target), expected);
    const { ca } = target.tls;
    await using ann = await connect(target.addresses, {
      tls: { ca },
      ...ANN,
      database: "orders",
      timeoutMs: 60_000,
    });
    const leftMs = await ann.ttl("bob/1");
    assert(leftMs! > 0 && leftMs! < HOUR_MS);
    assert((await ann.put("new", "")).revision > 1e9);
    await using watch = ann.watch({ prefix: "", from: 5 });
    const error = await assertRejects(() => Array.fromAsync(watch), DkvError);
    assertEquals(error.code, "REVISION_COMPACTED");
    using client = Deno.createHttpClient({ caCerts: [ca] });
    const response = await fetch(target.httpUrl("node1"), {
      client,
      method: "POST",
      headers: { authorization: `Bearer ${token}` },
      body: JSON.stringify({ supportedVersions: [3] }),
    });
    assertEquals(response.status, 200, await response.text());
    await using kv = await open(target);
    await new LowLevel(kv).revoke(lease);
    assertEquals(await kv.get("leased"), null);
  };
}

operationsTest(
  "operations: restore one database, a moment, and everything into a smaller cluster",
  { inProcess: true },
  async (page) => {
    const { cluster } = page;
    await using follower = page.start("dkv backup archive --follow");
    await follower.waitForLine("following");
    const check = await prepare(cluster);
    await shell(page, "dkv backup all.backup");
    const before = await entriesOf(cluster, "events");
    const moment = new Date();
    page.replacements.set("2026-12-25T10:15:00Z", moment.toISOString());
    await eventually("a later moment", () => Date.now() > moment.getTime());
    await using events = await open(cluster, "events");
    await events.delete("ann/1");
    await follower.stop();

    await shell(page, "dkv restore all.backup", { succeeds: false });
    await page.section("Restore one database").rest();
    assertEquals(
      await entriesOf(cluster, "orders-old"),
      await entriesOf(cluster, "orders"),
    );
    await page.section("Go back in time").rest();
    assertEquals(await entriesOf(cluster, "events-1015"), before);
    assertEquals((await entriesOf(cluster, "orders-5")).length, 3);

    const notes = await shell(
      page,
      "dkv export --database orders | dkv import - --database events",
    );
    assert(notes.includes("orders-old"), notes);
    assert((await events.ttl("bob/1"))! < HOUR_MS);

    await using target = await TestCluster.start({
      nodes: 1,
      inProcess: true,
      secure: true,
      kvConnect: {},
    });
    page.cluster = target;
    await shell(page, "head -c -40 all.backup | dkv restore -", {
      succeeds: false,
    });
    await page.section("Restore everything").rest();
    await check(target);
  },
);

for (const source of ["archive", "rescued.backup"]) {
  operationsTest(
    `operations: ${source} brings everything back after two of three disks are lost`,
    { kvConnect: {} },
    async (page) => {
      const { cluster } = page;
      await using follower = page.start("dkv backup archive --follow");
      await follower.waitForLine("following");
      // The other source misses the last writes.
      if (source === "archive") {
        for (const name of GROUPS) await cluster.agreed(name);
        await cluster.stop("node1");
      } else await follower.stop();
      const check = await prepare(cluster);
      if (source === "archive") await follower.stop();
      else for (const name of GROUPS) await cluster.agreed(name);
      await cluster.killAll();
      await Deno.mkdir(cluster.path("old"));
      await Deno.rename(cluster.dataDir("node1"), cluster.path("old/node1"));
      for (const id of ["node2", "node3"]) {
        await Deno.remove(cluster.dataDir(id), { recursive: true });
      }
      const section = page.section("Recover from a lost majority");
      const archived = revisionOfOrders(await section.next());
      await section.next();
      const rescued = revisionOfOrders(await section.next());
      assertEquals(archived > rescued ? "archive" : "rescued.backup", source);
      // An operator runs only one of the two restores.
      section.commands.splice(source === "archive" ? 1 : 0, 1);
      await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
      await section.rest();
      await check(cluster);
    },
  );
}

/** Reads the table of `dkv backup --verify`. */
function revisionOfOrders(output: string): number {
  return Number(output.match(/^orders +\d+ +(\d+)/m)![1]);
}
