/**
 * What programs see while more keys have ended than one batch deletes.
 */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { connect } from "../../mod.ts";
import { Expiry } from "../../store/deletes/expiry.ts";
import { wrap } from "../costs/counters.ts";
import { clusterTest, eventually, ONE_NODE } from "../harness/cluster.ts";
import { smallerLimits } from "../harness/limits.ts";

const KEYS = Array.from({ length: 100 }, (_, at) => `k/${at}`);

clusterTest(
  "expiry: no call sees a key that awaits its delete",
  ONE_NODE,
  async (cluster) => {
    using _limits = smallerLimits({ expiryBatchWork: 10 });
    // The backlog must last until all calls have seen it.
    using stalled = wrap(Expiry.prototype, "advance", () => [].values());
    await using kv = await connect(cluster.addresses);
    const records = kv.collection("k/", undefined, {
      indexes: { n: { unique: true } },
    });
    await records.put("alive", { n: -1 });
    const write = kv.atomic();
    for (const [n, key] of KEYS.entries()) {
      write.put(
        key,
        JSON.stringify({ n }),
        { ttlMs: 1 },
      );
    }
    const { revision } = await write.commit();
    await eventually("the expiry", async () => await kv.get("k/99") === null);

    assert(await kv.get("k/99", { revision: revision! }) !== null);
    assertEquals(await kv.getMany(["k/98", "k/99"]), [null, null]);
    assertEquals(await kv.ttl("k/99"), await kv.ttl("missing"));
    const all = { prefix: "k/" };
    for (const allowStale of [false, true]) {
      assertEquals(await kv.count({ ...all, allowStale }), 1);
      assertEquals(
        (await Array.fromAsync(kv.list({ ...all, allowStale }))).length,
        1,
      );
    }
    await using watch = kv.watch({ ...all, withCurrent: true });
    await watch.started();
    await kv.put("k/alive", JSON.stringify({ n: -1 }));
    const changes = [await watch.next(), await watch.next()];
    assertEquals(changes.map(({ value }) => value?.key), [
      "k/alive",
      "k/alive",
    ]);
    // The expired keys would not fit.
    using mirror = await kv.mirror("k/", { bytesMax: 5000 });
    assertEquals(mirror.list().map(({ key }) => key), ["alive"]);
    assertEquals(await records.by("n").count(), 1);
    const read = () =>
      kv.transaction(async (tx) => {
        await tx.get("k/other");
        return [
          await tx.get("k/99"),
          await tx.count(all),
          (await Array.fromAsync(tx.list(all))).length,
        ];
      });
    assertEquals(await read(), [null, 1, 1]);
    // Behind a write of its key, the first read of a transaction goes through the log.
    assertEquals((await Promise.all([kv.delete("k/other"), read()]))[1], [
      null,
      1,
      1,
    ]);
    await records.put("heir", { n: 97 });
    assert(
      (await kv.atomic().check("k/96", null).put("k/96", "{}").commit()).ok,
    );

    const waiting = kv.deleteRange(all, { returnPrevious: true });
    await kv.put("other", "1");
    assertEquals(await kv.count({ ...all, allowStale: true }), 3);
    stalled[Symbol.dispose]();
    assertEquals((await waiting).deleted, 3);
  },
);

clusterTest(
  "expiry: a watch that continues among the current entries skips none, and shows no expired key",
  ONE_NODE,
  async (cluster) => {
    using _limits = smallerLimits({ expiryBatchWork: 1 });
    using _stalled = wrap(Expiry.prototype, "advance", () => [].values());
    await using kv = await connect(cluster.addresses);
    const write = kv.atomic();
    for (const key of ["a", "b", "c", "e", "g"]) {
      write.put(key, "", { ttlMs: 1 });
    }
    for (const key of ["d", "f", "h"]) write.put(key, "");
    await write.commit();
    await eventually("the expiry", async () => await kv.get("g") === null);
    const keys = [];
    for (let from = ""; keys.length < 3;) {
      await using watch = kv.watch({ withCurrent: true, ...from && { from } });
      keys.push((await watch.next()).value?.key);
      from = watch.token;
    }
    assertEquals(keys, ["d", "f", "h"]);
  },
);

clusterTest(
  "expiry: the revoke of a large lease ends when its last key is gone",
  ONE_NODE,
  async (cluster) => {
    using _limits = smallerLimits({
      expiryBatchWork: 1,
      derivedBytesMax: 1000,
    });
    await using kv = await connect(cluster.addresses);
    const lease = await kv.lease({ ttlMs: 60_000 });
    await Promise.all(KEYS.map((key) => kv.put(key, "", { lease: lease.id })));
    await assertRejects(
      () => kv.atomic().deleteRange({ prefix: "k/" }).commit(),
      DkvError,
      "dkv del",
    );
    await lease.revoke();
    assertEquals(await kv.count(), 0);
  },
);
