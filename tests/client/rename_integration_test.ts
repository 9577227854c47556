/**
 * `rename` together with the other features of a database. The model test covers its effect on the
 * store.
 */

import { assert, assertEquals } from "@std/assert";
import { LowLevel } from "../../client/low_level.ts";
import { shardOf } from "../../proto/formats/shard_key.ts";
import {
  clientSteps,
  create,
  inEachKind,
  keysOf,
  rejectsWith,
} from "./helpers.ts";

clientSteps("rename", {
  "keeps the value and a renewed TTL, in one revision": inEachKind(
    async (client) => {
      const kv = client.prefix("ann/");
      const large = "x".repeat(1_000_000);
      await kv.put("old", large, { ttlMs: 60_000 });
      await kv.expire("old", 3_600_000);
      await kv.put("new", "replaced");
      const { revision, version } = await kv.rename("old", "new");
      const entry = await kv.get("new");
      assertEquals(
        [entry?.text(), entry?.modRevision, version],
        [large, revision, 2],
      );
      assert(
        (await kv.ttl("new"))! > 60_000 && (await kv.ttl("new"))! <= 3_600_000,
      );
      assertEquals(await keysOf(kv, ""), ["new"]);
      assertEquals(
        (await kv.get("old", { revision: revision - 1 }))?.text(),
        large,
      );
      await rejectsWith("KEY_NOT_FOUND", kv.rename("old", "new"));
    },
  ),

  async "keeps the lease, and the order of calls"(kv) {
    const lease = await new LowLevel(kv).grant({ ttlMs: 60_000 });
    await Promise.all([
      kv.put("a", "1", { lease: lease.lease }),
      kv.rename("a", "b"),
      kv.rename("b", "c"),
    ]);
    assertEquals(await keysOf(kv, ""), ["c"]);
    await new LowLevel(kv).revoke(lease.lease);
    assertEquals(await keysOf(kv, ""), []);
  },

  async "is part of a transaction"(kv) {
    await kv.put("draft", "text");
    const publish = () =>
      kv.atomic().check("post", null).rename("draft", "post");
    await rejectsWith("DUPLICATE_KEY", publish().delete("draft").commit());
    assertEquals((await publish().commit()).results[0]?.type, "rename");
    assertEquals((await publish().commit()).ok, false);
    assertEquals(await keysOf(kv, ""), ["post"]);
  },

  async "needs no new key of a quota, but room for its value, and one shard"(
    _,
    cluster,
  ) {
    const quota = { keys: 1, bytes: 1_500_000 };
    await using small = await create(cluster, "small", { quota });
    await small.put("a", "1");
    await small.rename("a", "b");
    await rejectsWith("KEY_NOT_FOUND", small.rename("a", "c"));
    await small.put("b", "x".repeat(900_000));
    await rejectsWith("QUOTA_EXCEEDED", small.rename("b", "c"));

    await using two = await create(cluster, "two", { shards: 2 });
    const other = ["b", "c", "d", "e", "f"].find((key) =>
      shardOf(key, 2) !== shardOf("a", 2)
    )!;
    await two.put("a", "1");
    await rejectsWith("CROSS_SHARD", two.rename("a", other));
  },
});
