/**
 * The drills for backups and restores.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { savedKeys } from "../../../cluster/backup/contents.ts";
import type { DrillSite } from "../../../harness/drill_site.ts";
import type { Action, Drill } from "../../../harness/drills.ts";

const HOUR_MS = 3_600_000;
const ORDERS = [
  "dkv database create orders",
  "dkv put a old --database orders",
];
const BACKUP = "dkv backup ./all.backup";
const CHANGE = "dkv put b new --database orders";
const DELETE = "dkv database del orders --yes";
const FOLLOW = { line: "dkv backup ./archive --follow", until: "following" };
const follow = (site: DrillSite) => site.succeeds(FOLLOW);

function hasBothKeys(name: string) {
  return async (site: DrillSite) => {
    const { orders = {} } = await savedKeys(site.path(name));
    assertEquals(Object.keys(orders).sort(), ["a", "b"]);
  };
}

/**
 * Writes an archive with a large base from seven hours ago, and a small base from two hours ago.
 */
async function writeOldArchive(site: DrillSite): Promise<void> {
  const age = (name: string, hours: number) => {
    const time = new Date(Date.now() - hours * HOUR_MS);
    Deno.utimeSync(site.path(`archive/${name}`), time, time);
  };
  await using kv = await site.connect();
  await kv.put("large", crypto.getRandomValues(new Uint8Array(65_536)));
  await follow(site);
  await kv.delete("large");
  await site.succeeds({ line: "dkv compact --yes" });
  age("000001.base", 7);
  await site.succeeds({ ...FOLLOW, until: "saved the base" });
  // The number of the second base depends on whether the first command got to write any changes.
  const names = [...Deno.readDirSync(site.path("archive"))].map((file) =>
    file.name
  );
  age(names.filter((name) => name.endsWith(".base")).sort().at(-1)!, 2);
}

const BACKUPS: Drill[] = [{
  line: BACKUP,
  before: [...ORDERS, BACKUP, CHANGE],
  fills: "operator",
  whenFull: /all\.backup.*No space left/,
  meanwhile: ["dkv backup --verify ./all.backup"],
  after: [hasBothKeys("all.backup")],
}, {
  line:
    "dkv backup - | gzip > ./all.partial && mv ./all.partial ./all.backup.gz",
  before: [...ORDERS, BACKUP, "gzip ./all.backup", CHANGE],
  fills: "operator",
  meanwhile: ["gunzip < ./all.backup.gz | dkv backup --verify -"],
  after: ["gunzip ./all.backup.gz", hasBothKeys("all.backup")],
}, {
  line: "dkv backup --verify ./all.backup",
  before: [BACKUP],
  prints: /^Intact/,
}, {
  line: "etcdctl snapshot save ./snapshot.db",
  programs: ["etcdctl"],
  before: [...ORDERS, CHANGE],
  fills: "operator",
  after: [hasBothKeys("snapshot.db")],
}, {
  line: "dkv backup ./rescued.backup --data NODE1",
  before: [...ORDERS, CHANGE, ({ cluster, page }) => {
    page.replacements.set("NODE1", cluster.dataDir("node1"));
    return cluster.stop("node1");
  }],
  fills: "operator",
  after: [hasBothKeys("rescued.backup")],
}, {
  ...FOLLOW,
  before: [...ORDERS, CHANGE],
  fills: "operator",
  whenFull: /archive.*No space left/,
  after: [hasBothKeys("archive")],
}, {
  // A shorter period must relieve the full disk of the archive.
  ...FOLLOW,
  line: `${FOLLOW.line} --retain 1h --certs ./data/certs/backup`,
  before: [
    ...ORDERS,
    writeOldArchive,
    CHANGE,
    "dkv user add backup --no-password --role dkv:backup",
    "dkv certs client backup --certs ./data/certs",
  ],
  meanwhile: ["dkv backup --verify ./archive"],
  after: [hasBothKeys("archive"), "test ! -e ./archive/000001.base"],
}];

const RESTORE = { again: /never overwrites/, fills: "node1" } as const;
const hasOldKey = (
  database: string,
): Action => [`dkv list --keys-only --database ${database}`, /^a\n$/];

const RESTORES: Drill[] = [{
  ...RESTORE,
  line: "dkv restore ./all.backup",
  before: [...ORDERS, "dkv put a old", BACKUP, DELETE, "dkv del a"],
  after: [hasOldKey("default"), hasOldKey("orders")],
}, {
  ...RESTORE,
  line: "dkv restore ./all.backup --database orders",
  before: [
    ...ORDERS,
    "dkv role add clerk",
    "dkv role grant clerk read --key a --database orders",
    BACKUP,
    DELETE,
  ],
  prints: /dkv role grant clerk/,
  again: /dkv role grant clerk.*never overwrites/s,
  after: [hasOldKey("orders")],
}, {
  ...RESTORE,
  line: "dkv restore ./all.backup --database orders --jobs drop",
  before: [
    ...ORDERS,
    "dkv queue add mail hello --database orders",
    BACKUP,
    DELETE,
  ],
  prints: /with 0 jobs/,
  after: [hasOldKey("orders"), [
    "dkv queue list --database orders",
    /No queue/,
  ]],
}, {
  ...RESTORE,
  line: "dkv restore ./archive --at-revision 2 --database orders --as copy",
  before: [...ORDERS, follow, CHANGE, follow],
  after: [hasOldKey("copy")],
}, {
  ...RESTORE,
  line: "dkv restore ./archive --at MOMENT --database orders --as copy",
  before: [
    ...ORDERS,
    follow,
    ({ page }) => page.replacements.set("MOMENT", new Date().toISOString()),
    CHANGE,
    follow,
  ],
  after: [hasOldKey("copy")],
}, {
  line: "dkv restore --cancel",
  before: [...ORDERS, BACKUP, DELETE, async (site) => {
    assert(await site.interrupt({ line: "dkv restore ./all.backup" }, 3));
  }, ["dkv database", /orders is unavailable/]],
  after: [["dkv count --database orders", /DATABASE_NOT_FOUND/], "dkv count"],
}];

export const BACKUP_DRILLS = [...BACKUPS, ...RESTORES];
