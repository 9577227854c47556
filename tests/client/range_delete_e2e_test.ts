/** Deletes of several batches, from the call to the way back. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { Admin } from "../../client/admin.ts";
import { History } from "../../client/history.ts";
import { callTimeMsOf, deleteIdOf } from "../../proto/formats/delete_id.ts";
import { type Client, connect, DkvError, Users } from "../../mod.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../harness/cluster.ts";
import { endpoints, runHere } from "../harness/dkv.ts";
import {
  createDatabase,
  createKinds,
  type TestDatabase,
} from "../harness/kinds.ts";
import { smallerLimits } from "../harness/limits.ts";
import { outcomeOf } from "../harness/outcome.ts";
import { Proxy } from "../harness/proxy.ts";
import { passedMoment, rejectsWith } from "./helpers.ts";
import { DELETE_IN_BATCHES } from "../../store/operations/delete_in_batches.ts";
import { observe } from "../costs/counters.ts";

const ANN = { prefix: "ann/" };
const KEYS = 40;
const WIDE = { prefix: "t" };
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
      await revertsWritesBetweenBatches(kv, { cluster, database });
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
  "client: the last change is the whole delete, in all shards",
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
    const revertLast = (...flags: string[]) =>
      runHere(
        ["revert", "--prefix", "t", "--last", "--database", "wide", ...flags],
        {
          env: endpoints(cluster),
        },
      );
    const shop = { database, kv, large: large!, small, revertLast };
    await revertsEachKindOfDelete(shop);
    await revertsWholeMilliseconds(shop);
    await revertsAmongOtherWrites(cluster, shop);
    await refusesPart(cluster, shop);
    await refusesEarlyPart(cluster, shop, { laterWrites: 0 });
    await refusesEarlyPart(cluster, shop, { laterWrites: 2 });
    await ignoresOwnClock(cluster, shop);
    await revertsAcrossSplits(cluster, shop);
    await failsWithoutHistory(shop);
  },
);

/** A sharded database with keys below {@linkcode WIDE}. */
interface Shop {
  readonly database: TestDatabase;
  readonly kv: Client;
  readonly large: string;
  readonly small: readonly string[];
  revertLast(...flags: string[]): ReturnType<typeof runHere>;
}

function contentsOf(kv: Client): Promise<string[]> {
  return Array.fromAsync(kv.list(WIDE), (entry) => entry.key + entry.text());
}

async function revertsEachKindOfDelete({ kv, small, revertLast }: Shop) {
  const deletes = [
    () => kv.delete(WIDE),
    () => kv.delete(WIDE, { returnPrevious: true }),
    () => new Admin(kv).clear(),
  ];
  for (const [at, empty] of deletes.entries()) {
    // This write may have the same time as the first batch, and must not be taken back.
    await kv.put(`${small[0]}a`, String(at));
    const before = await contentsOf(kv);
    await empty();
    await passedMoment(kv);
    await kv.put("elsewhere", "");
    const { out, err } = await revertLast();
    assertEquals([out, await contentsOf(kv)], [
      `${KEYS + 2} keys reverted\n`,
      before,
    ]);
    const again = await revertLast(...err.match(/--until \S+/)![0].split(" "));
    assertEquals(again.out, "0 keys reverted\n");
  }
}

/** The put and the delete usually share a log entry, and so their time. */
async function revertsWholeMilliseconds({ kv }: Shop) {
  const history = new History(kv);
  const key = "m/a", range = { prefix: "m" };
  const period = await eventually(
    "a put and a delete at one time",
    async () => {
      const [{ revision }, { period }] = await Promise.all([
        kv.put(key, ""),
        kv.delete(range),
      ]);
      const put = await history.lastChange({ key, until: revision });
      return put!.timeMs === Number(period!.since) ? period : undefined;
    },
  );
  await history.revert({ ...range, ...period });
  assertEquals(await kv.count(range), 0);
}

/** Runs a delete through a proxy, which pauses from the first result until `during` has ended. */
async function withPause(
  { proxy, during }: { proxy: Proxy; during: () => Promise<unknown> },
  remove: (options: { onProgress(): void }) => Promise<unknown>,
): Promise<void> {
  let pause: Promise<unknown> | undefined;
  const onProgress = () => {
    if (pause !== undefined) return;
    proxy.pause("forward");
    pause = during().finally(() => proxy.resume());
  };
  await remove({ onProgress });
  await pause;
}

/** Later writes bury the parts of the small shards, while the large shard is still at work. */
async function revertsAmongOtherWrites(cluster: TestCluster, shop: Shop) {
  const { database, kv, small, revertLast } = shop;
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
  await withPause({ proxy, during }, (options) => client.delete(WIDE, options));
  const { out, code } = await revertLast();
  assertEquals([out, code], [
    `${KEYS + 1} keys reverted; 1 left alone because of later changes\n`,
    1,
  ]);
  assertEquals(await kv.count(WIDE), KEYS + 3);
}

/** A shard that has split refuses its first batch, and so begins after the others have ended. */
async function revertsAcrossSplits(cluster: TestCluster, shop: Shop) {
  const { database, kv, revertLast } = shop;
  await Promise.all(FOLDERS.map((folder) => kv.put(`${folder}b`, "")));
  const before = await contentsOf(kv);
  const split = (shards: number) =>
    kv.databases.split(database.name, { shards });
  await using proxy = new Proxy(cluster.addresses[0]!);
  await using client = await database.connect({ addresses: [proxy.address] });
  await split(4);
  let midway: Date | undefined;
  const during = async () => {
    midway = await passedMoment(kv);
    await split(5);
  };
  await withPause({ proxy, during }, (options) => client.delete(WIDE, options));
  await split(6);
  assertEquals(await kv.count(WIDE), 0);
  for (const flags of [["--dry-run", "--until", midway!.toJSON()], []]) {
    const { out } = await revertLast(...flags);
    assert(out.startsWith(`${before.length} keys `), out);
  }
  assertEquals(await contentsOf(kv), before);
}

/** A compaction of one shard removes its whole part of the delete. */
async function refusesPart(cluster: TestCluster, shop: Shop): Promise<void> {
  const { database, kv, small, revertLast } = shop;
  await passedMoment(kv);
  await kv.delete(WIDE);
  await passedMoment(kv);
  const { revision } = await kv.put(`${small[0]}a`, "");
  await cluster.call("node1", "KeyValue.Compact", { revision }, {
    database: database.partOf(small[0]!),
  });
  const { code, err } = await revertLast();
  assert(code > 1 && err.includes("restore a backup"), err);
  assertEquals(await kv.count(WIDE), 1);
  // A tenant in another shard can still take back its own part.
  const history = new History(kv.tenants.of(shop.large.slice(0, -1)));
  const { since } = (await history.lastChange({ prefix: "" }))!;
  assertEquals((await history.revert({ prefix: "", since })).reverted, KEYS);
}

/** After a compaction of all shards, a script must not take the revert for a success. */
async function failsWithoutHistory({ kv, revertLast }: Shop): Promise<void> {
  await kv.delete(WIDE);
  await new Admin(kv).compactAll();
  const { code, out } = await revertLast();
  assertEquals([code, out], [1, ""]);
}

/** One shard has ended its part, and was compacted, before another shard begins. */
async function refusesEarlyPart(
  cluster: TestCluster,
  shop: Shop,
  { laterWrites }: { laterWrites: number },
) {
  const { database, kv, small, revertLast } = shop;
  for (const folder of small) await kv.put(`${folder}a`, "");
  const deleteId = deleteIdOf(Date.now(), 0);
  const deletePart = async (folder: string) => {
    const shard = { database: database.partOf(folder) };
    const range = { start: btoa(folder), end: btoa(`${folder}z`) };
    const request = { range, deleteId };
    await cluster.call("node1", "KeyValue.Delete", request, shard);
    return await new History(kv).lastChange({ prefix: folder });
  };
  let { revision } = (await deletePart(small[0]!))!;
  for (let written = 0; written < laterWrites; written++) {
    ({ revision } = await kv.put(`${small[0]}later`, ""));
  }
  await cluster.call("node1", "KeyValue.Compact", { revision }, {
    database: database.partOf(small[0]!),
  });
  await passedMoment(kv);
  await deletePart(small[1]!);
  const { code, out, err } = await revertLast();
  assert(code > 1 && err.includes("restore a backup"), out + err);
  assertEquals(await kv.count({ prefix: small[1]! }), 0);
}

/** The id of a delete has a recent time that precedes the first batch, by the clock of the node. */
async function ignoresOwnClock(cluster: TestCluster, shop: Shop) {
  const { database, kv, small } = shop;
  for (const [leadMs, lazy] of [[3_600_000, true], [-3_600_000, false]]) {
    await kv.put(`${small[0]}a`, "");
    const before = await passedMoment(kv);
    const options = { database: database.name, ...lazy && { lazy, shards: 3 } };
    const program = `
      import { connect } from "./mod.ts";
      const { now } = Date;
      Date.now = () => now() + ${leadMs};
      await using kv = await connect("${cluster.addresses[0]}", ${
      JSON.stringify(options)
    });
      await kv.delete(${JSON.stringify(WIDE)}, { timeoutMs: 60_000 });`;
    assertEquals((await outcomeOf(["eval", "-q", program])).stderr, "");
    const found = await cluster.call("node1", "History.LastChange", {}, {
      database: database.partOf(small[0]!),
    }) as { deleteId: string; firstTimeMs: string };
    const timeMs = callTimeMsOf(Number(found.deleteId));
    assert(+before <= timeMs && timeMs <= Number(found.firstTimeMs));
  }
  await fill(kv, shop.large);
}

/** Writes keys with a prefix, and returns them. */
async function fill(kv: Client, prefix = ANN.prefix): Promise<string[]> {
  const keys = Array.from({ length: KEYS }, (_, at) => `${prefix}${at}`);
  await Promise.all(keys.map((key) => kv.put(key, '{"n":[1,2,3]}')));
  return keys;
}

async function keepsNewKeys(kv: Client): Promise<void> {
  const deletes = [
    () => kv.delete(ANN),
    () => Promise.all(["b", "a"].map((prefix) => kv.delete({ prefix }))),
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
    const left = await Array.fromAsync(kv.list(ANN), ({ key }) => key);
    assertEquals(left, ["ann/0", "ann/new"]);
    assert((await kv.delete(ANN)).revision !== undefined);
  }
}

async function stopsMidway(kv: Client): Promise<void> {
  await fill(kv);
  using cache = kv.cache(ANN.prefix);
  assert(await cache.get("9") !== null);
  const stop = new AbortController();
  const options = { signal: stop.signal, onProgress: () => stop.abort() };
  const error = await assertRejects(
    () => kv.delete(ANN, options),
    DkvError,
    "at least 4 keys",
  );
  assertEquals([error.noEffect, error.deleted], [false, 4]);
  const { revision, deleted, period } = await kv.delete(ANN);
  assertEquals([revision, deleted, await cache.get("9")], [
    undefined,
    KEYS - 4,
    null,
  ]);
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
    () => kv.delete(ANN, { signal: stop.signal }),
    DkvError,
  );
  await new History(kv).revert({ ...ANN, ...period! });
  assertEquals(await kv.count(ANN), KEYS);
}

/** The second pass of a clear deletes what other clients have written during the first pass. */
async function revertsBothPasses(
  kv: Client,
  { cluster, database }: { cluster: TestCluster; database: TestDatabase },
): Promise<void> {
  await using proxy = new Proxy(cluster.addresses[0]!);
  await using slow = await database.connect({ addresses: [proxy.address] });
  await withPause(
    { proxy, during: () => kv.put("ann/late", "") },
    (options) => new Admin(slow).clear(options),
  );
  assertEquals(await kv.count(ANN), 0);
  const revert = `revert --prefix= --last --database ${database.name}`;
  await runHere(revert.split(" "), { env: endpoints(cluster) });
  const range = { start: "ann/", end: "ann/late" };
  assertEquals(await kv.count({ range }), KEYS);
}

async function revertsWritesBetweenBatches(
  kv: Client,
  { cluster, database }: { cluster: TestCluster; database: TestDatabase },
): Promise<void> {
  await using proxy = new Proxy(cluster.addresses[0]!);
  await using slow = await database.connect({ addresses: [proxy.address] });
  const before = await kv.count(ANN);
  await withPause(
    { proxy, during: () => kv.put("ann/between", "") },
    (options) => slow.delete(ANN, options),
  );
  assertEquals(await kv.count(ANN), 1);
  const revert = `revert --prefix ann/ --last --database ${database.name}`;
  await runHere(revert.split(" "), { env: endpoints(cluster) });
  assertEquals(await kv.get("ann/between"), null);
  assertEquals(await kv.count(ANN), before);
}

async function endsBeforeClose(
  kv: Client,
  database: TestDatabase,
): Promise<void> {
  const closing = await database.connect();
  await Promise.all([closing.delete({ prefix: "a" }), closing.close()]);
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
  const all = { prefix: "us" };
  const [{ deleted, period }] = await Promise.all([
    slow.delete(all, { onProgress }),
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
    kv.delete(keys),
    kv.put("bob/9", ""),
  ]);
  assertEquals([revision, deleted, await kv.count({ prefix: "bob/" })], [
    undefined,
    KEYS,
    1,
  ]);
}

async function hasWayBack(cluster: TestCluster, kv: Client): Promise<void> {
  await fill(kv);
  const { revision } = await kv.put("mark", "");
  let seen = cluster.linesOf("node1").length;
  const audited = () =>
    cluster.linesOf("node1").slice(seen)
      .filter((line) => line.includes("audit: delete"))
      .map((line) => line.split("result=done ")[1]);
  for (const command of ["del --prefix ann/", "revert --prefix ann/ --last"]) {
    const { err } = await runHere(command.split(" "), {
      env: endpoints(cluster),
    });
    assert(err.includes(`--revision ${revision}\n`), err);
  }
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
  assertEquals((await writer.delete(ANN)).deleted, KEYS);
  assert(!received.includes(ANN.prefix));
}
