/**
 * A further data directory and backup of a frozen sample, from a cluster that began with cluster
 * version 16. Its journal has the upgrade, and the steps that convert two indexes of words: one to
 * its end, and one until its database's quota was full.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { LIMITS } from "../../base/limits.ts";
import { Admin } from "../../client/admin.ts";
import { type Client, connect } from "../../client/client.ts";
import { keysOf } from "../client/helpers.ts";
import { eventually, type TestCluster } from "../harness/cluster.ts";
import { commitSearch, notesOf } from "./version_17.ts";

const PATIENT = { timeoutMs: 60_000 };
const HALTED = { ...PATIENT, database: "halted" };
/**
 * More notes than two steps convert, because a new leader may propose a step before it has replayed
 * the first one.
 */
const NOTES_OF_HALTED = 1100;

function countOf(kv: Client, search: string): Promise<number> {
  return notesOf(kv).by("text").count({ search });
}

/** How much of its quota of keys the database `halted` uses. */
async function usedKeys(root: Client): Promise<number> {
  const { databases } = await root.databases.list();
  const halted = databases.find(({ name }) => name === HALTED.database)!;
  return halted.shards[0]!.quotaKeys!;
}

/** The cluster must have the previous version. */
export async function fillUpgraded(cluster: TestCluster): Promise<void> {
  assert(NOTES_OF_HALTED > 2 * LIMITS.indexBuildStepRecords);
  await using root = await connect(cluster.addresses, PATIENT);
  await notesOf(root).put("old", { text: "e-mail" });
  await root.databases.create(HALTED.database, { quota: { keys: 100_000 } });
  await using halted = await connect(cluster.addresses, HALTED);
  await notesOf(halted).putMany(
    Array.from(
      { length: NOTES_OF_HALTED },
      (_, at) => [`${at}`, { text: "e-mail" }] as const,
    ),
  );
  // Each note has three entries, and gets a fourth. The first step fills this quota.
  const keys = NOTES_OF_HALTED * 4 + 100;
  await root.databases.setQuota(HALTED.database, { keys });

  await new Admin(root).finalizeUpgrade();
  await eventually(
    "the new words",
    async () => await countOf(root, "email") === 1,
  );
  await commitSearch(root);
  await eventually("a full quota", async () => await usedKeys(root) >= keys);
  assertEquals(await countOf(halted, "email"), 0);
}

export async function checkUpgraded(cluster: TestCluster): Promise<void> {
  await using root = await connect(cluster.addresses, PATIENT);
  assertEquals(
    await keysOf(root, ""),
    ["note:old", "note:paper", "note:wifi", "wifis:1"],
  );
  assertEquals(await countOf(root, "email"), 1);

  await using halted = await connect(cluster.addresses, HALTED);
  assertEquals(await countOf(halted, "e-mail"), NOTES_OF_HALTED);
  assertEquals(await countOf(halted, "email"), 0);
  // The conversion goes on at its cursor, so the notes before it must have their new words.
  await root.databases.setQuota(HALTED.database, { keys: 0 });
  await eventually(
    "the new words",
    async () => await countOf(halted, "email") > 0,
  );
  assertEquals(await countOf(halted, "email"), NOTES_OF_HALTED);
}
