/** Watches, their tokens and reads of all shards across splits, on a real node. */

import { assertEquals } from "@std/assert";
import { NO_BYTES } from "../../../base/encoding/protobuf.ts";
import { ChangePoller } from "../../../client/admin/change_poller.ts";
import { SingleNode } from "../../../client/admin/single_node.ts";
import {
  type Change,
  type Client,
  connect,
  type Watch,
} from "../../../client/client.ts";
import { INITIAL_WIDTH, ownerOf } from "../../../proto/formats/shard_layout.ts";
import { HISTORY_METHODS } from "../../../proto/generated/kvstore_client.ts";
import { eventually, ONE_NODE } from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { rawCalls } from "../../harness/raw_calls.ts";
import { clientSteps, create, keysOf, rejectsWith } from "../helpers.ts";

const USERS = ["ann", "bob", "cat", "dan", "eve", "fay", "gus", "hal"];
const HALVES = { base: 1, cuts: [INITIAL_WIDTH / 2] };
/** A user whose keys the first split gives to the new shard. */
const MOVED = USERS.find((user) => ownerOf(user, HALVES) === 1)!;
const KEYS = USERS.map((user) => `${user}/key`);

/** The next changes of a watch, such as `put ann/key=1`. */
async function take(watch: Watch, count: number): Promise<string[]> {
  const changes: string[] = [];
  while (changes.length < count) {
    const { type, key, entry } = (await watch.next()).value as Change;
    changes.push(`${type} ${key}${entry ? `=${entry.text()}` : ""}`);
  }
  return changes;
}

/** Puts a value into all `KEYS`, and returns the changes that a watch must get. */
async function putAll(kv: Client, value: string): Promise<string[]> {
  await Promise.all(KEYS.map((key) => kv.put(key, value)));
  return KEYS.map((key) => `put ${key}=${value}`);
}

/** Different keys have no common order, so this compares the changes of each key. */
function assertSameChanges(actual: string[], expected: string[]): void {
  const byKey = (changes: string[]) =>
    Object.groupBy(changes, (change) => change.split(/[ =]/)[1]!);
  assertEquals(byKey(actual), byKey(expected));
}

clientSteps(
  "split",
  {
    async "a watch gets each change once and in order"(admin, cluster) {
      await using kv = await create(cluster, "watched", { shards: 1 });
      await using all = kv.watch();
      await using moved = kv.watch({ prefix: `${MOVED}/` });
      assertEquals(await all.started(), 0, "the keys may be in several shards");
      await moved.started();
      const expected: string[] = [];
      let isSplit = false;
      const splitting = admin.databases.split("watched", { shards: 4 })
        .finally(() => isSplit = true);
      for (let round = 0; !isSplit; round++) {
        expected.push(...await putAll(kv, `${round}`));
      }
      await splitting;
      expected.push(...await putAll(kv, "last"));

      // Each token is taken in the middle of following the splits, or after them.
      const received: string[] = [];
      let from = all.token;
      for (let left = expected.length; left > 0; left -= KEYS.length) {
        await using watch = kv.watch({ from });
        received.push(...await take(watch, KEYS.length));
        from = watch.token;
      }
      assertSameChanges(received, expected);
      assertSameChanges(await take(all, expected.length), expected);
      const ofMoved = expected.filter((change) =>
        change.includes(` ${MOVED}/`)
      );
      assertEquals(await take(moved, ofMoved.length), ofMoved);
      await rejectsWith(
        "MALFORMED",
        (async () => await kv.watch({ from: moved.token }).next())(),
      );
    },

    async "a future revision of the new shard is no sign of a rollback"(
      admin,
      cluster,
    ) {
      await using writer = await create(cluster, "future", { shards: 1 });
      await using unaware = await connect(cluster.addresses, {
        database: "future",
      });
      await admin.databases.split("future", { shards: 2 });
      const kept = USERS.find((user) => ownerOf(user, HALVES) === 0)!;
      let from = 0;
      for (let at = 0; at < 5; at++) {
        from = (await writer.put(`${kept}/key`, "")).revision;
      }
      // The watch first opens at the old shard, which has reached the revision.
      await using watch = unaware.watch({ key: `${MOVED}/key`, from });
      await eventually(
        "the new shard's watch",
        () => watch.token.includes(":"),
      );
      await using resumed = writer.watch({
        key: `${MOVED}/key`,
        from: watch.token,
      });
      await resumed.started();
      while ((await writer.put(`${MOVED}/key`, "")).revision < from);
      for (const one of [watch, resumed]) {
        assertEquals((await one.next()).value?.revision, from);
      }
    },

    async "tokens from before a split go on"(admin, cluster) {
      await using kv = await create(cluster, "tokens", { shards: 1 });
      await putAll(kv, "old");
      await using deletes = kv.watch();
      await using ofMoved = kv.watch({ prefix: `${MOVED}/` });
      await Promise.all([deletes.started(), ofMoved.started()]);
      await kv.deleteRange({ prefix: "" });
      // This token is from inside a revision, which has keys of both later shards.
      await take(deletes, 3);
      await take(ofMoved, 1);
      const beforeSplit = await putAll(kv, "before");
      await using current = kv.watch({ withCurrent: true });
      await take(current, 3);
      const tokens = [deletes.token, current.token, ofMoved.token];

      await admin.databases.split("tokens", { shards: 3 });
      const afterSplit = await putAll(kv, "after");
      const expected = [
        [
          ...KEYS.slice(3).map((key) => `delete ${key}`),
          ...beforeSplit,
          ...afterSplit,
        ],
        [...beforeSplit.slice(3), ...afterSplit],
        [`put ${MOVED}/key=before`, `put ${MOVED}/key=after`],
      ];
      const database = "tokens";
      for (const lazily of [{}, { lazy: true, shards: 3 }]) {
        for (const [at, from] of tokens.entries()) {
          await using other = await connect(cluster.addresses, {
            database,
            ...lazily,
          });
          const prefix = at === 2 ? `${MOVED}/` : "";
          await using watch = other.watch({
            prefix,
            from,
            withCurrent: at === 1,
          });
          const changes = expected[at]!;
          assertSameChanges(await take(watch, changes.length), changes);
        }
      }
      assertSameChanges(await take(current, expected[1]!.length), expected[1]!);
      await current.synced();

      // This client takes the three shards for the number with which the database was created.
      const options = { database, lazy: true, shards: 3 };
      await using lazy = await connect(cluster.addresses, options);
      await using fresh = lazy.watch({ withCurrent: true });
      assertSameChanges(await take(fresh, KEYS.length), afterSplit);
    },

    async "a token doesn't go on in another database with the same name"(
      admin,
      cluster,
    ) {
      const database = "replaced";
      const prefixes = ["", `${MOVED}/`];
      /** The tokens of each prefix, for 1, 2 and 3 shards. */
      const tokens: { prefix: string; from: string }[] = [];
      {
        await using kv = await create(cluster, database, { shards: 1 });
        for (const shards of [1, 2, 3]) {
          await admin.databases.split(database, { shards });
          await putAll(kv, "old");
          for (const prefix of prefixes) {
            await using watch = kv.watch({ prefix });
            await watch.started();
            tokens.push({ prefix, from: watch.token });
          }
        }
      }
      await admin.databases.delete(database);
      await using kv = await create(cluster, database, { shards: 1 });
      // The split comes before the revisions of all tokens.
      await admin.databases.split(database, { shards: 2 });
      for (let round = 0; round < 5; round++) await putAll(kv, "new");
      for (const lazily of [{}, { lazy: true, shards: 2 }]) {
        await using other = await connect(cluster.addresses, {
          database,
          ...lazily,
        });
        for (const options of tokens) {
          const signal = AbortSignal.timeout(30_000);
          await rejectsWith(
            "REVISION_COMPACTED",
            other.watch({ ...options, signal }).next(),
          );
        }
      }
    },

    async "a program that is slow to take a change doesn't miss the changes after a split"(
      admin,
      cluster,
    ) {
      const database = "slow";
      await using kv = await create(cluster, database, { shards: 1 });
      await using watch = kv.watch();
      await watch.started();
      const expected = await putAll(kv, "before");
      await admin.databases.split(database, { shards: 2 });
      await eventually(
        "watches of both new shards",
        async () => await cluster.metric(cluster.ids[0]!, "dkv_watchers") === 2,
      );
      expected.push(...await putAll(kv, "after"));
      await using late = kv.watch({ from: watch.token });
      assertSameChanges(await take(late, expected.length), expected);
      const { code, err } = await runOn(
        cluster,
        "compact",
        "--yes",
        "--database",
        database,
      );
      assertEquals(code, 0, err);
      assertSameChanges(await take(watch, expected.length), expected);
    },

    async "the console's calls go on from a shard that has split twice"(
      admin,
      cluster,
    ) {
      const database = "console";
      await using kv = await create(cluster, database, { shards: 1 });
      const openPage = () =>
        new SingleNode(`http://${cluster.addresses[0]}`, "").client(database);
      await using writer = await openPage();
      await using reader = await openPage();
      const poller = new ChangePoller(reader, { prefix: "" });
      const seen: string[] = [];
      const poll = () =>
        poller.poll(
          (changes) => seen.push(...changes.map(({ key }) => key)),
          {},
        );
      await poll();
      await admin.databases.split(database, { shards: 4 });
      for (const key of KEYS) {
        assertEquals((await writer.put(key, "v")).version, 1);
      }
      assertEquals(await keysOf(kv, {}), KEYS);
      assertEquals(await reader.count(), KEYS.length);
      await poll();
      assertEquals(seen.sort(), KEYS);
    },

    async "a split ends the stream of a queue"(admin, cluster) {
      await using kv = await create(cluster, "streams", { shards: 1 });
      const queue = kv.prefix(`${MOVED}/`).queue("jobs");
      await queue.configure({ keep: { ageMs: 600_000, bytes: 10_000 } });
      const id = await queue.enqueue("job");
      // The old shard never sees the end of the job, so the wait must move to the new shard.
      const result = queue.result(id);
      await queue.status();
      await admin.databases.split("streams", { shards: 2 });
      await using _listener = await queue.listen(() => "done");
      assertEquals((await result).state, "completed");
    },

    async "each shard shows only its own keys, queues and indexes"(
      admin,
      cluster,
    ) {
      await using kv = await create(cluster, "shown", { shards: 1 });
      await putAll(kv, "old");
      const { revision } = await kv.put(`${MOVED}/key`, "new");
      for (const user of USERS) {
        await kv.prefix(`${user}/`).queue("jobs").enqueue("job");
        await kv.indexes.create({
          prefix: `${user}/docs/`,
          name: "n",
          fields: ["n"],
        });
      }
      await admin.databases.split("shown", { shards: 2 });
      assertEquals(await keysOf(kv, {}), KEYS);
      assertEquals(await keysOf(kv, { allowStale: true }), KEYS);
      assertEquals(await kv.count(), KEYS.length);
      for (const shard of [0, 1]) {
        const database = `shown#${shard}/2/1`;
        await using part = await connect(cluster.addresses, { database });
        const own = KEYS.filter((key) => ownerOf(key, HALVES) === shard);
        assertEquals(await keysOf(part, {}), own);
        assertEquals(await keysOf(part, { revision }), own);
        const { differences } = await rawCalls(part).call(
          HISTORY_METHODS.Diff,
          {
            range: { start: NO_BYTES, end: NO_BYTES },
            fromRevision: revision - 1,
            toRevision: 0,
            countOnly: false,
          },
        );
        assertEquals(differences.length, shard);
        assertEquals((await Array.fromAsync(part.queues())).length, own.length);
        assertEquals((await part.indexes.list()).length, own.length);
        const foreign = KEYS.find((key) => !own.includes(key))!;
        await rejectsWith("WRONG_SHARD", part.get(foreign));
        await rejectsWith("WRONG_SHARD", part.watch({ key: foreign }).next());
      }
    },
  },
  { ...ONE_NODE, settings: { tickMs: 10 } },
);
