/** Searches before and after `dkv upgrade finalize`, which changes the rules for words. */

import { assertEquals } from "@std/assert";
import { z } from "zod";
import { Admin } from "../../../client/admin.ts";
import { type Client, connect } from "../../../client/client.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";
import { create } from "../helpers.ts";

const TENANTS = ["ann", "bob", "cat", "dan"];

function notesOf(kv: Client, tenant: string) {
  return kv.tenants.collection("note/", z.object({ text: z.string() }), {
    indexes: { text: { words: ["text"] } },
  }).of(tenant);
}

/** By the old rules, `C++` finds the calls. By the new rules, it finds only the job. */
const search = "C++";

/** What a transaction finds among its own writes and the stored ones. It must commit at once. */
async function foundInTransaction(
  kv: Client,
  tenant: string,
): Promise<string[]> {
  let attempts = 0;
  const keys = await kv.tenants.of(tenant).transaction(async (tx) => {
    attempts++;
    const notes = notesOf(kv, tenant).in(tx);
    await notes.put("own-call", { text: "Call again" });
    await notes.put("own-job", { text: "Another C++ job" });
    const keys = await Array.fromAsync(
      notes.by("text").list({ search }),
      ({ key }) => key,
    );
    assertEquals(await notes.by("text").count({ search }), keys.length);
    await Promise.all([notes.delete("own-call"), notes.delete("own-job")]);
    return keys;
  });
  assertEquals(attempts, 1);
  return keys;
}

clusterTest(
  "searches: have the old rules until the upgrade is final, and then the new ones",
  { ...ONE_NODE, hasOldVersion: true },
  async (cluster) => {
    await using admin = await connect(cluster.addresses, { timeoutMs: 60_000 });
    await using kv = await create(cluster, "desk", { shards: 2 });
    for (const tenant of TENANTS) {
      await notesOf(kv, tenant).put("call", { text: "Call the customer" });
      await notesOf(kv, tenant).put("job", { text: "A C++ job" });
    }
    assertEquals(await foundInTransaction(kv, "ann"), [
      "call",
      "job",
      "own-call",
      "own-job",
    ]);

    const notes = notesOf(kv, "ann"), tenant = kv.tenants.of("ann");
    const count = () =>
      tenant.live((tx) => notes.in(tx).by("text").count({ search }));
    await using first = count(), second = count();
    await using page = tenant.live(async (tx) =>
      (await notes.in(tx).by("text").page({ search })).entries.length
    );
    const next = () =>
      Promise.all(
        [first, second, page].map(async (view) => (await view.next()).value),
      );
    assertEquals(await next(), [2, 2, 2]);
    await notes.put("cat", { text: "Feed the cat" });
    assertEquals(await next(), [3, 3, 3]);
    const { cursor } = await notes.by("text").page({ search, limit: 1 });

    // A transaction that has searched by the old rules is also checked by them.
    let attempts = 0;
    await kv.tenants.of("bob").transaction(async (tx) => {
      attempts++;
      assertEquals(
        await notesOf(kv, "bob").in(tx).by("text").count({ search }),
        2,
      );
      await kv.outsideTransaction(async () => {
        await new Admin(admin).finalizeUpgrade();
        for (const tenant of TENANTS) {
          await eventually(
            "the new rules",
            async () =>
              await notesOf(kv, tenant).by("text").count({ search }) === 1,
          );
        }
      });
      tx.put("seen", "2");
    });
    assertEquals(attempts, 1);

    // The views still show a record that only the old rules find, and so must notice its delete.
    await notes.delete("cat");
    assertEquals(await next(), [1, 1, 1]);
    const { entries } = await notes.by("text").page({ search, cursor });
    assertEquals(entries.map(({ key }) => key), ["job"]);
    assertEquals(await foundInTransaction(kv, "ann"), ["job", "own-job"]);
  },
);
