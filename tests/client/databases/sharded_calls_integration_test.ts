/** A sharded database through the client, on real nodes. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { LowLevel } from "../../../client/low_level.ts";
import { shardOf } from "../../../proto/formats/shard_key.ts";
import type { Change, Client } from "../../../client/client.ts";
import { clientSteps, create, keysOf, rejectsWith } from "../helpers.ts";

const SHARDS = 4;
const USERS = ["ann", "bob", "cat", "dan", "eve", "fay", "gus", "hal"];
/** With several parts, so that byte order differs from the order of the shards. */
const KEYS = USERS.flatMap((user) => [`${user}/1`, `${user}/2`]);

clientSteps("sharded", {
  async "one client reads and writes all shards"(kv, cluster) {
    await using events = await create(cluster, "events", { shards: SHARDS });
    const used = new Set(USERS.map((user) => shardOf(user, SHARDS)));
    assertEquals(used.size, SHARDS, "the test uses all shards");
    await checkKeys(events);
    await checkTogether(events);
    await checkCoordination(events);
    await checkWatch(events);
    assertEquals(await kv.count(), 0, "nothing is in default");
  },
});

async function checkKeys(events: Client): Promise<void> {
  await Promise.all(KEYS.map((key) => events.put(key, key)));
  for (const key of KEYS) assertEquals((await events.get(key))?.text(), key);
  assertEquals(await events.count(), KEYS.length);
  assertEquals(await events.count({ prefix: "ann/" }), 2);
  assertEquals(await keysOf(events, {}), KEYS);
  assertEquals(await keysOf(events, { reverse: true }), KEYS.toReversed());
  assertEquals(await keysOf(events, { limit: 3 }), KEYS.slice(0, 3));
  const range = { start: "b", end: "d" };
  assertEquals(await keysOf(events, { range }), KEYS.slice(2, 6));
  assertEquals(await keysOf(events, "ann/"), KEYS.slice(0, 2));

  // Pages work with cursors, which are keys.
  const pages: string[] = [];
  for (let cursor: string | null = ""; cursor !== null;) {
    const page = await events.page({ limit: 5, cursor });
    pages.push(...page.entries.map(({ key }) => key));
    cursor = page.cursor;
  }
  assertEquals(pages, KEYS);

  await events.put("ann/3", "", { ttlMs: 60_000 });
  assert((await events.ttl("ann/3"))! > 0);
  assertEquals((await events.delete("ann/3")).deleted, 1);
  assertEquals(await events.increment("ann/count"), 1);
  assertEquals(
    (await events.deleteRange({ prefix: "ann/c", partial: true })).deleted,
    1,
  );
}

async function checkTogether(events: Client): Promise<void> {
  const { ok } = await events.atomic()
    .check("ann/9", null)
    .put("ann/9", "new")
    .deleteRange({ prefix: "ann/1", partial: true })
    .commit();
  assert(ok);
  await events.put("ann/1", "ann/1");
  const [first, second] = await events.getMany(["ann/1", "ann/9"]);
  assertEquals([first?.text(), second?.text()], ["ann/1", "new"]);
  const revision = (await events.delete("ann/9")).revision!;
  const past = { prefix: "ann/", revision: revision - 1 };
  assertEquals(await events.count(past), 3);

  const refused = async (promise: Promise<unknown>) =>
    (await rejectsWith("CROSS_SHARD", promise)).message;
  const transaction = events.atomic().put("ann/1", "").put("bob/1", "");
  assertMatch(await refused(transaction.commit()), /"ann\/1" and "bob\/1"/);
  const cached = USERS.map((user) => `cache:${user}`);
  await new LowLevel(events).batch(
    cached.map((key) => ({ type: "put", key, value: key })),
  );
  const read = await events.getMany(["missing", ...cached]);
  assertEquals(read.map((one) => one?.text()), [undefined, ...cached]);
  await refused(events.getMany(cached, { revision }));
  assertEquals((await events.deleteMany(cached.slice(0, 2))).deleted, 2);
  const { deleted } = await events.deleteRange({ prefix: "cache:" });
  assertEquals(deleted, cached.length - 2);
  await refused(events.count({ revision }));
  await refused(events.lease({ ttlMs: 60_000 }));
  await refused(events.atomic().deleteRange({ prefix: "" }).commit());
  assertEquals((await events.get("ann/1"))?.text(), "ann/1");
}

async function checkCoordination(events: Client): Promise<void> {
  const ann = events.prefix("ann/");
  {
    await using lease = await ann.lease({ ttlMs: 60_000 });
    await ann.put("online", "yes", { lease: lease.id });
    const { keys } = await new LowLevel(ann).timeToLive(lease.id, {
      withKeys: true,
    });
    assertEquals(keys.length, 1);
  }
  assertEquals(await ann.get("online"), null);

  // One lock in each shard. Its guard protects the keys with the same shard key.
  for (const user of USERS) {
    await using lock = await events.lock(`${user}/lock`);
    assertEquals(await events.tryLock(`${user}/lock`), null);
    const write = (key: string) =>
      events.atomic().guard(lock.guard).put(key, key).commit();
    assert((await write(`${user}/1`)).ok);
    const inPrefix = events.prefix("ann/").atomic().guard(lock.guard)
      .put("1", "ann/1").commit();
    if (user === "ann") assert((await inPrefix).ok);
    else await rejectsWith("CROSS_SHARD", inPrefix);
  }
  await using leadership = await events.election("team").campaign("worker 7");
  assertEquals((await events.election("team").leader())?.text(), "worker 7");
  await leadership.resign();
}

async function checkWatch(events: Client): Promise<void> {
  const seen: string[] = [];
  /** Receives some changes, and returns the token. */
  const take = async (
    count: number,
    options: Parameters<Client["watch"]>[0] = {},
  ) => {
    await using watch = events.watch(options);
    await watch.started();
    for (let left = count; left > 0; left--) {
      const { value } = await watch.next();
      seen.push((value as Change).key);
    }
    return watch.token;
  };
  let token = await take(0);
  await Promise.all(USERS.map((user) => events.put(`${user}/w`, "")));
  // Several changes in one revision: the next watch continues within it.
  await events.deleteRange({ prefix: "ann/" });
  await Promise.all(USERS.map((user) => events.put(`${user}/x`, "")));
  const expected = [
    ...["ann/1", "ann/2", "ann/w"],
    ...USERS.flatMap((user) => [`${user}/w`, `${user}/x`]),
  ].sort();
  while (seen.length < expected.length) token = await take(1, { from: token });
  assertEquals(seen.toSorted(), expected);
  const ann = seen.filter((key) => key.startsWith("ann/"));
  assertEquals(ann, ["ann/w", "ann/1", "ann/2", "ann/w", "ann/x"]);

  // A watch of one shard key has revisions.
  const { revision } = await events.put("bob/1", "again");
  const bob = events.watch({ prefix: "bob/", from: revision });
  assertEquals((await bob.next()).value?.key, "bob/1");
  await bob.return();
  const next = async (from: number | string) =>
    await events.watch({ from }).next();
  await rejectsWith("CROSS_SHARD", next(revision));
  await rejectsWith("MALFORMED", next("5.0"));

  // The current entries come first, and again until all of a shard were delivered.
  seen.length = 0;
  const count = await events.count();
  await take(count, { withCurrent: true });
  assertEquals(seen.toSorted(), (await keysOf(events, "")).toSorted());
}
