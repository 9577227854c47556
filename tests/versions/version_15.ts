/**
 * The part of a frozen sample that depends on the entries and rules of cluster version 15. It has a
 * database of its own, so that the checks of the other databases hold for all samples.
 *
 * Each new field and command of the log decides the result of some write here. So a node that
 * replays the sample's journal without one of these rules ends with other keys.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { z } from "zod";
import { Admin } from "../../client/admin.ts";
import { keyOf, toBytes } from "../../client/calls/keys.ts";
import { Prefix } from "../../client/calls/prefix.ts";
import { type Client, connect } from "../../client/client.ts";
import { History } from "../../client/history.ts";
import { requestsOf } from "../../client/key_reader.ts";
import { toIndex, toIndexRange } from "../../client/operations/index_query.ts";
import { REQUIRED_INDEXES } from "../../client/operations/required_indexes.ts";
import {
  INDEXES_DELETE_MATCHES,
  KEY_VALUE_ERASE_TENANT,
} from "../../proto/generated/kvstore_client.ts";
import { MARKS } from "../../store/deletes/closed_tenants.ts";
import { rejectsWith } from "../client/helpers.ts";
import { eventually, type TestCluster } from "../harness/cluster.ts";
import { type Send, WriteProxy } from "../harness/write_proxy.ts";
import { tenantsBeside } from "../client/tenants/other_client.ts";

const PATIENT = { timeoutMs: 60_000 };
const SHOP = { ...PATIENT, database: "shop" };
const HALTED = { ...PATIENT, database: "halted" };
const DAY_MS = 86_400_000;
const CENTURY_MS = 100 * 365 * DAY_MS;
const NO_PREFIX = new Prefix("");
const UNCHANGED = (old: object) => old;

/** Stores a record only if its index has no doubt for a client that has checked nothing. */
function putIfSure(kv: Client, key: string, { upgrades = 0 } = {}) {
  const [prefix, email] = key.split(":");
  const index = toIndex(emailsOf(`${prefix}:`), NO_PREFIX);
  const check = { upgrades, revisions: [], harmlessKinds: [] };
  const required = { ...PATIENT, [REQUIRED_INDEXES]: [{ ...index, check }] };
  return kv.put(key, JSON.stringify({ email }), required);
}

function emailsOf(prefix: string) {
  return { prefix, name: "email", fields: ["email"], unique: true };
}

/** Has an upgrade that changes nothing, so a client's check leaves a mark in the index. */
function accountsOf(kv: Client, plan: z.ZodType<string | undefined>) {
  return kv.collection("account:", z.object({ plan }), {
    upgrades: [UNCHANGED],
    indexes: { plan: {} },
  });
}

function billsOf(kv: Client) {
  return kv.collection("bill:", z.object({ cents: z.array(z.number()) }), {
    indexes: { cents: {} },
  });
}

/**
 * Creates an index in a cluster of version 14, and finalizes the upgrade. A full quota keeps the
 * index from getting its doubts at once. Otherwise, that step would have left the journal by the
 * time the sample is written.
 */
export async function upgradeToVersion15(cluster: TestCluster): Promise<void> {
  await using root = await connect(cluster.addresses, PATIENT);
  await root.databases.create(SHOP.database);
  await using kv = await connect(cluster.addresses, SHOP);
  await kv.indexes.create(emailsOf("veteran:"));
  await kv.put("veteran:old", '{"email":"old"}');
  await root.databases.setQuota(SHOP.database, { keys: 1 });
  await new Admin(root).finalizeUpgrade();
}

/** Call after {@linkcode upgradeToVersion15}. */
export async function fillVersion15(cluster: TestCluster): Promise<void> {
  await using root = await connect(cluster.addresses, PATIENT);
  await using kv = await connect(cluster.addresses, SHOP);
  await haltErase(cluster);
  await root.databases.setQuota(SHOP.database, { keys: 1000 });
  await eventually("the doubts", () => putIfSure(kv, "veteran:new"));
  await fillErasedTenants(kv);
  await fillFailedTenants(kv);
  await fillDoubts(kv);

  const queue = kv.queue("reminders");
  await queue.enqueue("", { id: "promoted", delayMs: CENTURY_MS });
  await queue.promote("promoted");

  // Over `fetch`, a refusal for a quota is a command in the log, and holds for a late copy.
  await using proxy = new WriteProxy(cluster.addresses[0]!);
  await using web = await connect(proxy.url, SHOP);
  let sendCopy: Send | undefined;
  await root.databases.setQuota(SHOP.database, { keys: 1 });
  proxy.onNextWrite = (send) => (sendCopy = send)();
  await rejectsWith("QUOTA_EXCEEDED", web.put("refused", ""));
  await root.databases.setQuota(SHOP.database, { keys: 1000 });
  await sendCopy!();
}

/** Makes only the first step of an erase, which ends before it has reached a schedule. */
async function haltErase(cluster: TestCluster): Promise<void> {
  await using root = await connect(cluster.addresses, PATIENT);
  await root.databases.create(HALTED.database, { shards: 1 });
  await using kv = await connect(cluster.addresses, HALTED);
  const acme = kv.tenants.of("acme"), backlog = acme.queue("backlog");
  await Promise.all(Array.from({ length: 1100 }, () => backlog.enqueue("")));
  await acme.queue("reports").schedule("daily", "", { everyMs: DAY_MS });
  const { more } = await requestsOf(kv).ownerOf("acme/")
    .write(KEY_VALUE_ERASE_TENANT, { tenant: "acme" }, {});
  assert(more);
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

/** An erase closes a name. A compaction, `reopen`, a revert or an undo opens it. */
async function fillErasedTenants(kv: Client): Promise<void> {
  const history = new History(kv);
  await kv.put("compacted/old", "");
  await kv.tenants.erase("compacted");
  const { revision: since } = await kv.put("reverted/old", "");
  await new Admin(kv).compact(since);

  const { revision: beforeErase } = await kv.put("undone/old", "");
  await kv.tenants.erase("undone");
  await history.undo({ prefix: "undone/", revision: beforeErase + 1 });

  for (const name of ["closed", "reopened"]) await kv.put(`${name}/old`, "");
  for (const name of ["closed", "reopened", "reverted"]) {
    await kv.tenants.erase(name);
  }
  await kv.tenants.reopen("reopened");
  await history.revert({ prefix: "reverted/", since });
  for (const name of ["compacted", "reopened", "reverted", "undone"]) {
    await kv.put(`${name}/new`, "");
  }
  await rejectsWith("TENANT_ERASED", kv.put("closed/new", ""));
}

/** A failed index for all tenants accepts the faults that its records have already. */
async function fillFailedTenants(kv: Client): Promise<void> {
  for (const id of [1, 2]) await kv.put(`twins/user/${id}`, '{"email":"a"}');
  await kv.put("odd/user/1", '{"email":{}}');
  const users = tenantsBeside(kv).collection(
    "user/",
    z.object({ email: z.string() }),
    { indexes: { email: { unique: true } } },
  );
  assertEquals(await users.ready(), ["odd", "twins"]);
  await kv.put("twins/user/2", '{"email":"a","isEdited":true}');
  await kv.put("odd/user/1", '{"email":{},"isEdited":true}');
}

/** A new index tracks doubts, which decide whether a write with a check is accepted. */
async function fillDoubts(kv: Client): Promise<void> {
  await kv.indexes.create(emailsOf("member:"));
  await putIfSure(kv, "member:sure");
  const { revision } = await kv.put("member:gap", "{}");
  await rejectsWith("INDEX_UNCHECKED", putIfSure(kv, "member:unchecked"));

  // The query matches all members, but the delete names only one.
  const range = toIndexRange({ index: emailsOf("member:") }, NO_PREFIX);
  const only = { keys: [toBytes("member:gap")], revision };
  await requestsOf(kv).ownerOfIndex(range.index)
    .write(INDEXES_DELETE_MATCHES, { range, all: true, only }, {});

  // The query makes the index track the upgrade, and stores its check of the older record.
  await kv.collection("member:", undefined, {
    upgrades: [UNCHANGED],
    indexes: { email: { unique: true } },
  }).by("email").count();
  await putIfSure(kv, "member:marked", { upgrades: 1 });

  await kv.put("account:1", "{}");
  await accountsOf(kv, z.string().optional()).by("plan").count();

  // Two equal elements have only one entry, so the index must note that it has arrays.
  await billsOf(kv).put("1", { cents: [1] });
  await billsOf(kv).put("2", { cents: [5, 5] });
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
  const withDefault = accountsOf(kv, z.string().default("free"));
  await rejectsWith("INDEX_STALE", withDefault.by("plan").count());
  const [bills] = await billsOf(kv).by("cents").totals({ of: "cents" });
  assertEquals(bills?.sum, 11);
  assertEquals((await kv.queue("reminders").get("promoted"))?.state, "ready");
  // The compaction has deleted the mark that had ended.
  assertEquals(await kv.count({ prefix: keyOf(MARKS) }), 1);
  await checkHaltedErase(cluster);
}
