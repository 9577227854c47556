/** `databases/split_integration_test.ts` has the history during splits. */

import {
  assert,
  assertEquals,
  assertRejects,
  assertStringIncludes,
} from "@std/assert";
import { counted } from "../../base/encoding/text.ts";
import { hasCode } from "../../base/errors.ts";
import { Admin } from "../../client/admin.ts";
import { connect, type Keyspace } from "../../client/client.ts";
import { History } from "../../client/history.ts";
import { eventually } from "../harness/cluster.ts";
import { Proxy } from "../harness/proxy.ts";
import {
  clientSteps,
  create,
  inEachKind,
  keysOf,
  passedMoment,
  rejectsWith,
} from "./helpers.ts";

const NOTHING = {
  reverted: 0,
  deleted: 0,
  conflicts: 0,
  skipped: 0,
  refused: [],
};

/** Gives each key the fate that its name says, and returns the revisions around the changes. */
async function changeAndDelete(
  ann: Keyspace,
  lease: bigint,
): Promise<{ since: number; until: number }> {
  const names = [
    "again",
    "changed",
    "earlier",
    "later",
    "moved",
    "updated",
  ];
  await Promise.all(names.map((key) => ann.put(key, "old")));
  await ann.put("leased", "old", { lease });
  const { revision: since = 0 } = await ann.delete("earlier");
  for (const key of ["changed", "created", "short", "updated"]) {
    await ann.put(key, "new");
  }
  await ann.put("expired", "new", { ttlMs: 1 });
  await eventually("the delete of the expired key", async () => {
    const { value } = await new History(ann).versions("expired").next();
    return value?.entry === null;
  });
  await ann.rename("moved", "renamed");
  await ann.deleteMany(["again", "leased", "short", "updated"]);
  const { revision: until } = await ann.put("again", "new");
  await ann.delete("later");
  return { since, until };
}

/** Deletes keys of every kind and creates them again. Returns the revision before the deletes. */
async function deleteAndCreateAgain(
  eve: Keyspace,
  lease: bigint,
): Promise<number> {
  const plain = ["gone", "kept", "later", "now leased", "same"];
  await Promise.all(plain.map((key) => eve.put(key, "100")));
  await eve.put("leased", "100", { lease });
  await eve.put("ttl", "100", { ttlMs: 600_000 });
  const { revision: since } = await eve.put("expired", "100", {
    ttlMs: 1,
  });
  await eventually(
    "the expiry",
    async () => await eve.get("expired") === null,
  );
  await eve.put("new", "100");
  await eve.deleteRange({ prefix: "" });
  for (
    const key of [
      "expired",
      "gone",
      "kept",
      "later",
      "leased",
      "new",
      "ttl",
    ]
  ) {
    await eve.put(key, "5");
  }
  await eve.put("now leased", "5", { lease });
  await eve.put("same", "100");
  await eve.deleteMany(["gone", "later"]);
  return since;
}

clientSteps("history", {
  "deletedOnly brings back deleted keys, and changes no other": inEachKind(
    async (kv) => {
      const ann = kv.tenants.of("ann");
      await using lease = await ann.lease({ ttlMs: 60_000 });
      const { since, until } = await changeAndDelete(ann, lease.id);

      const diff = await new History(ann).diff({
        prefix: "",
        since,
        until,
        deletedOnly: true,
      });
      assertEquals(await diff.count(), { created: 0, changed: 1, deleted: 5 });
      assertEquals(
        await Array.fromAsync(
          diff.list(),
          ({ key, mayRevert }) => [key, mayRevert],
        ),
        [
          ["again", false],
          ["expired", false],
          ["leased", false],
          ["moved", true],
          ["short", true],
          ["updated", true],
        ],
      );
      assertEquals(await diff.revert(), {
        ...NOTHING,
        reverted: 3,
        conflicts: 1,
        recreated: {
          count: 1,
          keys: [{ key: "again", keyBytes: new TextEncoder().encode("again") }],
        },
        skipped: 2,
        leftOut: [],
      });
      assertEquals(
        await Array.fromAsync(
          ann.list(),
          (entry) => `${entry.key} ${entry.text()}`,
        ),
        [
          "again new",
          "changed new",
          "created new",
          "moved old",
          "renamed old",
          "short new",
          "updated new",
        ],
      );
    },
  ),

  "deletedOnly reports the keys that were created again, and restores no more":
    inEachKind(
      async (kv) => {
        const eve = kv.tenants.of("eve");
        const history = new History(eve);
        await using lease = await eve.lease({ ttlMs: 60_000 });
        const since = await deleteAndCreateAgain(eve, lease.id);
        const diff = await history.diff({
          prefix: "",
          since,
          deletedOnly: true,
        });
        await eve.put("later", "6");

        assertEquals(
          await Array.fromAsync(
            diff.list(),
            (
              { type, key, from, recreated },
            ) => [type, key, from?.text(), recreated?.text()],
          ),
          [
            ["deleted", "gone", "100", "5"],
            ["changed", "kept", "100", "5"],
            ["deleted", "later", "100", "5"],
            ["changed", "now leased", "100", "5"],
            ["changed", "ttl", "100", "5"],
          ],
        );
        assertEquals(await diff.count(), {
          created: 0,
          changed: 3,
          deleted: 2,
        });
        for (const dryRun of [true, false]) {
          const { reverted, conflicts, skipped, recreated } = await diff.revert(
            { dryRun },
          );
          assertEquals([reverted, conflicts, skipped], [1, 5, 0]);
          assertEquals(
            recreated?.keys.map(({ key }) => key),
            ["gone", "kept", "later", "now leased", "ttl"],
          );
        }
        for (const key of ["gone", "kept"]) {
          assertEquals((await eve.get(key))?.text(), "5");
        }
      },
    ),

  "deletedOnly doesn't report the keys that it has restored when it is repeated":
    inEachKind(
      async (kv) => {
        for (const key of ["again/kept", "again/edited"]) {
          await kv.put(key, "1");
        }
        await kv.put("again/ttl", "1", { ttlMs: 3_600_000 });
        const since = await passedMoment(kv);
        await kv.put("again/edited", "2");
        await kv.deleteRange({ prefix: "again/" });
        const revert = async () => {
          const { reverted, conflicts } = await new History(kv)
            .revert({ prefix: "again/", since, deletedOnly: true });
          return [reverted, conflicts];
        };
        assertEquals([await revert(), await revert()], [[3, 0], [0, 0]]);
        await kv.put("again/kept", "another value");
        assertEquals(await revert(), [0, 1]);
      },
    ),

  "deletedOnly counts the recreated keys of all pages and shards, and names 100":
    inEachKind(
      async (kv) => {
        const keys = Array.from({ length: 500 }, (_, at) => `many${at}/a`);
        await Promise.all(keys.map((key) => kv.put(key, "100")));
        const since = await passedMoment(kv);
        await kv.deleteRange({ prefix: "many", partial: true });
        await Promise.all(keys.slice(150).map((key) => kv.put(key, "5")));
        const { reverted, recreated } = await new History(kv)
          .revert({ prefix: "many", partial: true, since, deletedOnly: true });
        assertEquals(
          [reverted, recreated?.count, recreated?.keys.length],
          [150, 350, 100],
        );
      },
    ),

  "deletedOnly leaves a key deleted whose unique value is taken": inEachKind(
    async (kv) => {
      await kv.indexes.create({ prefix: "bob/", name: "email", unique: true });
      const ann = '{"email":"ann"}';
      await kv.put("bob/1", '{"email":"old"}');
      const { revision: since } = await kv.put("bob/2", '{"email":"bob"}');
      await kv.put("bob/2", '{"email":"newer"}');
      await kv.put("bob/1", ann);
      await kv.deleteRange({ prefix: "bob/" });
      await kv.put("bob/3", ann);
      const { reverted, refused } = await new History(kv).revert({
        prefix: "bob/",
        since,
        deletedOnly: true,
      });
      assertEquals([reverted, refused.map(({ key }) => key)], [1, ["bob/1"]]);
      assertEquals((await kv.get("bob/2"))?.text(), '{"email":"newer"}');
      await kv.indexes.drop({ prefix: "bob/", name: "email" });
    },
  ),

  "a tenant sees and reverts only its own keys": inEachKind(async (kv) => {
    const ann = kv.tenants.of("ann");
    const history = new History(ann);
    await Promise.all([kv.put("bob/a", "1"), ann.put("a", "1")]);
    const since = await passedMoment(kv);
    await kv.deleteRange({ prefix: "" });
    const { revision } = await ann.put("b", "2");
    assertEquals(
      (await history.lastChange({ prefix: "" }))?.revision,
      revision,
    );
    const diff = await history.diff({ range: {}, since });
    await ann.put("later", "");
    assertEquals(
      await Array.fromAsync(diff.list(), ({ type, key }) => `${type} ${key}`),
      ["deleted a", "created b"],
    );
    assertEquals(await diff.count(), { created: 1, changed: 0, deleted: 1 });
    for (const dryRun of [true, false]) {
      assertEquals(await diff.revert({ dryRun }), {
        ...NOTHING,
        reverted: 2,
        deleted: 1,
        leftOut: [],
      });
    }
    assertEquals(await keysOf(kv, ""), ["ann/a", "ann/later"]);
    assertEquals(
      await Array.fromAsync(history.versions("a"), ({ entry }) => entry?.key),
      ["a", undefined, "a"],
    );
  }),

  "a revert names the queues that it leaves out": inEachKind(
    async (kv) => {
      const fares = kv.collection<number>("bus/");
      const { revision: since } = await fares.put("OSL", 2);
      await fares.put("OSL", 20);
      await kv.prefix("bus/").queue("mail").enqueue("");
      const diff = await new History(fares).diff({ prefix: "", since });
      const { leftOut } = await diff.revert();
      assertEquals(leftOut.map(({ kind }) => kind), ["queues"]);
      assertEquals(await fares.get("OSL"), 2);
    },
  ),

  async "a revert that a compaction stops says how far it got, and can't be repeated"(
    kv,
    cluster,
  ) {
    const write = kv.atomic();
    for (let n = 0; n < 3000; n++) write.put(`k/${n}`, "");
    const since = (await write.commit()).revision!;
    const revision = Number(
      (await kv.deleteRange({ prefix: "k/" })).period!.until,
    );
    let reverted = 0;
    let compacting: Promise<unknown> | undefined;
    // After its first page, the revert waits in the proxy until the compaction is done.
    await using proxy = new Proxy(cluster.address("node1"));
    proxy.before("forward", async () => void await compacting);
    await using held = await connect(proxy.address, { timeoutMs: 60_000 });
    const history = new History(held);
    const onProgress = (count: number) => {
      reverted = count;
      compacting ??= new Admin(kv).compact(revision);
    };
    const revert = async () =>
      (await history.diff({ prefix: "k/", since })).revert({ onProgress });
    const { cause, message } = await rejectsWith("OUTCOME_UNKNOWN", revert());
    assert(hasCode(cause, "REVISION_COMPACTED"), message);
    assertStringIncludes(message, `after at least ${counted(reverted, "key")}`);
    await rejectsWith("REVISION_COMPACTED", revert());
    assertEquals(await kv.count({ prefix: "k/" }), reverted);
  },

  async "a Date separates the writes before it from the writes after it"(kv) {
    const history = new History(kv);
    await kv.put("k", "start");
    for (let round = 0; round < 300; round++) {
      await kv.put("k", `before ${round}`);
      for (const ackedMs = Date.now(); Date.now() === ackedMs;);
      const since = new Date();
      await kv.put("k", "after");
      await history.revert({ key: "k", since, until: new Date() });
      assertEquals((await kv.get("k"))?.text(), `before ${round}`);
    }
  },

  "an empty key is refused in every shard": inEachKind(async (kv) => {
    const limits = { timeoutMs: 5000 };
    for (const tenant of ["a", "b", "c", "d"]) {
      const keys = kv.tenants.of(tenant);
      const history = new History(keys);
      const calls = [
        keys.get("", limits),
        keys.put("", "", limits),
        history.undo({ key: "", revision: 1, ...limits }),
        history.versions("", limits).next(),
      ];
      await Promise.all(calls.map((call) => rejectsWith("KEY_EMPTY", call)));
    }
  }),

  async "a diff keeps its keys if the program reuses a buffer"(kv) {
    const { revision: since } = await kv.put("a", "");
    await kv.atomic().put("b", "").put("c", "").commit();
    const key = new TextEncoder().encode("c");
    const diff = await new History(kv).diff({ key, since });
    key.fill(0);
    await diff.revert();
    assertEquals(await keysOf(kv, ""), ["a", "b"]);
  },

  async "an abort ends an iteration within its page"(kv) {
    const { revision: since } = await kv.put("a", "1");
    await kv.atomic().put("a", "2").put("b", "").commit();
    const history = new History(kv);
    const diff = await history.diff({ prefix: "", since });
    const stop = new AbortController();
    const { signal } = stop;
    const lists = [diff.list({ signal }), history.versions("a", { signal })];
    for (const list of lists) await list.next();
    stop.abort(new RangeError());
    for (const list of lists) {
      await assertRejects(() => list.next(), RangeError);
    }
  },

  async "the history of all shards begins with their database"(root, cluster) {
    const before = await passedMoment(root);
    await root.databases.create("young", { shards: 8 });
    const since = new Date((await root.status()).timeMs);
    await using kv = await connect(cluster.addresses, { database: "young" });
    await kv.put("a/1", "");
    const history = new History(kv), until = await passedMoment(kv);
    await rejectsWith(
      "REVISION_COMPACTED",
      history.revert({ prefix: "", since: before, until }),
    );
    assertEquals(await history.revert({ prefix: "", since, until }), {
      ...NOTHING,
      reverted: 1,
      deleted: 1,
      leftOut: [],
    });
  },

  async "unclear keys and moments are refused"(_, cluster) {
    await using kv = await create(cluster, "unclear", { shards: 1 });
    const history = new History(kv);
    await rejectsWith("CROSS_SHARD", history.revert({ prefix: "", since: 1 }));
    await rejectsWith("CROSS_SHARD", new Admin(kv).compact(1));
    await rejectsWith(
      "REVISION_FUTURE",
      history.revert({ key: "a", since: Date.now() }),
    );
    await assertRejects(
      () => history.undo({ key: "a", revision: 0 }),
      TypeError,
    );
    const wrong = [
      { since: 1 },
      { key: "a" },
      { key: undefined, since: 1 },
      { key: "a", since: new Date(NaN) },
    ];
    for (const options of wrong) {
      await assertRejects(() => history.revert(options as never), TypeError);
    }
  },
});
