/** The checklist's rule for the size of a disk, on disks that are as small as the rule allows. */

import { assert, assertEquals, assertGreater, assertLess } from "@std/assert";
import { randomBytes } from "node:crypto";
import { MIB } from "../../base/limits.ts";
import { type Client, connect } from "../../client/client.ts";
import { followInto } from "../cluster/backup/contents.ts";
import { eventually, PATIENT, type TestCluster } from "../harness/cluster.ts";
import { runOn, splitWayBack } from "../harness/dkv.ts";
import { ROOT } from "../harness/needs.ts";
import { smallDisksTest } from "../harness/small_disks.ts";

const TENANTS = 10;
/** The part of the data that a node reserves. */
const RESERVE_PART = 0.1;
/** Large values need the most room for copies, and small records the most for their deletes. */
const SHAPES = {
  "large values": { records: 2000, valueBytes: 100_000, indexes: [] },
  "small indexed records": { records: 30_000, valueBytes: 1, indexes: ["id"] },
};

function readRule(): { factor: number; extraBytes: number } {
  const page = Deno.readTextFileSync(`${ROOT}docs/checklist.md`);
  const rule = page.match(/\*\*(\d+) times the size[^*]+plus\s+(\d+)\s+MiB/);
  assert(rule, "The checklist has no rule");
  return { factor: Number(rule[1]), extraBytes: Number(rule[2]) * MIB };
}

async function dkv(cluster: TestCluster, line: string): Promise<string> {
  const { code, err } = await runOn(
    cluster,
    ...line.split(" "),
    "--timeout=5m",
  );
  assertEquals(code, 0, `${line}: ${err}`);
  return splitWayBack(err).wayBack.replace(/^dkv /, "");
}

async function replaceDisk(cluster: TestCluster): Promise<void> {
  await dkv(cluster, "status --wait");
  await cluster.stop("node3");
  Deno.removeSync(cluster.dataDir("node3"), { recursive: true });
  await cluster.restart("node3");
  await dkv(cluster, "status --wait");
}

async function restoreTenant(cluster: TestCluster): Promise<void> {
  const backup = cluster.path("all.backup");
  const file = cluster.path("t0.jsonl");
  await dkv(cluster, `backup ${backup}`);
  await dkv(cluster, `restore ${backup} --database shop --as old`);
  await dkv(cluster, `export t0/ --database old --file ${file}`);
  await dkv(cluster, "database del old --yes");
  await dkv(cluster, "del --prefix t0/ --database shop");
  await dkv(cluster, `import ${file} --database shop`);
}

for (const [name, { records, valueBytes, indexes }] of Object.entries(SHAPES)) {
  smallDisksTest(
    `checklist: a disk by the rule has room for each way back, with ${name}`,
    {
      diskBytes: 2048 * MIB,
      settings: { ...PATIENT, catchUpEntries: 10 },
    },
    async (cluster, disks) => {
      await dkv(cluster, "database create shop");
      for (const field of indexes) {
        await dkv(
          cluster,
          `index create ${field} --prefix t --partial --database shop`,
        );
      }
      await using kv = await connect(cluster.addresses, {
        database: "shop",
        timeoutMs: 120_000,
      });
      const text = "x".repeat(valueBytes);
      const put = (id: number) =>
        kv.put(
          `t${id % TENANTS}/${crypto.randomUUID()}`,
          JSON.stringify({ id, text }),
        );
      const length = records / 100;
      for (let first = 0; first < records; first += length) {
        await Promise.all(Array.from({ length }, (_, at) => put(first + at)));
      }
      const { factor, extraBytes } = readRule();
      const { diskBytes: sizeBytes } = await kv.status();
      disks.resize(factor * sizeBytes + extraBytes);

      await replaceDisk(cluster);
      await restoreTenant(cluster);
      const wayBack = await dkv(
        cluster,
        "del --prefix t --partial --database shop",
      );
      assertEquals(await kv.count({ prefix: "t", partial: true }), 0);
      await dkv(cluster, wayBack);
      assertEquals(await kv.count({ prefix: "t", partial: true }), records);

      // With a thousand times the data, the fixed part of the rule wouldn't help.
      const { diskBytes } = await kv.status();
      console.log(
        sizeBytes,
        diskBytes,
        (await kv.status()).availableBytes,
      );
      assertLess((1 + RESERVE_PART) * diskBytes, factor * sizeBytes);
    },
  );
}

/** With `--retain 168h`, the newest base of an archive is up to a quarter of a week old. */
const BASE_AGE_HOURS = 42;
const REWRITES_PER_HOUR = 32;
const DOCUMENT_BYTES = 500_000;

function bytesIn(directory: string): number {
  return [...Deno.readDirSync(directory)].reduce(
    (sum, { name }) => sum + Deno.statSync(`${directory}/${name}`).size,
    0,
  );
}

/**
 * Rewrites one document while an archive follows. A compaction stands for the end of each hour.
 * Returns the size of the database after its first hour.
 */
async function ageArchive(
  cluster: TestCluster,
  { kv, archive }: { kv: Client; archive: string },
): Promise<number> {
  const log: string[] = [];
  await using client = await connect(cluster.addresses, { timeoutMs: 120_000 });
  await using _follower = followInto(archive, {
    client,
    log: (text) => log.push(text),
  });
  await eventually("a base", () => log.includes("following"));
  const document = randomBytes(DOCUMENT_BYTES);
  let sizeBytes = 0;
  for (let hour = 1; hour <= BASE_AGE_HOURS; hour++) {
    const wanted = bytesIn(archive) + REWRITES_PER_HOUR * DOCUMENT_BYTES;
    await Promise.all(
      Array.from(
        { length: REWRITES_PER_HOUR },
        () => kv.put("board", document),
      ),
    );
    await eventually("an archived hour", () => bytesIn(archive) >= wanted);
    sizeBytes ||= (await kv.status()).diskBytes;
    await dkv(cluster, "compact --yes --database shop");
  }
  await kv.put("board", "last");
  return sizeBytes;
}

smallDisksTest(
  "checklist: a disk by the rule has room for an archive whose base is as old as it can get",
  { diskBytes: 2048 * MIB, settings: PATIENT },
  async (cluster, disks) => {
    const open = (database: string) =>
      connect(cluster.addresses, { database, timeoutMs: 120_000 });
    const records = 5000;
    const checkRestored = async (database: string) => {
      await using restored = await open(database);
      assertEquals(await restored.count({ prefix: "customer/" }), records);
      assertEquals((await restored.get("board"))?.text(), "last");
    };
    await dkv(cluster, `database create shop --max-bytes ${200 * MIB}`);
    await using kv = await open("shop");
    await Promise.all(
      Array.from({ length: records }, (_, at) => kv.put(`customer/${at}`, "x")),
    );
    const archive = cluster.path("archive");
    const sizeBytes = await ageArchive(cluster, { kv, archive });
    await kv.close();
    const { factor, extraBytes } = readRule();
    const diskBytes = factor * sizeBytes + extraBytes;
    assertGreater(bytesIn(archive), diskBytes);
    disks.resize(diskBytes);

    await dkv(cluster, `restore ${archive} --database shop --as old`);
    await checkRestored("old");

    await cluster.killAll();
    for (const id of cluster.ids) {
      Deno.removeSync(cluster.dataDir(id), { recursive: true });
    }
    await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
    await dkv(cluster, `restore ${archive}`);
    await checkRestored("shop");
  },
);
