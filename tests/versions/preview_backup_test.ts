/**
 * The backups that a preview of dkv 0.3.0 wrote can be restored, and their messages reach a
 * listener. That preview was the first version to keep queues in the store itself.
 *
 * `0.3.0-preview/all.backup` and the last moment of `0.3.0-preview/followed` have the same data,
 * from 1 January 2025. Each database has this queue `mail`, below the prefix `ann/`:
 *
 * ```text
 *   id        state in the backup
 *   urgent    ready, with priority 5
 *   ready     ready, with the order key "order"
 *   blocked   blocked by the message "ready"
 *   running   held by a listener
 *   retried   delayed for ten minutes, after one failure
 *   delayed   delayed for ten minutes
 *   distant   delayed for a century
 *   dead      a dead letter
 *   kept      completed; the id is kept for a century
 * ```
 */

import { assert, assertEquals, assertLess } from "@std/assert";
import { connect, type Keyspace } from "../../client/client.ts";
import { openKv } from "../../client/denokv/kv.ts";
import { Users } from "../../client/users.ts";
import { CommandLine } from "../cli/command_line.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../harness/cluster.ts";
import { ROOT } from "../harness/dkv.ts";

const FIXTURES = `${ROOT}tests/versions/0.3.0-preview`;
const PATIENT = { timeoutMs: 30_000 };
/** The deadlines that the preview returned for `ttl/written` and `ttl/renewed`, by database. */
const DEADLINES_MS = {
  default: [4889332807534, 8042932807547],
  plain: [4889332807916, 8042932807927],
  sharded: [4889332808106, 8042932808114],
};

async function checkMessages(kv: Keyspace) {
  const mail = kv.queue("mail");
  const [dead] = await Array.fromAsync(mail.deadLetters());
  assertEquals([dead?.id, dead?.error?.message], ["dead", "dead has failed"]);
  await mail.enqueue("a duplicate", { id: "kept" });
  await mail.retry("dead");
  const received: string[] = [];
  await using _ = await mail.listen((job) => {
    received.push(`${job.id}: ${job.text()}, attempt ${job.attempt}`);
  });
  await eventually("an idle queue", async () => {
    const { ready, blocked, running } = await mail.status();
    return ready + blocked + running === 0;
  });
  assertEquals(received.toSorted(), [
    "blocked: blocked, attempt 1",
    "dead: dead, attempt 1",
    "delayed: delayed, attempt 1",
    "ready: ready, attempt 1",
    "retried: retried, attempt 2",
    "running: running, attempt 2",
    "urgent: urgent, attempt 1",
  ]);
  const [urgent, ready, blocked] = ["urgent", "ready", "blocked"]
    .map((id) => received.findIndex((line) => line.startsWith(id)));
  assertLess(urgent!, ready!);
  assertLess(ready!, blocked!);
  assertEquals((await mail.get("distant"))?.state, "delayed");
}

/** Each schedule has missed many occurrences since the backup, which become one message. */
async function checkSchedules(kv: Keyspace) {
  const reports = kv.queue("reports");
  const received = new Set<string>();
  await using _ = await reports.listen((job) => void received.add(job.text()));
  await eventually("both occurrences", () => received.size === 2);
  assertEquals([...received].sort(), ["sales", "stock"]);
  assertEquals(
    (await reports.schedules()).map(({ name, cron, timeZone, everyMs }) =>
      cron ? [name, cron, timeZone] : [name, everyMs]
    ),
    [["morning", "30 7 * * 1-5", "Europe/Berlin"], ["often", 3_600_000]],
  );
}

async function checkDatabase(
  cluster: TestCluster,
  [database, deadlinesMs]: [string, number[]],
) {
  const options = { ...PATIENT, database };
  await using root = await connect(cluster.addresses, options);
  const kv = root.prefix("ann/");
  const keys = await root.getMany(["ann/key", "bob/key"]);
  assertEquals(keys.map((entry) => entry?.text()), [database, database]);
  const expiring = await kv.getMany(["ttl/written", "ttl/renewed"]);
  assertEquals(expiring.map((entry) => entry?.expiresAtMs), deadlinesMs);
  await kv.revoke((await kv.get("leased"))!.lease);
  assertEquals(await kv.get("leased"), null);
  await Promise.all([checkMessages(kv), checkSchedules(kv)]);
  if (database === "sharded") return;
  await using denoKv = await openKv(cluster.addresses, options);
  const message = new Promise((resolve) => denoKv.listenQueue(resolve));
  assertEquals(await message, `for ${database}`);
}

async function checkSettings(cluster: TestCluster) {
  await using root = await connect(cluster.addresses, PATIENT);
  const { databases } = await root.databases.list();
  assertEquals(
    databases.map((
      found,
    ) => [found.name, found.shards.length, found.quota.keys]),
    [["default", 0, 0], ["plain", 1, 1000], ["sharded", 2, 0]],
  );
  const { users, roles } = await new Users(root).list();
  const ann = users.find(({ name }) => name === "ann");
  assert(ann?.hasPassword);
  assertEquals(ann.roles, ["reader"]);
  const reader = roles.find(({ name }) => name === "reader");
  assertEquals(reader?.permissions.map(({ access }) => access), ["read"]);
}

for (const file of ["all.backup", "followed"]) {
  clusterTest(
    `versions: ${file} of a preview of 0.3.0 restores, with its messages`,
    ONE_NODE,
    async (cluster) => {
      await new CommandLine(cluster).prints(`restore '${FIXTURES}/${file}'`);
      await checkSettings(cluster);
      await Promise.all(
        Object.entries(DEADLINES_MS)
          .map((database) => checkDatabase(cluster, database)),
      );
    },
  );
}
