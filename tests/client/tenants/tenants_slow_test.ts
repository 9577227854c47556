/** What programs see of tenants is the same with and without shards. */

import { assertEquals } from "@std/assert";
import type { Client, Keyspace, Tx } from "../../../client/client.ts";
import { clientSteps, inEachLayout, keysOf, rejectsWith } from "../helpers.ts";

/** Tries each way out of the tenant acme, and then commits inside of it. */
async function assertConfined(
  kv: Client,
  acme: Pick<Keyspace, "transaction" | "atomic">,
): Promise<void> {
  const staff = kv.tenants.collection("staff/", undefined, {
    indexes: { n: {} },
  });
  const mail = kv.tenants.queue("mail");
  await using lock = await kv.tenants.of("globex").lock("l");
  const ways: ((tx: Tx) => unknown)[] = [
    (tx) => staff.of("globex").in(tx).get("ann"),
    (tx) => staff.of("globex").in(tx).put("ann", {}),
    (tx) => staff.of("globex").in(tx).by("n").count(),
    (tx) => staff.of("{acme}").in(tx).page(),
    (tx) => kv.collection("a").in(tx).count({ range: { start: "cme/" } }),
    (tx) => tx.enqueue(mail.of("globex"), ""),
    (tx) => tx.guard(lock),
  ];
  for (const way of ways) {
    await rejectsWith("CROSS_SHARD", acme.transaction(way));
  }
  await rejectsWith(
    "CROSS_SHARD",
    acme.atomic().enqueue(mail.of("globex"), "").commit(),
  );
  await rejectsWith("CROSS_SHARD", acme.atomic().guard(lock.guard).commit());
  await using own = await kv.tenants.of("acme").lock("l");
  await acme.transaction(async (tx) => {
    tx.guard(own);
    await staff.of("acme").in(tx).put("ann", { n: await tx.count() });
    tx.enqueue(mail.of("acme"), "");
  });
  assertEquals(await keysOf(kv, ""), ["acme/staff/ann"]);
}

clientSteps("tenants", {
  "the list has each tenant with a key once": inEachLayout(async (kv) => {
    const names = Array.from({ length: 1100 }, (_, at) => `ä${1000 + at}`);
    const others = [
      "plain",
      "/none",
      "ä1000/b",
      "gone/a",
      new Uint8Array([0xff, 0x2f]),
    ];
    await Promise.all(
      [...names.map((name) => `${name}/a`), ...others].map((key) =>
        kv.put(key, "")
      ),
    );
    await kv.tenants.erase("gone");
    assertEquals(await Array.fromAsync(kv.tenants.list()), names);
  }),

  "the transactions of a tenant and of its jobs stay in the tenant":
    inEachLayout(async (kv) => {
      await assertConfined(kv, kv.tenants.of("acme"));
      await assertConfined(kv, kv.tenants.of("acme").prefix("staff/"));
      const jobs = kv.tenants.queue("jobs");
      const ended = Promise.withResolvers<void>();
      await using _ = await jobs.listen((_, context) =>
        assertConfined(kv, context).then(ended.resolve, ended.reject)
      );
      await jobs.of("acme").enqueue("");
      await ended.promise;
    }),

  "without shards, the client's own transaction spans tenants": async (kv) => {
    const staff = kv.tenants.collection("staff/");
    await kv.transaction(async (tx) => {
      for (const tenant of ["acme", "globex"]) {
        await staff.of(tenant).in(tx).put("ann", {});
      }
    });
    assertEquals(await kv.count(), 2);
  },
});
