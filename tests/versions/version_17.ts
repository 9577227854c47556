/**
 * The part of a frozen sample that depends on the entries and rules of cluster version 17. It has
 * databases of its own, so that the checks of the other databases hold for all samples.
 *
 * Each new field of the log decides the result of some write here, or in `upgraded_17.ts`. So a
 * node that replays the sample's journal without one of these rules ends with other keys or jobs.
 * Only the time of a database's creation is checked as it is stored in the catalogue.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { z } from "zod";
import { fromLatin1 } from "../../base/encoding/latin1.ts";
import { LIMITS } from "../../base/limits.ts";
import { closeTenant } from "../../client/admin/closed_tenants.ts";
import { Prefix } from "../../client/calls/prefix.ts";
import { type Client, connect } from "../../client/client.ts";
import { History } from "../../client/history.ts";
import { requestsOf } from "../../client/key_reader.ts";
import type { Keyspace } from "../../client/keyspace.ts";
import { toIndex } from "../../client/operations/index_query.ts";
import { REQUIRED_INDEXES } from "../../client/operations/required_indexes.ts";
import { WORDS_VERSION } from "../../proto/formats/index_words.ts";
import { INDEXES_NOTE_CHECK } from "../../proto/generated/kvstore_client.ts";
import { keysOf, passedMoment, rejectsWith } from "../client/helpers.ts";
import { eventually, type TestCluster } from "../harness/cluster.ts";

const PATIENT = { timeoutMs: 60_000 };
const OFFICE = { ...PATIENT, database: "office" };
const YOUNG = { ...PATIENT, database: "young" };
const DAY_MS = 86_400_000;
const CENTURY_MS = 100 * 365 * DAY_MS;
/** Its real stack would put this machine's paths into the files. */
const FAILURE = Object.assign(new Error("failed"), { stack: "Error: failed" });

const MEMOS = { prefix: "memo:", name: "text", fields: ["text..words"] };
const MEMO_INDEX = toIndex(MEMOS, new Prefix(""));

/** By key: the text of a note, and a search that finds just this note by the new rules. */
const NOTES = {
  digits: ["٤٥٦", "456"],
  emoji: ["🚀", "🚀"],
  integer: [7788, "7788"],
  joined: ["O’Brell", "obrell"],
  kana: ["プリンタ", "ぷりんた"],
  korean: ["새프린터가", "프린터"],
  phone: ["(202) 555-0143", "2025550143"],
  plain: ["C or B", "c b"],
  suffix: ["C++", "c++"],
} as const;

/**
 * Call last, so that these writes are still in the journal when the sample is written. Some jobs
 * run until `stack` is disposed.
 */
export async function fillVersion17(
  cluster: TestCluster,
  stack: AsyncDisposableStack,
): Promise<void> {
  const root = stack.use(await connect(cluster.addresses, PATIENT));
  // An export has only the database `default`.
  await closeTenant(root, fromLatin1("exported/"));
  await root.databases.create(OFFICE.database);
  const kv = stack.use(await connect(cluster.addresses, OFFICE));
  await kv.put("closed/old", "");
  await closeTenant(kv, fromLatin1("closed/"));
  await rejectsWith("TENANT_ERASED", kv.put("closed/new", ""));
  await fillLargeRecords(kv);
  await fillNewerRecord(kv);
  await fillSearches(kv);
  await fillMarks(kv);
  await fillEndedJobs(kv);
  await fillRunningJobs(kv, stack);
  await fillCreationTime(root, cluster);
}

/** Creates a database whose history begins before the first command of its shard. */
async function fillCreationTime(
  root: Client,
  cluster: TestCluster,
): Promise<void> {
  await root.databases.create(YOUNG.database, { shards: 1 });
  await passedMoment(root);
  await using kv = await connect(cluster.addresses, YOUNG);
  await kv.put("first", "");
  const { oldestMs } = await new History(kv).bounds({ prefix: "" });
  await kv.put("created", `${oldestMs}`);
}

/** A record whose JSON has this many objects, arrays and commas. */
function recordWith(parts: number): string {
  return JSON.stringify({ n: Array(parts - 1).fill(0) });
}

/** The limit of parts holds for a new value, but not for a record that an index has already. */
async function fillLargeRecords(kv: Client): Promise<void> {
  const max = LIMITS.indexedJsonPartsMax;
  await kv.put("parts:older", recordWith(max + 1));
  await kv.indexes.create({ prefix: "parts:", name: "id", fields: ["id"] });
  await kv.rename("parts:older", "parts:renamed");
  await kv.put("parts:largest", recordWith(max));
  await rejectsWith(
    "INDEX_VALUE_INVALID",
    kv.put("parts:refused", recordWith(max + 1)),
  );
}

/** A record of a newer release that lacks the indexed field stops the write of a unique value. */
async function fillNewerRecord(kv: Client): Promise<void> {
  const members = kv.collection("member:", z.object({ mail: z.string() }), {
    indexes: { mail: { unique: true } },
  });
  await members.put("before", { mail: "bob" });
  await kv.put("member:newer", '{"email":"ann","$v":1}');
  await rejectsWith("INDEX_STALE", members.put("after", { mail: "ann" }));
}

export function notesOf(kv: Keyspace) {
  const Note = z.object({ text: z.union([z.string(), z.number()]) });
  return kv.collection("note:", Note, {
    indexes: { text: { words: ["text"] } },
  });
}

/**
 * Commits a search that conflicts with the note `Wi-Fi`, which it finds only by the new rules, and
 * then with no other note. That leaves `wifis:1`, and the notes `paper` and `wifi`.
 */
export async function commitSearch(kv: Client): Promise<void> {
  const notes = notesOf(kv);
  const meanwhile = Object.entries({ wifi: "Wi-Fi", paper: "paper" });
  await kv.transaction(async (tx) => {
    const count = await notes.in(tx).by("text").count({ search: "wifi" });
    const [key, text] = meanwhile.shift()!;
    await kv.outsideTransaction(() => notes.put(key, { text }));
    tx.put(`wifis:${count}`, "");
  });
}

/** A new index has the new words from its beginning. */
async function fillSearches(kv: Client): Promise<void> {
  for (const [key, [text]] of Object.entries(NOTES)) {
    await notesOf(kv).put(key, { text });
  }
  await commitSearch(kv);
}

/** Stores a memo of the newest version, if a mark or one of `revisions` covers the older memo. */
function putMemo(
  kv: Client,
  name: string,
  { revisions = [] as number[] } = {},
) {
  const check = { upgrades: 1, revisions, harmlessKinds: [] };
  const value = JSON.stringify({ text: name, $v: 1 });
  const required = { [REQUIRED_INDEXES]: [{ ...MEMO_INDEX, check }] };
  return kv.put(`memo:${name}`, value, { ...PATIENT, ...required });
}

/** An index with the new words relies only on a mark with these words, which no other replaces. */
async function fillMarks(kv: Client): Promise<void> {
  await kv.indexes.create(MEMOS);
  const note = async (wordsVersion?: number) => {
    const { revision } = await kv.status();
    const mark = { index: MEMO_INDEX, upgrades: 1, revision, wordsVersion };
    await requestsOf(kv).ownerOfIndex(MEMO_INDEX)
      .write(INDEXES_NOTE_CHECK, { ...mark, isProved: true }, {});
  };
  const { revision } = await kv.put("memo:old", '{"text":"old"}');
  await note();
  await eventually(
    "the index tracks the upgrade",
    () => putMemo(kv, "checked", { revisions: [revision] }),
  );
  await rejectsWith("INDEX_UNCHECKED", putMemo(kv, "unmarked"));
  await note(WORDS_VERSION);
  await putMemo(kv, "marked");
  await note();
  await putMemo(kv, "still-marked");
}

/** A cancel removes a dead letter, and frees the id of a completed job. */
async function fillEndedJobs(kv: Client): Promise<void> {
  const queue = kv.queue("ended");
  await queue.enqueue("dead", { id: "dead", backoffMs: [] });
  await queue.enqueue("first", { id: "completed", keepIdMs: CENTURY_MS });
  {
    await using _ = await queue.listen(
      ({ id }) => id === "dead" ? Promise.reject(FAILURE) : undefined,
      { onError() {} },
    );
    await eventually("the jobs have ended", async () => {
      const { ready, running } = await queue.status();
      return ready + running === 0;
    });
  }
  assertEquals(await queue.cancel("dead"), 1);
  assertEquals(await queue.cancel("completed"), 0);
  await queue.enqueue("second", { id: "completed" });
}

/**
 * Leaves two running jobs with the mark of a cancel. The handlers' commits were refused, and a new
 * job has the id of one of them.
 */
async function fillRunningJobs(
  kv: Client,
  stack: AsyncDisposableStack,
): Promise<void> {
  const queue = kv.queue("running");
  const commits = new Map<string, () => Promise<unknown>>();
  const ended = Promise.withResolvers<void>();
  stack.use(
    await queue.listen(({ id }, { atomic }) => {
      commits.set(id, () => atomic().put(`done:${id}`, "").complete().commit());
      return ended.promise;
    }, { concurrency: 2, leaseTtlMs: DAY_MS, onError() {} }),
  );
  stack.defer(ended.resolve);
  for (const id of ["one", "all"]) await queue.enqueue("first", { id });
  await eventually("both jobs run", () => commits.size === 2);
  await queue.enqueue("rerun", { id: "one", rerun: true });
  assertEquals(await queue.cancel("one"), 1);
  assertEquals(await queue.cancelAll(), 1);
  for (const commit of commits.values()) {
    await rejectsWith("MESSAGE_NOT_HELD", commit());
  }
  await queue.enqueue("second", { id: "one" });
}

async function checkJobs(kv: Client): Promise<void> {
  const ended = kv.queue("ended"), running = kv.queue("running");
  assertEquals(await ended.get("dead"), null);
  assertEquals((await ended.get("completed"))?.text(), "second");
  assertEquals((await running.get("one"))?.text(), "second");
  // A cancelled job is removed when its listener is lost.
  assertEquals((await running.get("all"))?.isCancelled ?? true, true);
}

export async function checkVersion17(cluster: TestCluster): Promise<void> {
  await using kv = await connect(cluster.addresses, OFFICE);
  const notes = [...Object.keys(NOTES), "paper", "wifi"].sort();
  assertEquals(await keysOf(kv, ""), [
    "closed/old",
    "member:before",
    "member:newer",
    "memo:checked",
    "memo:marked",
    "memo:old",
    "memo:still-marked",
    ...notes.map((key) => `note:${key}`),
    "parts:largest",
    "parts:renamed",
    "wifis:1",
  ]);
  await rejectsWith("TENANT_ERASED", kv.put("closed/new", ""));
  for (const [key, [, search]] of Object.entries(NOTES)) {
    const found = await notesOf(kv).by("text").list({ search }).toArray();
    assertEquals(found.map((note) => note.key), [key], search);
  }
  await checkJobs(kv);
}

/** Only for a data directory, because a restored database has no history before its restore. */
export async function checkCreationTime(cluster: TestCluster): Promise<void> {
  await using kv = await connect(cluster.addresses, YOUNG);
  const { oldestMs } = await new History(kv).bounds({ prefix: "" });
  assertEquals(oldestMs, (await kv.get("created"))!.json());
}

/** The import of the sample's export has closed a name. */
export async function checkImportedName(kv: Client): Promise<void> {
  await rejectsWith("TENANT_ERASED", kv.put("exported/new", ""));
}
