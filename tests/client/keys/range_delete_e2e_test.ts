/** Deletes of several batches, from the call to the way back. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { Admin } from "../../../client/admin.ts";
import { History } from "../../../client/history.ts";
import {
  type Client,
  connect,
  type DeleteResult,
  DkvError,
  Users,
} from "../../../mod.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../../harness/cluster.ts";
import { endpoints, runHere, splitWayBack } from "../../harness/dkv.ts";
import {
  createDatabase,
  createKinds,
  type TestDatabase,
} from "../../harness/kinds.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { Proxy } from "../../harness/proxy.ts";
import { passedMoment, rejectsWith } from "../helpers.ts";
import { DELETE_IN_BATCHES } from "../../../store/operations/delete_in_batches.ts";
import { observe } from "../../costs/counters.ts";

const ANN = { prefix: "ann/" };
const KEYS = 40;
const WIDE = { prefix: "t", partial: true };
const FOLDERS = Array.from({ length: 20 }, (_, at) => `t${at}/`);

clusterTest(
  "client: a large delete goes in batches",
  ONE_NODE,
  async (cluster) => {
    using _ = smallerLimits({ singleBatchKeysMax: 4, queryDeleteBatchKeys: 4 });
    for (const database of await createKinds(cluster)) {
      await using kv = await database.connect();
      await keepsNewKeys(kv);
      await stopsMidway(kv);
      await stopsInBatch(kv);
      await revertsBothPasses(kv, { cluster, database });
      await sparesWritesBetweenBatches(kv, { cluster, database });
      await endsBeforeClose(kv, database);
      if (database.parts.length > 1) await followsSplit(cluster, database);
    }
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    await dividesArray(kv);
    await hasWayBack(cluster, kv);
    await hidesCursor(cluster, kv);
  },
);

clusterTest(
  "client: the way back from a delete covers all shards",
  ONE_NODE,
  async (cluster) => {
    using _ = smallerLimits({ singleBatchKeysMax: 4, queryDeleteBatchKeys: 4 });
    const database = await createDatabase(cluster, { name: "wide", shards: 3 });
    await using kv = await database.connect();
    // Each shard has one folder, and only the first folder takes several batches.
    const [large, ...small] = database.parts.map((part) =>
      FOLDERS.find((name) => database.partOf(name) === part)!
    );
    await fill(kv, large);
    for (const folder of small) await kv.put(`${folder}a`, "1");
    const shop = { database, kv, large: large!, small };
    await revertsWholeMilliseconds(shop);
    await revertsAmongOtherWrites(cluster, shop);
    await refusesPart(cluster, shop);
    await revertsAcrossSplits(cluster, shop);
  },
);

/** A sharded database with keys below {@linkcode WIDE}. */
interface Shop {
  readonly database: TestDatabase;
  readonly kv: Client;
  readonly large: string;
  readonly small: readonly string[];
}

function contentsOf(kv: Client): Promise<string[]> {
  return Array.fromAsync(kv.list(WIDE), (entry) => entry.key + entry.text());
}

/** Brings back the keys of a delete, as the guide advises. */
function revertDelete(kv: Client, { period }: DeleteResult) {
  return new History(kv).revert({ ...WIDE, ...period!, deletedOnly: true });
}

/** The put and the delete usually share a log entry, and so their time. */
async function revertsWholeMilliseconds({ kv }: Shop) {
  const history = new History(kv);
  const key = "m/a", range = { prefix: "m", partial: true };
  const period = await eventually(
    "a put and a delete at one time",
    async () => {
      const [{ revision }, { period }] = await Promise.all([
        kv.put(key, ""),
        kv.deleteRange(range),
      ]);
      const put = await history.lastChange({ key, until: revision });
      return put!.timeMs === Number(period!.since) ? period : undefined;
    },
  );
  await history.revert({ ...range, ...period, deletedOnly: true });
  assertEquals(await kv.count(range), 1);
}

/** Runs a delete through a proxy, which pauses from the first result until `during` has ended. */
async function withPause<Result>(
  { proxy, during }: { proxy: Proxy; during: () => Promise<unknown> },
  remove: (options: { onProgress(): void }) => Promise<Result>,
): Promise<Result> {
  let pause: Promise<unknown> | undefined;
  const onProgress = () => {
    if (pause !== undefined) return;
    proxy.pause("forward");
    pause = during().finally(() => proxy.resume());
  };
  const result = await remove({ onProgress });
  await pause;
  return result;
}

/** Later writes bury the parts of the small shards, while the large shard is still at work. */
async function revertsAmongOtherWrites(cluster: TestCluster, shop: Shop) {
  const { database, kv, small } = shop;
  await using proxy = new Proxy(cluster.addresses[0]!);
  await using client = await database.connect({ addresses: [proxy.address] });
  // With open pipelines, the first batches of all shards leave before the pause.
  for (const folder of [shop.large, ...small]) {
    await client.delete(`${folder}none`);
  }
  const during = async () => {
    for (const prefix of small) {
      await eventually("a small part", async () => !await kv.count({ prefix }));
    }
    await kv.put(`${small[0]}new`, "");
    await kv.put(`${small[1]}a`, "again");
    await passedMoment(kv);
  };
  const done = await withPause(
    { proxy, during },
    (options) => client.deleteRange(WIDE, options),
  );
  assertEquals((await revertDelete(kv, done)).reverted, KEYS + 1);
  assertEquals(await kv.count(WIDE), KEYS + 3);
  assertEquals((await kv.get(`${small[1]}a`))?.text(), "again");
}

/** A shard that has split refuses its first batch, and so begins after the others have ended. */
async function revertsAcrossSplits(cluster: TestCluster, shop: Shop) {
  const { database, kv } = shop;
  await Promise.all(FOLDERS.map((folder) => kv.put(`${folder}b`, "")));
  const before = await contentsOf(kv);
  const split = (shards: number) =>
    kv.databases.split(database.name, { shards });
  await using proxy = new Proxy(cluster.addresses[0]!);
  await using client = await database.connect({ addresses: [proxy.address] });
  await split(4);
  const done = await withPause(
    { proxy, during: () => split(5) },
    (options) => client.deleteRange(WIDE, options),
  );
  await split(6);
  assertEquals(await kv.count(WIDE), 0);
  assertEquals((await revertDelete(kv, done)).reverted, before.length);
  assertEquals(await contentsOf(kv), before);
}

/** A compaction of one shard removes its whole part of the delete. */
async function refusesPart(cluster: TestCluster, shop: Shop): Promise<void> {
  const { database, kv, small } = shop;
  await passedMoment(kv);
  const done = await kv.deleteRange(WIDE);
  await passedMoment(kv);
  const { revision } = await kv.put(`${small[0]}a`, "");
  await cluster.call(
    "node1",
    "KeyValue.Compact",
    { revision },
    { database: database.partOf(small[0]!) },
  );
  await rejectsWith("REVISION_COMPACTED", revertDelete(kv, done));
  assertEquals(await kv.count(WIDE), 1);
  // A tenant in another shard can still take back its own part.
  const history = new History(kv.tenants.of(shop.large.slice(0, -1)));
  const own = { prefix: "", ...done.period!, deletedOnly: true };
  assertEquals((await history.revert(own)).reverted, KEYS);
}

/** Writes keys with a prefix, and returns them. */
async function fill(kv: Client, prefix = ANN.prefix): Promise<string[]> {
  const keys = Array.from({ length: KEYS }, (_, at) => `${prefix}${at}`);
  await Promise.all(keys.map((key) => kv.put(key, '{"n":[1,2,3]}')));
  return keys;
}

async function keepsNewKeys(kv: Client): Promise<void> {
  const deletes = [
    () => kv.deleteRange(ANN),
    () =>
      Promise.all(
        ["b", "a"].map((prefix) => kv.deleteRange({ prefix, partial: true })),
      ),
    () => new Admin(kv).clear(),
  ];
  for (const empty of deletes) {
    await fill(kv);
    // After the first write, the store sends the first batch back, but not the small puts.
    using _ = smallerLimits({ uncheckedWorkMax: 0, smallWriteWorkMax: 3 });
    await Promise.all([
      kv.delete("ann/1"),
      empty(),
      // The first batch has deleted this key, and hasn't reached the next two.
      kv.put("ann/0", ""),
      kv.put("ann/9", ""),
      kv.put("ann/new", ""),
    ]);
    // A put that was sent back may arrive after the last batch, and then creates ann/9 anew.
    const left = (await kv.list(ANN).toArray())
      .filter(({ key, version }) => key !== "ann/9" || version > 1);
    assertEquals(left.map(({ key }) => key), ["ann/0", "ann/new"]);
    assert((await kv.deleteRange(ANN)).revision !== undefined);
  }
}

async function stopsMidway(kv: Client): Promise<void> {
  await fill(kv);
  using cache = kv.cache(ANN.prefix);
  assert(await cache.get("9") !== null);
  const stop = new AbortController();
  const options = { signal: stop.signal, onProgress: () => stop.abort() };
  const error = await assertRejects(
    () => kv.deleteRange(ANN, options),
    DkvError,
    "at least 4 keys",
  );
  assertEquals([error.noEffect, error.deleted], [false, 4]);
  const { revision, deleted, period } = await kv.deleteRange(ANN);
  assertEquals(
    [revision, deleted, await cache.get("9")],
    [undefined, KEYS - 4, null],
  );
  for (const moments of [period!, error.period!]) {
    await new History(kv).revert({ ...ANN, ...moments });
  }
  assertEquals(await kv.count(ANN), KEYS);
}

/** The period of the error must cover a batch whose result the client never got. */
async function stopsInBatch(kv: Client): Promise<void> {
  const stop = new AbortController();
  using _ = observe(DELETE_IN_BATCHES, "apply", ([{ batch }]) => {
    if (batch!.sinceRevision > 0) stop.abort();
  });
  const { period } = await assertRejects(
    () => kv.deleteRange(ANN, { signal: stop.signal }),
    DkvError,
  );
  await new History(kv).revert({ ...ANN, ...period!, deletedOnly: true });
  assertEquals(await kv.count(ANN), KEYS);
}

/** The second pass of a clear deletes what other clients have written during the first pass. */
async function revertsBothPasses(
  kv: Client,
  { cluster, database }: { cluster: TestCluster; database: TestDatabase },
): Promise<void> {
  await using proxy = new Proxy(cluster.addresses[0]!);
  await using slow = await database.connect({ addresses: [proxy.address] });
  const timesMs: number[] = [];
  await passedMoment(kv);
  await withPause(
    { proxy, during: () => kv.put("ann/late", "") },
    (pause) =>
      new Admin(slow).clear({
        onProgress(_deleted, _total, timeMs) {
          if (timeMs !== undefined) timesMs.push(timeMs);
          pause.onProgress();
        },
      }),
  );
  assertEquals(await kv.count(ANN), 0);
  const since = new Date(Math.min(...timesMs));
  const until = new Date(Math.max(...timesMs));
  await new History(kv).revert({ ...ANN, since, until, deletedOnly: true });
  assertEquals(await kv.count(ANN), KEYS + 1);
}

async function sparesWritesBetweenBatches(
  kv: Client,
  { cluster, database }: { cluster: TestCluster; database: TestDatabase },
): Promise<void> {
  await using proxy = new Proxy(cluster.addresses[0]!);
  await using slow = await database.connect({ addresses: [proxy.address] });
  const before = await kv.count(ANN);
  const during = () =>
    Promise.all([kv.put("ann/between", ""), kv.put("ann/9", "updated")]);
  const { period } = await withPause(
    { proxy, during },
    (options) => slow.deleteRange(ANN, options),
  );
  assertEquals(await kv.count(ANN), 1);
  await new History(kv).revert({ ...ANN, ...period!, deletedOnly: true });
  assertEquals((await kv.get("ann/9"))?.text(), "updated");
  assertEquals(await kv.count(ANN), before + 1);
}

async function endsBeforeClose(
  kv: Client,
  database: TestDatabase,
): Promise<void> {
  const closing = await database.connect();
  await Promise.all([
    closing.deleteRange({ prefix: "a", partial: true }),
    closing.close(),
  ]);
  assertEquals(await kv.count(ANN), 0);
}

async function followsSplit(
  cluster: TestCluster,
  database: TestDatabase,
): Promise<void> {
  await using kv = await database.connect();
  await Promise.all([fill(kv, "user"), fill(kv, "usher")]);
  await using proxy = new Proxy(cluster.addresses[0]!);
  await using slow = await database.connect({ addresses: [proxy.address] });
  let split: Promise<unknown> | undefined;
  const onProgress = () => {
    if (split !== undefined) return;
    proxy.pause("forward");
    split = kv.databases.split(database.name, { shards: 4 }).finally(() =>
      proxy.resume()
    );
  };
  const all = { prefix: "us", partial: true };
  const [{ deleted, period }] = await Promise.all([
    slow.deleteRange(all, { onProgress }),
    slow.put("usual", ""),
  ]);
  await split;
  assertEquals([deleted, await kv.count(all)], [2 * KEYS, 1]);
  await kv.put("usual", "stays");
  await new History(kv).revert({ ...all, ...period! });
  assertEquals(
    await kv.count({ range: { start: "us", end: "usu" } }),
    2 * KEYS,
  );
}

async function dividesArray(kv: Client): Promise<void> {
  await kv.indexes.create({ prefix: "bob/", name: "n" });
  const keys = await fill(kv, "bob/");
  using _ = smallerLimits({ derivedBytesMax: 3000 });
  const [{ revision, deleted }] = await Promise.all([
    kv.deleteMany(keys),
    kv.put("bob/9", ""),
  ]);
  assertEquals(
    [revision, deleted, await kv.count({ prefix: "bob/" })],
    [undefined, KEYS, 1],
  );
}

async function hasWayBack(cluster: TestCluster, kv: Client): Promise<void> {
  await fill(kv);
  const { revision } = await kv.put("mark", "");
  let seen = cluster.linesOf("node1").length;
  const audited = () =>
    cluster.linesOf("node1").slice(seen)
      .filter((line) => line.includes("audit: delete"))
      .map((line) => line.split("result=done ")[1]);
  const dkv = (line: string) =>
    runHere(line.split(" ").slice(1), { env: endpoints(cluster) });
  await dkv(splitWayBack((await dkv("dkv del --prefix ann/")).err).wayBack);
  assertEquals(await kv.count(ANN), KEYS);
  assertEquals(audited(), [`keys=${KEYS} revision=${revision}`]);

  // A request that only claims to be a later batch gets a line, too.
  seen = cluster.linesOf("node1").length;
  const range = { start: btoa("ann/"), end: btoa("ann0") };
  await cluster.call("node1", "KeyValue.Delete", {
    range,
    batch: { sinceRevision: 1e9 },
  });
  assertEquals(audited().length, 1);
}

async function hidesCursor(cluster: TestCluster, kv: Client): Promise<void> {
  await fill(kv);
  const users = new Users(kv);
  await users.addRole("writer");
  await users.grantPermission("writer", "write", { prefix: "" });
  for (const user of ["writer", "root"]) await users.add(user, "secret");
  await users.grantRole("writer", "writer");
  await users.enableAuth();
  await using proxy = new Proxy(cluster.addresses[0]!);
  let received = "";
  proxy.before("back", (chunk) => {
    received += new TextDecoder().decode(chunk);
    return Promise.resolve();
  });
  await using writer = await connect(proxy.address, {
    user: "writer",
    password: "secret",
    followMembers: false,
    timeoutMs: 60_000,
  });
  await rejectsWith("PERMISSION_DENIED", new Admin(writer).clear());
  assertEquals((await writer.deleteRange(ANN)).deleted, KEYS);
  assert(!received.includes(ANN.prefix));
}
