/** The revisions of records, and the writes that demand one. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { z } from "zod";
import { type Client, connect } from "../../../client/client.ts";
import type { StandardSchema } from "../../../client/collections/standard_schema.ts";
import { CommandLine } from "../../cli/command_line.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";
import { rejectsWith, untilNow } from "../helpers.ts";
import {
  checkReadsReturnOutput,
  checkSaveAfterLongRead,
  checkSaves,
  checkSavesAfterOwnWrites,
} from "./saved_records.ts";
import { tenantsBeside } from "../tenants/other_client.ts";

const Page = z.object({ title: z.string(), views: z.int().default(0) });
const INDEXES = { indexes: { title: { unique: true } } } as const;
const REFUSED = { ok: false, revision: undefined } as const;
const HOUR_MS = 3_600_000;
const returnRevision = true;

const plainPages = (kv: Client) => kv.collection("plain/", Page);
const indexedPages = (kv: Client) => kv.collection("indexed/", Page, INDEXES);
type Pages = ReturnType<typeof plainPages | typeof indexedPages>;

/** Each kind of write of the record `a` that can demand a revision. */
function writesAt(pages: Pages, modRevision: number) {
  return [
    () => pages.put("a", { title: "put" }, { modRevision }),
    () => pages.put("a", { title: "kept" }, { modRevision, keepTtl: true }),
    () =>
      pages.update("a", (old) => ({ ...old, title: "updated" }), {
        modRevision,
      }),
    () => pages.patch("a", { title: "patched" }, { modRevision }),
    () => pages.delete("a", { modRevision }),
  ];
}

/** Asserts that no write with this revision changes the record `a`. */
async function assertRefused(pages: Pages, modRevision: number): Promise<void> {
  const before = await pages.raw.get("a");
  for (const write of writesAt(pages, modRevision)) {
    assertEquals(await write(), REFUSED);
  }
  assertEquals(await pages.raw.get("a"), before);
}

/** Of the writes that demand the same revision, exactly one succeeds. */
async function checkRaces(pages: Pages): Promise<void> {
  for (const first of [0, 1, 2, 3, 4]) {
    const { revision } = await pages.put("a", { title: "old" });
    const writes = writesAt(pages, revision);
    const results = await Promise.all(
      [writes[first]!, ...writes].map((write) => write()),
    );
    assertEquals(results.filter(({ ok }) => ok).length, 1);
    await assertRefused(pages, revision);
  }
}

/** Only the record's current revision is accepted. Returns that revision. */
async function checkWrongRevisions(pages: Pages): Promise<number> {
  // A record that is created again has the same value and version, but another revision.
  const old = await pages.put("a", { title: "same" });
  assert((await pages.delete("a", { modRevision: old.revision })).ok);
  await assertRefused(pages, old.revision);
  const { revision } = await pages.put("a", { title: "same" });
  await assertRefused(pages, old.revision);
  await assertRefused(pages, revision + 1);

  for (
    const wrong of [undefined, null, NaN, `${revision}`, 0, -1, 1.5, {}]
  ) {
    for (const write of writesAt(pages, wrong as number)) {
      await assertRejects(write, TypeError, "modRevision");
    }
  }
  return revision;
}

/** Each read shows the revision of the record `a`, inside and outside a transaction. */
async function checkReads(
  kv: Client,
  { pages, revision }: { pages: Pages; revision: number },
): Promise<void> {
  // A later write of another key must not show as the record's revision.
  await kv.put("other", "");
  const shown = { value: { title: "same", views: 0 }, revision };
  const record = { key: "a", ...shown };
  for (
    const reads of [
      <Result>(read: (reader: typeof pages) => Promise<Result>) => read(pages),
      <Result>(
        read: (reader: ReturnType<typeof pages.in>) => Promise<Result>,
      ) => kv.transaction((tx) => read(pages.in(tx))),
    ]
  ) {
    assertEquals(
      await reads(async (reader) => [
        await reader.get("a", { returnRevision }),
        await reader.get("none", { returnRevision }),
        await reader.getMany(["a", "none"], { returnRevision }),
        await reader.list({ returnRevision }).toArray(),
        (await reader.page({ returnRevision })).entries,
        await reader.list().toArray(),
      ]),
      [
        shown,
        null,
        [shown, null],
        [record],
        [record],
        [{
          key: "a",
          value: shown.value,
        }],
      ],
    );
  }
}

/** TTLs are kept and removed as by the same writes without a revision. */
async function checkTtls(pages: Pages, revision: number): Promise<void> {
  const ttlMs = HOUR_MS;
  const timed = await pages.put(
    "a",
    { title: "t" },
    { modRevision: revision, ttlMs },
  );
  assert(timed.ok);
  assertEquals(timed.value, { title: "t", views: 0 });
  await pages.expire("a", 2 * HOUR_MS);
  const { expiresAtMs } = (await pages.raw.get("a"))!;
  const updated = await pages.update(
    "a",
    (old) => ({ ...old!, views: 1 }),
    {
      modRevision: timed.revision,
    },
  );
  assert(updated.ok);
  assertEquals(updated.value, { title: "t", views: 1 });
  const kept = await pages.put(
    "a",
    { title: "k" },
    { modRevision: updated.revision, keepTtl: true, returnPrevious: true },
  );
  assert(kept.ok);
  assertEquals(kept.previous?.modRevision, updated.revision);
  assertEquals((await pages.raw.get("a"))?.expiresAtMs, expiresAtMs);
  assert(
    (await pages.put(
      "a",
      { title: "p" },
      { modRevision: kept.revision, keepTtl: false },
    ))
      .ok,
  );
  assertEquals((await pages.raw.get("a"))?.expiresAtMs, null);
  const brief = await pages.put("a", { title: "brief" }, { ttlMs: 1 });
  await eventually(
    "the record expires",
    async () => await pages.get("a") === null,
  );
  await assertRefused(pages, brief.revision);
}

/** An update doesn't start over if the record changes while its function runs. */
async function checkOvertakenUpdate(pages: Pages): Promise<void> {
  const raced = await pages.put("a", { title: "raced" });
  let calls = 0;
  const outcome = await pages.update("a", async (old) => {
    calls++;
    await pages.raw.outsideTransaction(() =>
      pages.raw.put("a", '{"title":"theirs"}')
    );
    return old!;
  }, { modRevision: raced.revision });
  assertEquals([outcome, calls], [REFUSED, 1]);
}

/** Reads by an index show revisions, and conditional writes keep a unique index intact. */
async function checkIndex(
  kv: Client,
  indexed: ReturnType<typeof indexedPages>,
): Promise<void> {
  const { revision, value } = await indexed.put("b", { title: "mine" });
  await kv.put("other", "");
  const byTitle = indexed.by("title");
  const record = { key: "b", value, revision };
  const query = { equals: "mine", returnRevision } as const;
  assertEquals(await byTitle.get("mine", { returnRevision }), {
    value,
    revision,
  });
  assertEquals(await byTitle.getRecord("mine", { returnRevision }), record);
  assertEquals(await byTitle.list(query).toArray(), [record]);
  assertEquals((await byTitle.page(query)).entries, [record]);
  assertEquals(
    await kv.transaction((tx) =>
      indexed.in(tx).by("title").list(query).toArray()
    ),
    [record],
  );

  // The writes create a unique index again that was dropped, instead of storing a duplicate.
  const check = { modRevision: revision };
  const taken = { title: "theirs" };
  for (
    const write of [
      () => indexed.put("b", taken, check),
      () => indexed.put("b", taken, { ...check, keepTtl: true }),
      () => indexed.patch("b", taken, check),
    ]
  ) {
    await kv.indexes.drop({
      prefix: "indexed/",
      name: "title",
      unique: true,
    });
    await rejectsWith("UNIQUE_VIOLATION", write());
  }

  // A call that can't demand a revision refuses the option.
  for (
    const write of [
      () => indexed.deleteMany(["b"], check as never),
      () => indexed.putIfAbsent("c", taken, check as never),
      () =>
        kv.transaction((tx) => indexed.in(tx).put("b", value, check as never)),
      () =>
        kv.transaction((tx) =>
          indexed.in(tx).update("b", () => value, check as never)
        ),
    ]
  ) await assertRejects(write, TypeError, "modRevision");
}

/** An upgrade on read is no change. An invalid record has a revision, with which to repair it. */
async function checkUpgrades(kv: Client): Promise<void> {
  const stored = await kv.put("old/a", '{"name":"x","extra":1}');
  const broken = await kv.put("old/b", "no JSON");
  const upgraded = kv.collection("old/", Page, {
    upgrades: [
      ({ name, ...old }: { name: string }) => ({ ...old, title: name }),
    ],
  });
  const [a, b] = await upgraded.list({ returnRevision }).toArray();
  assertEquals([a?.revision, b?.revision], [stored.revision, broken.revision]);
  assertEquals(JSON.parse(JSON.stringify(b)).revision, broken.revision);
  await upgraded.update("a", (old) => ({ ...old!, views: 2 }), {
    modRevision: a!.revision,
  });
  assertEquals((await kv.get("old/a"))?.json(), {
    title: "x",
    views: 2,
    extra: 1,
    $v: 1,
  });
  const value = { title: "mine", views: 0 };
  assert((await upgraded.put("b", value, { modRevision: b!.revision })).ok);
}

clusterTest(
  "collection: reads return revisions, and writes demand them",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const slow: StandardSchema<z.input<typeof Page>, z.output<typeof Page>> = {
      "~standard": {
        validate: (value) => Promise.resolve({ value: Page.parse(value) }),
      },
    };
    const indexed = indexedPages(kv);
    const ofTenants = tenantsBeside(kv).collection("page/", Page, INDEXES);
    const all = [
      plainPages(kv),
      kv.collection("slow/", slow),
      indexed,
      ofTenants.of("acme"),
    ];

    for (const pages of all) {
      await checkRaces(pages);
      const revision = await checkWrongRevisions(pages);
      await checkReads(kv, { pages, revision });
      await checkTtls(pages, revision);
      await checkOvertakenUpdate(pages);
    }
    await checkIndex(kv, indexed);
    await checkUpgrades(kv);
    await checkReadsReturnOutput(kv);
    await checkSaves(kv);
    await checkSavesAfterOwnWrites(kv);
    await checkSaveAfterLongRead(kv);
  },
);

clusterTest(
  "collection: a revision stays valid through a split",
  ONE_NODE,
  async (cluster) => {
    await using root = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await root.databases.create("wiki", { shards: 1 });
    await using kv = await connect(cluster.addresses, {
      database: "wiki",
      timeoutMs: 30_000,
    });
    const pages = kv.tenants.collection("page/", Page);
    const saved = await Promise.all([..."abcdefgh"].map(async (tenant) => {
      const own = pages.of(tenant);
      const { revision } = await own.put("home", { title: "old" });
      return () => own.put("home", { title: "new" }, { modRevision: revision });
    }));
    await root.databases.split("wiki", { shards: 2 });
    for (const save of saved) {
      assertEquals([(await save()).ok, (await save()).ok], [true, false]);
    }
  },
);

clusterTest(
  "collection: after a revert or a restore, a revision fits only the state that it was read with",
  ONE_NODE,
  async (cluster) => {
    const cli = new CommandLine(cluster);
    const backup = cluster.path("backup");
    const pagesOf = (kv: Client) => kv.collection("page/", Page);
    const isSaved = async (kv: Client, modRevision: number) =>
      (await pagesOf(kv).put("a", { title: "saved" }, { modRevision })).ok;
    const open = (database: string) =>
      connect(cluster.addresses, { database, timeoutMs: 30_000 });
    await cli.prints("database create wiki");
    await using wiki = await open("wiki");
    const first = await pagesOf(wiki).put("a", { title: "first" });
    await cli.prints(`backup '${backup}'`);
    const second = await pagesOf(wiki).put("a", { title: "second" });

    await cli.prints(
      `revert ${await untilNow(
        wiki,
      )} --database wiki --prefix page/ --revision ${first.revision}`,
    );
    assertEquals((await pagesOf(wiki).get("a"))?.title, "first");
    assertEquals(await isSaved(wiki, first.revision), false);
    assertEquals(await isSaved(wiki, second.revision), false);

    await cli.prints(`restore '${backup}' --database wiki --as restored`);
    await using restored = await open("restored");
    assertEquals(await isSaved(restored, second.revision), false);
    assertEquals(await isSaved(restored, first.revision), true);
    // The backup lacks the second write, whose revision the new write must not get.
    assertEquals(await isSaved(restored, second.revision), false);
  },
);
