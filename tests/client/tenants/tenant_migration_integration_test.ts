/** Migrations of all tenants, on a real node. */

import { assert, assertEquals } from "@std/assert";
import { z } from "zod";
import type { Client } from "../../../client/client.ts";
import { skipInto, stopOf } from "../collections/migration_failures.ts";
import {
  asUserOf,
  clientSteps,
  create,
  inEachLayout,
  rejectsWith,
} from "../helpers.ts";
import { tenantsBeside } from "./other_client.ts";

const TENANTS = Array.from({ length: 250 }, (_, at) => `t${100 + at}`);

const faresIn = (kv: Client) =>
  tenantsBeside(kv).collection("fare/", z.number());

/** Gives each tenant a fare of 2 euros, between two other keys. */
async function fill(kv: Client): Promise<void> {
  await Promise.all(
    TENANTS.map((tenant) =>
      kv.tenants.of(tenant).atomic().put("a", "1").put("fare/OSL", "2").put(
        "z",
        "1",
      ).commit()
    ),
  );
}

/** How many keys have each value. */
async function countValues(kv: Client): Promise<Record<string, number>> {
  const counts: Record<string, number> = {};
  for await (const entry of kv.list()) {
    counts[entry.text()] = (counts[entry.text()] ?? 0) + 1;
  }
  return counts;
}

clientSteps("tenant migrations", {
  "a cursor leads through all tenants, with a commit for each batch":
    inEachLayout(async (kv, { shards = 1 }) => {
      await fill(kv);
      const { cursor } = await faresIn(kv).migrate((n) => n + 1, {
        limit: 130,
      });
      assertEquals(
        (await faresIn(kv).migrate((n) => n + 1, { cursor })).rewritten,
        120,
      );
      assertEquals(await countValues(kv), { 1: 500, 3: 250 });
      const fares = await Promise.all(
        TENANTS.map((name) => kv.get(`${name}/fare/OSL`)),
      );
      const revisions = new Set(fares.map((fare) => fare!.modRevision));
      assert(revisions.size <= 3 + shards, `${revisions.size} revisions`);
    }),

  async "the cursor of an error outlasts a split"(
    admin,
    cluster,
  ) {
    await using kv = await create(cluster, "stopped", { shards: 2 });
    await fill(kv);
    await kv.put("t200/fare/OSL", "bad");
    const { key, cursor } = await stopOf(faresIn(kv).migrate((n) => n * 100));
    await admin.databases.split("stopped", { shards: 4 });
    await kv.put(key, "2");
    await faresIn(kv).migrate((n) => n * 100, { cursor });
    assertEquals(await countValues(kv), { 1: 500, 200: 250 });
  },

  async "a migration goes on through splits, also past skipped records"(
    admin,
    cluster,
  ) {
    await using kv = await create(cluster, "split", { shards: 1 });
    await fill(kv);
    for (const tenant of ["t100", "t349"]) {
      await kv.put(`${tenant}/fare/bad`, "bad");
    }
    const skipped: string[] = [];
    let calls = 0;
    let shards = 1;
    // Each split comes between the read of a batch and its commit.
    const { rewritten } = await faresIn(kv).migrate(
      async (euros) => {
        if ([150, 210].includes(++calls)) {
          await admin.databases.split("split", { shards: ++shards });
        }
        return 100 * euros;
      },
      { onError: skipInto(skipped) },
    );
    assertEquals([shards, rewritten, new Set(skipped).size], [3, 250, 2]);
    assertEquals(await countValues(kv), { 1: 500, 200: 250, bad: 2 });
  },

  "instances that migrate at once upgrade each record once": inEachLayout(
    async (kv) => {
      await Promise.all(
        TENANTS.map((tenant) => kv.put(`${tenant}/fare/OSL`, '{"price":2}')),
      );
      const fares = tenantsBeside(kv).collection("fare/", undefined, {
        upgrades: [({ price }: { price: number }) => ({ price: 100 * price })],
      });
      const results = await Promise.all([
        fares.migrate(),
        fares.migrate(),
        fares.of("t100").migrate(),
      ]);
      assertEquals(
        results.reduce((sum, { rewritten }) => sum + rewritten, 0),
        250,
      );
      assertEquals(await countValues(kv), { '{"price":200,"$v":1}': 250 });
    },
  ),

  "a cursor is refused for other records": inEachLayout(async (kv) => {
    await fill(kv);
    const fares = faresIn(kv);
    await fares.of("t100").put("SFO", 2);
    const all = [
      fares,
      fares.of("t100"),
      fares.of("t101"),
      kv.tenants.of("fare").collection(""),
      tenantsBeside(kv).collection("rent/"),
    ];
    for (const source of all.slice(0, 2)) {
      const { cursor } = await source.migrate(undefined, { limit: 1 });
      for (const other of all.filter((one) => one !== source)) {
        await rejectsWith("MALFORMED", other.migrate(undefined, { cursor }));
      }
      assertEquals((await source.migrate(undefined, { cursor })).cursor, null);
    }
  }),

  "only the last progress has no cursor": inEachLayout(
    async (kv, { shards = 1 }) => {
      const ends: boolean[] = [];
      await faresIn(kv).migrate(undefined, {
        onProgress: ({ cursor }) => ends.push(cursor === null),
      });
      assertEquals(ends, [...Array(shards - 1).fill(false), true]);
    },
  ),

  "a second release renames a field, and fills an index with a default":
    inEachLayout(async (kv) => {
      const tenants = TENANTS.slice(0, 10);
      const old = tenantsBeside(kv).collection(
        "ticket/",
        z.object({ title: z.string() }),
      );
      for (const tenant of tenants) {
        await old.of(tenant).put("1", { title: "Printer" });
      }
      const Ticket = z.object({
        subject: z.string(),
        rank: z.int().default(3),
      });
      const tickets = tenantsBeside(kv).collection("ticket/", Ticket, {
        indexes: { rank: {} },
      });
      await tickets.ready();
      const skipped: string[] = [];
      await tickets.migrate(undefined, { onError: skipInto(skipped) });
      assertEquals(
        skipped.sort(),
        tenants.map((tenant) => `${tenant}/ticket/1`),
      );
      await tickets.migrate<{ title: string }>(
        ({ title }) => ({ subject: title, title: undefined }),
      );
      assertEquals(await countValues(kv), {
        '{"subject":"Printer","rank":3}': 10,
      });
      assertEquals(await tickets.of("t100").by("rank").count({ equals: 3 }), 1);
    }),

  "a user of some tenants can neither migrate nor list all": inEachLayout(
    async (_, layout) => {
      await asUserOf(
        { ...layout, keys: { range: { start: "b" } } },
        async (most) => {
          await rejectsWith("PERMISSION_DENIED", faresIn(most).migrate());
          await rejectsWith("PERMISSION_DENIED", most.tenants.list().next());
        },
      );
    },
  ),
});
