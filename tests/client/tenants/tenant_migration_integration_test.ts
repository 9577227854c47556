/** Migrations of all tenants, on a real node. */

import {
  assert,
  assertEquals,
  assertLess,
  assertRejects,
  fail,
} from "@std/assert";
import { z } from "zod";
import { Admin } from "../../../client/admin.ts";
import {
  type Client,
  connect,
  DkvError,
  type MigrateOptions,
} from "../../../client/client.ts";
import { checkpointKey } from "../../../client/collections/migration_checkpoint.ts";
import { History } from "../../../client/history.ts";
import { keyOf } from "../../../client/keys.ts";
import { MIGRATIONS } from "../../../proto/formats/bookkeeping.ts";
import { runOn } from "../../harness/dkv.ts";
import { skipInto, stopOf } from "../collections/migration_failures.ts";
import {
  asUserOf,
  clientSteps,
  create,
  inEachLayout,
  passedMoment,
  rejectsWith,
} from "../helpers.ts";

const TENANTS = Array.from({ length: 250 }, (_, at) => `t${100 + at}`);

const faresIn = (kv: Client) => kv.tenants.collection("fare/", z.number());
const toCents = (kv: Client, options: MigrateOptions = {}) =>
  faresIn(kv).migrate((euros) => 100 * euros, { name: "cents", ...options });
const oneToCents = (kv: Client, tenant: string, options: MigrateOptions = {}) =>
  kv.collection<number>(`${tenant}/fare/`).migrate((euros) => 100 * euros, {
    name: "cents",
    ...options,
  });

/** Acts as a tenant's migration that has crashed before its second check of the name. */
const beginUnchecked = (kv: Client, tenant: string) =>
  kv.put(checkpointKey(`${tenant}/fare/`, "cents"), "{}");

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
  "a named migration changes each record once, whichever tenants come and go":
    inEachLayout(async (kv) => {
      await fill(kv);
      using cache = kv.cache("t100/");
      const since = (await cache.get("fare/OSL"))!.modRevision;
      const first = await toCents(kv, { limit: 30 });
      assert(first.rewritten === 30 && first.cursor !== null);
      const [a, b] = await Promise.all([toCents(kv), toCents(kv)]);
      assertEquals([a.rewritten + b.rewritten, a.cursor, b.cursor], [
        220,
        null,
        null,
      ]);
      assertEquals((await cache.get("fare/OSL"))?.text(), "200");

      const { leftOut } = await new History(kv).revert({
        prefix: "t100/",
        since,
      });
      assertEquals(leftOut.map(({ kind }) => kind), ["migrations"]);
      await kv.tenants.erase("t101");
      for (const tenant of ["t101", "zeta"]) {
        await faresIn(kv).of(tenant).put("OSL", 500);
      }
      await toCents(kv);
      assertEquals(await countValues(kv), { 1: 498, 2: 1, 200: 248, 500: 2 });

      await new Admin(kv).clear();
      await faresIn(kv).of("acme").put("OSL", 2);
      assertEquals((await toCents(kv)).rewritten, 1);
    }),

  "without a name, a cursor leads through all tenants, with a commit for each batch":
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

  async "without a name, the cursor of an error outlasts a split"(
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

  async "splits and a restore keep the cursor, also past skipped records"(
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
      { name: "cents", onError: skipInto(skipped) },
    );
    assertEquals([shards, rewritten, new Set(skipped).size], [3, 250, 2]);
    const file = cluster.path("split.backup");
    for (
      const command of [["backup", file], [
        "restore",
        file,
        "--database=split",
        "--as=copy",
      ]]
    ) {
      const { code, err } = await runOn(cluster, ...command);
      assertEquals(code, 0, err);
    }
    await using copy = await connect(cluster.addresses, {
      database: "copy",
      timeoutMs: 60_000,
    });
    await admin.databases.split("copy", { shards: 5 });
    for (const client of [kv, copy]) {
      assertEquals((await toCents(client)).rewritten, 0);
      assertEquals(await countValues(client), { 1: 500, 200: 250, bad: 2 });
    }
  },

  "a name for one tenant is refused, and so is a name that a tenant has used":
    inEachLayout(async (kv) => {
      await faresIn(kv).of("acme").put("OSL", 2);
      for (
        const fares of [
          faresIn(kv).of("acme"),
          kv.tenants.of("acme").collection<number>("fare/"),
        ]
      ) {
        await assertRejects(
          () => fares.migrate(undefined, { name: "cents" }),
          TypeError,
          "tenants.collection",
        );
      }
      // The checkpoint of a migration of one tenant's prefix, with a field of older releases.
      await kv.put(
        keyOf(`${MIGRATIONS}acme/fare/\0"cents"`),
        '{"cursor":null,"failed":{"0":3}}',
      );
      await rejectsWith("MALFORMED", toCents(kv));
      const own = await kv.collection("acme/fare/").migrate(undefined, {
        name: "cents",
      });
      assertEquals(own, {
        rewritten: 0,
        deleted: 0,
        unchanged: 0,
        cursor: null,
      });
      assertEquals((await toCents(kv, { name: "other" })).rewritten, 1);
    }),

  "after the end, a tenant's prefix can't repeat the name, and fails nobody's start":
    inEachLayout(
      async (kv) => {
        const options = { name: "ended" };
        await toCents(kv, options);
        await rejectsWith(
          "MALFORMED",
          kv.collection("acme/fare/").migrate(undefined, options),
        );
        await kv.put(keyOf(`${MIGRATIONS}acme/fare/\0"ended"`), "{}");
        assertEquals((await toCents(kv, options)).cursor, null);
      },
    ),

  "a tenant's prefix can't take the name in a shard that is still to come":
    inEachLayout(async (kv) => {
      await fill(kv);
      await toCents(kv, { limit: 1 });
      for (const tenant of TENANTS.slice(0, 20)) {
        await rejectsWith("MALFORMED", oneToCents(kv, tenant));
      }
      await toCents(kv);
      assertEquals(await countValues(kv), { 1: 500, 200: 250 });
    }),

  "if both kinds of migration begin at once, no record changes twice":
    inEachLayout(async (kv) => {
      const tenants = TENANTS.slice(0, 8);
      for (const tenant of tenants) await faresIn(kv).of(tenant).put("OSL", 2);
      // The second round is the next start of the programs.
      for (let round = 0; round < 2; round++) {
        const calls = [
          toCents(kv),
          ...tenants.map((one) => oneToCents(kv, one)),
        ];
        await Promise.allSettled(calls);
        assertEquals((await countValues(kv))[20_000], undefined);
        await assertRejects(() => Promise.all(calls), DkvError);
      }
    }),

  "a cursor is refused for other records": inEachLayout(async (kv) => {
    await fill(kv);
    const fares = faresIn(kv);
    await fares.of("t100").put("SFO", 2);
    const all = [
      fares,
      fares.of("t100"),
      fares.of("t101"),
      kv.collection("fare/"),
      kv.tenants.collection("rent/"),
    ];
    for (const source of all.slice(0, 2)) {
      const { cursor } = await source.migrate(undefined, { limit: 1 });
      for (const other of all.filter((one) => one !== source)) {
        await rejectsWith("MALFORMED", other.migrate(undefined, { cursor }));
      }
      assertEquals((await source.migrate(undefined, { cursor })).cursor, null);
    }
  }),

  "a checkpoint that has lost the race doesn't stop a migration halfway":
    inEachLayout(async (kv) => {
      await fill(kv);
      await toCents(kv, { limit: 1 });
      await beginUnchecked(kv, "t100");
      await toCents(kv);
      await rejectsWith("MALFORMED", oneToCents(kv, "t100"));
      assertEquals(await countValues(kv), { 1: 500, 200: 250 });
    }),

  "a refused migration leaves the name to the other kind": inEachLayout(
    async (kv) => {
      await fill(kv);
      // This migration stops at its first record.
      await stopOf(faresIn(kv).migrate(() => fail(), { name: "cents" }));
      await beginUnchecked(kv, "t100");
      await assertRejects(() => oneToCents(kv, "t100"), DkvError);
      await toCents(kv);
      assertEquals(await countValues(kv), { 1: 500, 200: 250 });
    },
  ),

  "after the revert of an erase or a clear, a migration continues where it was":
    inEachLayout(async (kv) => {
      const fares = kv.collection<number>("acme/fare/");
      for (const key of ["AMS", "OSL", "SFO"]) await fares.put(key, 2);
      const removals = [
        () => kv.tenants.erase("acme"),
        () => new Admin(kv).clear(),
      ];
      for (const remove of removals) {
        await oneToCents(kv, "acme", { limit: 1 });
        const { revision: since } = await kv.put("acme/a", "1");
        await remove();
        await new History(kv).revert({ prefix: "acme/", since });
      }
      await oneToCents(kv, "acme");
      assertEquals(await countValues(kv), { 1: 1, 200: 3 });
    }),

  "a tenant that was erased during a migration needs it again after a revert":
    inEachLayout(async (kv) => {
      for (const tenant of ["acme", "beta"]) {
        await kv.put(`${tenant}/fare/OSL`, "2");
      }
      const { revision: since } = await kv.put("acme/a", "1");
      await kv.tenants.erase("acme");
      await toCents(kv);
      await new History(kv).revert({ prefix: "acme/", since });
      await toCents(kv);
      assertEquals(await countValues(kv), { 1: 1, 2: 1, 200: 1 });
      await faresIn(kv).of("acme").migrate((euros) => 100 * euros);
      assertEquals(await countValues(kv), { 1: 1, 200: 2 });
    }),

  "a revert never replaces a cursor": inEachLayout(async (kv) => {
    await oneToCents(kv, "acme");
    const { revision: since } = await kv.put("acme/a", "1");
    await kv.tenants.erase("acme");
    for (const key of ["AMS", "OSL"]) await kv.put(`acme/fare/${key}`, "2");
    await oneToCents(kv, "acme", { limit: 1 });
    await new History(kv).revert({ key: "acme/fare/SFO", since });
    await oneToCents(kv, "acme");
    assertEquals(await countValues(kv), { 200: 2 });
  }),

  "a tenant's user brings the cursor back with one key": inEachLayout(
    async (kv, layout) => {
      await kv.put("acme/fare/OSL", "2");
      await oneToCents(kv, "acme");
      const { revision: since } = await kv.put("acme/a", "1");
      await kv.tenants.erase("acme");
      await asUserOf({ ...layout, keys: { prefix: "acme/" } }, async (own) => {
        await new History(own).revert({ key: "acme/fare/OSL", since });
        await oneToCents(own, "acme");
      });
      assertEquals(await countValues(kv), { 200: 1 });
    },
  ),

  "a user who may only read the cursor of all tenants can still revert":
    inEachLayout(async (kv, layout) => {
      await kv.put("acme/fare/OSL", "2");
      await toCents(kv);
      const addFee = () =>
        kv.collection<number>("acme/fare/").migrate((n) => n + 1, {
          name: "fee",
        });
      await addFee();
      const { revision: since } = await kv.put("acme/a", "1");
      await new Admin(kv).clear();
      const keys = { prefix: "acme/" }, readable = { prefix: "" };
      await asUserOf({ ...layout, keys, readable }, async (own) => {
        await new History(own).revert({ ...keys, since });
      });
      await addFee();
      assertEquals(await countValues(kv), { 1: 1, 201: 1 });
    }),

  "the revert of a key without a tenant leaves the cursor of all tenants deleted":
    inEachLayout(async (kv) => {
      await toCents(kv);
      const { revision: since } = await kv.put("config", "1");
      await new Admin(kv).clear();
      await new History(kv).revert({ key: "config", since });
      await fill(kv);
      await toCents(kv);
      assertEquals(await countValues(kv), { 1: 501, 200: 250 });
    }),

  async "the cursors of many tenants come back in few commits"(_, cluster) {
    await using kv = await create(cluster, "cursors");
    await fill(kv);
    const migrateEach = () =>
      Promise.all(TENANTS.map((tenant) => oneToCents(kv, tenant)));
    await migrateEach();
    const { revision: since } = await kv.put("t100/a", "1");
    await new Admin(kv).clear();
    const before = await kv.put("before", "0");
    await new History(kv).revert({ prefix: "t", since });
    const after = await kv.put("after", "0");
    assertLess(after.revision - before.revision, TENANTS.length / 10);
    await migrateEach();
    assertEquals(await countValues(kv), { 0: 2, 1: 500, 200: 250 });
  },

  "reverts that overlap and run together bring all cursors back": inEachLayout(
    async (kv) => {
      const tenants = TENANTS.slice(0, 20);
      const migrateEach = () =>
        Promise.all(tenants.map((tenant) => oneToCents(kv, tenant)));
      for (const tenant of tenants) await faresIn(kv).of(tenant).put("OSL", 2);
      await migrateEach();
      const since = await passedMoment(kv);
      await new Admin(kv).clear();
      const diffs = await Promise.all(
        ["t10", "t1"].map((prefix) => new History(kv).diff({ prefix, since })),
      );
      await Promise.all(diffs.map((diff) => diff.revert()));
      await migrateEach();
      assertEquals(await countValues(kv), { 200: 20 });
    },
  ),

  "a cursor without records comes back, but only by a real revert of its keys":
    inEachLayout(async (kv) => {
      const { revision: until } = await kv.put("acme/a", "1");
      await oneToCents(kv, "acme");
      const { revision: since } = await kv.put("acme/a", "1");
      await kv.tenants.erase("acme");
      const history = new History(kv), period = { prefix: "acme/", since };
      await history.revert({ ...period, dryRun: true });
      await history.revert({ key: "acme/a", since });
      await rejectsWith(
        "REVISION_INVALID",
        history.revert({ ...period, until }),
      );
      assertEquals(await kv.count({ prefix: keyOf(MIGRATIONS) }), 0);
      await history.revert(period);
      await kv.put("acme/fare/OSL", "200");
      await oneToCents(kv, "acme");
      assertEquals(await countValues(kv), { 1: 1, 200: 1 });
    }),

  "a cursor that comes back is refused if the other kind has taken its name":
    inEachLayout(async (kv) => {
      const one = (options = {}) => oneToCents(kv, "acme", options);
      const all = (options = {}) => toCents(kv, options);
      for (const [first, second] of [[one, all], [all, one]] as const) {
        await new Admin(kv).clear();
        for (const key of ["AMS", "OSL"]) await kv.put(`acme/fare/${key}`, "2");
        await first({ limit: 1 });
        const { revision: since } = await kv.put("acme/a", "1");
        await new Admin(kv).clear();
        await kv.put("acme/fare/SFO", "2");
        await second();
        await new History(kv).revert({ key: "acme/fare/AMS", since });
        await assertRejects(() => first(), DkvError);
        assertEquals(await countValues(kv), { 200: 2 });
      }
    }),

  async "a revert brings the cursor of all tenants back, also after a split"(
    admin,
    cluster,
  ) {
    await using kv = await create(cluster, "cleared", { shards: 1 });
    await fill(kv);
    await toCents(kv, { limit: 4 });
    const { revision: since } = await kv.put("t100/a", "1");
    await new Admin(kv).clear();
    const diffs = await Promise.all(
      TENANTS.slice(0, 8).map((tenant) =>
        new History(kv).diff({ prefix: `${tenant}/`, since })
      ),
    );
    await admin.databases.split("cleared", { shards: 3 });
    for (const diff of diffs) await diff.revert();
    await toCents(kv);
    assertEquals(await countValues(kv), { 1: 16, 200: 8 });
  },

  "only the last progress has no cursor": inEachLayout(
    async (kv, { shards = 1 }) => {
      const ends: boolean[] = [];
      await toCents(kv, {
        onProgress: ({ cursor }) => ends.push(cursor === null),
      });
      assertEquals(ends, [...Array(shards - 1).fill(false), true]);
    },
  ),

  "a second release renames a field, and fills an index with a default":
    inEachLayout(async (kv) => {
      const tenants = TENANTS.slice(0, 10);
      const old = kv.tenants.collection(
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
      const tickets = kv.tenants.collection("ticket/", Ticket, {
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
        ({ title }) => ({ subject: title }),
        { name: "subjects", dropUnknownFields: true },
      );
      assertEquals(await countValues(kv), {
        '{"subject":"Printer","rank":3}': 10,
      });
      assertEquals(await tickets.of("t100").by("rank").count({ equals: 3 }), 1);
    }),

  "a user of some tenants can neither migrate nor list all, nor remove the cursor":
    inEachLayout(async (kv, layout) => {
      await toCents(kv);
      await asUserOf(
        { ...layout, keys: { range: { start: "b" } } },
        async (most) => {
          await rejectsWith(
            "PERMISSION_DENIED",
            toCents(most, { name: "other" }),
          );
          await rejectsWith("PERMISSION_DENIED", faresIn(most).migrate());
          await rejectsWith("PERMISSION_DENIED", most.tenants.list().next());
          const range = {
            start: keyOf(`${MIGRATIONS}b`),
            end: keyOf(`${MIGRATIONS}\xff`),
          };
          await rejectsWith("PERMISSION_DENIED", most.delete({ range }));
        },
      );
    }),
});
