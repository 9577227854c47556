/** Deletes of several batches, from the call to the way back. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { Admin } from "../../client/admin.ts";
import { History } from "../../client/history.ts";
import { type Client, connect, DkvError, Users } from "../../mod.ts";
import { clusterTest, ONE_NODE, type TestCluster } from "../harness/cluster.ts";
import { endpoints, run } from "../harness/dkv.ts";
import { createKinds, type TestDatabase } from "../harness/kinds.ts";
import { smallerLimits } from "../harness/limits.ts";
import { Proxy } from "../harness/proxy.ts";
import { rejectsWith } from "./helpers.ts";
import { DELETE_IN_BATCHES } from "../../store/operations/delete_in_batches.ts";
import { observe } from "../costs/counters.ts";

const ANN = { prefix: "ann/" };
const KEYS = 40;

clusterTest(
  "client: a large delete goes in batches",
  ONE_NODE,
  async (cluster) => {
    using _ = smallerLimits({ singleBatchKeysMax: 4, queryDeleteBatchKeys: 4 });
    for (const database of await createKinds(cluster)) {
      await using kv = await database.connect();
      await keepsLaterWrites(kv);
      await stopsMidway(kv);
      await stopsInBatch(kv);
      await endsBeforeClose(kv, database);
      if (database.parts.length > 1) await followsSplit(cluster, database);
    }
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    await dividesArray(kv);
    await hasWayBack(cluster, kv);
    await hidesCursor(cluster, kv);
  },
);

/** Writes keys with a prefix, and returns them. */
async function fill(kv: Client, prefix = ANN.prefix): Promise<string[]> {
  const keys = Array.from({ length: KEYS }, (_, at) => `${prefix}${at}`);
  await Promise.all(keys.map((key) => kv.put(key, '{"n":[1,2,3]}')));
  return keys;
}

async function keepsLaterWrites(kv: Client): Promise<void> {
  for (const empty of [() => kv.delete(ANN), () => new Admin(kv).clear()]) {
    await fill(kv);
    // After the first write, the store sends the first batch back, but not the small puts.
    using _ = smallerLimits({ uncheckedWorkMax: 0, smallWriteWorkMax: 3 });
    await Promise.all([
      kv.delete("ann/1"),
      empty(),
      kv.put("ann/9", ""),
      kv.put("ann/new", ""),
    ]);
    const left = await Array.fromAsync(kv.list(ANN), ({ key }) => key);
    assertEquals(left, ["ann/9", "ann/new"]);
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

async function endsBeforeClose(
  kv: Client,
  database: TestDatabase,
): Promise<void> {
  const closing = await database.connect();
  await Promise.all([closing.delete(ANN), closing.close()]);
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
    const { err } = await run(command.split(" "), { env: endpoints(cluster) });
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
