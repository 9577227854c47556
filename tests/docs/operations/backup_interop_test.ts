import {
  assert,
  assertEquals,
  assertRejects,
  assertStringIncludes,
} from "@std/assert";
import { toLatin1 } from "../../../base/encoding/latin1.ts";
import { openBackup } from "../../../cluster/backup/open.ts";
import { savedKeys } from "../../cluster/backup/contents.ts";
import { eventually } from "../../harness/cluster.ts";
import {
  ANN,
  type OperationsPage,
  operationsTest,
} from "../../harness/operations.ts";

/** Adds the user twice, and lets that user run all later commands. */
async function becomeBackupUser(page: OperationsPage): Promise<void> {
  await page.section("Add a user for backups").rest();
  const again = page.section("Add a user for backups");
  await using adding = again.start();
  await adding.waitForLine("already exists");
  await again.rest();
  for (const program of ["DKV", "ETCDCTL"]) {
    page.env[`${program}_CERT`] = "data/certs/backup/client.crt";
    page.env[`${program}_KEY`] = "data/certs/backup/client.key";
  }
}

const FORBIDDEN = [
  "dkv restore all.backup --database orders --as copy",
  "etcdctl user grant-role backup root",
  "etcdctl del ann/1",
  "etcdctl lease grant 60",
  "etcdctl compact 2",
];

// With five nodes, most groups have no replica on the node that serves the backup.
operationsTest("operations: backups, also by etcdctl", {
  nodes: 5,
  programs: ["etcdctl"],
}, async (page) => {
  const path = (name: string) => page.cluster.path(name);
  page.env["ETCDCTL_DIAL_TIMEOUT"] = "30s";
  await becomeBackupUser(page);
  await page.section("Save the cluster").rest();
  await page.section("Keep the backup jobs of etcd").rest();
  for (const line of FORBIDDEN) {
    const process = page.start(line);
    assert((await process.exited).code !== 0, line);
    assertStringIncludes(process.output, "permission");
  }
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
  assert(!toLatin1(bytes).includes(ANN.password));
  Deno.writeFileSync(path("snapshot.db"), bytes.with(-1, bytes.at(-1)! ^ 1));
  await assertRejects(() => openBackup(path("snapshot.db")), Error, "SHA-256");
});
