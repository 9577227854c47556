/**
 * The part of a frozen sample that depends on the entries and rules of cluster version 16. It has a
 * database of its own, so that the checks of the other databases hold for all samples.
 *
 * Each new field of the log decides the result of some write here, or in `secured_16.ts`. So a node
 * that replays the sample's journal without one of these rules ends with other keys.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { z } from "zod";
import { LIMITS } from "../../base/limits.ts";
import { Admin } from "../../client/admin.ts";
import { Prefix } from "../../client/calls/prefix.ts";
import { type Client, connect } from "../../client/client.ts";
import { History } from "../../client/history.ts";
import { requestsOf } from "../../client/key_reader.ts";
import { toIndex } from "../../client/operations/index_query.ts";
import { REQUIRED_INDEXES } from "../../client/operations/required_indexes.ts";
import { INDEXES_NOTE_CHECK } from "../../proto/generated/kvstore_client.ts";
import { keysOf, rejectsWith } from "../client/helpers.ts";
import { eventually, type TestCluster } from "../harness/cluster.ts";

const PATIENT = { timeoutMs: 60_000 };
const DESK = { ...PATIENT, database: "desk" };
const LARGEST = `${Number.MAX_SAFE_INTEGER}`;
const EMAILS = {
  prefix: "member:",
  name: "email",
  fields: ["email"],
  unique: true,
};
const EMAIL_INDEX = toIndex(EMAILS, new Prefix(""));

/** Call last, so that these writes are still in the journal when the sample is written. */
export async function fillVersion16(cluster: TestCluster): Promise<void> {
  await using root = await connect(cluster.addresses, PATIENT);
  await root.databases.create(DESK.database);
  await using kv = await connect(cluster.addresses, DESK);
  await fillErasedTenants(kv);
  await kv.put("sum", LARGEST);
  await rejectsWith("VALUE_INVALID", kv.increment("sum"));
  await fillMarks(kv);
  await fillCheckedCommit(kv);
  await fillSearches(kv);
}

/** Neither a compaction, nor a revert or an undo opens an erased name. */
async function fillErasedTenants(kv: Client): Promise<void> {
  const history = new History(kv);
  await kv.tenants.erase("compacted");
  const { revision: since } = await kv.put("reverted/old", "");
  await new Admin(kv).compact(since);
  await rejectsWith("TENANT_ERASED", kv.put("compacted/new", ""));

  await kv.put("undone/old", "");
  const { revision } = await kv.delete("undone/old");
  for (const name of ["reopened", "reverted", "undone"]) {
    await kv.tenants.erase(name);
  }
  const undo = history.undo({ prefix: "undone/", revision: revision! });
  await rejectsWith("TENANT_ERASED", undo);
  const revert = (await history.diff({ prefix: "reverted/", since })).revert();
  await rejectsWith("TENANT_ERASED", revert);
  await kv.tenants.reopen("reopened");
  await kv.put("reopened/new", "");
}

/** Stores a member of the newest version, if a mark covers the older member. */
function putByMark(kv: Client, name: string, { needsProof = true } = {}) {
  const check = { upgrades: 1, revisions: [], harmlessKinds: [], needsProof };
  const value = JSON.stringify({ email: name, $v: 1 });
  const required = { [REQUIRED_INDEXES]: [{ ...EMAIL_INDEX, check }] };
  return kv.put(`member:${name}`, value, { ...PATIENT, ...required });
}

/** A write that needs a proof relies only on a proved mark, which no unproved mark replaces. */
async function fillMarks(kv: Client): Promise<void> {
  await kv.indexes.create(EMAILS);
  const note = async ({ isProved }: { isProved: boolean }) => {
    const { revision } = await kv.status();
    const mark = { index: EMAIL_INDEX, upgrades: 1, revision, isProved };
    await requestsOf(kv).ownerOfIndex(EMAIL_INDEX)
      .write(INDEXES_NOTE_CHECK, mark, {});
  };
  await kv.put("member:old", '{"email":"old"}');
  await note({ isProved: false });
  await eventually(
    "the index tracks the upgrade",
    () => putByMark(kv, "trusting", { needsProof: false }),
  );
  await rejectsWith("INDEX_UNCHECKED", putByMark(kv, "unproved"));
  await note({ isProved: true });
  await putByMark(kv, "proved");
  await note({ isProved: false });
  await putByMark(kv, "still-proved");
}

/** A record that makes an index stale stops the commit of a query, whose entries are unchanged. */
async function fillCheckedCommit(kv: Client): Promise<void> {
  const Plan = z.object({ plan: z.string().default("free") });
  const plans = kv.collection("plan:", Plan, { indexes: { plan: {} } });
  await plans.ready();
  const commit = kv.transaction(async (tx) => {
    const count = await plans.in(tx).by("plan").count({ equals: "free" });
    await kv.outsideTransaction(() => kv.put("plan:stale", "{}"));
    tx.put("free-plans", `${count}`);
  });
  await rejectsWith("INDEX_STALE", commit);
}

function ticketsOf(kv: Client) {
  return kv.collection("ticket:", z.object({ subject: z.string() }), {
    indexes: { text: { words: ["subject"] } },
  });
}

/** An index of words, and a commit that conflicts only with the matches of its search. */
async function fillSearches(kv: Client): Promise<void> {
  const tickets = ticketsOf(kv);
  const length = LIMITS.indexWordsPerRecordMax;
  const subjects = {
    chinese: "我的打印机坏了",
    folded: "CAFÉ Straße",
    // With too many words, a record gets one entry, which makes each search read it.
    marked: `${Array.from({ length }, (_, at) => `w${at}`).join(" ")} end`,
  };
  for (const [key, subject] of Object.entries(subjects)) {
    await tickets.put(key, { subject });
  }
  const meanwhile = ["toner", "paper"];
  await kv.transaction(async (tx) => {
    const count = await tickets.in(tx).by("text").count({ search: "toner" });
    const subject = meanwhile.shift()!;
    await kv.outsideTransaction(() => tickets.put(subject, { subject }));
    tx.put(`toners:${count}`, "");
  });
}

export async function checkVersion16(cluster: TestCluster): Promise<void> {
  await using kv = await connect(cluster.addresses, DESK);
  assertEquals(await keysOf(kv, ""), [
    "member:old",
    "member:proved",
    "member:still-proved",
    "member:trusting",
    "plan:stale",
    "reopened/new",
    "sum",
    "ticket:chinese",
    "ticket:folded",
    "ticket:marked",
    "ticket:paper",
    "ticket:toner",
    "toners:1",
  ]);
  assertEquals((await kv.get("sum"))?.text(), LARGEST);
  for (const name of ["compacted", "reverted", "undone"]) {
    await rejectsWith("TENANT_ERASED", kv.put(`${name}/new`, ""));
  }
  const text = ticketsOf(kv).by("text");
  const searches = { chinese: "打印机", folded: "strasse cafe", marked: "end" };
  for (const [key, search] of Object.entries(searches)) {
    const found = await Array.fromAsync(
      text.list({ search }),
      (one) => one.key,
    );
    assertEquals(found, [key]);
  }
  // The index gets the words of version 17. No such word was stored, and `t` was a beginning.
  await using root = await connect(cluster.addresses, PATIENT);
  await new Admin(root).finalizeUpgrade();
  const counts = () =>
    Promise.all(
      ["to-ner", "t.", "w1-2 e-nd"].map((search) => text.count({ search })),
    );
  await eventually(
    "the new words",
    async () => `${await counts()}` === "1,0,1",
  );
}
