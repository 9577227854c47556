import { assert, assertEquals, assertRejects } from "@std/assert";
import { rejectsWith } from "./helpers.ts";
import { kindsTest } from "../harness/kinds.ts";

kindsTest(
  "ttl: puts and increments with a TTL expire, and a TTL can be read, replaced and removed",
  { nodes: 1 },
  async (_cluster, database) => {
    await using client = await database.connect();
    const kv = client.prefix("ann/");
    await using deletes = kv.watch({ prefix: "", noPuts: true });
    await deletes.started();
    const left = async (key: string) => {
      const leftMs = await kv.ttl(key);
      return leftMs === null || leftMs === Infinity
        ? leftMs
        : Math.ceil(leftMs / 60_000);
    };

    await kv.put("a", "1", { ttlMs: 60_000 });
    assertEquals(await left("a"), 1);
    assertEquals(await kv.expire("a", 120_000), true);
    assertEquals(await left("a"), 2);
    assertEquals(await kv.expire("a", null), true);
    assertEquals(await left("a"), Infinity);
    assertEquals((await kv.get("a"))?.text(), "1");
    assertEquals([await kv.expire("none", 5), await left("none")], [
      false,
      null,
    ]);

    assertEquals(await kv.increment("n", { by: 5, ttlMs: 60_000 }), 5n);
    assertEquals(await kv.increment("n", { ttlMs: 600_000 }), 6n);
    assertEquals(await kv.increment("n"), 7n);
    assertEquals(await left("n"), 1);

    await kv.atomic().put("b", "1", { ttlMs: 60_000 })
      .increment("c", { ttlMs: 120_000 }).commit();
    await kv.batch([{ type: "put", key: "d", value: "1", ttlMs: 180_000 }]);
    assertEquals(await Promise.all(["b", "c", "d"].map(left)), [1, 2, 3]);
    const { lease } = await kv.grant({ ttlMs: 60_000 });
    await rejectsWith("LEASE_INVALID", kv.put("a", "", { lease, ttlMs: 5 }));
    await rejectsWith("LEASE_INVALID", kv.put("a", "", { ttlMs: 0 }));
    const computed = kv.increment("n", { ttlMs: NaN });
    await assertRejects(() => computed, TypeError, "ttlMs");
    await rejectsWith("LEASE_INVALID", kv.expire("a", -1));

    const startMs = performance.now();
    await kv.put("soon", "1", { ttlMs: 200 });
    for await (const { key } of deletes) {
      assertEquals(key, "soon");
      break;
    }
    const lastedMs = performance.now() - startMs;
    assert(lastedMs >= 200, `expired after ${lastedMs} ms`);
    assertEquals(await kv.get("soon"), null);
  },
);
