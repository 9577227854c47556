/** Backups, restores and the commands for history, across real splits of a busy database. */

import { assertEquals, assertGreater, assertStringIncludes } from "@std/assert";
import { fetchBackup } from "../../../cli/backup.ts";
import { type Client, connect } from "../../../client/client.ts";
import { Archive } from "../../../cluster/backup/archive.ts";
import type { Backup } from "../../../cluster/backup/backup.ts";
import { offlineBackup } from "../../../cluster/backup/offline.ts";
import { backupOf, openBackup } from "../../../cluster/backup/open.ts";
import { FULL_BACKUP } from "../../../cluster/backup/request.ts";
import { saveBackup } from "../../../cluster/backup/save.ts";
import { CommandLine } from "../../cli/command_line.ts";
import { assertNotLogged } from "../../harness/absent_lines.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  TestCluster,
} from "../../harness/cluster.ts";
import { untilNow } from "../../client/helpers.ts";
import { followInto, momentOf, ownedValues } from "./contents.ts";

const EVENTS = { database: "events", timeoutMs: 60_000 };
const KEYS = Array.from({ length: 32 }, (_, at) => `${at}/key`);
/** How `revert` and `export` describe one queue for each key. */
const QUEUES =
  "32 queues with 32 messages (32 ready), 0 schedules and any kept ids";
/** `restore --at` is checked for at most this many moments. */
const MOMENTS_MAX = 40;

function allWith(value: string): Record<string, string> {
  return Object.fromEntries(KEYS.map((key) => [key, value]));
}

function writeAll(kv: Client, value: string) {
  return Promise.all(KEYS.map((key) => kv.put(key, value)));
}

function savedValues({ databases }: Backup) {
  return ownedValues(databases.find(({ name }) => name === "events")!);
}

async function liveValues(
  cluster: TestCluster,
): Promise<Record<string, string>> {
  await using kv = await connect(cluster.addresses, EVENTS);
  const entries = await Array.fromAsync(kv.list());
  assertEquals(await kv.count(), entries.length);
  return Object.fromEntries(entries.map((entry) => [entry.key, entry.text()]));
}

/** Calls `step` again and again until `work` has ended, and once more afterwards. */
async function repeatDuring(
  work: Promise<void>,
  step: () => Promise<void>,
): Promise<void> {
  let isOver = false;
  work.finally(() => isOver = true).catch(() => {});
  while (!isOver) await step();
  await work;
  await step();
}

/** A full backup, with the last round of writes that was complete when the backup began. */
interface FullBackup {
  readonly path: string;
  readonly round: number;
}

/** The backup has every key, with a value of its round or a later round. */
async function checkFullBackup({ path, round }: FullBackup): Promise<void> {
  const backup = await openBackup(path);
  const values = await savedValues(backup);
  assertEquals(
    [backup.warnings, Object.keys(values).length],
    [[], KEYS.length],
  );
  assertGreater(Math.min(...Object.values(values).map(Number)), round - 1);
}

/** Restores an archive to a new cluster, which must get these values and all six shards. */
async function checkRestore(
  directory: string,
  values: ReturnType<typeof allWith>,
): Promise<void> {
  await using restored = await TestCluster.start(ONE_NODE);
  const dkv = new CommandLine(restored);
  await dkv.prints(`restore '${directory}'`);
  assertEquals(await liveValues(restored), values);
  await using other = await connect(restored.addresses, EVENTS);
  const [, events] = (await other.databases.list()).databases;
  assertEquals([events?.shards.length, events?.shardsMax], [6, 8]);
}

clusterTest(
  "backup/split: all kinds of backups go on across splits",
  ONE_NODE,
  async (cluster) => {
    await using admin = await connect(cluster.addresses, {
      timeoutMs: EVENTS.timeoutMs,
    });
    await admin.databases.create("events", { shards: 1 });
    await admin.databases.setShardsMax("events", 8);
    await using kv = await connect(cluster.addresses, EVENTS);
    await writeAll(kv, "0");
    const directory = cluster.path("followed");
    const log: string[] = [];
    const moments: number[] = [];
    const files: FullBackup[] = [];
    const write = async () => {
      await writeAll(kv, `${moments.length}`);
      moments.push(await momentOf(admin));
    };
    const save = async () => {
      const file = {
        path: cluster.path(`${files.length}.backup`),
        round: moments.length - 1,
      };
      await saveBackup(fetchBackup(admin, { request: FULL_BACKUP }), file);
      files.push(file);
    };
    const splitTo = async (shards: number) => {
      const splitting = admin.databases.split("events", { shards });
      await Promise.all([
        repeatDuring(splitting, write),
        repeatDuring(splitting, save),
      ]);
    };
    const follow = () =>
      followInto(directory, { client: admin, log: (text) => log.push(text) });
    {
      await using _ = follow();
      await eventually("the first round", () => log.includes("following"));
      await splitTo(2);
    }
    // The follower misses several splits, one of them of a shard that it has never seen.
    await splitTo(6);
    await follow()[Symbol.asyncDispose]();
    assertNotLogged(log, "gap: the cluster");
    assertNotLogged(log, "was deleted. It is saved");

    const archive = await Archive.read(directory);
    const copies = [...archive.sections.values()].flat().filter((
      { sinceIndex },
    ) => !sinceIndex);
    assertEquals(copies.map(({ name }) => name), ["default", "events#0"]);
    const stride = Math.ceil(moments.length / MOMENTS_MAX);
    for (let round = 0; round < moments.length; round += stride) {
      const backup = await backupOf(archive, { atMs: moments[round] });
      assertEquals(await savedValues(backup), allWith(`${round}`));
    }
    for (const file of files) await checkFullBackup(file);

    const last = allWith(`${moments.length - 1}`);
    await Promise.all([kv.close(), admin.close()]);
    await cluster.stop("node1");
    const path = cluster.path("offline.backup");
    await saveBackup(
      offlineBackup([cluster.dataDir("node1")], cluster.path(".")),
      { path },
    );
    assertEquals(await savedValues(await openBackup(path)), last);
    await checkRestore(directory, last);
  },
);

clusterTest(
  "backup/split: history, revert and export reach across splits",
  ONE_NODE,
  async (cluster) => {
    await using admin = await connect(cluster.addresses, {
      timeoutMs: EVENTS.timeoutMs,
    });
    await admin.databases.create("events", { shards: 1 });
    await using kv = await connect(cluster.addresses, EVENTS);
    const dkv = new CommandLine(cluster, { env: { DKV_DATABASE: "events" } });
    await writeAll(kv, "old");
    const at = `--at ${new Date(await momentOf(admin)).toJSON()} --timeout 60s`;
    await writeAll(kv, "new");
    const leases = await Promise.all(
      KEYS.map((key) =>
        kv.prefix(key, { partial: true }).lease({ ttlMs: 600_000 })
      ),
    );
    await Promise.all(
      KEYS.map((key, at) =>
        kv.put(`${key}/leased`, "", { lease: leases[at]!.id })
      ),
    );
    await Promise.all(
      KEYS.map((key) => kv.prefix(`${key}/`).queue("jobs").enqueue("")),
    );
    const splitting = admin.databases.split("events", { shards: 5 });
    const revert = async () => {
      await writeAll(kv, "new");
      assertEquals(
        (await dkv.json(`diff --prefix= ${at}`)).length,
        2 * KEYS.length,
      );
      const { code, out, err } = await dkv.run(
        `--json revert --prefix= ${at} ${await untilNow(admin)}`,
      );
      assertEquals([code, err], [0, `dkv: a revert leaves out ${QUEUES}\n`]);
      const { reverted, conflicts } = JSON.parse(out);
      assertEquals([reverted, conflicts], [KEYS.length, 0]);
    };
    const save = async () => {
      const { code, out, err } = await dkv.run("export --timeout 60s");
      assertEquals(
        [code, out.match(/expiresAt/g)?.length],
        [0, KEYS.length],
        err,
      );
      assertStringIncludes(err, QUEUES);
    };
    await Promise.all([
      repeatDuring(splitting, revert),
      repeatDuring(splitting, save),
    ]);
    await Promise.all(leases.map((lease) => lease.revoke()));
    assertEquals(await liveValues(cluster), allWith("old"));
    await writeAll(kv, "newest");
    for (const key of KEYS.slice(0, 8)) {
      await dkv.prints(`get ${key} ${at}`, "old");
      const folder = key.replace("key", "");
      await dkv.prints(`browse ${folder}`, /^[^\n]*key\n$/);
      await dkv.exits(`locks ${folder}`, 1, "dkv: No lock is held\n");
      await dkv.prints(
        `history ${key}`,
        /^\d+\t\S+.*\tput\tnewest\n(?:.*\tput\t(?:old|new)\n)+$/,
      );
    }
  },
);
