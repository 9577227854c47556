/** Readers and old versions, on three nodes whose disks have the size of the checklist. */

import {
  assertEquals,
  assertMatch,
  assertRejects,
  assertStringIncludes,
} from "@std/assert";
import { randomBytes } from "node:crypto";
import { setTimeout as delay } from "node:timers/promises";
import { DkvError, hasCode } from "../../../base/errors.ts";
import { MIB } from "../../../base/limits.ts";
import { type Client, connect } from "../../../client/client.ts";
import { Users } from "../../../client/users.ts";
import {
  eventually,
  PATIENT,
  type TestCluster,
} from "../../harness/cluster.ts";
import { ANN, fill, OperationsPage } from "../../harness/operations.ts";
import { smallDisksTest } from "../../harness/small_disks.ts";

/** Each quota applies to a shard. With the two shards of `events`, they add up to 64 MiB. */
const QUOTAS = { default: MIB, events: MIB, orders: MIB, cache: 60 * MIB };
const DISKS = { secure: true, diskBytes: 4 * 64 * MIB + 512 * MIB };
const PAGE = randomBytes(200_000);
/** Paces the writer, so that two seconds of history are a small part of the quota. */
const WRITE_MS = { withQuota: 100, withoutQuota: 25 };

function connectAsRoot({ addresses, tls }: TestCluster, database: string) {
  return connect(addresses, { tls, database, timeoutMs: 30_000 });
}

/** Creates the database `cache`, and connects to it as the user ann, who has one permission. */
async function connectAsAnn(
  cluster: TestCluster,
  { access, hasQuotas }: { access: "read" | "readWrite"; hasQuotas: boolean },
): Promise<Client> {
  await fill(cluster);
  await using root = await connectAsRoot(cluster, "default");
  await root.databases.create("cache");
  for (const [name, bytes] of Object.entries(hasQuotas ? QUOTAS : {})) {
    await root.databases.setQuota(name, { bytes });
  }
  const options = { database: "cache", timeoutMs: 30_000 };
  const users = new Users(root);
  await users.addRole("cache");
  await users.grantPermission(
    "cache",
    access,
    { prefix: "" },
    { database: "cache" },
  );
  await users.grantRole(ANN.user, "cache");
  const tls = { ca: cluster.tls!.ca };
  return await connect(cluster.addresses, { ...options, ...ANN, tls });
}

async function cacheHistory({ databases }: Client) {
  const list = await databases.list();
  return list.databases.find(({ name }) => name === "cache")?.history;
}

for (const hasQuotas of [false, true]) {
  smallDisksTest(
    `space: a paused list makes no write fail, ${
      hasQuotas ? "with" : "without"
    } quotas`,
    { ...DISKS, settings: { ...PATIENT, historyMs: 2000 } },
    async (cluster, disks) => {
      const access = "read";
      await using reader = await connectAsAnn(cluster, { access, hasQuotas });
      await using cache = await connectAsRoot(cluster, "cache");
      await using orders = await connectAsRoot(cluster, "orders");
      // The list is too long for the buffers, so its node also keeps a response unfinished.
      for (let at = 0; at < 200; at++) await cache.put(`pages/${at}`, PAGE);
      const paused = reader.list({ prefix: "pages/" });
      await paused.next();
      const { revision } = await cache.put("page", PAGE);

      await eventually(
        "the report of the hold",
        async () => (await cacheHistory(cache))?.oldestHold,
      );
      assertEquals((await cacheHistory(reader))!.oldestHold, undefined);
      const status = new OperationsPage(cluster).start("dkv status");
      await status.exited;
      assertMatch(status.output, /cache: .*hold.* ann at 127\.0\.0\.1\n/);

      // The ballast stands for the first hours of the pause, whose writes would take minutes here.
      for (const id of hasQuotas ? [] : cluster.ids) {
        disks.addBallast(id, 96 * MIB);
      }
      const write = () =>
        Promise.all([
          cache.put("page", PAGE),
          orders.put("order", ""),
          delay(hasQuotas ? WRITE_MS.withQuota : WRITE_MS.withoutQuota),
        ]);
      while ((await cache.status()).compactRevision < revision) await write();
      // More than was left when the hold gave way, so the space must have come back.
      const moreBytes = hasQuotas ? 12 * MIB : 100 * MIB;
      for (let bytes = 0; bytes < moreBytes; bytes += PAGE.length) {
        await write();
      }
      assertEquals(cluster.output().match(/.*the disk is full.*/g), null);
      await assertRejects(() => Array.fromAsync(paused), DkvError, "compacted");
    },
  );
}

smallDisksTest(
  "space: one rewritten value stops only its own database, and the runbook leads to its writer",
  { ...DISKS, settings: PATIENT },
  async (cluster) => {
    await using writer = await connectAsAnn(cluster, {
      access: "readWrite",
      hasQuotas: true,
    });
    await using orders = await connectAsRoot(cluster, "orders");
    const rewrite = () => writer.put("page", PAGE);
    const refusal = await assertRejects(async () => {
      while (true) await rewrite();
    }, DkvError);
    assertEquals(refusal.code, "QUOTA_EXCEEDED");
    await orders.put("order", "");

    await eventually(
      "the report of the history",
      async () => (await cacheHistory(orders))!.bytes > 55 * MIB,
    );
    const runbook = new OperationsPage(cluster).section("A disk is full");
    assertMatch(await runbook.next(), /^cache .* \d+ s, [56]\d\S* MiB /m);
    // The writer goes on trying, so it is among the recent clients, however slow the machine is.
    await assertRejects(rewrite, DkvError, "quota");
    const top = await runbook.next();
    assertMatch(top, /^\d+ +[1-9]\d* +0 B +[\d.]+ MB +0 +cache +page$/m);
    assertMatch(top, /^\d+ +[1-9]\d* .* MB +0 +cache +127\.0\.0\.1 +ann$/m);
    await runbook.rest();
    await eventually("the database accepts writes", rewrite);
  },
);

smallDisksTest(
  "space: the error and the status of a full disk name the commands for old versions",
  { nodes: 1, secure: true, diskBytes: 200 * MIB },
  async (cluster) => {
    await using writer = await connectAsAnn(cluster, {
      access: "readWrite",
      hasQuotas: false,
    });
    const refusal = await assertRejects(async () => {
      while (true) await writer.put("page", PAGE);
    }, DkvError);
    assertEquals(hasCode(refusal, "DISK_FULL"), true, refusal.message);
    const page = new OperationsPage(cluster);
    const status = page.start("dkv status");
    await status.exited;
    for (const text of [refusal.message, status.output]) {
      assertStringIncludes(text, "`dkv database`");
      assertStringIncludes(text, "`dkv reclaim --database NAME`");
    }
    assertEquals((await writer.status()).compactRevision, 0);
    await page.section("A disk is full").rest();
    await eventually("the node accepts writes", () => writer.put("page", PAGE));
  },
);
