/** An erased tenant stays erased through every API, until its name is reopened. */

import { assert, assertEquals, assertMatch, assertRejects } from "@std/assert";
import { Buffer } from "node:buffer";
import { Admin } from "../../../client/admin.ts";
import { closeTenant } from "../../../client/admin/closed_tenants.ts";
import { type Client, connect } from "../../../client/client.ts";
import { History } from "../../../client/history.ts";
import { CommandLine } from "../../cli/command_line.ts";
import { eventually } from "../../harness/cluster.ts";
import { EtcdClient } from "../../service/etcd/client.ts";
import {
  clientSteps,
  create,
  inEachLayout,
  keysOf,
  passedMoment,
  rejectsWith,
} from "../helpers.ts";
import { tenantsBeside } from "./other_client.ts";

async function assertClosed(kv: Client, tenant: string): Promise<void> {
  await rejectsWith("TENANT_ERASED", kv.put(`${tenant}/late`, ""));
}

clientSteps("erased tenants", {
  "each write of the client is refused, and reads and deletes go on":
    inEachLayout(async (kv) => {
      const acme = kv.tenants.of("acme");
      const members = tenantsBeside(kv).collection("member/", undefined, {
        indexes: { email: { unique: true } },
      }).of("acme");
      const mail = kv.tenants.queue("mail").of("acme");
      await members.put("ann", { email: "ann" });
      await kv.put("{acme}x", "");
      const lock = await acme.lock("held");
      await kv.tenants.erase("acme");
      const writes = [
        () => acme.put("a", "", { ttlMs: 60_000 }),
        () => acme.putIfAbsent("a", ""),
        () => acme.increment("a"),
        () => acme.update("a", () => ""),
        () => kv.rename("{acme}x", "acme/a"),
        () => acme.atomic().delete("a").put("b", "").commit(),
        () => acme.transaction((tx) => tx.enqueue(mail, "")),
        () => members.put("bob", { email: "bob" }),
        () => mail.enqueue(""),
        () => mail.schedule("daily", "", { everyMs: 86_400_000 }),
        () => acme.lock("free"),
        () => acme.lock("held"),
        () => acme.election("leader").campaign(""),
      ];
      for (const write of writes) {
        const error = await rejectsWith("TENANT_ERASED", write());
        assert(error.noEffect);
        assertMatch(error.message, /"acme".*tenants\.reopen/);
      }
      await acme.delete("a");
      await acme.deleteRange({ prefix: "" });
      await lock.release();
      assertEquals(await members.by("email").count(), 0);
      assertEquals(await kv.tenants.list().toArray(), []);
      await kv.tenants.reopen("acme");
      await kv.tenants.reopen("acme");
      await members.put("bob", { email: "ann" });
    }),

  "a migration of all tenants goes on when one of them is erased": inEachLayout(
    async (kv) => {
      const items = tenantsBeside(kv).collection<number>("item/");
      const tenants = ["first", "leaving", "other"];
      for (const tenant of tenants) await items.of(tenant).put("a", 1);
      const { rewritten, unchanged } = await items.migrate(
        async (_, { key }) => {
          if (key.startsWith("leaving/")) await kv.tenants.erase("leaving");
          return 2;
        },
      );
      assertEquals([rewritten, unchanged], [2, 1]);
      assertEquals(
        await Promise.all(tenants.map((tenant) => items.of(tenant).get("a"))),
        [2, null, 2],
      );
    },
  ),

  async "a running job can't bring its tenant back"(kv) {
    const jobs = kv.tenants.queue("jobs");
    const ended = Promise.withResolvers<void>();
    await using _ = await jobs.listen(
      (_, { tenant, transaction }) =>
        (async () => {
          await kv.tenants.erase(tenant);
          await assertClosed(kv, tenant);
          await rejectsWith(
            "TENANT_ERASED",
            transaction((tx) => tx.put("a", "")),
          );
        })().then(ended.resolve, ended.reject),
      { onError() {} },
    );
    await jobs.of("runner").enqueue("");
    await ended.promise;
    assertEquals(await keysOf(kv, ""), []);
  },

  "an export carries the closed names of its range": inEachLayout(
    async (kv, { cluster, database }) => {
      const dkv = new CommandLine(cluster),
        file = cluster.path(`${database}.jsonl`);
      await kv.put("_login/token", "acme");
      for (const name of ["acme", "ärger"]) await kv.tenants.erase(name);
      const lines = async (prefix: string) =>
        (await dkv.run(`export ${prefix} --database ${database}`)).out.split(
          "\n",
        ).slice(1, -2);
      assertEquals(await lines("acme/"), ['{"closedTenant":"acme"}']);
      assertEquals(await lines("acme/member/"), []);
      await dkv.run(`export --file '${file}' --database ${database}`);

      await using copy = await create(cluster, `${database}-copy`, {
        shards: 2,
      });
      const run = (more = "") =>
        dkv.run(`import '${file}' --database ${database}-copy ${more}`);
      await copy.put("acme/plan", "another customer");
      assertMatch((await run()).err, /acme is erased in the export/);
      assertEquals(await keysOf(copy, ""), ["acme/plan"]);
      await copy.delete("acme/plan");
      // A continued import closes the names of the lines that it skips, too.
      for (const more of ["--skip-lines 4", ""]) {
        assertEquals((await run(more)).code, 0);
        for (const name of ["acme", "ärger"]) await assertClosed(copy, name);
      }
      assertEquals(await keysOf(copy, ""), ["_login/token"]);
      await kv.databases.delete(`${database}-copy`);
    },
  ),

  async "an unfinished erase moves with its keys, and under a new name"(
    kv,
    cluster,
  ) {
    const dkv = new CommandLine(cluster), file = cluster.path("wayne.jsonl");
    await kv.put("wayne/a", "");
    await closeTenant(kv, new TextEncoder().encode("wayne/"));
    await dkv.run(`export wayne/ --file '${file}'`);
    for (const prefix of ["stark/", "old/wayne/"]) {
      assertEquals(
        (await dkv.run(
          `import '${file}' --old-prefix wayne/ --prefix ${prefix}`,
        )).code,
        0,
      );
    }
    await assertClosed(kv, "stark");
    await kv.put("old/open", "");
    assertEquals(await keysOf(kv, ""), [
      "old/open",
      "old/wayne/a",
      "stark/a",
      "wayne/a",
    ]);
  },

  async "etcd's API and an import are refused"(kv, cluster) {
    const dkv = new CommandLine(cluster);
    const file = cluster.path("hooli.jsonl");
    await kv.put("hooli/a", "");
    await dkv.run(`export hooli/ --file '${file}'`);
    await kv.tenants.erase("hooli");
    using etcd = await EtcdClient.open(cluster.addresses[0]!);
    const key = Buffer.from("hooli/a");
    for (
      const [method, request] of [
        ["KV.Put", { key }],
        ["KV.Txn", { success: [{ request_put: { key } }] }],
      ] as const
    ) await assertRejects(() => etcd.call(method, request), Error, "reopen");
    await etcd.call("KV.DeleteRange", { key });
    const { code, err } = await dkv.run(`import '${file}'`);
    assertEquals([code === 0, await keysOf(kv, "")], [false, []]);
    assertMatch(err, /tenant\s+reopen/);
    await dkv.prints("tenant reopen hooli");
    assertEquals((await dkv.run(`import '${file}'`)).code, 0);
    assertEquals(await keysOf(kv, ""), ["hooli/a"]);
  },

  "an undo or a revert needs an open name": inEachLayout(async (kv) => {
    const history = new History(kv);
    const { revision: since } = await kv.put("umbrella/a", "");
    const { revision } = await kv.delete("umbrella/a");
    await kv.tenants.erase("umbrella");
    const undo = () => history.undo({ key: "umbrella/a", revision: revision! });
    const revert = () =>
      history.revert({ prefix: "umbrella/", since, until: revision });
    for (const call of [undo, revert]) {
      await rejectsWith("TENANT_ERASED", call());
    }
    await assertClosed(kv, "umbrella");
    await kv.tenants.reopen("umbrella");
    assertEquals((await revert()).reverted, 1);
  }),

  "a revert of all tenants leaves out the erased ones, and names each once":
    inEachLayout(async (kv) => {
      // A new shard's history may begin only with its first write, so each shard gets one.
      const tenants = Array.from({ length: 100 }, (_, at) => `first${at}/a`);
      await Promise.all(tenants.map((key) => kv.put(key, "")));
      await kv.deleteRange({ prefix: "" });
      const keys = ["t1/a", "t2", "t3/a", "t5/a"];
      // The keys of t2 fill more than a page.
      const erased = [
        "t4/a",
        ...Array.from({ length: 150 }, (_, at) => `t2/${at}`),
      ];
      await Promise.all([...keys, ...erased].map((key) => kv.put(key, "")));
      const since = await passedMoment(kv);
      for (const tenant of ["t2", "t4"]) await kv.tenants.erase(tenant);
      await kv.deleteRange({ prefix: "" });
      const { reverted, refused } = await new History(kv)
        .revert({ prefix: "", since, deletedOnly: true });
      assertEquals([reverted, await keysOf(kv, "")], [keys.length, keys]);
      assertEquals(
        refused.map(({ key, error }) => `${key} ${error.code}`).sort(),
        ["t2/ TENANT_ERASED", "t4/ TENANT_ERASED"],
      );
    }),

  async "the printed way back opens the name, while the history has the keys"(
    kv,
    cluster,
  ) {
    const dkv = new CommandLine(cluster);
    const erase = async () =>
      (await dkv.run("tenant erase initech --yes")).wayBack.replace("dkv ", "");
    await kv.put("initech/a", "");
    const line = await erase();
    await dkv.exits(line.replace("--reopen", ""), 4, /tenant reopen/);
    await dkv.exits(line.replace("initech/", "initech/a/"), 2, /whole tenant/);
    await dkv.prints(`${line} --dry-run`, "1 key would be reverted\n");
    await assertClosed(kv, "initech");
    await dkv.prints(line, "1 key reverted\n");
    const { revision } = await kv.put("initech/b", "");

    await erase();
    await dkv.prints("compact --yes");
    const late =
      `revert --deleted --reopen --prefix initech/ --revision ${revision}`;
    await dkv.exits(late, 4, /REVISION_COMPACTED/);
    await assertClosed(kv, "initech");
  },

  async "a full quota allows the erase, and has all its room afterwards"(
    _,
    cluster,
  ) {
    await using kv = await create(cluster, "small", { quota: { keys: 1 } });
    await kv.put("acme/a", "");
    await rejectsWith("QUOTA_EXCEEDED", kv.put("globex/a", ""));
    await kv.tenants.erase("acme");
    await assertClosed(kv, "acme");
    await kv.put("globex/a", "");
  },

  async "a name stays closed through a split, a clear, a restore and a compaction"(
    _,
    cluster,
  ) {
    const dkv = new CommandLine(cluster);
    await using kv = await create(cluster, "desk", { shards: 1 });
    const tenants = Array.from({ length: 12 }, (_, at) => `t${at}`);
    for (const tenant of tenants) await kv.put(`${tenant}/a`, "secret");
    for (const tenant of tenants) await kv.tenants.erase(tenant);
    await kv.databases.split("desk", { shards: 2 });
    await new Admin(kv).clear();
    for (const tenant of tenants) await assertClosed(kv, tenant);
    await eventually(
      "both shards count no keys",
      async () =>
        (await kv.databases.list()).databases.find(({ name }) =>
          name === "desk"
        )!
          .keys === 0,
    );

    const path = cluster.path("desk.backup");
    assertEquals((await dkv.run(`backup '${path}'`)).code, 0);
    const restored = await dkv.run(
      `restore '${path}' --database desk --as copy`,
    );
    assertEquals(restored.code, 0, restored.err);
    await using copy = await connect(cluster.addresses, {
      database: "copy",
      timeoutMs: 60_000,
    });
    await dkv.prints("compact --database desk --yes");
    for (const client of [kv, copy]) {
      assertEquals(await keysOf(client, ""), []);
      for (const tenant of tenants) {
        await assertClosed(client, tenant);
        await client.tenants.reopen(tenant);
        await client.put(`${tenant}/a`, "");
      }
    }
  },
});
