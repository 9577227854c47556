/** What an operator sees of tenants in a sharded database: lists, metrics, and the erase. */

import { assertEquals, assertMatch, assertRejects } from "@std/assert";
import { fromLatin1 } from "../../../base/encoding/latin1.ts";
import { Admin } from "../../../client/admin.ts";
import {
  type Client,
  GiveUpError,
  type Queue,
} from "../../../client/client.ts";
import { Users } from "../../../client/users.ts";
import { EVERY_TENANT } from "../../../proto/formats/tenant.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../../harness/cluster.ts";
import { createDatabase } from "../../harness/kinds.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { rejectsWith, untilNow } from "../../client/helpers.ts";
import { CommandLine } from "../command_line.ts";
import { tenantsBeside } from "../../client/tenants/other_client.ts";

/** More tenants than the metrics have room for queues. */
const TENANTS = Array.from({ length: 250 }, (_, at) => `t${at}`);
const env = { DKV_DATABASE: "desk" };

clusterTest("cli: tenants", ONE_NODE, async (cluster) => {
  const database = await createDatabase(cluster, { name: "desk", shards: 2 });
  await using kv = await database.connect();
  const dkv = new CommandLine(cluster).with({ env });
  await eraseDuringSplit(kv);
  await clearDeclarations(dkv, kv);
  await groupQueues(dkv, kv);
  await groupMetrics(cluster);
  await partialPause(dkv, cluster);
  await configureWhileFull(kv, kv.tenants);
  await configureWhileFull(kv, kv.tenants.of("t1"));
  await revertErase(dkv, kv);
  await kv.put("zoë/fee/a", "2");
  await dkv.prints("tenant list", /^zoë$/m);
  await dkv.exits("tenant erase auth --yes", 2, /reserved prefix/);
  await limitedUser(dkv, kv);
});

/** A pause or resume leaves this state behind if a shard is unavailable. */
async function partialPause(
  dkv: CommandLine,
  cluster: TestCluster,
): Promise<void> {
  const queue = fromLatin1(`${EVERY_TENANT}queue:half/`);
  const then = [{ configureQueue: { queue, isPaused: true } }];
  await cluster.call(
    "node1",
    "KeyValue.Transact",
    { then },
    { database: "desk#1/4/2" },
  );
  await dkv.prints(
    "queue status half --all-tenants",
    /state +paused in some shards\n/,
  );
  await dkv.prints("queue resume half --all-tenants");
  await dkv.prints("queue status half --all-tenants", /state +active\n/);
  await dkv.prints("queue undeclare half --all-tenants");
}

async function eraseDuringSplit(kv: Client): Promise<void> {
  using _ = smallerLimits({ queryDeleteBatchKeys: 1 });
  const members = tenantsBeside(kv).collection("member/", undefined, {
    indexes: { n: { unique: true } },
  });
  const tenants = TENANTS.slice(0, 12);
  const keys = TENANTS.slice(0, 50);
  await Promise.all(
    tenants.flatMap((tenant) =>
      keys.map((key, n) => members.of(tenant).put(key, { n }))
    ),
  );
  const [erased] = await Promise.all([
    Promise.all(tenants.slice(1).map((tenant) => kv.tenants.erase(tenant))),
    kv.databases.split("desk", { shards: 3 }),
  ]);
  assertEquals(erased, Array(11).fill({ deleted: keys.length }));
  assertEquals(await kv.count({ prefix: "" }), keys.length);
  for (const tenant of tenants.slice(1)) {
    await rejectsWith("TENANT_ERASED", members.of(tenant).put("new", { n: 0 }));
    await kv.tenants.reopen(tenant);
  }
  await members.of("t1").put("new", { n: 0 });
  assertEquals(await members.of("t1").by("n").count(), 1);
}

async function clearDeclarations(dkv: CommandLine, kv: Client): Promise<void> {
  await dkv.prints("queue configure a --all-tenants --rate 5/s", /5\/1s/);
  await dkv.prints("queue status a --prefix t1/", /5\/1s/);
  await dkv.prints("queue configure a --all-tenants --time-limit 1s");
  await dkv.prints("queue configure a --prefix t1/ --priority 3");
  await dkv.prints("queue configure a --prefix t1/ --keep-id 4s");
  await dkv.prints("queue configure a --all-tenants --time-limit 2s");
  assertEquals((await kv.tenants.queue("a").of("t1").settings()).defaults, {
    priority: 3,
    timeLimitMs: 2000,
    keepIdMs: 4000,
  });
  await dkv.prints("queue configure b --all-tenants --keep 1h");
  await dkv.prints("queue undeclare a --all-tenants");
  await dkv.exits("queue undeclare a --all-tenants", 1, /No queue a/);
  await dkv.prints("queue --all-tenants", /^NAME .*\nb .*\n$/);
  await new Admin(kv).clear();
  await dkv.exits("queue list", 1, /No queue is in use/);
}

async function groupQueues(dkv: CommandLine, kv: Client): Promise<void> {
  const mails = kv.tenants.queue("mail");
  await mails.of("t7").enqueue("");
  const listener = await mails.listen(
    () => Promise.reject(new GiveUpError("no")),
    { onError() {} },
  );
  await eventually(
    "a dead letter",
    async () => (await mails.status()).dead === 1,
  );
  await listener.stop();
  await Promise.all(TENANTS.map((tenant) => mails.of(tenant).enqueue("")));
  await dkv.prints("queue add sms hello --prefix t1/");
  await dkv.prints("queue pause mail --all-tenants");
  await kv.databases.split("desk", { shards: 4 });
  await dkv.prints(
    "queue list",
    /^NAME .*\nmail +250 +0 +0 +1 .* paused +desk +\*\/ \(250 tenants\)\nsms .* t1\/\n$/,
  );
  await dkv.prints("queue list --prefix t7/", /^NAME .*\nmail +1 .* t7\/\n$/);
  await dkv.prints("queue list mail --all-tenants", /^NAME .*\nmail .* t7\/\n/);
  await dkv.exits("queue resume mail --prefix t7/", 1, /--all-tenants/);
  await dkv.exits("queue listeners mail --prefix t7/", 1, /--all-tenants/);
  for (const line of ["queue status mail", "index list"]) {
    assertMatch((await dkv.run(`${line} --prefix */`)).err, /--all-tenants/);
  }
  await dkv.prints("queue resume mail --all-tenants");
  await dkv.exits("queue retry mail some-id --all-tenants", 2, /--prefix/);
  await dkv.exits("queue status mail", 1, /--all-tenants/);
  await kv.queue("mail").pause();
  await dkv.prints("queue resume mail");
  await dkv.prints(
    "queue list mail --state dead --all-tenants",
    /^t7\t\w+\tdead\t.*\n$/,
  );
  await dkv.prints("queue retry mail --all --all-tenants", /^1 message/);
  await dkv.exits(
    "queue drop mail --all --yes --all-tenants",
    1,
    /no dead letters/,
  );
  await mails.configure({ defaults: { priority: 1 } });
  await mails.of("t2").pause();
  await mails.of("t3").schedule("daily", "", { everyMs: 86_400_000 });
  assertMatch(
    (await dkv.run("export")).err.replace(/\s+/g, " "),
    / 251 queues with 252 messages .* 1 schedule, the settings of 1 queue .* declaration of 1 queue/,
  );
}

async function groupMetrics(cluster: TestCluster): Promise<void> {
  const { text } = await cluster.page("node1", "/metrics");
  assertEquals(
    new Set(text.match(/(?<=queue=")[^"]+/g)),
    new Set(["*/queue:mail/", "t1/queue:sms/"]),
  );
  const series = text.matchAll(/^dkv_queue_tenants(\S+) (\d+)$/gm);
  const byLabels = new Map(
    series.map(([, labels, count]) => [labels, Number(count)]),
  );
  assertEquals(byLabels.values().reduce((a, b) => a + b), TENANTS.length);
}

/** A worker repeats its settings at each start, and must start to drain a full shard. */
async function configureWhileFull(
  kv: Client,
  owner: { queue(name: string): Pick<Queue, "configure"> },
): Promise<void> {
  const mails = owner.queue("mail");
  const settings = {
    rateLimit: { count: 5, perMs: 1000 },
    defaults: { backoffMs: [5] },
    keep: null,
  };
  await mails.configure(settings);
  await kv.databases.setQuota("desk", { keys: 1 });
  await mails.configure(settings);
  await assertRejects(
    () => mails.configure({ ...settings, defaults: null }),
    Error,
    "quota",
  );
  await assertRejects(
    () => owner.queue("new").configure(settings),
    Error,
    "quota",
  );
  await kv.databases.setQuota("desk", {});
}

async function revertErase(dkv: CommandLine, kv: Client): Promise<void> {
  const notes = tenantsBeside(kv).collection("note/", undefined, {
    indexes: { tags: {} },
  });
  await notes.ready();
  const { revision } = await notes.of("t9").put("1", { tags: ["a", "b"] });
  await kv.tenants.erase("t9");
  await dkv.prints(
    `revert ${await untilNow(kv)} --reopen --prefix t9/ --revision ${revision}`,
  );
  assertEquals(await notes.of("t9").by("tags").count({ equals: "b" }), 1);
  assertEquals((await kv.tenants.queue("mail").of("t9").status()).ready, 0);
}

async function limitedUser(dkv: CommandLine, kv: Client): Promise<void> {
  const users = new Users(kv);
  for (const user of ["root", "ann"]) await users.add(user, "secret");
  await users.addRole("t7");
  await dkv.prints("role grant t7 read-write --prefix t7/ --database desk");
  await dkv.prints(
    "role grant t7 read-write --prefix queue:sms/ --database desk",
  );
  await users.grantRole("ann", "t7");
  await users.enableAuth();
  const ann = dkv.with({
    env: { ...env, DKV_USER: "ann", DKV_PASSWORD: "secret" },
  });
  await ann.prints("queue list", /^NAME .*\nmail +2 .* t7\/\n$/);
  for (
    const line of [
      "queue list mail --all-tenants",
      "tenant erase t1 --yes",
      "tenant reopen t1",
    ]
  ) {
    assertMatch((await ann.run(line)).err, /no permission/);
  }
  // Ann may not read the declarations, which must not keep her from her own queue.
  await ann.prints("queue add sms hello");
  await ann.exits("tenant erase t7", 2, /Add --yes/);
  await ann.prints("tenant erase t7 --yes", "2 items deleted\n");
  assertMatch((await ann.run("put t7/a b")).err, /dkv tenant reopen/);
  assertMatch((await ann.run("tenant reopen t7")).err, /no permission/);
  await ann.with({ env: { DKV_USER: "root" } }).prints(
    "tenant reopen t7",
    "The tenant t7 is open\n",
  );
  await ann.prints("put t7/a b");
}
