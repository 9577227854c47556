/**
 * Checks the part of the sample of 0.5.0 that depends on the rules of cluster version 15. A node
 * that replays the sample's journal without one of these rules ends with other keys:
 *
 * - An erase closed a name. A compaction, `reopen`, a revert and an undo each opened one, which
 *   then got a key `new`. The name `closed` refused its key.
 * - A failed index for all tenants accepted edits of records that had its faults already.
 * - An index of version 14 got its doubts, and doubts refused a put with a check, unless a mark
 *   covered them. A delete by a query named only one of its matches.
 * - A bill has two equal elements, which have only one entry.
 * - A delayed job was promoted, and the late copy of a put met its stored refusal.
 * - In the database `halted`, an erase stopped before it had reached a schedule.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { z } from "zod";
import { keyOf } from "../../client/calls/keys.ts";
import { type Client, connect } from "../../client/client.ts";
import { SEALS } from "../../store/deletes/closed_tenants.ts";
import { rejectsWith } from "../client/helpers.ts";
import { eventually, type TestCluster } from "../harness/cluster.ts";

const PATIENT = { timeoutMs: 60_000 };
const SHOP = { ...PATIENT, database: "shop" };
const HALTED = { ...PATIENT, database: "halted" };

/** A client without the default has left a mark for this upgrade, which changes nothing. */
function accountsOf(kv: Client) {
  return kv.collection(
    "account:",
    z.object({ plan: z.string().default("free") }),
    {
      upgrades: [(old: object) => old],
      indexes: { plan: {} },
    },
  );
}

function billsOf(kv: Client) {
  return kv.collection("bill:", z.object({ cents: z.array(z.number()) }), {
    indexes: { cents: {} },
  });
}

/** The tenant is still closed. Its schedule was due long ago, but adds no job. */
async function checkHaltedErase(cluster: TestCluster): Promise<void> {
  await using kv = await connect(cluster.addresses, HALTED);
  await rejectsWith("TENANT_ERASED", kv.put("acme/new", ""));
  const reports = kv.tenants.of("acme").queue("reports");
  await eventually("the schedule's next time", async () => {
    const [daily] = await reports.schedules();
    return daily!.nextAtMs > Date.now();
  });
  assertEquals((await reports.status()).ready, 0);
}

export async function checkVersion15(cluster: TestCluster): Promise<void> {
  await using kv = await connect(cluster.addresses, SHOP);
  assertEquals(await Array.fromAsync(kv.list(), ({ key }) => key), [
    "account:1",
    "bill:1",
    "bill:2",
    "compacted/new",
    "member:marked",
    "member:sure",
    "odd/user/1",
    "reopened/new",
    "reverted/new",
    "reverted/old",
    "twins/user/1",
    "twins/user/2",
    "undone/new",
    "undone/old",
    "veteran:new",
    "veteran:old",
  ]);
  const edited = await kv.getMany(["odd/user/1", "twins/user/2"]);
  assertEquals(edited.map((entry) => entry?.json()), [
    { email: {}, isEdited: true },
    { email: "a", isEdited: true },
  ]);
  await rejectsWith("INDEX_STALE", accountsOf(kv).by("plan").count());
  const [bills] = await billsOf(kv).by("cents").totals({ of: "cents" });
  assertEquals(bills?.sum, 11);
  assertEquals((await kv.queue("reminders").get("promoted"))?.state, "ready");
  // The compaction has deleted the mark that had ended.
  assertEquals(await kv.count({ prefix: keyOf(SEALS) }), 1);
  await checkHaltedErase(cluster);
}
