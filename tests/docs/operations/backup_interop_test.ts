import { assertEquals, assertRejects } from "@std/assert";
import { openBackup } from "../../../cluster/backup/open.ts";
import { savedKeys } from "../../cluster/backup/contents.ts";
import { eventually } from "../../harness/cluster.ts";
import { operationsTest } from "../../harness/operations.ts";

// With five nodes, most groups have no replica on the node that serves the backup.
operationsTest("operations: backups, also by etcdctl", {
  nodes: 5,
  programs: ["etcdctl"],
}, async (page) => {
  const path = (name: string) => page.cluster.path(name);
  page.env["ETCDCTL_DIAL_TIMEOUT"] = "30s";
  await page.section("Save the cluster").rest();
  await page.section("Keep the backup jobs of etcd").rest();
  const following = page.section("Save every change");
  {
    await using follower = following.start();
    await eventually("a round", () => follower.output.includes("following"));
    await follower.stop();
  }
  await following.rest();
  await page.cluster.killAll();
  await page.section("Save stopped nodes").rest();

  const keys = await savedKeys(path("all.backup"));
  assertEquals(Object.values(keys).flatMap(Object.keys).length, 9);
  const { users } = await openBackup(path("all.backup"));
  for (const name of ["snapshot.db", "archive", "rescued.backup"]) {
    assertEquals(await savedKeys(path(name)), keys);
    assertEquals((await openBackup(path(name))).users, users);
  }
  const bytes = Deno.readFileSync(path("snapshot.db"));
  Deno.writeFileSync(path("snapshot.db"), bytes.with(-1, bytes.at(-1)! ^ 1));
  await assertRejects(() => openBackup(path("snapshot.db")), Error, "SHA-256");
});
